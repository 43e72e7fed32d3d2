//! What a command reads, as the [loader](neokv_raftstore::loader) needs to know it.
//!
//! That is the record of each key, and then the rows that the command's rule names. No handler runs
//! for it, except that of a read which has missed, and that gives the reply.
//!
//! Scripts and reads of mode `Blocking` have no rule. Of their keys, small collections are loaded
//! whole, and of large ones the elements that an argument names.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::{self, UserKey};
use neokv_encoding::metadata::KeyRecord;
use neokv_encoding::slot::{SlotRange, slot_of};
use neokv_engine::read_pool::Load;
use neokv_engine::{DryRead, Engine, KeyRange, Read, ReadBudget, RowKeys};
use neokv_raftstore::loader::{Plan, Run};

use super::LogCommand;
use crate::command::declare::keys::keys;
use crate::command::declare::reads::SMALL;
use crate::command::declare::{KeyFlag, ReadMode, ReadRule, Reads};
use crate::command::{Args, Command, Handler, args, import};
use crate::error::CommandError;
use crate::keyspace::{View, ViewSource};
use crate::namespace::{in_database, parse_database};

/// What is loaded for a key of a command whose turn it is. It covers the budget of a read.
pub const NOW: ReadBudget = ReadBudget { rows: 8192, bytes: 320 << 10 };

/// The same for a command further down a pipeline. More could be evicted before its turn.
pub const AHEAD: ReadBudget = ReadBudget { rows: 1024, bytes: 32 << 10 };

/// Maximum arguments that are tried as the names of elements. Bloom filters reject the others.
const MAX_GUESSES: usize = 16;

/// Limits the keys of one command whose elements are loaded. A rule may scan all words for each.
const MAX_KEYS_TIMES_WORDS: usize = 1 << 14;

/// The keys after this many get the budget [`AHEAD`].
const FULL_BUDGET_KEYS: usize = 4;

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
    let call = Call::new(plan, call, budget);
    let records = call.records();
    if plan.should_try(&records) && call.is_in_memory(plan.engine) {
        plan.add_hit();
    } else {
        call.add(plan, (records, false), Call::load);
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
    finish: impl FnOnce(&Args) -> Vec<Load> + Send + 'static,
) {
    let call = Call::new(plan, call, NOW);
    let records = call.records();
    // Even HLEN reads rows, if fields have expired.
    call.add(plan, (records, true), |call, _| finish(&call.args));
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
    budget: ReadBudget,
}

impl Call {
    fn new(plan: &Plan<'_>, (namespace, command, args): CallRef<'_>, budget: ReadBudget) -> Call {
        let (args, now_ms, level) = (args.to_vec(), plan.now_ms, plan.level);
        Call { namespace, command, args, now_ms, level, budget }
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
        (records, has_missed): (RowKeys, bool),
        run: impl FnOnce(Call, &Engine) -> Vec<Load> + Send + 'static,
    ) {
        plan.add(records, move |engine, records| {
            let reads_rows =
                has_missed || self.guesses() || self.keys().any(|it| self.rule(it.1).is_some());
            let suffices = |row| self.suffices(engine, row, reads_rows) == Some(true);
            let suffice = records.iter().all(suffices);
            (!suffice).then(|| Run {
                key: hash(self.namespace, keys(self.command.keys, &self.args).take(1)),
                command: hash(self.namespace, self.args.iter()),
                load: Load::new(move |engine| run(self, engine)),
            })
        });
    }

    /// Whether all that the command reads of a key is in memory, judging by its record.
    fn suffices(&self, engine: &Engine, row: &[u8], reads_rows: bool) -> Option<bool> {
        let cached = engine.cached_read();
        let get =
            |family, row: &[u8]| engine.peek(family, row).or_else(|| cached.get(family, row).ok());
        if let Some(record) = get(Family::Metadata, row)? {
            let has_rows = || matches!(KeyRecord::decode(&record), Ok(KeyRecord::Parts(_)));
            return Some(!reads_rows || !has_rows());
        }
        // An absent key is also looked up in the older format, and a new one is counted.
        let user = UserKey::decode_metadata(row).ok()?;
        if !matches!(self.command.handler, Handler::Read(..)) {
            get(Family::SlotStats, &key::slot_stats(user.slot, user.namespace))?;
        }
        Some(get(Family::Subkey, &user.v1_string())?.is_none())
    }

