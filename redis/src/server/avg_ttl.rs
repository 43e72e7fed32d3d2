//! The `avg_ttl` of INFO. As in Redis, it is the mean of a sample.

use std::collections::BTreeMap;
use std::time::Duration;

use neokv_encoding::family::Family;
use neokv_encoding::field_expiry::Cause;
use neokv_encoding::key::ExpireKey;
use neokv_encoding::slot::SlotRange;
use neokv_engine::{Direction, Engine, EngineError, KeyRange, Read};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::process::clock;

/// The rows of the expiry index in a full sample.
const SAMPLE_ROWS: usize = 1024;

/// How long a full sample is used again. Many clients send INFO when they connect.
const REUSED_FOR: Duration = Duration::from_secs(1);

/// Mean TTLs in milliseconds, by stored namespace.
type Means = BTreeMap<u32, u64>;

/// The last full sample.
#[derive(Default)]
pub(crate) struct AvgTtls(Mutex<Option<(Instant, Means)>>);

impl AvgTtls {
    /// The current means. It may read the disk.
    pub(super) fn get(&self, engine: &Engine) -> Result<Means, EngineError> {
        if let Some((at, means)) = &*self.0.lock()
            && at.elapsed() < REUSED_FOR
        {
            return Ok(means.clone());
        }
        let now_ms = clock::now_us() / 1000;
        let range = KeyRange::of_slots(SlotRange::ALL);
        let mut rows = engine.cursor(Family::Expire, range, Direction::Forward)?;
        let mut ttls = BTreeMap::<u32, Vec<u128>>::new();
        let mut read = 0;
        while read < SAMPLE_ROWS
            && let Some((row, cause)) = rows.next()?
        {
            read += 1;
            // The time of any other row may be that of a field.
            if let Ok(ExpireKey { expire_ms, namespace, .. }) = ExpireKey::decode(row)
                && Cause::decode(cause) == Ok(Cause::Key)
                && expire_ms > now_ms
            {
                ttls.entry(namespace).or_default().push((expire_ms - now_ms).into());
            }
        }
        let mean = |ttls: &[u128]| u64::try_from(ttls.iter().sum::<u128>() / ttls.len() as u128);
        let means = ttls.iter().map(|(stored, ttls)| (*stored, mean(ttls).unwrap_or(0)));
        let means = Means::from_iter(means);
        if read == SAMPLE_ROWS {
            *self.0.lock() = Some((Instant::now(), means.clone()));
        }
        Ok(means)
    }
}
