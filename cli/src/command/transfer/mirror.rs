//! `export --follow` and `export --cut-over`: the source for `neokv_migrate`, and the results.

use std::time::Duration;

use bytes::Bytes;
use neokv_backup::cut::{self, Cut};
use neokv_backup::feed::{Clocks, Feed};
use neokv_backup::target::Target;
use neokv_encoding::catalog::{Catalog, SETTINGS};
use neokv_encoding::journal::feed::FeedError;
use neokv_encoding::journal::{self, Id};
use neokv_migrate::error::MigrateError;
use neokv_migrate::mirror::{self, Answered, FollowOptions, Job, Origin, Quiet, Scope, Stop};
use neokv_migrate::target::WritePermit;
use neokv_redis::catalog::fence;
use neokv_redis::config::EventClasses;
use serde::Serialize;

use super::cutover::DifferingKey;
use super::source_stores::SourceStores;
use super::{Stderr, export};
use crate::args::{Export, Globals};
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;
use crate::guard::Plan;
use crate::output::json::Number;
use crate::output::table::Page;
use crate::output::{Answer, print};
use crate::server_catalog;

/// What `--follow` has done before a cut-over stopped it.
#[derive(Serialize)]
struct Followed {
    to: String,
    namespace: u32,
    dry_run: bool,
    is_resumed: bool,
    keys: Number,
    effects: Number,
}

/// What the comparison found, and whether the application must now use the target.
#[derive(Serialize)]
struct CutOver {
    to: String,
    dry_run: bool,
    is_cut_over: bool,
    without_source: bool,
    /// A command has failed inside EXEC, or the target has lost keys.
    is_broken: bool,
    /// Unless it is broken, the target has every change up to this ID.
    position: String,
    /// Null if nothing was compared.
    keys: Option<Number>,
    /// Keys that differed, but were being written. Only a dry run or a difference leaves any.
    undecided: Number,
    differences: Vec<DifferingKey>,
    /// For how long neither side could take writes. Null unless the source now refuses them.
    pause_ms: Option<Number>,
}

/// What `--resume-writes` has found.
#[derive(Serialize)]
struct Resumed {
    namespace: u32,
    dry_run: bool,
    was_stopped: bool,
}

/// Lifts the fence that a cut-over has left.
pub(super) fn resume_writes(
    args: &Globals,
    options: &Export,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let mut source = Source::open(args, options, environment)?;
    let namespace = source.scope.namespace;
    let was_stopped = fence::is_set(&source.catalog()?, namespace);
    let plan = Plan::new(format!("let namespace {namespace} take writes again"));
    if plan.allow(args.guard, environment)?.is_some() {
        source.lift_fence().map_err(|why| CliError::local("resume the writes", why))?;
    }
    let answer = Resumed { namespace, dry_run: args.guard.dry_run, was_stopped };
    print(&answer, None, &args.output, environment)
}

