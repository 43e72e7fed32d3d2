//! What a command reads, as the [loader](neokv_raftstore::loader) needs to know it.
//!
//! That is the record of each key. If a record has further rows, the command also gets a **trial
//! run**: its handler runs within a budget, and what it writes and answers is thrown away.
//!
//! Scripts, reads of mode `Blocking` and very long commands would take too long for that, so their
//! rows are [guessed](guess).

mod guess;
mod trial;

use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::{self, UserKey};
use neokv_encoding::metadata::{KeyRecord, PackLimit};
use neokv_encoding::slot::SlotRange;
use neokv_engine::read_pool::Load;
use neokv_engine::{Engine, Read, ReadBudget, RowKeys, Tier};
use neokv_raftstore::loader::{Plan, Run};

use self::trial::Trial;
use super::LogCommand;
use crate::command::declare::keys::keys;
use crate::command::declare::{ReadMode, Role};
use crate::command::{Args, Command, Handler, import};
use crate::keyspace::{Tx, TxSource, View, ViewSource};
use crate::namespace::{in_database, parse_database};

/// What is loaded for a command whose turn it is. It covers the budget of a read.
pub const NOW: ReadBudget = ReadBudget { rows: 8192, bytes: 320 << 10 };

/// The same for a command further down a pipeline. More could be evicted before its turn.
pub const AHEAD: ReadBudget = ReadBudget { rows: 1024, bytes: 32 << 10 };

/// Bytes of each argument that tell commands apart. Longer ones are rarely names.
const HASHED_BYTES: usize = 4 << 10;

/// A command in a stored namespace. Its arguments must fit its arity.
pub type CallRef<'a> = (u32, &'static Command, &'a Args);

/// Adds all commands of a request.
pub fn add_request(plan: &mut Plan<'_>, request: &LogCommand) {
    let statements = match request {
        LogCommand::Client { namespace, command, args } => {
            return add_call(plan, (*namespace, command, args), NOW);
        }
        LogCommand::Purge { namespace, keys } => {
            return plan.add(records(*namespace, keys.iter().map(|it| &it.key)), |_, _| None);
        }
        LogCommand::Restore(_) => return,
        LogCommand::Transaction(transaction) => &transaction.statements[..],
        LogCommand::Blocking { statement, .. } => std::slice::from_ref(&**statement),
    };
    statements.iter().for_each(|it| add_call(plan, (it.namespace, it.command, &it.args), NOW));
}

/// Adds a command that will run later.
pub fn add_call(plan: &mut Plan<'_>, call: CallRef<'_>, budget: ReadBudget) {
    if plan.is_full() || call.1.keys.is_empty() || matches!(call.1.handler, Handler::Session(_)) {
        return;
    }
    if call.1.is_import() {
        plan.add(records(call.0, call.2.get(1).into_iter()), |_, _| None);
        return add_imported(plan, call);
    }
    // A build only scans in order. A trial run would double its work, and save few disk reads.
    if call.1.is(Role::BuildsIndex) {
        return plan.add(records(call.0, call.2.get(1).into_iter()), |_, _| None);
    }
    let call = Call::new(plan, call);
    let records = call.records();
    if plan.should_try(&records) && call.is_in_memory(plan, &records) {
        plan.add_hit();
    } else {
        call.add(plan, records, move |call, engine| _ = call.read(engine, budget, Tier::Disk));
    }
}

/// Adds the commands inside an import.
fn add_imported(plan: &mut Plan<'_>, (namespace, _, args): CallRef<'_>) {
    for inner in import::logged_commands(args).unwrap_or_default() {
        let database = args.get(inner.database).and_then(|word| parse_database(word).ok());
        if let Some((database, words)) = database.zip(args.get(inner.words)) {
            add_call(plan, (in_database(namespace, database), inner.command, words), AHEAD);
        }
    }
}

/// Adds a read that has missed. If it needs more than its records, `finish` runs it.
pub fn add_read(
    plan: &mut Plan<'_>,
    call: CallRef<'_>,
    finish: impl FnOnce(&Args) + Send + 'static,
) {
    let call = Call::new(plan, call);
    let records = call.records();
    call.add(plan, records, |call, _| finish(&call.args));
}

fn records<'a>(namespace: u32, keys: impl Iterator<Item = &'a Bytes>) -> RowKeys {
    let mut rows = RowKeys::default();
    keys.for_each(|key| rows.push(Family::Metadata, |out| key::put_metadata(namespace, key, out)));
    rows
}

fn hash<'a>(namespace: u32, words: impl Iterator<Item = &'a Bytes>) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write_u32(namespace);
    words.for_each(|word| word.get(..HASHED_BYTES).unwrap_or(word).hash(&mut hasher));
    hasher.finish()
}

