//! Timestamps that never go back, whoever leads: the timestamp oracle.
//!
//! ```text
//!   timestamp    milliseconds since 1970, 46 bits · counter, 18 bits
//!   record time  until_ms: an upper bound, saved ahead through the log
//!
//!   leader A   bound saved: 5000     gives out 2001·0, 2001·1, … below 5000·0
//!   leader B   takes over at 2500    begins at 5000·0, the bound that A has saved
//! ```
//!
//! A timestamp that was asked for after another one was received is greater. Two things hold that:
//! timestamps of two leaders lie in ranges that do not overlap, because each saves its bound before
//! it uses it; and the majority confirms the leader for every request, so a leader that was
//! replaced gives out none of what it has left.
//!
//! After Percolator, section 2.3 (Peng and Dabek, OSDI 2010), and the oracle of TiDB's placement
//! driver.

use neokv_encoding::meta::Name;
use neokv_encoding::meta::proto::{self, record::Kind};
use tokio::sync::Mutex;

use crate::registry::{MetaError, Registry};

/// Bits of the counter.
const COUNTER_BITS: u32 = 18;

/// Most timestamps of one request: those of one millisecond.
const LARGEST_REQUEST: u64 = 1 << COUNTER_BITS;

/// How far ahead the bound is saved.
const AHEAD_MS: u64 = 3000;

/// A point in time that nobody else has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// The first one of a millisecond.
    fn at(ms: u64) -> Option<u64> {
        ms.checked_mul(1 << COUNTER_BITS)
    }

    /// Milliseconds since 1970.
    pub fn ms(self) -> u64 {
        self.0 >> COUNTER_BITS
    }

    /// Which one of its millisecond.
    pub fn counter(self) -> u64 {
        self.0 & (LARGEST_REQUEST - 1)
    }
}

/// What this server may give out: timestamps below the bound that it has saved.
#[derive(Clone, Copy, Debug, Default)]
struct Window {
    /// The first one that was not given out.
    next: u64,
    /// The record in which the bound was saved. Another revision: another leader has saved one.
    revision: u64,
}

/// Gives out timestamps, on the server that leads.
#[derive(Debug)]
pub struct Tso {
    registry: Registry,
    window: Mutex<Window>,
}

impl Tso {
    /// No bound is saved yet.
    pub fn new(registry: Registry) -> Tso {
        Tso { registry, window: Mutex::default() }
    }

    /// The first of `count` timestamps; the others follow it without a gap.
    ///
    /// # Errors
    ///
    /// [`MetaError`]. After any of them a retry is safe.
    pub async fn take(&self, count: u64) -> Result<Timestamp, MetaError> {
        if count == 0 || count > LARGEST_REQUEST {
            let why = format!("the timestamp count must be 1 to {LARGEST_REQUEST}, not {count}");
            return Err(MetaError::Refused(why));
        }
        // Requests queue here, so each asks the majority after it came.
        let mut window = self.window.lock().await;
        let records = self.registry.read().await?;
        let (until_ms, revision) = (records.time_until_ms(), records.revision(Name::Time));
        let is_ours = revision == window.revision && revision != 0;
        let now_ms = self.registry.now_ms();
        let plan = plan(is_ours.then_some(window.next), until_ms, now_ms, count);
        let Some(Plan { first, end, save_ms }) = plan else {
            return Err(MetaError::Refused(
                "the system clock is beyond the largest possible timestamp".into(),
            ));
        };
        let revision = match save_ms {
            None => revision,
            Some(save_ms) => self.save(revision, save_ms).await?,
        };
        *window = Window { next: end, revision };
        Ok(Timestamp(first))
    }

    /// Saves a bound in place of the one that was read.
    async fn save(&self, seen: u64, until_ms: u64) -> Result<u64, MetaError> {
        let (_, saved) = self
            .registry
            .edit(|draft| {
                if draft.records().revision(Name::Time) != seen {
                    return Err(String::new());
                }
                draft.put(Name::Time, Kind::Time(proto::Time { until_ms }));
                Ok(())
            })
            .await
            .map_err(|error| match error {
                MetaError::Refused(_) => MetaError::Retry {
                    why: "another meta server has updated the timestamp oracle's high-water mark"
                        .into(),
                },
                other => other,
            })?;
        saved.ok_or_else(|| MetaError::Retry {
            why: "failed to persist the timestamp oracle's high-water mark".into(),
        })
    }
}

/// What a request gets, and what must be saved before it gets it.
#[derive(Debug, PartialEq, Eq)]
pub struct Plan {
    /// Its first timestamp.
    pub first: u64,
    /// The first timestamp after it.
    pub end: u64,
    /// The new bound, if the saved one is too low.
    pub save_ms: Option<u64>,
}

/// `next`: the first timestamp that was not given out of a window that is ours. Without it those of
/// another leader may reach up to the saved bound.
pub fn plan(next: Option<u64>, until_ms: u64, now_ms: u64, count: u64) -> Option<Plan> {
    let not_before = match next {
        Some(next) => next,
        None => Timestamp::at(until_ms)?,
    };
    let first = not_before.max(Timestamp::at(now_ms)?);
    let end = first.checked_add(count)?;
    // All of them are below the bound.
    if next.is_some() && end <= Timestamp::at(until_ms)? {
        return Some(Plan { first, end, save_ms: None });
    }
    let save_ms = Timestamp(end).ms().checked_add(1 + AHEAD_MS)?;
    Timestamp::at(save_ms)?;
    Some(Plan { first, end, save_ms: Some(save_ms) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64, counter: u64) -> u64 {
        Timestamp::at(ms).unwrap() + counter
    }

    #[test]
    fn a_new_leader_begins_at_the_bound_of_the_one_before() {
        // Its clock is behind the bound, or in front of it.
        for (now, first) in [(2500, 5000), (9000, 9000)] {
            let plan = plan(None, 5000, now, 1).unwrap();
            assert_eq!((plan.first, plan.save_ms), (at(first, 0), Some(first + 1 + AHEAD_MS)));
        }
    }

    #[test]
    fn within_its_window_a_leader_saves_nothing() {
        let expected = Plan { first: at(2001, 7), end: at(2001, 9), save_ms: None };
        assert_eq!(plan(Some(at(2001, 7)), 5000, 2000, 2), Some(expected));
        let later = plan(Some(at(2001, 7)), 5000, 2600, 1).unwrap();
        assert_eq!((later.first, later.save_ms), (at(2600, 0), None));
    }

    #[test]
    fn no_timestamp_reaches_the_bound_that_is_saved() {
        // The last one below the bound, and one more.
        let last = at(5000, 0) - 1;
        assert_eq!(plan(Some(last), 5000, 0, 1).unwrap().save_ms, None);
        let more = plan(Some(last), 5000, 0, 2).unwrap();
        assert!(more.end <= at(more.save_ms.unwrap(), 0));
    }

    #[test]
    fn a_clock_past_the_last_timestamp_is_refused() {
        assert_eq!(plan(None, 0, 1 << 46, 1), None);
        assert_eq!(plan(Some(u64::MAX), u64::MAX >> COUNTER_BITS, 0, 1), None);
    }

    #[test]
    fn a_timestamp_names_its_millisecond() {
        let stamp = Timestamp(at(2001, 7));
        assert_eq!((stamp.ms(), stamp.counter()), (2001, 7));
    }
}
