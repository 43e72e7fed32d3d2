//! A segment of the journal's archive: all changes between two cursors.

use bytes::Bytes;
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use super::file::decompress;
use super::manifest::{
    CHECKSUM, SUM_BYTES, VERSION_FIELD, check_cut, check_ids, check_level, require,
};
use super::proto::JournalSegment;
use crate::error::DecodeError;
use crate::journal::Page;
use crate::layout::{self, Field, Reader, Result, Trace, evidence, show};

const MAGIC: u64 = u64::from_be_bytes(*b"NEOKVSEG");
const VERSION: u8 = 1;

const MAGIC_FIELD: &Field = &Field::new("magic", "identifies a segment of archived changes")
    .show(show::magic)
    .evidence(|found| evidence::magic(found, MAGIC));
const MESSAGE: &Field =
    &Field::new("message", "the changes, with the cuts and catalogs among them")
        .message("JournalSegment");

/// A segment, decompressed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Segment {
    /// All but the changes, whose fields are empty here.
    pub head: JournalSegment,
    /// The changes.
    pub page: Page,
}

impl Segment {
    /// The bytes of its file.
    pub fn into_file(self) -> Vec<u8> {
        let Segment { mut head, page } = self;
        let page = { page }.encode();
        head.page_length = page.len() as u64;
        head.page = lz4_flex::block::compress(&{ page }).into();
        let message = { head }.encode_to_vec();
        [&MAGIC.to_be_bytes()[..], &[VERSION], &Sha256::digest(&message)[..], &message].concat()
    }

    /// The inverse of [`Segment::into_file`].
    ///
    /// # Errors
    /// The bytes are corrupt, or from a newer release.
    pub fn from_file(bytes: &[u8]) -> Result<Segment> {
        layout::decode(bytes, "journal segment", read)
    }
}

pub(crate) fn read<T: Trace>(r: &mut Reader<'_, T>) -> Result<Segment> {
    require(r.u64(MAGIC_FIELD)? == MAGIC, "magic", "this is not a journal segment")?;
    r.tag(VERSION_FIELD, |version| (version == VERSION).then_some(()))?;
    let (checksum, message) = (r.bytes(CHECKSUM, SUM_BYTES)?, r.rest(MESSAGE));
    require(Sha256::digest(message)[..] == *checksum, "checksum", "it does not match the content")?;
    let corrupt = |_| DecodeError::Invalid { what: "message", why: "it is not a JournalSegment" };
    let mut head = JournalSegment::decode(message).map_err(corrupt)?;
    check_level(head.level)?;
    head.cuts.iter().try_for_each(check_cut)?;
    check_ids(&head.last_records)?;
    let length = usize::try_from(std::mem::take(&mut head.page_length)).unwrap_or(usize::MAX);
    let page = decompress(&std::mem::take(&mut head.page), length, "changes")?;
    Ok(Segment { head, page: Page::decode(Bytes::from(page))? })
}
