//! Evicts keys while a namespace is over its `maxmemory`, if its policy says so.
//!
//! ```text
//! choose    the leader samples keys of its Regions, and takes those that the policy values least
//! propose   EVICT key fingerprint, for each of them
//! apply     every replica deletes the key, if its record is unchanged and not locked
//! ```
//!
//! Each leader evicts its share of the excess: the part of the namespace's bytes that it leads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use neokv_encoding::level;
use neokv_encoding::slot::SlotRange;
use neokv_raftstore::Done;
use neokv_resp::Reply;
use tokio::sync::watch;
use tokio::time::Instant;

use super::sweep::{Demand, Sweep, Victim};
use crate::command::import;
use crate::server::Context;
use crate::state::maxmemory::limit::Limit;
use crate::state::slots::SlotSet;

/// How often the limits are checked if no writer asks for that.
const INTERVAL: Duration = Duration::from_millis(100);

/// A round frees one part in so many of the limit beyond the excess, so that rounds are not tiny.
const SLACK_PARTS: u64 = 200;

/// A round that has freed nothing is followed by a pause of this many times its length.
const IDLE_FACTOR: u32 = 10;

/// The eviction in one namespace. Kept in memory only.
struct Eviction {
    /// Its sweep belongs to this setting.
    limit: Arc<Limit>,
    sweep: Sweep,
    /// No round begins before this.
    resume: Instant,
}

/// Runs until `stop` changes or its sender is gone.
pub(crate) async fn run(context: Arc<Context>, mut stop: watch::Receiver<bool>) {
    let maxmemory = &context.services.maxmemory;
    let mut evictions = BTreeMap::<u32, Eviction>::new();
    let evicting = async {
        loop {
            let limits = maxmemory.limits();
            evictions
                .retain(|id, it| limits.get(id).is_some_and(|now| Arc::ptr_eq(now, &it.limit)));
            for (owner, limit) in limits.iter() {
                evictions.entry(*owner).or_insert_with(|| Eviction::new(limit));
            }
            let rounds = evictions.iter_mut().map(|(owner, it)| it.advance(&context, *owner));
            if join_all(rounds).await.contains(&true) {
                continue;
            }
            // A new limit ends this wait too.
            let overflowed = maxmemory.overflowed.notified();
            match limits.is_empty() {
                true => overflowed.await,
                false => drop(tokio::time::timeout(INTERVAL, overflowed).await),
            }
        }
    };
    tokio::select! {
        _ = stop.changed() => {}
        () = evicting => {}
    }
}

impl Eviction {
    fn new(limit: &Arc<Limit>) -> Eviction {
        Eviction { limit: Arc::clone(limit), sweep: Sweep::default(), resume: Instant::now() }
    }

    /// Runs a round if one is due. Returns whether the next may follow at once.
    async fn advance(&mut self, context: &Arc<Context>, owner: u32) -> bool {
        if !self.limit.needs_eviction() {
            self.limit.note_within();
            return false;
        }
        let began = Instant::now();
        if began < self.resume {
            return false;
        }
        let is_busy = self.round(context, owner).await;
        if !is_busy {
            self.resume = Instant::now() + (began.elapsed() * IDLE_FACTOR).min(10 * INTERVAL);
        }
        is_busy
    }

    /// Chooses and evicts one batch. Returns whether that has made progress.
    async fn round(&mut self, context: &Arc<Context>, owner: u32) -> bool {
        let regions = context.store.regions();
        let led = regions.iter().filter(|region| region.is_serving());
        let slots = SlotSet::from_iter(led.map(|region| region.descriptor().slots));
        let leads_all = slots.covers(SlotRange::ALL);
        // The writers are held back or refused by other rules, and those end by themselves.
        if !context.may_purge() || slots.is_empty() {
            return false;
        }
        if !may_evict(context, owner) {
            self.limit.note_exhausted(true);
            return false;
        }
        let (tally, databases) = context.services.maxmemory.census.lock().tally(owner, &slots);
        let excess = self.limit.excess() + self.limit.setting.bytes / SLACK_PARTS;
        let share = u128::from(excess) * u128::from(tally.bytes());
        let bytes = u64::try_from(share / u128::from(self.limit.stored().max(1))).unwrap_or(excess);
        let limit = Arc::clone(&self.limit);
        let demand = Demand { bytes: bytes.max(1), limit, slots, databases, tally };
        let mut sweep = std::mem::take(&mut self.sweep);
        let engine = context.engine.clone();
        let choosing = neokv_raftstore::spawn_blocking(move || {
            let chosen = sweep.choose(&engine.snapshot(), &demand);
            (sweep, chosen)
        });
        let Ok((sweep, chosen)) = choosing.await else { return false };
        self.sweep = sweep;
        let victims = match chosen {
            Ok(victims) => victims,
            Err(error) => {
                tracing::warn!(%error, "failed to scan for keys to evict");
                return false;
            }
        };
        if victims.is_empty() {
            // The sweep has only crossed the keys of others, unless it has come round.
            let is_exhausted = self.sweep.is_exhausted();
            if is_exhausted {
                self.limit.note_exhausted(leads_all);
            }
            return !is_exhausted;
        }
        // The scan may have waited for the disk, and the policy have changed meanwhile.
        if context.services.maxmemory.setting(owner) != self.limit.setting
            || !may_evict(context, owner)
        {
            return false;
        }
        let freed = evict(context, owner, victims).await;
        self.limit.note_evicted(freed);
        freed > 0
    }
}

/// Whether a namespace may lose keys. Those of an import or a cut-over must all arrive.
fn may_evict(context: &Context, owner: u32) -> bool {
    // The cleaner also runs while a store waits for the floor, where apply would refuse the entry.
    context.level() >= level::EVICTION
        && !import::is_on(&context.schema, owner)
        && !context.services.fenced.load().contains(&owner)
}

/// Proposes evictions to their Regions. Returns about how many bytes that has freed.
async fn evict(context: &Context, owner: u32, victims: Vec<Victim>) -> u64 {
    let store = &context.store;
    let mut by_region = BTreeMap::new();
    for victim in victims {
        let Some(region) = store.region_of_slot(victim.slot) else { continue };
        by_region.entry(region.id()).or_insert_with(|| (region, Vec::new())).1.push(victim);
    }
    let proposals = by_region.into_values().map(async |(region, victims)| {
        let (requests, sizes): (Vec<_>, Vec<u64>) =
            victims.into_iter().map(|victim| (victim.request, victim.bytes)).unzip();
        let outcomes = super::propose(store, &region, region.descriptor().epoch, requests).await;
        let evicted = outcomes.iter().zip(sizes);
        let evicted =
            evicted.filter(|(outcome, _)| matches!(outcome, Done::Reply(Reply::Integer(1))));
        Vec::from_iter(evicted.map(|(_, bytes)| bytes))
    });
    let sizes = join_all(proposals).await.concat();
    context.count_evicted(owner, sizes.len() as u64);
    sizes.iter().sum()
}
