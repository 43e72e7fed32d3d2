//! Commands that ask a live cluster, or tell it what is wanted.
//!
//! ```text
//!   look      describe ──► one answer, all of it of one instant
//!   change    describe ──► plan ──► allowed? ──► change ──► what was changed, as it is now
//! ```
//!
//! | file | what it is |
//! | --- | --- |
//! | `consistency` | whether replicas hold the same |
//! | `regions` | Regions with their leaders and what they wait for |
//! | `stores` | stores, and what is wished of them |
//! | `servers` | the meta servers themselves |
//! | `settings` | how replicas are placed |
//! | `operators` | changes of Regions that are under way |
//! | `namespaces` | parts of the keyspace that do not see each other |
//! | `tso` | a timestamp |
//! | `findings` | what is wrong, and what to do |
//! | `plan` | what a change would do |

mod consistency;
mod findings;
mod namespaces;
mod operators;
mod plan;
mod regions;
mod servers;
mod settings;
mod stores;
mod tso;

use neokv_meta::api::change_request::Change;
use neokv_meta::api::{ChangeSettings, DescribeReply, LabelNames};

use super::doctor::{self, Findings};
use super::slot::Slots;
use super::slot_map::SlotMap;
use crate::args::{Args, Meta, Namespace, RegionChange, Store};
use crate::cluster::Cluster;
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::{CliError, missing};
use crate::guard::{Plan, WriteToken};
use crate::output::header::{ClusterHeader, Header};
use crate::output::json::{Number, Timestamp};
use crate::output::{Answer, print};

/// `region show`, and without an id `region list`.
///
/// # Errors
/// There is no answer.
pub fn region(
    args: &Args,
    id: Option<u64>,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let cluster = open(args)?;
    match id {
        None => answer(args, &cluster, environment, |known| Ok(regions::Regions::new(known))),
        Some(id) => {
            answer(args, &cluster, environment, |known| regions::OneRegion::find(known, id))
        }
    }
}

/// `region consistency`.
///
/// # Errors
/// There is no answer.
pub fn consistency(
    args: &Args,
    id: Option<u64>,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let cluster = open(args)?;
    let known = cluster.describe()?;
    let compared = consistency::Compared::ask(&cluster, &known, id, environment)?;
    print(&compared, Some(&header(&cluster, Some(&known), environment)), &args.output, environment)
}

/// Begins an operator.
///
/// # Errors
/// There is no answer, or the change is refused.
pub fn change_region(
    args: &Args,
    change: RegionChange,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let cluster = open(args)?;
    let known = cluster.describe()?;
    let (asked, plan) = plan::region(change);
    regions::OneRegion::find(&known, asked.region)?;
    let Some(token) = allow(args, &cluster, &known, &plan, environment)? else {
        return Ok(Exit::Ok);
    };
    cluster.change(Change::Region(asked), token)?;
    let begun = operators::Begun { region: Number(asked.region), effect: plan.effect };
    print(&begun, Some(&header(&cluster, Some(&known), environment)), &args.output, environment)
}

/// Commands about stores.
///
/// # Errors
/// There is no answer, or a change is refused.
pub fn store(
    args: &Args,
    store: &Store,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let cluster = open(args)?;
    let id = match store {
        Store::List => {
            return answer(args, &cluster, environment, |known| Ok(stores::Stores::new(known)));
        }
        Store::Show { id: Some(id) } => *id,
        Store::Show { id: None } => {
            return Err(CliError::Usage {
                what: "which store?".into(),
                why: "a live cluster has several; only a directory has one".into(),
                hint: "neoctl store show ID; neoctl store list has the ids".into(),
            });
        }
        Store::Label { id, .. }
        | Store::Drain { id }
        | Store::Evict { id }
        | Store::Serve { id }
        | Store::Remove { id } => *id,
    };
    if let Some(change) = stores::change(store) {
        let known = cluster.describe()?;
        let plan = plan::store(&known, store, id)?;
        let Some(token) = allow(args, &cluster, &known, &plan, environment)? else {
            return Ok(Exit::Ok);
        };
        cluster.change(change, token)?;
    }
    answer(args, &cluster, environment, |known| stores::OneStore::find(known, id))
}

/// Commands about the meta servers.
///
/// # Errors
/// There is no answer, or a change is refused.
pub fn meta(args: &Args, meta: &Meta, environment: &mut Environment<'_>) -> Result<Exit, CliError> {
    let cluster = open(args)?;
    match meta {
        Meta::Members => {
            let header = header(&cluster, None, environment);
            let members = servers::Members::new(cluster.statuses());
            print(&members, Some(&header), &args.output, environment)
        }
        Meta::Operators => {
            answer(args, &cluster, environment, |known| Ok(operators::Operators::new(known)))
        }
        Meta::Schedulers => {
            answer(args, &cluster, environment, |_| cluster.rules().map(operators::rules))
        }
        Meta::Schema => namespace(args, &Namespace::List, environment),
        Meta::Tso => {
            answer(args, &cluster, environment, |_| cluster.timestamp().map(tso::Taken::from))
        }
        Meta::Settings { replicas, labels } => {
            if let Some(plan) = plan::settings(*replicas, labels.as_deref()) {
                let known = cluster.describe()?;
                let Some(token) = allow(args, &cluster, &known, &plan, environment)? else {
                    return Ok(Exit::Ok);
                };
                let labels = labels.clone().map(|names| LabelNames { names });
                let settings = ChangeSettings { replicas: *replicas, labels };
                cluster.change(Change::Settings(settings), token)?;
            }
            answer(args, &cluster, environment, |known| Ok(settings::Settings::new(known)))
        }
        &Meta::Cancel { region } => {
            let known = cluster.describe()?;
            let cancelled = operators::Cancelled::find(&known, region)?;
            let plan = Plan::new(format!("give up the change of Region {region}"));
            let Some(token) = allow(args, &cluster, &known, &plan, environment)? else {
                return Ok(Exit::Ok);
            };
            cluster.change(Change::CancelOperator(region), token)?;
            let header = header(&cluster, Some(&known), environment);
            print(&cancelled, Some(&header), &args.output, environment)
        }
    }
}

