//! Where the cursors of SCAN, HSCAN, SSCAN and ZSCAN point.
//!
//! A cursor is a number to the client and a position in byte order to the store: the first key that
//! has not been returned yet. Walking in byte order gives Redis's guarantee at no cost (an element
//! that exists from the first call to the last lies ahead of the walk until it is returned), but a
//! position does not fit in a number. So the number is a hash of the position, and this table
//! remembers which position it was.
//!
//! A cursor stays below 10^14, so it survives a double and the 14 digits of Lua's `tostring`.
//!
//! ```text
//!               SCAN                            HSCAN, SSCAN, ZSCAN
//! byte order           slot << 32 | 32 bits            46 bits of the position's hash
//! hash order    2^46 | slot << 20 | 20 bits     2^46 | 34 bits
//! ```
//!
//! The table is shared by all connections and bounded. Equal positions have equal cursors, so
//! scanning again and again does not fill it. Forgetting works in two generations: new positions
//! enter the young one; when that is full it becomes the old one, and the former old one is
//! dropped. Whatever is used moves to the young one.
//!
//! # A position that is not remembered
//!
//! It may be forgotten, or the cursor comes from before a restart or from another node. The walk
//! must go on all the same, also if that happens at every call; starting over would return the
//! first page forever. The cursor alone is enough to go on, at the price of a pass over the slot
//! or the collection ([`CursorMeaning`]):
//!
//! 1. The position is looked for by its hash. From there the walk goes on as if it had been
//!    remembered.
//! 2. If there is none, because that key was deleted, the walk starts again with the slot or the
//!    collection, but in the order of hashes, which its cursors say from then on. They are the hash
//!    to go on from, so they mean the same on every node and at all times, and they grow with every
//!    page.

use std::collections::HashMap;
use std::mem;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::stable_hash::stable_hash;

/// Positions per generation.
const GENERATION_POSITIONS: usize = 32 * 1024;
/// Bytes of positions per generation.
const GENERATION_BYTES: usize = 8 * 1024 * 1024;
/// The bits of a slot number.
const SLOT_BITS: u32 = 14;
/// The bit that marks the order of hashes.
const HASH_ORDER: u64 = 1 << 46;

/// What a scan walks over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner<'a> {
    /// The keys of a namespace.
    Keys {
        /// The namespace.
        namespace: u32,
    },
    /// The elements of one collection.
    Collection {
        /// What its rows start with, up to the version: a collection of which most is deleted at
        /// once gets a new one, and a walk goes on all the same.
        prefix: &'a [u8],
    },
}

impl Owner<'_> {
    fn full_hash(self, position: &[u8]) -> u64 {
        let position = position.iter().copied();
        match self {
            Owner::Keys { namespace } => {
                stable_hash([0].into_iter().chain(namespace.to_be_bytes()).chain(position))
            }
            Owner::Collection { prefix } => {
                // The prefix marks its own end: no other one begins with it.
                stable_hash([1].into_iter().chain(prefix.iter().copied()).chain(position))
            }
        }
    }

    /// What tells this owner's positions from those of others.
    fn tag(self) -> u64 {
        self.full_hash(&[])
    }
}

/// The slot that a cursor of SCAN carries.
pub fn slot_of_cursor(cursor: u64) -> u16 {
    let layout = Layout::new(Owner::Keys { namespace: 0 }, Order::of(cursor));
    u16::try_from((cursor >> layout.hash_bits) & ((1 << SLOT_BITS) - 1)).unwrap_or(0)
}

/// The cursor of SCAN that starts at the beginning of a slot.
pub fn slot_cursor(slot: u16) -> u64 {
    Layout::new(Owner::Keys { namespace: 0 }, Order::Bytes).cursor(slot, 0)
}

/// The order in which a scan visits a slot or a collection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    Bytes,
    Hashes,
}

impl Order {
    fn of(cursor: u64) -> Order {
        if cursor & HASH_ORDER == 0 { Order::Bytes } else { Order::Hashes }
    }
}

/// The bits of the cursors of one owner and order.
#[derive(Clone, Copy)]
pub(crate) struct Layout<'a> {
    owner: Owner<'a>,
    /// The bit that marks the order of hashes, or 0.
    flag: u64,
    hash_bits: u32,
}

