//! What befalls the meta servers. Regions must take writes all the while.

use std::io;

use super::stage::Stage;
use crate::cluster::{Cluster, Direction, Node};

/// Longer than two heartbeats of a store take, in milliseconds.
const SILENT_MS: u64 = 2_500;

pub(super) fn kill_meta(stage: &mut Stage<'_>) -> io::Result<()> {
    let number = stage.cluster.kill_leading_meta()?;
    stage.wait(&[])?;
    stage.cluster.restart_meta(number)
}

pub(super) fn kill_any_meta(stage: &mut Stage<'_>) -> io::Result<()> {
    let number = stage.any_meta()?;
    stage.cluster.kill_meta(number)?;
    stage.wait(&[])?;
    stage.cluster.restart_meta(number)
}

pub(super) fn replace_meta(stage: &mut Stage<'_>) -> io::Result<()> {
    let lost = stage.any_meta()?;
    stage.cluster.kill_meta(lost)?;
    stage.wait(&[])?;
    let new = stage.cluster.replace_meta(lost)?;
    stage.cluster.elect_meta(new)?;
    stage.cluster.running().into_iter().try_for_each(|it| stage.cluster.wait_for_heartbeat(it))
}

/// It resumes with heartbeats and requests in its sockets, and with plans that are out of date.
pub(super) fn pause_meta(stage: &mut Stage<'_>) -> io::Result<()> {
    let leader = stage.cluster.leading_meta()?;
    stage.cluster.pause_meta(leader)?;
    stage.cluster.wait_until_meta_deposed(leader)?;
    stage.wait_without(&[Node::Meta(leader)])?;
    stage.cluster.resume_meta(leader)
}

/// The stores still reach it.
pub(super) fn isolate_meta(stage: &mut Stage<'_>) -> io::Result<()> {
    let (leader, direction) = (stage.cluster.leading_meta()?, any_direction(stage));
    stage.cluster.cut_off(&[Node::Meta(leader)], &metas(stage.cluster), direction)?;
    stage.cluster.wait_until_meta_deposed(leader)?;
    stage.wait_without(&[Node::Meta(leader)])?;
    stage.cluster.heal()
}

/// The stores still reach each other, so none of them counts as impaired.
pub(super) fn part_meta(stage: &mut Stage<'_>) -> io::Result<()> {
    let mut stores = stage.cluster.running();
    stage.random.shuffle(&mut stores);
    stores.truncate(stage.random.usize(1..=stores.len().max(1)));
    let nodes: Vec<Node> = stores.iter().copied().map(Node::Store).collect();
    let direction = any_direction(stage);
    stage.cluster.cut_off(&nodes, &metas(stage.cluster), direction)?;
    for store in &stores {
        let address = stage.cluster.address(*store)?.to_string();
        stage.cluster.wait_until("the meta servers miss the store", || {
            Ok(stage.cluster.meta().store(&address)?.silent_ms > SILENT_MS)
        })?;
    }
    stage.watchdog.wait_for_writes()?;
    stage.wait(&[])?;
    stage.cluster.heal()?;
    stores.into_iter().try_for_each(|store| stage.cluster.wait_for_heartbeat(store))
}

fn metas(cluster: &Cluster) -> Vec<Node> {
    cluster.running_metas().into_iter().map(Node::Meta).collect()
}

fn any_direction(stage: &mut Stage<'_>) -> Direction {
    let all = [Direction::Both, Direction::Outgoing, Direction::Incoming];
    stage.random.choice(all).unwrap_or(Direction::Both)
}
