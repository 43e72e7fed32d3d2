//! The temporary key in which a large value is built.
//!
//! Its name ends with a random suffix, so two imports never mix their pieces. A claim key holds the
//! latest suffix. By that, a repeated import deletes what an interrupted one left, and an import
//! that is still running learns that it must stop. Both keys expire, in case there is no later run.

use neokv_encoding::slot::slot_of;
use neokv_resp::client::Value;
use sha2::{Digest as _, Sha256};

use super::{Output, TEMPORARY_TTL, key_in_words};
use crate::error::{ErrorKind, MigrateError};
use crate::sender::Batch;

/// What the names of temporary keys and claims begin with.
pub(crate) const TEMPORARY_PREFIX: &str = "neoctl:import:";

impl Output<'_> {
    /// Takes `key` over from any other import, and returns the temporary name for it.
    pub(super) fn claim(&mut self, database: u64, key: &[u8]) -> Result<Vec<u8>, MigrateError> {
        let stem = temporary_name(key);
        let earlier = self.claimed_name(database, key)?;
        let (claim, suffix) = (claim_key(&stem), format!(":{:016x}", fastrand::u64(..)));
        let set: [&[u8]; 5] = [b"SET", &claim, suffix.as_bytes(), b"PX", TEMPORARY_TTL];
        self.call(database, key, &set)?;
        self.call(database, key, &[b"DEL".as_slice(), earlier.as_slice()])?;
        Ok([stem.as_slice(), suffix.as_bytes()].concat())
    }

    /// Fails if `name` is a temporary key that another import may have deleted.
    pub(super) fn renew_claim(
        &mut self,
        database: u64,
        key: &[u8],
        name: &[u8],
    ) -> Result<(), MigrateError> {
        if name == key || self.claimed_name(database, key)? == name {
            return Ok(());
        }
        self.call(database, key, &[b"DEL".as_slice(), name])?;
        Err(MigrateError::Failed {
            code: ErrorKind::Redis,
            what: "failed to import a key",
            place: key_in_words(database, key),
            why: "another import has written to it, or its keys under neoctl:import: are gone"
                .to_owned(),
            hint: "run the import again once no other one is running",
        })
    }

    /// Deletes the temporary key `name`, and its claim.
    pub(super) fn release(
        &mut self,
        database: u64,
        key: &[u8],
        name: &[u8],
    ) -> Result<(), MigrateError> {
        let claim = claim_key(&temporary_name(key));
        self.call(database, key, &[b"DEL".as_slice(), name, claim.as_slice()]).map(drop)
    }

    /// Extends the latest claim, and returns its temporary name.
    fn claimed_name(&mut self, database: u64, key: &[u8]) -> Result<Vec<u8>, MigrateError> {
        let (mut name, mut batch) = (temporary_name(key), Batch::new(database));
        let claim = claim_key(&name);
        self.call(database, key, &[b"PEXPIRE".as_slice(), claim.as_slice(), TEMPORARY_TTL])?;
        batch.push(key, &[b"GET".as_slice(), claim.as_slice()]);
        let replies = self.sender.read(&batch)?;
        if let Some(Value::Bulk(suffix)) = replies.first() {
            name.extend_from_slice(suffix);
        }
        Ok(name)
    }
}

pub(super) fn claim_key(stem: &[u8]) -> Vec<u8> {
    [stem, b":claim".as_slice()].concat()
}

/// A name in the slot of `key`. The key itself cannot be the hash tag, as it may contain braces.
pub(super) fn temporary_name(key: &[u8]) -> Vec<u8> {
    let slot = slot_of(key);
    let tag = (0..=u32::MAX).find(|tag| slot_of(tag.to_string().as_bytes()) == slot).unwrap_or(0);
    let digest = hex::encode(Sha256::digest(key));
    format!("{TEMPORARY_PREFIX}{{{tag}}}:{digest:.20}").into_bytes()
}