pub(super) fn run(
    args: &Globals,
    options: &Export,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let url = options.to.as_ref().map_or("", |url| &url.0);
    let file = options.to_password_file.as_ref();
    let password = || Ok(file.map(|it| it.read("--to-password-file")).transpose()?);
    let job = Job::new(url, options.tls(), password, args.target.cluster.timeout)?;
    let (to, dry_run) = (job.place.clone(), args.guard.dry_run);
    let plan = Plan::new(match (options.cut_over, options.full_copy) {
        (true, _) if !options.keep_source_writable && !options.without_source => {
            format!("make the namespace refuse all writes, and end the export to {to}")
        }
        (true, _) => format!("end the export to {to}, and let its keys expire"),
        (false, true) => {
            format!("delete the keys, functions and indexes of {to}, and export to it")
        }
        (false, false) => format!("write the keys of a namespace and their changes to {to}"),
    });
    let token = plan.allow(args.guard, environment)?;
    let permit = token.as_ref().map(|it| it as &dyn WritePermit);
    let source = (!options.without_source).then(|| Source::open(args, options, environment));
    let mut source = source.transpose()?;
    let progress = &mut Stderr::new(environment.stderr, environment.stderr_is_terminal);
    if let Some(mut source) = source.take_if(|_| options.follow) {
        let Export { full_copy, skip_unsupported, .. } = *options;
        let how = FollowOptions { full_copy, skip_unsupported };
        let done = job.follow(&mut source, how, permit, progress)?;
        let (keys, effects) = (Number(done.keys), Number(done.effects));
        let (namespace, is_resumed) = (source.scope.namespace, done.is_resumed);
        let answer = Followed { to, namespace, dry_run, is_resumed, keys, effects };
        return print(&answer, None, &args.output, environment);
    }
    let quiet = Quiet { period: options.quiet_period, max_wait: options.max_wait };
    let stop = if options.keep_source_writable {
        Stop::Quiet(quiet)
    } else {
        Stop::Fence(options.max_pause)
    };
    let origin = source.as_mut().map(|it| (it as &mut dyn Origin, stop));
    let outcome = job.cut_over(origin, permit, progress)?;
    let keys = outcome.compared.as_ref().map(|it| Number(it.keys));
    let compared = outcome.compared.unwrap_or_default();
    let answer = CutOver {
        to,
        dry_run,
        is_cut_over: outcome.is_cut_over,
        without_source: options.without_source,
        is_broken: outcome.is_broken,
        position: outcome.position.to_string(),
        keys,
        undecided: Number(compared.undecided),
        pause_ms: outcome.pause.map(|it| Number(it.as_millis().try_into().unwrap_or(u64::MAX))),
        differences: compared.differences.into_iter().map(DifferingKey::new).collect(),
    };
    print(&answer, None, &args.output, environment)
}

/// The server or cluster that the command line names.
struct Source<'a> {
    target: &'a dyn Target,
    feed: Feed<'a>,
    stores: SourceStores<'a>,
    scope: Scope,
    allows_other_settings: bool,
}

impl<'a> Source<'a> {
    fn open(
        args: &'a Globals,
        options: &Export,
        environment: &Environment<'_>,
    ) -> Result<Source<'a>, CliError> {
        let target = &args.target;
        let feed = Feed::open(target)?;
        // SWAPDB is refused while the journal is on, so the order of the databases holds.
        let cut = Cut::take(target, cut::MAX_PAUSE)?;
        let namespace = export::namespace(args, options, &cut, environment)?;
        let identity = cut.keyspace.read(|parts| parts.first()?.0.identity);
        let cluster = identity.map_or(0, |it| it.cluster_id);
        let scope = Scope { cluster, namespace, databases: export::databases(&cut, namespace)? };
        let allows_other_settings = options.allow_other_settings;
        Ok(Source { target, feed, stores: SourceStores::new(target), scope, allows_other_settings })
    }
}

