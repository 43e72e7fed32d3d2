//! The queries and actions that exist, and the command of `neoctl` behind each.
//!
//! A request is a typed value, never a command line. Its texts become the values of fixed options,
//! so it cannot name another command, source or file, nor grant itself `--write`.

use std::ffi::OsString;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use clap::CommandFactory as _;
use neokv_resp::inline::split_args;
use serde::{Deserialize, Serialize};

use super::controls::Controls;
use super::reply::{Bounded, Reply};
use super::state::Poller;
use super::{events, keys, logs};
use crate::args::{Invocation, Sampling};
use crate::code::Exit;
use crate::command::culprits::Ports;
use crate::command::{self, messages};
use crate::environment::{Environment, now_ms, with_captured};
use crate::error::CliError;
use crate::output::paint::Color;
use crate::output::{self, Answer, Form};
use crate::redis::{Credentials, PASSWORD};
use crate::server_catalog;
use crate::survey::{SourceKind, Survey};
use crate::target::{About, Target};

/// Polls wait for `--timeout` divided by this, because a store that hangs stalls the whole view.
const POLL_TIMEOUT_DIVISOR: u32 = 5;

/// How long queries rely on a survey for the places of Regions and leaders.
const SURVEY_LIFETIME: Duration = Duration::from_secs(3);

/// How hot keys and busy clients are sampled. Its limit is also that of slow commands.
const SAMPLING: Sampling = Sampling { time: Duration::from_secs(1), limit: 20 };

const JSON: output::Options =
    output::Options { form: Form::JsonLine, color: Color::Never, width: None, no_pager: true };

/// A request that only reads. `key` and `bytes` are hexadecimal.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Deserialize)]
#[serde(tag = "query", rename_all = "kebab-case", deny_unknown_fields)]
pub(super) enum Query {
    Logs { region: u64, to: Option<u64> },
    Messages { region: u64 },
    Entry { region: u64, store: Option<u64>, index: u64 },
    Keys(keys::Search),
    DumpKey { key: String, namespace: Option<u32> },
    Explain(Explain),
    Events,
    Doctor,
    Tenants,
    SlowLog,
    HotKeys,
    BusyClients,
    LastBackup,
}

/// The options of `explain`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Explain {
    bytes: String,
    family: Option<String>,
    value: Option<bool>,
    key: Option<String>,
    resp: Option<bool>,
}

/// A request that may change something, if the console is writable.
#[derive(Debug, Deserialize)]
#[serde(tag = "action", rename_all = "kebab-case", deny_unknown_fields)]
pub(super) enum Action {
    Trace { line: String, dry_run: Option<bool> },
    Split { region: u64, at: Option<u16> },
    Merge { region: u64, neighbour: u64 },
    Transfer { region: u64, store: u64 },
    Drain { store: u64 },
    Serve { store: u64 },
}

/// Answers requests about one source. Its methods block.
pub(super) struct Backend {
    target: Target,
    /// The same, with the timeout of polls.
    polled: Target,
    writable: bool,
    password: Option<OsString>,
    pub(super) controls: Option<Controls>,
    poller: Mutex<Poller>,
    survey: Mutex<Option<(Instant, Arc<Survey>)>>,
}

impl Backend {
    pub(super) fn new(
        target: &Target,
        writable: bool,
        password: Option<OsString>,
        controls: Option<Controls>,
    ) -> Result<Backend, CliError> {
        let (target, mut polled) = (target.clone(), target.clone());
        polled.cluster.timeout /= POLL_TIMEOUT_DIVISOR;
        let (poller, survey) = (Mutex::new(Poller::new(&polled)?), Mutex::default());
        Ok(Backend { target, polled, writable, password, controls, poller, survey })
    }

    /// Polls the source.
    pub(super) fn state(&self) -> Result<Reply, CliError> {
        let mut poller = self.poller.lock().unwrap_or_else(PoisonError::into_inner);
        let (survey, mut state) = poller.poll()?;
        *self.survey.lock().unwrap_or_else(PoisonError::into_inner) =
            Some((Instant::now(), Arc::new(survey)));
        state.writable = self.writable;
        state.playground = self.controls.as_ref().map(|it| it.status.borrow().clone());
        Reply::of(&state)
    }

    /// Whether the source must be polled before a request can be routed.
    pub(super) fn needs_poll(&self) -> bool {
        let survey = self.survey.lock().unwrap_or_else(PoisonError::into_inner);
        survey.as_ref().is_none_or(|(made, _)| made.elapsed() > SURVEY_LIFETIME)
    }

    fn survey(&self) -> Arc<Survey> {
        let survey = self.survey.lock().unwrap_or_else(PoisonError::into_inner);
        survey.as_ref().map(|(_, survey)| Arc::clone(survey)).unwrap_or_default()
    }

