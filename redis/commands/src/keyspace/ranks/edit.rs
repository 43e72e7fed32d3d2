//! Maintaining and building a rank index, inside apply.
//!
//! Every member that is added or removed changes one count on each level of the tree. A run that
//! becomes too long is split, and one that becomes short is merged with a neighbour if both fit
//! into one. So a removal never scans members. Nodes split and merge as in any B+ tree. A command
//! keeps the nodes that it touches in memory, and writes each once.
//!
//! **A build needs no state of its own.** A new index is a single run of all members, and a build
//! step splits runs off the front of the last one. Writes in between count as they always do.

use std::collections::BTreeMap;
use std::mem;

use bytes::Bytes;
use neokv_encoding::level;
use neokv_encoding::metadata::KeyType;
use neokv_encoding::rank::{Entry, INLINE_BYTES, Node, Root, Separator, Shape};
use neokv_encoding::side::Subkey;

use super::{MISCOUNTED, MISSING, child_of, find, row, whole};
use crate::error::CommandError;
use crate::keyspace::{OpenKey, Subkeys, Tx};

/// A build step counts this many bytes of key and member as one more row.
const BYTES_PER_ROW: usize = 256;

/// The index of one collection, while a command changes it.
pub(in crate::keyspace) struct Editor {
    owner: OpenKey,
    root: Root,
    /// The other nodes that were read or made, by id.
    nodes: BTreeMap<u64, Node>,
    /// The rows as they were read. A score that changes a little leaves most of them as they are.
    stored: BTreeMap<Subkey, Bytes>,
    /// Rows that splits have scanned.
    scanned: u64,
}

/// Why a run is visited.
#[derive(Clone, Copy)]
pub(in crate::keyspace) enum Edit<'p> {
    /// The row at this position has been added.
    Added(&'p [u8]),
    /// The row at this position has been removed.
    Removed(&'p [u8]),
    /// The last run may be too long.
    Build,
}

impl Tx<'_> {
    /// Counts a row that has just been added to or removed from a collection with a rank index.
    /// The record decides that, and not the entry's level: a new leader may hear of the level late.
    pub(in crate::keyspace) fn count_row(
        &mut self,
        owner: &OpenKey,
        edit: Edit<'_>,
    ) -> Result<(), CommandError> {
        let mut editor = match self.ranks.take() {
            Some(editor) if editor.owner.prefix == owner.prefix => editor,
            other => {
                other.map(|editor| editor.write(self)).transpose()?;
                Box::new(Editor::open(self, owner)?)
            }
        };
        editor.edit(self, edit)?;
        self.ranks = Some(editor);
        Ok(())
    }

    /// Writes what the command has changed in the index of a collection that is being saved.
    pub(in crate::keyspace) fn save_ranks(&mut self, c: &OpenKey) -> Result<(), CommandError> {
        match self.ranks.take_if(|editor| editor.owner.prefix == c.prefix) {
            Some(editor) if !c.is_empty() => editor.write(self),
            _ => Ok(()),
        }
    }

    /// Extends the rank index of the collection under `key` by about `rows` members. One without
    /// an index gets one of this shape. Returns whether there is more to do. No client can see the
    /// change, so it breaks no WATCH. The collection must not be open.
    pub(crate) fn build_ranks(
        &mut self,
        key: &Bytes,
        shape: Shape,
        rows: u64,
    ) -> Result<bool, CommandError> {
        let kind = match self.view().type_and_expiry(key)? {
            Some((kind @ (KeyType::Set | KeyType::Hash), _))
                if self.level() >= level::UNIFORM_DRAWS =>
            {
                kind
            }
            _ => KeyType::Zset,
        };
        let Some(owner) = self.open_existing(key, kind)? else { return Ok(false) };
        // It may have replaced the set for which an index was wanted.
        if owner.is_packed() {
            return Ok(false);
        }
        let mut editor = if owner.meta.has_rank_index() {
            Editor::open(self, &owner)?
        } else {
            self.announce_rank_index(&owner)?;
            Editor::new(&owner, Root::new(shape, owner.size()))
        };
        let mut has_more = true;
        while has_more && editor.scanned < rows {
            has_more = editor.edit(self, Edit::Build)?;
        }
        editor.write(self)?;
        Ok(has_more)
    }
}

impl Editor {
    fn new(owner: &OpenKey, root: Root) -> Editor {
        let (nodes, stored) = Default::default();
        Editor { owner: owner.clone(), root, nodes, stored, scanned: 0 }
    }

