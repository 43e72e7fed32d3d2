//! Finding out how many bytes a namespace certainly has, and evicting the excess.
//!
//! ```text
//! measure   each store: its bytes in the Regions that it leads, and the keys that it offers
//! confirm   each store: after a ReadIndex, those bytes less whatever has left it since
//! evict     each store: the first keys of its offer
//! ```
//!
//! The stores measure at different times, so their sum could count a value that was deleted in one
//! Region and then written in another twice. The confirmed bytes were all there at one instant,
//! between the first two steps. A store that does not answer counts as empty.
//!
//! One store coordinates all evictions, so that no excess is evicted twice. It takes the coldest of
//! all offered keys, on whichever store they are.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use neokv_encoding::level::EXACT_COUNTS;
use tokio::time::timeout;

use super::holding::{self, limit_of, slots_of, terms_of};
use crate::peers::rpc::{Body, EvictOffer, Holding, LimitTerms, Response, Round};
use crate::server::Context;
use crate::state::host::Host;
use crate::state::maxmemory::limit::Limit;
use crate::state::slots::SlotSet;

/// How long a store may take to measure or to confirm.
const TIMEOUT: Duration = Duration::from_secs(1);

/// This store, and the others that are reachable and may have counts.
pub(super) fn stores(context: &Context) -> BTreeSet<u64> {
    let mut stores = context.services.peers.up();
    stores.retain(|store| context.level() >= EXACT_COUNTS && !context.is_unreachable(*store));
    stores.insert(context.store.id());
    stores
}

/// Sends a request to a store, which may be this one. `None` if it does not answer in time.
pub(super) async fn ask(context: &Arc<Context>, store: u64, request: Body) -> Option<Response> {
    if store == context.store.id() {
        if stores(context).len() == 1 {
            return Some(holding::answer(context, request).await);
        }
        // A stalled disk here must not stop the eviction on the other stores.
        let context = Arc::clone(context);
        let answering = tokio::spawn(async move { holding::answer(&context, request).await });
        return timeout(TIMEOUT, answering).await.ok()?.ok();
    }
    let asking = context.services.peers.ask_each(request, BTreeSet::from([store]));
    timeout(TIMEOUT, asking).await.ok()?.pop()
}

async fn ask_for_bytes(context: &Arc<Context>, store: u64, request: Body) -> u64 {
    match ask(context, store, request).await {
        Some(Response::ByteCount(bytes)) => bytes,
        _ => 0,
    }
}

/// The holdings by store. No two of them overlap.
async fn measure(context: &Arc<Context>, terms: &LimitTerms) -> Vec<(u64, Holding)> {
    let asking = stores(context)
        .into_iter()
        .map(async |store| (store, ask(context, store, Body::MeasureBytes(terms.clone())).await));
    let mut unclaimed = SlotSet::all();
    let mut holdings = Vec::new();
    for (store, answer) in join_all(asking).await {
        // During a change of leader, two stores may claim a Region.
        if let Some(Response::Holding(holding)) = answer
            && let Some(slots) = slots_of(&holding).filter(|it| it.without(&unclaimed).is_empty())
        {
            unclaimed = unclaimed.without(&slots);
            holdings.push((store, holding));
        }
    }
    holdings
}

/// How many of the bytes of these holdings were certainly there at one instant.
async fn confirm(context: &Arc<Context>, holdings: &[(u64, Holding)]) -> u64 {
    let asking = holdings.iter().filter(|(_, it)| it.bytes > 0).map(|(store, holding)| {
        let Holding { namespace, bytes, freed, .. } = *holding;
        let slots = holding.slots.clone();
        let holding = Holding { namespace, slots, bytes, freed, ..Holding::default() };
        ask_for_bytes(context, *store, Body::ConfirmBytes(holding))
    });
    join_all(asking).await.into_iter().fold(0, u64::saturating_add)
}

/// The bytes that a namespace has certainly had at some instant during this call.
pub(crate) async fn certain_bytes(context: &Arc<Context>, limit: &Limit) -> u64 {
    confirm(context, &measure(context, &terms_of(limit)).await).await
}

