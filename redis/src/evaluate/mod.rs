//! What the leader evaluates before it proposes: scripts, transactions that read or are watched,
//! blocking commands, JSON writes, writes with [`joined`] reads or messages, every write to a key
//! that a client watches or waits for, and all writes while keyspace notifications are on. In a
//! cluster the next few entries are evaluated too, so that scripts overlap with them. Scripts and
//! transactions that only read run on a snapshot.
//!
//! ```text
//! queued    EVAL …          RPUSH q a    EXEC (watched)    BLPOP r 0
//! run       GET · INCR n    RPUSH q a    nil: n changed    nothing: parked
//!                           BLPOP q 0, for the first waiter of q
//! entry     INCR n · RPUSH q a · BLPOP q 0
//! ```
//!
//! The log holds only the writes that had an effect, so Lua never runs in apply. Replies, messages
//! and the elements for waiters are released when the entry is applied.
//! [`neokv_raftstore::Evaluator`] has the protocol, and [`Draft`](crate::machine::Draft) runs the
//! commands.

pub(crate) mod contention;
mod events;
mod fenced;
pub(crate) mod groups;
mod interests;
pub(crate) mod joined;
mod observe;
mod overtaken;
mod quota;
mod read_watches;
mod report;
mod run;
mod script;
mod snapshot;
mod spanning;
pub(crate) mod touched;
mod transaction;
mod waiters;
mod watches;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use neokv_encoding::metadata::PackLimit;
use neokv_engine::Unapplied;
use neokv_raftstore::Attachments;
use neokv_raftstore::{Evaluation, EvaluationContext, Evaluator, Overtaking, Projection};
use neokv_resp::Reply;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use self::contention::Contention;
use self::fenced::Fenced;
pub use self::interests::Interests;
use self::interests::tenure;
pub(crate) use self::read_watches::ReadWatch;
use self::read_watches::ReadWatches;
pub(crate) use self::report::Report;
use self::run::Run;
pub(crate) use self::snapshot::{has_script, is_read_only};
pub(crate) use self::spanning::{Evaluated, RunNotes};
use self::touched::Touched;
pub use self::waiters::{End, Waiter};
use crate::command::declare::Role;
use crate::keyspace::cursor_table::CursorTable;
use crate::machine::{Bounds, LogCommand, RedisMachine, Statement};
use crate::process::budget::{Shares, Slots};
use crate::process::disk::DiskGuard;
use crate::process::identity;
use crate::state::host::Host;
use crate::state::index_queue::IndexQueue;
use crate::state::scripts::slot_count;
use crate::state::services::Services;

/// What a write is told that times out behind an evaluation.
const BEHIND_SCRIPT: &str = "a long script is holding up its writes; retry, or send SCRIPT KILL";
const BEHIND_TRANSACTION: &str = "a long transaction is holding up its writes";

/// The evaluator of all Regions of a store.
pub struct RedisEvaluator {
    services: Arc<Services>,
    disk: Arc<DiskGuard>,
    bounds: Bounds,
    pack_limit: PackLimit,
    /// For SCAN and its relatives inside transactions and scripts.
    cursors: CursorTable,
    interests: Interests,
    /// The blocking commands that are submitted, by id.
    waiters: Mutex<HashMap<u64, Arc<Waiter>>>,
    /// The last id of a waiter or a watch.
    last_id: AtomicU64,
    /// For transactions and JSON writes. Each may use as much memory as an entry in apply.
    transactions: Slots,
    index_queue: IndexQueue,
    /// For scripts on snapshots or across Regions. They leave the memory of one to the leaders.
    pub(crate) read_only_scripts: Semaphore,
    /// For spanning requests without a script. Their threads mostly wait for other stores.
    pub(crate) spanning_reads: Semaphore,
    /// For those of them that take a round trip per element: SORT with patterns.
    pub(crate) spanning_sorts: Semaphore,
    read_watches: ReadWatches,
    pub(crate) contention: Contention,
    pub(crate) touched: Touched,
    /// The node, for INFO in scripts. It is set when the node begins to serve.
    pub(crate) host: OnceLock<Weak<dyn Host>>,
}

/// A waiter that the evaluator knows, until this is dropped.
pub struct Registered<'e> {
    evaluator: &'e RedisEvaluator,
    waiter: Arc<Waiter>,
}

impl RedisEvaluator {
    /// An evaluator whose entries keep to these bounds.
    pub fn new(services: Arc<Services>, disk: Arc<DiskGuard>, bounds: Bounds) -> RedisEvaluator {
        let limits = (bounds, PackLimit::DEFAULT);
        RedisEvaluator::with_shares(services, disk, limits, &Shares::default(), usize::MAX)
    }

