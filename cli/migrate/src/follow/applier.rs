//! What the commands of a replication stream, or of an append-only file, mean for the target.
//!
//! | command | effect |
//! | --- | --- |
//! | a write | joins the batch |
//! | SELECT | names the database of the writes after it |
//! | MULTI … EXEC | its writes join the same batch, and share one position |
//! | a flush, FUNCTION or `FT.*` | runs between two batches; it can be repeated after a kill |
//! | PING, REPLCONF, PUBLISH, SCRIPT, a read | only moves the position |
//! | anything else | stops the import, or is left out with `--skip-unsupported` |

mod catalog;
mod journal;
mod payloads;
mod recopy;
mod refusal;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Mutex, PoisonError, mpsc};

use bytes::{Bytes, BytesMut};
use neokv_encoding::opaque::Opaque;
use neokv_encoding::slot::{SLOTS, slot_of};
use neokv_inspect::show;
use neokv_redis::command::declare::Role;
use neokv_redis::command::declare::keys::keys;
use neokv_redis::command::{Command, Handler, table};
use neokv_redis::namespace::DATABASES;
use neokv_resp::{Parser, ParserLimits};

use self::journal::Journal;
use self::recopy::Copies;
use super::forms::{self, Form};
use super::json::EmptiedJson;
use super::record::Mark;
use super::target::{Target, Write};
use super::unapplied;
use crate::error::MigrateError;
use crate::loader::{Counts, Loader, Output};
use crate::options::Options;
use crate::search::command::Change;
use crate::sender::{Batch, Sender, Stores};
use crate::status::Status;

/// A batch is sent at this size.
const BATCH_WRITES: usize = 4096;
const BATCH_BYTES: usize = 1 << 20;

/// Words of one request, with two more for each command. A server takes 2^20.
pub(super) const MAX_WORDS: usize = 800_000;

/// What a command of the stream is to an import.
#[derive(Clone, Copy)]
enum Kind {
    Write(&'static Command),
    Select,
    Multi,
    Exec,
    Flush {
        is_all: bool,
    },
    Function,
    Index(Change),
    Ignored,
    /// It is left out, for this reason.
    Skipped(&'static str),
}

/// The commands since MULTI, each with its end.
#[derive(Default)]
struct Transaction {
    commands: Vec<(Kind, Vec<Bytes>, u64)>,
    words: usize,
    bytes: usize,
}

/// Applies the commands of one source to the target, each exactly once.
pub(crate) struct Applier<'a> {
    stores: &'a Stores,
    options: &'a Options,
    place: String,
    /// The slots that the source serves.
    slots: Vec<Range<u16>>,
    pub(super) target: Target<'a>,
    /// The end of the last command that was pushed, outside a transaction.
    mark: Mark,
    transaction: Option<Transaction>,
    batch: Vec<Write>,
    buffer: BytesMut,
    writes: u64,
    copies: Copies<'a>,
    pub(crate) journal: Journal,
    pub(crate) emptied_json: EmptiedJson,
}

/// Checks that an import can apply a command, without a target. A dry run lists one that it would
/// leave out.
pub(crate) fn check(
    words: &[Bytes],
    (place, database): (&str, u64),
    loader: &mut Loader<'_, '_>,
) -> Result<(), MigrateError> {
    let Some(words) = forms::translate(words.to_vec()).words else { return Ok(()) };
    let refused = |why: &str| unapplied(place, &journal::with_key(&words), why);
    let checked = match kind(&words, loader.options).map_err(refused)? {
        Kind::Index(change) => return catalog::check(change, &words, (place, database), loader),
        Kind::Function => payloads::check_libraries(&words),
        Kind::Write(_) if loader.is_selected(database) => payloads::check_value(&words),
        Kind::Skipped(why) => Err(why.to_owned()),
        _ => Ok(()),
    };
    let Err(why) = checked else { return Ok(()) };
    if !loader.options.skip_unsupported {
        return Err(refused(&why));
    }
    if loader.options.is_dry_run {
        loader.counts.unsupported += 1;
        loader.status.note(&format!("left out {}: {why}", journal::in_words(&words, database)));
    }
    Ok(())
}

fn kind(words: &[Bytes], options: &Options) -> Result<Kind, &'static str> {
    let refuse = |why| if options.skip_unsupported { Ok(Kind::Skipped(why)) } else { Err(why) };
    let first = words.first().map(|word| &word[..]).unwrap_or_default();
    let is = |name: &str| first.eq_ignore_ascii_case(name.as_bytes());
    if let Some(change) = Change::of(words) {
        return Ok(Kind::Index(change));
    }
    let found = table::find(words).ok().map(|(_, command)| command);
    let Some(command) = found else {
        if is("restore-asking") || is("trimslots") {
            return Err("a slot of the source is being moved");
        }
        return refuse("NeoKV does not have this command");
    };
    Ok(match command.handler {
        _ if command.check_arity(words).is_err() => return refuse("wrong number of arguments"),
        // The value itself cannot be imported, and one of only the later writes would be wrong.
        Handler::Write(_) if Opaque::of_command(command.name.as_bytes()).is_some() => {
            return refuse("values of this type cannot be imported from other servers");
        }
        Handler::Write(_) if !command.is_import() => Kind::Write(command),
        Handler::WriteAlone(_) => Kind::Flush { is_all: command.is(Role::AllDatabases) },
        // PFCOUNT is replicated, because it caches its result.
        Handler::Read(..) => Kind::Ignored,
        _ if command.is(Role::Selects) => Kind::Select,
        _ if command.is(Role::BeginsTransaction) => Kind::Multi,
        _ if command.is(Role::RunsTransaction) => Kind::Exec,
        _ if command.is(Role::ChangesLibraries) => Kind::Function,
        _ if command.is(Role::Publishes) || is("ping") || is("replconf") || is("script") => {
            Kind::Ignored
        }
        _ => return refuse("an import cannot apply it exactly once"),
    })
}

