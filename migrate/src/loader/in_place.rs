//! Building a large value under its own name.
//!
//! Such an import takes the same claim as one with a temporary key. But here two imports write to
//! one key, so a piece that is in flight when its import loses the claim can end up in the other
//! one's value. Its sender finds that out afterwards and fails. It also deletes the claim, which
//! stops the other import if that is still at this key.

use super::Output;
use super::temporary::temporary_name;
use crate::error::MigrateError;
use crate::options::Options;

/// The note for a user who may not take claims.
pub(super) const UNCLAIMED: &str = "this user may not write neoctl:import:*, so another import of \
    the same keys would go unnoticed; make sure that none is running";

impl Output<'_> {
    /// Takes `key` over from any other import. The result identifies the claim, if there is one.
    pub(super) fn claim_in_place(
        &mut self,
        database: u64,
        key: &[u8],
        options: &Options,
    ) -> Result<Option<Vec<u8>>, MigrateError> {
        // The position keys of the first two already fence off every other run.
        if options.follow || options.is_aof || self.is_unclaimed {
            return Ok(None);
        }
        // The DEL keeps a user who could not release a claim from taking one.
        let stem = temporary_name(key);
        let deleted = self.call(database, key, &[b"DEL".as_slice(), stem.as_slice()]);
        match deleted.and_then(|_| self.claim(database, key)) {
            // The right to RESTORE the imported keys is enough for `--in-place`.
            Err(MigrateError::Failed { why, .. }) if why.contains(": NOPERM ") => {
                self.is_unclaimed = true;
                Ok(None)
            }
            claim => claim.map(Some),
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
        self.renew_claim(database, key, claim)?;
        // A piece may have arrived even if its call fails.
        let kept = self.call(database, key, words);
        if let Err(error) = self.renew_claim(database, key, claim) {
            let _released = self.release(database, key, claim);
            return Err(error);
        }
        kept
    }
}
