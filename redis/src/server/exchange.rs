//! One client as a running command sees it: who it is, where its commands go, and how it is
//! answered.
//!
//! Each kind of command adds its own way of running to [`Exchange`]: [`reads`](super::reads),
//! [`writes`](super::writes), [`blocking`](super::blocking). None of them knows of the commands
//! before or behind it; that is the job of the [`pipeline`](super::pipeline).

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use neokv_raftstore::Caller;
use neokv_resp::Reply;

use super::dispatch::{Call, Refusal};
use super::immediate::Immediate;
use super::link::{CloseReason, Link};
use super::refusals::NoRoute;
use super::remote::Origin;
use super::routing::{Access, RouteWait, Router};
use super::scope::SlotSet;
use super::{Context, buffers};
use crate::admin::words::Excerpt;
use crate::command::CommandResult;
use crate::command::declare::Scope;
use crate::error::CommandError;
use crate::identity;
use crate::session::Session;
use crate::stats::Use;

/// See the module.
pub(super) struct Exchange {
    pub(super) context: Arc<Context>,
    pub(super) link: Link,
    pub(super) session: Session,
    /// The words of the command that is being run.
    pub(super) args: Vec<Bytes>,
    /// The number of that command, counted since the connection began.
    pub(super) commands: u64,
    pub(super) router: Router,
    pub(super) immediate: Immediate,
    /// How long the commands of this batch have waited for their Regions.
    pub(super) wait: RouteWait,
    /// While a SCAN runs that does not cover the whole keyspace: its slots.
    pub(super) scan_slots: Option<SlotSet>,
    /// The slots of the Regions that this connection has sent writes to, for WAIT.
    pub(super) written: SlotSet,
    /// Rows read since the connection last yielded its thread.
    pub(super) rows_read: u32,
    /// For the slow log: the first of the writes on their way, whose words go to the Region.
    pub(super) first_write: Excerpt,
    /// How many bytes of replies were taken out of the namespace's quota.
    charged: u64,
}

/// Why an attempt to run a command came to nothing. The client has not been told.
pub(super) enum Failed {
    /// The command does not run now.
    NoRoute(NoRoute),
    /// The connection ends.
    Close(CloseReason),
}

impl From<NoRoute> for Failed {
    fn from(why: NoRoute) -> Failed {
        Failed::NoRoute(why)
    }
}

impl From<CloseReason> for Failed {
    fn from(why: CloseReason) -> Failed {
        Failed::Close(why)
    }
}

impl Exchange {
    pub(super) fn new(mut link: Link) -> Exchange {
        let grant = link.context.schema.open();
        link.set_authenticated(grant.is_some());
        Exchange {
            context: Arc::clone(&link.context),
            session: Session::new(Arc::clone(&link.client), grant, identity::random()),
            link,
            args: Vec::new(),
            commands: 0,
            router: Router::default(),
            immediate: Immediate::default(),
            wait: RouteWait::default(),
            scan_slots: None,
            written: SlotSet::default(),
            rows_read: 0,
            first_write: Excerpt::default(),
            charged: 0,
        }
    }

    /// The stored namespace of the client's keys: that of its selected database.
    #[inline]
    pub(super) fn keyspace(&self) -> u32 {
        self.context.services.databases.stored(self.session.namespace(), self.session.database())
    }

    /// Whether the batch has waited so long for its Regions that a client which has left may have
    /// sent its writes again elsewhere.
    pub(super) fn is_abandoned(&self) -> bool {
        self.wait.waited() >= Caller::GRACE && self.link.has_closed()
    }

    /// Whether the client has lost its grant since its last command.
    pub(super) fn is_revoked(&self) -> bool {
        let (schema, grant) = (&self.context.schema, self.session.grant.as_ref());
        !grant.is_some_and(|grant| schema.is_current(grant) || schema.renew(grant).is_some())
    }

    /// Whether published messages wait for the client.
    #[inline]
    pub(super) fn has_messages(&self) -> bool {
        self.session.inbox().is_some_and(|inbox| !inbox.is_empty())
    }

