//! The health rules for what only the meta servers know: their own state, and the heartbeats.

use neokv_encoding::hlc::MIN_REWIND_MS;
use neokv_inspect::doctor::{Finding, Severity};
use neokv_meta::api::StatusReply;
use neokv_meta::observe::troubles::name_regions;
use neokv_meta::registry::MetaError;

use super::{Level, Signs};
use crate::model::{ClusterModel, Region, Store};
use crate::output::amount::Age;
use crate::survey::Survey;
use crate::target::Target;

/// The address and the answer of each meta server.
pub(crate) type MetaServers = [(String, Result<StatusReply, MetaError>)];

impl Signs {
    /// What the meta servers have told this survey of the target, and say of themselves.
    pub fn of_cluster(target: &Target, survey: &Survey, meta_servers: &MetaServers) -> Signs {
        Signs::of_records(&target.surveyed().unwrap_or_default(), survey, meta_servers)
    }

    /// The same, from these records.
    pub(crate) fn of_records(
        known: &ClusterModel,
        survey: &Survey,
        meta_servers: &MetaServers,
    ) -> Signs {
        let mut signs = Signs { replicas: known.wanted_replicas(), ..Signs::default() };
        signs.retired = known.stores.keys().copied().collect();
        for store in known.members() {
            signs.retired.remove(&store.id);
        }
        signs.of_meta.extend(of_servers(meta_servers).into_iter().map(Into::into));
        // Without a quorum, the records may be stale.
        if survey.problem.is_some() {
            return signs;
        }
        signs.heard = known.members().filter(|it| !it.is_silent()).map(|it| it.id).collect();
        let running: Vec<u64> = survey.answering().collect();
        signs.of_meta.extend(of_heartbeats(known, &running).into_iter().map(Into::into));
        if let Some(restore) = known.cluster().and_then(|it| it.restore.as_ref()) {
            let backup = &restore.backup;
            signs.of_meta.push(Level::Unavailable.finding(
                format!("backup {backup} is being restored, and that has not finished"),
                format!("if it is no longer running: neoctl restore LOCATION --backup {backup} -w"),
            ));
        }
        signs
    }
}

/// Meta servers that do not answer, or must not lead.
fn of_servers(asked: &MetaServers) -> Vec<Finding> {
    let of_server = |(address, status): &(String, Result<StatusReply, MetaError>)| match status {
        Err(_) => Some(Severity::Warning.finding(
            format!("meta server {address} is unreachable"),
            "restart the meta server; if its data is lost, start a replacement with neometa \
             --replace",
        )),
        Ok(status) => ineligible(&format!("meta server {}", status.id), &status.ineligible),
    };
    asked.iter().filter_map(of_server).chain(of_members(asked)).collect()
}

/// Members that no unreachable address accounts for: nobody knows their address, or their
/// replacement answers there already.
fn of_members(asked: &MetaServers) -> Option<Finding> {
    let replies = || asked.iter().filter_map(|(_, status)| status.as_ref().ok());
    let members = replies().max_by_key(|status| status.applied)?.members.iter();
    let absent = members.filter(|id| replies().all(|status| status.id != **id));
    let absent: Vec<String> = absent.map(u64::to_string).collect();
    (absent.len() > asked.len() - replies().count()).then(|| {
        Severity::Warning.finding(
            format!("no meta server answers as member {}", absent.join(" or ")),
            "start it, or wait until its replacement has finished; see neoctl meta members",
        )
    })
}

/// A server that has given up leading, with the cause in its own words.
fn ineligible(name: &str, why: &str) -> Option<Finding> {
    let why = why.replace("this store's", "its");
    let next = "fix the server's clock or disk; it then automatically becomes eligible for \
                leadership again";
    let finding = Severity::Warning.finding(format!("{name} is not eligible to lead: {why}"), next);
    (!why.is_empty()).then_some(finding)
}

/// What the heartbeats show to be wrong. `running` are the stores that answer the tool.
fn of_heartbeats(known: &ClusterModel, running: &[u64]) -> Vec<Finding> {
    let rejected = known.members().filter_map(of_rejection);
    // A store whose disk hangs may still send heartbeats, and not answer the tool.
    let runs = |it: &&Store| running.contains(&it.id) || !it.is_silent();
    let stores = known.members().filter(runs).flat_map(of_running_store);
    let regions = known.regions.values().flat_map(|region| of_region(region, running));
    rejected.chain(stores).chain(grouped(regions)).collect()
}

