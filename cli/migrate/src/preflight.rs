//! What `--follow` and `--cut-over` check before they act, and `import --preflight` checks alone.
//!
//! No check changes either side, or makes the source fork.

mod indexes;
mod settings;
mod source;

use serde::Serialize;

use self::source::Source;
use crate::error::{ErrorKind, MigrateError};
use crate::existing::Existing;
use crate::follow::{self, Placement, checks};
use crate::listing::Lister;
use crate::live::Live;
use crate::options::Options;
use crate::sender::{Sender, Stores};
use crate::slot_map::Master;
use crate::target::Survey;

/// The first step of a migration that a finding stops.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Stops {
    /// `import --follow`.
    Follow,
    /// `import --cut-over`.
    CutOver,
    /// A warning.
    Nothing,
}

/// A problem, and the step that it stops.
pub type Finding = (Stops, MigrateError);

/// The two sides of a migration.
pub(crate) struct Preflight<'a> {
    live: &'a Live,
    stores: &'a Stores,
    options: &'a Options,
    pub placement: Placement,
}

/// Runs all checks.
pub fn run(
    (live, stores): (&Live, &Stores),
    options: &Options,
    survey: &Survey,
    lister: &mut Lister,
) -> Result<Vec<Finding>, MigrateError> {
    Sender::new(stores).probe(0)?;
    let preflight = Preflight::new((live, stores), options, survey)?;
    let mut findings = preflight.findings()?;
    // An import checks these itself, once it holds the positions.
    let start = if options.full_copy {
        Ok(())
    } else if preflight.is_new()? {
        expect_empty(lister, options)
    } else {
        checks::resumable((live, stores), options, &live.masters()?)
    };
    findings.extend(start.err().map(|error| (Stops::Follow, error)));
    Ok(findings)
}

impl<'a> Preflight<'a> {
    pub(crate) fn new(
        (live, stores): (&'a Live, &'a Stores),
        options: &'a Options,
        survey: &Survey,
    ) -> Result<Preflight<'a>, MigrateError> {
        Ok(Preflight { live, stores, options, placement: checks::placement(stores, survey)? })
    }

    /// Fails with the first finding that stops this run, and returns the others.
    pub(crate) fn enforce(&self) -> Result<Vec<MigrateError>, MigrateError> {
        let Options { cut_over, is_dry_run, .. } = *self.options;
        let is_fatal = |(stops, _): &Finding| {
            !is_dry_run && (*stops == Stops::Follow || (*stops == Stops::CutOver && cut_over))
        };
        let (fatal, others): (Vec<_>, Vec<_>) = self.findings()?.into_iter().partition(is_fatal);
        if let Some((_, error)) = fatal.into_iter().next() {
            return Err(error);
        }
        Ok(others.into_iter().map(|(_, error)| error).collect())
    }

    /// Whether an import would begin with a snapshot.
    fn is_new(&self) -> Result<bool, MigrateError> {
        Ok(self.options.full_copy || follow::positions(self.stores)?.is_empty())
    }

    fn findings(&self) -> Result<Vec<Finding>, MigrateError> {
        let (is_new, mut checked) = (self.is_new()?, Vec::new());
        checked.push((Stops::Follow, checks::commands(self.stores)));
        let masters = self.live.masters()?;
        for Master { address, .. } in &masters {
            let mut source = Source::open(self.live, address)?;
            checked.push((Stops::Follow, source.check_replication()));
            if is_new {
                checked.push((Stops::Follow, crate::fence::expect_none(self.live, address)));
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
        // The masters of a cluster have the same indexes and settings, as a rule.
        if let Some(Master { address, .. }) = masters.first() {
            let findings = self.check_indexes(address, is_new)?;
            checked.extend(findings.into_iter().map(|(stops, error)| (stops, Err(error))));
            let mut target = self.stores.connect_to_any()?.1;
            let mut source = self.live.connect(address)?;
            let findings = settings::review(&mut source, &mut target, self.options)?;
            checked.extend(findings.into_iter().map(|(stops, error)| (stops, Err(error))));
        }
        if is_new && !self.options.replace && !self.options.full_copy {
            let existing = Existing::new(self.stores, false)?;
            checked.push((Stops::Follow, existing.check_libraries(self.live.libraries()?)));
        }
        if !is_new {
            checked.push((Stops::CutOver, self.check_spans()));
        }
        Ok(checked.into_iter().filter_map(|(stops, it)| Some((stops, it.err()?))).collect())
    }

    /// Fails if the target lacks a database that the snapshot would fill.
    fn check_databases(&self, source: &Source<'_>) -> Result<(), MigrateError> {
        let mut sender = Sender::new(self.stores);
        match self.options.into_database.or(self.options.database) {
            Some(database) => sender.probe(database),
            None => source.info.databases().try_for_each(|database| sender.probe(database)),
        }
    }

    /// Fails if the import has seen a command that the target would refuse from the application.
    pub(crate) fn check_spans(&self) -> Result<(), MigrateError> {
        if self.options.allow_cross_slot || self.placement.unit().is_none() {
            return Ok(());
        }
        let spans = checks::spans(self.stores)?;
        let Some(why) = spans.iter().find_map(|it| self.placement.refusal(it)) else {
            return Ok(());
        };
        Err(MigrateError::Failed {
            code: ErrorKind::CutOver,
            what: "the application would fail on the target",
            place: self.live.url.address(),
            why,
            hint: "run the target with --cluster-mode no, and --proxy in a \
                   cluster; if the application no longer does this, cut over with \
                   --allow-cross-slot",
        })
    }
}

/// Fails if the target has keys in a database that the import writes to.
fn expect_empty(lister: &mut Lister, options: &Options) -> Result<(), MigrateError> {
    let found = occupied(lister, options, follow::KEY_PREFIX)?;
    found.map_or(Ok(()), |database| Err(follow::not_empty(database)))
}

/// The first database that the import writes to and that already has keys, other than the
/// import's own, which begin with `own_prefix`.
pub(crate) fn occupied(
    lister: &mut Lister,
    options: &Options,
    own_prefix: &str,
) -> Result<Option<u64>, MigrateError> {
    let selected = options.into_database.or(options.database);
    for database in selected.map_or_else(|| lister.databases(), |it| Ok([it].into()))? {
        for mut scan in lister.scans(database)? {
            while let Some(names) = scan.next()? {
                if names.iter().any(|name| !name.starts_with(own_prefix.as_bytes())) {
                    return Ok(Some(database));
                }
            }
        }
    }
    Ok(None)
}
