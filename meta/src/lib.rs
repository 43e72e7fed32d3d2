//! The brain of a cluster: what it knows, what it decides, and how neither is lost.
//!
//! Somebody has to know which stores and Regions there are, to notice that a store is gone and that
//! seven Regions have two replicas left, to choose where the third goes, and not to lose the other
//! two on the way. This crate has two halves:
//!
//! * **What is known** is replicated: a Raft group of a few servers, on the same
//!   [`neokv_raftstore`] as the data, keeps records by name ([`records`], [`machine`]). Its leader
//!   changes them ([`registry`], [`decide`]), gives out ids and timestamps ([`ids`], [`tso`]).
//! * **What should be done** is decided by pure functions: no IO, no thread, no clock. The time is
//!   an argument, maps are sorted, and the same cluster always gets the same answer with the same
//!   reasons.
//!
//! ```text
//!   reports of stores and Regions
//!        │
//!        ▼
//!     Cluster ──▶ rules ──▶ Plan: proposals, each with a reason, and why others have to wait
//!        ▲                    │ begin
//!        │                    ▼
//!        └── Region ◀─step── Operator ──▶ advance: send this, wait, done, stale, timed out
//! ```
//!
//! # A store is down
//!
//! ```
//! use std::{collections::BTreeSet, time::Duration};
//! use neokv_encoding::{
//!     epoch::Epoch, raft::{Peer, PeerRole}, region::{Descriptor, RegionState}, slot::SlotRange,
//! };
//! use neokv_meta::cluster::{Cluster, Region, Store, Wish};
//! use neokv_meta::operator::{Progress, Step};
//! use neokv_meta::plan::plan;
//!
//! // Store 3 was last heard of an hour ago. Its Region has replicas on stores 1 to 3.
//! let now = Duration::from_secs(3600);
//! let mut cluster = Cluster::default();
//! for id in 1..=4 {
//!     let heartbeat = if id == 3 { Duration::ZERO } else { now };
//!     let (labels, capacity, used) = (Default::default(), 1 << 40, 0);
//!     let (wish, evict_leaders) = (Wish::Serve, false);
//!     cluster.stores.insert(id, Store { labels, capacity, used, heartbeat, wish, evict_leaders });
//! }
//! let peers = (1..=3).map(|id| Peer { id: 70 + id, store: id, role: PeerRole::Voter }).collect();
//! let (slots, epoch, state) = (SlotRange::ALL, Epoch::default(), RegionState::Normal);
//! let descriptor = Descriptor { id: 7, slots, epoch, peers, state };
//! let region = Region { descriptor, leader: Some(71), bytes: 0, pending: BTreeSet::new() };
//! cluster.regions.insert(7, region.clone());
//!
//! let plan = plan(&cluster, &[], now);
//! assert_eq!(
//!     plan.proposals[0].reason,
//!     "region 7: store 3 has been down for 3600 s; move its replica to store 4, \
//!      the only eligible store"
//! );
//!
//! // The operator says what to send, and compares each report of the Region with its steps.
//! let operator = plan.proposals[0].begin(&region, now + Duration::from_secs(600)).unwrap();
//! let first = Step::AddLearner { store: 4 };
//! assert_eq!(operator.advance(&region, now), Progress::Continue(first));
//! ```
//!
//! # The modules
//!
//! Each uses only those above it; a test of the workspace holds that.
//!
//! | module | what it is |
//! | --- | --- |
//! | `observe` | the HTTP endpoint, health and the log, of all servers |
//! | `secret` | the file of the cluster secret, of all servers |
//! | [`ports`] | when internal ports may be unprotected, of all servers |
//! | `words` | numbers in sentences |
//! | [`api`] | the messages of the API |
//! | [`cluster`] | what is known at one instant |
//! | [`operator`] | steps for one Region, and how far they are |
//! | [`placement`] | where a new replica goes |
//! | [`rules`] | what each rule would change |
//! | [`mod@plan`] | one round of all rules, within limits |
//! | [`records`] | what the servers keep, and drafts of changes to it |
//! | [`machine`] | what a log entry does to the records |
//! | [`registry`] | the records as the leader reads and changes them |
//! | [`ids`] | ids that are given out once |
//! | [`tso`] | timestamps that never go back |
//! | [`decide`] | which changes are allowed |
//! | `marks` | which process may run as a store |
//! | `silence` | how long stores were silent under earlier leaders |
//! | [`leases`] | when a change of the catalog or of a namespace binds every store |
//! | `lag` | replicas that do not catch up |
//! | `meters` | data and load of Regions, and how busy stores are |
//! | [`reports`] | what stores have said lately |
//! | [`agenda`] | what the leader does next |
//! | `measure` | the metrics that are measured at a scrape |
//! | [`service`] | the leader at work |
//! | [`client`] | how stores and tools ask the meta servers |
//! | [`config`] | the options of `neometa` |
//! | [`node`] | a meta server: store, transport, API |
//!
//! # Promises
//!
//! * A replica that is removed was replaced before, by one that votes; the voters never fall below
//!   what is wanted, unless they were below it when the operator began.
//! * A leader hands over before its replica is removed.
//! * No Region gets two replicas on one store.
//! * Where nothing fails and nobody wishes anything, the rules come to rest.
//!
//! * What an edit has returned survives the loss of any minority of the servers.
//! * No id is given out twice, and no timestamp after a greater one, whoever leads.
//!
//! What is not here: what stores do with their errands.
//!
//! Try `cargo run -p neokv-meta --example rules`, and `--example registry`.

pub mod agenda;
pub mod api;
pub mod client;
pub mod cluster;
pub mod config;
pub mod decide;
pub mod ids;
mod lag;
pub mod leases;
pub mod machine;
mod marks;
pub mod measure;
mod meters;
pub mod node;
pub mod observe;
pub mod operator;
pub mod placement;
pub mod plan;
pub mod ports;
pub mod records;
pub mod registry;
pub mod reports;
pub mod rules;
pub mod secret;
pub mod service;
mod silence;
pub mod tso;
mod words;
