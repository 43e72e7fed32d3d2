//! `import`, `import-users` and `export`: moving data in from Redis, and out again.
//!
//! `neokv_migrate` does the work. These modules ask for permission, and print.

mod cutover;
mod export;
mod import;
mod mirror;
mod preflight;
mod source_stores;
mod users;

use std::io::Write;
use std::path::Path;

use neokv_encoding::marker;
use neokv_migrate::error::MigrateError;
use neokv_migrate::listing::Lister;
use neokv_migrate::sender::Stores;
use neokv_migrate::target;

use crate::args::{Globals, Migration};
use crate::code::Exit;
use crate::environment::{Environment, Progress};
use crate::error::CliError;
use crate::guard::WriteToken;
use crate::output::escape;
use crate::output::header::Header;
use crate::redis::Credentials;
use crate::survey::{SourceKind, Survey, Surveyor};

/// Whether a file is the `dump.rdb` of a data directory. A server does not start beside one that it
/// has not saved itself, and in the image that directory is the current one.
fn is_where_a_server_saves(file: &Path) -> bool {
    file.ends_with("dump.rdb") && file.with_file_name(marker::FILE_NAME).is_file()
}

pub(super) fn run(
    args: &Globals,
    migration: &Migration,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    match migration {
        Migration::Import(options) => import::run(args, options, environment),
        Migration::ImportUsers(options) => users::run(args, options, environment),
        Migration::Export(options) => match &options.file {
            Some(file) => export::run(args, options, file, environment),
            None if options.resume_writes => mirror::resume_writes(args, options, environment),
            None => mirror::run(args, options, environment),
        },
    }
}

/// The servers that an import writes to.
struct Destination {
    stores: Stores,
    survey: target::Survey,
    lister: Lister,
    header: Header,
}

impl Destination {
    /// Finds the leaders. Without a token they are only read.
    fn find(
        args: &Globals,
        token: Option<WriteToken>,
        environment: &mut Environment<'_>,
    ) -> Result<Destination, CliError> {
        let mut surveyor = Surveyor::new(&args.target)?;
        let survey = surveyor.survey(environment.now_ms)?;
        let header = survey.header();
        let survey = leaders(survey);
        let credentials = Credentials::new(&args.target.redis, environment)?;
        credentials.warn(environment);
        let credentials = credentials.inner;
        let timeout = args.target.cluster.timeout;
        let stores = match token {
            Some(token) => Stores::new(&survey, credentials.clone(), timeout, &token)?,
            None => Stores::for_reading(&survey, credentials.clone(), timeout)?,
        };
        let surveyor = Box::new(move |now_ms| Ok(leaders(surveyor.survey(now_ms)?)));
        Ok(Destination {
            stores,
            survey,
            lister: Lister { surveyor, credentials, timeout },
            header,
        })
    }
}

/// What a migration needs of a survey.
fn leaders(survey: Survey) -> target::Survey {
    target::Survey {
        asked: survey.asked,
        is_running: survey.kind != SourceKind::Files,
        stores: survey.stores,
        regions: survey.regions.values().map(|it| (it.descriptor.slots, it.leader())).collect(),
    }
}

/// Progress and notes on stderr, while stdin or stdout carries a file.
struct Stderr<'a> {
    stream: &'a mut (dyn Write + Send),
    is_terminal: bool,
}

impl<'a> Stderr<'a> {
    fn new(stream: &'a mut (dyn Write + Send), is_terminal: bool) -> Stderr<'a> {
        Stderr { stream, is_terminal }
    }
}

impl neokv_migrate::status::Progress for Stderr<'_> {
    fn note(&mut self, text: &str) {
        let _closed = writeln!(self.stream, "note: {}", escape::text(text));
    }

    fn warn(&mut self, warning: MigrateError) {
        let error = CliError::from(warning);
        self.note(&format!("{error}: {}; {}", error.why(), error.hint()));
    }

    fn has_line(&self) -> bool {
        self.is_terminal
    }

    fn show(&mut self, text: &str) {
        Progress::new(self.stream, self.is_terminal).show(text);
    }
}
