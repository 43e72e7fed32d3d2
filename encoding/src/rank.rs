//! The rank index of a sorted set, a set or a hash: a counted B+ tree in [side rows](crate::side).
//!
//! A member's *position* is its name. In a sorted set its encoded score comes first, which is the
//! order of family `zset_score`. The index divides the members into *runs* of consecutive
//! positions, and stores only where each run starts and how many members it has:
//!
//! ```text
//! root, height 1     │ 130 members, node 1 │ from "m": 9000 members, node 2 │
//! node 1, height 0   │ 70 │ from "f": 60 │
//! node 2, height 0   │ 65 │ from "p": 8935 │
//! ```
//!
//! Only the last run may be longer than [`Shape::max_run`]. That is the part of the set that a
//! build has not reached, so the counts are exact at every moment of a build.
//!
//! ```text
//! root       max run 2 · max entries 2 · next id 8 · node
//! node       height 1 · entry …
//! entry      members 8 · child 8 (unless the height is 0) · length 1 · separator · overflow 8
//!            (only if the length is 255, which stands for 48 bytes here and the rest in that row)
//! ```

mod check;

use bytes::Bytes;

pub use self::check::{IndexRows, check};
use crate::error::DecodeError;
use crate::layout::{self, Field, Reader, Result, Trace};

/// Bytes of a separator that are stored in its node. Long members thus never make a node large.
pub const INLINE_BYTES: usize = 48;

/// In place of the length of a separator that has an overflow row.
const OVERFLOWS: u8 = u8::MAX;

/// Nodes have at least two entries, so no set needs a higher tree.
const MAX_HEIGHT: u8 = 64;

const MAX_RUN: &Field = &Field::new("max run", "a run with more members is split");
const MAX_ENTRIES: &Field = &Field::new("max entries", "a node with more entries is split");
const NEXT_ID: &Field = &Field::new("next id", "id of the next node or overflow row");
const HEIGHT: &Field = &Field::new("height", "0 if the entries are runs of members");
const ENTRY: &Field = &Field::new("entry", "a run or a child node, in the order of the members");
const MEMBERS: &Field = &Field::new("members", "number of members in the run or below the child");
const CHILD: &Field = &Field::new("child", "id of the child node; absent at height 0");
const LENGTH: &Field =
    &Field::new("length", "bytes of the separator; 255 means 48 and an overflow row");
const SEPARATOR: &Field =
    &Field::new("separator", "where the entry starts; empty in the first entry of a node");
const OVERFLOW: &Field = &Field::new("overflow", "id of the row with the rest of the separator");

/// The error for an index that contradicts itself or its set.
pub const fn corrupt(why: &'static str) -> DecodeError {
    DecodeError::Invalid { what: "rank index", why }
}

/// The limits of one index. They are stored in its root, so that every release maintains it alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    max_run: u16,
    max_entries: u16,
}

impl Shape {
    /// The shape of new indexes. A query scans at most one run for each end of its range, and a
    /// node is at most 3.5 KiB, which the row cache keeps.
    pub const DEFAULT: Shape = Shape { max_run: 64, max_entries: 48 };

    /// A shape with these limits; `None` if one is too small for a split.
    pub fn new(max_run: u16, max_entries: u16) -> Option<Shape> {
        (max_run >= 2 && max_entries >= 4).then_some(Shape { max_run, max_entries })
    }

    /// The most members in a run other than the last.
    pub fn max_run(self) -> u64 {
        self.max_run.into()
    }

    /// The most entries in a node.
    pub fn max_entries(self) -> usize {
        self.max_entries.into()
    }

    /// The fewest entries in a node other than the root.
    pub fn min_entries(self) -> usize {
        (self.max_entries() / 4).max(2)
    }
}

/// The shortest byte string that is above the positions of one entry, and not above any of the
/// next.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Separator {
    /// Its first [`INLINE_BYTES`].
    pub inline: Bytes,
    /// The id of the row with the rest, if it is longer.
    pub overflow: Option<u64>,
}

impl Separator {
    /// A separator that starts with `inline`, which must have [`INLINE_BYTES`] if it overflows and
    /// at most as many otherwise.
    pub fn new(inline: &[u8], overflow: Option<u64>) -> Separator {
        Separator { inline: Bytes::copy_from_slice(inline), overflow }
    }
}

/// A run of members, or a child node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// Where it starts. Empty in the first entry of a node, which starts where the node does.
    pub separator: Separator,
    /// The number of its members.
    pub members: u64,
    /// The id of the child; 0 for a run.
    pub child: u64,
}

impl Entry {
    /// An entry with these fields.
    pub fn new(separator: Separator, members: u64, child: u64) -> Entry {
        Entry { separator, members, child }
    }
}

