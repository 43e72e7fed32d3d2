//! What a comparison needs of its two sides, and how they can differ.

use std::collections::BTreeSet;

use neokv_resp::client::Value;
use serde::Serialize;

use crate::error::MigrateError;
use crate::now_ms;

/// Maximum memory for the keys that are written between two rounds.
pub(crate) const MAX_WRITTEN_BYTES: usize = 96 << 20;
/// What a remembered key takes besides its name.
pub(crate) const KEY_BYTES: usize = 96;

/// What expires within this time may be missing on one side: the two sides are not read at one
/// instant, and have different clocks.
const EXPIRY_MARGIN_MS: u64 = 2000;

/// A database of the source, and a name.
pub type Key = (u64, Vec<u8>);

/// How the two sides differ in a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Difference {
    /// The target lacks it.
    OnlyInSource,
    /// The source lacks it.
    OnlyInTarget,
    /// The types differ.
    Type,
    /// The values differ, or the deadlines of their fields.
    Value,
    /// The deadlines differ.
    Expiry,
    /// It names a function library that differs.
    Library,
    /// It names a search index that differs, or lacks an alias.
    Index,
}

impl Difference {
    /// The difference, as it follows the name of the key.
    pub fn in_words(self) -> &'static str {
        match self {
            Difference::OnlyInSource => "is missing in the target",
            Difference::OnlyInTarget => "is only in the target",
            Difference::Type => "has another type",
            Difference::Value => "has another value",
            Difference::Expiry => "has another expiry time",
            Difference::Library => "is a function library that the target lacks in this form",
            Difference::Index => "is a search index that the target lacks in this form",
        }
    }
}

/// A command, and the key by which it is routed.
pub(crate) struct Request<'a> {
    pub key: &'a [u8],
    pub words: Vec<&'a [u8]>,
}

impl<'a> Request<'a> {
    /// A command whose first argument is its key.
    pub(crate) fn new(name: &'a str, key: &'a [u8], rest: &[&'a [u8]]) -> Request<'a> {
        Request { key, words: [&[name.as_bytes(), key], rest].concat() }
    }
}

/// One of the two.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Source,
    Target,
}

/// A source, and a target that follows it. Databases have the numbers of the source.
pub(crate) trait Sides {
    type Error: From<MigrateError>;

    /// Runs read commands. The only errors among the replies are those that
    /// [are about a value](crate::redis::is_about_value).
    fn read(
        &mut self,
        side: Side,
        database: u64,
        requests: &[Request<'_>],
    ) -> Result<Vec<Value>, Self::Error>;

    /// The replies of the source and of the target to the same commands.
    fn both(
        &mut self,
        database: u64,
        requests: &[Request<'_>],
    ) -> Result<[Vec<Value>; 2], Self::Error> {
        let source = self.read(Side::Source, database, requests)?;
        Ok([source, self.read(Side::Target, database, requests)?])
    }

    /// Whether both sides have HPEXPIRETIME.
    fn has_field_expiry(&mut self) -> Result<bool, Self::Error>;

    /// Waits until the target has all writes so far. Returns the keys written since the last call.
    fn catch_up(&mut self) -> Result<BTreeSet<Key>, Self::Error>;

    /// Whether a scan should be interrupted for that, to keep those keys few.
    fn is_round_due(&mut self) -> bool;

    /// Replaces the progress line.
    fn show(&mut self, text: &str);

    /// Tells the user something.
    fn note(&mut self, text: &str);
}

/// What counts as equal.
pub(crate) struct Rules {
    /// Maximum size of one element of a value.
    pub max_element_size: usize,
    /// Whether a value that NeoKV cannot store counts as missing.
    pub skips_unsupported: bool,
    /// Whether rounds that get no shorter may leave out the keys that were equal before.
    pub allows_uncompared: bool,
    /// Whether one side may be RedisJSON, which parses doubles inexactly.
    pub allows_rounding: bool,
    /// The deadline that one in the target stands for.
    pub target_deadline: fn(u64) -> u64,
}

impl Rules {
    /// The deadline that one on this side stands for.
    pub(super) fn deadline(&self, side: Side, ms: u64) -> u64 {
        if side == Side::Target { (self.target_deadline)(ms) } else { ms }
    }
}

/// Keys and fields that expire by this time may be missing on one side. Call it after both sides
/// were read, however long that took.
pub(crate) fn horizon_ms() -> u64 {
    now_ms().saturating_add(EXPIRY_MARGIN_MS)
}

pub(crate) fn unsigned(reply: &Value) -> Option<u64> {
    let Value::Integer(number) = reply else { return None };
    u64::try_from(*number).ok()
}

pub(crate) fn bytes(reply: &Value) -> Option<&[u8]> {
    if let Value::Bulk(bytes) = reply { Some(bytes) } else { None }
}
