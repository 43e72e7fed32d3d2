//! `meta level`: the cluster's format level, and what keeps it from being raised.

use std::time::{Duration, Instant};

use neokv_encoding::level;
use serde::Serialize;

use crate::cluster::Cluster;
use crate::error::CliError;
use crate::guard::Plan;
use crate::model::ClusterModel;
use crate::output::Answer;
use crate::output::table::Page;

/// How often a raise is checked for completion.
const POLL: Duration = Duration::from_millis(100);

/// The format levels of a cluster.
#[derive(Debug, Serialize)]
pub(super) struct Levels {
    /// The active level.
    pub(super) level: u32,
    /// The level that the directories are being raised to; else the active one.
    pub(super) target_level: u32,
    /// The highest level that every server is known to support.
    pub(super) supported_level: u32,
    /// The servers that hold it below the meta leader's, a sentence each.
    pub(super) obstacles: Vec<String>,
}

impl Levels {
    pub(super) fn new(known: &ClusterModel) -> Levels {
        let cluster = known.cluster().cloned().unwrap_or_default();
        let level = level::of_field(cluster.level);
        let target_level = level::of_field(cluster.target_level).max(level);
        let supported_level = known.reply.supported_level.max(target_level);
        Levels {
            level,
            target_level,
            supported_level,
            obstacles: known.reply.level_obstacles.clone(),
        }
    }
}

/// The plan for a raise.
pub(super) fn plan(known: &ClusterModel, to: u32) -> Result<Plan, CliError> {
    let now = Levels::new(known).target_level;
    if to < now {
        return Err(CliError::NotAllowed {
            what: "the format level cannot be lowered",
            why: format!("the cluster has level {now}, or is being raised to it"),
            hint: "neoctl meta level, without a number, shows the levels",
        });
    }
    let effect = format!("raise the format level to {to}, after which older releases cannot run");
    Ok(Plan::removal(effect, to.into()))
}

/// Waits until every store has confirmed the target level, but no longer than `timeout`.
pub(super) fn wait_active(cluster: &Cluster, timeout: Duration) -> Result<(), CliError> {
    let began = Instant::now();
    loop {
        let levels = Levels::new(&cluster.model()?);
        if levels.level == levels.target_level || began.elapsed() >= timeout {
            return Ok(());
        }
        std::thread::sleep(POLL);
    }
}

impl Answer for Levels {
    const SCHEMA: &'static str = "cluster-meta-level";

    fn page(&self, page: &mut Page) {
        let Levels { level, target_level, supported_level, obstacles } = self;
        page.text(&format!("The format level is {level}."));
        if target_level > level {
            page.text(&format!(
                "Level {target_level} becomes active once every store has confirmed it."
            ));
        } else if *level < level::FLOOR {
            page.text(&format!(
                "Stores of this release serve from level {}, to which they raise the cluster.",
                level::FLOOR
            ));
        } else if supported_level > level {
            page.text(&format!(
                "All servers support level {supported_level}. To raise it permanently, run neoctl \
                 meta level {supported_level} -w."
            ));
        }
        obstacles
            .iter()
            .for_each(|why| page.text(&format!("The level cannot be raised yet: {why}.")));
    }
}

#[cfg(test)]
mod tests {
    use neokv_encoding::meta::proto;
    use neokv_meta::api::DescribeReply;

    use super::*;

    #[test]
    fn a_level_below_the_target_is_refused_before_the_confirmation() {
        let cluster = proto::Cluster { level: 3, target_level: 4, ..Default::default() };
        let reply =
            DescribeReply { cluster: Some(cluster), supported_level: 4, ..Default::default() };
        let known = ClusterModel::from(reply);
        assert!(plan(&known, 4).is_ok());
        let Err(CliError::NotAllowed { what, .. }) = plan(&known, 3) else { panic!("allowed") };
        assert_eq!(what, "the format level cannot be lowered");
    }
}