/// A node of the tree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Node {
    /// 0 if the entries are runs, otherwise one more than the height of the children.
    pub height: u8,
    /// At least one entry.
    pub entries: Vec<Entry>,
}

impl Node {
    /// A node with these fields.
    pub fn new(height: u8, entries: Vec<Entry>) -> Node {
        Node { height, entries }
    }

    /// The number of members in all entries; saturates if the counts are corrupt.
    pub fn members(&self) -> u64 {
        self.entries.iter().fold(0, |sum, entry| sum.saturating_add(entry.members))
    }

    /// The value of its row.
    pub fn encode(&self) -> Vec<u8> {
        self.append_to(Vec::new())
    }

    /// The inverse of [`Node::encode`]. The separators share the buffer.
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    pub fn decode(bytes: &Bytes) -> Result<Node> {
        layout::decode(bytes, "rank index node", |r| read_node(r, |part| bytes.slice_ref(part)))
    }

    fn append_to(&self, mut out: Vec<u8>) -> Vec<u8> {
        out.reserve(1 + 32 * self.entries.len());
        out.push(self.height);
        for Entry { separator, members, child } in &self.entries {
            out.extend_from_slice(&members.to_be_bytes());
            if self.height > 0 {
                out.extend_from_slice(&child.to_be_bytes());
            }
            let length = u8::try_from(separator.inline.len()).ok();
            out.push(length.filter(|_| separator.overflow.is_none()).unwrap_or(OVERFLOWS));
            out.extend_from_slice(&separator.inline);
            out.extend(separator.overflow.into_iter().flat_map(u64::to_be_bytes));
        }
        out
    }
}

/// The top node, and what concerns the whole index.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Root {
    /// The limits.
    pub shape: Shape,
    /// The id that the next node or overflow row gets.
    pub next_id: u64,
    /// The top node.
    pub node: Node,
}

impl Root {
    /// The index of a set with this many members, before its build: a single run.
    pub fn new(shape: Shape, members: u64) -> Root {
        let node = Node::new(0, vec![Entry::new(Separator::default(), members, 0)]);
        Root { shape, next_id: 1, node }
    }

    /// The value of its row.
    pub fn encode(&self) -> Vec<u8> {
        let Shape { max_run, max_entries } = self.shape;
        let limits = [max_run.to_be_bytes(), max_entries.to_be_bytes()];
        self.node.append_to([limits.as_flattened(), &self.next_id.to_be_bytes()].concat())
    }

    /// The inverse of [`Root::encode`]. The separators share the buffer.
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    pub fn decode(bytes: &Bytes) -> Result<Root> {
        layout::decode(bytes, "rank index root", |r| read_root(r, |part| bytes.slice_ref(part)))
    }
}

/// Reads a root. `keep` makes a separator's bytes outlive the reader.
pub(crate) fn read_root<T: Trace>(
    r: &mut Reader<'_, T>,
    keep: impl Fn(&[u8]) -> Bytes,
) -> Result<Root> {
    let shape = Shape::new(r.u16(MAX_RUN)?, r.u16(MAX_ENTRIES)?);
    let shape = shape.ok_or(corrupt("a limit in the root is too small"))?;
    Ok(Root { shape, next_id: r.counter(NEXT_ID)?, node: read_node(r, keep)? })
}

/// Reads a node; see [`read_root`].
pub(crate) fn read_node<T: Trace>(
    r: &mut Reader<'_, T>,
    keep: impl Fn(&[u8]) -> Bytes,
) -> Result<Node> {
    let height = r.tag(HEIGHT, |height| (height <= MAX_HEIGHT).then_some(height))?;
    let mut entries = Vec::with_capacity((r.left() / 10).min(Shape::DEFAULT.max_entries()));
    while entries.is_empty() || r.left() > 0 {
        let entry = r.group(ENTRY, |r| {
            let members = r.counter(MEMBERS)?;
            let child = if height > 0 { r.u64(CHILD)? } else { 0 };
            let (length, overflows) = r.tag(LENGTH, |length| match length {
                OVERFLOWS => Some((INLINE_BYTES, true)),
                _ => (usize::from(length) <= INLINE_BYTES).then_some((length.into(), false)),
            })?;
            if (length == 0) != entries.is_empty() {
                return Err(corrupt("exactly the first separator of a node must be empty"));
            }
            let inline = keep(r.bytes(SEPARATOR, length)?);
            let overflow = if overflows { Some(r.u64(OVERFLOW)?) } else { None };
            Ok(Entry { separator: Separator { inline, overflow }, members, child })
        })?;
        entries.push(entry);
    }
    Ok(Node { height, entries })
}
