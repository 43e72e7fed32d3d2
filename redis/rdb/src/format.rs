//! The numbers that the format assigns.

use crate::error::{Error, Result};

/// The version that is written.
pub(crate) const VERSION: u16 = 10;
/// What a file of that version begins with.
pub(crate) const MAGIC: &[u8] = b"REDIS0010";
/// Valkey 9 numbers its versions apart from those of Redis, and gives type 22 another meaning.
pub(crate) const VALKEY_VERSION: u16 = 80;
/// What a file of that version begins with. It is as long as [`MAGIC`].
pub(crate) const VALKEY_MAGIC: &[u8] = b"VALKEY080";
/// What a file of Redis 7.4 begins with: the first version of Redis that has field expiry.
pub(crate) const REDIS_7_4_MAGIC: &[u8] = b"REDIS0012";
/// The version of such a file.
pub(crate) const REDIS_7_4_VERSION: u16 = 12;
/// Files end with a checksum from this version on.
pub(crate) const CHECKSUM_VERSION: u16 = 5;
/// Redis 8.6 adds idempotent producers to streams, and module metadata to keys.
pub(crate) const REDIS_8_6_VERSION: u16 = 13;
/// Redis 8.8 adds XNACK and arrays.
pub(crate) const REDIS_8_8_VERSION: u16 = 14;
/// What a file of that version begins with.
pub(crate) const REDIS_8_8_MAGIC: &[u8] = b"REDIS0014";
/// Redis 8.10 adds hashes that share the names of their fields.
pub(crate) const REDIS_8_10_VERSION: u16 = 15;

/// The auxiliary field that holds NeoKV's search indexes. Other servers ignore unknown fields.
pub(crate) const INDEXES_FIELD: &str = "neokv-indexes";

/// Whether a version is this one of Redis, or a later one.
pub(crate) fn is_since(version: u16, first: u16) -> bool {
    (first..VALKEY_VERSION).contains(&version)
}

/// Refuses a version that may hold unknown encodings.
pub(crate) fn check_version(version: u16) -> Result<u16> {
    match version {
        1..=REDIS_8_10_VERSION | VALKEY_VERSION => Ok(version),
        _ => Err(Error::Version(version)),
    }
}

/// The byte before a key, which gives the type and encoding of its value.
pub(crate) mod types {
    pub const STRING: u8 = 0;
    pub const LIST: u8 = 1;
    pub const SET: u8 = 2;
    /// Scores are decimal text.
    pub const ZSET_TEXT: u8 = 3;
    pub const HASH: u8 = 4;
    pub const ZSET: u8 = 5;
    pub const MODULE: u8 = 7;
    pub const HASH_ZIPMAP: u8 = 9;
    pub const LIST_ZIPLIST: u8 = 10;
    pub const SET_INTSET: u8 = 11;
    pub const ZSET_ZIPLIST: u8 = 12;
    pub const HASH_ZIPLIST: u8 = 13;
    pub const LIST_ZIPLISTS: u8 = 14;
    pub const STREAM_1: u8 = 15;
    pub const HASH_LISTPACK: u8 = 16;
    pub const ZSET_LISTPACK: u8 = 17;
    pub const LIST_LISTPACKS: u8 = 18;
    /// Adds the counters from which a group's lag follows.
    pub const STREAM_2: u8 = 19;
    pub const SET_LISTPACK: u8 = 20;
    /// Adds the time of each consumer's last successful read.
    pub const STREAM_3: u8 = 21;
    /// A hash with field expiry: of Valkey 9, or of a release candidate of Redis 7.4.
    pub const HASH_EXPIRING_EARLY: u8 = 22;
    pub const HASH_LISTPACK_EXPIRING_EARLY: u8 = 23;
    /// From here on, the earliest expiry precedes the fields.
    pub const HASH_EXPIRING: u8 = 24;
    pub const HASH_LISTPACK_EXPIRING: u8 = 25;
    /// Adds the state of idempotent producers.
    pub const STREAM_4: u8 = 26;
    /// Adds the pending entries that XNACK has released.
    pub const STREAM_5: u8 = 27;
    pub const ARRAY: u8 = 28;
    /// A hash of a payload: the names of its fields, then a listpack of their values.
    pub const TEMPLATE_LISTPACK: u8 = 29;
    /// A hash of a file, which refers to a template for those names.
    pub const TEMPLATE_LISTPACK_BY_ID: u8 = 30;
    /// The same two, with a string for each value.
    pub const TEMPLATE_PLAIN: u8 = 31;
    pub const TEMPLATE_PLAIN_BY_ID: u8 = 32;
}

/// The bytes that introduce something other than a key.
pub(crate) mod opcodes {
    pub const HASH_TEMPLATE: u8 = 242;
    /// Precedes the type byte, in a payload too. Valkey gives this number another meaning.
    pub const KEY_METADATA: u8 = 243;
    pub const SLOT_INFO: u8 = 244;
    pub const FUNCTIONS: u8 = 245;
    pub const MODULE_AUX: u8 = 247;
    pub const IDLE: u8 = 248;
    pub const FREQUENCY: u8 = 249;
    pub const AUX: u8 = 250;
    pub const RESIZE: u8 = 251;
    pub const EXPIRE_MS: u8 = 252;
    pub const EXPIRE_SECONDS: u8 = 253;
    pub const SELECT: u8 = 254;
    pub const END: u8 = 255;
}

/// Flag of a stream entry that XDEL or a trim has removed.
pub(crate) const ENTRY_DELETED: i64 = 1;
/// Flag of a stream entry that has the fields of its node's header, and stores only values.
pub(crate) const ENTRY_SAME_FIELDS: i64 = 2;

/// Bytes of the back pointer that follows a listpack item of this length. As in Redis 7, the
/// upper bounds are one less than seven bits per byte would allow.
pub(crate) fn back_pointer_bytes(length: usize) -> usize {
    match length {
        0..=127 => 1,
        128..16_383 => 2,
        16_383..2_097_151 => 3,
        2_097_151..268_435_455 => 4,
        _ => 5,
    }
}

/// Whether a stream entry with these fields and values can be written only for Redis 8.8 or later.
///
/// Redis 8.8 and Valkey 9.1 shortened the back pointer of listpack items of three lengths. Every
/// server loads the form that it does not know, and crashes when it reads the entry. No bytes
/// satisfy both kinds, and Valkey kept its RDB version. So only version 14 keeps the wrong
/// readers out.
#[must_use]
pub fn needs_redis_8_8(words: &[&[u8]]) -> bool {
    // With the five bytes of their encoding, these fill two, three or four times seven bits.
    words.iter().any(|word| matches!(word.len(), 16_378 | 2_097_146 | 268_435_450))
}

/// The value of a module: the id of its type, tagged fields, and an end.
pub(crate) mod module {
    /// The id of `ReJSON-RL`, without the version of the encoding.
    pub const JSON: u64 = 0x45e2_5238_df91_2c00;
    /// The ids of NeoKV's opaque types, each in its only version: `NeoKV-BF-`.
    pub const OPAQUE: &[u64] = &[0x35ea_0a57_e045_f800];
    pub const VERSION_MASK: u64 = 0x3ff;
    pub const END: u8 = 0;
    pub const UNSIGNED: u8 = 2;
    pub const STRING: u8 = 5;
}
