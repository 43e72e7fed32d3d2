//! `import`: checking the source, writing its keys, and counting what became of them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Seek as _};
use std::path::Path;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use crate::aof::Aof;
use crate::error::MigrateError;
use crate::existing::{self, Existing};
use crate::file;
use crate::follow;
use crate::listing::Lister;
use crate::live::Live;
use crate::loader::{Counts, Loader, Output, TEMPORARY_PREFIX};
use crate::options::Options;
use crate::preflight::{Preflight, occupied};
use crate::redis::tls;
use crate::sender::{Batch, Sender, Stores};
use crate::status::{Progress, Status};
use crate::target::Survey;
use crate::url::{Role, Url};

/// Threads that send batches. A server does not read from a connection while that waits for the
/// log, so one connection would leave it idle.
const WORKERS: usize = 4;

enum Input {
    /// A regular file of this length, which can be read twice.
    File(File, u64),
    Pipe(File),
    Stdin,
    Aof(Aof),
    Live(Box<Live>),
}

/// What to import, from where.
pub struct Job {
    /// The options, with the database that the URL names.
    pub options: Options,
    input: Input,
    /// The input in words, without any password.
    pub place: String,
}

/// What an import needs from its process.
pub struct Io<'a> {
    /// The input for the file `-`.
    pub stdin: &'a mut dyn Read,
    /// Receives progress and notes.
    pub progress: &'a mut dyn Progress,
    /// Keys that have expired by this time are left out.
    pub now_ms: u64,
}

impl Job {
    /// Opens the server at `url`, or else the file of `options`. `password` is called only for a
    /// server, and overrides the one in the URL.
    pub fn new(
        mut options: Options,
        url: Option<&str>,
        password: impl FnOnce() -> Result<Option<String>, MigrateError>,
        timeout: Duration,
    ) -> Result<Job, MigrateError> {
        let (input, place) = match (url, &options.file) {
            (Some(url), _) => {
                let tls = tls::Options {
                    ca: options.from_ca.clone(),
                    cert: options.from_cert.clone(),
                    key: options.from_key.clone(),
                    name: None,
                    skips_hostname_check: options.from_skip_hostname_check,
                };
                let url = Url::parse(url, Role::SOURCE)?;
                let live = Live::new((url, Role::SOURCE), tls, password, timeout)?;
                let (database, address) = (live.url.database, live.url.address());
                options.database = options.database.or(database);
                (Input::Live(Box::new(live)), address)
            }
            (None, Some(path)) if path.as_os_str() != "-" => {
                let aof = Aof::find(path, &options)?.map(Input::Aof);
                (aof.map_or_else(|| open(path), Ok)?, path.display().to_string())
            }
            (None, _) => (Input::Stdin, "standard input".to_owned()),
        };
        options.is_aof = matches!(input, Input::Aof(_));
        if options.is_aof && options.keep_existing {
            return Err(MigrateError::usage(
                "--keep-existing does not work with an append-only file",
                "its commands would change the keys that exist",
                "import it into an empty namespace",
            ));
        }
        if options.into_database.is_some() && options.database.is_none() {
            return Err(MigrateError::usage(
                "--into-database requires --database",
                "the keys of several databases may have the same names",
                "import one database at a time: --database 3 --into-database 0",
            ));
        }
        Ok(Job { options, input, place })
    }

    /// The source, if it is a running server.
    pub fn live(&self) -> Option<&Live> {
        let Input::Live(live) = &self.input else { return None };
        Some(live)
    }

    /// Reads the whole input, and writes nothing.
    pub fn check(&self, io: &mut Io<'_>) -> Result<Counts, MigrateError> {
        self.read(None, None, io)
    }

    /// Imports the input into the stores that `survey` has found.
    pub fn run(
        &self,
        stores: &Stores,
        survey: &Survey,
        lister: Lister,
        io: &mut Io<'_>,
    ) -> Result<Counts, MigrateError> {
        let options = &self.options;
        let mut sender = Sender::new(stores);
        sender.probe(0)?;
        sender.check_level()?;
        let existing = self.check_target(stores, lister)?;
        if matches!(self.input, Input::File(..)) {
            let databases = self.read(None, existing, io)?.databases;
            databases.into_iter().try_for_each(|database| sender.probe(database))?;
        }
        Ok(match &self.input {
            Input::Live(live) if options.follow => {
                let preflight = Preflight::new((live, stores), options, survey)?;
                preflight.enforce()?.into_iter().for_each(|warning| io.progress.warn(warning));
                follow::run((live, stores), options, &preflight.placement, io.progress)?
            }
            Input::Aof(aof) => aof.replay(stores, options, io.progress)?,
            _ if options.full_copy => {
                return Err(MigrateError::usage(
                    "--full-copy requires --follow, or an append-only file",
                    "any other import deletes no keys",
                    "leave it out, and flush the target first",
                ));
            }
            _ => self.write(stores, io)?,
        })
    }

