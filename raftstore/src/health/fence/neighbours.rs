//! The stores that share a Region with a directory, read before its Regions are opened.

use std::collections::BTreeSet;

use neokv_encoding::family::Family;
use neokv_encoding::key::{self, RegionKind};
use neokv_encoding::region::{Descriptor, Replica};
use neokv_engine::{Direction, Engine, EngineError, KeyRange, Read};

/// Reads them. A corrupt record is left to the opening of the store, which names it.
pub(super) fn read(engine: &Engine) -> Result<BTreeSet<u64>, EngineError> {
    let mut stores = BTreeSet::new();
    let mut records = engine.cursor(Family::Region, KeyRange::all(), Direction::Forward)?;
    while let Some((key, value)) = records.next()? {
        if let Ok((region, RegionKind::Descriptor)) = key::decode_region(key)
            && let Ok(descriptor) = Descriptor::decode(value)
            && let Some(own) =
                engine.get(Family::Region, &key::region(region, RegionKind::Replica))?
            && let Ok(own) = Replica::decode(&own)
            && descriptor.peers.iter().any(|peer| peer.id == own.peer)
        {
            let others = descriptor.peers.iter().filter(|peer| peer.id != own.peer);
            stores.extend(others.map(|peer| peer.store));
        }
    }
    Ok(stores)
}
