//! `status`: one verdict, a line for each server, and what is wrong.

use neokv_inspect::doctor::Finding;
use neokv_meta::api::{DescribeReply, DescribedStore, StatusReply};
use neokv_meta::registry::MetaError;
use serde::Serialize;

use super::{RegionProblems, Report, Reports};
use crate::args::Globals;
use crate::code::Exit;
use crate::command::live::{self, findings};
use crate::command::{import_mode, or_dash};
use crate::environment::Environment;
use crate::error::CliError;
use crate::output::json::Number;
use crate::output::table::{Overflow, Page, Row, Table};
use crate::output::{Answer, print};
use crate::target::{self, About};
use crate::{recorded, server_catalog};

/// How many problems a page shows.
const SHOWN_PROBLEMS: usize = 8;

/// The verdict, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
enum State {
    /// Every server is ready, and every Region has its replicas.
    Healthy,
    /// Every slot is served, with less redundancy than wanted.
    Degraded,
    /// The meta servers have no quorum, so the Regions cannot be judged.
    Unknown,
    /// Some slots are not served.
    Unavailable,
}

/// The answer of `status`.
#[derive(Debug, Serialize)]
struct Status {
    state: State,
    servers: Vec<ServerView>,
    /// Null without an answer from the meta servers.
    regions: Option<RegionCounts>,
    problems: Vec<String>,
    /// What needs attention, but does not change the state.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
struct ServerView {
    /// meta or store.
    kind: &'static str,
    /// Null if it does not answer and nobody else knows.
    id: Option<Number>,
    address: String,
    /// ready, not ready, running (its release does not tell) or unreachable. For a meta server:
    /// its Raft role, or unreachable.
    state: String,
    replicas: Option<usize>,
    leaders: Option<usize>,
}

#[derive(Debug, Default, Serialize)]
struct RegionCounts {
    total: usize,
    without_quorum: usize,
    under_replicated: usize,
    /// Those with an operator in progress.
    changing: usize,
}

pub(crate) fn run(args: &Globals, environment: &mut Environment<'_>) -> Result<Exit, CliError> {
    let mut status = Status {
        state: State::Healthy,
        servers: Vec::new(),
        regions: None,
        problems: Vec::new(),
        warnings: Vec::new(),
    };
    if !args.target.asks_cluster()? {
        status.add_single(args)?;
        return print(&status, None, &args.output, environment);
    }
    let cluster = live::open(args)?;
    let known = cluster.describe();
    let meta_servers = cluster.all_statuses();
    status.add_meta_servers(&meta_servers);
    match &known {
        Ok(known) => status.add_cluster(known, &super::ask_members(&args.target, known)),
        Err(error) => {
            let why = format!("the meta servers have no quorum, or do not answer: {}", error.why());
            status.add(State::Unknown, [why]);
            // These records may be stale, so they only say which stores to ask.
            let newest = recorded::newest(&args.target, &meta_servers, environment.now_ms);
            if let Some((known, _)) = newest {
                let reports = super::ask_members(&args.target, &known);
                status.add_stores(&known, &reports);
                status.add(State::Unknown, super::store_problems(&reports));
            }
        }
    }
    status.warn(import_mode::of_cluster(&cluster, known.as_ref().ok()));
    let header = live::header(&cluster, known.as_ref().ok(), environment);
    print(&status, Some(&header), &args.output, environment)
}

impl Status {
    /// Adds problems, any of which makes the state at least this bad.
    fn add(&mut self, state: State, problems: impl IntoIterator<Item = String>) {
        for problem in problems {
            self.state = self.state.max(state);
            self.problems.push(problem);
        }
    }

    fn warn(&mut self, findings: Vec<Finding>) {
        self.warnings.extend(findings.into_iter().map(|finding| finding.what));
    }

    /// The server of `--dir`, `--server` or `--store`.
    fn add_single(&mut self, args: &Globals) -> Result<(), CliError> {
        let place = args.target.place();
        let report = match args.target.session(About::Store) {
            Err(error) if error.code().exit == Exit::Usage => return Err(error),
            Err(error) => Err(error.why()),
            Ok(None) => Err(format!("no server answers on {place}; it is stopped or starting")),
            Ok(Some(session)) => {
                let report = Report::ask(&session).map_err(|error| error.why());
                self.warn(import_mode::of_catalog(server_catalog::ask(&session)));
                report
            }
        };
        let mut view = ServerView::of_store(None, place, &report);
        let is_full = report.as_ref().is_ok_and(Report::is_out_of_space);
        self.add(State::Degraded, is_full.then(|| "the server is out of disk space".into()));
        let problems = match report {
            Err(why) => vec![why],
            // A meta server has no clients, and its one replica tells whether it works.
            Ok(Report { status, readiness, .. }) if status.clients.is_none() => {
                let is_troubled = readiness.is_some_and(|it| !it.troubled.is_empty());
                let role = status.replicas.into_iter().next().unwrap_or_default().role;
                view =
                    ServerView { kind: "meta", state: role, replicas: None, leaders: None, ..view };
                Vec::from_iter(is_troubled.then(|| "the meta server has no working quorum".into()))
            }
            Ok(report) if report.is_rejoining() => {
                self.add(State::Degraded, report.reasons().to_vec());
                Vec::new()
            }
            Ok(report) => report.reasons().to_vec(),
        };
        self.servers.push(view);
        self.add(State::Unavailable, problems);
        Ok(())
    }

