//! A test of a [`StateMachine`], for those who write one.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::hlc;
use neokv_encoding::region::Descriptor;
use neokv_encoding::slot::{SLOTS, SlotRange};
use neokv_engine::{Durability, Engine, EngineError, KeyRange, Options, Read};
use tempfile::TempDir;

use crate::machine::{ApplyContext, ApplyError, Outcome, Stamp, StateMachine};

/// The time of the first entry.
const START_MS: u64 = 1_700_000_000_000;

/// The most commands that share an entry.
const MAX_COMMANDS: usize = 3;

/// The most entries that share a batch on the follower.
const MAX_ENTRIES: usize = 7;

/// What [`check_machine`] has found.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CheckError {
    /// The machine breaks a law. The text says which, and what to do.
    #[error("{0}")]
    Broken(String),
    /// The machine has failed to decode or apply an entry.
    #[error(transparent)]
    Apply(#[from] ApplyError),
    /// A temporary engine has failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// A temporary directory cannot be made.
    #[error("failed to make a temporary directory: {0}")]
    Io(#[from] std::io::Error),
}

type Result<T> = std::result::Result<T, CheckError>;
type Rows = BTreeMap<(Family, Vec<u8>), Vec<u8>>;

/// Runs commands on several replicas, each with a new machine and a temporary engine, and checks:
///
/// * **Encoding.** `decode` gives back what `encode` has got.
/// * **Determinism.** Two replicas give the same replies, and have the same rows, although
///   only one of them applies several entries in a batch.
/// * **Snapshots.** So does one that joins half-way, and gets only the rows in `ranges`.
/// * **Splits.** A Region writes only within its `ranges`, and these overlap no neighbour's.
///
/// It finds only what the commands reach. So pass every kind, on keys in many slots, and let later
/// ones read what earlier ones have written. It blocks for a fraction of a second. It does
/// not judge replies, and misses a look at the wall clock that changes no result.
///
/// ```ignore
/// #[test]
/// fn the_counters_keep_the_laws() {
///     let commands = (0..100).map(|number| format!("counter {}", number % 10));
///     neokv_raftstore::check_machine(|| Counters, commands.collect()).unwrap();
/// }
/// ```
///
/// # Errors
/// The first law that is broken.
pub fn check_machine<M>(new_machine: impl Fn() -> M, commands: Vec<M::Command>) -> Result<()>
where
    M: StateMachine<Reply: PartialEq + Debug>,
{
    ensure(commands.len() >= 2, || "pass at least two commands".into())?;
    let entries = encode(&new_machine(), commands)?;
    let (before, after) = entries.split_at(entries.len() / 2);

    let mut leader = Replica::new(new_machine(), SlotRange::ALL, &Rows::new())?;
    let mut replies = leader.apply(before)?;
    let mut joined = Replica::new(new_machine(), SlotRange::ALL, &leader.rows()?)?;
    joined.clock = leader.clock;
    let later_replies = leader.apply(after)?;

    // A machine that reads the wall clock must see another time.
    std::thread::sleep(Duration::from_millis(2));
    let mut follower = Replica::new(new_machine(), SlotRange::ALL, &Rows::new())?;
    follower.entries_per_batch = MAX_ENTRIES;
    let first_later = replies.len();
    replies.extend(later_replies);
    let advice = "apply must use no clock, random number, order of a HashMap or `committed` memory";
    compare(&replies, &follower.apply(&entries)?, "two replicas", advice)?;
    compare(&leader.state()?, &follower.state()?, "two replicas", advice)?;

    let advice = "keep all state in rows, or rebuild it from them in `loaded`";
    let later_replies = replies.split_at(first_later).1;
    compare(later_replies, &joined.apply(after)?, "a replica and its snapshot", advice)?;
    compare(&leader.state()?, &joined.state()?, "a replica and its snapshot", advice)?;

    check_split(&new_machine, &entries)
}

/// Packs the commands into entries of several sizes.
fn encode<M: StateMachine>(machine: &M, commands: Vec<M::Command>) -> Result<Vec<Bytes>> {
    let mut commands = commands.into_iter().peekable();
    let mut entries = Vec::new();
    while let Some(first) = commands.next() {
        let others = if machine.alone(&first) { 0 } else { entries.len() % MAX_COMMANDS };
        let sharing = std::iter::from_fn(|| commands.next_if(|it| !machine.alone(it)));
        let shared = Vec::from_iter([first].into_iter().chain(sharing.take(others)));
        let number = entries.len() as u64;
        let stamp = Stamp { hlc: hlc::from_ms(START_MS + number), seed: number };
        let entry = machine.encode(stamp, &shared);
        let decoded = machine.decode(&entry)?;
        let is_inverse = decoded.len() == shared.len() && machine.encode(stamp, &decoded) == entry;
        ensure(is_inverse, || format!("`decode` does not give back entry {number}"))?;
        entries.push(entry);
    }
    Ok(entries)
}

/// Gives all entries to both halves of the slots, as if they had been proposed before a split.
fn check_split<M: StateMachine>(new_machine: &impl Fn() -> M, entries: &[Bytes]) -> Result<()> {
    let left = SlotRange { start: 0, end: SLOTS / 2 };
    let right = SlotRange { start: SLOTS / 2, end: SLOTS };
    let mut left = Replica::new(new_machine(), left, &Rows::new())?;
    let mut right = Replica::new(new_machine(), right, &Rows::new())?;
    for (family, range) in left.ranges() {
        let overlaps = |(of, other): &(Family, KeyRange)| {
            *of == family && (range.contains(&other.start) || other.contains(&range.start))
        };
        ensure(!right.ranges().iter().any(overlaps), || {
            format!("the ranges of two Regions overlap in {family}; begin each key with its slot")
        })?;
    }
    for half in [&mut left, &mut right] {
        half.apply(entries)?;
        half.rows()?;
    }
    Ok(())
}

/// A replica without a log.
struct Replica<M> {
    machine: M,
    descriptor: Arc<Descriptor>,
    clock: u64,
    entries_per_batch: usize,
    // Dropped in this order.
    engine: Engine,
    _dir: TempDir,
}

impl<M: StateMachine> Replica<M> {
    /// One that begins with these rows.
    fn new(machine: M, slots: SlotRange, rows: &Rows) -> Result<Replica<M>> {
        let dir = tempfile::tempdir()?;
        let engine = Engine::open(dir.path(), &Options::default())?;
        let mut batch = engine.log_batch();
        rows.iter().for_each(|((family, key), value)| batch.put(*family, key, value));
        engine.write_log(batch, Durability::Buffered)?;
        let descriptor = Arc::new(Descriptor { slots, ..Descriptor::first(&[1]) });
        machine.loaded(&engine, &descriptor)?;
        Ok(Replica { machine, descriptor, clock: 0, entries_per_batch: 1, engine, _dir: dir })
    }

    fn apply(&mut self, entries: &[Bytes]) -> Result<Vec<Outcome<M::Reply>>> {
        let mut replies = Vec::new();
        let mut applied = 0;
        while applied < entries.len() {
            let descriptor = Arc::clone(&self.descriptor);
            let mut cx = ApplyContext::new(self.engine.batch(), descriptor, self.clock);
            for entry in entries.iter().skip(applied).take(self.entries_per_batch) {
                let outcomes = match self.machine.apply(&mut cx, entry) {
                    Err(ApplyError::NeedsFreshBatch) if !cx.fresh => break,
                    outcomes => outcomes?,
                };
                let commands = self.machine.decode(entry)?.len();
                ensure((1..=commands).contains(&outcomes.len()), || {
                    format!("`apply` returns {} outcomes for {commands} commands", outcomes.len())
                })?;
                replies.extend(outcomes);
                applied += 1;
                cx.fresh = false;
                if cx.is_sealed() {
                    break;
                }
            }
            self.engine.write_behind(vec![cx.batch])?;
            self.machine.committed(self.descriptor.id, cx.pending);
            self.clock = cx.clock;
        }
        Ok(replies)
    }

    fn ranges(&self) -> Vec<(Family, KeyRange)> {
        self.machine.ranges(&self.descriptor)
    }

    /// All its rows. Each must be in one of its ranges.
    fn rows(&self) -> Result<Rows> {
        let ranges = self.ranges();
        let mut rows = Rows::new();
        for family in Family::ALL {
            for row in self.engine.range(family, KeyRange::all())? {
                let (key, value) = row?;
                ensure(ranges.iter().any(|it| it.0 == family && it.1.contains(&key)), || {
                    let SlotRange { start, end } = self.descriptor.slots;
                    format!(
                        "a Region with the slots {start}..{end} has written the key \"{}\" of \
                         {family}, which is outside its `ranges`; extend those, or answer \
                         `Misrouted` unless it `owns` the slot",
                        key.escape_ascii()
                    )
                })?;
                rows.insert((family, key), value);
            }
        }
        Ok(rows)
    }

    /// Its clock and rows, as lines to compare.
    fn state(&self) -> Result<Vec<String>> {
        let rows = self.rows()?.into_iter().map(|((family, key), value)| {
            format!("{family} {} = {}", key.escape_ascii(), value.escape_ascii())
        });
        Ok([format!("clock {}", self.clock)].into_iter().chain(rows).collect())
    }
}

fn compare<T: PartialEq + Debug>(one: &[T], other: &[T], who: &str, advice: &str) -> Result<()> {
    ensure(one == other, || {
        let at = one.iter().zip(other).take_while(|(left, right)| left == right).count();
        format!("{who} differ: {:?} against {:?}; {advice}", one.get(at), other.get(at))
    })
}

fn ensure(holds: bool, problem: impl FnOnce() -> String) -> Result<()> {
    if holds { Ok(()) } else { Err(CheckError::Broken(problem())) }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU8, Ordering};

    use super::*;

    #[derive(Clone, Copy, PartialEq)]
    enum Fault {
        None,
        Decode,
        Chance,
        Memory,
        Unowned,
        Overlap,
        NoOutcome,
    }

    /// Counts the commands for each of 64 groups of slots.
    struct Counts(Fault, AtomicU8);

    impl StateMachine for Counts {
        type Command = u8;
        type Reply = u8;
        type Pending = ();

        fn encode(&self, _: Stamp, commands: &[u8]) -> Bytes {
            Bytes::copy_from_slice(commands)
        }

        fn decode(&self, entry: &Bytes) -> std::result::Result<Vec<u8>, ApplyError> {
            Ok(entry.iter().map(|it| it + u8::from(self.0 == Fault::Decode)).collect())
        }

        fn apply(
            &self,
            cx: &mut ApplyContext<'_>,
            entry: &Bytes,
        ) -> std::result::Result<Vec<Outcome<u8>>, ApplyError> {
            let mut outcomes = Vec::new();
            for &group in entry.iter().filter(|_| self.0 != Fault::NoOutcome) {
                if !cx.owns(u16::from(group) << 8) && self.0 != Fault::Unowned {
                    outcomes.push(Outcome::Misrouted);
                    continue;
                }
                let count = match self.0 {
                    Fault::Chance => fastrand::u8(..),
                    Fault::Memory => self.1.fetch_add(1, Ordering::Relaxed),
                    _ => cx.batch.get(Family::Metadata, &[group, 0])?.map_or(1, |it| it[0] + 1),
                };
                cx.batch.put(Family::Metadata, [group, 0], [count]);
                outcomes.push(Outcome::Reply(count));
                // A follower would go on counting, if the next entry shared this batch.
                if count == 2 {
                    cx.batch.delete_range(Family::Metadata, [group, 0], [group, 1]);
                }
            }
            Ok(outcomes)
        }

        fn ranges(&self, descriptor: &Descriptor) -> Vec<(Family, KeyRange)> {
            let slots = if self.0 == Fault::Overlap { SlotRange::ALL } else { descriptor.slots };
            vec![(Family::Metadata, KeyRange::of_slots(slots))]
        }
    }

    #[test]
    fn each_broken_law_is_named() {
        let check = |fault| {
            let commands = (0..64).chain((0..64).flat_map(|group| [group; 4])).collect();
            check_machine(|| Counts(fault, AtomicU8::new(0)), commands)
        };
        check(Fault::None).unwrap();
        for (fault, text) in [
            (Fault::Decode, "does not give back entry 0"),
            (Fault::Chance, "two replicas differ"),
            (Fault::Memory, "a replica and its snapshot differ"),
            (Fault::Unowned, "slots 0..8192 has written"),
            (Fault::Overlap, "overlap in metadata"),
            (Fault::NoOutcome, "0 outcomes for 1 commands"),
        ] {
            let error = check(fault).unwrap_err().to_string();
            assert!(error.contains(text), "{error}");
        }
    }
}
