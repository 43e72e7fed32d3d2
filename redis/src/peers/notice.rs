//! What stores tell each other outside the log.

use bytes::Bytes;

use crate::clients::pubsub::Message;
use crate::config::EventClasses;

/// One thing that another store is asked to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// Deliver a message to its subscribers.
    Publish(Message),
    /// Forget a watch.
    Unwatch {
        /// What WATCH has returned.
        token: u64,
    },
    /// SCRIPT LOAD.
    LoadScript {
        /// Whose script it is.
        namespace: u32,
        /// Its text.
        body: Bytes,
    },
    /// SCRIPT FLUSH.
    FlushScripts {
        /// Whose scripts.
        namespace: u32,
    },
    /// SCRIPT KILL.
    KillScripts {
        /// Whose scripts.
        namespace: u32,
    },
    /// CONFIG SET of `notify-keyspace-events`.
    SelectEvents(EventClasses),
}
