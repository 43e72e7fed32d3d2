//! What has happened to the replicas of a store lately, in memory.
//!
//! Votes, leaders and snapshots are rare, so they are always kept. The steps of each entry are kept
//! only while a tool traces the Region: else each costs the load of one number.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::exchanges::Exchanges;
use super::now_us;
use super::proto::{Event, EventKind};

/// Most events of a store, and of a traced Region: about a megabyte.
const KEPT: usize = 1 << 14;

/// Most bytes of a reason, which another server may have written.
const REASON: usize = 256;

/// The last events, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct Events(Mutex<VecDeque<Event>>);

impl Events {
    fn push(&self, region: u64, kind: EventKind, position: u64, peer: u64, reason: &str) {
        let mut events = self.0.lock();
        let number = events.back().map_or(1, |last| last.number + 1);
        if events.len() == KEPT {
            events.pop_front();
        }
        events.push_back(Event {
            number,
            at_us: now_us(),
            region,
            kind: kind.into(),
            position,
            peer,
            reason: reason.split_at(reason.floor_char_boundary(REASON)).0.into(),
        });
    }

    /// Those with a greater number.
    pub(super) fn after(&self, number: u64) -> Vec<Event> {
        let events = self.0.lock();
        events.range(events.partition_point(|event| event.number <= number)..).cloned().collect()
    }
}

/// Where one replica tells what happens to it.
#[derive(Debug, Default)]
pub(crate) struct Recorder {
    pub(crate) exchanges: Exchanges,
    region: u64,
    of_store: Arc<Events>,
    steps: Events,
    /// How many [`Trace`]s there are.
    traces: AtomicUsize,
}

impl Recorder {
    /// For a replica on the store with these events.
    pub(crate) fn new(region: u64, of_store: Arc<Events>) -> Recorder {
        Recorder { exchanges: Exchanges::new(region), region, of_store, ..Recorder::default() }
    }

    /// Something rare has happened. The kind tells what the numbers mean.
    pub(crate) fn record(&self, kind: EventKind, position: u64, peer: Option<u64>) {
        let (region, peer) = (self.region, peer.unwrap_or(0));
        tracing::debug!(region, kind = kind.as_str_name(), position, peer, "replica event");
        self.of_store.push(region, kind, position, peer, "");
    }

    /// The leader of this term hands over to a peer.
    pub(crate) fn hands_over(&self, term: u64, to: u64, reason: &str) {
        self.of_store.push(self.region, EventKind::HandsOver, term, to, reason);
    }

    /// The entries up to this index have made a step.
    pub(crate) fn step(&self, kind: EventKind, index: u64, peer: Option<u64>) {
        if matches!(kind, EventKind::Committed | EventKind::Applied) {
            tracing::trace!(region = self.region, step = kind.as_str_name(), index, "replica step");
        }
        if self.traces.load(Ordering::Acquire) > 0 {
            self.steps.push(self.region, kind, index, peer.unwrap_or(0), "");
        }
    }
}

/// The steps of a Region's entries are kept until this is dropped.
pub(super) struct Trace(Arc<Recorder>);

impl Trace {
    pub(super) fn begin(recorder: Arc<Recorder>) -> Trace {
        recorder.traces.fetch_add(1, Ordering::AcqRel);
        Trace(recorder)
    }

    pub(super) fn steps(&self) -> Vec<Event> {
        self.0.steps.after(0)
    }
}

impl Drop for Trace {
    fn drop(&mut self) {
        // Under the lock: the steps of a trace that begins now must stay.
        let mut steps = self.0.steps.0.lock();
        if self.0.traces.fetch_sub(1, Ordering::AcqRel) == 1 {
            *steps = VecDeque::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_events_make_room() {
        let recorder = Recorder::default();
        (0..KEPT + 2).for_each(|_| recorder.record(EventKind::Leads, 1, None));
        let kept = recorder.of_store.after(0);
        assert_eq!((kept.len(), kept[0].number), (KEPT, 3));
        assert_eq!(recorder.of_store.after(KEPT as u64).len(), 2);
    }

    #[test]
    fn a_long_reason_is_cut_between_letters() {
        let recorder = Recorder::default();
        recorder.hands_over(1, 2, &"界".repeat(REASON));
        assert_eq!(recorder.of_store.after(0)[0].reason, "界".repeat(REASON / 3));
    }

    #[test]
    fn steps_are_kept_only_while_somebody_traces() {
        let recorder = Arc::new(Recorder::default());
        recorder.step(EventKind::Applied, 1, None);
        let [first, second] = [(); 2].map(|()| Trace::begin(Arc::clone(&recorder)));
        recorder.step(EventKind::Applied, 2, None);
        drop(first);
        assert_eq!(second.steps().iter().map(|step| step.position).collect::<Vec<_>>(), [2]);
        drop(second);
        assert_eq!(recorder.steps.after(0), []);
    }
}
