//! The handshake as a message, for stores that have no meta servers and any transport.
//!
//! A store greets those that it shares a Region with, and is greeted in the answer. Each side shows
//! its lineage and its synced sequence number, and the newest mark that it has of the other.
//!
//! An emptied directory looks like a first start, and only the other stores can tell the two apart:
//!
//! 1. A store that bootstraps a Region awaits every other voter that is new to it.
//! 2. A witness answers only when it has a mark of the greeting store on its disk.
//!
//! So before a bootstrapped replica first votes, every other voter knows its directory for good. If
//! that is emptied later, the store waits again, and whichever voter answers finds it stale.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use neokv_encoding::meta::proto::Mark;
use prost::Message;

use super::{Fence, Rejection, Witnessed, stale_reason};

/// What one store tells another about both their directories.
#[derive(Message)]
pub(crate) struct Greeting {
    /// The sender's.
    #[prost(bytes = "bytes", tag = "1")]
    lineage: Bytes,
    /// How far the sender's writes are synced; 0 leaves no mark.
    #[prost(uint64, tag = "2")]
    sequence: u64,
    /// The newest mark that the sender has of the receiver.
    #[prost(message, optional, tag = "3")]
    seen: Option<Mark>,
    /// Whether it was sent because of the receiver's greeting, and so causes no further one.
    #[prost(bool, tag = "4")]
    pub(crate) is_return: bool,
}

impl Fence {
    /// The greeting for a store.
    pub(crate) fn greeting(&self, store: u64) -> Greeting {
        let sequence = self.shown_mark().sequence;
        let seen = self.witnessed.lock().get(&store).and_then(|run| run.mark());
        Greeting { lineage: self.introduction(), sequence, seen, is_return: false }
    }

    /// The mark that this store shows to others.
    pub(crate) fn shown_mark(&self) -> Mark {
        // An unchecked copy must leave no mark against its original.
        let sequence = if self.is_copy { self.sequence() } else { self.sequence.get() };
        self.own.mark(sequence)
    }

    /// Records a mark that a store has sent. Returns false if no greeting has admitted its run.
    pub(crate) fn advance(&self, store: u64, mark: Mark) -> bool {
        let witnessed = self.witnessed.lock();
        let known = witnessed.get(&store).filter(|known| known.run.is_same_run(&mark));
        known.inspect(|known| known.advance(mark.sequence)).is_some()
    }

    /// Checks the directory of this store, whose id is `own`, against the greeting of another.
    pub(crate) fn check_own(&self, own: u64, store: u64, greeting: &Greeting) {
        if let Some(missing) = greeting.seen.filter(|mark| !self.own.contains(mark)) {
            self.mark_stale(&format!("store {store} reports that {}", stale_reason(own, &missing)));
        }
    }

    /// Checks the directory of the store that greets. Returns its run if that has its first mark,
    /// which [`save_run`](Self::save_run) must record before the greeting is answered.
    pub(crate) fn witness(
        &self,
        store: u64,
        greeting: &Greeting,
    ) -> Result<Option<Arc<Witnessed>>, Rejection> {
        let run = self.admit(store, &greeting.lineage)?;
        run.advance(greeting.sequence);
        let is_unsaved = greeting.sequence > 0 && !run.is_saved.load(Ordering::Acquire);
        Ok(is_unsaved.then_some(run))
    }

    /// As [`save`](Self::save), and remembers that this run has a mark on the disk.
    pub(crate) fn save_run(&self, run: &Witnessed) -> io::Result<()> {
        self.save().inspect(|()| run.is_saved.store(true, Ordering::Release))
    }

    /// Keeps this store from voting with these stores until they have checked it, also after a
    /// restart. Blocks on disk.
    pub(crate) fn await_witnesses(&self, stores: &BTreeSet<u64>) -> io::Result<()> {
        self.awaited.lock().extend(stores);
        self.save()
    }

    /// Whether this store waits for that one to check it.
    pub(crate) fn awaits(&self, store: u64) -> bool {
        self.awaited.lock().contains(&store)
    }
}
