//! Keys as commands.
//!
//! | value | commands |
//! | --- | --- |
//! | a short string | SET, in a batch |
//! | any other small value | RESTORE, in a batch |
//! | a large value | RESTORE and then RESTORE … APPEND under a temporary name; RENAME |
//! | a function library | FUNCTION LOAD |
//! | a search index | FT.CREATE, and FT.ALIASUPDATE for each alias |

mod failure;
mod in_place;
mod indexes;
mod size;
mod temporary;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::sync::mpsc::SyncSender;

use bytes::Bytes;
use neokv_inspect::show::{self, Size};
use neokv_rdb::{Difference, DumpBuilder, Element, Item, KeyHead, Reader, Unsupported, ValueType};

pub(crate) use self::failure::{BadGzip, Failure};
pub(crate) use self::size::element_bytes;
pub(crate) use self::temporary::TEMPORARY_PREFIX;
use crate::error::{ErrorKind, MigrateError};
use crate::existing::Existing;
use crate::options::Options;
use crate::sender::{Batch, Sender};
use crate::status::Status;

/// A piece ends at this many bytes of elements.
const PIECE_BYTES: usize = 4 << 20;
/// Or at this many bytes of rows. With `--in-place`, a piece must fit the smallest write limit
/// that a server can have; otherwise the whole key has to fit its RENAME anyway.
const PIECE_ROW_BYTES: usize = 64 << 20;
const IN_PLACE_ROW_BYTES: usize = 8 << 20;
/// What a server counts for a row, besides its key's name and its element.
const ROW_BYTES: usize = 160;

/// Larger payloads are not queued, which bounds the memory of the queue.
const QUEUED_BYTES: usize = 1 << 20;

/// Milliseconds that a temporary key outlives its latest piece.
const TEMPORARY_TTL: &[u8] = b"3600000";

/// What to do instead of importing one part of an append-only file.
pub(crate) const INSTEAD_OF_AOF: &str = "name the appendonlydir, or the whole append-only file, \
    uncompressed and not through a pipe; or run SAVE on the server and import its dump.rdb";

/// The receiver of a value's elements, and of the expiry of each hash field that has one.
pub(crate) type Visit<'v> = &'v mut dyn FnMut(Element<'_>, Option<u64>) -> Result<(), Failure>;

/// What became of the keys of a source.
#[derive(Default)]
pub struct Counts {
    /// Including those that were `kept`.
    pub keys: u64,
    /// Keys that the target had, and still has.
    pub kept: u64,
    /// Keys that had expired, and were left out.
    pub expired: u64,
    /// What `--skip-unsupported` has left out.
    pub unsupported: u64,
    /// Keys that `--database` has left out.
    pub other_databases: u64,
    /// The write commands of an append-only file.
    pub writes: u64,
    /// The names of the function libraries. Each master of a cluster has the same ones.
    pub libraries: BTreeSet<String>,
    /// The names of the search indexes that have moved.
    pub indexes: BTreeSet<Bytes>,
    /// The same, and those that were left out.
    pub(crate) seen_indexes: BTreeSet<Bytes>,
    /// Whether the indexes are known from FT.INFO or another master, and not from this snapshot.
    pub(crate) has_index_list: bool,
    /// A sentence for each source that may have taken writes during its copy, unless
    /// `--allow-busy` accepts that.
    pub written_meanwhile: Vec<String>,
    /// The databases of the target that have got keys.
    pub databases: BTreeSet<u64>,
}

/// Where commands go.
pub(crate) struct Output<'a> {
    /// For commands that must wait for each other.
    pub sender: Sender<'a>,
    /// To the workers.
    pub queue: SyncSender<Batch>,
    pub batches: BTreeMap<u64, Batch>,
    /// Existing keys that `sender` has kept.
    pub kept: u64,
    /// The target has refused a claim, or its atomic check.
    pub is_unclaimed: bool,
}

/// Takes the keys of one or more sources.
pub(crate) struct Loader<'a, 's> {
    pub options: &'a Options,
    pub status: Status<'s>,
    pub now_ms: u64,
    /// `None` if the source is only checked.
    pub output: Option<Output<'a>>,
    /// What the target has, if the source is checked against that.
    pub existing: Option<Existing<'a>>,
    pub counts: Counts,
}

/// A value on its way.
struct Value<'k> {
    key: &'k KeyHead,
    database: u64,
    /// The first part of a string, for as long as it may be the only one.
    short: Option<Vec<u8>>,
    builder: DumpBuilder,
    /// Of the current piece.
    bytes: usize,
    row_bytes: usize,
    /// The name under which the pieces so far are stored.
    name: Option<Vec<u8>>,
    /// The claim on a key that is built in place.
    claim: Option<Vec<u8>>,
}

