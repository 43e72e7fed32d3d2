//! Ends a command: counts it, logs it, and sends its reply unless CLIENT REPLY says otherwise.
//!
//! The slow log shows only the default namespace, whose clients read it, and MONITOR only that of
//! its client. The keys and values of other namespaces are not theirs to see.

use std::time::{Duration, Instant};

use neokv_resp::{Protocol, Reply};

use super::admission::dispatch::Call;
use super::connection::link::Link;
use super::connection::output::Output;
use crate::access::schema::OPEN_NAMESPACE;
use crate::command::declare::{Flag, Scope};
use crate::command::shown::{Excerpt, monitor_line};
use crate::command::{Args, Command, CommandResult, table};
use crate::error::CommandError;
use crate::process::{budget, clock};
use crate::session::Session;
use crate::state::admin::{CommandLog, micros};
use crate::state::stats::Use;

/// What became of a command.
pub(crate) enum Outcome {
    /// It has run.
    Reply(CommandResult),
    /// It has run, and the last so many bytes of the output are its reply.
    Encoded { bytes: usize, error: Option<String> },
    /// It has gone through the log, and was counted with its round.
    Written(Reply),
    /// It waits in a transaction.
    Queued,
    /// It is not served here.
    Rejected(Reply),
}

/// A command as the logs show it.
#[derive(Clone, Copy)]
pub(crate) enum Words<'a> {
    Args(&'a Args),
    /// Of a write, whose arguments have gone to its Region.
    Excerpt(&'a Excerpt),
}

/// Answers the command with these words.
pub(crate) struct Responder<'a> {
    pub(crate) link: &'a mut Link,
    pub(crate) session: &'a mut Session,
    pub(crate) words: Words<'a>,
}

impl Responder<'_> {
    /// Ends a command that was admitted.
    #[inline]
    pub(crate) fn finish(&mut self, call: Call, outcome: Outcome) {
        match outcome {
            Outcome::Reply(result) => {
                self.count(call);
                self.answer(call, &result.unwrap_or_else(|error| error_reply(&error)));
            }
            Outcome::Encoded { bytes, error } => self.finish_encoded(call, bytes, error),
            Outcome::Written(reply) => self.answer(call, &reply),
            Outcome::Queued => {
                self.send(|output, protocol| output.push(&Reply::simple("QUEUED"), protocol));
            }
            Outcome::Rejected(reply) => {
                let stats = &self.link.context.stats;
                self.link.stats.count_rejected(stats, call.position);
                if let Reply::Error(text) = &reply {
                    self.link.stats.count_error(stats, text);
                }
                self.send(|output, protocol| output.push(&reply, protocol));
            }
        }
    }

    /// Ends a command, and has its reply written if the client wants one. Returns whether it does.
    #[inline]
    pub(crate) fn send(&mut self, write: impl FnOnce(&mut Output, Protocol)) -> bool {
        let is_wanted = self.session.end_command();
        if is_wanted {
            write(&mut self.link.output, self.session.protocol);
        }
        is_wanted
    }

    fn answer(&mut self, call: Call, reply: &Reply) {
        if let Reply::Error(text) = reply {
            self.link.stats.count_failure(&self.link.context.stats, call.position, text);
        }
        let reshaped = match self.session.protocol {
            Protocol::Resp2 => None,
            protocol => call.command.reshape(reply, protocol),
        };
        let reply = reshaped.as_ref().unwrap_or(reply);
        let before = self.link.output.len();
        if self.send(|output, protocol| output.push(reply, protocol)) {
            self.note_reply(self.link.output.len().saturating_sub(before));
        }
    }

    fn finish_encoded(&mut self, call: Call, bytes: usize, error: Option<String>) {
        self.count(call);
        if let Some(text) = error {
            self.link.stats.count_failure(&self.link.context.stats, call.position, &text);
        }
        if self.send(|_, _| {}) {
            self.note_reply(bytes);
        } else {
            let buffer = self.link.output.buffer();
            buffer.truncate(buffer.len() - bytes);
        }
    }

    /// Counts a call that has just ended.
    #[inline]
    pub(crate) fn count(&mut self, call: Call) {
        let time = self.lap();
        self.link.stats.count(&self.link.context.stats, call.position, 1, time);
    }

    /// The time since the previous calls ended. A long one goes into the slow log.
    #[inline]
    pub(crate) fn lap(&mut self) -> Duration {
        let now = Instant::now();
        let time = now.saturating_duration_since(self.link.clock);
        self.link.clock = now;
        if self.link.context.services.admin.is_slow(time) {
            self.record_slow(time);
        }
        time
    }

    #[cold]
    fn record_slow(&self, time: Duration) {
        let admin = &self.link.context.services.admin;
        admin.spikes.record(time, clock::since_epoch().as_secs());
        self.record(&admin.slow_log, micros(time));
    }

    /// Shows a command that begins to MONITOR, to the log of large requests, and to eviction.
    #[inline]
    pub(crate) fn note_request(&self, command: &Command) {
        let Words::Args(args) = self.words else { return };
        let services = &self.link.context.services;
        if services.pubsub.monitors.has_any() && !command.has(Flag::Admin) {
            let client = &self.link.client;
            let line = || monitor_line(self.session.database(), client.peer, args);
            services.show_to_monitors(self.session.namespace(), client.id, line);
        }
        if services.admin.large_requests.is_on() {
            self.record(&services.admin.large_requests, budget::bytes_of(args, 0) as u64);
        }
        // A queued command counts when its transaction runs.
        if services.maxmemory.has_limits() && self.session.queue.is_none() {
            let stored = self.link.context.keyspace(self.session);
            services.touch(stored, command, args, self.link.client.is_no_touch());
        }
    }

    #[inline]
    fn note_reply(&self, bytes: usize) {
        let log = &self.link.context.services.admin.large_replies;
        if log.is_on() && bytes > 0 {
            self.record(log, bytes as u64);
        }
    }

    /// Adds an entry to a log, if the amount reaches its threshold.
    #[cold]
    fn record(&self, log: &CommandLog, amount: u64) {
        if !log.takes(amount) || self.session.namespace() != OPEN_NAMESPACE {
            return;
        }
        let is_shown = |args| table::find(args).is_ok_and(|(_, it)| !it.has(Flag::SkipSlowlog));
        let words = match self.words {
            Words::Excerpt(excerpt) => excerpt.words(),
            Words::Args(args) if is_shown(args) => Excerpt::words_of(args),
            Words::Args(_) => return,
        };
        log.record(&self.link.client, amount, words);
    }
}

/// Counts a command for the slot that it was routed by, if that is the slot of a key.
pub(crate) fn count_slot(link: &mut Link, call: Call, slot: u16, kind: Use) {
    if matches!(call.command.scope(), Scope::Keys) {
        link.stats.count_slot(&link.context.stats, slot, kind);
    }
}

/// The reply for a failed command. A fault of the store is also told to the operator.
pub(crate) fn error_reply(error: &CommandError) -> Reply {
    if error.is_fault() {
        tracing::error!(%error, "read command failed with a storage error");
    }
    error.reply()
}
