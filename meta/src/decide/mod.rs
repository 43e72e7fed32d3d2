//! What may be changed, and what each change rests on.
//!
//! | file | changes |
//! | --- | --- |
//! | [`cluster`] | the cluster begins: its id, its first Regions |
//! | [`stores`] | a store joins, moves, is drained, leaves |
//! | [`regions`] | a Region's leader reports its shape |
//! | [`operators`] | steps for a Region begin and end |
//! | [`namespaces`] | a namespace comes, changes, goes |
//! | `catalog` | the catalog is replaced |
//! | `splitting` | a cluster that stands in for one Redis server keeps its one Region |
//! | [`levels`] | the format level is raised |
//! | [`recovery`] | stores are declared lost, Regions recreated, the records rebuilt |
//! | [`restore`] | a backup is restored into a new cluster |
//! | [`servers`] | a new meta server takes the place of a member |
//!
//! Each is a function of a [`Draft`](crate::records::Draft): it looks at the records, and writes
//! down what shall change, or says in a sentence why it may not. Run them with
//! [`Registry::edit`](crate::registry::Registry::edit).

pub(crate) mod catalog;
pub mod cluster;
pub mod levels;
pub mod namespaces;
pub mod operators;
pub mod recovery;
pub mod regions;
pub mod restore;
pub mod servers;
pub(crate) mod splitting;
pub mod stores;

#[cfg(test)]
mod tests;

/// Why a change is not made, for people.
pub type Refusal = String;
