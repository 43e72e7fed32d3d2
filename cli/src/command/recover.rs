//! `recover`: a Region serves again after its majority is lost for good.
//!
//! Raft cannot do that, and for a reason: the replica that is left may lack acknowledged writes. So
//! a person decides. The replica with the newest log gets entries behind it that no leader has
//! written, and which make it the only voter ([`neokv_inspect::recover`]).
//!
//! At its next start it elects itself and commits all of its log. Other replicas that are left hear
//! that they are no members, and the meta servers add new ones. Nothing is removed or rewritten.
//! `etcd --force-new-cluster` works in the same way. The meta servers refuse the lost stores from
//! then on. A Region with no replica left can only be replaced by an empty one ([`recreate`]).

mod recreate;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use neokv_encoding::region::Descriptor;
use neokv_engine::{Durability, LogBatch};
use neokv_inspect::Source;
use neokv_inspect::recover::{EndOfLog, Obstacle};
use neokv_meta::api::DeclareLost;
use neokv_meta::api::change_request::Change;
use serde::Serialize;

use super::{allow, joined, live, maintenance, or_dash};
use crate::args::{Globals, Recover};
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::{CliError, missing};
use crate::guard::{Plan, WriteToken};
use crate::model::ClusterModel;
use crate::output::columns::Columns;
use crate::output::json::{LogIdView, Number};
use crate::output::table::Page;
use crate::output::{Answer, print};
use crate::survey::{Survey, Surveyor};
use crate::target::About;

/// The Regions that have no majority.
#[derive(Serialize)]
struct Recovery {
    regions: Vec<LostRegion>,
    /// What to do next, in order.
    steps: Vec<String>,
}

#[derive(Serialize)]
struct LostRegion {
    region: Number,
    /// The store with the newest log; null if there is an obstacle.
    store: Option<Number>,
    /// The last entry there.
    last: Option<LogIdView>,
    /// Why it cannot be recovered.
    obstacle: Option<String>,
    #[serde(skip)]
    descriptor: Descriptor,
}

pub(super) fn run(
    args: &Globals,
    recover: &Recover,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let (Recover::Plan { lost } | Recover::Apply { lost, .. } | Recover::Recreate { lost }) =
        recover;
    let cluster = live::open(args)?;
    let known = cluster.model()?;
    let survey = Surveyor::new(&args.target)?.survey(environment.now_ms)?;
    check_lost(&known, &survey, lost)?;
    let recovery = match recover {
        Recover::Plan { .. } => {
            let regions = choose(args, &survey, lost, BTreeMap::new())?;
            Recovery { steps: steps(&regions, lost), regions }
        }
        Recover::Recreate { .. } => {
            return recreate::run(args, &cluster, &survey, lost, environment);
        }
        Recover::Apply { stopped, .. } => {
            let (store, source) = open_stopped(stopped, &known, environment.now_ms)?;
            if matches!(survey.stores.get(&store), Some(Some(_))) {
                let why = format!(
                    "store {store} is still running, so {} appears to be a copy rather than its \
                     real data directory",
                    stopped.display()
                );
                return Err(refused(why, "stop the store, and pass its actual data directory"));
            }
            let mut regions = choose(args, &survey, lost, [(store, source)].into())?;
            regions.retain(|region| region.store == Some(Number(store)));
            if !regions.is_empty() {
                let ids = joined(regions.iter().map(|it| it.region), ",");
                let effect = format!(
                    "make store {store} the only voter of Regions {ids}, discarding any writes \
                     that were not replicated to it; the lost stores must never run again"
                );
                let plan = Plan::removal(effect, store);
                let Some(token) = allow(args, &plan, &survey.header(), environment)? else {
                    return Ok(Exit::Ok);
                };
                let lost = DeclareLost { stores: lost.clone(), recreate: Vec::new() };
                let fence = || cluster.change_step(Change::DeclareLost(lost), &token);
                apply(stopped, store, &regions, &token, fence)?;
            }
            Recovery {
                regions,
                steps: vec![format!("Start store {store}. Then run neoctl recover plan again.")],
            }
        }
    };
    print(&recovery, Some(&survey.header()), &args.output, environment)
}

fn refused(why: String, hint: &'static str) -> CliError {
    CliError::NotAllowed { what: "refusing an unsafe recovery", why, hint }
}

/// A store that lives would go on with the old voters, and a Region would have two leaders.
fn check_lost(known: &ClusterModel, survey: &Survey, lost: &[u64]) -> Result<(), CliError> {
    for id in lost {
        let store = known.stores.get(id).ok_or_else(|| {
            missing("store", *id, survey.stores.keys().copied(), "neoctl store list")
        })?;
        let sends_heartbeats = !store.is_silent() && !store.record.left;
        if sends_heartbeats || matches!(survey.stores.get(id), Some(Some(_))) {
            return Err(refused(
                format!("store {id} is not lost: it was reachable within the last few seconds"),
                "neoctl doctor",
            ));
        }
    }
    Ok(())
}

fn open_stopped(dir: &Path, known: &ClusterModel, now_ms: u64) -> Result<(u64, Source), CliError> {
    let source = Source::open(dir, now_ms)?;
    let cluster = known.cluster().map(|cluster| cluster.id);
    match source.identity.filter(|identity| Some(identity.cluster_id) == cluster) {
        _ if source.server.running => Err(maintenance::in_use(dir)),
        Some(identity) => Ok((identity.store_id, source)),
        None => Err(refused(
            format!("{} is not a store of this cluster", dir.display()),
            "neoctl --dir DIR store show",
        )),
    }
}

