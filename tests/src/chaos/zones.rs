//! Zones that are lost, and stores that are replaced within theirs.
//!
//! Each of three zones has a meta server and a store, and a second store while one replaces the
//! other. Every Region must survive the loss of any zone, also in the middle of a move.

use std::io;

use neokv_encoding::raft::PeerRole;

use super::stage::Stage;
use crate::cluster::meta::Wish;
use crate::cluster::{Direction, Node};

pub(super) fn replace(stage: &mut Stage<'_>) -> io::Result<()> {
    replacing(stage, |stage, _| {
        stage.sleep();
        let store = stage.any()?;
        stage.kill(store)
    })
}

/// Two zones get a second store, which takes all their replicas and gives them back.
///
/// The first stores stay, because the client of a proxy hears of no others.
pub(super) fn grow(stage: &mut Stage<'_>) -> io::Result<()> {
    let old = Vec::from_iter(stage.cluster.running().into_iter().take(2));
    let new = old.iter().map(|it| add_beside(stage, *it)).collect::<io::Result<Vec<_>>>()?;
    stage.wait(&[])?;
    wish(stage, &old, Wish::Drain)?;
    old.iter().try_for_each(|store| wait_until_empty(stage, *store))?;
    wish(stage, &old, Wish::Serve)?;
    wish(stage, &new, Wish::Drain)?;
    new.into_iter().try_for_each(|store| remove_when_empty(stage, store))
}

/// It comes as soon as the new store votes, when a Region may have two voters in the zone.
pub(super) fn kill_zone(stage: &mut Stage<'_>) -> io::Result<()> {
    replacing(stage, |stage, new| {
        let id = stage.cluster.id(new)?;
        stage.cluster.wait_until("the new store votes", || {
            let mut peers = stage.cluster.descriptors()?.into_iter().flat_map(|it| it.peers);
            Ok(peers.any(|peer| peer.store == id && peer.role != PeerRole::Learner))
        })?;
        let lost = stage.cluster.nodes_in(stage.cluster.zone(Node::Store(new))?);
        stage.cluster.kill_together(&lost)?;
        serve_without(stage, &lost)?;
        stage.cluster.restart_each(&lost)
    })
}

/// The old leader of the meta servers goes on hearing the store of its zone.
pub(super) fn isolate_zone(stage: &mut Stage<'_>) -> io::Result<()> {
    let leader = stage.cluster.leading_meta()?;
    let lost = stage.cluster.nodes_in(stage.cluster.zone(Node::Meta(leader))?);
    stage.cluster.isolate(&lost, Direction::Both)?;
    stage.cluster.wait_until_meta_deposed(leader)?;
    serve_without(stage, &lost)?;
    stage.cluster.heal()
}

/// Every Region takes a write before the zone returns, however soon that is.
fn serve_without(stage: &mut Stage<'_>, lost: &[Node]) -> io::Result<()> {
    stage.watchdog.wait_for_writes()?;
    let mut stores = lost.iter().filter_map(|node| node.store());
    stores.try_for_each(|store| stage.cluster.wait_until_deposed(store))?;
    stage.wait_without(lost)
}

/// Replaces a store by a new one in its zone. `meanwhile` gets that one while replicas move.
fn replacing(
    stage: &mut Stage<'_>,
    meanwhile: fn(&mut Stage<'_>, usize) -> io::Result<()>,
) -> io::Result<()> {
    let old = stage.any()?;
    let new = add_beside(stage, old)?;
    wish(stage, &[old], Wish::Drain)?;
    meanwhile(stage, new)?;
    remove_when_empty(stage, old)
}

/// Adds a store to the zone of another.
fn add_beside(stage: &mut Stage<'_>, other: usize) -> io::Result<usize> {
    let new = stage.cluster.add_store_in(stage.cluster.zone(Node::Store(other))?, &[])?;
    stage.watch_running()?;
    Ok(new)
}

fn wish(stage: &Stage<'_>, stores: &[usize], wish: Wish) -> io::Result<()> {
    stores.iter().try_for_each(|it| stage.cluster.meta().wish(stage.cluster.id(*it)?, wish))
}

fn wait_until_empty(stage: &Stage<'_>, store: usize) -> io::Result<()> {
    let address = stage.cluster.address(store)?.to_string();
    // Each split would give it another replica, as fast as they are moved away.
    let is_empty = || Ok(stage.cluster.meta().store(&address)?.replicas == 0);
    stage.reshaper.holding(|| stage.cluster.wait_until("the store is empty", is_empty))
}

fn remove_when_empty(stage: &mut Stage<'_>, old: usize) -> io::Result<()> {
    wait_until_empty(stage, old)?;
    stage.cluster.meta().leave(stage.cluster.id(old)?)?;
    stage.cluster.kill(old)?;
    stage.watch_running()?;
    // Its disk is a part of the machine's memory.
    std::fs::remove_dir_all(stage.cluster.server(old)?.data())
}
