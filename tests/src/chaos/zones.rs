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
    let (id, address) = (stage.cluster.id(old)?, stage.cluster.address(old)?.to_string());
    let new = stage.cluster.add_store_in(stage.cluster.zone(Node::Store(old))?, &[])?;
    stage.watch_running()?;
    stage.cluster.meta().wish(id, Wish::Drain)?;
    meanwhile(stage, new)?;
    // Each split would give it another replica, as fast as they are moved away.
    let is_empty = || Ok(stage.cluster.meta().store(&address)?.replicas == 0);
    stage.reshaper.holding(|| stage.cluster.wait_until("the store is empty", is_empty))?;
    stage.cluster.meta().leave(id)?;
    stage.cluster.kill(old)?;
    stage.watch_running()?;
    // Its disk is a part of the machine's memory.
    std::fs::remove_dir_all(stage.cluster.server(old)?.data())
}
