//! The stores that share a Region with a directory, read before its Regions are opened.

use std::collections::BTreeSet;

use neokv_encoding::family::Family;
use neokv_encoding::key::{self, RegionKind};
use neokv_encoding::region::Descriptor;
use neokv_engine::{Direction, Engine, EngineError, KeyRange, Read, identity};

/// Reads them. A corrupt record is left to the opening of the store, which names it.
pub(super) fn read(engine: &Engine) -> Result<BTreeSet<u64>, EngineError> {
    let mut stores = BTreeSet::new();
    let Some(own) = identity::read(engine)? else { return Ok(stores) };
    let mut records = engine.cursor(Family::Region, KeyRange::all(), Direction::Forward)?;
    while let Some((key, value)) = records.next()? {
        if matches!(key::decode_region(key), Ok((_, RegionKind::Descriptor)))
            && let Ok(descriptor) = Descriptor::decode(value)
            && descriptor.peers.iter().any(|peer| peer.store == own.store_id)
        {
            stores.extend(descriptor.peers.iter().map(|peer| peer.store));
        }
    }
    stores.remove(&own.store_id);
    Ok(stores)
}
