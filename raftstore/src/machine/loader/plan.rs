//! What one request loads, and in which order.
//!
//! 1. The **records** of all its keys, each once. Those that need the disk are read side by side.
//! 2. A **run** for each command that turns out to read more. The first run on each key goes ahead
//!    of the others, which mostly need the same blocks. Equal commands share one run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use neokv_encoding::family::Family;
use neokv_engine::read_pool::{Load, Purpose};
use neokv_engine::{Engine, RowKeys, simulation};
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};

/// From this many records on, they are first looked up together in the block cache. Its filters
/// answer for new keys, at a fraction of the cost of a load each.
const MIN_BATCH: usize = 8;
const MAX_BATCH: usize = 256;

/// Maximum records outside the row cache that a request tries on its own thread. In a large store
/// each takes dozens of filters, and the thread's other clients wait meanwhile.
const MAX_TRIED: usize = 16;

/// Maximum commands of a request that run on its own thread to see whether they need a load.
const MAX_TRIALS: usize = 256;

/// Takes the processor time of a run out of a tenant's quota.
pub type Charge = Arc<dyn Fn(Duration) + Send + Sync>;

/// Tells from a command's records whether it reads more. It must not wait for the disk.
type Check = Box<dyn FnOnce(&Engine) -> Option<Run> + Send>;

/// The load of what a command reads besides its records.
pub struct Run {
    /// A hash of its first key.
    pub key: u64,
    /// A hash of the whole command.
    pub command: u64,
    /// What it does.
    pub load: Load,
}

struct Record {
    key: Vec<u8>,
    /// See [`Load::is_first`].
    is_first: bool,
}

/// The loads of one request.
pub struct Plan<'a> {
    /// The engine, to see what is in memory.
    pub engine: &'a Engine,
    /// About the time at which the commands will run, in milliseconds since 1970.
    pub now_ms: u64,
    /// The format level at which they will run.
    pub level: u32,
    /// Whether a load would wait so long that a command should first be tried in memory.
    pub tries_memory: bool,
    tried: usize,
    trials: usize,
    records: Vec<Record>,
    checks: Vec<Check>,
    /// Of the commands whose records are in memory.
    runs: Vec<Run>,
    commands: usize,
}

impl<'a> Plan<'a> {
    /// Maximum records and runs. Of many more, the first rows would be evicted too early.
    pub(crate) const MAX: usize = 4096;

    /// An empty plan.
    pub fn new(engine: &'a Engine, now_ms: u64, level: u32) -> Plan<'a> {
        Plan {
            engine,
            now_ms,
            level,
            tries_memory: false,
            tried: 0,
            trials: 0,
            records: Vec::new(),
            checks: Vec::new(),
            runs: Vec::new(),
            commands: 0,
        }
    }

    /// Whether it ignores further commands.
    pub fn is_full(&self) -> bool {
        self.records.len() + self.runs.len() >= Self::MAX
    }

    /// Whether to try a command with these records in memory. That spares the request its wait for
    /// the pool, so it is of no use once another command needs a load.
    pub fn should_try(&mut self, records: &RowKeys) -> bool {
        self.tries_memory &= self.records.is_empty() && self.runs.is_empty();
        if self.tries_memory {
            let is_missing = |key: &&[u8]| self.engine.peek(Family::Metadata, key).is_none();
            self.tried += records.iter().filter(is_missing).take(MAX_TRIED + 1).count();
            self.tries_memory = self.tried <= MAX_TRIED;
        }
        self.tries_memory
    }

    /// Counts a command that is about to run on this thread. False if too many have.
    pub fn may_run_trial(&mut self) -> bool {
        self.trials += 1;
        self.trials <= MAX_TRIALS
    }

    /// Adds a command that needs no load.
    pub fn add_hit(&mut self) {
        self.commands += 1;
    }

    /// Adds a command: its rows of family `metadata`, and a check that is called once those are in
    /// memory. The check must not wait for the disk.
    pub fn add(
        &mut self,
        records: RowKeys,
        check: impl FnOnce(&Engine, &RowKeys) -> Option<Run> + Send + 'static,
    ) {
        if self.is_full() {
            return;
        }
        self.commands += 1;
        let before = self.records.len();
        let missing =
            records.iter().filter(|key| self.engine.peek(Family::Metadata, key).is_none());
        let missing = missing.take(Self::MAX - before).enumerate();
        self.records.extend(missing.map(|(at, key)| Record { key: key.into(), is_first: at == 0 }));
        if self.records.len() > before {
            self.checks.push(Box::new(move |engine| check(engine, &records)));
        } else if let Some(mut run) = check(self.engine, &records) {
            run.load.is_first = true;
            self.runs.push(run);
        }
    }

    /// Adds a command that reads all its rows in this load.
    pub fn add_load(&mut self, load: Load) {
        self.commands += 1;
        // A number that no hash is likely to equal keeps it apart from the other runs.
        let number = self.commands as u64;
        self.runs.push(Run { key: number, command: number, load });
    }

    /// The loads that can begin at once. The others follow from them.
    pub fn into_loads(self, purpose: Purpose, charge: Option<Charge>) -> Vec<Load> {
        let Plan { engine, mut records, checks, runs, commands, .. } = self;
        records.sort_by(|one, other| one.key.cmp(&other.key));
        records.dedup_by(|next, one| next.key == one.key);
        let mut loads = in_order(runs, charge.as_ref());
        if purpose != Purpose::Miss {
            // The pool counts the other commands when it runs their loads.
            let counted = loads.len() + records.iter().filter(|it| it.is_first).count();
            engine.count_hits((commands - counted) as u64);
        }
        let second = Arc::new(SecondStep { checks: Mutex::new(checks), charge });
        // After one read has missed, those that follow probably need the disk too.
        while purpose != Purpose::Miss && records.len() >= MIN_BATCH {
            let batch = records.split_off(records.len().saturating_sub(MAX_BATCH));
            loads.push(Arc::clone(&second).after_batch(batch));
        }
        loads.extend(records.into_iter().map(|it| Arc::clone(&second).after_record(it)));
        loads
    }
}

/// The runs that wait for records. Each load of records holds it, and the last one starts them.
struct SecondStep {
    checks: Mutex<Vec<Check>>,
    charge: Option<Charge>,
}

impl SecondStep {
    fn after_record(self: Arc<Self>, Record { key, is_first }: Record) -> Load {
        let mut load = Load::new(move |engine| {
            // A failure repeats in the command, which reports it.
            drop(engine.get(Family::Metadata, &key));
            self.release(engine)
        });
        load.is_first = is_first;
        load
    }

