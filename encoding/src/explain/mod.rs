//! Explains any bytes: what each of them is, what it says, and why it is there.
//!
//! ```
//! use neokv_encoding::{explain, family::Family, key::UserKey};
//!
//! let key = UserKey::new(0, "foo".into()).metadata();
//! let explained = explain::key(Family::Metadata, &key);
//! assert_eq!(explain::render::text(&explained, &key), "\
//! metadata key, 9 bytes
//!
//!   0  2f 96  00 00 00 00  66 6f 6f
//!      └┬──┘  └────┬────┘  └──┬───┘
//!       A          B          C
//!
//!  A  0..2  slot       12182  keys start with the slot, so each Region is one contiguous key range
//!  B  2..6  namespace  0      groups a tenant's keys within a slot
//!  C  6..9  user key   \"foo\"  comes last, so keys sort by name and need no length prefix
//! ");
//! ```
//!
//! An explanation is a tree of [`Span`]s. Its laws, which the property tests hold for random bytes:
//!
//! * **Total.** Any bytes are explained; nothing panics and nothing is refused. What is wrong is a
//!   `problem` of the span it concerns. Bytes that belong to no field have a span too.
//! * **Tiling.** Children follow each other without gap or overlap from the start of their parent
//!   to its end. So the leaves, one after the other, are the input.
//! * **Honest.** The spans are noted by the decoders that the server runs, while they run, from one
//!   description of the layout (`layout`): an explanation without problems means that the server
//!   accepts the bytes, and a refusal shows as a problem. This module also checks what the server
//!   does not: that the slot is the key's own, and that an entry stands under its own index.
//! * **Bounded.** At most [`MAX_FIELDS`] fields, nested at most [`MAX_DEPTH`] deep. The bytes past
//!   these limits are still checked, and appear as spans named `omitted`.
//!
//! [`key()`] and [`value`] explain records whose family is known; [`entry`], [`write_request`] and
//! [`part_of`] pieces of them; [`guess()`] tries every reading. [`render`] prints, in
//! the [`columns`] of a screen.

pub mod columns;
mod guess;
mod journal;
mod limit;
mod message;
mod parts;
mod record;
pub mod render;
mod side;
mod span;
mod spanning;

use record::{Format, record};

pub use self::{
    guess::guess,
    limit::{MAX_DEPTH, MAX_FIELDS},
    parts::{part_of, stream_key, stream_value},
    record::{Recorder, layout},
    span::{Explained, Span},
};
pub use crate::layout::show::utc;
use crate::{
    backup,
    error::DecodeError,
    family::Family,
    identity,
    key::{self, DefaultKey, RaftStateKind, RegionKind, SubkeyFamilyRef},
    layout::{Field, Reader, Result, Trace},
    marker, meta, metadata, raft, region, search, slot, slot_stats, snapshot, synced, v1,
};

/// Evidence in bits of a slot that is the one the key hashes to: one of 2^14.
const SLOT_OF_KEY: i32 = 14;

const RAW: Format = Format { name: "raw bytes", why: "no known format matches" };
const SEARCH_KEY: Format =
    Format { name: "search key", why: "a row that this store derives from its keys" };
const SEARCH_VALUE: Format = Format { name: "search value", why: "its form depends on the key" };
const RAW_FIELD: &Field = &Field::new("bytes", "no known format matches");
const PART_FIELD: &Field = &Field::new(
    "value",
    "hash field value, list element or string chunk, depending on the type in the metadata record",
);
const EMPTY_FIELD: &Field =
    &Field::new("value", "the value is empty because the key holds all the data");
const MESSAGE_FIELD: &Field =
    &Field::new("message", "the command payload, opaque to the Raft layer")
        .message("RedisWriteRequest");

/// Explains a key of a family.
pub fn key(family: Family, bytes: &[u8]) -> Explained {
    match family {
        Family::Default if search::is_row(bytes) => record(&SEARCH_KEY, bytes, search::read_key).0,
        Family::Default => {
            let format = Format { name: "default key", why: "store-level records" };
            record(&format, bytes, key::read_default).0
        }
        Family::RaftLog => {
            let format = Format { name: "raft_log key", why: "one entry of a Region's Raft log" };
            record(&format, bytes, key::read_raft_log).0
        }
        Family::RaftState => {
            let format = Format { name: "raft_state key", why: "a peer's persistent Raft state" };
            record(&format, bytes, key::read_raft_state).0
        }
        Family::Region => {
            let format =
                Format { name: "region key", why: "a Region's descriptor and local state" };
            record(&format, bytes, key::read_region).0
        }
        Family::Metadata => {
            let format = Format { name: "metadata key", why: "one record per user key" };
            let (explained, user) = record(&format, bytes, key::read_metadata);
            checked(explained, user.as_ref().map(|user| (user.slot, &user.key[..])))
        }
        Family::Subkey => {
            let format =
                Format { name: "subkey key", why: "one field, member, element or string chunk" };
            let (explained, part) = record(&format, bytes, key::read_subkey_family);
            let mut explained = checked(
                explained,
                part.map(|part| match part {
                    SubkeyFamilyRef::Part(part) => (part.slot, part.key),
                    SubkeyFamilyRef::V1String { slot, key, .. } => (slot, key),
                }),
            );
            if let Some(SubkeyFamilyRef::Part(part)) = part {
                note_position(&mut explained, part.subkey);
                if let Some((subkey, span)) =
                    side::subkey(part).zip(explained.root.children.last_mut())
                {
                    span.value = subkey.describe();
                }
            }
            explained
        }
        Family::ZsetScore => {
            let format = Format {
                name: "zset_score key",
                why: "one member of a sorted set, ordered by score",
            };
            let (explained, score) = record(&format, bytes, key::read_score);
            checked(explained, score.map(|score| (score.slot, score.key)))
        }
        Family::Expire if crate::journal::is_row(bytes) => journal::key(bytes),
        Family::Expire if crate::spanning::is_row(bytes) => spanning::key(bytes),
        Family::Expire => {
            let format =
                Format { name: "expire key", why: "one key with a TTL, ordered by expiry time" };
            let (explained, expire) = record(&format, bytes, key::read_expire);
            checked(explained, expire.as_ref().map(|expire| (expire.slot, &expire.key[..])))
        }
        Family::SlotStats => {
            let format =
                Format { name: "slot_stats key", why: "key statistics for one slot and namespace" };
            record(&format, bytes, key::read_slot_stats).0
        }
    }
}

