//! `meta settings`: how the replicas of every Region are placed.

use neokv_meta::api::DescribeReply;
use serde::Serialize;

use crate::error::CliError;
use crate::output::Answer;
use crate::output::table::Page;

/// The settings of a cluster.
#[derive(Debug, Serialize)]
pub(super) struct Settings {
    replicas: u32,
    /// The strongest first.
    labels: Vec<String>,
}

impl Settings {
    pub(super) fn find(known: &DescribeReply) -> Result<Settings, CliError> {
        let cluster = known.cluster.clone().ok_or_else(|| CliError::Missing {
            what: "there are no settings".into(),
            why: "the cluster is not recorded yet".into(),
            hint: "again in a moment, or of a directory with --replay",
        })?;
        Ok(Settings { replicas: cluster.replicas, labels: cluster.labels })
    }
}

impl Answer for Settings {
    const SCHEMA: &'static str = "cluster-meta-settings";

    fn page(&self, page: &mut Page) {
        let (replicas, may_fail) = (self.replicas, self.replicas.saturating_sub(1) / 2);
        page.text(&format!("Replicas of every Region: {replicas}, of which {may_fail} may fail."));
        page.text(&match self.labels.is_empty() {
            true => "No labels keep them apart: any stores will do.".to_owned(),
            false => format!("They are kept apart by {}.", self.labels.join(", then by ")),
        });
    }
}
