//! The namespaces in import mode or with a write fence, for `status` and `doctor`.
//!
//! The mode outlives a killed import, so that it can resume. No server knows whether it will.
//! A catalog that cannot be read gives no finding here: other checks name the cause.

use neokv_encoding::catalog::Catalog;
use neokv_inspect::doctor::{Finding, Severity};

use crate::cluster::Cluster;
use crate::error::CliError;
use crate::model::ClusterModel;

const NEXT: &str = "this is expected while neoctl import runs, or an export into it; if that has \
                    stopped, run it again, or give it up with IMPORTMODE OFF in that namespace \
                    (docs/migrate.md)";

const RESUME: &str = "this is expected once its clients have moved; to use it again, run neoctl \
                      export --resume-writes --namespace ID (docs/changes.md)";

/// Asks the meta servers.
pub(super) fn of_cluster(cluster: &Cluster, known: Option<&ClusterModel>) -> Vec<Finding> {
    let id = known.and_then(ClusterModel::id);
    id.map(|id| of_catalog(cluster.catalog(id))).unwrap_or_default()
}

/// One finding for each such namespace.
pub(super) fn of_catalog(catalog: Result<Catalog, CliError>) -> Vec<Finding> {
    let finding = |id| {
        let what = format!("namespace {id} is in import mode, so its expired keys are not freed");
        Severity::Warning.finding(what, NEXT)
    };
    let fenced = catalog.iter().flat_map(neokv_redis::catalog::fence::namespaces).map(|id| {
        let what = format!("namespace {id} refuses writes since the cut-over of an export");
        Severity::Warning.finding(what, RESUME)
    });
    catalog.iter().flat_map(Catalog::importing).map(finding).chain(fenced).collect()
}
