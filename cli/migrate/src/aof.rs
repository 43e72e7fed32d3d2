//! Importing an append-only file: one file, or the parts that a manifest lists.
//!
//! The first part may begin with RDB data. All else is commands, which go to the applier of
//! `--follow`. Their position counts commands, and belongs to a digest of the files, so an import
//! of the same files resumes after the last one that was applied.

mod commands;
mod manifest;

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read, Seek as _, SeekFrom};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use neokv_inspect::show::Size;
use neokv_rdb::Reader;
use neokv_redis::command::table;
use sha2::{Digest as _, Sha256};

use self::commands::{Commands, Fault};
use crate::error::{ErrorKind, MigrateError};
use crate::existing;
use crate::follow::{self, Applier, EmptiedJson};
use crate::loader::{Counts, INSTEAD_OF_AOF, Loader};
use crate::options::Options;
use crate::sender::{Sender, Stores};
use crate::status::{Progress, Status};

const REPAIR: &str = "copy the files again, or check a copy with redis-check-aof";

const BUSY: &str = "stop the writers of its server, or use --from with --follow; --allow-busy \
    imports the writes so far";

/// The files to replay, in order. There is at least one.
pub(crate) struct Aof {
    parts: Vec<Part>,
    has_manifest: bool,
    /// The manifest, or else the only file.
    path: PathBuf,
    place: String,
}

/// A file, as long as it was when it was opened: its server may still append to it.
struct Part {
    file: File,
    length: u64,
    place: String,
}

/// The bytes of a part that are whole commands and transactions. Any before them are RDB data.
type Span = std::ops::Range<u64>;

impl Aof {
    /// Opens what `path` names, if that is an append-only file, its manifest or its directory.
    pub(crate) fn find(path: &Path, options: &Options) -> Result<Option<Aof>, MigrateError> {
        let place = path.display().to_string();
        let has_extension = |wanted: &str| path.extension().is_some_and(|it| it == wanted);
        let manifest = if path.is_dir() {
            manifest_in(path)?
        } else if path.is_file() && !has_extension("rdb") {
            let part = Part::open(path)?;
            let head = part.head()?;
            if !head.starts_with(b"file ") && !has_extension("manifest") {
                let is_aof = matches!(head[..], [b'*', b'0'..=b'9', ..] | [b'#', b'T', b'S', ..])
                    || part.has_preamble(options.max_element_size)?;
                let path = path.to_owned();
                let aof = Aof { parts: vec![part], has_manifest: false, path, place };
                return Ok(is_aof.then_some(aof));
            }
            Some(path.to_owned())
        } else {
            None
        };
        let Some(manifest) = manifest else { return Ok(None) };
        Ok(Some(Aof { parts: listed_parts(&manifest)?, has_manifest: true, path: manifest, place }))
    }

    /// What shows that a server has written to the files since they were opened, unless
    /// `--allow-busy` accepts that.
    fn sign_of_writes(&self, options: &Options) -> Option<String> {
        if options.allow_busy {
            return None;
        }
        if let Some(Part { length, place, .. }) = self.parts.iter().find(|it| it.has_grown()) {
            return Some(format!("{place} has got writes after byte {length}"));
        }
        // After a rewrite, the server appends to another file. Files that are gone get no writes.
        let current = if self.has_manifest {
            listed_parts(&self.path)
        } else {
            Part::open(&self.path).map(|part| vec![part])
        };
        let is_same = current.map_or_else(
            |_| !self.path.exists(),
            |current| current.iter().map(Part::inode).eq(self.parts.iter().map(Part::inode)),
        );
        (!is_same).then(|| format!("{} has been rewritten, and may have got writes", self.place))
    }

