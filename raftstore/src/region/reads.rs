//! Reads of a Region: the permission, and the rows. [`crate::group::read`] tells why they are the
//! latest.

use std::time::Duration;

use neokv_encoding::hlc;
use neokv_encoding::region::{Epoch, RegionState};
use neokv_engine::{BudgetedRead, CachedRead, Read, ReadBudget, Tier};
use tokio::time::Instant;

use super::Region;
use crate::base::error::ReadError;
use crate::group::read::ReadPoint;
use crate::machine::StateMachine;
use crate::state::types::Vote;
use crate::transport::confirmation::Verdict;
use crate::transport::wire::Confirmed;

/// The moment at which a read has begun.
#[derive(Clone, Copy)]
struct Start {
    /// How often the data here had been replaced.
    replaced: u64,
    /// The time by which it decides expiry. A confirmation vouches only for the time before it:
    /// afterwards, another leader may have extended a deadline.
    now_ms: u64,
}

impl<M: StateMachine> Region<M> {
    /// Permission to read now, without asking anybody: only where this replica is the one voter.
    /// `epoch` is that of the descriptor by which the caller routed.
    ///
    /// # Errors
    ///
    /// [`ReadError::NeedsQuorum`] where there are more voters: call
    /// [`read_index`](Self::read_index). [`ReadError::StaleEpoch`]: route again.
    pub fn read_now(&self, epoch: Epoch) -> Result<ReadPoint, ReadError> {
        self.read_alone(epoch, self.begin_read())
    }

    /// Permission to read what this leader has applied. It may have been deposed, so the rows
    /// themselves must show that they are current.
    pub fn read_applied(&self, epoch: Epoch) -> Result<ReadPoint, ReadError> {
        let start = self.begin_read();
        match self.read_alone(epoch, start) {
            Err(ReadError::NeedsQuorum { .. }) => self.point(epoch, start, start.now_ms),
            settled => settled,
        }
    }

    /// What a read must note before leadership is confirmed.
    fn begin_read(&self) -> Start {
        Start { replaced: self.shape.replaced(), now_ms: self.read_ms() }
    }

    fn read_alone(&self, epoch: Epoch, start: Start) -> Result<ReadPoint, ReadError> {
        if self.published.may_read_alone() {
            return self.point(epoch, start, start.now_ms);
        }
        if self.published.serving() {
            return Err(ReadError::NeedsQuorum { region: self.id });
        }
        Err(self.not_serving().into())
    }

    /// Permission to read, confirmed by a majority where there is one. Concurrent calls share
    /// rounds.
    ///
    /// # Errors
    ///
    /// [`ReadError`]; all of them are harmless to retry.
    pub async fn read_index(&self, epoch: Epoch) -> Result<ReadPoint, ReadError> {
        let start = self.begin_read();
        match self.read_alone(epoch, start) {
            Err(ReadError::NeedsQuorum { .. }) => {}
            settled => return settled,
        }
        self.reads.join().await.map_err(|error| self.cause(error))?;
        // Compared after the wait: what was committed before the read began is applied now, a split
        // or a merge included.
        self.point(epoch, start, self.read_ms())
    }

    /// Permission to read on any replica. A follower asks the leader how much it must have applied,
    /// and waits for that: the read sees every write that was acknowledged before this call, as it
    /// would on the leader. On the leader this is [`read_index`](Self::read_index). Concurrent
    /// calls share rounds.
    ///
    /// ```
    /// use neokv_engine::{Family, KeyRange};
    /// use neokv_raftstore::{Region, StateMachine};
    ///
    /// type Error = Box<dyn std::error::Error>;
    ///
    /// async fn count_rows<M: StateMachine>(region: &Region<M>) -> Result<usize, Error> {
    ///     let point = region.read_index_from_leader(region.descriptor().epoch).await?;
    ///     // The engine also has rows of other Regions, for which the permission does not hold.
    ///     let own = KeyRange::of_slots(point.descriptor.slots);
    ///     let count = region.read_snapshot(&point, |rows, _now_ms| {
    ///         rows.range(Family::Metadata, own)?.try_fold(0, |count, row| row.map(|_| count + 1))
    ///     })??;
    ///     Ok(count)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`ReadError`]; all of them are harmless to retry. [`ReadError::NotReady`] if the leader is
    /// not known or does not answer, or if this replica does not catch up in time.
    pub async fn read_index_from_leader(&self, epoch: Epoch) -> Result<ReadPoint, ReadError> {
        if self.is_serving() {
            return self.read_index(epoch).await;
        }
        let replaced = self.shape.replaced();
        if self.shape.is_removed() || self.published.stopped().is_some() {
            return Err(self.not_serving().into());
        }
        let confirmed = self.reads.join_followers().await;
        let Confirmed { now_ms, .. } = confirmed.map_err(|error| self.cause(error))?;
        let point = self.point(epoch, Start { replaced, now_ms }, now_ms)?;
        Ok(ReadPoint { settled_ms: point.settled_ms.max(now_ms), ..point })
    }