impl Loader<'_, '_> {
    /// Reads an RDB file of `length` bytes, if that is known. Returns the reader at its end.
    pub(crate) fn file<R: Read>(
        &mut self,
        source: R,
        place: &str,
        length: Option<u64>,
    ) -> Result<Reader<R>, MigrateError> {
        let reader = Reader::new(source, self.options.max_element_size);
        let mut reader = reader.map_err(|error| Failure::Input(error).locate(place, "byte 0"))?;
        let total = length.map(|length| format!(" of {}", Size(length))).unwrap_or_default();
        let mut is_first = !self.options.is_aof;
        loop {
            let offset = reader.offset();
            self.progress(|| format!("{}{total}", Size(offset)));
            let at = || format!("after byte {offset}");
            let record = reader.next_item();
            let record = record.map_err(|it| Failure::Input(it).locate(place, &at()))?;
            if std::mem::take(&mut is_first) && (reader.is_aof_base() || self.is_named_aof_base()) {
                self.aof_base(place)?;
            }
            match record {
                None => return Ok(reader),
                Some(Item::Unsupported { what: Unsupported::Functions(name), .. }) => {
                    self.library(name, reader.library(), place)?;
                }
                Some(Item::Unsupported { what: Unsupported::ModuleData(name), .. }) => {
                    self.module_data(name, reader.module_data(), place)?;
                }
                Some(Item::Indexes(encoded)) => self.own_indexes(&encoded, place)?,
                Some(Item::Unsupported { what, key }) => self.unsupported(&what, key, place)?,
                Some(Item::Key(key)) => {
                    self.key(&key, place, |visit| reader.elements_with_expiry(visit)).map_err(
                        |failure| {
                            failure.locate(
                                place,
                                &format!("key {}, {}", show::quoted(&key.name), at()),
                            )
                        },
                    )?;
                }
                Some(_) => {
                    return Err(MigrateError::local(
                        format!("import the record {}", at()),
                        "its kind is unknown",
                    ));
                }
            }
        }
    }

    /// A replica may keep the snapshot of its master as its base, and that has no mark inside.
    fn is_named_aof_base(&self) -> bool {
        let name = self.options.file.as_deref().and_then(|file| file.file_name()?.to_str());
        let stem = name.and_then(|name| name.trim_end_matches(".gz").strip_suffix(".base.rdb"));
        let sequence = stem.and_then(|stem| stem.rsplit_once('.'));
        sequence.is_some_and(|(_, sequence)| sequence.parse::<u64>().is_ok())
    }

    fn aof_base(&mut self, place: &str) -> Result<(), MigrateError> {
        let why = "this is the base of an append-only file, and lacks the writes since its last \
                   rewrite";
        self.stale(ErrorKind::Rdb, place, why, INSTEAD_OF_AOF)
    }

    /// Stops the import of a source that may lack writes, or warns of it.
    pub(crate) fn stale(
        &mut self,
        code: ErrorKind,
        place: &str,
        why: &str,
        hint: &'static str,
    ) -> Result<(), MigrateError> {
        if self.options.allow_stale {
            self.note(&format!("{place}: {why}"));
            return Ok(());
        }
        let (place, why) = (place.to_owned(), format!("{why} (--allow-stale accepts that)"));
        Err(MigrateError::Failed { code, what: "the source may lack data", place, why, hint })
    }

    fn note(&mut self, text: &str) {
        // A check before the import proper would list everything twice.
        if self.output.is_some() || self.options.is_dry_run {
            self.status.note(text);
        }
    }

    pub(crate) fn progress(&mut self, position: impl FnOnce() -> String) {
        let verb = if self.output.is_some() { "importing" } else { "checking" };
        let keys = self.counts.keys;
        self.status.show(|| format!("{verb}: {keys} keys, {}", position()));
    }

    pub(crate) fn is_selected(&self, database: u64) -> bool {
        self.options.database.is_none_or(|selected| selected == database)
    }

    /// Stops the import, or lists what is left out.
    pub(crate) fn unsupported(
        &mut self,
        what: &Unsupported,
        key: Option<(u64, Vec<u8>)>,
        place: &str,
    ) -> Result<(), MigrateError> {
        let why = match key {
            Some((database, _)) if !self.is_selected(database) => {
                self.counts.other_databases += 1;
                return Ok(());
            }
            Some((database, name)) => format!("{}, {what}", key_in_words(database, &name)),
            None => what.to_string(),
        };
        self.leave_out(why, place)
    }