    /// Reads everything without writing, and counts it in `loader`.
    pub(crate) fn check(&self, loader: &mut Loader<'_, '_>) -> Result<Vec<Span>, MigrateError> {
        // As in the replay: a later command may extend a key that has expired by now.
        loader.now_ms = 0;
        let mut spans = Vec::new();
        for (index, part) in self.parts.iter().enumerate() {
            let head = part.head()?;
            let is_rdb = index == 0 && (head == b"REDIS" || head == b"VALKE");
            let start = if is_rdb { part.load(loader)? } else { 0 };
            let (end, cut) = part.check_commands(start, loader)?;
            if let Some(cut) = cut {
                let why =
                    format!("{cut}, so {} bytes after byte {end} are lost", part.length - end);
                if index + 1 < self.parts.len() {
                    return Err(unreadable(
                        &part.place,
                        format!("{why}; more files follow"),
                        REPAIR,
                    ));
                }
                let hint = "copy the file again if its server has not crashed while writing it";
                stale(loader, &part.place, &why, hint)?;
            }
            spans.push(start..end);
        }
        if !self.has_manifest && is_named_as_part(&self.place) {
            let why = "this is one part of an append-only file, and lacks the writes of the others";
            stale(loader, &self.place, why, INSTEAD_OF_AOF)?;
        } else if !self.has_manifest && self.parts.iter().zip(&spans).all(is_only_rdb) {
            let why = "this is the base of an append-only file, and lacks the writes since its \
                       last rewrite";
            stale(loader, &self.place, why, INSTEAD_OF_AOF)?;
        }
        if let Some(why) = self.sign_of_writes(loader.options) {
            let what = "the append-only file is still being written";
            let place = self.place.clone();
            return Err(MigrateError::Failed {
                code: ErrorKind::Rdb,
                what,
                place,
                why,
                hint: BUSY,
            });
        }
        Ok(spans)
    }

    /// Checks the files, and applies what the target lacks of them.
    pub(crate) fn replay(
        &self,
        stores: &Stores,
        options: &Options,
        progress: &mut dyn Progress,
    ) -> Result<Counts, MigrateError> {
        let (spans, mut counts) = {
            let (status, counts) = (Status::new(progress), Counts::default());
            let mut loader =
                Loader { options, status, now_ms: 0, output: None, existing: None, counts };
            (self.check(&mut loader)?, std::mem::take(&mut loader.counts))
        };
        let mut sender = Sender::new(stores);
        counts.databases.iter().try_for_each(|database| sender.probe(*database))?;
        if !options.replace && !options.full_copy && follow::positions(stores)?.is_empty() {
            existing::check_index_names(&mut sender, &counts.indexes)?;
        }
        let id = self.digest(&spans)?;
        let (mut applier, applied) = Applier::for_replay(stores, options, &self.place, &id)?;
        if let Some(applied) = applied {
            progress.note(&format!("resuming after command {applied}"));
        } else {
            for (part, _) in self.parts.iter().zip(&spans).filter(|(_, span)| span.start > 0) {
                let status = Status::new(progress);
                applier.load(status, |loader| part.load(loader).map(drop))?;
            }
            applier.begin_commands(&id)?;
        }
        if let Some(base) = self.parts.first() {
            applier.emptied_json =
                EmptiedJson::of_redis(base.redis_major(options.max_element_size)?);
        }
        let (mut status, mut read) = (Status::new(progress), 0);
        for (part, span) in self.parts.iter().zip(spans) {
            let mut commands = part.commands(span, options)?;
            // Each file begins in database 0.
            let mut next = Some(["SELECT", "0"].map(Bytes::from).into());
            while let Some(words) = next {
                read += 1;
                if applied.is_none_or(|applied| read > applied) {
                    let pushed = applier.push(words);
                    applier.journal.lines.drain(..).for_each(|line| status.note(&line));
                    pushed?;
                }
                status.show(|| format!("replaying: {} of {}", Size(commands.offset), part.place));
                let offset = commands.offset;
                next = commands.next().map_err(|fault| part.failed(offset, fault))?;
            }
        }
        let flushed = applier.flush();
        applier.journal.lines.iter().for_each(|line| status.note(line));
        flushed?;
        counts.unsupported += applier.journal.skipped;
        follow::finish(stores)?;
        let sign = self.sign_of_writes(options);
        counts.written_meanwhile.extend(sign.map(|it| format!("{it} during the import")));
        Ok(counts)
    }

