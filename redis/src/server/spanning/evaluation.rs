//! Running spanning requests on the blocking pool, while their task fetches the rows.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::hlc;
use neokv_encoding::metadata::KeyRecord;
use neokv_engine::ForeignRows;
use neokv_engine::simulation::{self, Place};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::calls::{CRASHED, Failure, Outcome, error};
use super::group::Group;
use super::guess::Guesses;
use super::rows::{Fetch, FetchedRows, Record};
use crate::access::tenants::ReadTurn;
use crate::command::Handler;
use crate::command::declare::ReadMode;
use crate::evaluate::Evaluated;
use crate::machine::LogCommand;
use crate::peers::rpc::{ReadRange, RowPage};
use crate::state::scripts::TIME_LIMIT;

/// The words of a small command, and the bytes of those and of its records.
const SMALL: (usize, usize) = (64, 8 << 10);

/// Maximum runs of a request for the sake of its time. One that derives the names of its keys from
/// the time needs new ones in every run.
const MAX_RUNS: usize = 3;

/// How long a transaction keeps its locks while it waits for a thread. Giving them up costs two
/// more commits, which a queue of short requests must not cause.
const LOCKED_TURN_WAIT: Duration = Duration::from_millis(500);

/// The most of a fetch that counts as run time. The rest is a wait for locks, a disk or a quorum.
const ROUND_TRIP: Duration = Duration::from_millis(2);

const TIME_BEHIND: &str = "TRYAGAIN a script across Regions used its time, and named other \
    existing keys in each of its runs; nothing was changed. Declare them in KEYS";
const TOO_SLOW: &str =
    "ERR a request across Regions exceeded the time limit, and changed nothing; do less at once";

/// The undeclared keys that have joined during one run.
#[derive(Clone, Copy, PartialEq, PartialOrd, Eq, Ord)]
enum LateKeys {
    None,
    AllAbsent,
    SomeStored,
}

impl LateKeys {
    fn of(key: &Bytes, records: &[Record]) -> LateKeys {
        let is_stored = |it: &Record| !(it.value.is_empty() && it.legacy_value.is_empty());
        match records.iter().any(|it| it.key == key && is_stored(it)) {
            true => LateKeys::SomeStored,
            false => LateKeys::AllAbsent,
        }
    }
}

/// What one run has found.
struct Ran {
    evaluated: Evaluated,
    late: LateKeys,
    /// The keys that it has read without their locks. If there is one, its result does not count.
    guessed: Vec<Bytes>,
}

/// Where an evaluation's rows come from. They do not change, or else the attempt fails.
pub(super) trait RowSource {
    /// Whether other requests wait for its keys.
    const LOCKS: bool;

    /// The latest clock of the Regions so far.
    fn clock(&self) -> u64;

    /// The keys that are locked or watched so far.
    fn keys(&self) -> &BTreeSet<Bytes>;

    /// Maximum runs that [guess](super::guess) at undeclared keys. Later ones fetch each key when
    /// they need it.
    fn dry_runs(&self) -> usize {
        0
    }

    /// Locks further keys together, and returns the first records. A read need not.
    async fn lock_all(&mut self, _keys: Vec<Bytes>) -> Outcome<Vec<Record>> {
        Ok(Vec::new())
    }

    /// Whether the effects of writes are needed.
    fn has_journal(&self) -> bool;

    /// The record of a key, and perhaps of others.
    async fn records_from(&mut self, key: Bytes) -> Outcome<Vec<Record>>;

    /// Rows of a key whose record it has given.
    async fn page(&mut self, call: ReadRange) -> Outcome<RowPage>;
}