/// Shows a subkey as a list position if it is eight bytes near the middle of all positions, where
/// lists begin. The key does not say whose part it is, but a field's name hardly looks like that.
fn note_position(explained: &mut Explained, subkey: &[u8]) {
    let Ok(position) = subkey.try_into().map(u64::from_be_bytes) else { return };
    let span =
        explained.root.children.last_mut().filter(|_| metadata::position_evidence(position) > 0);
    if let Some(span) = span {
        span.value = format!("list position {}", metadata::show_position(position));
    }
}

/// Adds what the server does not check: whether the slot is the one that the key hashes to.
fn checked(mut explained: Explained, key: Option<(u16, &[u8])>) -> Explained {
    let Some((found, key)) = key else { return explained };
    let own = slot::slot_of(key);
    if found == own {
        explained.evidence += SLOT_OF_KEY;
    } else {
        explained.add_problem("slot", format!("this user key hashes to slot {own}"));
    }
    explained
}

/// Explains a value by its family and key. A key that says nothing about its value leaves the value
/// as raw bytes.
pub fn value(family: Family, key: &[u8], value: &[u8]) -> Explained {
    match family {
        Family::Default if search::is_row(key) => {
            record(&SEARCH_VALUE, value, |r| search::read_value(r, key)).0
        }
        Family::Default => match key::decode_default(key) {
            Ok(DefaultKey::Identity) => store_identity(value),
            Ok(DefaultKey::Behind | DefaultKey::Ingest { .. }) => empty(value),
            Err(error) => unknown_key(value, &error),
        },
        Family::RaftLog => {
            let mut explained = entry(value);
            let names = (key::decode_raft_log(key), raft::Entry::decode_log_id(value));
            if let (Ok((_, index)), Ok(log_id)) = names
                && index != log_id.index
            {
                explained.add_problem(
                    "index",
                    format!("the log index in the key ({index}) differs from the entry's index"),
                );
            }
            explained
        }
        Family::RaftState => match key::decode_raft_state(key) {
            Ok((_, RaftStateKind::Vote)) => vote(value),
            Ok((_, RaftStateKind::Committed | RaftStateKind::Purged)) => log_id(value),
            Err(error) => unknown_key(value, &error),
        },
        Family::Region => match key::decode_region(key) {
            Ok((_, RegionKind::Replica)) => replica(value),
            Ok((_, RegionKind::Descriptor)) => descriptor(value),
            Ok((_, RegionKind::Applied)) => applied(value),
            Err(error) => unknown_key(value, &error),
        },
        Family::Metadata if meta::is_record(key, value) => meta_record(value),
        Family::Metadata => metadata(value),
        Family::Subkey => match SubkeyFamilyRef::decode(key) {
            Ok(SubkeyFamilyRef::V1String { .. }) => v1_string(value),
            Ok(SubkeyFamilyRef::Part(part)) if let Some(subkey) = side::subkey(part) => {
                side::value(subkey, value)
            }
            Ok(SubkeyFamilyRef::Part(_)) => {
                record(&PART, value, |r| {
                    r.rest(PART_FIELD);
                    Ok(())
                })
                .0
            }
            Err(error) => unknown_key(value, &error),
        },
        Family::Expire if crate::spanning::is_row(key) => spanning::value(key, value),
        Family::Expire if let Ok(key) = crate::journal::RowKey::decode(key) => {
            journal::value(key, value)
        }
        Family::Expire
            if key.is_empty()
                && let Some(row) = journal::keyless(value).or_else(|| spanning::keyless(value)) =>
        {
            row
        }
        Family::Expire if !value.is_empty() => side::expiry_cause(value),
        Family::ZsetScore | Family::Expire => empty(value),
        Family::SlotStats => stats(value),
    }
}

