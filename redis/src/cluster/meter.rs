//! Bytes, keys and load by slot: what a store reports of the Regions that it leads, and where it
//! splits them.
//!
//! | what | from |
//! | --- | --- |
//! | keys | the exact counts that apply keeps for each slot |
//! | bytes | the indexes of RocksDB's files, scaled by their compression, and its memtables |
//! | load | the server's counters of commands by slot |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use neokv_encoding::family::Family;
use neokv_encoding::key::slot_bounds;
use neokv_encoding::region::Descriptor;
use neokv_encoding::slot::SlotRange;
use neokv_encoding::slot_stats::SlotStats;
use neokv_engine::{Compression, Direction, Engine, EngineError, KeyRange, Read, simulation};
use neokv_meta::api;
use neokv_meta::operator::Cut;
use neokv_raftstore::StateMachine;
use neokv_raftstore::Status;
use parking_lot::Mutex;

use super::load::{LoadMeter, middle};
use crate::machine::key_ranges;
use crate::server::Context;

/// A Region is measured again after as long as it had been unchanged, within these bounds. Files
/// change after its last write too, by write-behind and compaction.
const INTERVALS: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(60));

/// How often the compression is looked up.
const COMPRESSION_INTERVAL: Duration = Duration::from_secs(5);

/// What a key counts in a simulation. The sizes of files depend on RocksDB's threads.
const SIMULATED_KEY_BYTES: u64 = 64 << 10;

/// The measurements of one store. All methods may block on disk.
pub(super) struct Meter {
    context: Arc<Context>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    load: LoadMeter,
    compression: Compression,
    compression_at: Option<Instant>,
    /// By Region.
    data: BTreeMap<u64, Data>,
}

/// What a Region held when it was last measured.
#[derive(Clone, Copy)]
struct Data {
    slots: SlotRange,
    at: Instant,
    /// Its applied index, and since when that has been so.
    applied: (u64, Instant),
    file_bytes: u64,
    size: u64,
    keys: u64,
}

impl Meter {
    pub(super) fn new(context: Arc<Context>) -> Meter {
        Meter { context, state: Mutex::default() }
    }

    /// Measures the Regions that are led here: for each its bytes in files, and its usage unless
    /// that cannot be read. Also how busy the store is.
    pub(super) fn measure(
        &self,
        led: &[Status],
    ) -> (Vec<(u64, Option<api::Usage>)>, Option<api::Cpu>) {
        let mut state = self.state.lock();
        state.load.sample(&self.context.stats, led);
        let last = std::mem::take(&mut state.data);
        let measured = led.iter().map(|status| {
            let id = status.descriptor.id;
            let Ok(data) = self.data(&mut state, status, last.get(&id)) else { return (0, None) };
            state.data.insert(id, data);
            let load = state.load.of(&status.descriptor);
            (data.file_bytes, Some(api::Usage { size: data.size, keys: data.keys, load }))
        });
        (measured.collect(), state.load.cpu())
    }

    /// What a Region holds: as last measured, if that is recent enough.
    fn data(
        &self,
        state: &mut State,
        status: &Status,
        last: Option<&Data>,
    ) -> Result<Data, EngineError> {
        let (now, slots) = (Instant::now(), status.descriptor.slots);
        let index = status.applied.map_or(0, |id| id.index);
        let applied = last.map(|last| last.applied).filter(|(known, _)| *known == index);
        let applied = applied.unwrap_or((index, now));
        let is_recent = |last: &&Data| {
            let unchanged = last.at.saturating_duration_since(applied.1);
            last.slots == slots && now - last.at < unchanged.clamp(INTERVALS.0, INTERVALS.1)
        };
        if let Some(last) = last.filter(is_recent) {
            return Ok(Data { applied, ..*last });
        }
        let engine = self.context.store.engine();
        if state.compression_at.is_none_or(|at| now - at >= COMPRESSION_INTERVAL) {
            (state.compression, state.compression_at) = (engine.compression(), Some(now));
        }
        let ranges = key_ranges(slots);
        let keys = count_keys(engine, slots)?;
        let (file_bytes, size) = if simulation::is_active() {
            (0, keys.saturating_mul(SIMULATED_KEY_BYTES))
        } else {
            // The journal takes disk space, but a split would not divide it.
            let all = self.context.store.machine().ranges(&status.descriptor);
            (engine.file_bytes(&all)?, engine.data_size(&ranges, &state.compression)?)
        };
        Ok(Data { slots, at: now, applied, file_bytes, size, keys })
    }

    /// The first slot of the second half of a Region, which must have at least two.
    pub(super) fn cut(&self, region: &Descriptor, cut: Cut) -> u16 {
        let state = self.state.lock();
        let engine = self.context.store.engine();
        let size = |slots| engine.data_size(&key_ranges(slots), &state.compression).unwrap_or(0);
        let found = match cut {
            Cut::At(slot) => Some(slot),
            Cut::ByLoad => middle(region.slots, |slots| state.load.heat(slots)),
            Cut::BySize if simulation::is_active() => None,
            Cut::BySize => middle(region.slots, size),
        };
        // Young rows are in no file yet.
        let by_keys = || middle(region.slots, |slots| count_keys(engine, slots).unwrap_or(0));
        found.or_else(by_keys).unwrap_or(region.slots.start.midpoint(region.slots.end))
    }
}

/// The keys in these slots, of all namespaces.
fn count_keys(engine: &Engine, slots: SlotRange) -> Result<u64, EngineError> {
    let (start, end) = slot_bounds(slots);
    let range = KeyRange::new(start, end);
    let (mut rows, mut keys) = (engine.cursor(Family::SlotStats, range, Direction::Forward)?, 0u64);
    while let Some((_, value)) = rows.next()? {
        // A corrupt count must not make the Region look empty.
        keys = keys.saturating_add(SlotStats::decode(value).map_or(1, |stats| stats.keys));
    }
    Ok(keys)
}
