//! Copying keys from the source again, instead of applying a write that the target refuses.
//!
//! The source dumps a key and tells its offset in one transaction. The copy is then ahead of the
//! stream, so the writes to it up to that offset are dropped. If one of those also writes another
//! key, or reads this one to write another, that key is copied too.
//!
//! A set beside the first position key lists a key from before its copy begins until all positions
//! have passed its offset. The offsets are only in memory: after a kill, a new link or a flush,
//! the listed keys are copied once more.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use neokv_encoding::slot::slot_of;
use neokv_redis::command::declare::keys::{FindKeys, KeyFlag, KeySpec};
use neokv_redis::command::table;
use neokv_resp::client::Value;

use super::super::target::{Write, unusable};
use super::super::unapplied;
use super::refusal::Cause;
use super::{Applier, BATCH_WRITES, number};
use crate::error::MigrateError;
use crate::live::{self, Live};
use crate::loader::Loader;
use crate::redis::{self, Connection};
use crate::status::Status;

/// Keys in one transaction of the source. Their payloads are in memory together.
const DUMP_KEYS: usize = 32;

/// A database of the source, a slot and a name.
type Key = (u64, u16, Bytes);

/// The keys that are ahead of the stream.
#[derive(Default)]
pub(super) struct Copies<'a> {
    /// The master and its address, while its stream is applied.
    source: Option<(&'a Live, String)>,
    /// The offset of each copy.
    offsets: BTreeMap<Key, u64>,
    /// How often a key was copied again before the stream had reached its last copy.
    repeats: u64,
    /// Whether the source has and allows the commands of a copy, once that was tried.
    is_possible: Option<bool>,
    /// The listed keys must be copied once more.
    pub is_outdated: bool,
    /// A copy is being loaded, which moves no position.
    pub is_loading: bool,
}

impl Copies<'_> {
    pub(super) fn has_source(&self) -> bool {
        self.source.is_some()
    }

    fn is_possible(&mut self, key: &Key) -> bool {
        let Some((live, address)) = &self.source else { return false };
        *self.is_possible.get_or_insert_with(|| {
            let probe = |mut dumper: Dumper| dumper.dump(std::slice::from_ref(key));
            Dumper::open(live, address, String::new()).and_then(probe).is_ok()
        })
    }
}

impl<'a> Applier<'a> {
    /// Names the master whose stream follows.
    pub(in super::super) fn copy_from(&mut self, live: &'a Live, address: &str) {
        let source = Some((live, address.to_owned()));
        self.copies = Copies { source, is_outdated: true, ..Copies::default() };
    }

    /// Copies the keys that these writes change.
    pub(super) fn copy_results(&mut self, writes: &[Write]) -> Result<(), MigrateError> {
        self.copy(writes.iter().flat_map(|write| self.keys(write, is_written)).collect())
    }

