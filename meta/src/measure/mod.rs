//! The metrics that are measured at each scrape. Each is one row of a [`table`], from which both
//! the page and the documentation follow.
//!
//! | file | what it is |
//! | --- | --- |
//! | [`certificates`] | when the certificates in use expire |
//! | `replicas` | the state of the Regions that have a replica in this process |
//! | [`server`] | the table of every server |
//! | [`cluster`] | the tables of a meta server |

pub mod certificates;
pub mod cluster;
mod replicas;
pub mod server;

use neokv_raftstore::metrics::table;