    /// What this replica, as the leader, says to a follower that wants to read.
    pub(crate) async fn confirm_for_follower(&self) -> Result<Confirmed, ReadError> {
        // Taken first, so that the writes in flight settle while the quorum is asked.
        let now_ms = self.read_ms();
        let index = match self.published.may_read_alone() {
            true => 0,
            false if self.is_serving() => self.reads.join().await?.index,
            false => return Err(self.not_serving().into()),
        };
        // The follower cannot know what is in flight here, so it gets a time that is settled.
        let give_up = Instant::now() + self.config.read_timeout / 2;
        loop {
            self.proposer.overtake(now_ms);
            if self.settled_ms(self.read_ms()) >= now_ms {
                let index = index.max(self.published.applied_index());
                return Ok(Confirmed { index, now_ms });
            } else if Instant::now() >= give_up {
                return Err(ReadError::NotReady {
                    region: self.id,
                    why: "timed out waiting for pending writes",
                });
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// What this replica says to a leader that asks whether its vote is still `asked`.
    pub(crate) fn verdict(&self, asked: Vote) -> Verdict {
        let is_voting = || self.stopped().is_none() && self.sender.may_vote();
        match self.log.vote() {
            Some(vote) if vote == asked && is_voting() => Verdict::Yes,
            Some(vote) if vote.leader_id.term > asked.leader_id.term => Verdict::LaterTerm,
            _ => Verdict::Unknown,
        }
    }

    /// Checks a read that has found a key expired by this deadline.
    ///
    /// # Errors
    ///
    /// [`ReadError::NotReady`]: a write that was stamped before the deadline is in flight and may
    /// extend it, so the result does not count. A long evaluation is overtaken, so that the next
    /// attempt does not wait for it.
    pub fn check_expiry(&self, point: &ReadPoint, expire_ms: u64) -> Result<(), ReadError> {
        if expire_ms > point.settled_ms {
            self.proposer.overtake(expire_ms);
            let why = "a key has expired, but a write in flight may still extend its TTL";
            return Err(ReadError::NotReady { region: self.id, why });
        }
        Ok(())
    }

    /// A round that ended because the replica leaves this store says nothing of the Region.
    fn cause(&self, error: ReadError) -> ReadError {
        if self.shape.is_removed() { self.not_serving().into() } else { error }
    }

    /// A permission, if the Region still is what the caller saw. `clock_ms` is the current time.
    fn point(&self, epoch: Epoch, start: Start, clock_ms: u64) -> Result<ReadPoint, ReadError> {
        let descriptor = self.descriptor();
        if descriptor.epoch.version != epoch.version || descriptor.state != RegionState::Normal {
            return Err(ReadError::StaleEpoch { descriptor });
        }
        let now_ms = start.now_ms.max(self.clock.stamped_ms());
        let settled_ms = self.settled_ms(clock_ms);
        Ok(ReadPoint { descriptor, now_ms, settled_ms, replaced: start.replaced })
    }

    /// The time up to which no write that is missing here can extend a deadline.
    fn settled_ms(&self, clock_ms: u64) -> u64 {
        let settled_ms = self.proposer.settled_ms(clock_ms);
        // A deposed leader has nothing in flight, but its successor may still commit its entries.
        if self.published.serving() { settled_ms } else { hlc::ms(self.published.clock()) }
    }

    /// The term that this replica leads, while it serves.
    pub fn serving_term(&self) -> Option<u64> {
        self.published.serving_term()
    }

    /// The time in the Region: by it, entries are stamped and expiry is decided. Milliseconds since
    /// 1970.
    pub fn now_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    /// Like [`Region::now_ms`], but it stands still while an overtaken evaluation is repeated.
    fn read_ms(&self) -> u64 {
        self.proposer.overtaking.read_ms()
    }

    /// Why writes are waiting, if that is a long evaluation.
    pub fn held_up_by(&self) -> Option<&'static str> {
        self.proposer.overtaking.cause()
    }

    /// The instant at which a read decides expiry that has fixed its state now: that of its
    /// permission, but not before the stamp of any entry whose rows it may see.
    fn instant(&self, point: &ReadPoint) -> u64 {
        point.now_ms.max(self.clock.stamped_ms())
    }

    /// Brings a permission's instant up to date, after a wait between it and the read. What is read
    /// is newer by then, so a key that had expired for a write in it must have expired for the
    /// read.
    pub fn renew(&self, point: &mut ReadPoint) {
        let clock_ms = self.read_ms();
        // Only a lone voter knows that it still leads. For any other replica, time advances only
        // with the entries that it applies.
        let is_alone = self.published.may_read_alone();
        point.now_ms = point.now_ms.max(if is_alone { clock_ms } else { self.clock.stamped_ms() });
        point.settled_ms = point.settled_ms.max(self.settled_ms(clock_ms));
    }

    /// Reads the latest state: for a single look-up. `work` gets the instant at which it decides
    /// expiry, milliseconds since 1970.
    ///
    /// # Errors
    ///
    /// [`ReadError::StaleEpoch`], [`ReadError::NotReady`]: the Region or its data changed
    /// meanwhile, and the result does not count.
    pub fn read_latest<T>(
        &self,
        point: &ReadPoint,
        work: impl FnOnce(&dyn Read, u64) -> T,
    ) -> Result<T, ReadError> {
        let result = work(&self.engine, self.instant(point));
        self.confirm(point).map(|()| result)
    }

    /// Like [`Region::read_latest`], for a thread that must not wait for the disk.
    pub fn read_cached<T>(
        &self,
        point: &ReadPoint,
        work: impl FnOnce(&CachedRead<'_>, u64) -> T,
    ) -> Result<T, ReadError> {
        let result = work(&self.engine.cached_read(), self.instant(point));
        self.confirm(point).map(|()| result)
    }

    /// Reads one state: for several look-ups that must agree. `work` gets the instant at which it
    /// decides expiry, which fits that state, milliseconds since 1970.
    ///
    /// # Errors
    ///
    /// [`ReadError::StaleEpoch`], [`ReadError::NotReady`]: the Region or its data changed
    /// meanwhile, and the result does not count.
    pub fn read_snapshot<T>(
        &self,
        point: &ReadPoint,
        work: impl FnOnce(&dyn Read, u64) -> T,
    ) -> Result<T, ReadError> {
        let (snapshot, _misses) = (self.engine.snapshot(), self.engine.count_misses());
        let result = work(&snapshot, self.instant(point));
        self.confirm(point).map(|()| result)
    }

    /// Reads one state, what of it is in memory, within a budget: for threads that must not wait.
    /// `work` gets the instant at which it decides expiry. It fits that state: milliseconds since
    /// 1970.
    ///
    /// # Errors
    ///
    /// [`ReadError::StaleEpoch`], [`ReadError::NotReady`]: the Region or its data changed
    /// meanwhile, and the result does not count.
    pub fn read_budgeted<T>(
        &self,
        point: &ReadPoint,
        budget: ReadBudget,
        work: impl FnOnce(&BudgetedRead<'_>, u64) -> T,
    ) -> Result<T, ReadError> {
        let read = self.engine.budgeted_read(budget);
        let result = work(&read, self.instant(point));
        self.confirm(point).map(|()| result)
    }

    /// Like [`read_budgeted`](Self::read_budgeted), for a thread of the read pool.
    pub fn read_on_pool<T>(
        &self,
        point: &ReadPoint,
        budget: ReadBudget,
        work: impl FnOnce(&BudgetedRead<'_>, u64) -> T,
    ) -> Result<T, ReadError> {
        let read = self.engine.read_within(budget, Tier::Disk).for_last_use();
        let result = work(&read, self.instant(point));
        self.confirm(point).map(|()| result)
    }

    /// Neither the Region nor its data was exchanged since the permission was given, so what was
    /// read is the Region's.
    fn confirm(&self, point: &ReadPoint) -> Result<(), ReadError> {
        if !self.shape.has_version(point.descriptor.epoch.version) {
            return Err(ReadError::StaleEpoch { descriptor: self.descriptor() });
        }
        if self.shape.replaced() != point.replaced {
            let why = "a snapshot replaced the Region's data during the read";
            return Err(ReadError::NotReady { region: self.id, why });
        }
        Ok(())
    }
}
