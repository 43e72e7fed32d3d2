//! The memory that searches keep.
//!
//! A search has one [`Memory`], which draws on a budget that its caller shares among all searches.
//! Whatever keeps bytes owns a [`Held`] for them, and so returns them when it is dropped. A result
//! carries its `Held` along: from a store's part through the steps into a cursor.
//!
//! Grow a list with [`Held::push`], which asks before it allocates.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::error::{Error, Result, invalid};

/// What an allocation takes besides its bytes: rounding, and the reference count of `Bytes`.
const ALLOCATION_BYTES: usize = 24;

/// The memory that one search may use. The default has no limit.
#[derive(Clone, Default)]
pub struct Memory(Option<Arc<Mutex<Account>>>);

struct Account {
    bytes: usize,
    max_bytes: usize,
    reserve: Box<dyn FnMut(usize) -> bool + Send>,
}

impl Memory {
    /// At most `max_bytes` of a shared budget. `reserve` learns each new total of the search, and
    /// returns whether the budget has room for it. It must accept a total that has not grown.
    pub fn new(max_bytes: usize, reserve: impl FnMut(usize) -> bool + Send + 'static) -> Memory {
        let account = Account { bytes: 0, max_bytes, reserve: Box::new(reserve) };
        Memory(Some(Arc::new(Mutex::new(account))))
    }

    /// At most `max_bytes`, whatever other searches hold.
    pub fn of(max_bytes: usize) -> Memory {
        Memory::new(max_bytes, |_| true)
    }

    /// A share of no bytes, which can grow.
    pub fn empty(&self) -> Held {
        Held { memory: self.clone(), bytes: 0 }
    }

    pub(crate) fn hold(&self, bytes: usize) -> Result<Held> {
        let mut held = self.empty();
        held.grow(bytes)?;
        Ok(held)
    }
}

/// Some bytes of a [`Memory`], until this is dropped.
#[derive(Default)]
pub struct Held {
    memory: Memory,
    bytes: usize,
}

impl Held {
    /// Counts more bytes. Call it before they are allocated.
    ///
    /// # Errors
    /// The search would exceed its limit, or the budget has no room. The size stays as it was.
    pub fn grow(&mut self, more: usize) -> Result<()> {
        let Some(account) = self.memory.0.as_ref().filter(|_| more > 0) else { return Ok(()) };
        let mut account = account.lock();
        let total = account.bytes.saturating_add(more);
        if total > account.max_bytes {
            let limit = account.max_bytes;
            return invalid(format!(
                "the search needs more than {limit} bytes; narrow the query or return less"
            ));
        }
        if !(account.reserve)(total) {
            return Err(Error::OutOfMemory);
        }
        account.bytes = total;
        self.bytes = self.bytes.saturating_add(more);
        Ok(())
    }

    pub(crate) fn shrink(&mut self, less: usize) {
        let less = less.min(self.bytes);
        let Some(account) = self.memory.0.as_ref().filter(|_| less > 0) else { return };
        let mut account = account.lock();
        let total = account.bytes.saturating_sub(less);
        (account.reserve)(total);
        account.bytes = total;
        self.bytes -= less;
    }

    /// Grows to this size, unless it is larger already.
    pub(crate) fn grow_to(&mut self, bytes: usize) -> Result<()> {
        self.grow(bytes.saturating_sub(self.bytes))
    }

    pub(crate) fn resize(&mut self, bytes: usize) -> Result<()> {
        self.shrink(self.bytes.saturating_sub(bytes));
        self.grow_to(bytes)
    }

    /// Appends an item, and counts what it owns and what the list grows by.
    pub(crate) fn push<T: Measured>(&mut self, list: &mut Vec<T>, item: T) -> Result<()> {
        let places = if list.len() == list.capacity() { list.len().max(1) } else { 0 };
        self.grow(places * size_of::<T>() + item.heap_bytes())?;
        list.reserve_exact(places);
        list.push(item);
        Ok(())
    }

    /// Takes the last item, and stops counting what it owns.
    pub(crate) fn pop<T: Measured>(&mut self, list: &mut Vec<T>) -> Option<T> {
        list.pop().inspect(|item| self.shrink(item.heap_bytes()))
    }

    /// Drops all items but the first `length`.
    pub(crate) fn truncate<T: Measured>(&mut self, list: &mut Vec<T>, length: usize) {
        let dropped = list.drain(length.min(list.len())..);
        self.shrink(dropped.map(|item| item.heap_bytes()).sum());
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.shrink(self.bytes);
    }
}

impl fmt::Debug for Held {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Held({} bytes)", self.bytes)
    }
}

/// A value that knows its memory.
pub(crate) trait Measured {
    /// About how many bytes it owns, besides its `size_of`.
    fn heap_bytes(&self) -> usize;
}

impl Measured for bytes::Bytes {
    fn heap_bytes(&self) -> usize {
        if self.is_empty() { 0 } else { ALLOCATION_BYTES + self.len() }
    }
}

impl Measured for f64 {
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl<T: Measured> Measured for Option<T> {
    fn heap_bytes(&self) -> usize {
        self.as_ref().map_or(0, T::heap_bytes)
    }
}

impl<T: Measured> Measured for Vec<T> {
    fn heap_bytes(&self) -> usize {
        self.capacity() * size_of::<T>() + self.iter().map(T::heap_bytes).sum::<usize>()
    }
}
