//! `import`: checking the source, writing its keys, and saying what became of them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Seek as _;
use std::path::Path;
use std::sync::{Arc, Mutex, mpsc};

use serde::Serialize;

use super::aof::Aof;
use super::file;
use super::live::Live;
use super::loader::{Counts, Loader, Output};
use super::preflight::Preflight;
use super::sender::{Batch, Sender, Stores};
use super::status::Status;
use super::url::Url;
use crate::args::Args;
use crate::args::Import;
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;
use crate::guard::Plan;
use crate::output::json::Number;
use crate::output::table::Page;
use crate::output::{Answer, print};
use crate::redis::Credentials;
use crate::survey::Surveyor;

/// Threads that send batches. A server does not read from a connection while that waits for the
/// log, so one connection would leave it idle.
const WORKERS: usize = 4;

/// What an import did, or in a dry run would do.
#[derive(Serialize)]
struct Imported {
    from: String,
    dry_run: bool,
    keys: Number,
    /// Keys that the target had, with `--keep-existing`.
    kept: Number,
    expired: Number,
    unsupported: Number,
    /// Keys that `--database` left out.
    other_databases: Number,
    /// Function libraries, including those that `--keep-existing` has kept.
    libraries: Number,
    /// Write commands of an append-only file, which follow its `keys`.
    #[serde(skip_serializing_if = "Option::is_none")]
    writes: Option<Number>,
    /// Of the target.
    databases: Vec<Number>,
}

enum Input {
    /// A regular file of this length, which can be read twice.
    File(File, u64),
    Pipe(File),
    Stdin,
    Aof(Aof),
    Live(Box<Live>),
}

/// What to import, from where.
struct Job {
    options: Import,
    input: Input,
    /// The input in words, without any password.
    place: String,
}

pub(super) fn run(
    args: &Args,
    options: &Import,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let job = Job::new(args, options)?;
    if let (Input::Live(live), true) = (&job.input, options.cut_over) {
        return super::cutover::run(args, &job.options, live, environment);
    }
    if let (Input::Live(live), true) = (&job.input, options.preflight) {
        return super::preflight::run(args, &job.options, live, environment);
    }
    let existing = if options.keep_existing { "keep" } else { "replace" };
    let plan = Plan::new(match (options.full_copy, options.follow) {
        (true, _) => format!("delete the target's keys, and write those of {}", job.place),
        (false, true) => format!("write the keys of {}, and follow its writes", job.place),
        _ if job.options.is_aof => format!("replay {} into the empty target", job.place),
        _ => format!("write the keys of {}, and {existing} those that exist", job.place),
    });
    let Some(token) = plan.allow(args.guard, environment)? else {
        let counts = job.read(None, environment)?;
        return print(&job.answer(counts), None, &args.output, environment);
    };
    let survey = Surveyor::new(&args.target)?.survey(environment.now_ms)?;
    let credentials = Credentials::new(&args.target.redis, environment)?;
    credentials.warn(environment);
    let stores = Stores::new(&survey, credentials, args.target.cluster.timeout, token)?;
    let mut sender = Sender::new(&stores);
    sender.probe(0)?;
    if matches!(job.input, Input::File(..)) {
        let databases = job.read(None, environment)?.databases;
        databases.into_iter().try_for_each(|database| sender.probe(database))?;
    }
    let counts = match &job.input {
        Input::Live(live) if options.follow => {
            let preflight = Preflight::new((live, &stores), &job.options, &survey)?;
            preflight.enforce(&mut Status::new(environment.stderr, false))?;
            super::follow::run((live, &stores), &job.options, &preflight.placement, environment)?
        }
        Input::Aof(aof) => aof.replay(&stores, &job.options, environment)?,
        _ if options.full_copy => {
            return Err(CliError::usage(
                "--full-copy requires --follow, or an append-only file",
                "any other import replaces the keys that it has, and deletes none",
                "leave it out, and flush the target first",
            ));
        }
        _ => job.write(&stores, environment)?,
    };
    print(&job.answer(counts), Some(&survey.header()), &args.output, environment)
}