impl Layout<'_> {
    pub(crate) fn new(owner: Owner<'_>, order: Order) -> Layout<'_> {
        let (flag, bits) = match order {
            Order::Bytes => (0, 46),
            // Equal hashes share a page, so few bits lose nothing.
            Order::Hashes => (HASH_ORDER, 34),
        };
        let hash_bits = if matches!(owner, Owner::Keys { .. }) { bits - SLOT_BITS } else { bits };
        Layout { owner, flag, hash_bits }
    }

    /// The hash of a position; never 0, and the same on every node.
    pub(crate) fn hash(self, position: &[u8]) -> u64 {
        self.hash_in(self.owner.full_hash(position)).max(1)
    }

    /// `slot` is 0 for collections.
    pub(crate) fn cursor(self, slot: u16, hash: u64) -> u64 {
        self.flag | u64::from(slot) << self.hash_bits | hash
    }

    fn hash_in(self, cursor: u64) -> u64 {
        cursor & ((1 << self.hash_bits) - 1)
    }
}

/// Where a walk goes on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CursorMeaning {
    /// At the beginning: of the collection, or of the slot that the cursor carries.
    Beginning,
    /// At this position.
    At(Bytes),
    /// At the first position with this hash, if there is one; otherwise in the order of hashes from
    /// the smallest on.
    Forgotten(u64),
    /// In the order of hashes, from this one on.
    HashOrder(u64),
}

#[derive(Default)]
struct Generation {
    positions: HashMap<u64, (u64, Bytes)>,
    bytes: usize,
}

/// The two generations of remembered positions.
#[derive(Default)]
struct Generations {
    young: Generation,
    old: Generation,
    /// How many times smaller than usual each is; 0 counts as 1.
    divisor: usize,
}

/// The positions that cursors point to. Shared by all connections.
#[derive(Default)]
pub struct CursorTable {
    generations: Mutex<Generations>,
}

impl CursorTable {
    /// An empty table.
    pub fn new() -> CursorTable {
        CursorTable::default()
    }

    /// An empty table that remembers this many times fewer positions.
    pub fn divided_by(divisor: usize) -> CursorTable {
        CursorTable { generations: Mutex::new(Generations { divisor, ..Generations::default() }) }
    }

    /// Remembers a position and returns its cursor, which is never 0. `slot` is 0 for positions
    /// inside a collection. `None` if the cursor already stands for another position: the caller
    /// then tries the next one.
    pub fn issue(&self, owner: Owner<'_>, slot: u16, position: &[u8]) -> Option<u64> {
        let layout = Layout::new(owner, Order::Bytes);
        let cursor = layout.cursor(slot, layout.hash(position));
        let entry = (owner.tag(), Bytes::copy_from_slice(position));
        let mut generations = self.generations.lock();
        if generations.get(cursor).is_some_and(|taken| *taken != entry) {
            return None;
        }
        generations.insert(cursor, entry.0, entry.1);
        Some(cursor)
    }

    /// What a cursor means to the walk over `owner`. Every number means something.
    pub fn meaning(&self, owner: Owner<'_>, cursor: u64) -> CursorMeaning {
        let order = Order::of(cursor);
        let hash = Layout::new(owner, order).hash_in(cursor);
        if order == Order::Hashes {
            CursorMeaning::HashOrder(hash)
        } else if hash == 0 {
            CursorMeaning::Beginning
        } else {
            let position = self.position(owner, cursor);
            position.map_or(CursorMeaning::Forgotten(hash), CursorMeaning::At)
        }
    }

    /// The position of a cursor, if it is remembered and belongs to `owner`.
    fn position(&self, owner: Owner<'_>, cursor: u64) -> Option<Bytes> {
        let mut generations = self.generations.lock();
        let (tag, position) = generations.get(cursor)?.clone();
        if tag != owner.tag() {
            return None;
        }
        generations.insert(cursor, tag, position.clone());
        Some(position)
    }
}

impl Generations {
    fn get(&self, cursor: u64) -> Option<&(u64, Bytes)> {
        self.young.positions.get(&cursor).or_else(|| self.old.positions.get(&cursor))
    }

