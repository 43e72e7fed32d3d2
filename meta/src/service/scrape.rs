//! What a meta server measures at a scrape. It asks no other server, so it answers without a
//! quorum too.

use std::sync::Arc;

use neokv_raftstore::Store;
use neokv_raftstore::metrics::table;
use neokv_raftstore::transport::grpc::TlsFiles;

use super::MetaService;
use crate::decide::operators;
use crate::machine::MetaMachine;
use crate::measure::certificates::{Certificates, Files};
use crate::measure::cluster::{ClusterFacts, LEADER_METRICS, META_METRICS, leads};
use crate::measure::server;
use crate::observe::{self, Export};
use crate::records::Records;

impl MetaService {
    /// Exports the metrics of this server, if the process has an endpoint for them.
    pub(crate) fn export_metrics(
        self: &Arc<Self>,
        store: &Store<MetaMachine>,
        tls: Option<TlsFiles>,
    ) -> Option<Export> {
        observe::address()?;
        let certificates = Certificates::new(vec![Files::of_cluster(tls)]);
        let (service, store) = (Arc::clone(self), store.clone());
        Some(Export::start(move || service.scrape(&store, &certificates)))
    }

    fn scrape(&self, store: &Store<MetaMachine>, certificates: &Certificates) -> String {
        let records = self.registry.unconfirmed();
        let catalog = records.catalog().unwrap_or_default();
        let cluster = self.cluster_facts(&records).map(|it| table::render(LEADER_METRICS, &it));
        server::page(store, certificates, &catalog)
            + &table::render(META_METRICS, &self.registry)
            + &cluster.unwrap_or_default()
    }

    /// `None` on a follower, and on a new leader that still waits for the stores' first reports:
    /// every Region would seem to have no leader.
    fn cluster_facts(&self, records: &Records) -> Option<ClusterFacts> {
        let term = leads(&self.registry).then(|| self.registry.term())?;
        let (settings, now) = (self.settings(records), self.now());
        let operators = operators::running(records);
        let lead = self.lead.lock();
        (lead.term == term && lead.reports.may_plan(records, &settings, now)).then(|| {
            let cluster = lead.reports.cluster(records, settings);
            ClusterFacts { cluster, operators, ended: lead.ended, now }
        })
    }
}
