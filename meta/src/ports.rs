//! When the ports between servers may go without a cluster secret or TLS.
//!
//! A caller of such a port can read every key, create a token, or join as a store and be sent
//! replicas. So an unprotected port is allowed only where clients need no credentials either:
//!
//! | a server with unprotected ports | refuses |
//! | --- | --- |
//! | any | to start, if such a port is not on loopback |
//! | any | to start, if it holds a user or a token |
//! | a store | to start, if it asks clients for a password or a certificate |
//! | a meta server | to store the first user or token; it exits if its log brings one |
//! | a meta server | a store that has a secret, and so counts on this port being protected |
//!
//! `--cluster-secret-optional` lifts all of this: the operator has chosen open ports.

/// What to do about any of these refusals.
pub const ADVICE: &str = "start all meta servers and stores with --cluster-secret-file or \
    --tls-ca, or keep their ports open with --cluster-secret-optional; see docs/security.md";

/// Why a cluster with unprotected ports takes no credentials.
pub const BYPASSED: &str = "the cluster's internal ports are unprotected, and would bypass users \
    and tokens";
