//! Putting the reply to EXEC together, once its Region has answered.

use std::time::Duration;

use bytes::Bytes;
use neokv_resp::Reply;

use super::local;
use super::state::Writer;
use crate::command::pubsub;
use crate::keyspace::reply_limit::{ReplyLimit, reply_bytes};
use crate::process::budget::Reservation;
use crate::server::admission::dispatch::Call;
use crate::server::connection::link::CloseReason;
use crate::server::responder::error_reply;
use crate::state::host::Host;

/// Where the reply to a queued command comes from.
pub(super) enum Source {
    /// It is the next one of the Region's.
    Region(Call),
    /// The same, for an EVAL. Its script is cached here afterwards.
    Script(Call, Bytes),
    /// The Region has published its message. It counts the subscribers here.
    Message(Call, Vec<Bytes>),
    /// The command runs here.
    Session(Call, Vec<Bytes>),
    /// It has failed already.
    Failed(Call, Reply),
}

/// What an EXEC needs once its Region has answered.
pub(crate) struct Exec {
    /// One for each queued command.
    pub(super) sources: Vec<Source>,
    pub(super) _memory: Reservation,
}

impl Exec {
    /// Runs the commands that the Region has not, and returns the reply to EXEC. `replies` are the
    /// Region's.
    pub(super) async fn finish(
        self,
        writer: &mut Writer<'_>,
        replies: Vec<Reply>,
    ) -> Result<Reply, CloseReason> {
        let sources = self.sources;
        let Writer { link, session, state, .. } = writer;
        let written = &mut state.written;
        // The leader has used the watches up.
        session.watches.clear();
        let mut replies = replies.into_iter();
        let mut all = Vec::with_capacity(sources.len());
        let mut limit =
            ReplyLimit::new(link.context.max_reply_bytes().min(link.context.command_bytes()));
        let owner = session.namespace();
        for source in sources {
            let (call, reply) = match source {
                Source::Region(call) => (call, replies.next().unwrap_or(Reply::Nil)),
                Source::Script(call, body) => {
                    link.context.services.scripts.remember(owner, &body);
                    (call, replies.next().unwrap_or(Reply::Nil))
                }
                Source::Message(call, args) => {
                    replies.next();
                    (call, pubsub::reach(&link.context.services, owner, &args))
                }
                Source::Failed(call, reply) => (call, reply),
                Source::Session(call, args) => {
                    let outcome =
                        local::session_outcome(link, session, written, (call, &args), false)
                            .await?;
                    // A million INFO commands may be queued.
                    let outcome = outcome.and_then(|reply| {
                        limit.add_bytes(reply_bytes(&reply))?;
                        Ok(reply)
                    });
                    (call, outcome.unwrap_or_else(|error| error_reply(&error)))
                }
            };
            let stats = &mut link.stats;
            stats.count(&link.context.stats, call.position, 1, Duration::ZERO);
            if let Reply::Error(text) = &reply {
                stats.count_failure(&link.context.stats, call.position, text);
            }
            all.push(call.command.reshape(&reply, session.protocol).unwrap_or(reply));
        }
        Ok(Reply::Array(all))
    }
}