    /// The writes that use no key which is ahead. The results of the others are copied.
    pub(super) fn without_copied<'w>(
        &mut self,
        writes: &'w [Write],
    ) -> Result<Vec<&'w Write>, MigrateError> {
        let mut wanted = BTreeSet::new();
        if std::mem::take(&mut self.copies.is_outdated) && self.copies.has_source() {
            wanted = self.listed()?;
        }
        for write in writes.iter().filter(|write| stores_distances(write)) {
            for key in self.keys(write, is_written) {
                let is_ahead = self.copies.offsets.get(&key) >= Some(&write.end.offset);
                if !is_ahead && self.copies.is_possible(&key) {
                    wanted.insert(key);
                }
            }
        }
        if wanted.is_empty() && self.copies.offsets.is_empty() {
            return Ok(writes.iter().collect());
        }
        // A key that joins is ahead for the earlier writes too.
        loop {
            let (before, mut kept) = (wanted.len(), Vec::new());
            for write in writes {
                let is_later = |offset: &u64| *offset >= write.end.offset;
                let is_ahead = |key: &Key| {
                    wanted.contains(key) || self.copies.offsets.get(key).is_some_and(is_later)
                };
                let is_any_ahead =
                    || !wanted.is_empty() || self.copies.offsets.values().any(is_later);
                let written = self.keys(write, is_written);
                if !(self.keys(write, |_| true).iter().any(is_ahead)
                    || (reads_by_pattern(write) && is_any_ahead()))
                {
                    kept.push(write);
                } else if !written.iter().all(is_ahead) {
                    wanted.extend(written);
                }
            }
            if wanted.len() == before {
                return self.copy(wanted).map(|()| kept);
            }
        }
    }

    /// Forgets the copies that the stream has reached.
    pub(super) fn release_copies(&mut self) -> Result<(), MigrateError> {
        let applied = self.applied();
        let reached = self.copies.offsets.extract_if(.., |_, offset| *offset <= applied);
        let reached: Vec<Key> = reached.map(|(key, _)| key).collect();
        self.change_list("SREM", &reached)
    }

    fn keys(&self, write: &Write, is_wanted: fn(&KeySpec) -> bool) -> Vec<Key> {
        let Ok((_, command)) = table::find(&write.call) else { return Vec::new() };
        // MOVE and COPY also write to another database.
        let other = command.database.and_then(|find| number(write.call.get(find(&write.call)?)));
        let databases = [Some(self.source_database(write.database)), other];
        let specs = command.keys.iter().filter(|spec| is_wanted(spec));
        let names =
            specs.flat_map(|it| it.indexes(&write.call)).filter_map(|at| write.call.get(at));
        names.flat_map(|name| databases.into_iter().flatten().map(|it| key(it, name))).collect()
    }

    fn listed(&mut self) -> Result<BTreeSet<Key>, MigrateError> {
        let list = self.target.copies_key();
        let parse = |member: &Value| {
            let Value::Bulk(member) = member else { return None };
            let (database, name) = member.split_first_chunk()?;
            Some(key(u64::from_be_bytes(*database), name))
        };
        let keys = match self.target.require(0, &[b"SMEMBERS", list.as_bytes()])? {
            Value::Array(members) => members.iter().map(parse).collect(),
            _ => None,
        };
        keys.ok_or_else(|| unusable(format!("the key {list} is corrupt")))
    }

    fn change_list(&mut self, verb: &'static str, keys: &[Key]) -> Result<(), MigrateError> {
        for keys in keys.chunks(BATCH_WRITES) {
            let members = keys.iter().map(|it| [&it.0.to_be_bytes(), &it.2[..]].concat().into());
            let head = [verb.into(), self.target.copies_key().into()];
            let (call, mut buffer) = (head.into_iter().chain(members).collect(), BytesMut::new());
            let write = Write::new(verb, (0, [0, 0]), call, &mut buffer);
            self.target.insert(&[write], &buffer)?.map_err(unusable)?;
        }
        Ok(())
    }

    /// Warns, ever more rarely, that the same keys keep being copied.
    fn note_repeat(&mut self) {
        self.copies.repeats += 1;
        if self.copies.repeats >= 4 && self.copies.repeats.is_power_of_two() {
            self.journal.note(format!(
                "busy keys had to be copied again {} times, and each DUMP blocks the source; see \
                 docs/migrate.md",
                self.copies.repeats
            ));
        }
    }

    fn copy(&mut self, keys: BTreeSet<Key>) -> Result<(), MigrateError> {
        let Some((live, address)) = self.copies.source.clone().filter(|_| !keys.is_empty()) else {
            return Ok(());
        };
        let keys: Vec<Key> = keys.into_iter().collect();
        if keys.iter().any(|key| self.copies.offsets.contains_key(key)) {
            self.note_repeat();
        }
        self.change_list("SADD", &keys)?;
        let is_cluster = live.open(&address)?.info("cluster")?.contains("cluster_enabled:1");
        let id = self.target.oldest().map(|it| it.replication_id.clone()).unwrap_or_default();
        let mut dumper = Dumper::open(live, &address, id)?;
        let mut notes = Vec::<String>::new();
        self.copies.is_loading = true;
        let loaded = self.load(Status::new(&mut notes), |loader| {
            let together = keys.chunk_by(|a, b| a.0 == b.0 && (a.1 == b.1 || !is_cluster));
            together.flat_map(|it| it.chunks(DUMP_KEYS)).try_for_each(|it| dumper.copy(it, loader))
        });
        self.copies.is_loading = false;
        for line in notes.iter().flat_map(|note| note.lines()) {
            self.journal.note(line.to_owned());
        }
        self.journal.skipped += loaded?.unsupported;
        self.copies.offsets.extend(dumper.offsets);
        let into = self.options.into_database;
        let deletion =
            |(database, _, name): Key| (into.unwrap_or(database), vec!["DEL".into(), name]);
        self.insert(dumper.missing.into_iter().map(deletion))
    }

    /// Runs commands of one key each in databases of the target, and moves no position.
    pub(super) fn insert(
        &mut self,
        calls: impl Iterator<Item = (u64, Vec<Bytes>)>,
    ) -> Result<(), MigrateError> {
        let mut buffer = BytesMut::new();
        let writes = calls.map(|(database, call)| {
            let slot = call.get(1).map_or(0, |key| slot_of(key));
            Write::new("restore", (database, [slot, slot]), call, &mut buffer)
        });
        let writes: Vec<Write> = writes.collect();
        let (mut rest, mut most) = (writes.as_slice(), BATCH_WRITES);
        while let Some(first) = rest.first() {
            let count = most.min(rest.len());
            let done = match self.target.insert(rest.split_at(count).0, &buffer)? {
                Ok(done) => done,
                Err(why) if Cause::of(&why) == Cause::Target => return Err(unusable(why)),
                Err(_) if count > 1 => {
                    most = count / 2;
                    0
                }
                Err(why) if self.options.skip_unsupported => {
                    self.journal.skip(&first.call, self.source_database(first.database), &why);
                    1
                }
                Err(why) => {
                    return Err(unapplied(
                        &self.place,
                        &super::journal::with_key(&first.call),
                        &why,
                    ));
                }
            };
            rest = rest.split_at(done).1;
        }
        Ok(())
    }
}

