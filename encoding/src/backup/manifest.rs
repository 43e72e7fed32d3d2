//! The manifest of a backup. It is written last, so a backup exists only once it is complete.

use prost::Message as _;
use sha2::{Digest as _, Sha256};

use super::proto::{BackupRegion, JournalCut, Manifest};
use super::rows;
use crate::error::DecodeError;
use crate::journal::Id;
use crate::layout::{self, Field, Reader, Result, Trace, evidence, show};
use crate::slot::{SLOTS, SlotRange};
use crate::{hlc, level};

const MAGIC: u64 = u64::from_be_bytes(*b"NEOKVBAK");
const VERSION: u8 = 1;

/// Bytes of a SHA-256.
pub(super) const SUM_BYTES: usize = 32;

const MAGIC_FIELD: &Field = &Field::new("magic", "identifies the manifest of a backup")
    .show(show::magic)
    .evidence(|found| evidence::magic(found, MAGIC));
pub(super) const VERSION_FIELD: &Field =
    &Field::new("version", "format version, which determines how the remaining bytes are decoded");
pub(super) const CHECKSUM: &Field = &Field::new("checksum", "SHA-256 of the message");
const MESSAGE: &Field =
    &Field::new("message", "the Regions, their files, and the cluster's namespaces and settings")
        .message("BackupManifest");

/// Whether a Region can continue from this clock.
pub fn is_valid_clock(clock: u64) -> bool {
    hlc::era(clock) <= hlc::MAX_ERA && hlc::ms(clock) <= hlc::MAX_MS
}

impl BackupRegion {
    /// Its slots; none if the fields are invalid, which [`Manifest::from_file`] refuses.
    pub fn slots(&self) -> SlotRange {
        let bounds = u16::try_from(self.start).ok().zip(u16::try_from(self.end).ok());
        let slots = bounds.and_then(|(start, end)| SlotRange::new(start, end));
        slots.unwrap_or(SlotRange { start: 0, end: 0 })
    }
}

impl Manifest {
    /// The bytes of its file.
    pub fn to_file(&self) -> Vec<u8> {
        frame(&self.encode_to_vec())
    }

    /// The inverse of [`Manifest::to_file`].
    ///
    /// # Errors
    /// The bytes are corrupt or from a newer release, or do not describe a whole keyspace.
    pub fn from_file(bytes: &[u8]) -> std::result::Result<Manifest, DecodeError> {
        layout::decode(bytes, "backup manifest", read)
    }

    /// For each stored database number, the index by which clients knew it. `None` if the field is
    /// invalid, which [`Manifest::from_file`] refuses.
    pub fn database_indexes(&self) -> Option<[u8; 16]> {
        let mut indexes = [None; 16];
        for index in 0..16u8 {
            let [.., lowest] = (self.database_order >> (index * 4)).to_be_bytes();
            let stored = if self.database_order == 0 { index } else { lowest % 16 };
            *indexes.get_mut(usize::from(stored))? = Some(index);
        }
        indexes.iter().all(Option::is_some).then(|| indexes.map(Option::unwrap_or_default))
    }
}

/// Puts the header before an encoded message.
pub(crate) fn frame(message: &[u8]) -> Vec<u8> {
    [&MAGIC.to_be_bytes()[..], &[VERSION], &Sha256::digest(message)[..], message].concat()
}

pub(crate) fn read<T: Trace>(r: &mut Reader<'_, T>) -> Result<Manifest> {
    require(r.u64(MAGIC_FIELD)? == MAGIC, "magic", "this is not a backup manifest")?;
    r.tag(VERSION_FIELD, |version| (version == VERSION).then_some(()))?;
    let (checksum, message) = (r.bytes(CHECKSUM, SUM_BYTES)?, r.rest(MESSAGE));
    require(Sha256::digest(message)[..] == *checksum, "checksum", "it does not match the content")?;
    let corrupt = |_| DecodeError::Invalid { what: "message", why: "it is not a BackupManifest" };
    let manifest = Manifest::decode(message).map_err(corrupt)?;
    check(&manifest)?;
    Ok(manifest)
}

fn check(manifest: &Manifest) -> Result<()> {
    const COVERAGE: &str = "they must cover every slot exactly once, in order";
    check_level(manifest.level)?;
    manifest.journal.iter().try_for_each(check_cut)?;
    check_ids(&manifest.last_records)?;
    let is_permutation = manifest.database_indexes().is_some();
    require(is_permutation, "database order", "it must name each database once")?;
    let mut covered = 0;
    for region in &manifest.regions {
        let slots = region.slots();
        require(slots.start == covered && !slots.is_empty(), "Regions", COVERAGE)?;
        covered = slots.end;
        require(is_valid_clock(region.clock), "clock", "it leaves no room for later writes")?;
        for file in &region.files {
            require(file.sha256.len() == SUM_BYTES, "file", "its SHA-256 must have 32 bytes")?;
            rows::family(file.family.as_bytes())?;
        }
    }
    require(covered == SLOTS, "Regions", COVERAGE)
}

pub(super) fn check_level(found: u32) -> Result<()> {
    let unknown = DecodeError::Unknown { what: "format level", value: found.into() };
    if level::is_supported(found) { Ok(()) } else { Err(unknown) }
}

pub(super) fn check_cut(JournalCut { generation, clocks }: &JournalCut) -> Result<()> {
    require((1..=255).contains(generation), "journal generation", "it must be from 1 to 255")?;
    let is_valid = clocks.first().is_some_and(|first| first.start == 0)
        && clocks.is_sorted_by(|left, right| left.start < right.start)
        && clocks.iter().all(|it| it.start < SLOTS.into() && hlc::era(it.clock) == 0);
    require(is_valid, "journal clocks", "they must be in range, and in slot order from slot 0")
}

pub(super) fn check_ids(ids: &[String]) -> Result<()> {
    ids.iter().try_for_each(|id| id.parse::<Id>().map(drop))
}

pub(super) fn require(holds: bool, what: &'static str, why: &'static str) -> Result<()> {
    if holds { Ok(()) } else { Err(DecodeError::Invalid { what, why }) }
}
