//! What the server counts of each tenant, besides its totals.
//!
//! A tenant must not learn from the totals what others do. Its counts are kept as the message in
//! which a proxy collects them from the other stores. The default namespace has none here, so its
//! commands take no lock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use super::errors;
use super::rates::Rates;
use crate::peers::rpc::{CallCounts, TenantCounts};

/// The counts of every tenant that has done anything on this node, by its namespace.
#[derive(Default)]
pub(crate) struct TenantStats(ArcSwap<BTreeMap<u32, Arc<Tenant>>>);

#[derive(Default)]
struct Tenant {
    /// Its rates stay 0.
    counts: Mutex<TenantCounts>,
    rates: Rates,
}

impl TenantStats {
    /// Changes the counts of a tenant.
    pub(crate) fn update(&self, tenant: u32, change: impl FnOnce(&mut TenantCounts)) {
        if !self.0.load().contains_key(&tenant) {
            self.0.rcu(|all| {
                let mut all = BTreeMap::clone(all);
                all.entry(tenant).or_default();
                all
            });
        }
        if let Some(known) = self.0.load().get(&tenant) {
            change(&mut known.counts.lock());
        }
    }

    /// The counts of a tenant, with their rates.
    pub(crate) fn counts(&self, tenant: u32) -> TenantCounts {
        let all = self.0.load();
        let Some(known) = all.get(&tenant) else { return TenantCounts::default() };
        let [commands, input, output] = known.rates.per_second();
        let counts = known.counts.lock().clone();
        TenantCounts {
            commands_per_second: commands,
            input_bytes_per_second: input,
            output_bytes_per_second: output,
            ..counts
        }
    }

    /// Forgets the counts of the tenants that are not kept.
    pub(crate) fn retain(&self, is_kept: impl Fn(u32) -> bool) {
        self.0.rcu(|all| {
            let mut all = BTreeMap::clone(all);
            all.retain(|tenant, _| is_kept(*tenant));
            all
        });
    }

    /// Reads the counts that have rates.
    pub(super) fn sample(&self, now: Instant) {
        for tenant in self.0.load().values() {
            let counts = tenant.counts.lock();
            tenant.rates.sample(now, [counts.calls(), counts.input_bytes, counts.output_bytes]);
        }
    }
}

impl TenantCounts {
    /// The calls of all commands that ran.
    pub(crate) fn calls(&self) -> u64 {
        self.commands.values().map(|it| it.calls).fold(0, u64::saturating_add)
    }

    /// Counts calls of the command with this name.
    pub(super) fn count_calls(&mut self, name: &str, more: CallCounts) {
        // `entry` would copy the name for every call.
        match self.commands.get_mut(name) {
            Some(sum) => {
                add(&mut sum.calls, more.calls);
                add(&mut sum.nanos, more.nanos);
                add(&mut sum.rejected, more.rejected);
                add(&mut sum.failed, more.failed);
            }
            None => {
                self.commands.insert(name.to_owned(), more);
            }
        }
    }

    /// Counts an error reply.
    pub(super) fn count_error(&mut self, text: &str) {
        errors::count(&mut self.errors, text);
    }

    /// Counts the keys that reads have found and missed.
    pub(crate) fn count_lookups(&mut self, [hits, misses]: [u64; 2]) {
        add(&mut self.hits, hits);
        add(&mut self.misses, misses);
    }

    /// Adds what another store has counted.
    pub(crate) fn add_store(&mut self, other: TenantCounts) {
        for (name, calls) in other.commands {
            self.count_calls(&name, calls);
        }
        for (code, count) in other.errors {
            add(self.errors.entry(code).or_default(), count);
        }
        add(&mut self.connections, other.connections);
        add(&mut self.rejected_connections, other.rejected_connections);
        add(&mut self.input_bytes, other.input_bytes);
        add(&mut self.output_bytes, other.output_bytes);
        self.count_lookups([other.hits, other.misses]);
        add(&mut self.expired_keys, other.expired_keys);
        add(&mut self.evicted_keys, other.evicted_keys);
        add(&mut self.commands_per_second, other.commands_per_second);
        add(&mut self.input_bytes_per_second, other.input_bytes_per_second);
        add(&mut self.output_bytes_per_second, other.output_bytes_per_second);
    }
}

/// Another store may send any number.
fn add(sum: &mut u64, more: u64) {
    *sum = sum.saturating_add(more);
}
