//! Bloom filters, from format level 9 on: which bits an item sets, and in which row they stand.
//!
//! A filter is a collection. Its rows in family `subkey` are:
//!
//! ```text
//! (empty)                → error rate 8 · capacity 8 · expansion 2 · items 8      its [`Filter`]
//! sub-filter 1 · block 8 → 256 bytes of bits                                     a [`Block`]
//! ```
//!
//! * **All bits of an item are in one block** of a sub-filter, so it reads or writes one small row.
//!   Some blocks get more items than others. That costs 1% more bits than a classic filter at an
//!   error rate of 0.01, and 25% at 1e-9 (Putze, Sanders and Singler, 2007).
//! * **A block without a row is zeros.** So creating a filter writes one row, whatever its size.
//! * **A full filter scales** by adding a larger sub-filter with a lower error rate (Almeida and
//!   others, 2007). New items go to the last one, and a query asks all.
//! * **Sizes are computed with integers,** because replicas must agree, and two machines may round
//!   a logarithm differently. So error rates are rounded down to powers of two.

use std::fmt;
use std::ops::RangeInclusive;

use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128};

use crate::error::DecodeError;
use crate::layout::{self, Field, Reader, Result, Trace, evidence};

/// The subkey of the row that holds the [`Filter`]. It sorts before the blocks.
pub const FILTER_ROW: &[u8] = b"";

/// The error rates that a filter can have.
pub const ERROR_RATES: RangeInclusive<f64> = 1e-18..=0.25;
/// The capacities that its first sub-filter can have.
pub const CAPACITIES: RangeInclusive<u64> = 1..=1 << 30;
/// The largest factor from one sub-filter's capacity to the next.
pub const MAX_EXPANSION: u16 = 1 << 15;
/// How many sub-filters a filter can have. A query reads a row of each.
pub const MAX_SUB_FILTERS: u8 = u8::MAX;

/// The length of a block.
pub const BLOCK_BYTES: usize = 256;
const BLOCK_BITS: u64 = 8 * BLOCK_BYTES as u64;

/// More bits for an item would only fill its block sooner.
const MAX_BITS_PER_ITEM: u8 = 32;

/// How many items a block may get on average, for the error rates 2^-2, 2^-3 and so on. A test
/// derives them.
const ITEMS_PER_BLOCK: [u16; 74] = [
    709, 472, 354, 282, 235, 201, 175, 155, 139, 125, 114, 105, 97, 90, 84, 78, 73, 69, 65, 61, 58,
    55, 52, 49, 47, 45, 42, 41, 39, 37, 35, 34, 33, 31, 30, 29, 28, 27, 26, 25, 24, 23, 22, 21, 20,
    19, 19, 18, 17, 16, 16, 15, 14, 14, 13, 13, 12, 12, 11, 11, 10, 10, 9, 9, 9, 8, 8, 8, 7, 7, 7,
    6, 6, 6,
];

const ERROR_RATE: &Field =
    &Field::new("error rate", "the share of absent items that may be reported as present")
        .show(|bits| f64::from_bits(bits).to_string());
const CAPACITY: &Field = &Field::new("capacity", "number of items that the first sub-filter takes")
    .evidence(evidence::small);
const EXPANSION: &Field =
    &Field::new("expansion", "factor from one sub-filter's capacity to the next (0 = no scaling)");
const ITEMS: &Field =
    &Field::new("items", "number of items added; it says how many sub-filters exist")
        .evidence(evidence::small);
const BITS: &Field = &Field::new("bits", "an item may be present only if all of its bits are set");

/// The settings of a filter, and how full it is. Its sub-filters follow from them.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Filter {
    error_rate: f64,
    capacity: u64,
    expansion: u16,
    items: u64,
}

impl Filter {
    /// An empty filter, which does not scale if `expansion` is 0.
    ///
    /// # Errors
    /// A setting is outside [`ERROR_RATES`], [`CAPACITIES`] or [`MAX_EXPANSION`].
    pub fn new(error_rate: f64, capacity: u64, expansion: u16) -> Result<Filter> {
        let is_valid = ERROR_RATES.contains(&error_rate)
            && CAPACITIES.contains(&capacity)
            && expansion <= MAX_EXPANSION;
        if !is_valid {
            return Err(invalid("a setting is out of range"));
        }
        Ok(Filter { error_rate, capacity, expansion, items: 0 })
    }

    /// Reads the value of [`FILTER_ROW`].
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    pub fn decode(bytes: &[u8]) -> Result<Filter> {
        layout::decode(bytes, "Bloom filter", Filter::read)
    }

