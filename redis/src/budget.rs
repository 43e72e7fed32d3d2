//! The memory that clients can make a node keep, and how it is counted.
//!
//! [`Shares`] derives every limit from `--memory`. Each holds for the node, whatever the number of
//! connections, namespaces and Regions. Memory that many connections hold is counted in a
//! [`Budget`]: each holder has a [`Reservation`], which returns its bytes when it is dropped. Work
//! whose memory has a limit of its own, such as a script, takes one of a fixed number of [`Slots`].
//!
//! A command that keeps nothing after its reply touches none of this.

mod slots;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

pub(crate) use self::slots::{Slot, Slots};
use crate::config::Config;
use crate::error::CommandError;

const MIB: usize = 1 << 20;

/// A smaller `--memory` counts as this one.
const MIN_MEMORY: usize = 128 * MIB;

/// `--memory` where the memory of the machine is unknown.
const FALLBACK_MEMORY: u64 = 4 << 30;

/// A connection's reservations are rounded down to this many bytes. An ordinary transaction or
/// blocking command therefore writes to no shared counter, and is never refused.
const STEP: usize = 4 << 10;

/// A larger reservation leaves 25% of its budget to the smaller ones.
const SMALL: usize = 256 << 10;

const EXHAUSTED: &str = "OOM the transactions, subscriptions and blocked commands of all clients \
                         have reached their memory limit; retry later, or raise --memory";

/// The effective `--memory` of a process that may use `limit` bytes.
pub(crate) fn memory(config: &Config, limit: u64) -> usize {
    let half = if limit == u64::MAX { FALLBACK_MEMORY } else { limit / 2 };
    let memory = if config.memory == 0 { half } else { config.memory };
    usize::try_from(memory).unwrap_or(usize::MAX).max(MIN_MEMORY)
}

/// The limits that follow from `--memory`, in bytes. `docs/applications.md` lists them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shares {
    /// What all connections keep: transactions, subscriptions, blocked commands and names.
    pub(crate) clients: usize,
    /// The subscriptions of one connection.
    pub(crate) subscriptions: usize,
    /// The unsent messages of all subscribers.
    pub(crate) messages: usize,
    /// The messages that wait for other stores, which share them.
    pub(crate) outbox: usize,
    /// The watched keys of all Regions.
    pub(crate) watches: usize,
    /// The slow log.
    pub(crate) slow_log: usize,
    /// The cached scripts of all namespaces.
    pub(crate) script_cache: usize,
    /// The source of one script.
    pub(crate) script_source: usize,
    /// One running script.
    pub(crate) script: usize,
    /// All running scripts.
    pub(crate) scripts: usize,
}

impl Shares {
    /// The shares of this `--memory`.
    pub(crate) fn of(memory: usize) -> Shares {
        let script = (memory / 16).clamp(16 * MIB, 256 * MIB);
        Shares {
            clients: memory / 4,
            subscriptions: (memory / 16).min(128 * MIB),
            messages: memory / 10,
            outbox: (memory / 10).min(64 * MIB),
            watches: memory / 20,
            slow_log: memory / 100,
            script_cache: memory / 20,
            // Compiled code takes up to about 16 times its source.
            script_source: script / 16,
            script,
            scripts: memory / 4,
        }
    }
}

impl Default for Shares {
    fn default() -> Shares {
        Shares::of(usize::try_from(FALLBACK_MEMORY).unwrap_or(usize::MAX))
    }
}

/// A number of bytes that many holders share.
#[derive(Debug)]
pub(crate) struct Budget {
    limit: usize,
    used: AtomicUsize,
}

/// One holder's part of a [`Budget`]. The default belongs to none, and is never refused.
#[derive(Debug, Default)]
pub(crate) struct Reservation {
    budget: Option<Arc<Budget>>,
    bytes: usize,
}

impl Budget {
    pub(crate) fn new(limit: usize) -> Arc<Budget> {
        Arc::new(Budget { limit, used: AtomicUsize::new(0) })
    }

    pub(crate) fn limit(&self) -> usize {
        self.limit
    }