    /// Sends the published messages that wait now; the last ones may remain in the output. They are
    /// copied one buffer at a time, as the client takes them: in the inbox they are shared and
    /// counted. Requests that arrive meanwhile are added to the input.
    pub(super) async fn deliver_messages(&mut self) -> Result<(), CloseReason> {
        let Some(inbox) = self.session.inbox() else { return Ok(()) };
        if self.is_revoked() {
            // Its token was revoked. A subscriber sends no command that could be refused.
            self.session.closing = true;
            return Ok(());
        }
        let mut left = inbox.len();
        while left > 0 {
            self.link.wait_for_client(buffers::CAPACITY).await?;
            let out = self.link.output.buffer();
            let moved = inbox.fill(self.session.protocol, out, (left, buffers::CAPACITY));
            left -= moved.ok_or(CloseReason::Killed)?;
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    /// Takes the replies since the last time out of the quota of the client's namespace, if it has
    /// one.
    #[inline]
    pub(super) fn charge_replies(&mut self) {
        let written = self.link.output.written();
        let bytes = written.saturating_sub(std::mem::replace(&mut self.charged, written));
        if let Some(quota) = self.session.quota() {
            quota.answered(Instant::now(), bytes);
        }
    }

    /// Leaves the last reply out of the quota: it is a refusal, or not about keys. Who is over the
    /// quota and asks again would otherwise stay over it.
    pub(super) fn spare_reply(&mut self) {
        self.charged = self.link.output.written();
    }

    /// Where this connection's next command may run.
    pub(super) fn access(&self) -> Access {
        Access { readonly: self.session.reads_followers(), asking: self.session.asking }
    }

    /// Whose commands these are, for the leaders of Regions.
    pub(super) fn origin(&self) -> Origin {
        Origin {
            namespace: self.keyspace(),
            protocol: self.session.protocol,
            is_proxied: self.context.proxy,
            is_readonly: self.session.reads_followers(),
        }
    }

    /// Answers a command that may not run.
    pub(super) fn refuse(&mut self, refusal: &Refusal) {
        self.context.stats.count_error(refusal.text());
        if let Refusal::Error { position: Some(position), .. } = refusal {
            self.context.stats.count_rejected(*position);
        }
        if self.session.end_command() {
            refusal.write(&self.args, self.link.output.buffer());
        }
    }

    /// Answers a command that is not served here.
    pub(super) fn redirect(&mut self, call: Call, reply: &Reply) {
        self.context.stats.count_rejected(call.position);
        if let Reply::Error(text) = reply {
            self.context.stats.count_error(text);
        }
        if self.session.end_command() {
            self.link.output.push(reply, self.session.protocol);
        }
    }

    /// Answers a command that has run.
    pub(super) fn answer(&mut self, call: Call, outcome: CommandResult) {
        let reply = outcome.unwrap_or_else(|error| error_reply(&error));
        self.count(call.position, 1);
        if let Reply::Error(text) = &reply {
            self.link.stats.count_failure(&self.context.stats, call.position, text);
        }
        if self.session.end_command() {
            self.link.output.push(&reply, self.session.protocol);
        }
    }

    /// Counts a command for the slot that it was routed by, if that is the slot of a key.
    pub(super) fn count_slot(&mut self, call: Call, slot: u16, kind: Use) {
        if matches!(call.command.scope(), Scope::Keys) {
            self.link.stats.count_slot(&self.context.stats, slot, kind);
        }
    }

    /// Counts calls that have just ended. Their time is the time since the calls before them ended.
    pub(super) fn count(&mut self, position: usize, calls: u64) {
        let now = Instant::now();
        let time = now.saturating_duration_since(self.link.clock);
        self.link.stats.count(&self.context.stats, position, calls, time);
        self.link.clock = now;
        if self.context.services.admin.slow_log.is_slow(time) {
            self.record_slow(time);
        }
    }
}

/// The reply for a failed command. A fault of the store is also told to the operator.
pub(super) fn error_reply(error: &CommandError) -> Reply {
    if error.is_fault() {
        tracing::error!(%error, "read command failed with a storage error");
    }
    error.reply()
}