    /// Stops the import, or lists how a key differs from its source.
    fn report(
        &mut self,
        key: &KeyHead,
        differences: Vec<Difference>,
        place: &str,
    ) -> Result<(), MigrateError> {
        for difference in differences {
            let key = key_in_words(key.database, &key.name);
            match difference {
                Difference::LeftOut(what) => {
                    self.leave_out(format!("{what}, from {key}"), place)?
                }
                _ => self.note(&format!("{key}: {difference}")),
            }
        }
        Ok(())
    }

    /// Stops the import, or lists the data that `why` describes.
    pub(crate) fn leave_out(&mut self, why: String, place: &str) -> Result<(), MigrateError> {
        if !self.options.skip_unsupported {
            return Err(MigrateError::Failed {
                code: ErrorKind::Rdb,
                what: "the source holds data that cannot be imported",
                place: place.to_owned(),
                why,
                hint: "add --skip-unsupported to leave such data out, and to list it",
            });
        }
        self.counts.unsupported += 1;
        self.note(&format!("left out {why}"));
        Ok(())
    }

    /// Imports a key, whose elements `read` produces. It is not called if the key is left out.
    pub(crate) fn key(
        &mut self,
        key: &KeyHead,
        place: &str,
        read: impl FnOnce(Visit<'_>) -> Result<Vec<Difference>, Failure>,
    ) -> Result<(), Failure> {
        if !self.is_selected(key.database) {
            self.counts.other_databases += 1;
            return Ok(());
        }
        if key.expire_ms.is_some_and(|expire_ms| expire_ms <= self.now_ms) {
            self.counts.expired += 1;
            return Ok(());
        }
        let (options, mut is_empty) = (self.options, true);
        let (now_ms, mut has_expired_fields) = (self.now_ms, false);
        let mut has_expired = |expire_ms: Option<u64>| {
            let has_expired = expire_ms.is_some_and(|expire_ms| expire_ms <= now_ms);
            has_expired_fields |= has_expired;
            has_expired
        };
        let database = options.into_database.unwrap_or(key.database);
        let is_new_database = self.counts.databases.insert(database);
        if let Some(existing) = &mut self.existing {
            existing.check_key(database, &key.name)?;
        }
        let mut value = Value::new(key, database);
        let differences = if let Some(output) = &mut self.output {
            if is_new_database {
                output.sender.probe(database)?;
            }
            let status = &mut self.status;
            read(&mut |element: Element<'_>, expire_ms| -> Result<(), Failure> {
                if has_expired(expire_ms) {
                    return Ok(());
                }
                if value.is_full(options) && element.size() > 0 {
                    status.show(|| format!("importing the large key {}", show::quoted(&key.name)));
                    let was_unclaimed = output.is_unclaimed;
                    value.send_piece(output, options)?;
                    if output.is_unclaimed && !was_unclaimed {
                        status.note(in_place::UNCLAIMED);
                    }
                }
                value.push((element, expire_ms), std::mem::take(&mut is_empty))
            })?
        } else {
            read(&mut |_: Element<'_>, expire_ms| -> Result<(), Failure> {
                is_empty &= has_expired(expire_ms);
                Ok(())
            })?
        };
        self.report(key, differences, place)?;
        // Redis drops an empty collection too.
        if let Some(output) = self.output.as_mut().filter(|_| !is_empty) {
            value.finish(output, options)?;
        }
        self.counts.keys += u64::from(!is_empty);
        self.counts.expired += u64::from(is_empty && has_expired_fields);
        Ok(())
    }
}

impl Output<'_> {
    /// Queues the batches that are not full.
    pub(crate) fn flush(&mut self) -> Result<(), MigrateError> {
        std::mem::take(&mut self.batches).into_values().try_for_each(|batch| self.submit(batch))
    }

    fn enqueue(&mut self, database: u64, key: &[u8], words: &[&[u8]]) -> Result<(), MigrateError> {
        let batch = self.batches.entry(database).or_insert_with(|| Batch::new(database));
        batch.push(key, words);
        if !batch.is_full() {
            return Ok(());
        }
        let full = std::mem::replace(batch, Batch::new(database));
        self.submit(full)
    }

    fn submit(&self, batch: Batch) -> Result<(), MigrateError> {
        // The error of the worker that failed replaces this one.
        self.queue
            .send(batch)
            .map_err(|_| MigrateError::local("queue writes", "the workers stopped"))
    }

    /// Runs one command. Returns 1 if it did nothing because its key exists.
    fn call(&mut self, database: u64, key: &[u8], words: &[&[u8]]) -> Result<u64, MigrateError> {
        let mut batch = Batch::new(database);
        batch.push(key, words);
        self.sender.send(&batch)
    }
}