/// Has the coordinator run a round. `None` if that is out of reach, or has another limit.
pub(super) async fn make_room(context: &Arc<Context>, limit: &Limit) -> Option<Round> {
    let terms = LimitTerms { stored: Some(limit.stored()), ..terms_of(limit) };
    let coordinator = stores(context).pop_first()?;
    let answer = match coordinator == context.store.id() {
        true => answer(context, &terms).await,
        false => {
            let asked = BTreeSet::from([coordinator]);
            context.services.peers.ask_each(Body::MakeRoom(terms), asked).await.pop()?
        }
    };
    if let Response::Round(round) = answer { Some(round) } else { None }
}

/// Runs a round as the coordinator.
pub(crate) async fn answer(context: &Arc<Context>, terms: &LimitTerms) -> Response {
    let Some(limit) = limit_of(context, terms) else { return Response::ack(false) };
    // The store that asks has given up by then.
    let Ok(_turn) = timeout(2 * TIMEOUT, limit.coordinating.lock()).await else {
        return Response::ack(false);
    };
    let holdings = measure(context, terms).await;
    let stored = if holdings.iter().all(|(_, holding)| holding.sizes.is_empty()) {
        // No key can go, so hibernating Regions need not wake.
        holdings.iter().map(|(_, holding)| holding.bytes).fold(0, u64::saturating_add)
    } else {
        confirm(context, &holdings).await
    };
    let excess = limit.excess(stored);
    let chosen = holdings.iter().zip(choose(&holdings, excess)).filter(|(_, keys)| *keys > 0);
    let evicting = chosen.map(|((store, holding), keys)| {
        let request = EvictOffer { terms: Some(terms_of(&limit)), offer: holding.offer, keys };
        ask_for_bytes(context, *store, Body::EvictOffer(request))
    });
    let freed = join_all(evicting).await.into_iter().fold(0, u64::saturating_add);
    let is_exhausted = excess > 0 && holdings.iter().all(|(_, it)| !it.has_more && !it.is_paused);
    Response::Round(Round { stored, freed, is_exhausted })
}

/// How many keys of each offer must go to free the excess, the coldest first.
fn choose(holdings: &[(u64, Holding)], mut excess: u64) -> Vec<u64> {
    let mut taken = vec![0; holdings.len()];
    while excess > 0 {
        let mut coldest: Option<(&u64, &u64, &mut usize)> = None;
        for ((_, holding), taken) in holdings.iter().zip(&mut taken) {
            match holding.coldness.get(*taken).zip(holding.sizes.get(*taken)) {
                Some((coldness, bytes)) => {
                    let is_colder = coldest.as_ref().is_none_or(|(best, ..)| coldness > *best);
                    if is_colder {
                        coldest = Some((coldness, bytes, taken));
                    }
                }
                // Its next key may be colder than any other. The next round will tell.
                None if holding.has_more => excess = 0,
                None => {}
            }
        }
        let Some((_, bytes, taken)) = coldest.filter(|_| excess > 0) else { break };
        *taken += 1;
        excess = excess.saturating_sub(*bytes);
    }
    taken.into_iter().map(|keys| keys as u64).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_coldest_keys_of_all_stores_go_and_no_more_than_the_excess() {
        let offer = |coldness: &[u64], has_more| {
            let sizes = vec![10; coldness.len()];
            (1, Holding { coldness: coldness.to_vec(), sizes, has_more, ..Holding::default() })
        };
        let idle = offer(&[900, 700, 500], true);
        let mixed = offer(&[800, 2, 1], true);
        let both = [idle.clone(), mixed.clone()];
        assert_eq!(choose(&both, 0), [0, 0]);
        assert_eq!(choose(&both, 1), [1, 0]);
        assert_eq!(choose(&both, 21), [2, 1]);
        assert_eq!(choose(&both, 1000), [3, 1], "the first store may have further idle keys");
        assert_eq!(choose(&[offer(&[], false), mixed], 15), [0, 2]);
        assert_eq!(choose(&[offer(&[], true), idle], 15), [0, 0]);
    }
}
