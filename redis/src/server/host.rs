//! The server as commands about the connection and the process see it, and as tools do.

use std::net::SocketAddr;

use bytes::Bytes;
use neokv_encoding::tools::{Question, ToolRequest, WriteRows};
use neokv_engine::histogram::Histogram;
use neokv_raftstore::inspection::{self, SlotCounts, Traffic};

use super::Context;
use super::{report, tools};
use crate::access::schema::Schema;
use crate::clients::Clients;
use crate::config::{ParameterStore, Settings};
use crate::peers::topology::Topology;
use crate::process::identity::NodeIdentity;
use crate::process::usage::Memory;
use crate::state::facts::{Activity, Facts};
use crate::state::host::Host;
use crate::state::services::Services;
use crate::state::stats::{ServerStats, Use};

impl Host for Context {
    fn facts(&self, namespace: u32) -> Facts {
        report::facts(self, Some(self.services.databases.stored(namespace, 0)))
    }

    fn activity(&self, namespace: u32, with_keys: bool) -> Activity {
        report::activity(self, namespace, with_keys)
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

    fn services(&self) -> &Services {
        &self.services
    }

    fn is_proxy(&self) -> bool {
        self.proxy
    }

    fn is_unreachable(&self, store: u64) -> bool {
        self.store.config().monitor.as_ref().is_some_and(|monitor| monitor.is_unreachable(store))
    }

    fn sentinel_address(&self, store: u64) -> Option<String> {
        self.store.config().monitor.as_ref()?.address_of(store)
    }

    fn max_reply_bytes(&self) -> u64 {
        // A client that has more than this waiting is disconnected.
        u64::try_from(self.limits.output).unwrap_or(u64::MAX)
    }
}

impl Traffic for Context {
    fn clients(&self) -> inspection::Clients {
        let config = &self.settings.config;
        let plain = config.port.map(|_| self.identity.port());
        let tls = config.redis_tls_port.map(|_| self.identity.tls_port());
        let address = |own, other| match &config.advertise {
            Some(advertised) => Some(beside(advertised, own, other)),
            None => Some(SocketAddr::new(*config.bind.first()?, own).to_string()),
        };
        // Tools take the difference of two values, which a reset must not disturb.
        let counts = self.stats.command_counts(&self.stats.since_start());
        inspection::Clients {
            address: plain.and_then(|own| address(own, tls)).unwrap_or_default(),
            tls_address: tls.and_then(|own| address(own, plain)).unwrap_or_default(),
            commands: counts.iter().map(|count| count.calls).sum(),
            database_order: self.services.databases.swapped_order(),
            restoring: self.schema.restoring(),
        }
    }

    fn slot_counts(&self) -> SlotCounts {
        let [reads, writes] = [Use::Read, Use::Write].map(|kind| self.stats.slots(kind));
        SlotCounts { reads, writes }
    }

    fn store_address(&self, client_address: &str) -> Option<String> {
        // Tools pass on what MOVED has named.
        let known = self.topology.store_address(client_address);
        known.or_else(|| self.topology.store_address(&with_brackets(client_address)?))
    }

    fn tool_request(&self, request: Bytes) -> Result<Vec<u8>, String> {
        tools::respond(self, request).map_err(|error| error.to_string())
    }

    fn restore(&self, rows: inspection::Restore) -> Result<(), String> {
        let inspection::Restore { backup, family, rows, clock } = rows;
        let question = Question::Restore(WriteRows { backup, family, rows, clock });
        tools::answer(self, ToolRequest::try_from(question)?)
            .map(drop)
            .map_err(|error| error.to_string())
    }

    fn journal(&self, request: &[u8]) -> Option<Vec<u8>> {
        // It fails only if it is malformed or unknown. Other failures are part of its response.
        let question = Question::Journal(Bytes::copy_from_slice(request));
        tools::answer(self, ToolRequest::try_from(question).ok()?).ok()
    }

    fn index_backlog(&self) -> (u64, u32) {
        let status = self.index_status();
        let slots = status.indexes.max(1) * u64::from(neokv_encoding::slot::SLOTS);
        let left = u32::try_from((status.stale_slots * 100).div_ceil(slots)).unwrap_or(100);
        (u64::try_from(self.index_lag().as_millis()).unwrap_or(u64::MAX), left)
    }

    fn not_ready(&self) -> Vec<String> {
        let reasons = self.services.admin.readiness.reasons(&self.schema);
        reasons.iter().map(ToString::to_string).collect()
    }

    fn latency(&self) -> Option<&Histogram> {
        Some(&self.stats.latency)
    }

    fn keys(&self) -> Option<u64> {
        (!self.is_disk_stalled()).then(|| report::all_keys(&self.engine))?
    }

    fn memory(&self) -> Option<u64> {
        Some(Memory::now().rss).filter(|bytes| *bytes != 0)
    }
}

/// An address with its host in brackets, as IPv6 is written everywhere but in MOVED.
fn with_brackets(address: &str) -> Option<String> {
    address.rsplit_once(':').map(|(host, port)| format!("[{host}]:{port}"))
}

/// Where one of two ports is reached. Only one is advertised: the other one is at the same host.
fn beside(advertised: &str, own: u16, other: Option<u16>) -> String {
    let host = other.and_then(|other| advertised.strip_suffix(&format!(":{other}")));
    host.map_or_else(|| advertised.to_owned(), |host| format!("{host}:{own}"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_port_that_is_not_advertised_is_at_the_same_host() {
        let found = ["a:1", "a:2", "a:21"].map(|advertised| super::beside(advertised, 2, Some(1)));
        assert_eq!(found, ["a:2", "a:2", "a:21"]);
    }
}
