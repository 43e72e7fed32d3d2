//! A store as the inspection service sees it.

use std::sync::{Arc, Weak};
use std::time::Duration;

use neokv_encoding::raft::LogId;
use neokv_engine::{Engine, Read};

use super::{Inner, Store};
use crate::inspection::{Inspected, Inspection, Recorder, ReplicaStatus, Sessions, Traffic};
use crate::machine::StateMachine;

impl<M: StateMachine> Store<M> {
    /// The service for tools. `traffic` tells about the store's clients, if it has any.
    pub fn inspection(&self, traffic: Option<Weak<dyn Traffic>>) -> Inspection {
        let store: Weak<Inner<M>> = Arc::downgrade(&self.0);
        Inspection { store, traffic, process: None }
    }
}

impl<M: StateMachine> Inspected for Inner<M> {
    fn id(&self) -> u64 {
        self.config.store_id
    }

    fn read_pool(&self) -> &neokv_engine::read_pool::ReadPool {
        &self.loader.pool
    }

    fn flow_stats(&self) -> crate::health::flow::FlowStats {
        self.flow.stats()
    }

    fn engine(&self) -> &Engine {
        &self.engine
    }

    fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    fn replicas(&self) -> Vec<ReplicaStatus> {
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        let replicas = self.directory.all_living().into_iter().map(|region| {
            let status = region.status();
            // The numbers are read one after the other, and the applied one last.
            let applied = index(status.applied);
            ReplicaStatus {
                region: region.id,
                peer: region.peer,
                descriptor: status.descriptor.encode().into(),
                role: status.role.name().into(),
                term: status.term,
                purged: index(status.purged),
                snapshot: index(status.snapshot),
                applied,
                committed: index(status.committed).max(applied),
                last: status.last_index.unwrap_or(0).max(applied),
                stopped: status.stopped.as_deref().unwrap_or_default().into(),
            }
        });
        replicas.collect()
    }

    fn silent_peers(&self) -> Vec<u64> {
        self.directory.all_living().iter().flat_map(|region| region.status().silent).collect()
    }

    fn troubled_regions(&self) -> Vec<u64> {
        let regions = self.directory.all_living().into_iter();
        regions.filter(|region| region.trouble().is_some()).map(|region| region.id).collect()
    }

    fn recorder(&self, region: u64) -> Option<Arc<Recorder>> {
        Some(Arc::clone(&self.directory.living(region)?.published.events))
    }

    fn pause_writes(&self, limit: Duration) -> Box<dyn Send> {
        Box::new(self.pause_led_regions(limit))
    }

    fn confirm(&self, state: &dyn Read) -> Vec<u64> {
        self.unchanged_regions(state)
    }
}
