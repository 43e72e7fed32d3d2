//! A data file of a backup: a compressed run of [`rows`] of one family.
//!
//! It has no checksum of its own. The manifest names it by its SHA-256.

use sha2::{Digest as _, Sha256};

use super::proto::BackupFile;
use super::rows;
use crate::error::DecodeError;
use crate::family::Family;
use crate::layout::{self, Field, Reader, Result, Trace, evidence, show};

const MAGIC: u64 = u64::from_be_bytes(*b"NEOKVROW");
const VERSION: u8 = 1;

/// No byte of an LZ4 block stands for more bytes than this.
const MAX_EXPANSION: usize = 255;

const MAGIC_FIELD: &Field = &Field::new("magic", "identifies a data file of a backup")
    .show(show::magic)
    .evidence(|found| evidence::magic(found, MAGIC));
const VERSION_FIELD: &Field =
    &Field::new("version", "format version, which determines how the remaining bytes are decoded");
const FAMILY: &Field = &Field::new("family", "the column family that the rows belong to");
const NAME_LENGTH: &Field = &Field::new("length", "length of the name in bytes");
const NAME: &Field = &Field::new("name", "column family name, as in RocksDB");
const LENGTH: &Field = &Field::new("rows length", "length of the rows before compression");
const ROWS: &Field = &Field::new(
    "rows",
    "one LZ4 block that holds key length 4, key, value length 4 and value for each row",
);

/// A data file, decompressed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataFile {
    /// The family of its rows.
    pub family: Family,
    /// A run of [`rows`].
    pub rows: Vec<u8>,
}

impl DataFile {
    /// The bytes, and their entry in a manifest.
    ///
    /// # Panics
    /// If the rows have 4 GiB or more.
    pub fn encode(&self) -> (Vec<u8>, BackupFile) {
        let (name, length) = (self.family.name(), u32::try_from(self.rows.len()).ok());
        assert!(length.is_some(), "the rows are too large for one file");
        let mut out = [&MAGIC.to_be_bytes()[..], &[VERSION]].concat();
        out.extend(u8::try_from(name.len()));
        out.extend_from_slice(name.as_bytes());
        out.extend(length.into_iter().flat_map(u32::to_be_bytes));
        out.extend_from_slice(&lz4_flex::block::compress(&self.rows));
        let sha256 = Sha256::digest(&out).to_vec().into();
        let entry = BackupFile { sha256, size: out.len() as u64, family: name.into() };
        (out, entry)
    }

    /// Decodes the file that a manifest describes as `entry`.
    ///
    /// # Errors
    /// The bytes are not that file.
    pub fn decode(bytes: &[u8], entry: &BackupFile) -> std::result::Result<DataFile, DecodeError> {
        let mismatch = |what| DecodeError::Invalid { what, why: "it does not match the manifest" };
        if bytes.len() as u64 != entry.size {
            return Err(mismatch("file size"));
        } else if Sha256::digest(bytes)[..] != entry.sha256 {
            return Err(mismatch("checksum"));
        }
        let file = layout::decode(bytes, "data file", read)?;
        if file.family.name() != entry.family {
            return Err(mismatch("family"));
        }
        Ok(file)
    }
}

pub(crate) fn read<T: Trace>(r: &mut Reader<'_, T>) -> Result<DataFile> {
    if r.u64(MAGIC_FIELD)? != MAGIC {
        return Err(DecodeError::Invalid { what: "magic", why: "this is not a backup data file" });
    }
    r.tag(VERSION_FIELD, |version| (version == VERSION).then_some(()))?;
    let family = rows::family(r.group(FAMILY, |r| {
        let length = r.u8(NAME_LENGTH)?;
        r.bytes(NAME, usize::from(length))
    })?)?;
    let length = usize::try_from(r.u32(LENGTH)?).unwrap_or(usize::MAX);
    let rows = decompress(r.rest(ROWS), length, "rows")?;
    rows::iter(&rows).try_for_each(|row| row.map(drop))?;
    Ok(DataFile { family, rows })
}

pub(super) fn decompress(block: &[u8], length: usize, what: &'static str) -> Result<Vec<u8>> {
    // The length decides how much is allocated, so it must be possible for this block.
    let is_possible = length <= block.len().saturating_mul(MAX_EXPANSION);
    let bytes = is_possible.then(|| lz4_flex::block::decompress(block, length).ok()).flatten();
    let why = "they do not decompress to the stated length";
    bytes.filter(|bytes| bytes.len() == length).ok_or(DecodeError::Invalid { what, why })
}
