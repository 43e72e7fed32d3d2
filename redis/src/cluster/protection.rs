//! Whether the store port may go without a cluster secret or TLS: [`neokv_meta::ports`] has the
//! rules.

use std::path::Path;

use neokv_meta::api;
use neokv_meta::records::has_users;
use neokv_raftstore::state_file::StateFile;
use neokv_raftstore::transport::grpc::ClusterSecret;

use super::namespaces;
use crate::config::Config;
use crate::node::NodeError;

/// Checks that the store port gives nobody more than the Redis port does. Reads files.
pub(crate) fn check(config: &Config) -> Result<(), NodeError> {
    let has_secret = ClusterSecret::new(&config.cluster_secret).is_some();
    if has_secret || config.tls_ca.is_some() || config.cluster_secret_optional {
        return Ok(());
    }
    let why = if !config.store_bind.to_canonical().is_loopback() {
        "would let other machines read every key, because --store-bind is not loopback"
    } else if !config.requirepass.is_empty() {
        "would serve every key without the password of --requirepass"
    } else if config.redis_tls_ca.is_some() {
        "would serve every key without a certificate of --redis-tls-ca"
    } else if has_kept_credentials(&config.dir) {
        "would bypass users and tokens"
    } else {
        return Ok(());
    };
    Err(NodeError::UnprotectedPort { why })
}

/// Whether the last run knew a user or a token. A store that cannot read these files waits for the
/// meta servers, which make the same check.
fn has_kept_credentials(dir: &Path) -> bool {
    let kept = StateFile::new(dir, namespaces::FILE).read::<api::Namespaces>();
    let known = kept.ok().flatten().unwrap_or_default().namespaces;
    let mut records = known.iter().filter_map(|it| it.namespace.as_ref());
    records.any(|it| !it.token_sha256.is_empty())
        || crate::catalog::read(dir).is_ok_and(|catalog| has_users(&catalog))
}