    fn open(tx: &Tx<'_>, owner: &OpenKey) -> Result<Editor, CommandError> {
        let bytes = row(tx.view(), owner, Subkey::RankRoot)?;
        let mut editor = Editor::new(owner, Root::decode(&bytes)?);
        editor.stored.insert(Subkey::RankRoot, bytes);
        Ok(editor)
    }

    /// Writes the nodes that have changed.
    fn write(&self, tx: &mut Tx<'_>) -> Result<(), CommandError> {
        let nodes = self.nodes.iter().map(|(id, node)| (Subkey::RankNode(*id), node.encode()));
        for (subkey, value) in nodes.chain([(Subkey::RankRoot, self.root.encode())]) {
            if self.stored.get(&subkey).is_none_or(|stored| *stored != value) {
                tx.put_side_row(&self.owner, subkey, Some(value))?;
            }
        }
        Ok(())
    }

    /// Carries out an edit from the root down. Returns whether its run is still too long.
    fn edit(&mut self, tx: &mut Tx<'_>, edit: Edit<'_>) -> Result<bool, CommandError> {
        let mut top = mem::take(&mut self.root.node);
        let is_too_long = self.edit_node(tx, &mut top, &Separator::default(), edit)?;
        if top.entries.len() > self.root.shape.max_entries() {
            let only = Entry::new(Separator::default(), top.members(), self.new_id());
            let parent = Node::new(top.height + 1, vec![only]);
            let child = mem::replace(&mut top, parent);
            self.put_child(&mut top, 0, child)?;
        } else if top.height > 0 && top.entries.len() == 1 {
            let child = self.take_child(tx, &top, 0)?;
            tx.put_side_row(&self.owner, Subkey::RankNode(entry(&mut top, 0)?.child), None)?;
            top = child;
        }
        self.root.node = top;
        Ok(is_too_long)
    }

    /// Carries out an edit below a node that begins at `start`. The caller rebalances the node.
    fn edit_node(
        &mut self,
        tx: &mut Tx<'_>,
        node: &mut Node,
        start: &Separator,
        edit: Edit<'_>,
    ) -> Result<bool, CommandError> {
        let (at, change) = match edit {
            Edit::Added(position) => (find(tx.view(), &self.owner, node, position)?, 1),
            Edit::Removed(position) => (find(tx.view(), &self.owner, node, position)?, -1),
            Edit::Build => (node.entries.len().saturating_sub(1), 0),
        };
        let child = (node.height > 0).then(|| self.take_child(tx, node, at)).transpose()?;
        let found = entry(node, at)?;
        found.members = found.members.checked_add_signed(change).ok_or(MISCOUNTED)?;
        let start = if at == 0 { start } else { &found.separator }.clone();
        let Some(mut child) = child else {
            return match edit {
                Edit::Removed(_) => self.merge_run(tx, node, at).map(|()| false),
                Edit::Added(_) | Edit::Build => self.split_run(tx, node, at, &start),
            };
        };
        let is_too_long = self.edit_node(tx, &mut child, &start, edit)?;
        if child.entries.len() < self.root.shape.min_entries() {
            self.merge_child(tx, node, at, child)?;
        } else {
            self.put_child(node, at, child)?;
        }
        Ok(is_too_long)
    }

    /// Splits one run off the front of a run that is too long. Returns whether the rest still is.
    fn split_run(
        &mut self,
        tx: &mut Tx<'_>,
        node: &mut Node,
        at: usize,
        start: &Separator,
    ) -> Result<bool, CommandError> {
        let (run, max) = (entry(node, at)?, self.root.shape.max_run());
        if run.members <= max {
            return Ok(false);
        }
        // A build leaves room in its runs, or the next write to each would split it.
        let front = (run.members / 2).min(max * 3 / 4);
        let rest = mem::replace(&mut run.members, front) - front;
        let bytes = self.separator_after(tx, start, front)?;
        let separator = match bytes.split_at_checked(INLINE_BYTES) {
            Some((inline, rest)) if !rest.is_empty() => {
                let id = self.new_id();
                tx.put_side_row(&self.owner, Subkey::RankOverflow(id), Some(rest.to_vec()))?;
                Separator::new(inline, Some(id))
            }
            _ => Separator::new(&bytes, None),
        };
        node.entries.insert(at + 1, Entry::new(separator, rest, 0));
        Ok(rest > max)
    }