impl<'k> Value<'k> {
    fn new(key: &'k KeyHead, database: u64) -> Value<'k> {
        let (builder, claim) = (DumpBuilder::of(key.kind), None);
        Value { key, database, short: None, builder, bytes: 0, row_bytes: 0, name: None, claim }
    }

    fn is_full(&self, options: &Options) -> bool {
        let most = if options.in_place { IN_PLACE_ROW_BYTES } else { PIECE_ROW_BYTES };
        self.builder.size() > 0 && (self.bytes >= PIECE_BYTES || self.row_bytes >= most)
    }

    fn push(
        &mut self,
        (element, expire_ms): (Element<'_>, Option<u64>),
        is_first: bool,
    ) -> Result<(), Failure> {
        let bytes = match element {
            Element::Bytes(part) if is_first && self.key.kind == ValueType::String => {
                self.short = Some(part.to_vec());
                return Ok(());
            }
            _ => element_bytes(element),
        };
        if let Some(first) = self.short.take() {
            self.builder.push(Element::Bytes(&first))?;
        }
        let rows = match self.key.kind {
            ValueType::Zset => 2,
            _ if expire_ms.is_some() => 3,
            _ => 1,
        };
        self.bytes += bytes;
        self.row_bytes += rows * (ROW_BYTES + self.key.name.len() + bytes);
        Ok(self.builder.push_with_expiry(element, expire_ms)?)
    }

    /// Stores the elements so far. More will follow.
    fn send_piece(&mut self, output: &mut Output<'_>, options: &Options) -> Result<(), Failure> {
        let (key, offset) = (self.key.name.as_slice(), self.builder.offset().to_string());
        let payload = self.builder.cut()?;
        (self.bytes, self.row_bytes) = (0, 0);
        let is_first = self.name.is_none();
        let name = match self.name.take() {
            Some(name) => output.renew_claim(self.database, key, &name).map(|()| name)?,
            None if options.in_place => {
                self.claim = output.claim_in_place(self.database, key, options)?;
                key.to_vec()
            }
            None => output.claim(self.database, key)?,
        };
        let name = self.name.insert(name);
        let ttl: &[u8] = if options.in_place { b"0" } else { TEMPORARY_TTL };
        let mut words = vec![b"RESTORE".as_slice(), name.as_slice(), ttl, payload.as_slice()];
        if is_first {
            words.push(b"REPLACE");
        } else {
            words.extend([b"APPEND".as_slice(), offset.as_bytes()]);
        }
        output.call_claimed(self.database, key, self.claim.as_deref(), &words)?;
        Ok(())
    }

    fn finish(self, output: &mut Output<'_>, options: &Options) -> Result<(), Failure> {
        let (key, database) = (self.key.name.as_slice(), self.database);
        let expiry = self.key.expire_ms.map(|expire_ms| expire_ms.to_string());
        let expiry = expiry.as_deref().map(str::as_bytes);
        if let Some(string) = &self.short {
            let mut words = vec![b"SET".as_slice(), key, string.as_slice()];
            words.extend(expiry.into_iter().flat_map(|at| [b"PXAT".as_slice(), at]));
            words.extend((!options.overwrites()).then_some(b"NX".as_slice()));
            return Ok(output.enqueue(database, key, &words)?);
        }
        let offset = self.builder.offset().to_string();
        let payload = self.builder.finish()?;
        let (name, ttl) = (self.name.as_deref().unwrap_or(key), expiry.unwrap_or(b"0".as_slice()));
        let mut words = vec![b"RESTORE".as_slice(), name, ttl, payload.as_slice()];
        words.push(b"ABSTTL");
        if self.name.is_some() {
            words.extend([b"APPEND".as_slice(), offset.as_bytes()]);
        } else if options.overwrites() {
            words.push(b"REPLACE");
        }
        if self.name.is_none() && payload.len() <= QUEUED_BYTES {
            return Ok(output.enqueue(database, key, &words)?);
        }
        output.renew_claim(database, key, name)?;
        let kept = output.call_claimed(database, key, self.claim.as_deref(), &words)?;
        output.kept += kept;
        if name != key {
            output.renew_claim(database, key, name)?;
            let rename: &[u8] = if options.overwrites() { b"RENAME" } else { b"RENAMENX" };
            let renamed = output.call(database, key, &[rename, name, key]);
            // The temporary key has the real expiry by now, and so may have none.
            let deleted = output.release(database, key, name);
            output.kept += renamed?;
            deleted?;
        } else if let Some(claim) = &self.claim {
            output.release_in_place(database, key, claim)?;
        }
        Ok(())
    }
}

pub(crate) fn key_in_words(database: u64, name: &[u8]) -> String {
    format!("key {} of database {database}", show::quoted(name))
}

#[cfg(test)]
mod tests;
