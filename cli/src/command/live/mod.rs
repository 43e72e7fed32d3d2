//! Commands that ask a live cluster, or tell it what is wanted.
//!
//! ```text
//!   look      describe ──► one answer, all of it of one instant
//!   change    describe ──► plan ──► allowed? ──► change ──► what was changed, as it is now
//! ```
//!
//! With `--dir` or `--server` one meta server answers what it has [`recorded`], dead or alive.
//!
//! | file | what it is |
//! | --- | --- |
//! | `consistency` | whether replicas hold the same |
//! | `regions` | Regions with their leaders and what they wait for |
//! | `stores` | stores, and what is wished of them |
//! | `servers` | the meta servers themselves |
//! | `settings` | how replicas are placed, and when Regions split and merge |
//! | `level` | the format level |
//! | `rebuild` | new meta servers take over a cluster |
//! | `rewind` | clocks of Regions go back |
//! | `operators` | changes of Regions that are under way |
//! | `namespaces` | parts of the keyspace that do not see each other |
//! | `reuse` | a new namespace with the id of a removed one |
//! | `tso` | a timestamp |
//! | `findings`, `growth`, `processes` | what `doctor` checks besides the health |
//! | `health` | whether the servers are ready, and whether one may be restarted |
//! | `plan` | what a change would do |

mod consistency;
mod findings;
mod growth;
pub(super) mod health;
mod level;
mod namespaces;
mod operators;
mod plan;
mod processes;
mod rebuild;
mod regions;
mod reuse;
mod rewind;
mod servers;
mod settings;
mod stores;
mod tso;

use neokv_inspect::Source;
use neokv_meta::api::change_request::Change;
use neokv_meta::records::Records;
use neokv_meta::service::describe_records;

use super::allow;
use super::changes::findings as journal;
use super::doctor::{self, Findings};
use super::slot::Slots;
use super::slot_map::SlotMap;
use crate::args::{Globals, Meta, NamespaceAction, RegionChange, Store};
use crate::cluster::Cluster;
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::{CliError, missing};
use crate::guard::Plan;
use crate::health::Level;
use crate::model::ClusterModel;
use crate::output::header::{ClusterHeader, Header};
use crate::output::json::{Number, Timestamp};
use crate::output::{Answer, print};
use crate::recorded;
use crate::target::About;

/// `region show`, and without an id `region list`.
///
/// # Errors
/// There is no answer.
pub(crate) fn run_region(
    args: &Globals,
    id: Option<u64>,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    match id {
        None => answer(args, environment, |known| Ok(regions::Regions::new(known))),
        Some(id) => {
            answer(args, environment, |known| Ok(regions::OneRegion::new(known, known.region(id)?)))
        }
    }
}

/// `region consistency`.
///
/// # Errors
/// There is no answer.
pub(crate) fn run_consistency(
    args: &Globals,
    id: Option<u64>,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let (cluster, known, header) = describe(args, environment)?;
    let timeout = args.target.cluster.timeout;
    let compared = consistency::Compared::ask(&cluster, known, id, timeout, environment)?;
    print(&compared, Some(&header), &args.output, environment)
}

/// `region rewind-clock`.
///
/// # Errors
/// There is no answer.
pub(crate) fn run_rewind_clock(
    args: &Globals,
    id: Option<u64>,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let (cluster, known, header) = describe(args, environment)?;
    let (regions, mut rewound) = (rewind::choose(&known, id)?, rewind::Rewound::default());
    if !regions.is_empty() {
        let Some(token) = allow(args, &rewind::plan(&regions), &header, environment)? else {
            return Ok(Exit::Ok);
        };
        rewound = rewind::Rewound::ask(&cluster, &known, &regions, &token);
    }
    print(&rewound, Some(&header), &args.output, environment)
}