    /// Identifies the bytes that are replayed.
    fn digest(&self, spans: &[Span]) -> Result<String, MigrateError> {
        let mut digest = Sha256::new();
        for (part, span) in self.parts.iter().zip(spans) {
            digest.update(span.end.to_be_bytes());
            let mut input = BufReader::with_capacity(1 << 16, part.bytes(0..span.end)?);
            while let bytes @ [_, ..] = input.fill_buf().map_err(|why| part.unread(why))? {
                digest.update(bytes);
                let length = bytes.len();
                input.consume(length);
            }
        }
        Ok(format!("aof:{:.32}", hex::encode(digest.finalize())))
    }
}

impl Part {
    fn open(path: &Path) -> Result<Part, MigrateError> {
        let place = path.display().to_string();
        let failed = |why: io::Error| MigrateError::local(format!("open {place}"), why);
        let file = File::open(path).map_err(failed)?;
        let length = file.metadata().map_err(failed)?.len();
        Ok(Part { file, length, place })
    }

    fn has_grown(&self) -> bool {
        self.file.metadata().is_ok_and(|now| now.len() > self.length)
    }

    /// No other file gets this number while the part is open.
    fn inode(&self) -> Option<u64> {
        self.file.metadata().ok().map(|metadata| metadata.ino())
    }

    fn bytes(&self, span: Span) -> Result<impl Read, MigrateError> {
        (&self.file).seek(SeekFrom::Start(span.start)).map_err(|why| self.unread(why))?;
        Ok((&self.file).take(span.end.saturating_sub(span.start)))
    }

    fn first_bytes(&self, most: u64) -> Result<Vec<u8>, MigrateError> {
        let mut bytes = Vec::new();
        self.bytes(0..most)?.read_to_end(&mut bytes).map_err(|why| self.unread(why))?;
        Ok(bytes)
    }

    /// Enough to recognise every format.
    fn head(&self) -> Result<Vec<u8>, MigrateError> {
        self.first_bytes(5)
    }

    /// Whether it begins with RDB data that is marked as that of an append-only file.
    fn has_preamble(&self, limit: usize) -> Result<bool, MigrateError> {
        let reader = Reader::new(self.bytes(0..self.length)?, limit);
        Ok(reader.is_ok_and(|mut reader| reader.next_item().is_ok() && reader.is_aof_base()))
    }

    /// The major version of the Redis that has written its RDB data, if it has any.
    fn redis_major(&self, limit: usize) -> Result<Option<u8>, MigrateError> {
        let reader = Reader::new(self.bytes(0..self.length)?, limit).ok();
        Ok(reader.and_then(|mut reader| reader.next_item().ok().and_then(|_| reader.redis_major())))
    }

    /// Hands its RDB data to `loader`, and returns where that ends.
    fn load(&self, loader: &mut Loader<'_, '_>) -> Result<u64, MigrateError> {
        Ok(loader.file(self.bytes(0..self.length)?, &self.place, Some(self.length))?.offset())
    }

    fn commands(
        &self,
        span: Span,
        options: &Options,
    ) -> Result<Commands<BufReader<impl Read>>, MigrateError> {
        let (offset, limit) = (span.start, options.max_element_size);
        Ok(Commands { input: BufReader::with_capacity(1 << 16, self.bytes(span)?), offset, limit })
    }

    /// Returns the end of the last whole command or transaction, and why the rest is not one.
    fn check_commands(
        &self,
        start: u64,
        loader: &mut Loader<'_, '_>,
    ) -> Result<(u64, Option<&'static str>), MigrateError> {
        let mut commands = self.commands(start..self.length, loader.options)?;
        let (mut end, mut database, mut writes, mut is_in_transaction) = (start, 0, 0, false);
        loop {
            let offset = commands.offset;
            let words = match commands.next() {
                Ok(Some(words)) => words,
                Ok(None) | Err(Fault::Truncated) if is_in_transaction => {
                    return Ok((end, Some("the file ends inside a transaction")));
                }
                Ok(None) => return Ok((end, None)),
                Err(Fault::Truncated) => return Ok((end, Some("the file ends inside a command"))),
                Err(fault) => return Err(self.failed(offset, fault)),
            };
            let place = format!("{}, after byte {offset}", self.place);
            follow::check(&words, (&place, database), loader)?;
            let is =
                |name: &str| words.first().is_some_and(|it| it.eq_ignore_ascii_case(name.as_ref()));
            if is("SELECT") {
                let index = words.get(1).and_then(|it| str::from_utf8(it).ok()?.parse().ok());
                database =
                    index.ok_or_else(|| self.failed(offset, Fault::Corrupt("a database")))?;
            } else if is("MULTI") || is("EXEC") {
                is_in_transaction = is("MULTI");
            } else if loader.is_selected(database)
                && let Ok((_, command)) = table::find(&words)
                && command.is_write()
            {
                writes += 1;
                if !command.keys.is_empty() {
                    loader
                        .counts
                        .databases
                        .insert(loader.options.into_database.unwrap_or(database));
                }
            }
            if !is_in_transaction {
                end = commands.offset;
                loader.counts.writes += std::mem::take(&mut writes);
            }
            loader.status.show(|| format!("checking: {} of {}", Size(end), self.place));
        }
    }