impl Origin for Source<'_> {
    fn scope(&self) -> &Scope {
        &self.scope
    }

    fn cut(&mut self) -> Answered<mirror::Cut> {
        if let Err(refusal) = self.now()? {
            return Ok(Err(refusal));
        }
        let cut = Cut::take(self.target, cut::MAX_PAUSE)?;
        let Some(clocks) = Clocks::of(&cut)? else {
            return Ok(Err(FeedError::Stalled("the journal is starting or stopping".into())));
        };
        let (keyspace, start) = (cut.keyspace, clocks.anchored_start());
        Ok(Ok(mirror::Cut { keyspace, start, holds: Box::new(move |it| clocks.holds(it)) }))
    }

    fn now(&mut self) -> Answered<Id> {
        self.feed.now(false)
    }

    fn read(&mut self, after: Id, wait: Duration) -> Answered<journal::Page> {
        Ok(self.feed.read(after, wait)?.map(|(page, _)| page))
    }

    fn catalog(&mut self) -> Result<Catalog, MigrateError> {
        if self.target.asks_cluster()? {
            return self.target.catalog(self.scope.cluster);
        }
        let stopped = || CliError::local("read the catalog", "the server is not running");
        Ok(server_catalog::ask(&self.target.session()?.ok_or_else(stopped)?)?)
    }

    fn run(&mut self, stored: u32, commands: &[Vec<Bytes>]) -> Result<Vec<Bytes>, String> {
        self.stores.read(stored, commands)
    }

    fn required_events(&mut self) -> Result<String, MigrateError> {
        if self.allows_other_settings {
            return Ok(String::new());
        }
        // CONFIG SET overrides the option.
        let catalog = self.catalog()?;
        if let Some((_, value)) = catalog.section(SETTINGS).find(|it| it.0 == EventClasses::OPTION)
        {
            return Ok(String::from_utf8_lossy(value).into_owned());
        }
        let option = self.stores.option(EventClasses::OPTION);
        option.map_err(|why| MigrateError::local("read the options of the source", why))
    }

    fn check_fence(&mut self) -> Result<(), String> {
        self.stores.check_fence()
    }

    fn fence(&mut self) -> Result<(), String> {
        self.stores.set_fence(self.scope.namespace, true)?;
        self.stores.confirm_fence(self.scope.namespace)
    }

    fn lift_fence(&mut self) -> Result<(), String> {
        self.stores.set_fence(self.scope.namespace, false)
    }
}

impl Answer for Resumed {
    const SCHEMA: &'static str = "export-resume-writes";

    fn page(&self, page: &mut Page) {
        page.facts(&[("namespace", self.namespace.to_string(), "")]);
        page.blank();
        page.text(match (self.was_stopped, self.dry_run) {
            (false, _) => "Its writes were not stopped.",
            (true, true) => "Dry run: it still refuses writes.",
            (true, false) => "It takes writes again. It lacks any that the target has taken.",
        });
    }
}

impl Answer for Followed {
    const SCHEMA: &'static str = "export-follow";

    fn page(&self, page: &mut Page) {
        page.facts(&[
            ("to", self.to.clone(), ""),
            ("namespace", self.namespace.to_string(), ""),
            ("keys", self.keys.to_string(), if self.dry_run { "checked" } else { "copied" }),
            (
                "effects",
                self.effects.to_string(),
                if self.dry_run { "checked" } else { "followed" },
            ),
        ]);
        if self.dry_run {
            page.blank();
            page.dim(match self.is_resumed {
                true => "Dry run: the export would resume. Nothing was written.",
                false => "Dry run: the export would begin with a copy. Nothing was written.",
            });
        }
    }
}

impl Answer for CutOver {
    const SCHEMA: &'static str = "export-cut-over";

    fn page(&self, page: &mut Page) {
        let remark = match self.is_broken {
            true => "INCOMPLETE: a command has failed inside EXEC, or the target has lost keys",
            false => "the target has all changes up to this ID",
        };
        let mut facts =
            vec![("to", self.to.clone(), ""), ("position", self.position.clone(), remark)];
        facts.extend(self.keys.map(|keys| ("keys", keys.to_string(), "compared")));
        facts.extend(self.pause_ms.map(|ms| ("pause", format!("{ms} ms"), "")));
        if self.undecided.0 > 0 {
            let remark = "keys were being written; only the pause of a cut-over can compare them";
            facts.push(("undecided", self.undecided.to_string(), remark));
        }
        page.facts(&facts);
        page.blank();
        DifferingKey::list(&self.differences, page);
        page.text(match (self.is_negative(), self.dry_run, self.without_source) {
            (true, ..) => "The two sides differ. Keep the application on the source.",
            (false, true, _) => "Dry run: nothing was changed.",
            (false, false, true) => {
                "The export has ended. The target may lack the changes after that position."
            }
            (false, false, false) if self.pause_ms.is_some() => {
                "Both sides are equal, and the source refuses writes. Point the application at \
                 the target."
            }
            (false, false, false) => {
                "The export has ended. Later writes to the source are not copied. Point the \
                 application at the target."
            }
        });
    }

    fn is_negative(&self) -> bool {
        !self.differences.is_empty()
    }
}