    /// Fails if the import could replace something, and no option says what to do then. For a
    /// regular file it returns what the keys are to be checked against instead.
    fn check_target<'a>(
        &self,
        stores: &'a Stores,
        mut lister: Lister,
    ) -> Result<Option<Existing<'a>>, MigrateError> {
        let options = &self.options;
        // The preflight and the start of `follow` make their own checks.
        if options.replace || options.keep_existing || options.full_copy || options.follow {
            return Ok(None);
        }
        if options.is_aof {
            if follow::positions(stores)?.is_empty() {
                Existing::new(stores, false)?.check_libraries(None)?;
            }
            return Ok(None);
        }
        Sender::new(stores).probe(options.into_database.or(options.database).unwrap_or(0))?;
        let found = occupied(&mut lister, options, TEMPORARY_PREFIX);
        if matches!(self.input, Input::File(..)) {
            return Existing::new(stores, !matches!(found, Ok(None))).map(Some);
        }
        // A source that cannot be reached is reported first, as no option would help then.
        let libraries = self.live().map(Live::libraries).transpose()?.flatten();
        if let Some(database) = found.map_err(existing::of_lookup)? {
            return Err(existing::occupied(database));
        }
        Existing::new(stores, false)?.check_libraries(libraries).map(|()| None)
    }

    /// Reads the input on this thread, while workers send the batches.
    fn write(&self, stores: &Stores, io: &mut Io<'_>) -> Result<Counts, MigrateError> {
        std::thread::scope(|scope| {
            let (queue, batches) = mpsc::sync_channel::<Batch>(WORKERS);
            // Only workers hold the receiver, so the queue closes when the last one has failed.
            let workers: Vec<_> = std::iter::repeat_n(Arc::new(Mutex::new(batches)), WORKERS)
                .map(|batches| scope.spawn(move || stores.work(&batches)))
                .collect();
            let output = Output {
                sender: Sender::new(stores),
                queue,
                batches: BTreeMap::new(),
                kept: 0,
                is_unclaimed: false,
            };
            let counts = self.read(Some(output), None, io).inspect_err(|_| stores.abort());
            let mut kept = 0;
            for worker in workers {
                kept += worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            }
            counts.map(|counts| Counts { kept: counts.kept + kept, ..counts })
        })
    }

    /// Reads the input from its start. Without an output, that only checks it.
    fn read<'a>(
        &'a self,
        output: Option<Output<'a>>,
        existing: Option<Existing<'a>>,
        io: &mut Io<'_>,
    ) -> Result<Counts, MigrateError> {
        let mut loader = Loader {
            options: &self.options,
            status: Status::new(io.progress),
            now_ms: io.now_ms,
            output,
            existing,
            counts: Counts::default(),
        };
        match &self.input {
            Input::File(file, length) => {
                let mut file: &File = file;
                file.rewind()
                    .map_err(|why| MigrateError::local(format!("read {}", self.place), why))?;
                file::read(&mut loader, file, &self.place, Some(*length))
            }
            Input::Pipe(pipe) => file::read(&mut loader, pipe, &self.place, None),
            Input::Stdin => file::read(&mut loader, &mut *io.stdin, &self.place, None),
            Input::Aof(aof) => aof.check(&mut loader).map(drop),
            Input::Live(live) => live.copy(&mut loader),
        }?;
        if let Some(existing) = &mut loader.existing {
            existing.flush()?;
        }
        if let Some(output) = &mut loader.output {
            output.flush()?;
            loader.counts.kept = output.kept;
        }
        Ok(std::mem::take(&mut loader.counts))
    }
}

fn open(path: &Path) -> Result<Input, MigrateError> {
    if path.to_string_lossy().contains("://") {
        return Err(MigrateError::usage(
            "FILE is a URL (not shown, because it may contain a password)",
            "a running server is named by an option",
            "neoctl import --from URL -w",
        ));
    }
    let failed = |why: std::io::Error| MigrateError::local(format!("open {}", path.display()), why);
    let file = File::open(path).map_err(failed)?;
    let metadata = file.metadata().map_err(failed)?;
    if metadata.is_dir() {
        return Err(file::directory(path));
    }
    Ok(if metadata.is_file() { Input::File(file, metadata.len()) } else { Input::Pipe(file) })
}
