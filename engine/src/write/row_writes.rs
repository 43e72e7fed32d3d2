//! The writes of an [`Overlay`](crate::Overlay), packed so that apply can make them again.

use neokv_encoding::family::Family;

use crate::base::error::Result;
use crate::read::Read;
use crate::write::batch::Batch;

/// The last write of each row.
#[derive(Debug, Default)]
pub struct RowWrites {
    bytes: Vec<u8>,
    /// The lengths of each key and value. A deleted row has no value.
    rows: Vec<(Family, usize, Option<usize>)>,
    pub(crate) metered: usize,
}

impl RowWrites {
    pub(crate) fn push(&mut self, family: Family, key: &[u8], value: Option<&[u8]>) {
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value.unwrap_or_default());
        self.rows.push((family, key.len(), value.map(<[u8]>::len)));
    }

    /// Bytes of keys and values.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Makes the writes in a batch.
    pub fn write_to(&self, batch: &mut Batch<'_>) {
        for (family, key, value) in self.iter() {
            match value {
                Some(value) => batch.put(family, key, value),
                None => batch.delete(family, key),
            }
        }
    }

    /// Whether they are exactly what a batch has written since its meter was started.
    ///
    /// # Errors
    /// A damaged or unreadable file.
    pub fn are_those_of(&self, batch: &Batch<'_>) -> Result<bool> {
        for (family, key, value) in self.iter() {
            if batch.get(family, key)?.as_deref() != value {
                return Ok(false);
            }
        }
        // Any further row would show on the meter.
        Ok(batch.metered() == self.metered)
    }

    /// The rows, by family and key.
    pub fn iter(&self) -> impl Iterator<Item = (Family, &[u8], Option<&[u8]>)> {
        let mut rest = &self.bytes[..];
        let mut take = move |len| rest.split_off(..len).unwrap_or_default();
        self.rows
            .iter()
            .map(move |(family, key, value)| (*family, take(*key), value.map(&mut take)))
    }
}
