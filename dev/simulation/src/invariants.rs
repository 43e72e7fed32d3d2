//! What must hold at every moment, checked on the trace and the clients' history.

use std::collections::{BTreeMap, BTreeSet};

use neokv_check::history::{Answer, Command, Operation};
use neokv_check::search::{Verdict, check};

use crate::trace::{CONFIGURATION, Event};

/// Most steps of the search for one key.
const STEPS: u64 = 5_000_000;

/// Checks that the history is linearizable.
pub fn linearizable(history: &[Operation]) -> Result<(), String> {
    // Values are unique and every answer on a shared key shows one. So an unanswered swap whose
    // value nobody saw explains nothing, and each would double the search.
    let seen = history.iter().filter_map(|it| match &it.answer {
        Some(Answer::Value(value)) => Some(value),
        _ => None,
    });
    let seen: BTreeSet<&String> = seen.collect();
    let matters = |it: &&Operation| {
        it.answer.is_some() || !matches!(&it.command, Command::Swap(value) if !seen.contains(value))
    };
    match check(&Vec::from_iter(history.iter().filter(matters).cloned()), STEPS) {
        Verdict::Linearizable => Ok(()),
        Verdict::Undecided { key } => Err(format!("the search for an order gave up: key {key}")),
        Verdict::Violation(violation) => Err(format!("not linearizable: {violation}")),
    }
}

/// The peers of a Region at one `conf_ver`.
#[derive(Debug, PartialEq, Eq)]
struct Configuration {
    /// One set, or two during a change.
    voters: Vec<Vec<u64>>,
    /// The store of each peer.
    stores: BTreeMap<u64, u64>,
}

/// Checks the configurations that the stores' Regions went through. `zones` is by store.
pub fn configurations(events: &[Event], zones: &BTreeMap<u64, String>) -> Result<(), String> {
    let mut regions: BTreeMap<u64, BTreeMap<u64, Configuration>> = BTreeMap::new();
    for event in
        events.iter().filter(|it| it.message == CONFIGURATION && it.host.starts_with("node"))
    {
        let (region, conf_ver, new) = parse(event).ok_or_else(|| format!("unreadable: {event}"))?;
        let known = regions.entry(region).or_default();
        if known.get(&conf_ver).is_some_and(|known| *known != new) {
            return Err(format!("replicas differ on a configuration: {event}"));
        }
        known.insert(conf_ver, new);
    }
    let mut owners = BTreeMap::new();
    for (region, history) in &regions {
        for (peer, store) in history.values().flat_map(|it| &it.stores) {
            if *owners.entry(*peer).or_insert((*region, *store)) != (*region, *store) {
                return Err(format!("a peer id was given twice: {peer}"));
            }
        }
        let history: Vec<&Configuration> = history.values().collect();
        let checked = peer_ids_grow(&history).and_then(|()| moves_survive_a_zone(&history, zones));
        checked.map_err(|what| format!("{what} in Region {region}"))?;
    }
    Ok(())
}

fn parse(event: &Event) -> Option<(u64, u64, Configuration)> {
    let voters = serde_json::from_str(event.field("voters")).ok()?;
    let peers: Vec<(u64, u64)> = serde_json::from_str(event.field("peers")).ok()?;
    let (region, conf_ver) =
        (event.field("region").parse().ok()?, event.field("conf_ver").parse().ok()?);
    Some((region, conf_ver, Configuration { voters, stores: peers.into_iter().collect() }))
}

/// A store refuses a peer whose id is below that of its tombstone.
fn peer_ids_grow(history: &[&Configuration]) -> Result<(), String> {
    let first = history.first().into_iter().flat_map(|it| it.voters.iter().flatten());
    let mut seen: BTreeSet<u64> = first.copied().collect();
    for peer in history.iter().flat_map(|it| it.stores.keys()) {
        if seen.insert(*peer)
            && let Some(highest) = seen.last().filter(|highest| *highest != peer)
        {
            return Err(format!("peer ids do not grow: {peer} comes after {highest}"));
        }
    }
    Ok(())
}

/// If the voters before and after a move survive the loss of any zone, so do those in between.
fn moves_survive_a_zone(
    history: &[&Configuration],
    zones: &BTreeMap<u64, String>,
) -> Result<(), String> {
    let survives = |it: &Configuration| {
        zones.values().all(|zone| {
            let is_outside =
                |peer: &&u64| it.stores.get(peer).and_then(|store| zones.get(store)) != Some(zone);
            it.voters
                .iter()
                .all(|voters| voters.iter().filter(is_outside).count() * 2 > voters.len())
        })
    };
    let mut stable: Vec<&Configuration> =
        history.iter().copied().filter(|it| it.voters.len() == 1).collect();
    stable.dedup_by_key(|it| &it.voters);
    for [before, between, after] in stable.array_windows() {
        let count = |it: &Configuration| it.voters.iter().flatten().count();
        let is_move = count(before) == count(after) && count(between) > count(before);
        if is_move && survives(before) && survives(after) && !survives(between) {
            return Err(format!(
                "a move does not survive the loss of a zone: voters {:?}",
                between.stores
            ));
        }
    }
    Ok(())
}
