//! `meta settings`: how replicas are placed, and when Regions split and merge.

use neokv_meta::api::{ChangeSettings, LabelNames};
use neokv_meta::rules::sizing::{MIN_SIZE, max_size};
use serde::Serialize;

use crate::args::Scheduling;
use crate::error::CliError;
use crate::model::ClusterModel;
use crate::output::Answer;
use crate::output::amount::Size;
use crate::output::json::Number;
use crate::output::table::Page;

/// The settings of a cluster.
#[derive(Debug, Serialize)]
pub(super) struct Settings {
    replicas: u32,
    /// The strongest first.
    labels: Vec<String>,
    /// Whether Regions split by themselves.
    split: bool,
    /// The upper bound, if it is automatic.
    split_size: Number,
    automatic_split_size: bool,
    merge: bool,
    min_regions: usize,
    store_limit: usize,
}

/// What the options ask of the meta servers.
pub(super) fn change(
    replicas: Option<u32>,
    labels: Option<Vec<String>>,
    Scheduling { split_size, split, merge, min_regions, store_limit }: Scheduling,
) -> ChangeSettings {
    let labels = labels.map(|names| LabelNames { names });
    ChangeSettings { replicas, labels, split_size, split, merge, min_regions, store_limit }
}

impl Settings {
    pub(super) fn find(known: &ClusterModel) -> Result<Settings, CliError> {
        let cluster = known.cluster().cloned().ok_or_else(|| CliError::Missing {
            what: "no cluster settings found".into(),
            why: "the cluster has not been bootstrapped yet".into(),
            hint: "retry in a few seconds; if you are reading a data directory, add --replay",
        })?;
        let all = neokv_meta::cluster::Settings::default().of(&cluster);
        let wanted = all.reshaping;
        Ok(Settings {
            replicas: cluster.replicas,
            labels: cluster.labels,
            split: wanted.splits,
            split_size: Number(max_size(wanted)),
            automatic_split_size: wanted.split_size == 0,
            merge: wanted.merges,
            min_regions: wanted.min_regions,
            store_limit: all.limits.per_store,
        })
    }
}

impl Answer for Settings {
    const SCHEMA: &'static str = "cluster-meta-settings";

    fn page(&self, page: &mut Page) {
        let (replicas, may_fail) = (self.replicas, self.replicas.saturating_sub(1) / 2);
        page.text(&format!("Replicas per Region: {replicas} (failures tolerated: {may_fail})."));
        page.text(&match self.labels.is_empty() {
            true => "No placement labels are set; replicas can be placed on any store.".to_owned(),
            false => format!("Replicas are spread by {}.", self.labels.join(", then by ")),
        });
        page.text(&format!("Maximum concurrent operators per store: {}.", self.store_limit));
        let (size, least) = (self.split_size.0, self.min_regions);
        page.text(&match self.split {
            true if self.automatic_split_size => format!(
                "Regions split by load, and at an automatic size of {} to {}.",
                Size(MIN_SIZE),
                Size(size)
            ),
            true => format!(
                "Regions split when larger than {}, or when their load makes them a bottleneck.",
                Size(size)
            ),
            false => "Splitting is off.".to_owned(),
        });
        page.text(&match self.merge {
            true if self.automatic_split_size => {
                format!(
                    "Adjacent Regions merge if size and load allow. Minimum Region count: {least}."
                )
            }
            true => {
                format!(
                    "Adjacent cold Regions merge when smaller than {}. Minimum Region count: \
                     {least}.",
                    Size(size / 4)
                )
            }
            false => "Merging is off.".to_owned(),
        });
    }
}