/// The Regions without a majority, each with its newest replica. Every replica that is left must
/// answer, or be among `sources`: so no two stores are ever chosen for one Region.
fn choose(
    args: &Globals,
    survey: &Survey,
    lost: &[u64],
    mut sources: BTreeMap<u64, Source>,
) -> Result<Vec<LostRegion>, CliError> {
    let mut regions = Vec::new();
    for descriptor in survey.regions.values().map(|region| &region.descriptor) {
        let left: Vec<_> = descriptor.peers.iter().filter(|it| !lost.contains(&it.store)).collect();
        if left.len() == descriptor.peers.len() {
            continue;
        }
        let mut ends = Vec::new();
        for peer in left {
            let source =
                sources.remove(&peer.store).map_or_else(|| ask(args, survey, peer.store), Ok)?;
            ends.push(EndOfLog::read(&source, descriptor, peer));
            sources.insert(peer.store, source);
        }
        let (store, last, obstacle) = match EndOfLog::newest(ends) {
            Ok(Some(end)) if end.has_quorum(descriptor, lost) => continue,
            Ok(Some(end)) => (Some(Number(end.store)), Some(end.last.into()), None),
            Ok(None) => (None, None, Some("no surviving replica".into())),
            Err(why) => (None, None, Some(why.to_string())),
        };
        let (region, descriptor) = (Number(descriptor.id), descriptor.clone());
        regions.push(LostRegion { region, store, last, obstacle, descriptor });
    }
    Ok(regions)
}

fn ask(args: &Globals, survey: &Survey, store: u64) -> Result<Source, CliError> {
    let opened = args.target.on_store(Some(store)).open(About::Store, survey.at_ms);
    opened.map(|(source, _)| source).map_err(|error| {
        let why = format!("store {store} is unreachable and may have a newer log: {}", error.why());
        refused(why, "start that store, or add it to --lost")
    })
}

/// Appends to the logs of all these Regions, in one synced write. `fence` runs just before it:
/// late, because it cannot be undone, and first, so that no lost store can lead beside this one.
fn apply(
    dir: &Path,
    store: u64,
    regions: &[LostRegion],
    token: &WriteToken,
    fence: impl FnOnce() -> Result<(), CliError>,
) -> Result<(), CliError> {
    // Read again under the lock: the store may have run while the user thought about it.
    let (_owner, engine) = maintenance::claim(dir, token)?;
    let (source, mut batch) = (Source::of_engine(&engine, 0)?, engine.log_batch());
    regions.iter().try_for_each(|region| append(&source, store, region, &mut batch))?;
    fence()?;
    engine
        .write_log(batch, Durability::Synced)
        .map_err(|why| CliError::local("write to the Raft log", why))
}

fn append(
    source: &Source,
    store: u64,
    region: &LostRegion,
    batch: &mut LogBatch,
) -> Result<(), CliError> {
    let id = region.region.0;
    let changed = || {
        refused(format!("Region {id} has changed since the plan was made"), "neoctl recover plan")
    };
    let peer = region.descriptor.peers.iter().find(|it| it.store == store).ok_or_else(changed)?;
    let end =
        EndOfLog::read(source, &region.descriptor, peer).map_err(|obstacle| match obstacle {
            Obstacle::Unreadable(error) => error.into(),
            Obstacle::Unfit(why) => refused(why, "neoctl verify"),
        })?;
    let end = end.filter(|end| Some(end.last.into()) == region.last);
    end.and_then(|end| end.make_only_voter(&region.descriptor, batch)).ok_or_else(changed)
}

fn steps(regions: &[LostRegion], lost: &[u64]) -> Vec<String> {
    let stores: BTreeSet<Number> = regions.iter().filter_map(|region| region.store).collect();
    let has_no_replica = regions.iter().any(|it| recreate::is_gone(&it.descriptor, lost));
    let lost = joined(lost, ",");
    let first = format!(
        "If possible, start stores {lost} to avoid data loss. Otherwise, make sure that they \
         never run again. Acknowledged writes that were replicated only to those stores will be \
         permanently lost, and a transaction across Regions may keep only some of its writes."
    );
    let each = stores.iter().map(|store| {
        format!(
            "Stop store {store}, run neoctl recover apply DIR --lost {lost} -w on its machine, \
             then start it."
        )
    });
    let last = "Start new stores so that the meta servers can restore the replica count.".into();
    let recreate = has_no_replica.then(|| {
        format!(
            "Recreate Regions that have no surviving replica as empty Regions: neoctl recover \
             recreate --lost {lost} -w."
        )
    });
    let steps = [first].into_iter().chain(each).chain([last]).chain(recreate);
    steps.filter(|_| !regions.is_empty()).collect()
}

impl Answer for Recovery {
    const SCHEMA: &'static str = "recover";
    const ROWS: Option<&'static str> = Some("regions");

    fn page(&self, page: &mut Page) {
        Columns::of(&self.regions)
            .column(">Region", |it| it.region)
            .column("slots", |it| it.descriptor.slots)
            .optional("last entry", |it| it.last)
            .column("recover from", |it| match it.store {
                Some(store) => format!("store {store}"),
                None => format!("none: {}", or_dash(it.obstacle.as_ref())),
            })
            .write_or("No Regions need recovery.", page);
        for (number, step) in (1_usize..).zip(&self.steps) {
            page.blank();
            page.text(&format!("{number}. {step}"));
        }
    }

    fn is_negative(&self) -> bool {
        self.regions.is_empty()
    }
}
