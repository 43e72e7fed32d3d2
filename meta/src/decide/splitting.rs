//! A cluster that stands in for one Redis server splits only if its operator has asked for that.
//!
//! Outside cluster mode, clients may use any keys together while there is one Region. The first
//! split would break them.

use neokv_encoding::catalog::RECORD;
use neokv_encoding::level;
use neokv_encoding::meta::Name;
use neokv_encoding::meta::proto::{self, record::Kind};

use super::{Refusal, levels};
use crate::records::{Draft, Records};

/// Whether the only Region would split although no operator has asked for that.
pub(crate) fn is_on_by_default(records: &Records) -> bool {
    records.cluster().is_some_and(|cluster| !cluster.no_split)
        // From the raise on: each store reports once more before the first split is possible.
        && levels::target(records) >= level::FLOOR
        && records.regions().take(2).count() == 1
        && !records.catalog().is_ok_and(|catalog| catalog.has_split_request())
}

/// Switches splitting off if it [`is_on_by_default`]. Returns whether it was.
pub(crate) fn switch_off(draft: &mut Draft<'_>) -> bool {
    let records = draft.records();
    let Some(cluster) = records.cluster().filter(|_| is_on_by_default(records)) else {
        return false;
    };
    draft.put(Name::Cluster, Kind::Cluster(proto::Cluster { no_split: true, ..cluster.clone() }));
    true
}

/// Records that an operator has switched splitting on, if the cluster has a catalog.
///
/// # Errors
///
/// The catalog is corrupt.
pub(super) fn record_request(draft: &mut Draft<'_>) -> Result<(), Refusal> {
    let mut catalog = draft.records().catalog().map_err(|error| error.to_string())?;
    if levels::check_floor(draft.records()).is_ok() && !catalog.has_split_request() {
        catalog.request_splits();
        catalog.version = catalog.version.saturating_add(1);
        draft.put(RECORD, catalog.to_record());
    }
    Ok(())
}