/// The name is copied, so that it does not keep a buffer of the stream alive.
fn key(database: u64, name: &[u8]) -> Key {
    (database, slot_of(name), Bytes::copy_from_slice(name))
}

fn is_written(spec: &KeySpec) -> bool {
    !spec.flags.contains(&KeyFlag::Ro)
}

/// The last digits of a distance depend on the source's C library, and a cut-over compares them.
fn stores_distances(write: &Write) -> bool {
    write.name.starts_with("geo")
        && write.call.iter().any(|it| it.eq_ignore_ascii_case(b"STOREDIST"))
}

/// Whether it may read keys that it does not name, as SORT does.
fn reads_by_pattern(write: &Write) -> bool {
    let is_pattern = |spec: &KeySpec| spec.find == FindKeys::Unknown && !is_written(spec);
    table::find(&write.call).is_ok_and(|(_, command)| command.keys.iter().any(is_pattern))
        && write.call.iter().any(|word| word.contains(&b'*'))
}

/// Reads keys from a master.
struct Dumper {
    connection: Connection,
    address: String,
    /// The replication ID to which offsets must refer.
    id: String,
    offsets: Vec<(Key, u64)>,
    /// Keys that the source lacks, or that were left out.
    missing: Vec<Key>,
}

impl Dumper {
    fn open(live: &Live, address: &str, id: String) -> Result<Dumper, MigrateError> {
        let (connection, address) = (live.connect(address)?, address.to_owned());
        Ok(Dumper { connection, address, id, offsets: Vec::new(), missing: Vec::new() })
    }

    /// Hands keys of one database to the loader.
    fn copy(&mut self, keys: &[Key], loader: &mut Loader<'_, '_>) -> Result<(), MigrateError> {
        let mut replies = self.dump(keys)?;
        let info = replies.pop().unwrap_or(Value::Nil);
        let field = |name: &str| info.as_text()?.lines().find_map(|line| line.strip_prefix(name));
        let offset = field("master_repl_offset:").and_then(|offset| offset.parse().ok());
        let offset = offset.filter(|_| field("master_replid:") == Some(&self.id));
        let offset =
            offset.ok_or_else(|| self.failed("the source has restarted or failed over"))?;
        for (key, replies) in keys.iter().zip(replies.chunks(2)) {
            let before = loader.counts.keys;
            match replies {
                [Value::Integer(time), Value::Bulk(payload)] => {
                    let expire_ms = u64::try_from(*time).ok();
                    live::load(loader, &self.address, (key.0, &key.2), expire_ms, payload)?;
                }
                [Value::Integer(_), Value::Nil] => {}
                _ => return Err(self.failed("unexpected reply to DUMP")),
            }
            self.missing.extend((loader.counts.keys == before).then(|| key.clone()));
            self.offsets.push((key.clone(), offset));
        }
        Ok(())
    }

    /// The expiry and the payload of each key, and last INFO, all of one instant.
    fn dump(&mut self, keys: &[Key]) -> Result<Vec<Value>, MigrateError> {
        // Databases ascend, so 0 needs no SELECT, which a cluster may refuse.
        let database = keys.first().map(|key| key.0).filter(|database| *database != 0);
        let select = database.map(|it| redis::encode(&["SELECT", &it.to_string()]));
        let mut commands: Vec<_> = select.into_iter().chain([redis::encode(&["MULTI"])]).collect();
        for (.., name) in keys {
            let read = |verb: &str| redis::encode(&[verb.as_bytes(), name]);
            commands.extend(["PEXPIRETIME", "DUMP"].map(read));
        }
        commands.extend([redis::encode(&["INFO", "replication"]), redis::encode(&["EXEC"])]);
        self.connection.send_encoded(&commands.concat()).map_err(live::of_source)?;
        for _ in &commands {
            match self.connection.reply().map_err(live::of_source)? {
                Value::Error(why) => return Err(self.failed(&why)),
                Value::Array(replies) if replies.len() == 2 * keys.len() + 1 => return Ok(replies),
                _ => {}
            }
        }
        Err(self.failed("unexpected reply to EXEC"))
    }

    fn failed(&self, why: &str) -> MigrateError {
        let hint = "copying a key again needs SELECT, MULTI, PEXPIRETIME, DUMP and EXEC on the \
                    source; fix the cause, and run the import again";
        live::failed_with(&self.address, why, hint)
    }
}
