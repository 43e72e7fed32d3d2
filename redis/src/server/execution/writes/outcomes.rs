//! What became of the commands of a round, and their replies.

use std::time::Instant;

use neokv_raftstore::{Progress, ProposeError};
use neokv_resp::Reply;

use crate::command::pubsub;
use crate::evaluate::joined::is_message;
use crate::machine::LogCommand;
use crate::peers::topology::Topology;
use crate::server::connection::link::CloseReason;
use crate::server::execution::gathered::{Write, WriteAnswer, WritesInOrder};
use crate::server::execution::state::Writer;
use crate::server::leader::proposal::{Fate, Proposed, WriteError};
use crate::server::responder::{Responder, Words, count_slot};
use crate::server::routing::refusals::write_refused;
use crate::state::stats::Use;

/// The places of a proposal's commands, and what became of them.
pub(super) type GroupOutcome = (Vec<usize>, Proposed);

/// Notes what became of each command in the round that `began`. False if none got its reply.
pub(super) fn note_outcomes(
    writer: &mut Writer<'_>,
    writes: &mut WritesInOrder,
    outcomes: Vec<GroupOutcome>,
    began: Instant,
) -> Result<bool, CloseReason> {
    let carried = outcomes.iter().map(|(places, _)| places.len()).sum();
    let mut called = Vec::with_capacity(carried);
    let mut has_changed = false;
    for (places, outcome) in outcomes {
        let Progress { done, rest } = match outcome {
            Ok(progress) => progress,
            Err(error) => {
                has_changed = true;
                fail_all(writer, writes, (&places, &error), began, &mut called)?;
                continue;
            }
        };
        // The proposer promises one outcome for each command. Otherwise no reply could be assigned
        // to its command.
        if done.is_empty() || done.len() + rest.len() != places.len() {
            return Err(CloseReason::Panicked);
        }
        let (carried_out, left) = places.split_at(done.len());
        for (&place, done) in carried_out.iter().zip(done) {
            match Fate::from(done) {
                Fate::Replied(reply) => {
                    writes.answer(place, WriteAnswer::Called(reply));
                    called.push(place);
                    writer.routes.wait.renew();
                }
                Fate::Needs(to) => {
                    writes.reroute(writer.context, place, to);
                    has_changed = true;
                }
                Fate::Misrouted(command) => writes.reopen([(place, command)]),
            }
        }
        // The entry was full: the rest goes in the next round.
        writes.reopen(left.iter().copied().zip(rest));
    }
    writes.sort();
    writes.note_round(carried, called.len());
    if has_changed {
        writer.routes.router.forget();
    }
    count_writes(writer.responder(), writes, &called);
    Ok(has_changed || !called.is_empty())
}

/// Answers the commands of a proposal that has failed. Those that may have run count as `called`.
#[cold]
fn fail_all(
    writer: &mut Writer<'_>,
    writes: &mut WritesInOrder,
    (places, error): (&[usize], &WriteError),
    began: Instant,
    called: &mut Vec<usize>,
) -> Result<(), CloseReason> {
    let settings = &writer.context.settings;
    let topology = &*writer.context.topology;
    // The first so many commands may have taken effect.
    let mut in_doubt = 0;
    match error {
        WriteError::Region(ProposeError::Unknown { .. }) => {
            // The reads after the last write cannot see a later one, so they may run again.
            let last = places.iter().rposition(|place| !is_joined_read(writes.write(*place)));
            in_doubt = last.map_or(0, |last| last + 1);
            if in_doubt > 0 && settings.config.disconnect_on_unknown {
                return Err(CloseReason::OutcomeUnknown);
            }
            called.extend(places.iter().take(in_doubt));
        }
        // The rest of the batch must not wait as long again. A full queue refuses at once, and says
        // nothing about the next write.
        WriteError::Region(error @ ProposeError::Busy { .. })
            if began.elapsed() >= settings.config.write_timeout / 4 =>
        {
            writer.routes.wait.busy = Some(write_refused(topology, 0, error).into());
        }
        _ => {}
    }
    for (index, &place) in places.iter().enumerate() {
        if index >= in_doubt && writes.reopen_joined(place) {
            continue;
        }
        let slot = writes.write(place).map_or(0, |write| write.slot);
        let answer = match error {
            WriteError::Locked(reply) => WriteAnswer::Rejected(reply.clone()),
            WriteError::Region(error) => failed(topology, slot, error),
        };
        writes.answer(place, answer);
    }
    Ok(())
}