impl Group {
    /// Runs it, beginning with these records. It takes a `turn` if it needs one and has none.
    ///
    /// A run's time is fixed when it starts. A key that no dry run has found joins later, and may
    /// have been written meanwhile with a later time. So a run that has used its time is repeated,
    /// now with all its keys from the start.
    pub(super) async fn evaluate<'r, S: RowSource>(
        self: &'r Arc<Self>,
        source: &mut S,
        records: Vec<Record>,
        turn: &mut Option<ReadTurn<'r>>,
    ) -> Outcome<Evaluated> {
        self.check_may_run()?;
        if let Some(evaluated) = self.evaluate_here(source, &records) {
            return Ok(evaluated);
        }
        if turn.is_none() {
            *turn = Some(match S::LOCKS {
                true => {
                    timeout(LOCKED_TURN_WAIT, self.turn()).await.or(Err(Failure::NoThread))??
                }
                false => self.turn().await?,
            });
        }
        // Its rows do not change, so all runs share them.
        let rows = Arc::new(FetchedRows::new(records, source.has_journal()));
        let guesses = self.finds_keys() && !simulation::chooses(Place::SmallBudget);
        let mut dry_runs = 0;
        while guesses && dry_runs < source.dry_runs() {
            dry_runs += 1;
            let locked = Some(source.keys().clone());
            let Ran { evaluated, guessed, .. } = self.run_on_thread(source, &rows, locked).await?;
            if guessed.is_empty() {
                return Ok(evaluated);
            }
            drop(evaluated);
            self.check_may_run()?;
            rows.add(self.timed(source.lock_all(guessed)).await?);
        }
        for run in 1..=MAX_RUNS {
            let began_ms = hlc::ms(source.clock());
            let Ran { evaluated, late, .. } = self.run_on_thread(source, &rows, None).await?;
            let is_behind = evaluated.has_read_time && hlc::ms(source.clock()) > began_ms;
            // New names, such as `log:<time>`, never end. An absent key holds no later time.
            let has_repeated = dry_runs + run >= MAX_RUNS;
            let harmless = if has_repeated { LateKeys::AllAbsent } else { LateKeys::None };
            if !is_behind || late <= harmless {
                return Ok(evaluated);
            }
        }
        Err(error(TIME_BEHIND))
    }

    /// Makes one run. With the keys that are `locked`, it guesses at all others.
    async fn run_on_thread(
        self: &Arc<Self>,
        source: &mut impl RowSource,
        rows: &Arc<FetchedRows>,
        locked: Option<BTreeSet<Bytes>>,
    ) -> Outcome<Ran> {
        self.check_may_run()?;
        let (own, rows, clock) = (Arc::clone(self), Arc::clone(rows), source.clock());
        let (sender, fetches) = mpsc::unbounded_channel();
        let run = move || {
            let _connected = rows.connect(sender, clock);
            let Some(locked) = locked else { return Some((own.run(&*rows)?, Vec::new())) };
            let guesses = Guesses::new(&rows, locked, &own.context.engine);
            Some((own.run(&guesses)?, guesses.into_keys()))
        };
        let thread = neokv_raftstore::spawn_blocking(move || simulation::with_stalls(run));
        let (ran, served) = tokio::join!(biased; thread, self.serve(source, fetches));
        let late = served?;
        let (evaluated, guessed) = ran.ok().flatten().ok_or_else(|| error(CRASHED))?;
        Ok(Ran { evaluated, late, guessed })
    }

    /// Runs a small command on short strings without a thread. `None` if it needs one.
    fn evaluate_here(&self, source: &impl RowSource, records: &[Record]) -> Option<Evaluated> {
        let [LogCommand::Client { command, args, .. }] = &self.requests.commands[..] else {
            return None;
        };
        let may_be_slow = command.is_leader_only(args)
            || matches!(command.handler, Handler::Evaluated | Handler::Read(_, ReadMode::Blocking));
        let has_parts =
            |it: &Record| matches!(KeyRecord::decode(&it.value), Ok(KeyRecord::Parts(_)));
        let values = records.iter().flat_map(|it| [&it.value, &it.legacy_value]).chain(args);
        let is_small = args.len() <= SMALL.0 && values.map(Bytes::len).sum::<usize>() <= SMALL.1;
        if may_be_slow || !is_small || records.iter().any(has_parts) {
            return None;
        }
        let rows = FetchedRows::new(records.to_vec(), source.has_journal());
        // Nobody receives, so a fetch fails at once.
        let (sender, _) = mpsc::unbounded_channel();
        let _connected = rows.connect(sender, source.clock());
        self.run(&rows).filter(|_| !rows.has_missed())
    }

    fn run(&self, rows: &dyn ForeignRows) -> Option<Evaluated> {
        let Group { context, requests, notes, .. } = self;
        context.evaluator.run_spanning(&context.engine, rows, requests, notes)
    }

    /// Fetches rows until the evaluation ends. After a failure, its reads fail too.
    async fn serve(
        &self,
        source: &mut impl RowSource,
        mut fetches: mpsc::UnboundedReceiver<Fetch>,
    ) -> Outcome<LateKeys> {
        let quota = self.context.services.tenants().time_limit(self.origin.namespace);
        let (began, before) = (Instant::now(), *self.notes.waited.lock());
        let mut late = LateKeys::None;
        while let Some(fetch) = fetches.recv().await {
            let waited = self.notes.waited.lock().saturating_sub(before);
            // Waits extend only a quota's short limit, so that no run keeps its keys for ever.
            let limit = quota.map_or(TIME_LIMIT, |limit| TIME_LIMIT.min(limit + waited));
            match fetch {
                _ if began.elapsed() >= limit => return Err(error(TOO_SLOW)),
                Fetch::Record(key, reply) => {
                    let known_keys = source.keys().len();
                    let records = self.timed(source.records_from(key.clone())).await?;
                    if source.keys().len() > known_keys {
                        late = late.max(LateKeys::of(&key, &records));
                    }
                    drop(reply.send((records, source.clock())));
                }
                Fetch::Range(call, reply) => drop(reply.send(self.timed(source.page(call)).await?)),
            }
        }
        Ok(late)
    }

    /// Notes how long a fetch has waited.
    async fn timed<T>(&self, fetch: impl Future<Output = T>) -> T {
        let (began, fetched) = (Instant::now(), fetch.await);
        *self.notes.waited.lock() += began.elapsed().saturating_sub(ROUND_TRIP);
        fetched
    }
}