/// Commands about namespaces.
///
/// # Errors
/// There is no answer, or a change is refused.
pub fn namespace(
    args: &Args,
    namespace: &Namespace,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let cluster = open(args)?;
    let known = cluster.describe()?;
    let header = header(&cluster, Some(&known), environment);
    match namespace {
        Namespace::List => {
            let namespaces = namespaces::Namespaces::new(&known);
            print(&namespaces, Some(&header), &args.output, environment)
        }
        Namespace::Put(put) => {
            let plan = plan::namespace(&known, put);
            let Some(token) = allow(args, &cluster, &known, &plan, environment)? else {
                return Ok(Exit::Ok);
            };
            let (change, changed) = namespaces::put(&known, put, environment)?;
            cluster.change(change, token)?;
            print(&changed, Some(&header), &args.output, environment)
        }
        Namespace::Remove { id } => {
            let removed = namespaces::removed(&known, *id)?;
            let plan = Plan::removal(format!("remove namespace {id} and its token"), (*id).into());
            let Some(token) = allow(args, &cluster, &known, &plan, environment)? else {
                return Ok(Exit::Ok);
            };
            cluster.change(Change::RemoveNamespace(*id), token)?;
            print(&removed, Some(&header), &args.output, environment)
        }
    }
}

/// `slot of`: the slots are known, and who serves them is asked.
///
/// # Errors
/// There is no answer.
pub fn slots(
    args: &Args,
    slots: Slots,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let cluster = open(args)?;
    answer(args, &cluster, environment, |known| Ok(slots.served(regions::serving(known))))
}

/// `slot map`.
///
/// # Errors
/// There is no answer.
pub fn slot_map(args: &Args, environment: &mut Environment<'_>) -> Result<Exit, CliError> {
    answer(args, &open(args)?, environment, |known| {
        let (regions, problems) = regions::read(known);
        let led = regions.iter().map(|region| (&region.descriptor, region.leader_store()));
        Ok(SlotMap::new(led.collect(), problems))
    })
}

/// `doctor`.
///
/// # Errors
/// The addresses or certificates cannot be used.
pub fn doctor(args: &Args, environment: &mut Environment<'_>) -> Result<Exit, CliError> {
    let cluster = open(args)?;
    let known = cluster.describe();
    let mut found = findings::of_servers(&cluster.statuses());
    match &known {
        Ok(known) => found.extend(findings::of_cluster(known)),
        Err(error) => found.push(doctor::failure(error)),
    }
    let further = "The replicas were not compared: neoctl region consistency does that.";
    let header = header(&cluster, known.as_ref().ok(), environment);
    print(&Findings::new(found, further), Some(&header), &args.output, environment)
}

/// Asks whether a change of this cluster may be carried out.
fn allow(
    args: &Args,
    cluster: &Cluster,
    known: &DescribeReply,
    plan: &Plan,
    environment: &mut Environment<'_>,
) -> Result<Option<WriteToken>, CliError> {
    super::allow(args, plan, &header(cluster, Some(known), environment), environment)
}

/// The cluster that the command line or the environment names.
pub(super) fn open(args: &Args) -> Result<Cluster, CliError> {
    let is_directory = !args.target.asks_cluster()?;
    if is_directory && args.target.given.dir {
        return Err(CliError::Usage {
            what: "a directory does not answer this".into(),
            why: "only the meta servers know the whole cluster".into(),
            hint: "--meta HOST:PORT,… instead of --dir".into(),
        });
    }
    if args.target.cluster.store.is_some() || args.target.cluster.server.is_some() {
        let why = "only the meta servers know the whole cluster";
        return Err(CliError::usage(
            "one store does not answer this",
            why,
            "--meta HOST:PORT,… alone",
        ));
    }
    if is_directory {
        return Err(CliError::Usage {
            what: "no cluster is named".into(),
            why: "only the meta servers of a live cluster can answer this".into(),
            hint: "--meta HOST:PORT,… or NEOKV_META: where neometa listens for stores".into(),
        });
    }
    Cluster::open(&args.target.cluster)
}

/// Prints what `ask` finds in the description of the cluster.
fn answer<A: Answer>(
    args: &Args,
    cluster: &Cluster,
    environment: &mut Environment<'_>,
    ask: impl FnOnce(&DescribeReply) -> Result<A, CliError>,
) -> Result<Exit, CliError> {
    let known = cluster.describe()?;
    let header = header(cluster, Some(&known), environment);
    print(&ask(&known)?, Some(&header), &args.output, environment)
}

/// Who has answered.
fn header(
    cluster: &Cluster,
    known: Option<&DescribeReply>,
    environment: &Environment<'_>,
) -> Header {
    let made = known.and_then(|known| known.cluster.as_ref());
    Header::Cluster(ClusterHeader {
        meta: cluster.servers().to_vec(),
        cluster_id: made.map(|made| Number(made.id)),
        leader: known.map(|known| Number(known.leader)),
        term: known.map(|known| Number(known.term)),
        read_at: Timestamp(environment.now_ms),
    })
}
