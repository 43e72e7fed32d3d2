//! The state machine alone: entries are applied to an engine, without Raft.

use std::sync::Arc;

use neokv_encoding::epoch::Epoch;
use neokv_encoding::meta::Name;
use neokv_encoding::meta::proto::{Change, Expect, Ids, Record, Write, record::Kind};
use neokv_encoding::region::{Descriptor, RegionState};
use neokv_encoding::slot::SlotRange;
use neokv_engine::{Durability, Engine, Options};
use neokv_meta::machine::{MetaMachine, Written};
use neokv_raftstore::{ApplyContext, ApplyError, Outcome, Stamp, StateMachine};
use tempfile::TempDir;

struct Replica {
    machine: MetaMachine,
    engine: Engine,
    descriptor: Descriptor,
    clock: u64,
    _dir: TempDir,
}

impl Replica {
    fn new() -> Replica {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        let descriptor = Descriptor {
            id: 1,
            slots: SlotRange::ALL,
            epoch: Epoch::default(),
            peers: Vec::new(),
            state: RegionState::Normal,
        };
        Replica { machine: MetaMachine::default(), engine, descriptor, clock: 0, _dir: dir }
    }

    /// Applies one entry and writes it, as an apply thread does.
    fn apply(&mut self, hlc: u64, writes: &[Write]) -> Result<Vec<Outcome<Written>>, ApplyError> {
        let payload = self.machine.encode(Stamp { hlc, seed: 0 }, writes);
        let descriptor = Arc::new(self.descriptor.clone());
        let mut cx = ApplyContext::new(self.engine.batch(), descriptor, self.clock);
        let before = revisions(&self.machine);
        let outcomes = self.machine.apply(&mut cx, &payload)?;
        assert_eq!(revisions(&self.machine), before, "readers see what is not written yet");
        self.engine.write(cx.batch, Durability::Buffered).unwrap();
        self.clock = cx.clock;
        self.machine.committed(1, cx.pending);
        Ok(outcomes)
    }
}

/// The revisions of the two records that the tests use.
fn revisions(machine: &MetaMachine) -> [u64; 2] {
    [Name::Ids, Name::Time].map(|name| machine.records().revision(name))
}

/// A write that expects these revisions, and puts these records.
fn write(expects: &[(Name, u64)], puts: &[Name]) -> Write {
    let record = Record { kind: Some(Kind::Ids(Ids { next: 7 })) };
    let expect = |&(name, revision): &(Name, u64)| Expect { name: name.to_string(), revision };
    let put = |name: &Name| Change { name: name.to_string(), record: Some(record.clone()) };
    Write { expects: expects.iter().map(expect).collect(), changes: puts.iter().map(put).collect() }
}

fn done(revision: u64) -> Outcome<Written> {
    Outcome::Reply(Written::Done { revision })
}

fn conflict(name: Name) -> Outcome<Written> {
    Outcome::Reply(Written::Conflict { name: name.to_string() })
}

#[test]
fn a_write_takes_effect_whole_or_not_at_all() {
    let mut replica = Replica::new();
    let create = write(&[(Name::Time, 0), (Name::Ids, 0)], &[Name::Ids]);
    let outcomes = replica.apply(10, &[create.clone(), create]).unwrap();
    assert_eq!(outcomes, [done(10), conflict(Name::Ids)], "one record is created twice");

    let both = |revision| write(&[(Name::Ids, revision)], &[Name::Time, Name::Ids]);
    assert_eq!(replica.apply(20, &[both(9)]).unwrap(), [conflict(Name::Ids)], "an old revision");
    assert_eq!(revisions(&replica.machine), [10, 0], "after a conflict");
    assert_eq!(replica.apply(30, &[both(10)]).unwrap(), [done(30)], "the current revision");
    assert_eq!(revisions(&replica.machine), [30, 30], "after a write of two records");
}

#[test]
fn revisions_follow_the_entry_and_never_repeat() {
    let mut replica = Replica::new();
    let (put, refused) = (write(&[], &[Name::Ids]), write(&[(Name::Time, 5)], &[]));
    let mut apply = |hlc, writes: &[&Write]| {
        let writes: Vec<Write> = writes.iter().copied().cloned().collect();
        replica.apply(hlc, &writes).map(|outcomes| (outcomes, replica.clock)).ok()
    };
    assert_eq!(apply(0, &[&put]), Some((vec![done(1)], 2)), "0 is no revision");
    let three = vec![done(50), conflict(Name::Time), done(52)];
    assert_eq!(apply(50, &[&put, &refused, &put]), Some((three, 53)), "one value per write");
    assert_eq!(apply(40, &[&put]), Some((vec![done(53)], 54)), "the leader's clock is behind");
    assert_eq!(apply(u64::MAX, &[&put]), None, "the clock overflows");
}

#[test]
fn a_write_for_another_region_or_release_has_no_effect() {
    let mut replica = Replica::new();
    let mut unknown = write(&[], &[Name::Ids]);
    unknown.changes[0].record = Some(Record { kind: None });
    assert!(matches!(replica.apply(10, &[unknown]), Err(ApplyError::Undecodable(_))));

    replica.descriptor.slots.end = Name::slot();
    assert_eq!(replica.apply(20, &[write(&[], &[Name::Ids])]).unwrap(), [Outcome::Misrouted]);
    assert_eq!((revisions(&replica.machine), replica.clock), ([0, 0], 21));
}

#[test]
fn memory_follows_what_is_written() {
    let mut replica = Replica::new();
    replica.apply(10, &[write(&[], &[Name::Ids, Name::Time])]).unwrap();
    let (held, other) = (replica.machine.records(), MetaMachine::default());
    other.loaded(&replica.engine, &replica.descriptor).unwrap();
    assert_eq!(revisions(&other), [10, 10], "after a start");

    let mut delete = write(&[], &[Name::Ids, Name::Time]);
    delete.changes[0].record = None;
    replica.apply(20, &[delete]).unwrap();
    assert_eq!(revisions(&replica.machine), [0, 20], "after a delete");
    assert_eq!(held.revision(Name::Ids), 10, "a reader's records have changed");
    other.loaded(&replica.engine, &replica.descriptor).unwrap();
    assert_eq!(revisions(&other), [0, 20], "after a snapshot");
}
