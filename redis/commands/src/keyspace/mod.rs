//! User keys in terms of the engine: what is stored for one, and how it is read and changed.
//!
//! One user key is one record in family `metadata`, and, depending on its type, rows elsewhere:
//!
//! ```text
//! SET s hello     metadata   slot ns "s"                → string, expire 0, "hello"
//! SET l …(20 kB) metadata   slot ns "l"                → string in chunks, expire 0, version 6,
//!                                                        length 20000
//!                 subkey     slot ns len "l" 6 chunk   → 8192 bytes; three such rows
//! HSET h f v      metadata   slot ns "h"                → hash, expire 0, version 7, size 1
//!                 subkey     slot ns len "h" 7 "f"      → "v"
//! ZADD z 1.5 m    metadata   slot ns "z"                → zset, expire 0, version 8, size 1
//!                 subkey     slot ns len "z" 8 "m"      → 1.5
//!                 zset_score slot ns len "z" 8 1.5 "m"  → (empty)
//! EXPIRE s 100    expire     slot 1700000100000 ns "s"  → (empty)
//! ```
//!
//! * [`View`] reads: it hides expired records, records of another type (as WRONGTYPE) and the older
//!   string format.
//! * [`Tx`] writes, inside apply. It keeps the two things that follow from the metadata records
//!   exactly in step with them: one `expire` row for every record with an expiry and no others, and
//!   the counts of keys and bytes in each slot.
//! * [`Blob`] is a string, or where its chunks are.
//! * [`OpenKey`] is an open hash, set, list or sorted set: its header, and the version that
//!   separates its rows from those of everything that had the same name before. Deleting a
//!   collection deletes the header alone; rows of a version that no header names are orphans,
//!   invisible at once and dropped by compaction. What a command leaves of a collection of which it
//!   deletes most is written again under a new version ([`rewrite`]), which makes orphans of the
//!   rest.
//! * `packed` keeps the elements of a small collection in its record. Handlers do not notice.
//! * `fields` hides and maintains the expiring fields of a hash, whose times are in side rows.
//! * `ranks` reads and maintains the rank index of a sorted set, which is stored in side rows.
//! * `types` has one row for each type: its dump, load, encoding name and journal effects.
//! * `work` counts what a request reads while other writes wait for it.
//! * [`lock_index`] knows which slots have locks of transactions across Regions.
//! * `journal` records what each command has changed, and reads those records.
//! * [`export`] writes a namespace as an RDB file. `elements` and `load` convert one value to RDB
//!   elements and back.
//!
//! **The number of keys** counts metadata records, including those that have expired but which
//! the cleaner has not yet removed, as Redis's DBSIZE does.
//!
//! **The older format** (`encoding::v1`) kept strings in family `subkey`. When a key has no
//! metadata record, reads look for such a row, and a write to the key deletes it. Enumeration
//! (SCAN, KEYS, DBSIZE, RANDOMKEY) sees a key only once it has been written in the current format,
//! the cleaner removes only keys of the current format, and so does FLUSHALL in a Region that
//! namespaces share.

mod collection;
mod copy;
pub mod cursor_table;
mod elements;
pub mod export;
mod fields;
pub mod float;
pub mod glob;
mod iterate;
pub mod journal;
mod latest;
mod load;
pub mod lock_index;
mod lookups;
mod packed;
pub mod range;
mod ranks;
pub mod reply_limit;
mod rewrite;
pub mod sample;
mod string_value;
#[cfg(test)]
mod tests;
mod tx;
mod types;
mod view;
mod work;
mod write_batch;

pub use self::collection::OpenKey;
pub(crate) use self::cursor_table::CursorTable;
pub use self::fields::EXPIRED_FIELDS;
pub use self::iterate::{ScoreSpan, Scores, Subkeys};
pub use self::latest::Latest;
pub(crate) use self::load::Payload;
pub use self::lookups::Lookups;
pub use self::ranks::RankDemand;
pub(crate) use self::ranks::RankIndex;
pub(crate) use self::reply_limit::ReplyLimit;
pub use self::rewrite::Survivors;
pub(crate) use self::string_value::MAX_STRING;
pub use self::string_value::{Blob, BlobEntry, Chunks};
pub(crate) use self::tx::purge::{PURGE_BYTES, Removed};
pub use self::tx::{Tx, TxSource};
pub(crate) use self::types::TypeOps;
pub(crate) use self::view::TimeUse;
pub use self::view::{View, ViewSource};
pub(crate) use self::work::Work;
pub(crate) use self::write_batch::WriteBatch;
