//! `doctor`: what growing data costs: one large Region, or several Regions.

use neokv_inspect::doctor::{Finding, Severity};
use neokv_meta::cluster::Settings;
use neokv_meta::observe::troubles::name_regions;
use neokv_meta::rules::sizing::max_size;

use crate::model::ClusterModel;
use crate::output::amount::{Age, Size};

/// Older refusals are not reported: the application has probably been changed.
const RECENT_SECONDS: u64 = 3600;

/// Regions that exceed the split size while splitting is off.
pub(super) fn of_sizes(known: &ClusterModel) -> Option<Finding> {
    let cluster = known.cluster().filter(|cluster| cluster.no_split)?;
    let limit = max_size(Settings::default().of(cluster).reshaping);
    let mut large = known.regions_by_slot();
    large.retain(|region| region.report.usage.is_some_and(|usage| usage.size > limit));
    let ids: Vec<u64> = large.iter().map(|region| region.descriptor.id).collect();
    let what = format!(
        "{}: larger than the split size of {}, and splitting is off; repairs take longer as a \
         Region grows",
        name_regions(&ids),
        Size(limit)
    );
    let next = "run neoctl meta settings --split on -w, if keys that are used together share a \
                {hash tag} or may span Regions (docs/applications.md); otherwise accept the size \
                with neoctl meta settings --split-size SIZE -w";
    (!ids.is_empty()).then(|| Severity::Warning.finding(what, next))
}

/// The requests across Regions that a store has refused lately, by its reply to INFO.
pub(super) fn of_refusals(store: u64, info: &str) -> Option<Finding> {
    let field = |name| info.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok());
    let count = field("cross_region_refusals:")?;
    let age = field("cross_region_refusal_age_seconds:").filter(|age| *age < RECENT_SECONDS)?;
    let what = format!(
        "store {store} refuses commands or scripts whose keys are in different Regions: {count} \
         since its start, the last {} ago",
        Age(age * 1000)
    );
    let next = "start the stores with --proxy, or give keys that are used \
                together one {hash tag}; or run neoctl meta settings --split off -w, then neoctl \
                region merge until one Region is left";
    Some(Severity::Warning.finding(what, next))
}
