//! Building a large value under its own name.
//!
//! Such an import takes the same claim as one with a temporary key. As two imports write to one key
//! here, a script checks the claim and stores a piece atomically. Otherwise a piece that was in
//! flight when its import lost the claim could end up in the other import's value.

use super::temporary::{claim_key, claim_lost, temporary_name};
use super::{Output, TEMPORARY_TTL};
use crate::error::MigrateError;
use crate::options::Options;

/// Runs the command from `ARGV[3]` on if the claim `KEYS[2]` is `ARGV[1]`, and else returns 0.
const IF_CLAIMED: &[u8] = b"if redis.call('GET', KEYS[2]) ~= ARGV[1] then return 0 end \
    redis.call('PEXPIRE', KEYS[2], ARGV[2]) return redis.call(unpack(ARGV, 3))";

impl Output<'_> {
    /// Takes `key` over from any other import. The result identifies the claim, if there is one.
    pub(super) fn claim_in_place(
        &mut self,
        database: u64,
        key: &[u8],
        options: &Options,
    ) -> Result<Option<Vec<u8>>, MigrateError> {
        // Their position keys already fence off every other run.
        if options.follow || options.is_aof {
            return Ok(None);
        }
        // The DEL keeps a user who could not release a claim from taking one.
        let stem = temporary_name(key);
        let deleted = self.call(database, key, &[b"DEL".as_slice(), stem.as_slice()]);
        match deleted.and_then(|_| self.claim(database, key)) {
            // The right to RESTORE the imported keys is enough for `--in-place`.
            Err(MigrateError::Failed { why, .. }) if why.contains(": NOPERM ") => Ok(None),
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
        let stem = temporary_name(key);
        let (holder, suffix) = (claim_key(&stem), claim.get(stem.len()..).unwrap_or_default());
        let eval: [&[u8]; 7] = [b"EVAL", IF_CLAIMED, b"2", key, &holder, suffix, TEMPORARY_TTL];
        match self.call(database, key, &[eval.as_slice(), words].concat()) {
            Ok(0) => Ok(0),
            Ok(_) => Err(claim_lost(database, key)),
            // Scripts have their own permission and limits. Any other failure happens again here.
            Err(_) => {
                self.renew_claim(database, key, claim)?;
                let kept = self.call(database, key, words)?;
                self.renew_claim(database, key, claim).map(|()| kept)
            }
        }
    }
}