/// Begins an operator.
///
/// # Errors
/// There is no answer, or the change is refused.
pub(crate) fn run_change_region(
    args: &Globals,
    change: RegionChange,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let (cluster, known, header) = describe(args, environment)?;
    let (named, asked, plan) = plan::region(change);
    named.iter().try_for_each(|id| known.region(*id).map(drop))?;
    let Some(token) = allow(args, &plan, &header, environment)? else {
        return Ok(Exit::Ok);
    };
    cluster.change(asked, token)?;
    let region = Number(named.first().copied().unwrap_or_default());
    let begun = operators::Begun { region, effect: plan.effect };
    print(&begun, Some(&header), &args.output, environment)
}

/// Commands about stores.
///
/// # Errors
/// There is no answer, or a change is refused.
pub(crate) fn run_store(
    args: &Globals,
    store: &Store,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let id = match store {
        Store::List => {
            return answer(args, environment, |known| Ok(stores::Stores::new(known)));
        }
        Store::Show { id: Some(id) } => *id,
        Store::Show { id: None } => {
            return Err(CliError::Usage {
                what: "a store id is required".into(),
                why: "the store id can be omitted only when reading a data directory".into(),
                hint: "neoctl store show ID; see neoctl store list for ids".into(),
            });
        }
        Store::Label { id, .. }
        | Store::Drain { id }
        | Store::Evict { id }
        | Store::Serve { id }
        | Store::Remove { id } => *id,
    };
    if let Some(change) = stores::change(store) {
        let (cluster, known, header) = describe(args, environment)?;
        let plan = plan::store(&known, store, id)?;
        let Some(token) = allow(args, &plan, &header, environment)? else {
            return Ok(Exit::Ok);
        };
        cluster.change(change, token)?;
    }
    answer(args, environment, |known| stores::OneStore::find(known, id))
}

/// Commands about the meta servers.
///
/// # Errors
/// There is no answer, or a change is refused.
pub(crate) fn run_meta(
    args: &Globals,
    meta: &Meta,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    match meta {
        Meta::Members if !args.target.asks_cluster()? => {
            let (source, header, _) = meta_server(args, environment)?;
            print(&servers::Members::of(&source)?, Some(&header), &args.output, environment)
        }
        Meta::Members => {
            let cluster = open(args)?;
            let header = header(&cluster, None, environment);
            let members = servers::Members::new(cluster.all_statuses());
            print(&members, Some(&header), &args.output, environment)
        }
        Meta::Operators => answer(args, environment, |known| Ok(operators::Operators::new(known))),
        Meta::Schedulers => {
            let rules = operators::rules(open(args)?.rules()?);
            answer(args, environment, |_| Ok(rules))
        }
        Meta::Schema => answer(args, environment, |known| Ok(namespaces::Namespaces::new(known))),
        Meta::Tso => {
            let taken = tso::Taken::from(open(args)?.timestamp()?);
            answer(args, environment, |_| Ok(taken))
        }
        Meta::Settings { replicas, labels, scheduling } => {
            let settings = settings::change(*replicas, labels.clone(), *scheduling);
            if let Some(plan) = plan::settings(&settings) {
                let (cluster, _, header) = describe(args, environment)?;
                let Some(token) = allow(args, &plan, &header, environment)? else {
                    return Ok(Exit::Ok);
                };
                cluster.change(Change::Settings(settings), token)?;
            }
            answer(args, environment, settings::Settings::find)
        }
        &Meta::Level { to } => format_level(args, to, environment),
        Meta::Rebuild { source } => {
            let rebuilt = rebuild::Rebuilt::read(source, environment.now_ms)?;
            let (cluster, _, header) = describe(args, environment)?;
            let Some(token) = allow(args, &rebuilt.plan(), &header, environment)? else {
                return Ok(Exit::Ok);
            };
            cluster.change(Change::Rebuild(rebuilt.request()), token)?;
            answer(args, environment, |_| Ok(rebuilt))
        }
        &Meta::Cancel { region } => {
            let (cluster, known, header) = describe(args, environment)?;
            let cancelled = operators::Cancelled::find(&known, region)?;
            let plan = Plan::new(format!("cancel the running operator for Region {region}"));
            let Some(token) = allow(args, &plan, &header, environment)? else {
                return Ok(Exit::Ok);
            };
            cluster.change(Change::CancelOperator(region), token)?;
            print(&cancelled, Some(&header), &args.output, environment)
        }
    }
}

