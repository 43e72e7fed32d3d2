//! Periodic work that blocks on the disk. Each kind has a task of its own and runs one step at a
//! time, so a stalled disk piles up no threads.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use neokv_encoding::family::Family;
use neokv_engine::reclaim::ReclaimState;
use neokv_engine::reserve::Shortage;
use neokv_engine::simulation::{self, Place};
use neokv_engine::{Engine, EngineError, KeyRange};

use super::Inner;
use crate::base::blocking::blocking;
use crate::health::fence::Fence;
use crate::machine::StateMachine;

/// How often the marks of other stores are saved, and the free space is measured.
const INTERVAL: Duration = Duration::from_secs(3);

/// How often deleted data is looked for while writes are refused for lack of space.
const LOW_SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after a reclaim pass is at least this many times the pass, while writes are served.
const PAUSE_PER_WORK: u32 = 4;

/// Saves marks and measures the disk until the store ends.
pub(crate) async fn run<M: StateMachine>(store: Weak<Inner<M>>) {
    while let Some(inner) = store.upgrade() {
        let (engine, fence) = (inner.engine.clone(), inner.config.fence.clone());
        drop(inner);
        let measured = blocking(move || {
            fence.as_deref().into_iter().for_each(save_marks);

            engine.free_space()
        });
        if let (Ok(Ok(free)), Some(inner)) = (measured.await, store.upgrade()) {
            inner.free_bytes.store(free, Ordering::Relaxed);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Saves what the fence has witnessed. The next call tries again after a failure.
pub(super) fn save_marks(fence: &Fence) {
    if let Err(error) = fence.save() {
        tracing::warn!(%error, "failed to save other stores' write positions to the lineage file");
    }
}

/// Gives back the space of deleted data until the store ends.
pub(crate) async fn reclaim<M: StateMachine>(store: Weak<Inner<M>>, interval: Duration) {
    let state = Arc::new(parking_lot::Mutex::new(ReclaimState::default()));
    let (mut pause, mut ended) = (Duration::ZERO, tokio::time::Instant::now());
    loop {
        tokio::time::sleep(interval.min(LOW_SPACE_INTERVAL)).await;
        let Some(engine) = store.upgrade().map(|inner| inner.engine.clone()) else { return };
        let is_low = engine.shortage() > Shortage::None;
        if ended.elapsed() < if is_low { pause.min(interval) } else { pause.max(interval) } {
            continue;
        }
        let (state, began) = (Arc::clone(&state), Instant::now());
        match blocking(move || engine.reclaim(&mut state.lock())).await {
            Ok(Ok(0)) | Err(_) => {}
            Ok(Ok(ranges)) => tracing::debug!(ranges, "compacted deleted data"),
            Ok(Err(error)) => tracing::warn!(%error, "failed to reclaim disk space"),
        }
        (pause, ended) = (began.elapsed() * PAUSE_PER_WORK, tokio::time::Instant::now());
    }
}

/// Stands in for the write-back thread and RocksDB's compactions, by a simulation's clock.
pub(crate) async fn simulate<M: StateMachine>(store: Weak<Inner<M>>) {
    const LOOKS: u32 = 12;
    for look in (1..=LOOKS).cycle() {
        tokio::time::sleep(INTERVAL / LOOKS).await;
        let Some(engine) = store.upgrade().map(|inner| inner.engine.clone()) else { return };
        if look == LOOKS || simulation::chooses(Place::EarlyWriteBehind) {
            // The engine's health reports a failure.
            let _failed = blocking(move || write_back(&engine)).await;
        }
    }
}

fn write_back(engine: &Engine) -> Result<(), EngineError> {
    simulation::with_stalls(|| engine.drain())?;
    simulation::with_stalls(|| engine.build_filters());
    if simulation::chooses(Place::Compaction) {
        for family in Family::DATA {
            engine.compact_files(family, &KeyRange::all())?;
        }
    }
    Ok(())
}
