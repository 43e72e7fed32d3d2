//! What a proxy learns from the others before it serves clients: their subscribers, and a pause.
//!
//! Both are only in memory, so a restart loses them. The counts of subscribers come through each
//! store's stream, in their place among its changes. The proxy only asks whether to expect any.

use std::time::Duration;

use futures_util::future::join_all;
use prost::Message;

use crate::peers::rpc::{Body, Notices, PauseTerms, ProxyState, Question};
use crate::server::Context;

/// A store that answers but cannot reach this one delays the start this long.
const PATIENCE: Duration = Duration::from_secs(5);

/// The time between two questions to one store.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Waits until this proxy acts as one server with all stores that answer.
pub(crate) async fn catch_up(context: &Context) {
    let peers = &context.services.peers;
    // The routes may be as old as the last run, so those that count as down are asked too.
    let stores = peers.up().into_iter().chain(peers.down());
    let all = join_all(stores.map(|store| catch_up_with(context, store)));
    if tokio::time::timeout(PATIENCE, all).await.is_err() {
        tracing::warn!(
            "failed to get the subscriber counts of another store; serving without them"
        );
    }
}

async fn catch_up_with(context: &Context, store: u64) {
    let services = &context.services;
    while let Some(state) = ask(context, store).await {
        if let Some(PauseTerms { time_ms, holds_reads }) = state.pause {
            services.admin.pause.begin(Duration::from_millis(time_ms), holds_reads);
        }
        let has_counts = !state.has_subscribers || services.pubsub.remote.read().has_copy(store);
        if has_counts && state.awaits_sender {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn ask(context: &Context, store: u64) -> Option<ProxyState> {
    let question = Question::ProxyState(context.store.id());
    let answers = context.services.peers.ask_each(question.into(), [store].into()).await;
    ProxyState::decode(answers.first()?.data()?.clone()).ok()
}

/// The answer to a proxy that is starting. `None` unless this store is one too.
pub(super) async fn state_for(context: &Context, store: u64) -> Option<ProxyState> {
    let services = &context.services;
    // The connection in this direction may not be back yet.
    let probe = Body::Notices(Notices::default());
    let is_reachable = !services.peers.ask_each(probe, [store].into()).await.is_empty();
    let pause = services.admin.pause.left().map(|(time, holds_reads)| PauseTerms {
        time_ms: u64::try_from(time.as_millis()).unwrap_or(u64::MAX),
        holds_reads,
    });
    context.proxy.then(|| ProxyState {
        pause,
        awaits_sender: is_reachable && services.peers.awaits(store),
        // Read second: a subscriber that comes in between waits for the proxy.
        has_subscribers: services.pubsub.has_subscribers(),
    })
}