fn is_joined_read(write: Option<&mut Write>) -> bool {
    write.is_some_and(|it| it.copy.is_some() && !is_message(it.call.command))
}

/// Appends the replies that are known, in the client's order; each is dropped as soon as it is
/// copied, because together they may be large.
#[inline]
pub(super) async fn answer_writes(
    writer: &mut Writer<'_>,
    writes: &mut WritesInOrder,
) -> Result<(), CloseReason> {
    while let Some((write, mut answer)) = writes.next_answer() {
        if let Some(exec) = write.exec.take()
            && let WriteAnswer::Called(Reply::Array(replies)) = answer
        {
            answer = WriteAnswer::Called(Box::pin(exec.finish(writer, replies)).await?);
        }
        let mut responder = writer.responder();
        if let Some(LogCommand::Client { command, args, .. }) = write.copy.as_deref() {
            responder.words = Words::Args(args);
            if let WriteAnswer::Called(reply @ Reply::Integer(_)) = &mut answer
                && is_message(command)
            {
                // Its leader has sent it, and does not know the subscribers of this node.
                let services = &responder.link.context.services;
                *reply = pubsub::reach(services, responder.session.namespace(), args);
            }
        }
        responder.finish(write.call, answer.into_outcome());
        responder.link.send_excess()?;
    }
    Ok(())
}

/// Counts the calls of a round; each took an equal share of its time.
fn count_writes(mut responder: Responder<'_>, writes: &mut WritesInOrder, places: &[usize]) {
    if places.is_empty() {
        return;
    }
    let share = responder.lap() / u32::try_from(places.len()).unwrap_or(u32::MAX);
    let link = responder.link;
    for place in places {
        if let Some(write) = writes.write(*place) {
            link.stats.count(&link.context.stats, write.call.position, 1, share);
            count_slot(link, write.call, write.slot, Use::of(write.call.command));
        }
    }
}

/// Whether nothing happened: then the command was rejected, not called, as Redis counts it.
pub(crate) fn is_refusal(error: &ProposeError) -> bool {
    !matches!(error, ProposeError::Unknown { .. })
}

/// The answer to a command that came back with an error.
fn failed(topology: &dyn Topology, slot: u16, error: &ProposeError) -> WriteAnswer {
    let reply = write_refused(topology, slot, error);
    if is_refusal(error) { WriteAnswer::Rejected(reply) } else { WriteAnswer::Called(reply) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::FixedTopology;

    /// As `redis-server` 7.0.15 counts them: what it refuses with OOM, MOVED or TRYAGAIN is a
    /// rejected call and no call.
    #[test]
    fn a_write_that_has_not_happened_counts_as_rejected() {
        let is_rejected = |error: ProposeError| {
            matches!(failed(&FixedTopology, 1, &error), WriteAnswer::Rejected(_))
        };
        assert!(is_rejected(ProposeError::NotLeader { region: 1, leader: Some(7) }));
        assert!(is_rejected(ProposeError::NotReady { region: 1, why: "it moves" }));
        assert!(is_rejected(ProposeError::Busy { region: 1, waiting: 1 }));
        assert!(is_rejected(ProposeError::NoSpace));
        assert!(is_rejected(ProposeError::TooBig { bytes: 2, limit: 1 }));
        assert!(is_rejected(ProposeError::Stopped { region: 1, why: "it ended".into() }));
        assert!(!is_rejected(ProposeError::Unknown { why: "it went away".into() }));
    }
}
