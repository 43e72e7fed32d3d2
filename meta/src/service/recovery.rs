//! The changes by which an operator gives up lost stores, or rebuilds lost records.

use std::time::Duration;

use neokv_encoding::audit::Actor;
use neokv_encoding::meta::Stored;

use super::MetaService;
use super::calls::refuse;
use crate::api;
use crate::api::change_request::Change;
use crate::cluster::State;
use crate::decide::recovery;
use crate::records::Records;
use crate::registry::MetaError;

/// How long a store must have been silent to be declared lost.
const SILENT: Duration = Duration::from_secs(5);

impl MetaService {
    /// Declares stores lost, and recreates the Regions that the request names.
    pub(super) async fn declare_lost(
        &self,
        call: (&Actor, &Change),
        asked: &api::DeclareLost,
    ) -> Result<(), MetaError> {
        let records = self.confirmed().await?;
        let (cluster, now) = (self.cluster(&records), self.now());
        let may_run = |id: &u64| {
            let reports = &self.lead.lock().reports;
            reports.stale(*id).is_none() && now.saturating_sub(reports.maybe_alive_at(*id)) < SILENT
        };
        let reported: Vec<u64> = cluster.stores.keys().copied().filter(may_run).collect();
        let mut up = reported.clone();
        up.retain(|id| cluster.state(*id, now) == State::Up);
        // With too few stores the Region starts with fewer replicas, and repair adds the rest.
        let replicas = cluster.settings.replicas.min(up.len());
        let needed = u64::try_from(asked.recreate.len().saturating_mul(1 + replicas));
        let ids = match needed.unwrap_or(0) {
            0 => 0..0,
            count => self.ids.take(count).await?,
        };
        let declared = self.edit_audited(call, |draft| {
            recovery::declare_lost(draft, &asked.stores, &reported)?;
            let mut ids = ids.clone();
            for (turn, region) in asked.recreate.iter().enumerate() {
                let stores: Vec<u64> =
                    up.iter().copied().cycle().skip(turn).take(replicas).collect();
                recovery::recreate(draft, *region, &asked.stores, &stores, &mut ids)?;
            }
            Ok(())
        });
        declared.await?;
        tracing::warn!(stores = ?asked.stores, recreated = ?asked.recreate, "stores declared lost");
        Ok(())
    }

    /// Takes over the cluster that these records describe.
    pub(super) async fn rebuild(
        &self,
        call: (&Actor, &Change),
        asked: &api::Rebuild,
    ) -> Result<(), MetaError> {
        let mut source = Records::default();
        for change in &asked.records {
            let name =
                change.name.parse().map_err(|why| refuse(format!("invalid record name: {why}")))?;
            source.set(name, change.record.clone().map(|record| Stored { revision: 1, record }));
        }
        self.edit_audited(call, |draft| recovery::rebuild(draft, &source)).await?;
        // Otherwise every store would count as silent since this server began to lead.
        let term = self.registry.term();
        *self.lead.lock() = super::Lead::new(term, self.now());
        tracing::warn!(records = asked.records.len(), "rebuilt the cluster metadata");
        Ok(())
    }
}
