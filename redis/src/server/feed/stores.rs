//! Asking the stores about the journal. All are asked, so stale routes cannot hide a leader.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;

use super::leader::{self, WAIT};
use crate::peers::rpc::{AdvanceHeads, Body, Call, Heads, PollHeads, Response};
use crate::server::Context;
use crate::state::feed::{Part, Status};

/// How thoroughly a [`survey`] asks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Survey {
    /// Until every slot has a head, which may be a deposed leader's.
    Quick,
    /// Until every slot has a head that a quorum has confirmed.
    Linearizable,
    /// Until every store has answered or failed.
    Everybody,
}

/// The ids of all stores.
pub(super) fn all(context: &Context) -> BTreeSet<u64> {
    context.topology.nodes().iter().map(|node| node.store).chain([context.store.id()]).collect()
}

/// Sends a request; `None` if no response comes in time.
pub(super) async fn ask(context: &Context, store: u64, request: Body) -> Option<Response> {
    // A page may be one long value on a slow disk.
    let limit = if matches!(request, Body::ReadPage(_)) { 30 * WAIT } else { 3 * WAIT };
    let asking = async {
        if store == context.store.id() {
            return Some(leader::answer(context, request).await);
        }
        Call::new(None, request).send(&*context.transport, store).await.ok()
    };
    tokio::time::timeout(limit, asking).await.ok()?
}

/// The heads of one store.
pub(super) async fn heads(context: &Context, store: u64, poll: PollHeads) -> (u64, Option<Heads>) {
    match ask(context, store, Body::PollHeads(poll)).await {
        Some(Response::Heads(heads)) => (store, Some(heads)),
        _ => (store, None),
    }
}

/// Combines the heads of stores.
pub(super) fn status(context: &Context, heads: &BTreeMap<u64, Heads>) -> Status {
    let status = Status::new(heads);
    let missing = status.gap().and_then(|slot| context.topology.region_of_slot(slot));
    let is_enabled = status.is_enabled || context.services.feed().is_enabled();
    Status { missing: missing.map(|region| region.id), is_enabled, ..status }
}

/// Asks all stores for their heads once.
pub(crate) async fn survey(context: &Context, how: Survey) -> Status {
    let poll = PollHeads { known: None, is_linearizable: how == Survey::Linearizable };
    let calls = all(context).into_iter().map(|store| heads(context, store, poll));
    let mut calls: FuturesUnordered<_> = calls.collect();
    let mut known = BTreeMap::new();
    while let Some((store, heads)) = calls.next().await {
        known.extend(heads.map(|heads| (store, heads)));
        if how != Survey::Everybody && Status::new(&known).gap().is_none() {
            break;
        }
    }
    status(context, &known)
}

/// Sends a request to the leaders of these parts, for the generation that each has.
pub(super) async fn advance(context: &Context, parts: Vec<Part>, request: AdvanceHeads) {
    let mut groups: BTreeMap<(u64, u8), Vec<u64>> = BTreeMap::new();
    for part in parts {
        groups.entry((part.store, part.head.generation)).or_default().push(part.region);
    }
    let calls = groups.into_iter().map(|((store, generation), regions)| {
        let request = AdvanceHeads { regions, generation: generation.into(), ..request };
        ask(context, store, Body::AdvanceHeads(request))
    });
    join_all(calls).await;
}
