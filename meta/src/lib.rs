#![doc = include_str!("../README.md")]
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
//! | [`owner`] | whose a data directory is, of all servers |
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
pub mod owner;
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
