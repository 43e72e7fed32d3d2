//! What `--follow` and `--cut-over` check before they act, and `import --preflight` checks alone.
//!
//! No check changes either side, or makes the source fork.

mod answer;
mod source;

use serde::Serialize;

use self::answer::Checked;
use self::source::Source;
use super::cutover::listing::Lister;
use super::follow::{self, Placement, checks};
use super::live::{Live, Master};
use super::sender::{Sender, Stores};
use super::status::Status;
use crate::args::{Args, Import};
use crate::code::{Code, Exit};
use crate::environment::Environment;
use crate::error::CliError;
use crate::output::print;
use crate::redis::Credentials;
use crate::survey::{Survey, Surveyor};

/// The first step of a migration that a finding stops.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Stops {
    Follow,
    CutOver,
    /// A warning.
    Nothing,
}

type Finding = (Stops, CliError);

/// The two sides of a migration.
pub(super) struct Preflight<'a> {
    live: &'a Live,
    stores: &'a Stores,
    options: &'a Import,
    pub placement: Placement,
}

/// Runs all checks, and prints what they find.
pub(super) fn run(
    args: &Args,
    options: &Import,
    live: &Live,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let (mut surveyor, timeout) = (Surveyor::new(&args.target)?, args.target.cluster.timeout);
    let survey = surveyor.survey(environment.now_ms)?;
    let credentials = Credentials::new(&args.target.redis, environment)?;
    credentials.warn(environment);
    let stores = Stores::for_reading(&survey, credentials, timeout)?;
    Sender::new(&stores).probe(0)?;
    let preflight = Preflight::new((live, &stores), options, &survey)?;
    let mut findings = preflight.findings()?;
    // An import checks these itself, once it holds the positions.
    let start = if options.full_copy {
        Ok(())
    } else if preflight.is_new()? {
        let credentials = Credentials::new(&args.target.redis, environment)?;
        expect_empty(&mut Lister { surveyor, credentials, timeout }, options)
    } else {
        checks::resumable((live, &stores), options, &live.masters()?)
    };
    findings.extend(start.err().map(|error| (Stops::Follow, error)));
    let answer = Checked::new(live.url.address(), &findings);
    print(&answer, Some(&survey.header()), &args.output, environment)
}

impl<'a> Preflight<'a> {
    pub(super) fn new(
        (live, stores): (&'a Live, &'a Stores),
        options: &'a Import,
        survey: &Survey,
    ) -> Result<Preflight<'a>, CliError> {
        Ok(Preflight { live, stores, options, placement: checks::placement(stores, survey)? })
    }

    /// Fails with the first finding that stops this run, and notes the others.
    pub(super) fn enforce(&self, status: &mut Status<'_>) -> Result<(), CliError> {
        let Import { cut_over, is_dry_run, .. } = *self.options;
        let is_fatal = |(stops, _): &Finding| {
            !is_dry_run && (*stops == Stops::Follow || (*stops == Stops::CutOver && cut_over))
        };
        let (fatal, others): (Vec<_>, Vec<_>) = self.findings()?.into_iter().partition(is_fatal);
        if let Some((_, error)) = fatal.into_iter().next() {
            return Err(error);
        }
        for (_, error) in others {
            status.note(&format!("{error}: {}; {}", error.why(), error.hint()));
        }
        Ok(())
    }

    /// Whether an import would begin with a snapshot.
    fn is_new(&self) -> Result<bool, CliError> {
        Ok(self.options.full_copy || follow::positions(self.stores)?.is_empty())
    }

    fn findings(&self) -> Result<Vec<Finding>, CliError> {
        let (is_new, mut checked) = (self.is_new()?, Vec::new());
        checked.push((Stops::Follow, checks::commands(self.stores)));
        for Master { address, .. } in &self.live.masters()? {
            let mut source = Source::open(self.live, address)?;
            checked.push((Stops::Follow, source.check_replication()));
            if is_new {
                checked.push((Stops::Follow, super::fence::expect_none(self.live, address)));
                checked.push((Stops::Follow, self.check_databases(&source)));
            }
            checked.push((
                Stops::CutOver,
                source.check_cut_over(self.options.database.is_none_or(|it| it == 0)),
            ));
            if !self.options.keep_source_writable {
                checked.push((Stops::CutOver, source.check_fence()));
            }
            let warnings = source.review_commands(self.placement.unit())?;
            checked.extend(warnings.into_iter().map(|warning| (Stops::Nothing, Err(warning))));
        }
        if !is_new {
            checked.push((Stops::CutOver, self.check_spans()));
        }
        Ok(checked.into_iter().filter_map(|(stops, it)| Some((stops, it.err()?))).collect())
    }

    /// Fails if the target lacks a database that the snapshot would fill.
    fn check_databases(&self, source: &Source<'_>) -> Result<(), CliError> {
        let mut sender = Sender::new(self.stores);
        match self.options.into_database.or(self.options.database) {
            Some(database) => sender.probe(database),
            None => source.info.databases().try_for_each(|database| sender.probe(database)),
        }
    }

    /// Fails if the import has seen a command that the target would refuse from the application.
    pub(super) fn check_spans(&self) -> Result<(), CliError> {
        if self.options.allow_cross_slot || self.placement.unit().is_none() {
            return Ok(());
        }
        let spans = checks::spans(self.stores)?;
        let Some(why) = spans.iter().find_map(|it| self.placement.refusal(it)) else {
            return Ok(());
        };
        Err(CliError::Transfer {
            code: &Code::CUT_OVER,
            what: "the application would fail on the target",
            place: self.live.url.address(),
            why,
            hint: "give the target one Region and --cluster-mode no, with --proxy in a cluster; if \
                   the application no longer does this, cut over with --allow-cross-slot",
        })
    }
}

/// Fails if the target has keys in a database that the import writes to.
fn expect_empty(lister: &mut Lister, options: &Import) -> Result<(), CliError> {
    let selected = options.into_database.or(options.database);
    for database in selected.map_or_else(|| lister.databases(), |it| Ok([it].into()))? {
        for mut scan in lister.scans(database)? {
            while let Some(names) = scan.next()? {
                if names.iter().any(|name| !name.starts_with(follow::KEY_PREFIX.as_bytes())) {
                    return Err(follow::not_empty(database));
                }
            }
        }
    }
    Ok(())
}