    /// The shortest separator between the first `members` from `start` on and the next member.
    fn separator_after(
        &mut self,
        tx: &Tx<'_>,
        start: &Separator,
        members: u64,
    ) -> Result<Vec<u8>, CommandError> {
        let start = whole(tx.view(), &self.owner, start)?;
        let mut rows = Subkeys::positions(&tx.view(), &self.owner, &start, None)?;
        let score_bytes = if self.owner.meta.kind == KeyType::Zset { size_of::<f64>() } else { 0 };
        let mut last = Vec::new();
        let mut next = Vec::new();
        for left in (0..=members).rev() {
            let (position, value) = rows.next_ref()?.ok_or(MISCOUNTED)?;
            // Every side row repeats the key, so a long key makes a step write more. A field's long
            // value makes it read more.
            let member_bytes = position.len().saturating_sub(score_bytes) + value.len();
            self.scanned += 1 + ((self.owner.prefix_len() + member_bytes) / BYTES_PER_ROW) as u64;
            if left <= 1 {
                last = mem::replace(&mut next, position.to_vec());
            }
        }
        let common = last.iter().zip(&next).take_while(|(last, next)| last == next).count();
        next.truncate(common + 1);
        Ok(next)
    }

    /// Merges a short run with a neighbour if both fit into one, and an empty run in any case.
    fn merge_run(&self, tx: &mut Tx<'_>, node: &mut Node, at: usize) -> Result<(), CommandError> {
        let (members, max) = (entry(node, at)?.members, self.root.shape.max_run());
        if members > max / 4 {
            return Ok(());
        }
        let fits = |other: &usize| {
            node.entries.get(*other).is_some_and(|it| members == 0 || members + it.members <= max)
        };
        let Some(other) = at.checked_sub(1).into_iter().chain([at + 1]).find(fits) else {
            return Ok(());
        };
        let right = node.entries.remove(at.max(other));
        entry(node, at.min(other))?.members += right.members;
        match right.separator.overflow {
            Some(id) => tx.put_side_row(&self.owner, Subkey::RankOverflow(id), None),
            None => Ok(()),
        }
    }

    /// Merges a child that has too few entries with a sibling.
    fn merge_child(
        &mut self,
        tx: &mut Tx<'_>,
        node: &mut Node,
        at: usize,
        child: Node,
    ) -> Result<(), CommandError> {
        let (at, mut left, mut right) = match at.checked_sub(1) {
            Some(before) => (before, self.take_child(tx, node, before)?, child),
            None => (at, child, self.take_child(tx, node, at + 1)?),
        };
        let removed = node.entries.remove(at + 1);
        tx.put_side_row(&self.owner, Subkey::RankNode(removed.child), None)?;
        entry(&mut right, 0)?.separator = removed.separator;
        left.entries.append(&mut right.entries);
        entry(node, at)?.members = left.members();
        self.put_child(node, at, left)
    }

    /// Takes the child of an entry out of memory, or reads it.
    fn take_child(&mut self, tx: &Tx<'_>, node: &Node, at: usize) -> Result<Node, CommandError> {
        let entry = node.entries.get(at).ok_or(MISSING)?;
        if let Some(child) = self.nodes.remove(&entry.child) {
            return Ok(child);
        }
        let subkey = Subkey::RankNode(entry.child);
        let bytes = row(tx.view(), &self.owner, subkey)?;
        let child = child_of(node.height, entry, &bytes)?;
        self.stored.insert(subkey, bytes);
        Ok(child)
    }

    /// Puts the child of an entry back, as two nodes if it has too many entries.
    fn put_child(
        &mut self,
        node: &mut Node,
        at: usize,
        mut child: Node,
    ) -> Result<(), CommandError> {
        let id = entry(node, at)?.child;
        if child.entries.len() > self.root.shape.max_entries() {
            let mut right =
                Node::new(child.height, child.entries.split_off(child.entries.len() / 2));
            let separator = mem::take(&mut entry(&mut right, 0)?.separator);
            let right_id = self.new_id();
            entry(node, at)?.members = child.members();
            node.entries.insert(at + 1, Entry::new(separator, right.members(), right_id));
            self.nodes.insert(right_id, right);
        }
        self.nodes.insert(id, child);
        Ok(())
    }

    fn new_id(&mut self) -> u64 {
        let id = self.root.next_id;
        // The decoder has checked that it is below 2^63.
        self.root.next_id += 1;
        id
    }
}

fn entry(node: &mut Node, at: usize) -> Result<&mut Entry, CommandError> {
    Ok(node.entries.get_mut(at).ok_or(MISSING)?)
}
