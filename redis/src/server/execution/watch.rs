//! WATCH on the connection. The leader keeps the watch, and the connection its token.

use std::mem;

use bytes::Bytes;
use neokv_encoding::key::UserKey;
use neokv_encoding::slot::{SlotRange, slot_of};
use neokv_resp::Reply;

use super::gathered::WriteAnswer;
use super::state::Writer;
use super::writes;
use crate::command::args;
use crate::machine::LogCommand;
use crate::server::Context;
use crate::server::admission::dispatch::{Call, note_refused_watch};
use crate::server::admission::nested;
use crate::server::connection::link::CloseReason;
use crate::server::responder::Outcome;
use crate::server::routing::leader_of_slot;
use crate::session::queue::Watched;

const TOO_MANY_WATCHES: &str = "ERR too many WATCH commands; send EXEC or UNWATCH first";
const TOO_MANY_KEYS: &str = "ERR too many keys to watch; watch fewer keys, or raise --memory";

/// WATCH commands of one connection between two transactions.
const MOST_WATCHES: usize = 65_536;

/// Runs the WATCH in `args`: the leader registers the keys and returns a token.
pub(crate) async fn watch(
    writer: &mut Writer<'_>,
    call: Call,
    args: &mut Vec<Bytes>,
) -> Result<Outcome, CloseReason> {
    let named = args::rest(args, 1);
    let fits = writer.context.evaluator.interests().may_watch(named);
    let is_divided = writer.context.services.may_span()
        && !leader_of_slot(writer.context, 0).is_ok_and(|it| it.descriptor.slots == SlotRange::ALL);
    let refusal = match &writer.session.queue {
        Some(_) => {
            let head = nested::not_in_transaction(call.command.name);
            Some(Reply::error(head + ": WATCH inside MULTI is not allowed"))
        }
        None if writer.session.watches.len() >= MOST_WATCHES => {
            Some(Reply::error(TOO_MANY_WATCHES))
        }
        None if !fits => Some(Reply::error(TOO_MANY_KEYS)),
        None => writer.session.reserve_watch(named, is_divided).err().map(|error| error.reply()),
    };
    if let Some(reply) = refusal {
        note_refused_watch(writer.session, args);
        return Ok(Outcome::Reply(Ok(reply)));
    }
    writer.state.first_write.keep(args);
    let mut keys = mem::take(args).split_off(1);
    keys.sort_by_cached_key(|key| slot_of(key));
    // Each Region gets a WATCH of its own keys.
    let mut rest = &keys[..];
    while !rest.is_empty() {
        let (own, others) = rest.split_at(in_first_region(writer.context, rest));
        let slots = [own.first(), own.last()].map(|key| key.map_or(0, |key| slot_of(key)));
        let namespace = writer.context.keyspace(writer.session);
        let command = call.command;
        let args = [&[command.name.into()], own].concat();
        let watch = LogCommand::Client { namespace, command, args };
        let token = match writes::write_one(writer, call, watch, Vec::new(), false).await? {
            WriteAnswer::Called(Reply::Integer(token)) => token.unsigned_abs(),
            // The Region was split meanwhile.
            _ if in_first_region(writer.context, own) < own.len() => continue,
            // A client may have sent its transaction already, which must not run unguarded.
            failure => {
                writer.session.watches.push(Watched { token: Watched::INVALID, slots });
                return Ok(failure.into_outcome());
            }
        };
        writer.session.watches.push(Watched { token, slots });
        if is_divided {
            let rows = own.iter().map(|key| UserKey::new(namespace, key.clone()).metadata().into());
            writer.session.watched_rows.push((token, rows.collect()));
        }
        rest = others;
    }
    Ok(WriteAnswer::Called(Reply::Ok).into_outcome())
}

/// How many keys, sorted by slot, share the Region of the first. All, unless requests may span.
fn in_first_region(context: &Context, keys: &[Bytes]) -> usize {
    let first = keys.first().filter(|_| context.services.may_span());
    let region = first.and_then(|key| leader_of_slot(context, slot_of(key)).ok());
    let slots = region.map_or(SlotRange::ALL, |it| it.descriptor.slots);
    keys.partition_point(|key| slots.contains(slot_of(key)))
}
