//! The protocol of a spanning read. It sees one instant, logs nothing and holds up no write.
//!
//! 1. **Watch.** Each participant watches its keys, and then returns their records.
//! 2. **Evaluate.** The request runs on the coordinator, which fetches further rows as they are
//!    needed. A key that was not declared is watched before it is read.
//! 3. **Validate.** Each participant confirms its leadership, and then that its watch holds.
//!
//! ```text
//! Region 1   watch a ─────── a is unchanged ──────┼─── validate
//! Region 2        watch b ── b is unchanged ──────┼──────── validate
//!                                    the instant of the read
//! ```
//!
//! Every watch begins before any validation does. A participant validates after it has applied all
//! that was committed by then, so all rows were current between steps 2 and 3. If a watch is broken
//! or lost, the read starts again. A locked key is waited for, and a new lock breaks the watch.
//!
//! # Expiry
//!
//! The request runs at the latest of the participants' times. Validation fails if one of them is
//! past the deadline of a key that the request has found alive. A key that it has found expired
//! must never come back, so validation waits until all are past that deadline, and have no earlier
//! write in flight.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use neokv_encoding::hlc;
use neokv_resp::Reply;

use super::calls::{self, CRASHED, Failure, Outcome, Participant, Participants, error, garbled};
use super::evaluation::RowSource;
use super::group::Group;
use super::limits::{MAX_KEYS, TOO_MANY_KEYS};
use super::lookahead::{RECORD_BYTES, with_following};
use super::rows::Record;
use super::waits::slot_of_row;
use crate::evaluate::Evaluated;
use crate::peers::rpc::{Body, EndWatch, ReadRange, ReadRecords, Response, RowPage};

/// The attempts of one read.
pub(super) struct SpanningRead {
    participants: Participants,
    /// The Regions of the current attempt.
    parts: Vec<Part>,
    /// Its keys, by their rows in `metadata`.
    watched: BTreeSet<Bytes>,
    /// The latest time of any participant, of earlier attempts too.
    now_ms: u64,
}

/// One Region of an attempt.
struct Part {
    leader: Participant,
    /// The declared keys, in the order of the request.
    keys: Vec<Bytes>,
    /// The token of its watch, while that is open.
    watch: Option<u64>,
}

impl SpanningRead {
    pub(super) fn new(participants: Participants) -> SpanningRead {
        SpanningRead { participants, parts: Vec::new(), watched: BTreeSet::new(), now_ms: 0 }
    }

    /// Makes one attempt.
    pub(super) async fn attempt(&mut self, group: &Arc<Group>) -> Outcome<Vec<Reply>> {
        let outcome = self.steps(group).await;
        self.release();
        group.conclude(outcome)
    }

    async fn steps(&mut self, group: &Arc<Group>) -> Outcome<Vec<Reply>> {
        let records = self.watch(group).await?;
        let evaluated = group.evaluate(self, records, &mut None).await?;
        assert!(evaluated.writes.changes.is_empty(), "a spanning read has written");
        self.validate(&evaluated).await?;
        Ok(evaluated.replies)
    }

    /// Step 1: watches the declared keys, and returns the first records.
    async fn watch(&mut self, group: &Group) -> Outcome<Vec<Record>> {
        for key in group.declared_keys() {
            if self.add_key(&key)? {
                self.part_of(&key)?.keys.push(key);
            }
        }
        if self.parts.is_empty() {
            self.now_ms = self.now_ms.max(group.context.store.config().clock.now_ms());
        }
        let max_bytes = self.record_bytes();
        let asking = self.parts.iter_mut().map(|part| part.records(part.keys.clone(), max_bytes));
        let mut all = Vec::new();
        for answer in join_all(asking).await {
            let (records, now_ms) = answer?;
            self.now_ms = self.now_ms.max(now_ms);
            all.extend(records);
        }
        Ok(all)
    }