/// `meta level`.
fn format_level(
    args: &Globals,
    to: Option<u32>,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    if let Some(to) = to {
        let (cluster, known, header) = describe(args, environment)?;
        let Some(token) = allow(args, &level::plan(&known, to)?, &header, environment)? else {
            return Ok(Exit::Ok);
        };
        cluster.change(Change::RaiseLevel(to), token)?;
        level::wait_active(&cluster, args.target.cluster.timeout)?;
    }
    answer(args, environment, |known| Ok(level::Levels::new(known)))
}

/// Commands about namespaces.
///
/// # Errors
/// There is no answer, or a change is refused.
pub(crate) fn run_namespace(
    args: &Globals,
    namespace: &NamespaceAction,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    match namespace {
        NamespaceAction::List => answer(args, environment, |known| {
            Ok(namespaces::Namespaces::measured(known, &args.target))
        }),
        NamespaceAction::Put(put) => {
            let (cluster, known, header) = describe(args, environment)?;
            let wanted = namespaces::wanted(&known, put)?;
            let is_reuse = reuse::was_used(&cluster, &known, put.id)?;
            if is_reuse && !put.reuse_keys {
                // A store that has missed the removal could add keys after the check.
                cluster.wait_until_binding(&known)?;
                reuse::check_no_keys(&args.target, &known, put.id, environment.now_ms)?;
            }
            let plan = plan::namespace(&known, put, &wanted.name);
            let Some(token) = allow(args, &plan, &header, environment)? else {
                return Ok(Exit::Ok);
            };
            let (change, changed) = namespaces::put(&known, put, wanted, environment)?;
            if is_reuse {
                reuse::restart_feed(&args.target, &cluster, &known, put.id, environment)?;
            }
            cluster.change(change, token)?;
            cluster.wait_until_binding(&known)?;
            print(&changed, Some(&header), &args.output, environment)
        }
        NamespaceAction::Remove { id } => {
            let (cluster, known, header) = describe(args, environment)?;
            let removed = namespaces::removed(&known, *id)?;
            namespaces::check_removable(&args.target, *id, environment.now_ms)?;
            let effect = format!("remove namespace {id} with its token, users and functions");
            let plan = Plan::removal(effect, (*id).into());
            let Some(token) = allow(args, &plan, &header, environment)? else {
                return Ok(Exit::Ok);
            };
            cluster.change(Change::RemoveNamespace(*id), token)?;
            cluster.wait_until_binding(&known)?;
            print(&removed, Some(&header), &args.output, environment)
        }
    }
}

/// `slot of`: the slots are known, and who serves them is asked.
///
/// # Errors
/// There is no answer.
pub(crate) fn run_slots(
    args: &Globals,
    slots: Slots,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    answer(args, environment, |known| Ok(slots.served(|slot| regions::serving(known, slot))))
}

/// `slot map`.
///
/// # Errors
/// There is no answer.
pub(crate) fn run_slot_map(
    args: &Globals,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    answer(args, environment, |known| {
        let led = known.regions.values().map(|region| (&region.descriptor, region.leader_store()));
        Ok(SlotMap::new(led.collect(), known.problems.clone()))
    })
}

