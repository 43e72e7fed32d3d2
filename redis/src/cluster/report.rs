//! What a store says in a heartbeat.

use std::sync::Arc;

use bytes::Bytes;
use neokv_encoding::level;
use neokv_engine::{identity, simulation};
use neokv_meta::api;
use neokv_raftstore::{Region, Status, Store};

use super::meter::Meter;
use super::routes::Routes;
use crate::machine::RedisMachine;

/// What a store says of its disk and of its replicas. Reads the disk.
pub(super) async fn report(
    store: Arc<Store<RedisMachine>>,
    meter: Arc<Meter>,
    routes: Arc<Routes>,
) -> api::HeartbeatRequest {
    let reading = neokv_raftstore::spawn_blocking(move || {
        // Without the reserved blocks, so that `used / capacity` is the percentage that `df` shows.
        let space = store.engine().used_space().ok().zip(store.engine().free_space().ok());
        let (used, free) = space.unwrap_or_default();
        let used = if simulation::is_active() { (1 << 40) - free } else { used };
        let all = store.regions();
        let led: Vec<_> = all.iter().filter(|region| region.is_serving()).collect();
        let statuses: Vec<Status> = led.iter().map(|region| region.status()).collect();
        let (measured, cpu) = meter.measure(&statuses);
        let regions = led.iter().zip(statuses).zip(measured);
        api::HeartbeatRequest {
            failed_peers: store.failed_peers(),
            capacity: used.saturating_add(free),
            used,
            regions: regions
                .map(|((region, status), it)| led_region(region, &status, it))
                .collect(),
            // After the led ones: a parent is never reported without its child.
            unrouted: unrouted(&store, &all, &routes),
            health: health(&store, &all),
            cpu,
            takes_route_changes: true,
            ..api::HeartbeatRequest::default()
        }
    });
    reading.await.unwrap_or_default()
}

fn led_region(
    region: &Region<RedisMachine>,
    status: &Status,
    (bytes, usage): (u64, Option<api::Usage>),
) -> api::LedRegion {
    api::LedRegion {
        descriptor: status.descriptor.encode().into(),
        term: status.term,
        leader: region.peer(),
        bytes,
        pending: status.pending.iter().copied().collect(),
        unreachable: status.silent.iter().copied().collect(),
        clock_ahead_ms: u64::try_from(region.clock_ahead().as_millis()).unwrap_or(u64::MAX),
        usage,
        is_hibernating: region.is_hibernating(),
    }
}

/// The descriptors of the Regions here that the routes lack.
fn unrouted(
    store: &Store<RedisMachine>,
    all: &[Arc<Region<RedisMachine>>],
    routes: &Routes,
) -> Vec<Bytes> {
    let is_as_routed = |region: &Arc<Region<RedisMachine>>| {
        let (route, here) = (routes.regions.get(&region.id()), region.descriptor());
        here.slots.is_empty() || route.is_some_and(|it| it.descriptor.slots == here.slots)
    };
    if all.iter().all(is_as_routed) {
        return Vec::new();
    }
    // From the records, which have a child before its group has started.
    let here = store.descriptors().unwrap_or_default().into_iter();
    here.filter(|it| !routes.regions.contains_key(&it.id)).map(|it| it.encode().into()).collect()
}

fn health(store: &Store<RedisMachine>, all: &[Arc<Region<RedisMachine>>]) -> Option<api::Health> {
    let (fence, monitor) = (store.config().fence.as_ref()?, store.config().monitor.as_ref()?);
    let active = all.iter().filter(|region| region.is_in_contact());
    Some(api::Health {
        max_level: level::MAX,
        level: identity::format_level(store.engine()),
        mark: Some(fence.mark()),
        witnessed: [fence.witnessed(), fence.awaited()].concat(),
        active_peers: active.map(|region| region.peer()).collect(),
        ineligible: monitor.ineligible().map(|why| why.why().to_owned()).unwrap_or_default(),
        clock_offset_ms: if monitor.differs_from_meta() {
            monitor.offset_from_meta_ms()
        } else {
            0
        },
        // The caller knows the indexes.
        has_indexes: false,
        indexed_peers: Vec::new(),
    })
}
