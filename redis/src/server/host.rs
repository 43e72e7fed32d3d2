//! The server as commands about the connection and the process see it, and as tools do.

use std::net::SocketAddr;

use neokv_raftstore::inspection::{self, SlotCounts, Traffic};

use super::{Context, report};
use crate::clients::Clients;
use crate::config::{ParameterStore, Settings};
use crate::facts::Facts;
use crate::host::Host;
use crate::identity::NodeIdentity;
use crate::schema::Schema;
use crate::stats::{ServerStats, Use};
use crate::topology::Topology;

impl Host for Context {
    fn facts(&self, namespace: u32) -> Facts {
        report::facts(self, Some(namespace))
    }

    fn settings(&self) -> &Settings {
        &self.settings
    }

    fn parameters(&self) -> &ParameterStore {
        &self.parameters
    }

    fn identity(&self) -> &NodeIdentity {
        &self.identity
    }

    fn clients(&self) -> &Clients {
        &self.clients
    }

    fn stats(&self) -> &ServerStats {
        &self.stats
    }

    fn topology(&self) -> &dyn Topology {
        &*self.topology
    }

    fn schema(&self) -> &Schema {
        &self.schema
    }

    fn max_reply_bytes(&self) -> u64 {
        // A client that has more than this waiting is disconnected.
        u64::try_from(self.limits.output).unwrap_or(u64::MAX)
    }
}

impl Traffic for Context {
    fn clients(&self) -> inspection::Clients {
        let config = &self.settings.config;
        let bound =
            || Some(SocketAddr::new(*config.bind.first()?, self.identity.port()).to_string());
        let address = config.port.and_then(|_| config.advertise.clone().or_else(bound));
        inspection::Clients { address: address.unwrap_or_default(), commands: self.stats.calls() }
    }

    fn slot_counts(&self) -> SlotCounts {
        let [reads, writes] = [Use::Read, Use::Write].map(|kind| self.stats.slots(kind));
        SlotCounts { reads, writes }
    }
}
