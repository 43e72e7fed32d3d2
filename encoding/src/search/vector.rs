//! The names of vectors, and the links between them.

use super::key::ID;
use super::value::{COUNT, to_end};
use crate::layout::{self, Field, Reader, Result, Trace};

const POSITION: &Field = &Field::new("position", "which vector of the document's field it is");

/// Set in the count of a layer whose neighbours have their positions. Otherwise all are 0.
const HAS_POSITIONS: u32 = 1 << 31;

/// Names a vector of one field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct VectorId {
    /// The ID of its document.
    pub document: u32,
    /// Its place among the vectors that the document has in the field, from 0.
    pub position: u16,
}

impl VectorId {
    /// Its encoding at the end of a key or a value. Position 0 is left out.
    pub fn encode(self) -> Vec<u8> {
        let mut out = self.document.to_be_bytes().to_vec();
        if self.position != 0 {
            out.extend(self.position.to_be_bytes());
        }
        out
    }

    /// Decodes what [`VectorId::encode`] has written.
    pub fn decode(bytes: &[u8]) -> Result<VectorId> {
        layout::decode(bytes, "vector ID", VectorId::read)
    }

    pub(super) fn read<T: Trace>(r: &mut Reader<'_, T>) -> Result<VectorId> {
        let document = r.u32(ID)?;
        let position = if r.left() > 0 { r.u16(POSITION)? } else { 0 };
        Ok(VectorId { document, position })
    }
}

/// Encodes the neighbours of a vector in each layer, from the lowest.
pub fn encode_links(layers: &[Vec<VectorId>]) -> Vec<u8> {
    let mut out = Vec::new();
    for layer in layers {
        let count = u16::try_from(layer.len()).unwrap_or(u16::MAX);
        let has_positions = layer.iter().any(|id| id.position != 0);
        let flag = if has_positions { HAS_POSITIONS } else { 0 };
        out.extend((flag | u32::from(count)).to_be_bytes());
        for id in layer.iter().take(count.into()) {
            out.extend(id.document.to_be_bytes());
            if has_positions {
                out.extend(id.position.to_be_bytes());
            }
        }
    }
    out
}

/// Decodes what [`encode_links`] has written.
pub fn decode_links(bytes: &[u8]) -> Result<Vec<Vec<VectorId>>> {
    layout::decode(bytes, "links", read_links)
}

pub(super) fn read_links<T: Trace>(r: &mut Reader<'_, T>) -> Result<Vec<Vec<VectorId>>> {
    to_end(r, |r| {
        let count = r.u32(COUNT)?;
        let neighbour = |_| {
            let document = r.u32(ID)?;
            let position = if count & HAS_POSITIONS != 0 { r.u16(POSITION)? } else { 0 };
            Ok(VectorId { document, position })
        };
        (0..count & !HAS_POSITIONS).map(neighbour).collect()
    })
}
