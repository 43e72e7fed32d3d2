//! A rolling upgrade from the previous release, with failures while the releases are mixed.
//!
//! ```text
//!   meta servers ─▶ stores ─▶ one of each rolled back, and upgraded again ─▶ format level raised
//! ```
//!
//! Raising the level cannot be undone, so a cluster goes through this once.

use std::io;

use tempfile::TempDir;

use super::stage::Stage;
use crate::cluster::{Exit, Node, Release};

/// The format level of the previous release, and the one of this release.
const LEVELS: (u64, u64) = (Release::PREVIOUS_LEVEL as u64, neokv_encoding::level::MAX as u64);

/// Whether there is a level to raise.
const HAS_NEW_LEVEL: bool = LEVELS.0 < LEVELS.1;

/// Upgrades a cluster that runs the previous release.
pub(super) fn upgrade(stage: &mut Stage<'_>) -> io::Result<()> {
    for node in stage.cluster.nodes() {
        restart(stage, node, Release::Current)?;
        // Each release takes over from the other.
        match node {
            Node::Meta(0) => {
                let leader = stage.cluster.kill_leading_meta()?;
                stage.sleep();
                stage.cluster.restart_meta(leader)?;
            }
            Node::Store(0 | 1) => {
                let is_mixed = HAS_NEW_LEVEL && Release::previous_folder().is_some();
                if is_mixed && request_level(stage).is_ok() {
                    return Err(io::Error::other(
                        "the level was raised although an old store runs",
                    ));
                }
                let leader = stage.cluster.busiest()?;
                stage.kill(leader)?;
                stage.wait_until_whole()?;
            }
            _ => {}
        }
    }
    stage.cluster.set_release(Release::Current);
    let (meta, store) = (stage.any_meta()?, stage.any()?);
    roll_back(stage, meta, store)?;
    if !HAS_NEW_LEVEL {
        return Ok(());
    }
    stage.cluster.wait_for_finding("format level")?;
    raise(stage)?;
    match Release::previous_folder() {
        Some(_) => refuse_previous(stage, meta, store),
        None => Ok(()),
    }
}

/// One step of a rolling restart.
fn restart(stage: &mut Stage<'_>, node: Node, release: Release) -> io::Result<()> {
    stage.cluster.stop(node)?;
    stage.cluster.restart_as(node, release)?;
    stage.cluster.wait_until_ok()?;
    stage.wait_until_whole()
}

/// The previous release runs on directories that this one has written, and leads.
fn roll_back(stage: &mut Stage<'_>, meta: usize, store: usize) -> io::Result<()> {
    let nodes = [Node::Store(store), Node::Meta(meta)];
    nodes.iter().try_for_each(|node| restart(stage, *node, Release::Previous))?;
    stage.cluster.elect_meta(meta)?;
    stage.cluster.wait_until("the store that was rolled back leads", || {
        Ok(!stage.cluster.led_by(store)?.is_empty())
    })?;
    stage.sleep();
    stage.cluster.compare_replicas()?;
    nodes.iter().rev().try_for_each(|node| restart(stage, *node, Release::Current))
}

fn request_level(stage: &Stage<'_>) -> io::Result<()> {
    stage.cluster.neoctl(&format!("meta level {}", LEVELS.1)).map(drop)
}

fn raise(stage: &mut Stage<'_>) -> io::Result<()> {
    let (old, new) = LEVELS;
    let level = stage.cluster.format_level()?;
    if level != old {
        return Err(io::Error::other(format!("the level is {level} before it was raised")));
    }
    // The meta server that leads learns from heartbeats which levels the stores support.
    stage.cluster.running().into_iter().try_for_each(|it| stage.cluster.wait_for_heartbeat(it))?;
    request_level(stage)?;
    stage.cluster.wait_until("the level is raised", || Ok(stage.cluster.format_level()? == new))?;
    stage.sleep();
    Ok(())
}

/// The previous release opens no directory of the cluster, and does not join it.
fn refuse_previous(stage: &mut Stage<'_>, meta: usize, store: usize) -> io::Result<()> {
    for node in [Node::Meta(meta), Node::Store(store)] {
        stage.cluster.stop(node)?;
        stage.cluster.expect_refusal(node, Release::Previous, &["format"])?;
        stage.cluster.restart_as(node, Release::Current)?;
    }
    let stores = stage.cluster.meta().describe()?.stores.len();
    let empty = TempDir::with_prefix("neokv-empty-")?;
    Exit::refused(
        &mut stage.cluster.spawn_elsewhere(Release::Previous, empty.path())?,
        &["level"],
    )?;
    match stage.cluster.meta().describe()?.stores.len() == stores {
        true => Ok(()),
        false => Err(io::Error::other("a store of the previous release has joined")),
    }
}
