//! `dump-key`: everything that is stored for one user key, in every family.
//!
//! [`neokv_inspect::key_dump`] tells which rows a key can have, and what they are to it. Here is
//! how they are printed: as JSON below, as a page in [`page`].

mod page;

use bytes::Bytes;
use neokv_encoding::double;
use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::{Element, KeyType, PackLimit, Packed};
use neokv_encoding::slot::hash_tag;
use neokv_inspect::Source;
use neokv_inspect::key_dump::{self, KeyRow, KeyRows, KeyState, RowGroup};
use serde::{Serialize, Serializer};

use super::{joined, limit};
use crate::args::{self, Annotate};
use crate::error::CliError;
use crate::output::json::{Field, Number, Timestamp, UserBytes};
use crate::output::stored_key::StoredKey;
use crate::output::table::Page;
use crate::output::{Answer, escape};

/// Everything stored for one user key.
#[derive(Debug)]
pub struct Dump {
    dump: KeyRows,
    annotate: Annotate,
    /// Why a key without rows may still exist.
    unapplied: Option<String>,
}

/// Collects everything that is stored for a key.
///
/// # Errors
/// The metadata record cannot be read. Damage elsewhere is a problem of the answer.
pub fn dump_key(args: &args::DumpKey, user: UserKey, source: &Source) -> Result<Dump, CliError> {
    let dump = key_dump::read(source, user, limit(args.limit))?;
    let unapplied = unapplied(&dump, source);
    Ok(Dump { dump, annotate: args.annotate, unapplied })
}

/// Answers the `dump-key` command. A source that `has_log` gets no note about it.
pub(super) fn answer(
    args: &args::DumpKey,
    user: UserKey,
    has_log: bool,
    source: &Source,
) -> Result<Dump, CliError> {
    let mut dump = dump_key(args, user, source)?;
    dump.unapplied.take_if(|_| has_log);
    Ok(dump)
}

/// A note for a key that is absent from files which are behind their log.
fn unapplied(dump: &KeyRows, source: &Source) -> Option<String> {
    if dump.state != KeyState::Absent || source.session.is_some() {
        return None;
    }
    let entries = match source.progress.get(&dump.region?)?.lag() {
        0 => return None,
        1 => "1 unapplied log entry".to_string(),
        more => format!("{more} unapplied log entries"),
    };
    let advice = if source.server.running {
        "query the running server, or stop it and use --replay"
    } else {
        "use --replay to apply the log in a temporary copy"
    };
    Some(format!("The key may be in {entries}; {advice}."))
}

/// A key in JSON.
#[derive(Serialize)]
struct DumpView<'a> {
    key: UserBytes,
    namespace: u32,
    slot: u16,
    /// The part of the key that is hashed.
    hashed: UserBytes,
    /// Id of the Region that holds the slot, if one of this store does.
    region: Option<Number>,
    /// Type as TYPE answers it; null without a live record.
    #[serde(rename = "type")]
    kind: Option<&'static str>,
    /// live, expired, absent or damaged.
    state: &'static str,
    /// When it expires; null for never.
    expire: Option<Timestamp>,
    /// Number of elements that the metadata record says; null for strings.
    size: Option<Number>,
    /// Version that live parts carry; null for strings.
    version: Option<Number>,
    groups: Vec<GroupView<'a>>,
    /// Only for a collection whose elements are stored in its metadata record.
    #[serde(skip_serializing_if = "Option::is_none")]
    packed: Option<PackedView>,
}

/// The elements of a packed collection.
#[derive(Serialize)]
struct PackedView {
    /// What they take in the record.
    bytes: usize,
    /// Beyond either of these they move to rows, unless `--packed-bytes` is set.
    default_max_elements: usize,
    default_max_bytes: u16,
    elements: Vec<ElementView>,
}

/// One element, as its row in `subkey` would be.
#[derive(Serialize)]
struct ElementView {
    subkey: UserBytes,
    value: UserBytes,
    /// The value as a number; null unless it is of a sorted set.
    score: Option<String>,
}