/// What the meta servers hold against a store that runs.
pub(crate) fn of_running_store(store: &Store) -> Vec<Finding> {
    if store.is_silent() {
        let what = format!("store {} runs, but the meta servers do not hear from it", store.id);
        return vec![Severity::Warning.finding(what, "check its network and its cluster secret")];
    }
    of_health(store).into_iter().chain(of_witnesses(store)).collect()
}

/// A store that was started on a stale directory.
fn of_rejection(store: &Store) -> Option<Finding> {
    let (id, stale) = (store.id, &store.report.stale);
    let next = "restart the store with its latest data directory; if the data is lost, use an \
                empty directory to join as a new store";
    (!stale.is_empty())
        .then(|| Severity::Error.finding(format!("store {id} was rejected: {stale}"), next))
}

/// What a running store reports about its own clock and disk.
fn of_health(store: &Store) -> Option<Finding> {
    let (id, health) = (store.id, store.report.health.as_ref()?);
    let found = ineligible(&format!("store {id}"), &health.ineligible);
    if health.clock_offset_ms == 0 {
        return found;
    }
    let side = if health.clock_offset_ms > 0 { "ahead of" } else { "behind" };
    let by = Age(health.clock_offset_ms.unsigned_abs());
    let offset = format!("{by} {side} the meta leader's");
    Some(match found {
        Some(found) => Finding { what: format!("{} ({offset})", found.what), ..found },
        None => Severity::Warning.finding(
            format!("the clock of store {id} is {offset}"),
            "synchronise the clocks of all machines, including the meta servers",
        ),
    })
}

/// A store on a copy, or that last ran without the meta servers: only other stores can check it.
fn of_witnesses(store: &Store) -> Option<Finding> {
    let (id, health) = (store.id, store.report.health.as_ref()?);
    let awaited = health.witnessed.iter().filter(|it| it.mark.is_none());
    let awaited =
        awaited.map(|it| format!("store {}", it.store)).reduce(|a, b| a + " and " + &b)?;
    Some(Severity::Error.finding(
        format!("the directory of store {id} may be stale, and must be checked by {awaited}"),
        format!(
            "start {awaited}; if that is impossible and the directory is not an old copy, restart \
             store {id} once with --trust-directory"
        ),
    ))
}

/// What a Region's leader reports about its followers and its clock, with the Region's ID.
fn of_region(region: &Region, running: &[u64]) -> Vec<(u64, Finding)> {
    let (id, report, mut found) = (region.descriptor.id, &region.report, Vec::new());
    let stuck = region.descriptor.peers.iter().filter(|peer| report.stuck.contains(&peer.id));
    for peer in stuck.filter(|peer| running.contains(&peer.store)) {
        let what = format!("the replica on store {} is running but not catching up", peer.store);
        let next = "check that store's log, and connectivity between the stores";
        found.push((id, Severity::Warning.finding(what, next)));
    }
    if report.clock_ahead_ms >= MIN_REWIND_MS {
        let ahead = Age(report.clock_ahead_ms);
        let what = format!("the clock is {ahead} ahead, so keys expire early");
        let next = "fix the system clocks, restart the servers, then run neoctl region \
                    rewind-clock -w";
        found.push((id, Severity::Error.finding(what, next)));
    }
    found
}

/// Joins equal findings about several Regions, because one cause often affects hundreds.
pub(crate) fn grouped(found: impl Iterator<Item = (u64, Finding)>) -> Vec<Finding> {
    let mut groups: Vec<(Finding, Vec<u64>)> = Vec::new();
    for (region, finding) in found {
        match groups.iter_mut().find(|(other, _)| *other == finding) {
            Some((_, regions)) => regions.push(region),
            None => groups.push((finding, vec![region])),
        }
    }
    let named = groups.into_iter().map(|(finding, regions)| Finding {
        what: format!("{}: {}", name_regions(&regions), finding.what),
        ..finding
    });
    named.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_missed_while_its_replacement_answers_at_its_address() {
        let found = |ids: [u64; 3], members: &[u64]| {
            let status = |id| StatusReply { id, members: members.into(), ..Default::default() };
            let asked = ids.map(|id| (String::new(), Ok(status(id))));
            of_servers(&asked).into_iter().map(|it| it.what).collect::<Vec<_>>()
        };
        assert_eq!(found([1, 2, 4], &[1, 2, 3]), ["no meta server answers as member 3"]);
        assert_eq!(found([1, 2, 4], &[1, 2, 3, 4]), ["no meta server answers as member 3"]);
        assert_eq!(found([1, 2, 4], &[1, 2, 4]), [""; 0]);
    }
}