/// A command on its way to the read pool.
struct Call {
    namespace: u32,
    command: &'static Command,
    args: Vec<Bytes>,
    now_ms: u64,
    level: u32,
}

impl Call {
    fn new(plan: &Plan<'_>, call: CallRef<'_>) -> Call {
        let (namespace, command, args) = call;
        Call { namespace, command, args: args.to_vec(), now_ms: plan.now_ms, level: plan.level }
    }

    fn records(&self) -> RowKeys {
        let mut records = RowKeys::default();
        self.command.records(self.namespace, &self.args, &mut records);
        records
    }

    /// Adds its records, and `run` in case they do not suffice.
    fn add(
        self,
        plan: &mut Plan<'_>,
        records: RowKeys,
        run: impl FnOnce(Call, &Engine) + Send + 'static,
    ) {
        plan.add(records, move |engine, records| {
            (!self.needs_only(engine, records)).then(|| Run {
                key: hash(self.namespace, keys(self.command.keys, &self.args).take(1)),
                command: hash(self.namespace, self.args.iter()),
                load: Load::last(move |engine| run(self, engine)),
            })
        });
    }

    /// Whether this thread finds all its rows, in a short time.
    fn is_in_memory(&self, plan: &mut Plan<'_>, records: &RowKeys) -> bool {
        self.needs_only(plan.engine, records)
            || plan.may_run_trial() && self.read(plan.engine, AHEAD, Tier::Memory)
    }

    /// Whether its records are in memory, and it needs nothing else.
    fn needs_only(&self, engine: &Engine, records: &RowKeys) -> bool {
        records.iter().all(|row| self.suffices(engine, row) == Some(true))
    }

    /// Whether all that the command reads of a key is in memory, judging by its record.
    fn suffices(&self, engine: &Engine, row: &[u8]) -> Option<bool> {
        let cached = engine.cached_read();
        let get =
            |family, row: &[u8]| engine.peek(family, row).or_else(|| cached.get(family, row).ok());
        if let Some(record) = get(Family::Metadata, row)? {
            return Some(!matches!(KeyRecord::decode(&record), Ok(KeyRecord::Parts(_))));
        }
        // An absent key is also looked up in the older format, and a new one is counted.
        let user = UserKey::decode_metadata(row).ok()?;
        if !matches!(self.command.handler, Handler::Read(..)) {
            get(Family::SlotStats, &key::slot_stats(user.slot, user.namespace))?;
        }
        Some(get(Family::Subkey, &user.v1_string())?.is_none())
    }

    /// Reads what the command will, and returns whether the budget and the tier have sufficed. Any
    /// other failure repeats in the command, which reports it.
    fn read(&self, engine: &Engine, budget: ReadBudget, tier: Tier) -> bool {
        let is_short = self.args.iter().map(Bytes::len).sum::<usize>() <= budget.bytes;
        match self.command.handler {
            Handler::Write(handler) if is_short => {
                let mut trial = Trial::new(engine, budget, tier);
                drop(self.tx(&mut trial, budget).run(|tx| handler(tx, &self.args)));
                !trial.is_spent()
            }
            Handler::Read(handler, mode) if is_short && mode != ReadMode::Blocking => {
                let read = engine.read_within(budget, tier);
                drop(handler(&self.view(&read, budget), &self.args));
                !read.is_spent()
            }
            _ => guess::read_keys(self, engine, tier),
        }
    }

    fn tx<'t>(&self, trial: &'t mut Trial<'_>, budget: ReadBudget) -> Tx<'t> {
        let source = TxSource {
            batch: trial,
            now_ms: self.now_ms,
            version: trial::VERSION,
            seed: 0,
            namespace: self.namespace,
            slots: SlotRange::ALL,
            max_bytes: max_bytes(budget),
        };
        let mut tx = Tx::new(source).at_level(self.level).packing(PackLimit::DEFAULT);
        // A write that only the leader runs says there what is logged in its place.
        tx.replacement = self.command.is_leader_only(&self.args).then(Vec::new);
        tx
    }

    fn view<'a>(&self, read: &'a dyn Read, budget: ReadBudget) -> View<'a> {
        let source = ViewSource {
            read,
            now_ms: self.now_ms,
            namespace: self.namespace,
            slots: SlotRange::ALL,
            seed: 0,
            cursors: None,
            max_reply_bytes: max_bytes(budget),
        };
        View::new(source).at_level(self.level)
    }
}

/// What a trial run may write or gather. That counts an overhead for each row.
fn max_bytes(budget: ReadBudget) -> u64 {
    4 * budget.bytes as u64
}