    /// The index of each key among the words, and what the command does with it.
    fn keys(&self) -> impl Iterator<Item = (usize, &'static [KeyFlag])> {
        let of_call = self.command.key_flags.map(|flags| flags(&self.args));
        let all = self.command.keys.iter().flat_map(move |spec| {
            spec.indexes(&self.args).map(move |index| (index, of_call.unwrap_or(spec.flags)))
        });
        all.take((MAX_KEYS_TIMES_WORDS / self.args.len().max(1)).max(FULL_BUDGET_KEYS))
    }

    fn guesses(&self) -> bool {
        matches!(self.command.handler, Handler::Evaluated | Handler::Read(_, ReadMode::Blocking))
    }

    /// The rule for a key with these flags. `None` if its record suffices.
    fn rule(&self, flags: &[KeyFlag]) -> Option<ReadRule> {
        let all: ReadRule = |it| it.all();
        let declared = self.command.reads.filter(|_| !flags.contains(&KeyFlag::Ow));
        declared.or(flags.contains(&KeyFlag::Access).then_some(all))
    }

    /// Whether this thread finds all its rows, in a short time.
    fn is_in_memory(&self, engine: &Engine) -> bool {
        let read = engine.budgeted_read(AHEAD);
        self.keys().all(|key| {
            drop(self.read(&read, key, None));
            !read.is_spent()
        })
    }

    /// Loads the first key, and returns the loads of the others. A failure repeats in the command.
    fn load(self, engine: &Engine) -> Vec<Load> {
        let call = Arc::new(self);
        let mut loads = call.keys().enumerate().map(|(number, key)| {
            let call = Arc::clone(&call);
            let is_full = number < FULL_BUDGET_KEYS && !call.guesses();
            Load::new(move |engine| {
                let read = DryRead::new(engine, if is_full { call.budget } else { AHEAD });
                drop(call.read(&read, key, engine.has_large_rows().then_some(engine)));
                read.finish()
            })
        });
        let first = loads.next().map(|load| load.run(engine));
        first.into_iter().flatten().chain(loads).collect()
    }

    /// Reads what the command will of one key. See [`guess`] for `sizes`.
    fn read(
        &self,
        read: &dyn Read,
        (index, flags): (usize, &'static [KeyFlag]),
        sizes: Option<&Engine>,
    ) -> Result<(), CommandError> {
        let (view, name) = (self.view(read), args::get(&self.args, index)?);
        let Some(key) = view.open_any(name)? else {
            let is_new = self.command.is_write() && !view.exists(name)?;
            return if is_new { view.slot_keys(slot_of(name)).map(drop) } else { Ok(()) };
        };
        if key.is_packed() {
            return Ok(());
        }
        let reads = Reads { view, command: self.command, args: &self.args, key, index, flags };
        if self.guesses() {
            return guess(&reads, sizes);
        }
        self.rule(flags).map_or(Ok(()), |rule| rule(&reads))
    }

    fn view<'a>(&self, read: &'a dyn Read) -> View<'a> {
        let Call { now_ms, namespace, .. } = *self;
        // What is gathered counts an overhead for each row.
        let (slots, max_reply_bytes) = (SlotRange::ALL, 4 * self.budget.bytes as u64);
        let (seed, cursors) = (0, None);
        View::new(ViewSource { read, now_ms, namespace, slots, seed, cursors, max_reply_bytes })
            .at_level(self.level)
    }
}

/// Reads what a command without a rule probably needs. With `sizes`, a collection is only read
/// whole if it has few bytes in that engine's files.
fn guess(it: &Reads<'_>, sizes: Option<&Engine>) -> Result<(), CommandError> {
    let is_heavy = |engine: &Engine| {
        let rows = [(Family::Subkey, KeyRange::prefix(it.key.prefix()))];
        engine.file_bytes(&rows).is_ok_and(|bytes| bytes > AHEAD.bytes as u64)
    };
    if it.key.meta.kind.is_blob() {
        Ok(())
    } else if it.key.size() > SMALL || sizes.is_some_and(is_heavy) {
        it.args.iter().skip(2).rev().take(MAX_GUESSES).try_for_each(|name| it.element(name))
    } else {
        it.all()
    }
}