    pub(crate) fn read<T: Trace>(r: &mut Reader<'_, T>) -> Result<Filter> {
        let error_rate = f64::from_bits(r.u64(ERROR_RATE)?);
        let capacity = r.u64(CAPACITY)?;
        let expansion = r.u16(EXPANSION)?;
        let items = r.u64(ITEMS)?;
        let filter = Filter { items, ..Filter::new(error_rate, capacity, expansion)? };
        if filter.capacity() < items {
            return Err(invalid("it has more items than its sub-filters take"));
        }
        Ok(filter)
    }

    /// The value of [`FILTER_ROW`].
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(26);
        out.extend_from_slice(&self.error_rate.to_be_bytes());
        out.extend_from_slice(&self.capacity.to_be_bytes());
        out.extend_from_slice(&self.expansion.to_be_bytes());
        out.extend_from_slice(&self.items.to_be_bytes());
        out
    }

    /// The share of absent items that it may report as present.
    pub fn error_rate(&self) -> f64 {
        self.error_rate
    }

    /// The factor from one sub-filter's capacity to the next, if it scales.
    pub fn expansion(&self) -> Option<u16> {
        Some(self.expansion).filter(|factor| *factor != 0)
    }

    /// How many items were added.
    pub fn items(&self) -> u64 {
        self.items
    }

    /// How many items it takes before it needs another sub-filter.
    pub fn capacity(&self) -> u64 {
        self.sub_filters().last().map_or(0, |last| last.items_before + last.capacity)
    }

    /// The sub-filters that exist: the first, and those that have items.
    pub fn sub_filters(&self) -> impl Iterator<Item = SubFilter> + use<> {
        let items = self.items;
        self.possible_sub_filters().take_while(move |it| it.index == 0 || it.items_before < items)
    }

    /// How many sub-filters it has once it has taken this many new items, or is full.
    pub fn sub_filters_after(&self, new_items: u64) -> usize {
        Filter { items: self.items.saturating_add(new_items), ..*self }.sub_filters().count()
    }

    /// Counts a new item, and returns the sub-filter that takes it. `None` if the filter is full.
    pub fn count_item(&mut self) -> Option<SubFilter> {
        let items = self.items;
        let with_room =
            self.possible_sub_filters().find(|it| items - it.items_before < it.capacity)?;
        self.items += 1;
        Some(with_room)
    }

    /// Checks a row other than [`FILTER_ROW`].
    ///
    /// # Errors
    /// It is no block, or this filter has no such block.
    pub fn check_block(&self, subkey: &[u8], value: &[u8]) -> Result<()> {
        let id = BlockId::decode(subkey)?;
        Block::decode(value)?;
        match self.sub_filters().nth(id.sub_filter.into()) {
            Some(sub_filter) if id.number < sub_filter.blocks => Ok(()),
            _ => Err(invalid("a block is outside its sub-filters")),
        }
    }

    fn possible_sub_filters(&self) -> impl Iterator<Item = SubFilter> + use<> {
        let filter = *self;
        let first = filter.sub_filter(0, 0, filter.capacity);
        std::iter::successors(first, move |previous| {
            let capacity = previous.capacity.checked_mul(filter.expansion()?.into())?;
            filter.sub_filter(
                previous.index + 1,
                previous.items_before + previous.capacity,
                capacity,
            )
        })
    }

    /// `None` if a filter cannot have so many sub-filters or items.
    fn sub_filter(&self, index: u8, items_before: u64, capacity: u64) -> Option<SubFilter> {
        // Replies count items with a sign.
        let is_countable = i64::try_from(items_before.checked_add(capacity)?).is_ok();
        if index == MAX_SUB_FILTERS || !is_countable {
            return None;
        }
        let halvings = self.halvings(index);
        let items_per_block = ITEMS_PER_BLOCK.get(usize::from(halvings - 2));
        let items_per_block = items_per_block.expect("the table covers every rate and sub-filter");
        Some(SubFilter {
            index,
            items_before,
            capacity,
            blocks: capacity.div_ceil((*items_per_block).into()),
            bits_per_item: halvings.min(MAX_BITS_PER_ITEM),
        })
    }

    /// The error rate of a sub-filter is 2 to the power of minus this.
    fn halvings(&self, index: u8) -> u8 {
        // The exponent of a double is its logarithm, rounded down, plus 1023.
        let of_filter = 1023 - (self.error_rate.to_bits() >> 52);
        let of_sub_filter = match self.expansion() {
            None => 0,
            // One sub-filter gets 1/2 of the rate, the next two 1/8 each, the next four 1/32 each.
            // However many follow, the sum stays below 1.
            Some(_) => 1 + 2 * (u64::from(index) + 1).ilog2(),
        };
        u8::try_from(of_filter + u64::from(of_sub_filter)).expect("the rate is in `ERROR_RATES`")
    }
}