    pub(super) fn query(&self, query: Query) -> Result<Reply, CliError> {
        let (survey, mut store) = (self.survey(), None);
        let line = match query {
            Query::Logs { region, to } => {
                return Reply::of(&logs::ask(&self.polled, &survey, region, to)?);
            }
            // The shared survey saves asking every store again, and remembers what dead ones said.
            Query::Messages { region } => {
                let messages = messages::ask(&self.polled, &survey, Some(region), None)?;
                return self.print(&messages, &survey);
            }
            Query::Entry { region, store: on, index } => {
                store = on.filter(|_| survey.kind == SourceKind::Cluster);
                Line::new(&format!("raft entry {index} --region={region}"))
            }
            Query::Keys(search) => return enveloped(keys::browse(&self.target, &search)?),
            Query::Events => return enveloped((events::recorded(&survey), Vec::new())),
            Query::SlowLog => return self.ask_ports(|it| it.slow_commands(SAMPLING.limit)),
            Query::HotKeys => return self.ask_ports(|it| it.hot_keys(SAMPLING)),
            Query::BusyClients => return self.ask_ports(|it| it.busy_clients(SAMPLING)),
            Query::LastBackup => return enveloped((last_backup(&self.target)?, Vec::new())),
            Query::Doctor => Line::new("doctor"),
            Query::Tenants => Line::new("namespace list"),
            Query::DumpKey { key, namespace } => Line::new("dump-key --limit=50 --annotate=all")
                .with("--namespace=", namespace)
                .with("hex:", Some(key)),
            Query::Explain(Explain { bytes, family, value, key, resp }) => Line::new("explain")
                .with("hex:", Some(bytes))
                .with("--family=", family)
                .with("--key=hex:", key)
                .flag("--value", value)
                .flag("--resp", resp),
        };
        self.run(&line, self.target.on_store(store), false)
    }

    /// Runs a command of `top`, with the shared survey.
    fn ask_ports<A: Answer>(
        &self,
        ask: impl FnOnce(&Ports<'_>) -> Result<A, CliError>,
    ) -> Result<Reply, CliError> {
        let survey = &self.survey();
        let credentials = &Credentials::with_password(&self.target.redis, self.password.clone())?;
        let ports = Ports { survey, credentials, timeout: self.polled.cluster.timeout };
        self.print(&ask(&ports)?, survey)
    }

    pub(super) fn act(&self, action: Action) -> Result<Reply, CliError> {
        let line = match action {
            Action::Trace { line, dry_run } => {
                let invalid = |why| CliError::usage("invalid command", why, "SET greeting hello");
                let words =
                    split_args(line.as_bytes()).map_err(|_| invalid("unbalanced quotes"))?;
                if words.is_empty() {
                    return Err(invalid("the command is empty"));
                }
                let trace = Line::new("trace").flag("--dry-run", dry_run);
                words.iter().fold(trace, |line, word| line.with("hex:", Some(hex::encode(word))))
            }
            Action::Split { region, at } => {
                Line::new(&format!("region split {region}")).with("--at=", at)
            }
            Action::Merge { region, neighbour } => {
                Line::new(&format!("region merge {region} {neighbour}"))
            }
            Action::Transfer { region, store } => {
                Line::new(&format!("region transfer {region} {store}"))
            }
            Action::Drain { store } => Line::new(&format!("store drain {store}")),
            Action::Serve { store } => Line::new(&format!("store serve {store}")),
        };
        // The command's own guard refuses a change.
        self.run(&line, self.target.clone(), self.writable).map_err(|error| match error {
            CliError::NotAllowed { why, .. } if !self.writable => CliError::NotAllowed {
                what: "the console is read-only",
                why,
                hint: "restart neoctl web with --write (-w)",
            },
            other => other,
        })
    }

    fn run(&self, line: &Line, target: Target, may_write: bool) -> Result<Reply, CliError> {
        let Invocation { mut args, action } = Invocation::read(Invocation::command(), &line.0)
            .map_err(|error| {
                let text = error.to_string();
                let why =
                    text.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ");
                CliError::usage("invalid request", why, "correct the request")
            })?;
        (args.target, args.output, args.guard.write) = (target, JSON, may_write);
        self.capture(|environment| command::execute(&args, &action, environment))
    }

    fn print(&self, answer: &impl Answer, survey: &Survey) -> Result<Reply, CliError> {
        self.capture(|environment| {
            output::print(answer, Some(&survey.header()), &JSON, environment)
        })
    }

    /// Returns what a command prints.
    fn capture(
        &self,
        command: impl FnOnce(&mut Environment<'_>) -> Result<Exit, CliError>,
    ) -> Result<Reply, CliError> {
        let mut json = Bounded::default();
        let variable = |name: &str| self.password.clone().filter(|_| name == PASSWORD);
        with_captured(&mut json, now_ms(), &variable, command)?;
        json.try_into()
    }
}

/// When the last backup was taken, in milliseconds since 1970. `None` if none is recorded.
fn last_backup(target: &Target) -> Result<Option<u64>, CliError> {
    let catalog = if target.asks_cluster()? {
        let Some(cluster) = target.model()?.id() else { return Ok(None) };
        target.open_cluster()?.catalog(cluster)?
    } else {
        server_catalog::read(&target.open(About::Store, now_ms())?.0, &target.dir)?
    };
    Ok(Some(catalog.last_backup_ms).filter(|at| *at != 0))
}

/// An answer and its problems, in the form that commands print.
fn enveloped((answer, problems): (impl Serialize, Vec<String>)) -> Result<Reply, CliError> {
    #[derive(Serialize)]
    struct Envelope<A> {
        answer: A,
        problems: Vec<String>,
    }
    Reply::of(&Envelope { answer, problems })
}

/// The arguments of a command.
struct Line(Vec<OsString>);

impl Line {
    /// Begins with words that contain no text of a request.
    fn new(words: &str) -> Line {
        Line(["neoctl"].into_iter().chain(words.split(' ')).map(OsString::from).collect())
    }

    /// Adds one argument, if there is a value. The prefix keeps it from being read as an option.
    fn with(mut self, prefix: &'static str, value: Option<impl std::fmt::Display>) -> Line {
        self.0.extend(value.map(|value| format!("{prefix}{value}").into()));
        self
    }

    fn flag(self, flag: &'static str, is_set: Option<bool>) -> Line {
        self.with(flag, (is_set == Some(true)).then_some(""))
    }
}