    fn unread(&self, why: io::Error) -> MigrateError {
        MigrateError::local(format!("read {}", self.place), why)
    }

    fn failed(&self, offset: u64, fault: Fault) -> MigrateError {
        let hint = match fault {
            Fault::Io(why) => return self.unread(why),
            Fault::TooLarge => "if the file is intact, raise --max-element-size",
            Fault::Truncated | Fault::Corrupt(_) => REPAIR,
        };
        unreadable(&self.place, format!("after byte {offset}: {fault}"), hint)
    }
}

fn is_only_rdb((part, span): (&Part, &Span)) -> bool {
    span.start == part.length
}

/// Whether a name ends as in `appendonly.aof.2.incr.aof`.
fn is_named_as_part(name: &str) -> bool {
    let stem = name.strip_suffix(".incr.aof").or(name.strip_suffix(".base.aof"));
    let sequence = stem.and_then(|stem| stem.rsplit_once('.'));
    sequence.is_some_and(|(_, sequence)| sequence.parse::<u64>().is_ok())
}

fn manifest_in(dir: &Path) -> Result<Option<PathBuf>, MigrateError> {
    let entries = dir.read_dir();
    let entries =
        entries.map_err(|why| MigrateError::local(format!("list {}", dir.display()), why))?;
    // A server writes its next manifest under a temporary name.
    let is_manifest = |name: &str| name.ends_with(".manifest") && !name.starts_with("temp-");
    let mut found = entries.flatten().filter(|it| is_manifest(&it.file_name().to_string_lossy()));
    match (found.next(), found.next()) {
        (manifest, None) => Ok(manifest.map(|entry| entry.path())),
        _ => Err(MigrateError::usage(
            "FILE is a directory with several manifests",
            format!("{} holds the append-only files of several servers", dir.display()),
            "name one manifest",
        )),
    }
}

fn listed_parts(manifest: &Path) -> Result<Vec<Part>, MigrateError> {
    let list = Part::open(manifest)?;
    let names = manifest::parse(&list.first_bytes(manifest::MAX_BYTES + 1)?);
    let names = names.map_err(|why| unreadable(&list.place, why, REPAIR))?;
    let open = |name: PathBuf| {
        let path = manifest.with_file_name(&name);
        if path.is_file() {
            return Part::open(&path);
        }
        let why = format!("it lists {}, which is missing", name.display());
        Err(unreadable(&list.place, why, "copy the whole directory again, while no rewrite runs"))
    };
    names.into_iter().map(open).collect()
}

/// Stops the import, or warns: the loader itself is silent during the check before an import.
fn stale(
    loader: &mut Loader<'_, '_>,
    place: &str,
    why: &str,
    hint: &'static str,
) -> Result<(), MigrateError> {
    loader.stale(ErrorKind::Rdb, place, why, hint)?;
    if !loader.options.is_dry_run {
        loader.status.note(&format!("{place}: {why}"));
    }
    Ok(())
}

fn unreadable(place: &str, why: String, hint: &'static str) -> MigrateError {
    let (what, place) = ("failed to read the append-only file", place.to_owned());
    MigrateError::Failed { code: ErrorKind::Rdb, what, place, why, hint }
}
