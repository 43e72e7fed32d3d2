//! Which loads bring the rows of a command into memory.
//!
//! The records of its keys are loaded side by side. Unless they are all plain strings, a **dry
//! run** follows: the handler runs on a snapshot, and its writes and its reply are discarded. So no
//! command needs a rule for the elements that it reads.
//!
//! Scripts and reads of mode `Blocking` may run for long, and get no dry run. Of their keys, small
//! collections are loaded whole, and of large ones the elements that an argument names.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::hlc;
use neokv_encoding::key::{SubkeyRef, UserKey};
use neokv_encoding::metadata::{KeyRecord, KeyType};
use neokv_encoding::slot::SlotRange;
use neokv_engine::read_pool::Load;
use neokv_engine::{
    Cursor, Direction, DryRead, Engine, EngineError, KeyRange, Read, ReadBudget, RowKeys, Slice,
};
use neokv_raftstore::loads::Loads;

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

/// Adds the loads of all commands of a request.
pub fn add_request(loads: &mut Loads<'_>, request: &LogCommand) {
    let statements = match request {
        LogCommand::Client { namespace, command, args } => {
            return add_call(loads, (*namespace, command, args), NOW);
        }
        LogCommand::Purge { namespace, keys } => {
            let rows = keys.iter().map(|it| UserKey::new(*namespace, it.key.clone()).metadata());
            return loads.add(rows.map(|row| Load::of_rows(vec![(Family::Metadata, row)])));
        }
        LogCommand::Restore(_) => return,
        LogCommand::Transaction(transaction) => &transaction.statements[..],
        LogCommand::Blocking { statement, .. } => std::slice::from_ref(&**statement),
    };
    statements.iter().for_each(|it| add_call(loads, (it.namespace, it.command, &it.args), NOW));
}

/// Adds the loads of a command in a stored namespace. Its arguments must fit its arity.
pub fn add_call(
    loads: &mut Loads<'_>,
    (namespace, command, args): (u32, &'static Command, &Args),
    budget: ReadBudget,
) {
    let (engine, now_ms, level) = (loads.engine, loads.now_ms, loads.level);
    let call = |has_rows: bool| {
        let (args, has_rows) = (args.to_vec(), AtomicBool::new(has_rows));
        Arc::new(Call { namespace, command, args, now_ms, level, budget, has_rows })
    };
    match command.handler {
        _ if loads.is_full() => {}
        _ if loads.tries_memory && call(true).is_in_memory(engine) => loads.add([]),
        Handler::Evaluated | Handler::Read(_, ReadMode::Blocking) => {
            let is_cached = |key: &Bytes| {
                let row = UserKey::new(namespace, key.clone()).metadata();
                engine.peek(Family::Metadata, &row).is_some_and(is_plain)
            };
            let (call, keys) = (call(true), keys(command.keys, args).filter(|key| !is_cached(key)));
            loads.add(keys.map(|key| Arc::clone(&call).load_key(key.clone())));
        }
        Handler::Read(..) | Handler::Write(_) => {
            let (mut records, mut has_rows) = (RowKeys::default(), false);
            command.records(namespace, args, &mut records);
            let mut missing = Vec::new();
            for row in records.iter() {
                match engine.peek(Family::Metadata, row) {
                    Some(record) => has_rows |= !is_plain(record),
                    None => missing.push(row),
                }
            }
            if missing.is_empty() {
                let call = has_rows.then(|| call(true));
                loads.add(call.map(|call| Load::new(move |engine| call.dry_run(engine))));
            } else {
                let call = call(has_rows);
                loads.add(missing.into_iter().map(|row| Arc::clone(&call).load_record(row.into())));
            }
        }
        Handler::WriteAlone(_) | Handler::Session(_) | Handler::Container => {}
    }
}

/// Whether a record is all that there is to read of its key.
fn is_plain(record: Option<Slice<'_>>) -> bool {
    record.is_some_and(|it| matches!(KeyRecord::decode(&it), Ok(KeyRecord::Inline { .. })))
}

/// A command, as its loads share it.
struct Call {
    namespace: u32,
    command: &'static Command,
    args: Vec<Bytes>,
    now_ms: u64,
    level: u32,
    budget: ReadBudget,
    /// Whether one of its records is not plain.
    has_rows: AtomicBool,
}

impl Call {
    /// Loads a record. The last of these loads goes on with the dry run.
    fn load_record(self: Arc<Self>, row: Vec<u8>) -> Load {
        Load::new(move |engine| {
            if engine.get(Family::Metadata, &row).is_ok_and(|record| !is_plain(record)) {
                self.has_rows.store(true, Ordering::Relaxed);
            }
            let last = Arc::into_inner(self).filter(|it| it.has_rows.load(Ordering::Relaxed));
            last.map(|call| call.dry_run(engine)).unwrap_or_default()
        })
    }

    fn dry_run(&self, engine: &Engine) -> Vec<Load> {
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
                drop(keys.try_for_each(|key| self.guess(&self.view(read), key)));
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

    /// Loads what the command probably reads of a key.
    fn load_key(self: Arc<Self>, key: Bytes) -> Load {
        Load::new(move |engine| {
            let read = DryRead::new(engine, AHEAD);
            let _fails_again = self.guess(&self.view(&read), &key);
            read.finish()
        })
    }

    fn guess(&self, view: &View<'_>, key: &Bytes) -> Result<(), CommandError> {
        let kind = view.type_and_expiry(key)?.map(|(kind, _)| kind).filter(|it| !it.is_blob());
        let Some(kind) = kind else { return Ok(()) };
        let Some(collection) = view.open(key, kind)? else { return Ok(()) };
        if collection.size() > SMALL {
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