    fn after_batch(self: Arc<Self>, records: Vec<Record>) -> Load {
        Load::new(move |engine| {
            let mut keys = RowKeys::default();
            records.iter().for_each(|it| keys.push(Family::Metadata, |out| out.extend(&it.key)));
            engine.fetch_cached(&keys);
            let is_found = |it: &Record| engine.peek(Family::Metadata, &it.key).is_some();
            let (found, missing): (Vec<_>, Vec<_>) = records.into_iter().partition(is_found);
            engine.count_hits(found.iter().filter(|it| it.is_first).count() as u64);
            let missing = missing.into_iter().map(|it| Arc::clone(&self).after_record(it));
            let mut loads = Vec::from_iter(missing);
            loads.extend(self.release(engine));
            loads
        })
    }

    fn release(self: Arc<Self>, engine: &Engine) -> Vec<Load> {
        let Some(SecondStep { checks, charge }) = Arc::into_inner(self) else { return Vec::new() };
        in_order(checks.into_inner().into_iter().filter_map(|check| check(engine)), charge.as_ref())
    }
}

/// One load for each key: its first run, from which its other runs follow.
fn in_order(runs: impl IntoIterator<Item = Run>, charge: Option<&Charge>) -> Vec<Load> {
    let (mut seen, mut firsts) = (BTreeSet::new(), Vec::new());
    let mut others = BTreeMap::<u64, Vec<Load>>::new();
    for Run { key, mut load, .. } in runs.into_iter().filter(|run| seen.insert(run.command)) {
        match others.get_mut(&key) {
            Some(others) => {
                // The first run on the key stands for them in the counts.
                load.is_first = false;
                others.push(charged(load, charge.cloned(), Vec::new()));
            }
            None => {
                firsts.push((key, load));
                others.insert(key, Vec::new());
            }
        }
    }
    let chain = |(key, load): (u64, Load)| {
        charged(load, charge.cloned(), others.remove(&key).unwrap_or_default())
    };
    firsts.into_iter().map(chain).collect()
}

/// A run that is followed by `next`. It is charged its processor time, and that of its loads.
fn charged(load: Load, charge: Option<Charge>, mut next: Vec<Load>) -> Load {
    let used = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    let is_first = load.is_first;
    let mut charged_load = Load::new(move |engine| {
        let meter = charge.filter(|_| !simulation::is_active()).map(|charge| (charge, used()));
        let mut loads = load.run(engine);
        if let Some((charge, before)) = meter {
            charge(used().saturating_sub(before));
            let also = |load| charged(load, Some(Arc::clone(&charge)), Vec::new());
            loads = loads.into_iter().map(also).collect();
        }
        loads.append(&mut next);
        loads
    });
    charged_load.is_first = is_first;
    charged_load
}
