//! The steps that lock keys: Begin at the home, and Lock everywhere else.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;
use neokv_commands::command::spanning::Step;
use neokv_encoding::hlc;
use neokv_encoding::spanning::TransactionId;
use tokio::time::Instant;

use super::{Attempt, State};
use crate::peers::rpc::TakeStep;
use crate::server::driver::Retry;
use crate::server::routing::refusals::stalled;
use crate::server::spanning::calls::{
    self, Attempted, Failure, Outcome, Participant, Taken, garbled, soon,
};
use crate::server::spanning::limits::{MAX_BYTES, check_keys};
use crate::server::spanning::lookahead::RECORD_BYTES;
use crate::server::spanning::rows::Record;
use crate::server::spanning::settle::settle;
use crate::server::spanning::waits::slot_of_row;

/// For this long, a transaction that holds no lock yet waits even for younger ones.
const PATIENCE: Duration = Duration::from_millis(100);

impl Attempt {
    /// Step 1: writes the record, and locks the keys of the home's Region. Leaves the others.
    pub(super) async fn begin(&mut self, keys: &mut Vec<Bytes>) -> Outcome<Vec<Record>> {
        let deadline = self.participants.deadline.clone();
        deadline.repeat((self, keys), |(this, keys)| this.try_begin(keys).boxed()).await
    }

    async fn try_begin(&mut self, keys: &mut Vec<Bytes>) -> Attempted<Vec<Record>> {
        let home = self.participants.leader(self.id.home)?;
        let is_home = |key: &&Bytes| home.slots().contains(slot_of_row(key));
        let own = Vec::from_iter(keys.iter().take_while(is_home).cloned());
        self.add_keys(&own)?;
        let sent = Instant::now();
        let outcome = self.try_lock(&home, &own, RECORD_BYTES).await;
        // A Begin without an answer may have left locks, which the next attempt needs.
        if let Ok(Some(_)) | Err(Failure::Conflict) = outcome {
            self.state = State::Pending;
        }
        // The leader has waited for the transaction that was in the way.
        let taken = outcome?.ok_or(Retry::Now)?;
        keys.drain(..own.len());
        let journal = Some(taken.journal).filter(|it| it.is_on);
        self.regions.journaled.generation = journal.map_or(0, |it| it.generation);
        Ok(self.note(own, taken, sent)?)
    }

    /// Step 2: locks further keys, in all their Regions at once.
    pub(super) async fn lock(&mut self, keys: Vec<Bytes>) -> Outcome<Vec<Record>> {
        assert!(matches!(self.state, State::Pending), "a lock would have no pending record");
        self.add_keys(&keys)?;
        let (deadline, mut records) = (self.participants.deadline.clone(), Vec::new());
        let attempts = deadline.repeat((self, keys, &mut records), |(this, keys, records)| {
            this.try_lock_all(keys, records).boxed()
        });
        attempts.await.map(|()| records)
    }

    /// Asks each Region once, and leaves the keys that are not locked yet.
    async fn try_lock_all(
        &mut self,
        keys: &mut Vec<Bytes>,
        records: &mut Vec<Record>,
    ) -> Attempted<()> {
        let (groups, sent) = (self.participants.by_region(keys, |it| it), Instant::now());
        let mut is_changing = !keys.is_empty();
        let bytes = RECORD_BYTES / groups.len().max(1) as u64;
        let locking = groups.iter().map(|(leader, own)| self.try_lock(leader, own, bytes));
        let outcomes = join_all(locking).await;
        for ((_, own), outcome) in groups.into_iter().zip(outcomes) {
            is_changing |= outcome.is_err();
            match outcome {
                Ok(Some(taken)) => records.extend(self.note(own, taken, sent)?),
                Ok(None) | Err(Failure::NoRoute(_)) => keys.extend(own),
                Err(failure) => return Err(failure.into()),
            }
        }
        if is_changing {
            return Err(soon());
        }
        if keys.is_empty() { Ok(()) } else { Err(Retry::Now) }
    }

    /// Asks one Region for locks. `None` if another transaction was in the way.
    pub(super) async fn try_lock(
        &self,
        to: &Participant,
        keys: &[Bytes],
        bytes: u64,
    ) -> Outcome<Option<Taken>> {
        let (step, wounds) = match self.state {
            State::New => (Step::Begin(keys.to_vec()), self.began.elapsed() >= PATIENCE),
            _ => (Step::Lock(keys.to_vec()), true),
        };
        let (words, watches) = (step.words(self.id), self.group.requests.watches_of(keys));
        let call = TakeStep { words, watches, wounds, messages: Vec::new() };
        let (all, sent) = (&self.participants, Instant::now());
        let taken = match to.take(call, bytes).await {
            Err(Failure::Unknown) if all.deadline.has_hung(sent) => Err(Failure::Error(stalled())),
            // A late copy could lock the keys again after Resolve, which would then write twice.
            Err(Failure::Unknown) => Err(Failure::Conflict),
            outcome => outcome,
        }?;
        if taken.result.clock.is_some() {
            return Ok(Some(taken));
        }
        let holder = TransactionId::decode(&taken.result.holder).ok();
        if let Some(younger) = holder.filter(|holder| self.id.wounds(*holder)) {
            settle(all, younger, [keys, &taken.result.held_keys].concat()).await?;
        }
        if all.deadline.is_over() { Err(Failure::Conflict) } else { Ok(None) }
    }

    /// Counts keys as held, and fails if they are too many.
    pub(super) fn add_keys(&mut self, keys: &[Bytes]) -> Outcome<()> {
        let new = keys.iter().filter(|key| self.keys.insert(Bytes::clone(key)));
        self.key_bytes += new.map(Bytes::len).sum::<usize>();
        check_keys(self.keys.len(), self.key_bytes)
    }

    /// Notes what a participant has reported with the locks of these keys.
    pub(super) fn note(
        &mut self,
        keys: Vec<Bytes>,
        taken: Taken,
        sent: Instant,
    ) -> Outcome<Vec<Record>> {
        let (Taken { result, journal, .. }, tokens) =
            (taken, self.group.requests.watches_of(&keys));
        let all = &mut self.regions;
        let clock = hlc::merge(result.clock.ok_or_else(garbled)?, hlc::from_ms(result.now_ms));
        all.has_mixed_eras |= all.clock != 0 && hlc::era(all.clock) != hlc::era(clock);
        all.clock = hlc::merge(all.clock, clock);
        all.journaled.clock = all.journaled.clock.max(journal.clock);
        all.lacks_journal |= !journal.is_on || journal.generation != all.journaled.generation;
        all.max_bytes = Some(all.max_bytes.unwrap_or(MAX_BYTES).min(result.max_bytes));
        all.no_space = all.no_space.take().or(result.no_space);
        all.no_reserve = all.no_reserve.take().or(result.no_reserve);
        all.watches
            .extend(tokens.into_iter().filter_map(|it| Some((it, result.watched_until_ms?))));
        let before = |at: Instant| {
            let passed = u64::try_from((at - self.began).as_millis()).unwrap_or(u64::MAX);
            result.now_ms.saturating_sub(passed)
        };
        all.times_ms.push((before(Instant::now()), before(sent)));
        calls::records(keys, result.values, result.legacy_values)
    }
}