/// The name of a command, for an error.
fn name(words: &[Bytes]) -> String {
    let first = words.first().map(|word| &word[..]).unwrap_or_default();
    show::display(&first.get(..64).unwrap_or(first).to_ascii_uppercase())
}

fn number(word: Option<&Bytes>) -> Option<u64> {
    str::from_utf8(word?).ok()?.parse().ok()
}

impl<'a> Applier<'a> {
    pub(super) fn new(
        (stores, options): (&'a Stores, &'a Options),
        target: Target<'a>,
        place: &str,
        slots: Vec<Range<u16>>,
    ) -> Applier<'a> {
        let (mark, place) = (Mark::default(), place.to_owned());
        let (transaction, batch, buffer) = (None, Vec::new(), BytesMut::new());
        Applier {
            stores,
            options,
            place,
            slots,
            target,
            mark,
            transaction,
            batch,
            buffer,
            writes: 0,
            copies: Copies::default(),
            journal: Journal::default(),
            emptied_json: EmptiedJson::Unknown,
        }
    }

    /// How many writes were pushed.
    pub(crate) fn writes(&self) -> u64 {
        self.writes
    }

    /// The offset up to which everything is applied.
    pub(super) fn applied(&self) -> u64 {
        self.target.oldest().map_or(0, |record| record.mark.offset)
    }

    /// Forgets what is not applied. The stream must go on from the returned offset.
    pub(super) fn rewind(&mut self) -> u64 {
        self.mark = self.target.oldest().map(|record| record.mark).unwrap_or_default();
        self.transaction = None;
        self.batch.clear();
        self.buffer.clear();
        self.mark.offset
    }

    /// Takes a command of a source that has no offsets.
    pub(crate) fn push(&mut self, words: Vec<Bytes>) -> Result<(), MigrateError> {
        // The offset counts commands, MULTI included.
        let queued = self.transaction.as_ref().map_or(0, |it| it.commands.len() as u64 + 1);
        self.push_at(words, self.mark.offset + queued + 1)
    }

    /// Takes the command that ends at this offset. A full batch is sent.
    pub(super) fn push_at(&mut self, words: Vec<Bytes>, end: u64) -> Result<(), MigrateError> {
        let Form { words, lacking } = forms::translate(words);
        if let Some(what) = lacking {
            self.journal.note(format!("the source ran {what}, which NeoKV refuses from clients"));
        }
        let (kind, words) = match words {
            Some(it) => (kind(&it, self.options).map_err(|why| self.stop(&it, why))?, it),
            None => (Kind::Ignored, Vec::new()),
        };
        match (kind, &mut self.transaction) {
            (Kind::Multi, None) => self.transaction = Some(Transaction::default()),
            (Kind::Exec, Some(_)) => self.commit(end)?,
            (_, Some(open)) => {
                open.words += words.len() + 2;
                open.bytes += words.iter().map(Bytes::len).sum::<usize>();
                open.commands.push((kind, words, end));
                if open.words > MAX_WORDS || open.bytes > self.options.max_element_size {
                    self.journal.note(format!(
                        "applying a transaction in parts: it exceeds --max-element-size, or \
                         {MAX_WORDS} words"
                    ));
                    let open = self.transaction.take().unwrap_or_default();
                    self.run_each(open.commands)?;
                }
            }
            (_, None) => self.run_all([(kind, words, end)], end)?,
        }
        if self.batch.len() >= BATCH_WRITES || self.buffer.len() >= BATCH_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Applies all that was pushed, except an open transaction.
    pub(crate) fn flush(&mut self) -> Result<(), MigrateError> {
        let (mut batch, buffer) = (std::mem::take(&mut self.batch), self.buffer.split());
        self.apply(&mut batch, &buffer, self.mark)?;
        self.release_copies()?;
        batch.clear();
        self.batch = batch;
        Ok(())
    }

    /// The error for a command that cannot be applied. Those before it are applied first.
    fn stop(&mut self, words: &[Bytes], why: &str) -> MigrateError {
        self.flush().err().unwrap_or_else(|| unapplied(&self.place, &journal::with_key(words), why))
    }

    fn commit(&mut self, end: u64) -> Result<(), MigrateError> {
        let Transaction { commands, .. } = self.transaction.take().unwrap_or_default();
        let runs_alone =
            |kind| matches!(kind, Kind::Flush { .. } | Kind::Function | Kind::Index(_));
        if !commands.iter().any(|(kind, ..)| runs_alone(*kind)) {
            return self.run_all(commands, end);
        }
        // These cannot be part of a batch.
        self.run_each(commands)?;
        self.mark.offset = end;
        Ok(())
    }

    /// Runs the commands of a transaction as if there were none. A stream that resumes among them
    /// has a lone EXEC.
    fn run_each(&mut self, commands: Vec<(Kind, Vec<Bytes>, u64)>) -> Result<(), MigrateError> {
        commands.into_iter().try_for_each(|command @ (.., end)| self.run_all([command], end))
    }

    /// Runs commands that take effect together.
    fn run_all(
        &mut self,
        commands: impl IntoIterator<Item = (Kind, Vec<Bytes>, u64)>,
        end: u64,
    ) -> Result<(), MigrateError> {
        let (first, mut mark) = (self.batch.len(), self.mark.idle_until(end));
        for (kind, words, offset) in commands {
            if !matches!(kind, Kind::Select | Kind::Multi | Kind::Exec | Kind::Ignored) {
                mark.idle = 0;
            }
            let before = self.batch.len();
            let outcome = match kind {
                Kind::Write(command) => self.write_selected(command, &words, mark.database),
                Kind::Select => {
                    number(words.get(1)).map(|it| mark.database = it).ok_or("invalid database")
                }
                Kind::Flush { is_all } => {
                    self.delete_keys((!is_all).then_some(mark.database), end).map(Ok)?
                }
                Kind::Function => self.function(&words, end).map(Ok)?,
                Kind::Index(change) => {
                    self.change_index(change, &words, mark.database, end).map(Ok)?
                }
                Kind::Skipped(why) => self.skip(&words, mark.database, why),
                Kind::Multi | Kind::Exec | Kind::Ignored => Ok(()),
            };
            self.batch.iter_mut().skip(before).for_each(|it| it.end = Mark { offset, ..mark });
            if let Err(why) = outcome {
                self.batch.truncate(first);
                return Err(self.stop(&words, why));
            }
        }
        self.batch.iter_mut().skip(first).for_each(|write| write.mark = mark);
        self.mark = mark;
        Ok(())
    }

    /// Leaves a command out, if that was asked for.
    fn skip<'w>(&mut self, words: &[Bytes], database: u64, why: &'w str) -> Result<(), &'w str> {
        self.options.skip_unsupported.then(|| self.journal.skip(words, database, why)).ok_or(why)
    }

    /// Adds a write to the batch, if its database is selected.
    fn write_selected(
        &mut self,
        command: &'static Command,
        words: &[Bytes],
        database: u64,
    ) -> Result<(), &'static str> {
        if let Some(selected) = self.options.database {
            let other = command.database.and_then(|find| number(words.get(find(words)?)));
            if other.is_some_and(|other| other == selected || database == selected) {
                let why = "it names two databases, and --database selects one";
                return self.skip(words, database, why);
            } else if database != selected {
                return Ok(());
            }
        }
        self.write(command, words, self.options.into_database.unwrap_or(database))
    }

    /// Adds a write to a database of the target to the batch.
    fn write(
        &mut self,
        command: &'static Command,
        words: &[Bytes],
        database: u64,
    ) -> Result<(), &'static str> {
        let mut slots = [u16::MAX, 0];
        for slot in keys(command.keys, words).map(|key| slot_of(key)) {
            if !self.slots.iter().any(|range| range.contains(&slot)) {
                return Err("its key is in a slot that has moved to this master");
            }
            slots = [slots[0].min(slot), slots[1].max(slot)];
        }
        if slots[0] > slots[1] {
            return Err("it names no key");
        }
        self.writes += 1;
        let mut push = |slots, call| {
            self.batch.push(Write::new(command.name, (database, slots), call, &mut self.buffer));
        };
        // Key by key, the keys may be in any Regions.
        match (slots[0] != slots[1]).then(|| forms::key_by_key(words)).flatten() {
            Some(calls) => {
                calls.into_iter().for_each(|it| push([it.get(1).map_or(0, |k| slot_of(k)); 2], it))
            }
            None => push(slots, self.emptied_json.applied_to(command.name, words)),
        }
        Ok(())
    }

    /// Flushes one database of the source, or all, for the command that ends at `end`.
    fn delete_keys(&mut self, database: Option<u64>, end: u64) -> Result<(), MigrateError> {
        self.flush()?;
        self.flush_indexes(database, end)?;
        self.copies.is_outdated = true;
        self.sweep(database, end, true).map(drop)
    }

    /// Deletes the keys that the target has for one database of the source, or all. Without
    /// `deletes`, returns the first database of the target that has any.
    pub(super) fn sweep(
        &mut self,
        database: Option<u64>,
        end: u64,
        deletes: bool,
    ) -> Result<Option<u64>, MigrateError> {
        let databases = match (self.options.database, database) {
            (Some(selected), Some(named)) if selected != named => Vec::new(),
            (Some(selected), _) => vec![self.options.into_database.unwrap_or(selected)],
            (None, Some(named)) => vec![named],
            (None, None) => (0..DATABASES.into()).collect(),
        };
        for database in databases {
            // The target lacks it. After any other failure, the flush itself waits or fails.
            if let Err(MigrateError::Failed { why, .. }) = self.target.sender.probe(database)
                && why.contains(": ERR ")
            {
                continue;
            }
            for slots in &self.slots {
                if self.target.flush((database, slots.clone()), end, deletes)? {
                    return Ok(Some(database));
                }
            }
        }
        Ok(None)
    }

    /// Loads the RDB data that `read` hands to a loader. Expired keys are kept, because the
    /// commands after it may extend them.
    pub(crate) fn load<'s>(
        &mut self,
        status: Status<'s>,
        read: impl FnOnce(&mut Loader<'_, 's>) -> Result<(), MigrateError>,
    ) -> Result<Counts, MigrateError> {
        // Clients see partial data anyway, and a temporary key would limit the size of a value.
        let options = Options { in_place: true, replace: true, ..self.options.clone() };
        let (stores, writes, this) = (self.stores, self.writes, Mutex::new(self));
        let detour =
            |batch: &Batch| this.lock().unwrap_or_else(PoisonError::into_inner).loaded(batch);
        let counts = std::thread::scope(|scope| {
            let ((queue, batches), detour) = (mpsc::sync_channel::<Batch>(1), &detour);
            let worker = scope.spawn(move || batches.into_iter().try_for_each(|it| detour(&it)));
            let sender = Sender::new(stores).with_detour(detour);
            let output = Some(Output {
                sender,
                queue,
                batches: BTreeMap::new(),
                kept: 0,
                is_unclaimed: false,
            });
            let counts = Counts::default();
            let mut loader =
                Loader { options: &options, status, now_ms: 0, output, existing: None, counts };
            let mut outcome = read(&mut loader);
            if let Some(mut output) = loader.output.take() {
                outcome = outcome.and_then(|()| output.flush());
            }
            worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            outcome.map(|()| loader.counts)
        });
        this.into_inner().unwrap_or_else(PoisonError::into_inner).writes = writes;
        counts
    }

    /// Applies the commands that a loader has made of some keys.
    fn loaded(&mut self, batch: &Batch) -> Result<(), MigrateError> {
        let (database, mut input) = batch.encoded();
        let mut parser = Parser::new(ParserLimits::default());
        let invalid = |why| MigrateError::local("encode a key", why);
        let calls = std::iter::from_fn(|| parser.next(&mut input).transpose());
        let calls = calls.collect::<Result<Vec<_>, _>>().map_err(invalid)?;
        if self.copies.is_loading {
            return self.insert(calls.into_iter().map(|call| (database, call)));
        }
        for words in calls {
            let end = self.mark.offset + 1;
            let outcome = match kind(&words, self.options) {
                Ok(Kind::Write(command)) => self.write(command, &words, database),
                _ => self.function(&words, end).map(Ok)?,
            };
            outcome.map_err(|why| self.stop(&words, why))?;
            self.mark.offset = end;
            if let Some(write) = self.batch.last_mut() {
                (write.mark, write.end) = (self.mark, self.mark);
            }
        }
        self.flush()
    }

    /// Makes the target ready for a first copy: refuses or deletes the keys that it has.
    pub(super) fn clear(&mut self) -> Result<(), MigrateError> {
        if self.options.full_copy {
            self.flush_indexes(None, u64::MAX)?;
        }
        let Some(database) = self.sweep(None, u64::MAX, self.options.full_copy)? else {
            return Ok(());
        };
        Err(super::not_empty(database))
    }
}

/// The slots of a source that is not a cluster.
pub(super) fn all_slots() -> Vec<Range<u16>> {
    std::iter::once(0..SLOTS).collect()
}
