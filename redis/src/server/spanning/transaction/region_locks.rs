//! Region locks, for requests that need all keys of a namespace, and that none is created.
//!
//! A Lock step takes one at once, which keeps out other requests and further locks. Its leader then
//! waits for the keys that others hold there. A script or MULTI locks the Regions that it scans,
//! and the keys that it writes as always. A flush locks all Regions before it empties the first.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;
use neokv_encoding::key::slot_prefix;
use neokv_encoding::slot::SlotRange;
use neokv_encoding::spanning::{TransactionId, region_lock};
use tokio::time::Instant;

use super::{Attempt, State};
use crate::peers::rpc::{ReadRange, RowPage};
use crate::server::driver::Retry;
use crate::server::spanning::calls::{
    Attempted, Failure, Outcome, Participant, Participants, soon,
};
use crate::server::spanning::group::Group;
use crate::server::spanning::settle::{Decision, abort, release};
use crate::server::spanning::waits::slot_of_row;

/// The locks of a namespace in all Regions. They are released when this is dropped.
pub(crate) struct Keyspace(Option<Attempt>);

impl Keyspace {
    /// Makes one attempt to take them. A flush has the age 0.
    pub(in crate::server::spanning) async fn lock(
        group: Group,
        all: Participants,
        age_us: u64,
    ) -> Outcome<Keyspace> {
        let (context, mut keyspace) = (Arc::clone(&group.context), Keyspace(None));
        let (coordinator, number) = (context.store.id(), context.evaluator.next_id());
        let id = TransactionId { age_us, coordinator, number, home: 0 };
        let attempt = keyspace.0.insert(Attempt::new(Arc::new(group), all, id, Instant::now()));
        attempt.begin(&mut Vec::new()).await?;
        // Flushes do not abort each other, so they take turns in the first Region.
        attempt.lock_regions(SlotRange { start: 0, end: 1 }).await?;
        attempt.lock_regions(SlotRange::ALL).await?;
        Ok(keyspace)
    }

    pub(in crate::server::spanning) fn holder(&self) -> Option<TransactionId> {
        self.0.as_ref().map(|attempt| attempt.id)
    }

    /// Releases them. Returns whether all have held until now.
    pub(crate) async fn unlock(mut self) -> bool {
        let Some(mut attempt) = self.0.take() else { return false };
        let all = Participants::new(Arc::clone(&attempt.group.context), attempt.group.origin);
        let keys = Vec::from_iter(std::mem::take(&mut attempt.keys));
        // Others release a lock only after their own Abort, so this one would find no record.
        let ending = async move {
            let id = attempt.id;
            let (decision, _left_to_the_sweeper) =
                tokio::join!(biased; abort(&all, id), release(&all, id, keys));
            drop(attempt);
            matches!(decision, Ok(Decision::Aborted))
        };
        tokio::spawn(ending).await.unwrap_or(false)
    }
}

impl Drop for Keyspace {
    fn drop(&mut self) {
        if let Some(mut attempt) = self.0.take() {
            tokio::spawn(async move { attempt.finish().await });
        }
    }
}

impl Attempt {
    /// Takes the Region locks for these slots, all at once.
    async fn lock_regions(&mut self, slots: SlotRange) -> Outcome<()> {
        assert!(matches!(self.state, State::Pending), "a lock would have no pending record");
        let deadline = self.participants.deadline.clone();
        deadline.repeat(self, |this| this.try_lock_regions(slots).boxed()).await
    }

    /// Asks each Region once that is not locked yet.
    async fn try_lock_regions(&mut self, slots: SlotRange) -> Attempted<()> {
        if self.whole.covers(slots) {
            return Ok(());
        }
        let (leaders, mut is_changing) = self.unlocked_regions(slots);
        let namespace = self.group.origin.namespace;
        let key = |it: &Participant| region_lock(it.slots().start, namespace, self.id).into();
        let keys = Vec::<Bytes>::from_iter(leaders.iter().map(key));
        self.add_keys(&keys)?;
        let (sent, locks) = (Instant::now(), leaders.iter().zip(keys.chunks(1)));
        let outcomes = join_all(locks.map(|(to, key)| self.try_lock(to, key, 0))).await;
        for ((leader, key), outcome) in leaders.iter().zip(keys).zip(outcomes) {
            match outcome {
                Ok(Some(taken)) => {
                    self.note(vec![key], taken, sent)?;
                    self.whole.insert(leader.slots());
                }
                Ok(None) => {}
                Err(Failure::NoRoute(_)) => is_changing = true,
                Err(failure) => return Err(failure.into()),
            }
        }
        Err(if is_changing { soon() } else { Retry::Now })
    }

    /// The Regions of these slots that it has not locked, and whether some have no leader.
    fn unlocked_regions(&self, slots: SlotRange) -> (Vec<Participant>, bool) {
        let (mut leaders, mut slot) = (Vec::new(), slots.start);
        while slot < slots.end {
            let Ok(leader) = self.participants.leader(slot) else { return (leaders, true) };
            slot = leader.slots().end;
            leaders.extend(Some(leader).filter(|it| !self.whole.covers(it.slots())));
        }
        (leaders, false)
    }

    /// The first records or key counts of a range. It locks each Region that it looks at.
    pub(super) async fn scan(&mut self, mut call: ReadRange) -> Outcome<RowPage> {
        call.holder = Some(self.id.encode().into());
        loop {
            let leader = self.participants.leader(slot_of_row(&call.start))?;
            self.lock_regions(leader.slots()).await?;
            let border = Bytes::copy_from_slice(&slot_prefix(leader.slots().end));
            let end = call.end.clone().min(border.clone());
            let page = leader.page(ReadRange { end, ..call.clone() }).await?;
            if call.end <= border {
                return Ok(page);
            } else if !page.keys.is_empty() {
                return Ok(RowPage { is_last: false, ..page });
            }
            call.start = border;
        }
    }
}
