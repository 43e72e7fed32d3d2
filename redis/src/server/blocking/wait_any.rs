//! A blocking command whose keys span Regions.
//!
//! Each Region gets a waiter for its own keys, which takes nothing. When one of them is told of
//! data, the whole command runs as a spanning request, without blocking. Another client may be
//! faster, so waiters are not strictly served in the order of their arrival.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use neokv_encoding::metadata::KeyType;
use neokv_encoding::slot::{SlotRange, slot_of};
use neokv_resp::Reply;

use super::attempt::{Attempt, WaitTerms};
use crate::command::declare::keys::{FindKeys, retain_awaited};
use crate::error::CommandError;
use crate::machine::{LogCommand, Statement};
use crate::server::connection::link::Interrupt;
use crate::server::driver::RouteWait;
use crate::server::execution::state::Writer;
use crate::server::leader::Leader;
use crate::server::remote::Origin;
use crate::server::routing::NoRoute;
use crate::server::spanning::coordinator;
use crate::server::{Context, tracking};

/// The command's waiter in one Region.
struct Part<'c> {
    leader: Leader<'c>,
    statement: Statement,
}

/// Runs the command without waiting. [`Attempt::TimedOut`] means that there is nothing.
pub(super) async fn take(
    writer: &mut Writer<'_>,
    statement: &mut Statement,
    terms: WaitTerms,
) -> Attempt<Interrupt> {
    let (origin, mut has_data, mut refusal) = (writer.origin(), false, None);
    if !terms.is_resumed {
        // A look takes no locks, and fixes what `$` means.
        let Some(mut parts) = parts(writer.context, statement) else { return Attempt::Retry };
        let terms = WaitTerms { limit: Some(Duration::ZERO), ..terms };
        let looks = join_all(parts.iter_mut().map(|part| part.wait(origin, terms))).await;
        parts.iter().for_each(|part| part.copy_ids(statement));
        if looks.iter().any(|look| matches!(look, Attempt::Retry)) {
            return Attempt::Retry;
        }
        has_data = !looks.iter().all(|look| matches!(look, Attempt::TimedOut));
        // XREADGROUP creates its consumer even if it finds nothing.
        let is_stream = statement.command.blocks.is_some_and(|it| it.waits_for == KeyType::Stream);
        if !(has_data || is_stream && statement.command.is_write()) {
            return Attempt::TimedOut;
        }
        refusal = looks.into_iter().find_map(refusal_of);
    }
    let Statement { namespace, command, args } = statement.clone();
    let request = (origin, LogCommand::Client { namespace, command, args });
    writer.state.written.insert(SlotRange::ALL);
    match coordinator::run_one(writer.link, request, &mut RouteWait::default()).await {
        // It could not wait either, and would only come back here.
        Ok(Ok(Reply::Nil | Reply::NilArray)) if let Some(reply) = refusal => {
            Attempt::Served { reply, waited: false }
        }
        // The Region that had data has not fixed its `$`.
        Ok(Ok(Reply::Nil | Reply::NilArray)) if has_data => Attempt::Ready,
        Ok(Ok(Reply::Nil | Reply::NilArray)) => Attempt::TimedOut,
        Ok(Ok(reply) | Err(NoRoute::Refused(reply))) => Attempt::Served { reply, waited: false },
        Ok(Err(NoRoute::NotYet(_))) => Attempt::Retry,
        Err(reason) => Attempt::Interrupted(Interrupt::Close(reason)),
    }
}

/// The error with which a Region has refused a waiter. A key of the wrong type is no refusal: it
/// may be gone by now.
fn refusal_of(look: Attempt<Interrupt>) -> Option<Reply> {
    match look {
        Attempt::Served { reply, .. } if reply != CommandError::WrongType.reply() => Some(reply),
        _ => None,
    }
}

/// Waits until any Region has data, or until all have had none for the whole time.
pub(super) async fn wait(
    writer: &mut Writer<'_>,
    statement: &Statement,
    terms: WaitTerms,
) -> Attempt<Interrupt> {
    let Some(mut parts) = parts(writer.context, statement) else { return Attempt::Retry };
    let origin = writer.origin();
    let first = async {
        let mut waits =
            FuturesUnordered::from_iter(parts.iter_mut().map(|it| it.wait(origin, terms)));
        while let Some(end) = waits.next().await {
            if !matches!(end, Attempt::TimedOut) {
                return end;
            }
        }
        Attempt::TimedOut
    };
    let end = tokio::select! {
        biased;
        end = first => end,
        interrupt = tracking::interrupted(writer.link, writer.session) => {
            Attempt::Interrupted(interrupt)
        }
    };
    // Any of them may have been promised an element that the command will not take.
    parts.into_iter().for_each(|part| part.leader.pass_on(part.statement));
    end
}

/// Divides a command by the Regions of the keys that it waits for. `None` if one has no leader.
fn parts<'c>(context: &'c Arc<Context>, whole: &Statement) -> Option<Vec<Part<'c>>> {
    let (awaited, others) = whole.command.keys.split_first()?;
    let mut parts = Vec::<Part<'_>>::new();
    for key in awaited.indexes(&whole.args).filter_map(|index| whole.args.get(index)) {
        if parts.iter().any(|part| part.has(key)) {
            continue;
        }
        let leader = Leader::of_slot(context, slot_of(key)).ok()?;
        let is_there = |key: &Bytes| leader.descriptor().slots.contains(slot_of(key));
        let mut args = retain_awaited(whole.command.keys, &whole.args, is_there)?;
        // The waiter takes nothing, so the source of a move can stand in for its destination.
        for index in others.iter().flat_map(|spec| spec.indexes(&whole.args)) {
            *args.get_mut(index)? = key.clone();
        }
        let statement = Statement { args, ..*whole };
        parts.push(Part { leader, statement });
    }
    Some(parts)
}

impl Part<'_> {
    fn has(&self, key: &Bytes) -> bool {
        self.leader.descriptor().slots.contains(slot_of(key))
    }

    async fn wait(&mut self, origin: Origin, terms: WaitTerms) -> Attempt<Interrupt> {
        let mut terms = WaitTerms { takes: false, ..terms };
        self.leader.wait(origin, &mut self.statement, &mut terms, pending()).await
    }

    /// Gives the whole command the stream IDs with which this part has waited.
    fn copy_ids(&self, whole: &mut Statement) {
        let Some(spec) = whole.command.keys.first().filter(|it| it.find == FindKeys::Streams)
        else {
            return;
        };
        // The IDs are the last words, in the order of their keys.
        let keys = spec.indexes(&whole.args).filter_map(|index| whole.args.get(index));
        let is_own = Vec::from_iter(keys.map(|key| self.has(key)));
        let ids = whole.args.iter_mut().rev().zip(is_own.into_iter().rev()).filter(|it| it.1);
        ids.zip(self.statement.args.iter().rev()).for_each(|((id, _), own)| *id = own.clone());
    }
}
