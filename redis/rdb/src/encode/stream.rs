//! Writing a stream, in the layout that `decode::stream` describes.
//!
//! The number of nodes precedes them. So every node but the last gets the same number of entries,
//! which follows from the size of the first entry.

use std::mem;

use super::listpack::Listpack;
use super::{put_length, put_string, put_time};
use crate::error::{Error, Result};
use crate::format::{ENTRY_SAME_FIELDS, needs_redis_8_8};
use crate::value::{Element, Group, Id, StreamInfo};

/// The defaults of Redis for the size of a node.
const NODE_BYTES: usize = 4096;
const NODE_ENTRIES: usize = 100;

const OUT_OF_ORDER: Error = Error::Invalid("the parts of a stream are out of order");

#[derive(Default)]
pub(crate) struct StreamEncoder {
    /// Entries per node, once the first entry is known.
    per_node: Option<usize>,
    node: Node,
    first_id: Option<Id>,
    /// The id of the latest entry.
    pub last_id: Id,
    /// `None` until the counters are written.
    pub groups_left: Option<u64>,
    /// Whether any entry so far [`needs_redis_8_8`].
    pub needs_redis_8_8: bool,
}

/// The node that is being filled.
#[derive(Default)]
struct Node {
    base: Id,
    fields: Vec<Vec<u8>>,
    entries: usize,
    items: Listpack,
}

impl StreamEncoder {
    /// The number of nodes for this many entries.
    pub fn nodes(&mut self, entries: u64, first: Option<&Element<'_>>) -> u64 {
        let words = if let Some(Element::Entry(_, words)) = first { *words } else { &[] };
        entries.div_ceil(self.per_node(words) as u64)
    }

    fn per_node(&mut self, words: &[&[u8]]) -> usize {
        *self.per_node.get_or_insert_with(|| {
            let bytes = words.iter().map(|word| word.len()).sum();
            NODE_BYTES.checked_div(bytes).unwrap_or(NODE_ENTRIES).clamp(1, NODE_ENTRIES)
        })
    }

    pub fn is_complete(&self) -> bool {
        self.groups_left == Some(0)
    }

    pub fn entry(&mut self, id: Id, words: &[&[u8]], out: &mut Vec<u8>) -> Result<()> {
        if id <= self.last_id || self.groups_left.is_some() {
            return Err(OUT_OF_ORDER);
        }
        let (pairs @ [_, ..], []) = words.as_chunks::<2>() else {
            return Err(Error::Invalid("a stream entry needs fields and values in pairs"));
        };
        self.first_id.get_or_insert(id);
        self.last_id = id;
        self.needs_redis_8_8 |= needs_redis_8_8(words);
        self.node.push(id, pairs);
        if self.node.entries >= self.per_node(words) {
            mem::take(&mut self.node).put(out)?;
        }
        Ok(())
    }

    pub fn info(&mut self, length: u64, info: StreamInfo, out: &mut Vec<u8>) -> Result<()> {
        if info.last_id < self.last_id || self.groups_left.replace(info.groups).is_some() {
            return Err(OUT_OF_ORDER);
        }
        if self.node.entries > 0 {
            mem::take(&mut self.node).put(out)?;
        }
        put_length(length, out);
        for id in [info.last_id, self.first_id.unwrap_or_default(), info.max_deleted] {
            put_id(id, out);
        }
        put_length(info.entries_added, out);
        put_length(info.groups, out);
        Ok(())
    }

    pub fn group(&mut self, group: &Group, out: &mut Vec<u8>) -> Result<()> {
        let left = self.groups_left.and_then(|left| left.checked_sub(1));
        self.groups_left = Some(left.ok_or(OUT_OF_ORDER)?);
        if !group.pending.is_sorted_by(|left, right| left.id < right.id) {
            return Err(OUT_OF_ORDER);
        }
        put_string(&group.name, out);
        put_id(group.last_delivered, out);
        put_length(group.entries_read.unwrap_or(u64::MAX), out);
        put_length(group.pending.len() as u64, out);
        let mut owned = vec![Vec::new(); group.consumers.len()];
        for pending in &group.pending {
            let owner = owned.get_mut(pending.consumer);
            owner.ok_or(Error::Invalid("a pending entry has no consumer"))?.push(pending.id);
            out.extend_from_slice(&pending.id.to_bytes());
            put_time(pending.delivered_ms, out);
            put_length(pending.deliveries, out);
        }
        put_length(group.consumers.len() as u64, out);
        for (consumer, ids) in group.consumers.iter().zip(owned) {
            put_string(&consumer.name, out);
            put_time(consumer.seen_ms, out);
            put_length(ids.len() as u64, out);
            out.extend(ids.into_iter().flat_map(Id::to_bytes));
        }
        Ok(())
    }
}

impl Node {
    fn push(&mut self, id: Id, pairs: &[[&[u8]; 2]]) {
        let fields = pairs.iter().map(|[field, _]| *field);
        if self.entries == 0 {
            (self.base, self.fields) = (id, fields.clone().map(<[u8]>::to_vec).collect());
        }
        self.entries = self.entries.saturating_add(1);
        let has_same_fields = fields.eq(self.fields.iter().map(Vec::as_slice));
        let items = &mut self.items;
        items.integer(if has_same_fields { ENTRY_SAME_FIELDS } else { 0 });
        items.integer(id.ms.wrapping_sub(self.base.ms).cast_signed());
        items.integer(id.seq.wrapping_sub(self.base.seq).cast_signed());
        // An entry ends with the number of its other items, for readers that go backwards.
        if has_same_fields {
            pairs.iter().for_each(|[_, value]| items.string(value));
            items.count(pairs.len().saturating_add(3));
        } else {
            items.count(pairs.len());
            pairs.as_flattened().iter().for_each(|word| items.string(word));
            items.count(pairs.as_flattened().len().saturating_add(4));
        }
    }

    fn put(self, out: &mut Vec<u8>) -> Result<()> {
        let mut header = Listpack::default();
        [self.entries, 0, self.fields.len()].into_iter().for_each(|count| header.count(count));
        self.fields.iter().for_each(|field| header.string(field));
        header.integer(0);
        put_string(&self.base.to_bytes(), out);
        header.put(&self.items, out)
    }
}

fn put_id(id: Id, out: &mut Vec<u8>) {
    put_length(id.ms, out);
    put_length(id.seq, out);
}
