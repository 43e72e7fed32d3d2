//! The process as commands about the connection and the server see it.
//!
//! INFO, CONFIG, CLIENT, CLUSTER, HELLO and their like ask for facts, settings, the list of
//! clients. They do so through the trait [`Host`], so that they know neither sockets nor the node
//! around them, and a test can stand in for both:
//!
//! ```text
//! command::info ──► Host ◄── server::Context
//! ```

use std::sync::LazyLock;

use crate::access::schema::Schema;
use crate::clients::Clients;
use crate::config::{ParameterStore, Settings};
use crate::peers::topology::Topology;
use crate::process::identity::NodeIdentity;
use crate::state::facts::{Activity, Facts};
use crate::state::services::Services;
use crate::state::stats::ServerStats;

/// What a session command may ask of the process.
pub trait Host: Send + Sync {
    /// Everything that INFO tells, with the keys of one namespace. Asks engine, kernel and
    /// allocator: a millisecond or so.
    fn facts(&self, namespace: u32) -> Facts;

    /// The rest of what INFO tells a client of this namespace. Keys are counted only `with_keys`.
    fn activity(&self, _namespace: u32, _with_keys: bool) -> Activity {
        Activity::default()
    }

    /// The effective options.
    fn settings(&self) -> &Settings;

    /// What CONFIG SET has set.
    fn parameters(&self) -> &ParameterStore;

    /// What the node is called.
    fn identity(&self) -> &NodeIdentity;

    /// The connections.
    fn clients(&self) -> &Clients;

    /// The counters.
    fn stats(&self) -> &ServerStats;

    /// Which Regions and nodes there are.
    fn topology(&self) -> &dyn Topology;

    /// Who may come in, and to which namespace.
    fn schema(&self) -> &Schema;

    /// Databases, scripts and pub/sub. By default those of a process without a store.
    fn services(&self) -> &Services {
        static DETACHED: LazyLock<Services> = LazyLock::new(Services::default);
        &DETACHED
    }

    /// Whether commands are forwarded to the stores that lead their Regions.
    fn is_proxy(&self) -> bool {
        false
    }

    /// Whether the last probe of another store has failed.
    fn is_unreachable(&self, _store: u64) -> bool {
        false
    }

    /// The Sentinel port of another store as `host:port`, if it has told of one.
    fn sentinel_address(&self, _store: u64) -> Option<String> {
        None
    }

    /// Bytes that one reply may take.
    fn max_reply_bytes(&self) -> u64;
}
