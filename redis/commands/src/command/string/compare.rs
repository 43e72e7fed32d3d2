//! DELEX and DIGEST of Redis 8.4, and the comparisons that DELEX shares with SET.
//!
//! A digest lets a client compare a long string without sending it.

use std::ops::ControlFlow;

use bytes::Bytes;
use neokv_encoding::level;
use neokv_encoding::metadata::KeyType;
use neokv_resp::Reply;
use xxhash_rust::xxh3::Xxh3Default;

use super::{holds, key, length};
use crate::command::declare::{KeyFlag, commands};
use crate::command::{Args, Command, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::{Blob, Tx, View};

/// The length of a digest, in hexadecimal digits.
const DIGITS: usize = 16;

/// DELEX and DIGEST.
pub(crate) const COMMANDS: &[Command] = commands! { String, level: level::REDIS_8;
    "delex", -2, Write(delex), [Write Fast], "8.4.0", "O(N) for N bytes compared or hashed",
        "Delete a key, optionally only if its string or that string's digest passes a comparison.",
        keys: &[one(&[Rw, Delete, Variable])],
        arguments: &[KEY, one_of("condition", &[
            string("value").after("IFEQ"), string("other-value").after("IFNE"),
            string("digest").after("IFDEQ"), string("other-digest").after("IFDNE")
        ]).optional()],
        events: Some(|it| it.each_stored('g', "del")),
        key_flags: Some(delex_key_flags);
    "digest", 2, Read(digest, Budgeted), [ReadOnly Fast], "8.4.0", "O(N) for a string of N bytes",
        "Return the 64-bit XXH3 hash of a string in hexadecimal, or nil if the key is missing.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY];
};

/// A condition on the current value of a string.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Comparison {
    Equal,
    Unequal,
    EqualDigest,
    UnequalDigest,
}

impl Comparison {
    pub fn parse(word: &[u8]) -> Option<Comparison> {
        let all = [Self::Equal, Self::Unequal, Self::EqualDigest, Self::UnequalDigest];
        all.into_iter().find(|it| args::is(word, it.name()))
    }

    fn name(self) -> &'static str {
        match self {
            Self::Equal => "IFEQ",
            Self::Unequal => "IFNE",
            Self::EqualDigest => "IFDEQ",
            Self::UnequalDigest => "IFDNE",
        }
    }

    /// Refuses the comparisons of Redis 8 below their format level. IFEQ is older.
    pub fn check_level(self, tx: &Tx<'_>) -> Result<(), CommandError> {
        if self == Self::Equal { Ok(()) } else { tx.check_option(self.name(), level::REDIS_8) }
    }

    /// Whether the string under `key` meets the condition. A missing key is equal to nothing.
    pub fn is_met(
        self,
        view: &View<'_>,
        key: &Bytes,
        operand: &[u8],
    ) -> Result<bool, CommandError> {
        Ok(match self {
            Self::Equal => holds(view, key, operand)?,
            Self::Unequal => !holds(view, key, operand)?,
            Self::EqualDigest => has_digest(view, key, operand)?,
            Self::UnequalDigest => !has_digest(view, key, operand)?,
        })
    }
}

/// Whether `key` holds a string with this digest. As in Redis, only the length of a digest is
/// validated, and only if the key exists.
fn has_digest(view: &View<'_>, key: &Bytes, expected: &[u8]) -> Result<bool, CommandError> {
    let Some((value, _)) = view.find_string(key)? else { return Ok(false) };
    if expected.len() != DIGITS {
        return Err(CommandError::custom("ERR must be exactly 16 hexadecimal characters"));
    }
    Ok(args::is(expected, &digest_of(view, &value)?))
}

/// Hashes a string one chunk at a time, with zeros for the bytes that no chunk holds.
fn digest_of(view: &View<'_>, value: &Blob) -> Result<String, CommandError> {
    let (mut hasher, mut hashed) = (Xxh3Default::new(), 0);
    view.blob_parts(value, 0..value.length(), |at, part| {
        hash_zeros(&mut hasher, at - hashed);
        hasher.update(part);
        hashed = at + length(part);
        ControlFlow::Continue(())
    })?;
    hash_zeros(&mut hasher, value.length() - hashed);
    Ok(format!("{:0DIGITS$x}", hasher.digest()))
}

fn hash_zeros(hasher: &mut Xxh3Default, mut count: u64) {
    const ZEROS: &[u8] = &[0; 8192];
    while count > 0 {
        let zeros = usize::try_from(count).ok().and_then(|it| ZEROS.get(..it)).unwrap_or(ZEROS);
        hasher.update(zeros);
        count -= length(zeros);
    }
}

fn digest(view: &View<'_>, args: &Args) -> CommandResult {
    let Some((value, _)) = view.find_string(key(args)?)? else { return Ok(Reply::Nil) };
    Ok(Reply::bulk(digest_of(view, &value)?))
}

fn delex(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let is_deleted = match args {
        [_, key] => tx.delete(key)?,
        [_, key, word, operand] => may_delete(&tx.view(), key, word, operand)? && tx.delete(key)?,
        _ => return Err(CommandError::WrongArity("delex")),
    };
    Ok(Reply::Integer(i64::from(is_deleted)))
}

/// Evaluates the condition of a DELEX. Redis looks at the key before it parses the condition.
fn may_delete(
    view: &View<'_>,
    key: &Bytes,
    word: &[u8],
    operand: &[u8],
) -> Result<bool, CommandError> {
    let refusal = match (view.type_and_expiry(key)?, Comparison::parse(word)) {
        (None, _) => return Ok(false),
        (Some((KeyType::String, _)), Some(it)) => return it.is_met(view, key, operand),
        (Some((KeyType::String, _)), None) => {
            "ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"
        }
        (Some(_), _) => "ERR Key should be of string type if conditions are specified",
    };
    Err(CommandError::custom(refusal))
}

/// DELEX reads its key only to compare it.
fn delex_key_flags(args: &Args) -> &'static [KeyFlag] {
    match args.get(2).and_then(|word| Comparison::parse(word)) {
        Some(_) => &[KeyFlag::Rw, KeyFlag::Delete],
        None => &[KeyFlag::Rm, KeyFlag::Delete],
    }
}