const PART: Format =
    Format { name: "subkey value", why: "one field, member, element or string chunk" };

/// Explains a log entry, including the message inside.
pub fn entry(bytes: &[u8]) -> Explained {
    record(
        &Format { name: "log entry", why: "one Raft log entry, identical on every replica" },
        bytes,
        raft::read_entry,
    )
    .0
}

/// Explains the message inside a command's log entry.
pub fn write_request(bytes: &[u8]) -> Explained {
    let name = message::of_command(bytes);
    let format = Format { name, why: message::why(name) };
    record(&format, bytes, |r| {
        r.rest(MESSAGE_FIELD);
        Ok(())
    })
    .0
}

fn metadata(bytes: &[u8]) -> Explained {
    record(
        &Format {
            name: "metadata value",
            why: "a user key's type, expiry time, and inline value or subkey version",
        },
        bytes,
        metadata::read,
    )
    .0
}

fn meta_record(bytes: &[u8]) -> Explained {
    let format = Format {
        name: "meta record",
        why: "one record of cluster metadata, stored by the meta servers",
    };
    record(&format, bytes, meta::read).0
}

fn v1_string(bytes: &[u8]) -> Explained {
    record(
        &Format {
            name: "phase-1 string",
            why: "legacy format: expiry time and value in one record",
        },
        bytes,
        v1::read_value,
    )
    .0
}

fn vote(bytes: &[u8]) -> Explained {
    record(
        &Format { name: "vote", why: "a peer's Raft vote, persisted before the peer responds" },
        bytes,
        raft::read_vote,
    )
    .0
}

fn log_id(bytes: &[u8]) -> Explained {
    record(
        &Format { name: "log id", why: "the last committed or purged position in the log" },
        bytes,
        raft::read_log_id_record,
    )
    .0
}

fn descriptor(bytes: &[u8]) -> Explained {
    record(
        &Format { name: "descriptor", why: "a Region's slot range, epoch and peers" },
        bytes,
        region::read_descriptor,
    )
    .0
}

fn applied(bytes: &[u8]) -> Explained {
    record(
        &Format {
            name: "applied",
            why: "the last applied entry, written atomically with its effects",
        },
        bytes,
        region::read_applied,
    )
    .0
}

fn replica(bytes: &[u8]) -> Explained {
    let why = "the Region's current or most recent peer on this store";
    record(&Format { name: "replica", why }, bytes, region::read_replica).0
}

fn stats(bytes: &[u8]) -> Explained {
    let format = Format { name: "slot stats", why: "key statistics for one slot" };
    record(&format, bytes, slot_stats::read).0
}

/// Explains the manifest of a snapshot: the content of its `INSTALL` file.
pub fn manifest(bytes: &[u8]) -> Explained {
    let format = Format { name: "manifest", why: "the contents of a Region snapshot" };
    record(&format, bytes, snapshot::read).0
}

/// Explains the manifest of a backup.
pub fn backup_manifest(bytes: &[u8]) -> Explained {
    let why = "lists everything in one backup; written last, so its presence means complete";
    record(&Format { name: "backup manifest", why }, bytes, backup::manifest::read).0
}

/// Explains a data file of a backup.
pub fn backup_file(bytes: &[u8]) -> Explained {
    let why = "compressed rows of one Region and column family, named by their SHA-256";
    record(&Format { name: "backup data file", why }, bytes, backup::file::read).0
}

/// Explains a segment of archived changes.
fn journal_segment(bytes: &[u8]) -> Explained {
    let why = "the changes between two cursors, which a restore replays on top of a backup";
    record(&Format { name: "journal segment", why }, bytes, backup::segment::read).0
}

/// Explains the note that each batch carries in the write-ahead log.
pub fn synced_note(bytes: &[u8]) -> Explained {
    let why = "the sequence numbers of the last write and the last synced write before this batch";
    record(&Format { name: "synced note", why }, bytes, synced::read).0
}

/// Explains the marker of a store's directory: the content of its file `NEOKV`.
pub fn marker(bytes: &[u8]) -> Explained {
    let why = "identifies a data directory; read before RocksDB is opened";
    record(&Format { name: "marker", why }, bytes, marker::read).0
}

fn store_identity(bytes: &[u8]) -> Explained {
    record(
        &Format { name: "identity", why: "the cluster and store that own this data directory" },
        bytes,
        identity::read,
    )
    .0
}

fn raw(bytes: &[u8]) -> Explained {
    record(&RAW, bytes, |r| {
        r.rest(RAW_FIELD);
        Ok(())
    })
    .0
}

fn unknown_key(bytes: &[u8], error: &DecodeError) -> Explained {
    let mut explained = raw(bytes);
    explained
        .add_problem("bytes", format!("cannot determine the value's format from its key: {error}"));
    explained
}

/// A value that must be empty.
fn empty(bytes: &[u8]) -> Explained {
    fn read<T: Trace>(r: &mut Reader<'_, T>) -> Result<()> {
        r.bytes(EMPTY_FIELD, 0).map(|_| ())
    }
    record(
        &Format {
            name: "empty value",
            why: "the value is empty because the key holds all the data",
        },
        bytes,
        read,
    )
    .0
}
