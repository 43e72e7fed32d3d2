//! Checks that this node hears of all changes that its clients need, and warns them if it may not.
//!
//! Each Region has one feed: its replica here, or on a proxy without one its leader's journal. A
//! replica that is cut off just stays silent, so twice a second each feed whose keys are tracked
//! must pass a linearizable read's check: it has applied all that a quorum has committed.
//!
//! | event | what clients with keys in the Region get |
//! | --- | --- |
//! | another leader, a split, a merge, another feed | one invalidation of everything |
//! | a failed check, a failed poll, no feed at all | the same, each time |
//!
//! A write is followed by a check within one round and one interval, and that check ends within
//! another round. So its invalidation, or that of everything, leaves within 5 seconds.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::Instant;

use super::polls::{self, INTERVAL, Source, lagging};
use crate::peers::rpc::Cursor;
use crate::peers::topology::RegionInfo;
use crate::server::Context;
use crate::state::slots::SlotSet;

/// The Regions whose changes come from one store.
struct Feed<'c> {
    context: &'c Context,
    store: u64,
    sources: BTreeSet<Source>,
    /// How far the journal of another store has been read.
    cursor: Option<Cursor>,
}

/// Follows the feeds whenever a client tracks, until `stop` changes or its sender is gone.
pub(crate) async fn run(context: Arc<Context>, mut stop: watch::Receiver<bool>) {
    let mut has_clients = context.services.tracking().has_clients.subscribe();
    loop {
        let is_needed = *has_clients.borrow_and_update();
        tokio::select! {
            biased;
            _ = stop.changed() => return,
            _ = has_clients.changed() => {}
            () = follow_all(&context), if is_needed => {}
        }
    }
}

/// Keeps a feed running for every store, so that a silent one delays no other.
async fn follow_all(context: &Context) {
    let (mut started, mut running) = (BTreeSet::new(), FuturesUnordered::new());
    let mut new_feeds = || {
        let others = context.topology.nodes().into_iter().filter(|_| context.proxy);
        let stores = others.map(|node| node.store).chain([context.store.id()]);
        let feed = |store| Feed { context, store, sources: BTreeSet::new(), cursor: None };
        stores.filter(|store| started.insert(*store)).map(feed).collect::<Vec<_>>()
    };
    let mut feeds = new_feeds();
    join_all(feeds.iter_mut().map(Feed::check)).await;
    context.services.tracking().is_following.send_replace(true);
    loop {
        running.extend(feeds.into_iter().map(Feed::follow));
        let _never_ends = tokio::time::timeout(INTERVAL, running.next()).await;
        feeds = new_feeds();
    }
}

impl Feed<'_> {
    async fn follow(mut self) {
        loop {
            let next_check = Instant::now() + INTERVAL;
            while self.cursor.is_some() && Instant::now() < next_check {
                self.poll(&[], next_check.saturating_duration_since(Instant::now())).await;
            }
            tokio::time::sleep_until(next_check).await;
            self.check().await;
        }
    }

    async fn check(&mut self) {
        let (context, tracking) = (self.context, self.context.services.tracking());
        let regions = context.topology.regions();
        let own = regions.iter().filter(|info| store_of(context, info) == Some(self.store));
        let sources = own.map(|info| Source {
            region: info.id,
            version: info.epoch.version,
            leader: info.leader,
            slots: (info.slots.start, info.slots.end),
        });
        let before = std::mem::replace(&mut self.sources, sources.collect());
        self.lose(before.symmetric_difference(&self.sources));
        let tracked: Vec<Source> =
            self.sources.iter().copied().filter(|it| tracking.covers(it.slots())).collect();
        if self.store != context.store.id() {
            return self.poll(&tracked, Duration::ZERO).await;
        }
        if context.proxy {
            without_feed(context, &regions).ranges().iter().for_each(|it| tracking.lose(*it));
        }
        let behind = lagging(context, tracked.iter().map(|it| (it.region, it.version))).await;
        self.lose(tracked.iter().filter(|it| behind.contains(&it.region)));
    }

    /// Fetches the other store's changes. It checks these Regions first, or waits for changes.
    async fn poll(&mut self, checked: &[Source], wait: Duration) {
        let since = self.cursor.take();
        if self.sources.is_empty() {
            return;
        }
        let slots: SlotSet = self.sources.iter().map(Source::slots).collect();
        let answer = polls::ask(self.context, self.store, (since, wait), (&slots, checked)).await;
        self.cursor = answer.as_ref().and_then(|answer| answer.cursor);
        let Some(answer) = answer.filter(|answer| answer.is_complete) else {
            return self.lose(self.sources.iter());
        };
        self.context.services.tracking().invalidate(&answer.changes());
        self.lose(checked.iter().filter(|it| answer.lagging.contains(&it.region)));
    }

    fn lose<'s>(&self, sources: impl Iterator<Item = &'s Source>) {
        let slots: SlotSet = sources.map(Source::slots).collect();
        slots.ranges().iter().for_each(|slots| self.context.services.tracking().lose(*slots));
    }
}

/// The store whose replica is a Region's feed. In cluster mode, keys are read only from replicas.
fn store_of(context: &Context, info: &RegionInfo) -> Option<u64> {
    let here = context.store.id();
    if info.is_here { Some(here) } else { info.leader.filter(|it| context.proxy && *it != here) }
}

/// The slots for which no store is known to ask.
fn without_feed(context: &Context, regions: &[RegionInfo]) -> SlotSet {
    let stores: BTreeSet<u64> = context.topology.nodes().iter().map(|node| node.store).collect();
    let has_feed = |info: &&RegionInfo| {
        info.is_here || store_of(context, info).is_some_and(|store| stores.contains(&store))
    };
    let mut slots = SlotSet::all();
    regions.iter().filter(has_feed).for_each(|info| slots.remove(info.slots));
    slots
}