impl Job {
    fn new(args: &Args, options: &Import) -> Result<Job, CliError> {
        let mut options = Import { is_dry_run: args.guard.dry_run, ..options.clone() };
        let (input, place) = match (&options.from, &options.file) {
            (Some(url), _) => {
                let live = Live::new(Url::parse(&url.0)?, &options, args.target.cluster.timeout)?;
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
            return Err(CliError::usage(
                "--keep-existing does not work with an append-only file",
                "its commands would change the keys that exist",
                "import it into an empty namespace",
            ));
        }
        if options.into_database.is_some() && options.database.is_none() {
            return Err(CliError::usage(
                "--into-database requires --database",
                "the keys of several databases may have the same names",
                "import one database at a time: --database 3 --into-database 0",
            ));
        }
        Ok(Job { options, input, place })
    }

    /// Reads the input on this thread, while workers send the batches.
    fn write(
        &self,
        stores: &Stores,
        environment: &mut Environment<'_>,
    ) -> Result<Counts, CliError> {
        std::thread::scope(|scope| {
            let (queue, batches) = mpsc::sync_channel::<Batch>(WORKERS);
            // Only workers hold the receiver, so the queue closes when the last one has failed.
            let workers: Vec<_> = std::iter::repeat_n(Arc::new(Mutex::new(batches)), WORKERS)
                .map(|batches| scope.spawn(move || stores.work(&batches)))
                .collect();
            let output =
                Output { sender: Sender::new(stores), queue, batches: BTreeMap::new(), kept: 0 };
            let counts = self.read(Some(output), environment).inspect_err(|_| stores.abort());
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
        environment: &mut Environment<'_>,
    ) -> Result<Counts, CliError> {
        let mut loader = Loader {
            options: &self.options,
            status: Status::new(environment.stderr, environment.stderr_is_terminal),
            now_ms: environment.now_ms,
            output,
            counts: Counts::default(),
        };
        match &self.input {
            Input::File(file, length) => {
                let mut file: &File = file;
                file.rewind()
                    .map_err(|why| CliError::local(format!("read {}", self.place), why))?;
                file::read(&mut loader, file, &self.place, Some(*length))
            }
            Input::Pipe(pipe) => file::read(&mut loader, pipe, &self.place, None),
            Input::Stdin => file::read(&mut loader, &mut *environment.stdin, &self.place, None),
            Input::Aof(aof) => aof.check(&mut loader).map(drop),
            Input::Live(live) => live.copy(&mut loader),
        }?;
        if let Some(output) = &mut loader.output {
            output.flush()?;
            loader.counts.kept = output.kept;
        }
        Ok(std::mem::take(&mut loader.counts))
    }

    fn answer(&self, counts: Counts) -> Imported {
        Imported {
            from: self.place.clone(),
            dry_run: self.options.is_dry_run,
            keys: Number(counts.keys.saturating_sub(counts.kept)),
            kept: Number(counts.kept),
            expired: Number(counts.expired),
            unsupported: Number(counts.unsupported),
            other_databases: Number(counts.other_databases),
            libraries: Number(counts.libraries.len() as u64),
            writes: self.options.is_aof.then_some(Number(counts.writes)),
            databases: counts.databases.into_iter().map(Number).collect(),
        }
    }
}

fn open(path: &Path) -> Result<Input, CliError> {
    if path.to_string_lossy().contains("://") {
        return Err(CliError::usage(
            "FILE is a URL (not shown, because it may contain a password)",
            "a running server is named by an option",
            "neoctl import --from URL -w",
        ));
    }
    let failed = |why: std::io::Error| CliError::local(format!("open {}", path.display()), why);
    let file = File::open(path).map_err(failed)?;
    let metadata = file.metadata().map_err(failed)?;
    if metadata.is_dir() {
        return Err(file::directory(path));
    }
    Ok(if metadata.is_file() { Input::File(file, metadata.len()) } else { Input::Pipe(file) })
}

impl Answer for Imported {
    const SCHEMA: &'static str = "import";

    fn page(&self, page: &mut Page) {
        let databases: Vec<String> = self.databases.iter().map(Number::to_string).collect();
        let mut facts = vec![
            ("from", self.from.clone(), ""),
            (
                "keys",
                self.keys.to_string(),
                if self.dry_run { "can be imported" } else { "imported" },
            ),
            ("databases", if databases.is_empty() { "-".into() } else { databases.join(", ") }, ""),
        ];
        facts.extend(self.writes.map(|it| ("writes", it.to_string(), "commands after those keys")));
        if self.libraries.0 > 0 {
            facts.push(("libraries", self.libraries.to_string(), "of functions"));
        }
        let left_out = [
            ("kept", self.kept, "already in the target, and not replaced"),
            ("expired", self.expired, "left out"),
            ("unsupported", self.unsupported, "left out, and listed on stderr"),
            ("not selected", self.other_databases, "in other databases of the source"),
        ];
        let left_out = left_out.into_iter().filter(|(_, count, _)| count.0 > 0);
        facts.extend(left_out.map(|(name, count, why)| (name, count.to_string(), why)));
        page.facts(&facts);
        if self.dry_run {
            page.blank();
            page.dim("Dry run: only the source was checked, and nothing was written.");
        }
    }
}
