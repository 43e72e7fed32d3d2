//! What operators watch and control on this node.
//!
//! Every command consults this state, so each part has an atomic that says whether there is
//! anything to do. Locks are taken only behind it.

mod keyspace;
mod loopback;
mod pause;
mod readiness;
mod saves;
mod slow_log;
mod spikes;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tokio::sync::Notify;

pub(crate) use self::keyspace::KeyspaceStats;
pub(crate) use self::loopback::{Loopback, Rebind};
pub(crate) use self::pause::Pause;
pub(crate) use self::readiness::Readiness;
pub(crate) use self::saves::{SaveStatus, Saves};
pub(crate) use self::slow_log::CommandLog;
pub(crate) use self::spikes::Spikes;
use crate::process::budget::Shares;

/// What logs show in place of a secret.
pub(crate) const REDACTED: bytes::Bytes = bytes::Bytes::from_static(b"(redacted)");

/// The logs, pauses and requests of operators.
#[derive(Default)]
pub struct Admin {
    pub(crate) slow_log: CommandLog,
    pub(crate) large_requests: CommandLog,
    pub(crate) large_replies: CommandLog,
    pub(crate) spikes: Spikes,
    pub(crate) loopback: Loopback,
    /// `--protected-mode`, or what CONFIG SET has made of it.
    pub(crate) is_protected_mode: Arc<AtomicBool>,
    pub(crate) denials: crate::access::acl::DenialLog,
    pub(crate) pause: Pause,
    pub(crate) keyspace: KeyspaceStats,
    pub(crate) readiness: Readiness,
    pub(crate) saves: Saves,
    /// Notified by SHUTDOWN. Whoever runs the node stops it then.
    pub shutdown: Notify,
}

impl Admin {
    /// With the default thresholds. The three logs divide one share of the memory.
    pub(crate) fn new(shares: &Shares, is_protected_mode: bool) -> Admin {
        let eighth = shares.slow_log / 8;
        Admin {
            slow_log: CommandLog::new(6 * eighth, Some(10_000)),
            large_requests: CommandLog::new(eighth, None),
            large_replies: CommandLog::new(eighth, None),
            is_protected_mode: Arc::new(is_protected_mode.into()),
            ..Admin::default()
        }
    }

    /// Whether the slow log or the latency monitor records a command that took this long.
    #[inline]
    pub(crate) fn is_slow(&self, time: Duration) -> bool {
        let micros = micros(time);
        self.slow_log.takes(micros) || self.spikes.takes(micros)
    }
}

/// A time in the unit of the slow log.
#[inline]
pub(crate) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