    /// The same, within these shares. It evaluates the transactions of `at_once` Regions at a time.
    pub(crate) fn with_shares(
        services: Arc<Services>,
        disk: Arc<DiskGuard>,
        (bounds, pack_limit): (Bounds, PackLimit),
        shares: &Shares,
        at_once: usize,
    ) -> RedisEvaluator {
        let (interests, waiters) = (Interests::new(shares), Mutex::default());
        let transactions = Slots::new(at_once);
        // A token of another store, or of an earlier run, must not be valid here. It fits a reply.
        let last_id = AtomicU64::new(identity::random() >> 2);
        let cursors = CursorTable::new();
        let threads = shares.blocking_reads.clamp(1, Semaphore::MAX_PERMITS);
        RedisEvaluator {
            host: OnceLock::new(),
            services,
            disk,
            bounds,
            pack_limit,
            cursors,
            interests,
            waiters,
            last_id,
            transactions,
            index_queue: IndexQueue::default(),
            read_only_scripts: Semaphore::new((slot_count(shares) - 1).max(1)),
            spanning_reads: Semaphore::new(threads),
            spanning_sorts: Semaphore::new(threads),
            read_watches: ReadWatches::default(),
            contention: Contention::default(),
            touched: Touched::default(),
        }
    }

    /// The keys that clients watch or wait for.
    pub fn interests(&self) -> &Interests {
        &self.interests
    }

    /// The sorted sets for which scripts, transactions and plain reads need a rank index.
    pub(crate) fn index_queue(&self) -> &IndexQueue {
        &self.index_queue
    }

    /// Makes a blocking command known before it is submitted. Waiters are served in the order in
    /// which they `arrived`. One that never `takes` is only told that there is data.
    pub fn register(&self, statement: Statement, arrived: u64, takes: bool) -> Registered<'_> {
        self.register_attempt(statement, arrived, takes, false)
    }

    /// Like [`RedisEvaluator::register`]. A command that `is_resumed` has been parked before.
    pub(crate) fn register_attempt(
        &self,
        statement: Statement,
        arrived: u64,
        takes: bool,
        is_resumed: bool,
    ) -> Registered<'_> {
        let waiter = Arc::new(Waiter::new(self.next_id(), statement, arrived, takes, is_resumed));
        self.waiters.lock().insert(waiter.id, Arc::clone(&waiter));
        Registered { evaluator: self, waiter }
    }

    /// A number that no earlier call has returned, in this run or probably in any other.
    pub(crate) fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed) + 1
    }
}

impl Evaluator<RedisMachine> for RedisEvaluator {
    fn is_needed(&self, region: u64, commands: &[LogCommand]) -> bool {
        // No client is served during a restore, so nobody watches these rows.
        if let [LogCommand::Restore(_)] = commands {
            return false;
        }
        if Fenced::now(&self.services).concerns(commands) {
            return true;
        }
        // A flush cannot be evaluated, but what it changes is known.
        if let [LogCommand::Client { namespace, command, .. }] = commands
            && command.is_alone()
        {
            if command.is(Role::KeepsJournal) {
                return false;
            }
            let databases = &self.services.databases;
            self.interests.flush(region, |other| match command.is(Role::AllDatabases) {
                true => databases.owner(other) == databases.owner(*namespace),
                false => other == *namespace,
            });
            return false;
        }
        let tenants = self.services.tenants();
        commands.iter().any(|it| it.needs_evaluation() || spanning::is_step(it))
            || self.contention.concerns(commands)
            || tenants.has_quotas() && commands.iter().any(|it| quota::needs_meter(tenants, it))
            || self.services.notifies()
            || self.interests.concern(region, commands)
    }

    fn evaluate(&self, cx: &EvaluationContext, commands: &[LogCommand]) -> Evaluation<Reply> {
        self.interests.begin(cx.descriptor.id, tenure(cx));
        Run::new(self, cx, Unapplied::default(), &Attachments::default()).evaluate(commands).0
    }

    fn evaluate_after(
        &self,
        cx: &EvaluationContext,
        earlier: Unapplied,
        overtaking: &Overtaking,
        commands: &[LogCommand],
        requesters: &Attachments,
    ) -> (Evaluation<Reply>, Option<Projection>) {
        let runs_script = commands.iter().any(has_script);
        let runs_transaction = commands.iter().any(|it| matches!(it, LogCommand::Transaction(_)));
        let mut calls = commands.iter().flat_map(LogCommand::calls);
        let needs_memory = runs_transaction || calls.any(|(it, args)| it.is_leader_only(args));
        // Scripts may run for long, so they have slots of their own.
        let _slot = (needs_memory && !runs_script).then(|| self.transactions.take(Duration::MAX));
        self.interests.begin(cx.descriptor.id, tenure(cx));
        let run = Run::new(self, cx, earlier, requesters);
        match (runs_script, runs_transaction) {
            (true, _) => run.evaluate_overtaken((overtaking, BEHIND_SCRIPT), commands),
            (_, true) => run.evaluate_overtaken((overtaking, BEHIND_TRANSACTION), commands),
            _ => run.evaluate(commands),
        }
    }
}

impl Registered<'_> {
    /// The waiter.
    pub fn waiter(&self) -> &Waiter {
        &self.waiter
    }
}

impl Drop for Registered<'_> {
    fn drop(&mut self) {
        let Registered { evaluator, waiter } = self;
        waiter.cancel();
        evaluator.waiters.lock().remove(&waiter.id);
        let state = waiter.lock();
        if let Some(region) = state.parked_in {
            evaluator.interests.unpark(region, waiter, &state.args);
        }
    }
}
