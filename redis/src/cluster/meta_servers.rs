//! Calls to the meta servers, and what each answer brings: their time, their addresses, and the
//! format level that this store's directory must have.

use std::sync::Arc;
use std::time::Duration;

use neokv_encoding::meta::proto::Lineage;
use neokv_engine::{Engine, identity};
use neokv_meta::api;
use neokv_meta::client::Client;
use neokv_meta::registry::MetaError;
use neokv_raftstore::fence::Fence;
use neokv_raftstore::monitor::Monitor;
use parking_lot::Mutex;

use super::kept::KeptFile;

/// Name of the file with the addresses that were learned.
const FILE: &str = "meta-servers";

/// How long a store that exits waits for the meta servers to hear its last report.
pub(super) const FAREWELL: Duration = Duration::from_millis(500);

/// The meta servers, as one store sees them.
pub(super) struct MetaServers {
    pub(super) client: Arc<Client>,
    engine: Engine,
    pub(super) fence: Arc<Fence>,
    pub(super) monitor: Arc<Monitor>,
    file: KeptFile,
    known: Mutex<api::MetaServers>,
}

impl MetaServers {
    /// The client also learns the addresses of the last run. Reads a file.
    pub(super) fn new(
        client: Client,
        engine: Engine,
        fence: Arc<Fence>,
        monitor: Arc<Monitor>,
    ) -> MetaServers {
        let file = KeptFile::new(engine.dir(), FILE);
        let known = file.load().unwrap_or_default();
        client.learn(&known);
        MetaServers {
            client: Arc::new(client),
            engine,
            fence,
            monitor,
            file,
            known: Mutex::new(known),
        }
    }

    /// Announces the store. If they accept it, it may vote; if they fence it, it never may again.
    pub(super) async fn join(
        &self,
        request: api::JoinRequest,
    ) -> Result<api::JoinReply, MetaError> {
        let lineage = Some(self.fence.lineage().clone());
        let sent_ms = self.monitor.clock().now_ms();
        let reply = self.client.join(api::JoinRequest { lineage, ..request }).await;
        match &reply {
            Ok(reply) => {
                self.take_notice(sent_ms, reply.notice.as_ref()).await;
                self.fence.trust();
            }
            Err(MetaError::Fenced(why)) => self.fence.mark_stale(why),
            Err(_) => {}
        }
        reply
    }

    /// Reports.
    pub(super) async fn heartbeat(
        &self,
        request: api::HeartbeatRequest,
    ) -> Result<api::HeartbeatReply, MetaError> {
        let sent_ms = self.monitor.clock().now_ms();
        let reply = self.client.heartbeat(request).await?;
        self.take_notice(sent_ms, reply.notice.as_ref()).await;
        if let Some(servers) = reply.servers.as_ref().filter(|it| **it != *self.known.lock()) {
            self.client.learn(servers);
            *self.known.lock() = servers.clone();
            self.file.keep(servers).await;
        }
        Ok(reply)
    }

    /// Tells them that the directory is stale.
    pub(super) async fn report_stale(&self, request: api::JoinRequest, why: String) {
        report_stale(&self.client, request, why).await;
    }

    async fn take_notice(&self, sent_ms: u64, notice: Option<&api::Notice>) {
        let Some(api::Notice { target_level, now_ms }) = notice else { return };
        self.monitor.compare_with_meta(sent_ms, *now_ms);
        let (engine, level) = (self.engine.clone(), *target_level);
        if identity::format_level(&engine) < level {
            let raising = move || identity::raise_format_level(&engine, level);
            match neokv_raftstore::spawn_blocking(raising).await {
                Ok(Err(error)) => {
                    tracing::error!(%error, level, "failed to raise the format level")
                }
                _ => tracing::info!(level, "raised the data directory's format level"),
            }
        }
    }
}

/// Tells the meta servers that a store's directory is stale, so that `neoctl doctor` names the
/// cause and repair need not wait.
pub(super) async fn report_stale(client: &Client, request: api::JoinRequest, why: String) {
    let lineage = Some(Lineage { stale: why, ..Lineage::default() });
    let told = client.join(api::JoinRequest { lineage, ..request });
    let _is_refused = tokio::time::timeout(FAREWELL, told).await;
}
