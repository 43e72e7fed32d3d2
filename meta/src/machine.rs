//! The state machine of the meta servers: a write changes records if others are what its author has
//! seen.
//!
//! ```text
//!   apply       for each write: every expected revision as in the batch?
//!                 no  ─▶ Conflict, nothing changes
//!                 yes ─▶ the new records go into the batch, and into pending
//!   committed   pending goes into the Records in memory, which readers share
//!   loaded      the Records is read from the engine: at a start, and after a snapshot
//! ```
//!
//! It decides nothing. What a cluster needs is decided by the leader, before the log; see
//! [`records`](crate::records).

use std::sync::Arc;

use bytes::Bytes;
use neokv_encoding::DecodeError;
use neokv_encoding::family::Family;
use neokv_encoding::key::slot_bounds;
use neokv_encoding::meta::proto::{Change, Record, Write, WriteRequest};
use neokv_encoding::meta::{Name, Stored};
use neokv_encoding::region::Descriptor;
use neokv_engine::{Batch, Direction, Engine, EngineError, KeyRange, Read};
use neokv_raftstore::{ApplyContext, ApplyError, Outcome, Stamp, StateMachine};
use parking_lot::RwLock;
use prost::Message;

use crate::records::Records;

/// What became of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Written {
    /// It took effect; the revision of the records that it made.
    Done {
        /// The revision.
        revision: u64,
    },
    /// A record is not what the author has seen; nothing changed.
    Conflict {
        /// The record's name.
        name: String,
    },
}

/// Records that change, and what they become.
type Changes = Vec<(Name, Option<Stored>)>;

/// The records, in memory and in the engine.
#[derive(Debug, Default)]
pub struct MetaMachine {
    records: RwLock<Arc<Records>>,
}

impl MetaMachine {
    /// The records as of the last applied entry. What they say may be out of date on a server that
    /// does not lead: ask the [`Registry`](crate::registry::Registry) for a confirmed view.
    pub fn records(&self) -> Arc<Records> {
        Arc::clone(&self.records.read())
    }
}

impl StateMachine for MetaMachine {
    type Command = Write;
    type Reply = Written;
    type Pending = Changes;

    fn weight(&self, write: &Write) -> usize {
        write.encoded_len()
    }

    fn encode(&self, stamp: Stamp, writes: &[Write]) -> Bytes {
        WriteRequest { hlc: stamp.hlc, writes: writes.to_vec() }.encode_to_vec().into()
    }

    fn decode(&self, payload: &Bytes) -> Result<Vec<Write>, ApplyError> {
        Ok(decode(payload)?.writes)
    }

    fn apply(
        &self,
        cx: &mut ApplyContext<'_, Changes>,
        payload: &Bytes,
    ) -> Result<Vec<Outcome<Written>>, ApplyError> {
        let request = decode(payload)?;
        // 0 says that there is no record, so no record has that revision.
        let mut clock = request.hlc.max(cx.clock).max(1);
        let mut outcomes = Vec::with_capacity(request.writes.len());
        for write in request.writes {
            let revision = clock;
            clock = clock.checked_add(1).ok_or_else(|| {
                ApplyError::Undecodable(format!(
                    "the metadata revision counter overflowed at {revision}"
                ))
            })?;
            if !cx.owns(Name::slot()) {
                outcomes.push(Outcome::Misrouted);
                continue;
            }
            let written = apply_write(&mut cx.batch, &mut cx.pending, write, revision)?;
            outcomes.push(Outcome::Reply(written));
        }
        cx.clock = clock;
        Ok(outcomes)
    }

    fn ranges(&self, descriptor: &Descriptor) -> Vec<(Family, KeyRange)> {
        let (start, end) = slot_bounds(descriptor.slots);
        vec![(Family::Metadata, KeyRange::new(start, end))]
    }

    fn committed(&self, _: u64, changes: Changes) {
        let mut records = self.records.write();
        // Readers that hold the state of before keep it.
        let records = Arc::make_mut(&mut records);
        for (name, record) in changes {
            // A write that is based on the old record would pass its check.
            let is_reused = record.as_ref().is_some_and(|it| it.revision == records.revision(name));
            assert!(!is_reused, "record {name} changes and keeps its revision");
            records.set(name, record);
        }
    }

    fn loaded(&self, engine: &Engine, descriptor: &Descriptor) -> Result<(), EngineError> {
        let mut records = Records::default();
        for (family, range) in self.ranges(descriptor) {
            let mut cursor = engine.cursor(family, range, Direction::Forward)?;
            while let Some((key, value)) = cursor.next()? {
                let name = Name::of_key(key).map_err(damaged)?;
                records.set(name, Some(Stored::decode(value).map_err(damaged)?));
            }
        }
        *self.records.write() = Arc::new(records);
        Ok(())
    }

    fn removed(&self, _: u64, _: &[(Family, KeyRange)]) {
        *self.records.write() = Arc::default();
    }
}

/// Carries out one write, or nothing of it.
fn apply_write(
    batch: &mut Batch<'_>,
    pending: &mut Changes,
    write: Write,
    revision: u64,
) -> Result<Written, ApplyError> {
    for expect in write.expects {
        if found(batch, name(&expect.name)?)? != expect.revision {
            return Ok(Written::Conflict { name: expect.name });
        }
    }
    for Change { name: text, record } in write.changes {
        let name = name(&text)?;
        let stored = record.map(|record| stored(&text, record, revision)).transpose()?;
        match &stored {
            Some(stored) => batch.put(Family::Metadata, name.key(), stored.encode()),
            None => batch.delete(Family::Metadata, name.key()),
        }
        pending.push((name, stored));
    }
    Ok(Written::Done { revision })
}

/// A record of an entry. One whose kind this release does not know must not be stored without it.
fn stored(name: &str, record: Record, revision: u64) -> Result<Stored, ApplyError> {
    if record.kind.is_none() {
        return Err(ApplyError::Undecodable(format!("record {name} has an unknown type")));
    }
    Ok(Stored { revision, record })
}

/// The revision of a record, as of the entries before; 0 if there is none.
fn found(batch: &Batch<'_>, name: Name) -> Result<u64, ApplyError> {
    let Some(value) = batch.get(Family::Metadata, &name.key())? else { return Ok(0) };
    Ok(Stored::decode(&value).map_err(undecodable)?.revision)
}

fn name(text: &str) -> Result<Name, ApplyError> {
    text.parse().map_err(undecodable)
}

fn decode(payload: &Bytes) -> Result<WriteRequest, ApplyError> {
    WriteRequest::decode(payload.clone()).map_err(|why| ApplyError::Undecodable(why.to_string()))
}

/// A row of the engine that no entry has written like this.
fn damaged(why: DecodeError) -> EngineError {
    EngineError::Corruption { file: None, detail: format!("invalid meta record: {why}") }
}

fn undecodable(why: DecodeError) -> ApplyError {
    ApplyError::Undecodable(why.to_string())
}
