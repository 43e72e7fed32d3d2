//! Who may come in, which keys that client sees, and how much it may do.
//!
//! A module uses only those above it:
//!
//! | module | what it is |
//! | --- | --- |
//! | [`acl`] | users, and what their rules allow |
//! | [`password`] | the secrets of options |
//! | [`databases`] | where each database of a namespace is stored |
//! | [`quota`] | how many commands, bytes and seconds a namespace may use |
//! | [`schema`] | the namespaces, and which one a login opens |
//! | [`tenants`] | each namespace's share of threads and memory |

pub(crate) mod acl;
pub mod databases;
pub mod password;
pub mod quota;
pub mod schema;
pub(crate) mod tenants;
