//! A store among others: it joins a cluster, hears who has what, and does what the cluster needs.
//!
//! ```text
//!   meta servers                                this store                          other stores
//!      │  ◀── Join: addresses, labels ────────── Membership
//!      │  ──▶ cluster id, store id ───────────▶ directory
//!      │                                           │
//!      │  ◀── Heartbeat: Regions led here ─────── Link, every second, and when it gains a lead
//!      │  ──▶ routes ─────────────────────────▶ RouteTable ──▶ where clients are sent (topology)
//!      │                                           │      └──▶ where stores are (transport) ────▶
//!      │                                           └─────────▶ replicas to make and to remove
//!      │  ──▶ errands ────────────────────────▶ other peers, other leaders
//! ```
//!
//! The meta servers are never asked while a client waits, except for CONFIG SET. When they are gone
//! the store serves on by what it has heard last, which it keeps for its next start.
//!
//! | file | what it is |
//! | --- | --- |
//! | [`kept`] | the last word in files, for the next start |
//! | [`routes`] | who has what, as of the last word |
//! | `topology` | the same, with what this store knows better |
//! | `leaders` | who leads, from the stores themselves, while the routes stand still |
//! | `meta_servers` | calls to the meta servers, and what each answer brings |
//! | `load` | the load on slots, Regions and processors |
//! | `meter` | bytes, keys and load of Regions, and their middles |
//! | `report` | what a heartbeat says |
//! | `membership` | joining; what the store is then |
//! | [`namespaces`] | who may come in |
//! | `protection` | whether the store port needs a secret or TLS |
//! | `catalog` | settings, users and function libraries, under a lease |
//! | [`replicas`] | replicas that the routes give to this store, or take from it |
//! | [`errands`] | steps for Regions that it leads |
//! | `link` | the conversation with the meta servers |

mod catalog;
pub mod errands;
pub mod kept;
mod leaders;
pub(crate) mod link;
mod load;
pub(crate) mod membership;
mod meta_servers;
mod meter;
pub mod namespaces;
pub(crate) mod protection;
pub mod replicas;
mod report;
pub mod routes;
pub(crate) mod topology;

pub use self::link::{Link, LinkEnd};
pub use self::membership::Membership;
pub use self::topology::ClusterTopology;