/// What a filter knows of an item: its XXH3 hash of 128 bits.
#[derive(Clone, Copy, Debug)]
pub struct Item([u8; 16]);

impl Item {
    /// Hashes an item.
    pub fn new(bytes: &[u8]) -> Item {
        Item(xxh3_128(bytes).to_be_bytes())
    }
}

/// A plain Bloom filter of fixed capacity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SubFilter {
    index: u8,
    /// The capacity of the earlier ones.
    items_before: u64,
    capacity: u64,
    blocks: u64,
    bits_per_item: u8,
}

impl SubFilter {
    /// The bytes of its bits, once every block has a row.
    pub fn bytes(&self) -> u64 {
        self.blocks.saturating_mul(BLOCK_BYTES as u64)
    }

    /// The block that has the bits of an item.
    pub fn block_of(&self, item: Item) -> BlockId {
        BlockId { sub_filter: self.index, number: self.hash(item, 0) % self.blocks }
    }

    /// Whether the item's block has all of its bits.
    pub fn contains(&self, block: &Block, item: Item) -> bool {
        self.bits(item).all(|bit| block.is_set(bit))
    }

    /// Sets the bits of an item in its block.
    pub fn insert(&self, block: &mut Block, item: Item) {
        self.bits(item).for_each(|bit| block.set(bit));
    }

    /// Each bit has its own hash. The usual two hashes give a block so few patterns that low error
    /// rates would be missed.
    fn bits(&self, item: Item) -> impl Iterator<Item = usize> {
        let bit = move |number| (self.hash(item, number) % BLOCK_BITS) as usize;
        (1..=self.bits_per_item).map(bit)
    }

    fn hash(&self, item: Item, number: u8) -> u64 {
        xxh3_64_with_seed(&item.0, u16::from_be_bytes([self.index, number]).into())
    }
}

/// The subkey of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockId {
    sub_filter: u8,
    number: u64,
}

impl BlockId {
    /// Reads a subkey other than [`FILTER_ROW`].
    ///
    /// # Errors
    /// It has another length.
    pub fn decode(subkey: &[u8]) -> Result<BlockId> {
        let Ok([sub_filter, number @ ..]) = <[u8; 9]>::try_from(subkey) else {
            return Err(invalid("the subkey of a block must have 9 bytes"));
        };
        Ok(BlockId { sub_filter, number: u64::from_be_bytes(number) })
    }

    /// The subkey.
    pub fn encode(&self) -> [u8; 9] {
        let mut subkey = [self.sub_filter; 9];
        let [_, number @ ..] = &mut subkey;
        *number = self.number.to_be_bytes();
        subkey
    }
}

impl fmt::Display for BlockId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sub-filter {}, block {}", self.sub_filter, self.number)
    }
}

/// The bits of one row. Bit 0 is the highest of the first byte.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block([u8; BLOCK_BYTES]);

#[expect(clippy::indexing_slicing, reason = "bits are numbered modulo `BLOCK_BITS`")]
impl Block {
    /// A block that has no row.
    pub const EMPTY: Block = Block([0; BLOCK_BYTES]);

    /// Reads the value of a row.
    ///
    /// # Errors
    /// It has another length.
    pub fn decode(bytes: &[u8]) -> Result<Block> {
        layout::decode(bytes, "Bloom filter block", Block::read)
    }

    pub(crate) fn read<T: Trace>(r: &mut Reader<'_, T>) -> Result<Block> {
        let mut block = Block::EMPTY;
        block.0.copy_from_slice(r.bytes(BITS, BLOCK_BYTES)?);
        Ok(block)
    }

    /// The value of its row.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    fn is_set(&self, bit: usize) -> bool {
        self.0[bit / 8] & (0x80 >> (bit % 8)) != 0
    }

    fn set(&mut self, bit: usize) {
        self.0[bit / 8] |= 0x80 >> (bit % 8);
    }
}

/// A row in words: its name and what it holds.
///
/// # Errors
/// It is no row of a filter.
pub fn describe(subkey: &[u8], value: &[u8]) -> Result<[String; 2]> {
    if subkey == FILTER_ROW {
        let Filter { error_rate, capacity, expansion, items } = Filter::decode(value)?;
        let settings =
            format!("error rate {error_rate}, capacity {capacity}, expansion {expansion}");
        return Ok(["filter".to_owned(), format!("{settings}, items {items}")]);
    }
    let set: u32 = Block::decode(value)?.0.iter().map(|byte| byte.count_ones()).sum();
    Ok([BlockId::decode(subkey)?.to_string(), format!("{set} of {BLOCK_BITS} bits set")])
}

fn invalid(why: &'static str) -> DecodeError {
    DecodeError::Invalid { what: "Bloom filter", why }
}

#[cfg(test)]
mod tests;
