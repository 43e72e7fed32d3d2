//! Building a large value under its own name.
//!
//! Such an import takes the same claim as one with a temporary key. But here two imports write to
//! one key, so each piece is sent inside an IMPORTAPPLY, which runs it only while the claim holds.
//! Without that command the claim is checked before and after each piece, which can miss a race.

use super::Output;
use super::temporary::{claim_key, temporary_name};
use crate::error::MigrateError;
use crate::options::Options;

/// The note for a target that cannot check a claim atomically.
pub(super) const UNCLAIMED: &str = "the target refuses IMPORTAPPLY or neoctl:import:*, so another \
    import of the same keys could go unnoticed; make sure that none is running";

/// Part of the error of a user without the right.
const NO_PERMISSION: &str = ": NOPERM ";

impl Output<'_> {
    /// Takes `key` over from any other import. The result identifies the claim, if there is one.
    pub(super) fn claim_in_place(
        &mut self,
        database: u64,
        key: &[u8],
        options: &Options,
    ) -> Result<Option<Vec<u8>>, MigrateError> {
        // The position keys of the first two already fence off every other run.
        if options.follow || options.is_aof {
            return Ok(None);
        }
        let stem = temporary_name(key);
        let probe = self.call(database, key, &[b"IMPORTAPPLY".as_slice(), &stem, b"", b"", b"0"]);
        self.unless_refused(probe)?;
        // The DEL keeps a user who could not release a claim from taking one.
        let deleted = self.call(database, key, &[b"DEL".as_slice(), &stem]);
        let claim = deleted.and_then(|_| self.claim(database, key));
        self.unless_refused(claim)
    }

    /// The right to RESTORE the imported keys is enough for `--in-place`.
    fn unless_refused<T>(
        &mut self,
        result: Result<T, MigrateError>,
    ) -> Result<Option<T>, MigrateError> {
        match result {
            Err(MigrateError::Failed { why, .. }) if why.contains(NO_PERMISSION) => {
                self.is_unclaimed = true;
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Like [`Output::call`], but fails if another import has taken over the in-place `claim`.
    pub(super) fn call_claimed(
        &mut self,
        database: u64,
        key: &[u8],
        claim: Option<&[u8]>,
        words: &[&[u8]],
    ) -> Result<u64, MigrateError> {
        let Some(claim) = claim else { return self.call(database, key, words) };
        let kept = if self.is_unclaimed {
            self.renew_claim(database, key, claim)?;
            self.call(database, key, words)?
        } else {
            let (holder, suffix) = stored(key, claim);
            let (index, count) = (database.to_string(), words.len().to_string());
            let head: [&[u8]; 7] =
                [b"IMPORTAPPLY", &holder, suffix, suffix, b"0", index.as_bytes(), count.as_bytes()];
            self.call(database, key, &[&head, words].concat())?
        };
        // A lost claim never returns, so this also tells whether the piece has run.
        self.renew_claim(database, key, claim).map(|()| kept)
    }

    /// Deletes the in-place `claim`, but not that of a later import.
    pub(super) fn release_in_place(
        &mut self,
        database: u64,
        key: &[u8],
        claim: &[u8],
    ) -> Result<(), MigrateError> {
        if self.is_unclaimed {
            return self.release(database, key, claim);
        }
        let (holder, suffix) = stored(key, claim);
        self.call(database, key, &[b"IMPORTAPPLY".as_slice(), &holder, suffix, b"", b"0"]).map(drop)
    }
}

/// The key that holds a claim, and its value.
fn stored<'c>(key: &[u8], claim: &'c [u8]) -> (Vec<u8>, &'c [u8]) {
    let stem = temporary_name(key);
    (claim_key(&stem), claim.strip_prefix(stem.as_slice()).unwrap_or(claim))
}
