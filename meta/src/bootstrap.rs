//! Keeps the options of a new cluster until its first leader needs them.
//!
//! The run with `--bootstrap` may end before there is a quorum, as it does under systemd. A later
//! run without its options would then create a cluster with the defaults.

use neokv_encoding::level;
use neokv_encoding::meta::proto;
use neokv_raftstore::state_file::StateFile;

use crate::config::{Config, DEFAULT_INITIAL_REGIONS, DEFAULT_REPLICAS};

const FILE: &str = "bootstrap";

/// Saves the options of a run with `--bootstrap`. Any other run gets those that it leaves at their
/// defaults. Blocks on disk.
pub(crate) fn keep_options(config: &mut Config) -> std::io::Result<()> {
    let file = StateFile::new(&config.dir, FILE);
    if config.begin {
        return file.write(&config.wishes().cluster);
    }
    let Some(saved) = file.read::<proto::Cluster>()? else { return Ok(()) };
    if config.replicas == DEFAULT_REPLICAS {
        config.replicas = saved.replicas;
    }
    if config.initial_regions == DEFAULT_INITIAL_REGIONS {
        config.initial_regions = saved.initial_regions;
    }
    if config.labels.is_empty() {
        config.labels = saved.labels;
    }
    if config.format_level == level::MAX {
        config.format_level = level::of_field(saved.level).min(level::MAX);
    }
    let Config { replicas, initial_regions, labels, format_level, .. } = &*config;
    tracing::info!(replicas, initial_regions, ?labels, format_level, "options of the new cluster");
    Ok(())
}