    /// Whether memory that could not be refused has taken it over its limit.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.excess() > 0
    }

    /// By how many bytes it is over its limit.
    pub(crate) fn excess(&self) -> usize {
        self.used.load(Ordering::Relaxed).saturating_sub(self.limit)
    }

    /// A reservation of no bytes.
    pub(crate) fn reservation(self: &Arc<Self>) -> Reservation {
        Reservation { budget: Some(Arc::clone(self)), bytes: 0 }
    }

    /// Counts exactly `bytes` that are allocated already, even beyond the limit.
    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> Reservation {
        self.used.fetch_add(bytes, Ordering::Relaxed);
        Reservation { budget: Some(Arc::clone(self)), bytes }
    }
}

impl Reservation {
    /// Changes its size. Call it before the memory is allocated.
    ///
    /// # Errors
    /// It would grow beyond what the budget has left, and keeps its size.
    pub(crate) fn try_resize(&mut self, bytes: usize) -> Result<(), CommandError> {
        let bytes = bytes / STEP * STEP;
        let Some(budget) = self.budget.as_ref().filter(|_| bytes > self.bytes) else {
            self.resize(bytes);
            return Ok(());
        };
        let limit = if bytes <= SMALL { budget.limit } else { budget.limit / 4 * 3 };
        let grow = |used: usize| used.checked_add(bytes - self.bytes).filter(|sum| *sum <= limit);
        let grown = budget.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, grow);
        grown.map_err(|_| CommandError::custom(EXHAUSTED))?;
        self.bytes = bytes;
        Ok(())
    }

    /// Changes its size, even beyond the limit.
    pub(crate) fn resize(&mut self, bytes: usize) {
        let bytes = bytes / STEP * STEP;
        let (before, Some(budget)) = (self.bytes, &self.budget) else { return };
        if bytes > before {
            budget.used.fetch_add(bytes - before, Ordering::Relaxed);
        } else if bytes < before {
            budget.used.fetch_sub(before - bytes, Ordering::Relaxed);
        }
        self.bytes = bytes;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

/// Copies arguments into one allocation of their own. As parsed they share the connection's read
/// buffer, and would keep all of it alive.
pub(crate) fn detach(args: &[Bytes]) -> Vec<Bytes> {
    let mut all = Bytes::from(args.concat());
    args.iter().map(|arg| all.split_to(arg.len())).collect()
}

/// The bytes that arguments take, with `overhead` for each.
pub(crate) fn bytes_of(args: &[Bytes], overhead: usize) -> usize {
    args.iter().map(|arg| arg.len() + overhead).sum()
}

/// Returns the memory of a table that has lost most of its entries, which nothing counts any more.
/// True if it has.
pub(crate) fn shrink<V>(table: &mut HashMap<Bytes, V>) -> bool {
    let is_sparse = table.capacity() > 64 && table.len() < table.capacity() / 4;
    if is_sparse {
        table.shrink_to_fit();
    }
    is_sparse
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_holder_leaves_room_for_small_ones() {
        let budget = Budget::new(4 * MIB);
        let mut large = budget.reservation();
        assert!(large.try_resize(3 * MIB + STEP).is_err());
        large.try_resize(3 * MIB).unwrap();
        let mut small: Vec<Reservation> = (0..5).map(|_| budget.reservation()).collect();
        let granted: Vec<bool> = small.iter_mut().map(|it| it.try_resize(SMALL).is_ok()).collect();
        assert_eq!(granted, [true, true, true, true, false]);
        budget.reservation().try_resize(STEP - 1).unwrap();
        assert!(!budget.is_exceeded());

        let forced = budget.charge(1);
        assert!(budget.is_exceeded());
        large.try_resize(2 * MIB).unwrap();
        drop((large, small, forced));
        assert_eq!(budget.used.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn detached_arguments_let_go_of_their_buffer() {
        let buffer = Bytes::from(b"SET  key".to_vec());
        let args = vec![buffer.slice(..3), buffer.slice(4..4), buffer.slice(5..)];
        let detached = detach(&args);
        assert_eq!(detached, args);
        drop(args);
        assert!(buffer.is_unique());
    }
}
