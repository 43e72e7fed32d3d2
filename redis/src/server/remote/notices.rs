//! The receiving end of [`crate::peers`]: doing what another store asks for.

use std::sync::Arc;

use bytes::Bytes;
use neokv_encoding::catalog::Catalog;
use neokv_raftstore::Role;

use crate::command::connection::others;
use crate::notice::{Batch, Head, Item, Led, MalformedNotice, Notice, RESYNC};
use crate::server::Context;
use crate::server::tracking::{polls, relay};
use crate::services::Services;

/// Carries out a batch, and returns the answer.
pub(super) async fn take(context: Arc<Context>, body: Bytes) -> Result<Bytes, MalformedNotice> {
    let (head, items) = Batch::decode_items(&body)?;
    match items.as_slice() {
        [Item::Clients(action, options)] => {
            let answer = others::answer(&context.clients, *action, options);
            answer.map(Bytes::from).map_err(|_| MalformedNotice)
        }
        [Item::Catalog(bytes)] => {
            let copy = context.schema.catalog();
            // A store that is still starting would replace it with its cached one.
            if copy.is_open() {
                copy.adopt(Catalog::from_bytes(bytes).map_err(|_| MalformedNotice)?, None);
            }
            Ok(Batch::answer(copy.cache().await.is_ok()))
        }
        [Item::CatalogAfter(version)] => {
            // A store without a catalog must not count towards the sender's majority.
            let known = context.schema.catalog().known().ok_or(MalformedNotice)?;
            Ok(if known.version > *version { known.to_bytes() } else { Bytes::new() })
        }
        [Item::KillFunctions { namespace }] => {
            Ok(Batch::answer(context.services.scripts.kill_kind(*namespace, true).is_ok()))
        }
        [Item::RunningFunction { namespace }] => {
            let running = context.services.scripts.running_function(*namespace);
            Ok(running.map(|it| it.encode()).unwrap_or_default())
        }
        [Item::Leaders] => {
            let led = context.store.regions().into_iter().filter(|region| region.is_serving());
            // Role and term of one instant, so that a deposed leader never claims the next term.
            let led = led.map(|region| region.status()).filter(|it| it.role == Role::Leader);
            let terms = led.map(|status| (status.descriptor.id, status.term)).collect();
            Ok(Led { store: context.store.id(), terms }.encode())
        }
        [Item::Changes(poll)] => polls::answer(&context, poll).await.ok_or(MalformedNotice),
        [Item::Invalidate(delivery)] => relay::answer(&context, delivery).ok_or(MalformedNotice),
        [Item::Resync { next }, counts @ ..] => {
            resync(&context, head, *next, counts);
            Ok(Batch::answer(false))
        }
        _ => take_in_order(&context, head, items),
    }
}

/// Replaces the copy of a store's subscriber counts.
fn resync(context: &Context, head: Head, next: u64, counts: &[Item]) {
    let mut remote = context.services.pubsub.remote.write();
    // A request that has timed out may arrive after later changes.
    if context.services.peers.expects(head, next) {
        remote.reset(head.sender);
        for item in counts {
            if let Item::Subscribers(count) = item {
                remote.update(head.sender, count);
            }
        }
    }
}

fn take_in_order(
    context: &Context,
    head: Head,
    items: Vec<Item>,
) -> Result<Bytes, MalformedNotice> {
    let Services { peers, pubsub, .. } = &*context.services;
    let arrival = peers.arrive(head, items.len());
    if arrival.has_gap {
        pubsub.disconnect_all();
    }
    if arrival.has_gap || arrival.is_new_run {
        pubsub.remote.write().forget(head.sender);
    }
    let mut has_effect = false;
    for item in items.into_iter().skip(arrival.seen) {
        match item {
            Item::Notice(notice) => has_effect |= carry_out(context, notice),
            Item::Subscribers(count) => pubsub.remote.write().update(head.sender, &count),
            Item::Lost { namespace } => {
                pubsub.disconnect(|it| it == namespace);
                pubsub.remote.write().forget(head.sender);
            }
            Item::KillFunctions { .. } | Item::RunningFunction { .. } => {
                return Err(MalformedNotice);
            }
            Item::Changes(_) | Item::Invalidate(_) | Item::Leaders => return Err(MalformedNotice),
            Item::Resync { .. } | Item::Clients(..) | Item::Catalog(_) | Item::CatalogAfter(_) => {
                return Err(MalformedNotice);
            }
        }
    }
    // The level is not checked: the sender may have heard of it first, and an earlier release
    // ignores the answers in a stream.
    let is_counted = context.proxy && head.first != 0;
    let lacks_counts = is_counted && !pubsub.remote.write().renew(head.sender);
    Ok(if lacks_counts { RESYNC } else { Batch::answer(has_effect) })
}

/// Returns whether a script was killed.
fn carry_out(context: &Context, notice: Notice) -> bool {
    let Services { scripts, .. } = &*context.services;
    match notice {
        Notice::Publish(message) => drop(context.services.deliver(&message)),
        Notice::Unwatch { token } => context.evaluator.interests().unwatch(token),
        Notice::LoadScript { namespace, body } => drop(scripts.load(namespace, &body)),
        Notice::FlushScripts { namespace } => scripts.flush(namespace),
        Notice::KillScripts { namespace } => return scripts.kill(Some(namespace)),
        Notice::SelectEvents(classes) => context.services.events.set(classes),
    }
    false
}
