//! The catalog of a cluster: the meta servers keep it, and each store caches it for its next start.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use neokv_encoding::catalog::{Catalog, FILE, LEVEL};
use neokv_meta::client::Client;

use super::kept::KeptFile;
use crate::catalog::Keeper;
use crate::server::Context;

struct MetaCatalog {
    client: Arc<Client>,
    cluster: u64,
    file: KeptFile,
}

impl Keeper for MetaCatalog {
    fn update(&self, known: Catalog, changes: Catalog) -> BoxFuture<'_, Result<Catalog, String>> {
        Box::pin(async move {
            let new = self.client.catalog(self.cluster, &changes).await;
            let new = new.map_err(|error| error.to_string())?;
            if new != known {
                self.file.keep(&new).await;
            }
            Ok(new)
        })
    }
}

/// Keeps a store's copy of the catalog current.
#[derive(Clone)]
pub(super) struct CatalogFollower {
    context: Arc<Context>,
    /// The version of the namespaces at the last read. Held while the catalog is read.
    version: Arc<tokio::sync::Mutex<String>>,
}

impl CatalogFollower {
    /// Puts the cached catalog into effect. Reads a file.
    pub(super) fn open(context: &Arc<Context>, client: Arc<Client>, cluster: u64) -> Self {
        let file = KeptFile::new(&context.settings.config.dir, FILE);
        let cached = file.load().unwrap_or_default();
        context.open_catalog(MetaCatalog { client, cluster, file }, cached);
        CatalogFollower { context: Arc::clone(context), version: Arc::default() }
    }

    /// Reads the catalog, unless it was read at this version of the namespaces, which changes with
    /// it. After a failure the next heartbeat tries again.
    pub(super) async fn follow(self, version: String) {
        let mut known = self.version.lock().await;
        if *known == version || self.context.services.level.get() < LEVEL {
            return;
        }
        match self.context.schema.catalog().refresh().await {
            Ok(()) => *known = version,
            Err(error) => tracing::warn!(error, "failed to read the catalog"),
        }
    }

    /// Starts [`CatalogFollower::follow`], unless a read is in progress or there is no need.
    pub(super) fn start_following(&self, version: String) {
        let has_catalog = self.context.services.level.get() >= LEVEL;
        if has_catalog && self.version.try_lock().is_ok_and(|known| *known != version) {
            tokio::spawn(self.clone().follow(version));
        }
    }
}