    fn add_meta_servers(&mut self, asked: &[(String, Result<StatusReply, MetaError>)]) {
        self.servers.extend(asked.iter().map(|(address, status)| ServerView {
            kind: "meta",
            id: status.as_ref().ok().map(|it| Number(it.id)),
            address: address.clone(),
            state: status.as_ref().map_or("unreachable", |it| &it.role).to_owned(),
            replicas: None,
            leaders: None,
        }));
        self.add(State::Degraded, findings::of_servers(asked).into_iter().map(|it| it.what));
    }

    fn add_stores(&mut self, known: &DescribeReply, reports: &Reports) {
        let address = |it: &DescribedStore| it.store.as_ref().map(|it| it.client_address.clone());
        for store in super::members(known) {
            let Some(report) = reports.get(&store.id) else { continue };
            let address = address(store).unwrap_or_default();
            self.servers.push(ServerView::of_store(Some(store.id), address, report));
        }
    }

    fn add_cluster(&mut self, known: &DescribeReply, reports: &Reports) {
        self.add_stores(known, reports);
        let restore = known.cluster.as_ref().and_then(|cluster| cluster.restore.as_ref());
        let restoring = restore.map(|it| format!("backup {} is being restored", it.backup));
        self.add(State::Unavailable, restoring);
        let waiting = known.regions.is_empty().then(|| "the cluster is not serving yet".into());
        self.add(State::Unavailable, waiting);
        self.add_regions(known, reports);
        self.add(State::Degraded, super::store_problems(reports));
        self.add(State::Degraded, super::impairments(known, reports));
    }

    fn add_regions(&mut self, known: &DescribeReply, reports: &Reports) {
        let mut counts = RegionCounts { changing: known.operators.len(), ..Default::default() };
        let (mut lost, mut short) = (RegionProblems::default(), RegionProblems::default());
        for (region, _) in target::regions(known) {
            let works = |(store, _): &(u64, u64)| {
                let Some(Ok(report)) = reports.get(store) else { return false };
                // Trouble that the store does not count yet may be only an election.
                let troubled = report.readiness.as_ref().filter(|it| !it.reasons.is_empty());
                let mut replicas = report.status.replicas.iter();
                troubled.is_none_or(|it| !it.troubled.contains(&region.id))
                    && !replicas.any(|it| it.region == region.id && !it.stopped.is_empty())
            };
            let (all, wanted) = (super::voters(&region).count(), super::wanted_replicas(known));
            let working = super::voters(&region).filter(works).count();
            counts.total += 1;
            if working * 2 <= all {
                counts.without_quorum += 1;
                lost.add(region.id, format!("no quorum: {working} of {all} voters work"));
            } else if working < wanted {
                counts.under_replicated += 1;
                short
                    .add(region.id, format!("under-replicated: {working} of {wanted} voters work"));
            }
        }
        self.add(State::Unavailable, lost.sentences());
        self.add(State::Degraded, short.sentences());
        self.regions = Some(counts);
    }
}

impl ServerView {
    fn of_store(id: Option<u64>, address: String, report: &Result<Report, String>) -> ServerView {
        let state = match report {
            Err(_) => "unreachable",
            Ok(report) if report.readiness.is_none() => "running",
            Ok(report) if report.reasons().is_empty() => "ready",
            Ok(_) => "not ready",
        };
        let status = report.as_ref().ok().map(|report| &report.status);
        let replicas = status.map(|status| &status.replicas);
        ServerView {
            kind: "store",
            id: id.or(status.map(|status| status.store)).map(Number),
            address,
            state: state.to_owned(),
            replicas: replicas.map(Vec::len),
            leaders: replicas.map(|all| all.iter().filter(|it| it.role == "leader").count()),
        }
    }
}

impl Answer for Status {
    const SCHEMA: &'static str = "status";
    const ROWS: Option<&'static str> = Some("servers");

    fn page(&self, page: &mut Page) {
        page.heading(&format!("{:?}", self.state));
        if let Some(RegionCounts { total, without_quorum, under_replicated, changing }) =
            self.regions
        {
            page.text(&format!(
                "Regions: {total}; {without_quorum} without a quorum, {under_replicated} \
                 under-replicated, {changing} changing"
            ));
        }
        page.blank();
        let row = |it: &ServerView| {
            let ServerView { kind, id, address, state, replicas, leaders } = it;
            let (id, replicas, leaders) = (or_dash(*id), or_dash(*replicas), or_dash(*leaders));
            Row::new(vec![(*kind).into(), id, state.clone(), replicas, leaders, address.clone()])
        };
        page.table(&Table {
            titles: vec!["server", ">id", "state", ">replicas", ">leaders", "address"],
            rows: self.servers.iter().map(row).collect(),
            overflow: Overflow::Wrap,
        });
        if !self.problems.is_empty() {
            page.blank();
        }
        self.problems.iter().take(SHOWN_PROBLEMS).for_each(|problem| page.problem(problem));
        let more = self.problems.len().saturating_sub(SHOWN_PROBLEMS);
        if more > 0 {
            page.dim(&format!("{more} more; -o json lists them all."));
        }
    }

    fn notes(&self) -> Vec<String> {
        self.warnings.iter().map(|warning| format!("{warning}; see neoctl doctor")).collect()
    }

    fn is_negative(&self) -> bool {
        self.state != State::Healthy
    }
}
