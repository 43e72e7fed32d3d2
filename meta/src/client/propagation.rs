//! Waiting until a change binds every store. [`crate::leases`] says when that is.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::{Api, Client, Repeat, unanswered};
use crate::api;
use crate::registry::MetaError;

/// Pause between two questions.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long the stores may take to sync a change. Longer than a lease, after which the meta servers
/// know which stores will not.
const SYNC_TIMEOUT: Duration = Duration::from_secs(15);

/// Why a change that is stored may not bind every store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unconfirmed {
    /// These stores lack it, and are enough to go on serving without the others.
    #[error("stores {0:?} have not confirmed it")]
    Stores(Vec<u64>),
    /// The meta servers do not say.
    #[error("failed to check that the stores have it: {0}")]
    Meta(MetaError),
}

impl Client {
    /// Waits until no store serves without this version of the catalog, or without the newest. The
    /// stores in `confirmed` are known to have synced it.
    ///
    /// # Errors
    ///
    /// [`Unconfirmed`]. A retry does no harm.
    pub async fn wait_until_binding(
        &self,
        cluster: u64,
        version: Option<u64>,
        confirmed: Vec<u64>,
    ) -> Result<(), Unconfirmed> {
        let mut request = api::PropagationRequest { cluster, version, confirmed };
        let deadline = Instant::now() + SYNC_TIMEOUT;
        // Each answer stays true, so the earliest counts. A later one may bring it forward.
        let mut binding_at: Option<Instant> = None;
        loop {
            let (failure, is_final) = match self.propagation(&request).await {
                Ok(reply) => {
                    request.version = Some(reply.version);
                    let left = reply.binding_in_ms.map(Duration::from_millis);
                    let end = left.and_then(|left| Instant::now().checked_add(left));
                    binding_at = binding_at.into_iter().chain(end).min();
                    (Unconfirmed::Stores(reply.missing), reply.is_stuck)
                }
                Err(error) => (Unconfirmed::Meta(error), false),
            };
            let now = Instant::now();
            match binding_at {
                Some(end) if end <= now => return Ok(()),
                Some(end) => sleep_until(end.min(now + POLL_INTERVAL)).await,
                None if is_final || deadline <= now => return Err(failure),
                None => sleep_until(now + POLL_INTERVAL).await,
            }
        }
    }

    async fn propagation(
        &self,
        request: &api::PropagationRequest,
    ) -> Result<api::PropagationReply, MetaError> {
        let call = |mut server: Api| {
            let request = request.clone();
            async move { server.propagation(request).await }
        };
        self.ask(Repeat::Always, call).await.map_err(unanswered)
    }
}
