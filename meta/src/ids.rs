//! Ids of Regions and peers, each given out once, ever.
//!
//! ```text
//!   record ids   next 1000 ──edit──▶ next 2000         one log entry for a batch
//!   in memory    1000, 1001, 1002 …  given out
//!   after a failover the new leader begins at 2000: what was left of the batch is never used
//! ```
//!
//! A peer id that is used twice would let a removed replica vote again, so ids are not spared. They
//! also grow, because a store refuses a peer whose id is below that of its tombstone. So a batch is
//! dropped once a later one has been taken.
//! Stores get their ids from [`allocate_id`](crate::decide::stores::allocate_id).

use std::ops::Range;

use neokv_encoding::meta::Name;
use neokv_encoding::meta::proto::{self, record::Kind};
use tokio::sync::Mutex;

use crate::registry::{MetaError, Registry};

/// Ids that one log entry takes.
const BATCH: u64 = 1000;

/// Gives out ids. Several may exist, on the same server or others: their ids differ.
#[derive(Debug)]
pub struct Ids {
    registry: Registry,
    /// Taken by a log entry, and not given out yet.
    left: Mutex<Range<u64>>,
}

impl Ids {
    /// None is taken yet.
    pub fn new(registry: Registry) -> Ids {
        Ids { registry, left: Mutex::new(0..0) }
    }

    /// So many ids that nobody else has or will have, one after the other.
    ///
    /// # Errors
    ///
    /// [`MetaError`]. After any of them a retry is safe: ids that may have been taken are lost.
    pub async fn take(&self, count: u64) -> Result<Range<u64>, MetaError> {
        let mut left = self.left.lock().await;
        let is_newest = left.end >= self.registry.unconfirmed().next_id();
        if left.end - left.start < count || (count > 0 && !is_newest) {
            let batch = BATCH.max(count);
            let (taken, _) = self
                .registry
                .edit(|draft| {
                    let start = draft.records().next_id();
                    let end = start.checked_add(batch).ok_or("the id space is exhausted")?;
                    draft.put(Name::Ids, Kind::Ids(proto::Ids { next: end }));
                    Ok(start..end)
                })
                .await?;
            *left = taken;
        }
        let given = left.start..left.start + count;
        left.start = given.end;
        Ok(given)
    }
}