impl From<Packed<&[u8]>> for PackedView {
    fn from(packed: Packed<&[u8]>) -> PackedView {
        let has_scores = packed.header().kind == KeyType::Zset;
        let view = |it: Element<'_>| ElementView {
            subkey: UserBytes(Bytes::copy_from_slice(it.subkey())),
            value: UserBytes(Bytes::copy_from_slice(it.value())),
            score: double::decode_value(it.value())
                .ok()
                .filter(|_| has_scores)
                .map(neokv_resp::format_double),
        };
        PackedView {
            bytes: packed.packed_len(),
            default_max_elements: PackLimit::DEFAULT.elements(),
            default_max_bytes: PackLimit::DEFAULT.bytes(),
            elements: packed.elements().map(view).collect(),
        }
    }
}

/// Rows of one family in one role.
#[derive(Serialize)]
struct GroupView<'a> {
    family: &'static str,
    role: &'static str,
    rows: Vec<RowView<'a>>,
    /// Whether rows were left out because of the limit.
    more: bool,
    /// Only if the rows are not stored, but stand for the elements of a packed collection.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    packed: bool,
}

/// One record; serialised as it is printed, so that only one is decoded at a time.
struct RowView<'a> {
    row: &'a KeyRow,
    /// What the page's list says of it.
    summary: String,
}

/// `{key: {hex, escaped, decoded}, value: {hex, escaped, decoded}}`; decoded values are fields.
impl Serialize for RowView<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Record<'s> {
            key: StoredKey,
            value: Value,
            summary: &'s str,
        }
        #[derive(Serialize)]
        struct Value {
            hex: String,
            escaped: String,
            decoded: Field,
        }
        let KeyRow { family, key, value, .. } = self.row;
        let decoded = Field::from(&self.row.explained_value().root);
        let value = Value { hex: hex::encode(value), escaped: escape::ascii(value), decoded };
        let key = StoredKey { family: *family, bytes: key.clone() };
        Record { key, value, summary: &self.summary }.serialize(serializer)
    }
}

impl<'a> GroupView<'a> {
    fn new(dump: &KeyRows, group: &'a RowGroup) -> GroupView<'a> {
        let listed = group.rows.iter().zip(page::list(group, dump).rows);
        let rows = listed.map(|(row, line)| RowView {
            row,
            summary: joined(line.cells().map(|(cell, _)| cell), " · "),
        });
        GroupView {
            family: group.family.name(),
            role: group.role.name(),
            rows: rows.collect(),
            more: group.more,
            packed: dump.is_packed(group),
        }
    }
}

impl Serialize for Dump {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let KeyRows { user, region, kind, state, expire_ms, size, version, groups, .. } =
            &self.dump;
        DumpView {
            key: UserBytes(user.key.clone()),
            namespace: user.namespace,
            slot: user.slot,
            hashed: UserBytes(Bytes::copy_from_slice(hash_tag(&user.key))),
            region: region.map(Number),
            kind: kind.map(|kind| kind.name()),
            state: state.name(),
            expire: expire_ms.map(Timestamp),
            size: size.map(Number),
            version: version.map(Number),
            groups: groups.iter().map(|group| GroupView::new(&self.dump, group)).collect(),
            packed: self.dump.packed().map(PackedView::from),
        }
        .serialize(serializer)
    }
}

impl Answer for Dump {
    const SCHEMA: &'static str = "dump-key";

    fn page(&self, page: &mut Page) {
        page::write(&self.dump, self.annotate, self.unapplied.is_some(), page);
    }

    fn notes(&self) -> Vec<String> {
        self.unapplied.iter().cloned().collect()
    }

    fn is_negative(&self) -> bool {
        self.dump.groups.is_empty()
    }

    fn problems(&self) -> Vec<String> {
        self.dump.problems.clone()
    }
}
