//! A command on its way to the Regions, and what they must know of its client.

use std::sync::Arc;

use bytes::Bytes;
use neokv_resp::Protocol;

use super::Context;
use super::admission::dispatch::Call;
use super::remote::Origin;
use super::routing::Access;
use crate::session::Session;

/// An admitted command, with all that it needs of its session.
pub(crate) struct Request<'a> {
    pub(crate) context: &'a Arc<Context>,
    pub(crate) call: Call,
    /// Mutable so that they can go to another thread and come back.
    pub(crate) args: &'a mut Vec<Bytes>,
    pub(crate) origin: Origin,
    pub(crate) access: Access,
    /// For its random choices.
    pub(crate) seed: u64,
}

impl Context {
    /// The stored namespace of a client's keys: that of its selected database.
    #[inline]
    pub(crate) fn keyspace(&self, session: &Session) -> u32 {
        self.services.databases.stored(session.namespace(), session.database())
    }
}

impl Access {
    /// Where a client's next command may run.
    #[inline]
    pub(crate) fn of(session: &Session) -> Access {
        Access { readonly: session.reads_followers(), asking: session.asking }
    }
}

impl Origin {
    /// For a request that the leader itself must answer, and not a follower or another store.
    pub(crate) const fn direct(namespace: u32, protocol: Protocol) -> Origin {
        Origin { namespace, protocol, is_proxied: false, is_readonly: false, is_essential: false }
    }

    /// Describes a client to the leaders of Regions.
    #[inline]
    pub(crate) fn of(context: &Context, session: &Session) -> Origin {
        Origin {
            is_essential: false,
            namespace: context.keyspace(session),
            protocol: session.protocol,
            is_proxied: context.proxy,
            is_readonly: session.reads_followers(),
        }
    }
}