    fn insert(&mut self, cursor: u64, tag: u64, position: Bytes) {
        let divisor = self.divisor.max(1);
        let full = self.young.positions.len() >= GENERATION_POSITIONS / divisor
            || self.young.bytes >= GENERATION_BYTES / divisor;
        if full && !self.young.positions.contains_key(&cursor) {
            self.old = mem::take(&mut self.young);
        }
        self.young.bytes += position.len();
        if let Some((_, former)) = self.young.positions.insert(cursor, (tag, position)) {
            self.young.bytes -= former.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: Owner<'_> = Owner::Keys { namespace: 0 };

    fn is_known(table: &CursorTable, owner: Owner<'_>, cursor: u64) -> bool {
        matches!(table.meaning(owner, cursor), CursorMeaning::At(_))
    }

    #[test]
    fn cursors_find_their_positions_and_carry_the_slot() {
        let table = CursorTable::new();
        let position = Bytes::from_static(b"position");
        let cursor = table.issue(KEYS, 16383, &position).unwrap();
        assert_eq!(slot_of_cursor(cursor), 16383);
        assert_eq!(table.meaning(KEYS, cursor), CursorMeaning::At(position.clone()));
        assert_eq!(table.issue(KEYS, 16383, &position).unwrap(), cursor);
        assert!(!is_known(&table, KEYS, cursor ^ 2));
        // Another process knows the hash alone.
        let hash = Layout::new(KEYS, Order::Bytes).hash(&position);
        let meaning = CursorTable::new().meaning(KEYS, cursor);
        assert_eq!(meaning, CursorMeaning::Forgotten(hash));
        let hash_cursor = Layout::new(KEYS, Order::Hashes).cursor(16383, 77);
        assert_eq!(slot_of_cursor(hash_cursor), 16383);
        assert_eq!(table.meaning(KEYS, hash_cursor), CursorMeaning::HashOrder(77));
        assert_eq!(table.meaning(KEYS, slot_cursor(5)), CursorMeaning::Beginning);
    }

    #[test]
    fn the_greatest_cursors_have_14_digits() {
        for order in [Order::Bytes, Order::Hashes] {
            for (owner, slot) in [(KEYS, 16383), (Owner::Collection { prefix: b"c" }, 0)] {
                let layout = Layout::new(owner, order);
                let cursor = layout.cursor(slot, layout.hash_in(u64::MAX));
                assert!(cursor < 10_u64.pow(14));
                assert_eq!(slot_of_cursor(cursor), 16383);
            }
        }
    }

    #[test]
    fn a_cursor_of_another_owner_is_unknown() {
        let table = CursorTable::new();
        let one = Owner::Collection { prefix: b"one" };
        let cursor = table.issue(one, 0, b"m").unwrap();
        assert!(is_known(&table, one, cursor));
        assert!(!is_known(&table, Owner::Collection { prefix: b"two" }, cursor));
        assert!(!is_known(&table, KEYS, cursor));
    }

    #[test]
    fn the_table_is_bounded_and_forgets_what_is_not_used() {
        let table = CursorTable::new();
        let position = |n: usize| Bytes::from(n.to_string());
        let first = table.issue(KEYS, 0, &position(0)).unwrap();
        let used = table.issue(KEYS, 0, &position(1)).unwrap();
        for n in 2..3 * GENERATION_POSITIONS {
            table.issue(KEYS, 0, &position(n));
            if n % 1000 == 0 {
                assert!(is_known(&table, KEYS, used));
            }
        }
        assert!(!is_known(&table, KEYS, first));
        let generations = table.generations.lock();
        assert!(generations.young.positions.len() <= GENERATION_POSITIONS);
        assert!(generations.old.positions.len() <= GENERATION_POSITIONS);
    }

    #[test]
    fn long_positions_are_bounded_by_their_bytes() {
        let table = CursorTable::new();
        for n in 0..100u32 {
            let mut position = vec![0u8; 1024 * 1024];
            position.extend_from_slice(&n.to_be_bytes());
            table.issue(KEYS, 0, &position);
        }
        let generations = table.generations.lock();
        assert!(generations.young.positions.len() + generations.old.positions.len() <= 20);
    }
}
