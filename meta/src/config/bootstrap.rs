//! Keeps the options of a new cluster until its first leader needs them.
//!
//! The run with `--bootstrap` may end before there is a quorum, as it does under systemd. A later
//! run without its options would then create a cluster with the defaults.

use std::io;

use neokv_encoding::level;
use neokv_encoding::meta::proto;
use neokv_raftstore::state_file::StateFile;

use super::Config;
use crate::owner::BOOTSTRAP_FILE;

fn file(config: &Config) -> StateFile {
    StateFile::new(&config.dir, BOOTSTRAP_FILE)
}

/// Saves the options of a run with `--bootstrap`, or deletes them once the cluster exists.
pub(crate) fn update(config: &Config, cluster_exists: bool) -> Result<(), String> {
    let file = file(config);
    let updated = match cluster_exists {
        true if file.path().is_file() => std::fs::remove_file(file.path()),
        false if config.begin => file.write(&config.wishes().cluster),
        _ => Ok(()),
    };
    updated.map_err(|error| failed("update", &file, &error))
}

/// Fills in the saved options that this run does not set.
pub(super) fn restore(config: &mut Config, is_set: impl Fn(&str) -> bool) -> Result<(), String> {
    let file = file(config);
    if !file.path().is_file() {
        return Ok(());
    }
    let saved = file.read::<proto::Cluster>().map_err(|error| failed("read", &file, &error))?;
    let Some(saved) = saved else { return Ok(()) };
    if !is_set("replicas") {
        config.replicas = saved.replicas;
    }
    if !is_set("initial-regions") {
        config.initial_regions = saved.initial_regions;
    }
    if !is_set("labels") {
        config.labels = saved.labels;
    }
    if !is_set("format-level") {
        config.format_level = level::of_field(saved.level).max(level::FLOOR);
    }
    Ok(())
}

fn failed(verb: &str, file: &StateFile, error: &io::Error) -> String {
    format!("failed to {verb} the bootstrap options in {}: {error}", file.path().display())
}