/// `doctor`.
///
/// # Errors
/// The addresses or certificates cannot be used.
pub(crate) fn run_doctor(
    args: &Globals,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let cluster = open(args)?;
    let health = health::ClusterHealth::ask(&args.target, &cluster, environment.now_ms);
    let mut found = match &health.failure {
        // The error says more than the verdict does, such as that the secret is wrong.
        Some(error) if health.verdict.level == Level::Unreachable => vec![doctor::failure(error)],
        _ => health.verdict.for_doctor(),
    };
    if let Some(known) = health.known() {
        let running = || health.survey.answering();
        found.extend(findings::of_cluster(known, &health.verdict));
        let catalog = known.cluster().and_then(|it| cluster.catalog(it.id).ok());
        found.extend(catalog.and_then(|it| super::archive_lag::of(&it, environment.now_ms)));
        found.extend(growth::of_sizes(known));
        found.extend(processes::examine(&args.target, known, running()));
        found.extend(journal::of_stores(&args.target, running(), environment.now_ms));
    }
    let unchecked = &[
        "Keys were not checked; run neoctl verify --store ID to check them.",
        "Replica data was not compared; run neoctl region consistency to compare it.",
    ];
    found.extend(super::import_mode::of_cluster(&cluster, health.known()));
    let header = header(&cluster, health.known(), environment);
    print(&Findings::new(found, unchecked), Some(&header), &args.output, environment)
}

/// The cluster that the command line or the environment names.
pub(super) fn open(args: &Globals) -> Result<Cluster, CliError> {
    if !args.target.asks_cluster()? {
        return Err(CliError::usage(
            "this command requires a live cluster",
            "the command is executed by the meta leader",
            "set --meta HOST:PORT,… or NEOKV_META to neometa's --bind addresses, without --dir",
        ));
    }
    args.target.open_cluster()
}

/// The same, with what its meta servers know now, and who has said that.
pub(super) fn describe(
    args: &Globals,
    environment: &Environment<'_>,
) -> Result<(Cluster, ClusterModel, Header), CliError> {
    let cluster = open(args)?;
    let known = cluster.model()?;
    let header = header(&cluster, Some(&known), environment);
    Ok((cluster, known, header))
}

/// The one meta server that is named, and its records.
fn meta_server(
    args: &Globals,
    environment: &Environment<'_>,
) -> Result<(Source, Header, Records), CliError> {
    let refused = |what| {
        let hint = "use --meta HOST:PORT,…, or --dir with a meta server's data directory";
        CliError::usage(what, "only the meta servers have cluster-wide information", hint)
    };
    let target = &args.target;
    if !(target.given.dir || target.is_remote()? || target.dir.exists()) {
        return Err(refused("no cluster specified"));
    }
    let (source, mut header) = target.open(About::Store, environment.now_ms)?;
    let (records, problems) = recorded::records(&source).ok_or_else(|| {
        refused("this command needs cluster metadata, which a single store does not have")
    })?;
    if let Header::Store(header) = &mut header {
        header.problems.extend(problems);
    }
    Ok((source, header, records))
}

/// Prints what `ask` finds in the description of the cluster.
fn answer<A: Answer>(
    args: &Globals,
    environment: &mut Environment<'_>,
    ask: impl FnOnce(&ClusterModel) -> Result<A, CliError>,
) -> Result<Exit, CliError> {
    let (known, header) = if args.target.asks_cluster()? {
        describe(args, environment).map(|(_, known, header)| (known, header))?
    } else {
        let (source, header, records) = meta_server(args, environment)?;
        let lags = source.progress.values().any(|progress| progress.lag() > 0);
        if lags && !source.server.running && !args.target.replay {
            environment.note(
                "recent metadata changes have not been applied from the Raft log yet; use \
                 --replay to include them",
            );
        }
        (describe_records(&records).into(), header)
    };
    print(&ask(&known)?, Some(&header), &args.output, environment)
}

/// Who has answered.
fn header(
    cluster: &Cluster,
    known: Option<&ClusterModel>,
    environment: &Environment<'_>,
) -> Header {
    let made = known.and_then(ClusterModel::cluster);
    Header::Cluster(ClusterHeader {
        meta: cluster.servers().to_vec(),
        cluster_id: made.map(|made| Number(made.id)),
        leader: known.map(|known| Number(known.reply.leader)),
        term: known.map(|known| Number(known.reply.term)),
        read_at: Timestamp(environment.now_ms),
    })
}