    /// Step 3: has every participant confirm its watch, which ends it.
    async fn validate(&mut self, evaluated: &Evaluated) -> Outcome<()> {
        let Evaluated { expired_ms, live_until_ms, .. } = *evaluated;
        let asking = self.parts.iter_mut().map(async |part| {
            let watch = part.watch.take().ok_or_else(|| error(CRASHED))?;
            let end = Body::EndWatch(EndWatch {
                watch,
                validates: true,
                expired_ms,
                live_until_ms,
                keeps: false,
            });
            if part.leader.ask(end, 0).await?.has_effect() { Ok(()) } else { Err(garbled()) }
        });
        join_all(asking).await.into_iter().collect()
    }

    /// Ends the watches that a failed attempt has left open.
    fn release(&mut self) {
        self.watched.clear();
        for Part { leader, watch, .. } in self.parts.drain(..) {
            let Some(watch) = watch else { continue };
            let end = Body::EndWatch(EndWatch { watch, ..EndWatch::default() });
            tokio::spawn(async move { drop(leader.ask(end, 0).await) });
        }
    }

    /// Counts a key against the limit, and returns whether it is new.
    fn add_key(&mut self, key: &Bytes) -> Outcome<bool> {
        let is_new = self.watched.insert(key.clone());
        if self.watched.len() > MAX_KEYS { Err(error(TOO_MANY_KEYS)) } else { Ok(is_new) }
    }

    /// The Region of a row. It joins the attempt if it is new.
    fn part_of(&mut self, row: &[u8]) -> Outcome<&mut Part> {
        let slot = slot_of_row(row);
        let has_slot = |part: &Part| part.leader.slots().contains(slot);
        if !self.parts.iter().any(has_slot) {
            let leader = self.participants.leader(slot)?;
            self.parts.push(Part { leader, keys: Vec::new(), watch: None });
        }
        self.parts.iter_mut().find(|part| has_slot(part)).ok_or(Failure::Conflict)
    }

    fn record_bytes(&self) -> u64 {
        RECORD_BYTES / self.parts.len().max(1) as u64
    }
}

impl RowSource for SpanningRead {
    const LOCKS: bool = false;

    fn clock(&self) -> u64 {
        hlc::from_ms(self.now_ms)
    }

    fn keys(&self) -> &BTreeSet<Bytes> {
        &self.watched
    }

    fn has_journal(&self) -> bool {
        false
    }

    /// With the records that the request names next in the key's Region.
    async fn records_from(&mut self, key: Bytes) -> Outcome<Vec<Record>> {
        self.add_key(&key)?;
        let max_bytes = self.record_bytes();
        let part = self.part_of(&key)?;
        let keys = with_following(&key, &part.keys, max_bytes);
        let (records, now_ms) = part.records(keys, max_bytes).await?;
        self.now_ms = self.now_ms.max(now_ms);
        Ok(records)
    }

    async fn page(&mut self, call: ReadRange) -> Outcome<RowPage> {
        // A watch cannot see the keys that are created, so a scan needs locks.
        if call.is_of_records || call.is_of_counts {
            return Err(Failure::Conflict);
        }
        let part = self.part_of(&call.start)?;
        // A key's rows are found through its record, so the key is watched.
        let watch = part.watch.ok_or_else(|| error(CRASHED))?;
        part.leader.page(ReadRange { watch, ..call }).await
    }
}

impl Part {
    /// Watches keys. Returns the records of the first ones, and the Region's time.
    async fn records(&mut self, keys: Vec<Bytes>, max_bytes: u64) -> Outcome<(Vec<Record>, u64)> {
        let call = ReadRecords { watch: self.watch, keys: keys.clone(), holder: None };
        let Response::Records(found) = self.leader.ask(Body::ReadRecords(call), max_bytes).await?
        else {
            return Err(garbled());
        };
        self.watch = Some(found.watch);
        Ok((calls::records(keys, found.values, found.legacy_values)?, found.now_ms))
    }
}
