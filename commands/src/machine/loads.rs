//! What a command reads, as the [loader](neokv_raftstore::loader) needs to know it.
//!
//! Unless its keys are all plain strings or absent, its handler runs on a snapshot. So no command
//! needs a rule for the elements that it reads. The read that has missed gets its reply that way.
//! For any other command it is a **dry run**, whose writes and reply are discarded.
//!
//! Scripts and reads of mode `Blocking` may run for long, and get no dry run. Of their keys, small
//! collections are loaded whole, and of large ones the elements that an argument names.

use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::hlc;
use neokv_encoding::key::{self, SubkeyRef, UserKey};
use neokv_encoding::metadata::{KeyRecord, KeyType};
use neokv_encoding::slot::SlotRange;
use neokv_engine::read_pool::Load;
use neokv_engine::{
    Cursor, Direction, DryRead, Engine, EngineError, KeyRange, Read, ReadBudget, RowKeys, Slice,
};
use neokv_raftstore::loader::{Plan, Run};

use super::{EntryContext, LogCommand};
use crate::command::declare::ReadMode;
use crate::command::declare::keys::keys;
use crate::command::{Args, Command, Handler};
use crate::error::CommandError;
use crate::keyspace::{View, ViewSource, WriteBatch};

/// What is loaded for a command whose turn it is. It covers the budget of a read.
pub const NOW: ReadBudget = ReadBudget { rows: 8192, bytes: 320 << 10 };

/// What is loaded for a command further down a pipeline. More could be evicted before its turn.
pub const AHEAD: ReadBudget = ReadBudget { rows: 1024, bytes: 32 << 10 };

/// Maximum elements of a collection that is loaded whole.
const SMALL: u64 = 128;

/// Maximum arguments that are tried as the names of elements. Bloom filters reject the others.
const MAX_GUESSES: usize = 16;

/// Maximum keys of one command whose elements are guessed.
const MAX_GUESSED_KEYS: usize = 1024;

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
    if plan.is_full() {
        return;
    }
    let call = Call::new(plan, call, budget);
    let run = match call.command.handler {
        Handler::Evaluated | Handler::Read(_, ReadMode::Blocking) => Call::guesses,
        Handler::Read(..) | Handler::Write(_) => Call::dry_run,
        Handler::WriteAlone(_) | Handler::Session(_) | Handler::Container => return,
    };
    let records = call.records();
    if plan.should_try(&records) && call.is_in_memory(plan.engine) {
        plan.add_hit();
    } else {
        call.add(plan, records, run);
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
        records: RowKeys,
        run: impl FnOnce(Call, &Engine) -> Vec<Load> + Send + 'static,
    ) {
        plan.add(records, move |engine, records| {
            let suffice = records.iter().all(|row| self.suffices(engine, row) == Some(true));
            (!suffice).then(|| Run {
                key: hash(self.namespace, keys(self.command.keys, &self.args).take(1)),
                command: hash(self.namespace, self.args.iter()),
                load: Load::new(move |engine| run(self, engine)),
            })
        });
    }

    /// Whether all that the command reads of a key is in memory, judging by its record.
    fn suffices(&self, engine: &Engine, row: &[u8]) -> Option<bool> {
        let cached = engine.cached_read();
        let get =
            |family, row: &[u8]| engine.peek(family, row).or_else(|| cached.get(family, row).ok());
        if let Some(record) = get(Family::Metadata, row)? {
            return Some(matches!(KeyRecord::decode(&record), Ok(KeyRecord::Inline { .. })));
        }
        // An absent key is also looked up in the older format, and a new one is counted.
        let user = UserKey::decode_metadata(row).ok()?;
        if !matches!(self.command.handler, Handler::Read(..)) {
            get(Family::SlotStats, &key::slot_stats(user.slot, user.namespace))?;
        }
        Some(get(Family::Subkey, &user.v1_string())?.is_none())
    }

    fn dry_run(self, engine: &Engine) -> Vec<Load> {
        let read = DryRead::new(engine, self.budget);
        self.run(&read, self.budget);
        read.finish()
    }

    /// Whether a short dry run on this thread finds all its rows.
    fn is_in_memory(&self, engine: &Engine) -> bool {
        let read = engine.budgeted_read(AHEAD);
        self.run(&read, AHEAD) && !read.is_spent()
    }

    /// Reads what the command will. False if it is too large for that.
    fn run(&self, read: &dyn Read, budget: ReadBudget) -> bool {
        match self.command.handler {
            Handler::Evaluated | Handler::Read(_, ReadMode::Blocking) => {
                let mut keys = keys(self.command.keys, &self.args);
                drop(keys.try_for_each(|key| self.guess(&self.view(read), key, None)));
            }
            _ if self.args.iter().map(Bytes::len).sum::<usize>() > budget.bytes => return false,
            Handler::Read(handler, _) => drop(handler(&self.view(read), &self.args)),
            Handler::Write(handler) => {
                // The last version of this millisecond, which hardly any stored collection has.
                let base = hlc::from_ms(self.now_ms.saturating_add(1)).saturating_sub(1);
                let command_bytes = self.max_bytes();
                let entry = EntryContext { base, seed: 0, level: self.level, command_bytes };
                let mut batch = Discarding { read, new_version: base, written: 0 };
                let mut tx = entry.tx(&mut batch, SlotRange::ALL, 0, self.namespace);
                drop(handler(&mut tx, &self.args));
            }
            Handler::WriteAlone(_) | Handler::Session(_) | Handler::Container => {}
        }
        true
    }

    /// Loads what the command probably reads of each key. A failure repeats in the command.
    fn guesses(self, engine: &Engine) -> Vec<Load> {
        let call = std::sync::Arc::new(self);
        let mut loads = keys(call.command.keys, &call.args).take(MAX_GUESSED_KEYS).map(|key| {
            let (call, key) = (call.clone(), key.clone());
            Load::new(move |engine| {
                let (read, sizes) = (DryRead::new(engine, AHEAD), engine.has_large_rows());
                drop(call.guess(&call.view(&read), &key, sizes.then_some(engine)));
                read.finish()
            })
        });
        let first = loads.next().map(|load| load.run(engine));
        first.into_iter().flatten().chain(loads).collect()
    }

    /// With `sizes`, a collection is only loaded whole if it has few bytes in that engine's files.
    fn guess(
        &self,
        view: &View<'_>,
        key: &Bytes,
        sizes: Option<&Engine>,
    ) -> Result<(), CommandError> {
        let kind = view.type_and_expiry(key)?.map(|(kind, _)| kind).filter(|it| !it.is_blob());
        let Some(kind) = kind else { return Ok(()) };
        let Some(collection) = view.open(key, kind)? else { return Ok(()) };
        let is_heavy = |engine: &Engine| {
            let rows = [(Family::Subkey, KeyRange::prefix(collection.prefix()))];
            engine.file_bytes(&rows).is_ok_and(|bytes| bytes > AHEAD.bytes as u64)
        };
        if collection.size() > SMALL || sizes.is_some_and(is_heavy) {
            let mut names = self.args.iter().skip(2).rev().take(MAX_GUESSES);
            return names.try_for_each(|name| view.has_part(&collection, name).map(drop));
        }
        let scores = (kind == KeyType::Zset).then_some(Family::ZsetScore);
        for family in [Family::Subkey].into_iter().chain(scores) {
            let range = KeyRange::prefix(collection.prefix());
            let mut rows = view.read().cursor(family, range, Direction::Forward)?;
            while rows.next()?.is_some() {}
        }
        Ok(())
    }

    /// What a dry run may write or gather. Both count an overhead for each row.
    fn max_bytes(&self) -> u64 {
        4 * self.budget.bytes as u64
    }

    fn view<'a>(&self, read: &'a dyn Read) -> View<'a> {
        let Call { now_ms, namespace, .. } = *self;
        let (slots, max_reply_bytes) = (SlotRange::ALL, self.max_bytes());
        let (seed, cursors) = (0, None);
        View::new(ViewSource { read, now_ms, namespace, slots, seed, cursors, max_reply_bytes })
            .at_level(self.level)
    }
}

/// What a dry run writes to. It only counts.
struct Discarding<'a> {
    read: &'a dyn Read,
    /// That of the collections which it creates. They have no rows to load.
    new_version: u64,
    written: u64,
}

impl WriteBatch for Discarding<'_> {
    fn put(&mut self, _: Family, key: &[u8], value: Vec<u8>) {
        self.written += (key.len() + value.len()) as u64;
    }

    fn delete(&mut self, _: Family, key: &[u8]) {
        self.written += key.len() as u64;
    }

    fn delete_range(&mut self, _: Family, _: &[u8], _: &[u8]) {}

    fn savepoint(&mut self) {}

    fn rollback(&mut self) -> Result<(), CommandError> {
        Ok(())
    }

    fn metered(&self) -> u64 {
        self.written
    }

    fn as_read(&self) -> &dyn Read {
        self
    }
}

impl Read for Discarding<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Slice<'_>>, EngineError> {
        let is_new = family == Family::Subkey
            && SubkeyRef::decode(key).is_ok_and(|row| row.version == self.new_version);
        if is_new { Ok(None) } else { self.read.get(family, key) }
    }

    fn cursor(
        &self,
        family: Family,
        range: KeyRange,
        direction: Direction,
    ) -> Result<Cursor<'_>, EngineError> {
        self.read.cursor(family, range, direction)
    }
}
