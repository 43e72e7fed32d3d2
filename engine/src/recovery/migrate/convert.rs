//! The records of format 1, rewritten as those of format 2.

use std::collections::BTreeMap;

use neokv_encoding::family::Family;
use neokv_encoding::format1::{self, CHUNK_VERSION, LOG_PROGRESS, MIGRATED_VERSION};
use neokv_encoding::identity::Identity;
use neokv_encoding::key::{self, IDENTITY, RegionKind, UserKey};
use neokv_encoding::metadata::{Header, KeyRecord, KeyType};
use neokv_encoding::region::{Applied, Descriptor, Replica, ReplicaState};
use neokv_encoding::slot_stats::SlotStats;
use neokv_encoding::{DecodeError, chunk};

use super::pass::Pass;
use crate::base::error::{EngineError, Result};

/// The records of one Region, as format 2 has them.
struct Region {
    replica: Replica,
    descriptor: Descriptor,
    applied: Applied,
}

/// Converts what is not converted yet.
pub(super) fn all(pass: &mut Pass<'_>) -> Result<()> {
    let Some(identity) = pass.get(Family::Default, IDENTITY)? else {
        // The identity was the first write of a first start.
        if pass.is_empty(Family::Region)? {
            return Ok(());
        }
        return Err(corrupt("the store has Regions but no identity record".into()));
    };
    let identity = Identity::decode(&identity).map_err(undecodable("store identity"))?;
    match identity.format_version {
        format1::VERSION => {}
        MIGRATED_VERSION => return Ok(()),
        other => {
            return Err(corrupt(format!(
                "the marker file says format 1, but the identity record says format {other}"
            )));
        }
    }
    let regions = read_regions(pass, identity.store_id)?;
    let unapplied_entries = convert_log(pass, &regions)?;
    let (keys, long_strings) = convert_keys(pass)?;
    // The three records take the keys of the three old ones, so they go into one batch.
    for (id, Region { replica, descriptor, applied }) in &regions {
        pass.put(Family::Region, &key::region(*id, RegionKind::Replica), &replica.encode())?;
        pass.put(Family::Region, &key::region(*id, RegionKind::Descriptor), &descriptor.encode())?;
        pass.put(Family::Region, &key::region(*id, RegionKind::Applied), &applied.encode())?;
    }
    let identity = Identity { format_version: MIGRATED_VERSION, ..identity };
    pass.put(Family::Default, IDENTITY, &identity.encode())?;
    pass.delete(Family::Default, LOG_PROGRESS)?;
    pass.commit()?;
    if !pass.is_dry_run() {
        tracing::info!(keys, long_strings, unapplied_entries, "converted format 1 records");
    }
    Ok(())
}

fn read_regions(pass: &mut Pass<'_>, store: u64) -> Result<BTreeMap<u64, Region>> {
    let (mut descriptors, mut states) = (BTreeMap::new(), BTreeMap::new());
    pass.scan(Family::Region, &[], |_, key, value| {
        match format1::decode_region_key(key).map_err(undecodable("column family region"))? {
            (id, format1::RegionKind::Descriptor) => {
                let descriptor = Descriptor::decode(value);
                descriptors.insert(id, descriptor.map_err(undecodable("Region descriptor"))?);
            }
            (id, format1::RegionKind::Applied) => {
                states.insert(id, Applied::decode(value).map_err(undecodable("applied state"))?);
            }
            // The keys are counted again, per slot.
            (_, format1::RegionKind::KeyCount) => {}
        }
        Ok(())
    })?;
    let missing = |id, what| corrupt(format!("Region {id} has no {what}"));
    let mut regions = BTreeMap::new();
    for (id, descriptor) in descriptors {
        let applied = states.remove(&id).ok_or_else(|| missing(id, "applied state"))?;
        let peer = descriptor.peers.iter().find(|peer| peer.store == store);
        let peer = peer.ok_or_else(|| missing(id, "peer on this store"))?.id;
        let replica = Replica { peer, state: ReplicaState::Member, epoch: descriptor.epoch };
        regions.insert(id, Region { replica, descriptor, applied });
    }
    match states.into_keys().next() {
        Some(id) => Err(missing(id, "descriptor")),
        None => Ok(regions),
    }
}

/// Converts the entries after the recorded one, and returns how many of them are not applied. The
/// bytes of an entry do not tell its format, so every batch records how far it goes.
fn convert_log(pass: &mut Pass<'_>, regions: &BTreeMap<u64, Region>) -> Result<u64> {
    let done = pass.get(Family::Default, LOG_PROGRESS)?.unwrap_or_default();
    let mut unapplied = 0;
    pass.scan(Family::RaftLog, &done, |pass, key, value| {
        if key == done {
            return Ok(());
        }
        let (id, index) = key::decode_raft_log(key).map_err(undecodable("Raft log key"))?;
        let failed = |why: String| corrupt(format!("log entry {index} of Region {id}: {why}"));
        let region = regions.get(&id).ok_or_else(|| failed("no such Region".into()))?;
        let is_applied = region.applied.log_id.is_some_and(|applied| index <= applied.index);
        unapplied += u64::from(!is_applied);
        // No Region of format 1 ever changed its epoch.
        let entry = format1::convert_entry(value, region.descriptor.epoch, is_applied);
        let entry = entry.map_err(|error| failed(error.to_string()))?;
        pass.put(Family::RaftLog, key, &entry.encode())?;
        pass.put(Family::Default, LOG_PROGRESS, key)?;
        pass.commit_if_full()
    })?;
    Ok(unapplied)
}

/// Writes the key counts and moves long strings into chunks. Returns how many keys and long strings
/// there were.
fn convert_keys(pass: &mut Pass<'_>) -> Result<(u64, u64)> {
    let (mut keys, mut long_strings) = (0, 0);
    // The keys of a slot and namespace are adjacent.
    let mut counted: Option<([u8; 6], SlotStats)> = None;
    let put_count = |pass: &mut Pass<'_>, counted: Option<([u8; 6], SlotStats)>| match counted {
        Some((row, stats)) => pass.put(Family::SlotStats, &row, &stats.encode()),
        None => Ok(()),
    };
    pass.scan(Family::Metadata, &[], |pass, key, value| {
        let (slot, namespace) = key::decode_metadata_prefix(key).map_err(undecodable("key"))?;
        let row = key::slot_stats(slot, namespace);
        put_count(pass, counted.take_if(|(current, _)| *current != row))?;
        counted.get_or_insert((row, SlotStats::default())).1.keys += 1;
        keys += 1;
        // A value that cannot be decoded stays: it fails its own key, as before, and no other.
        if let Ok(KeyRecord::Inline { expire_ms, value: string, .. }) = KeyRecord::decode(value)
            && string.len() as u64 > chunk::LONGEST_WHOLE
        {
            move_into_chunks(pass, key, string, expire_ms)?;
            long_strings += 1;
        }
        pass.commit_if_full()
    })?;
    put_count(pass, counted)?;
    Ok((keys, long_strings))
}

/// The record is replaced last: until then it has the whole string, and a restart writes the same
/// chunks again.
fn move_into_chunks(pass: &mut Pass<'_>, key: &[u8], string: &[u8], expire_ms: u64) -> Result<()> {
    let user = UserKey::decode_metadata(key).map_err(undecodable("key"))?;
    let size = string.len() as u64;
    let mut rest = string;
    for piece in chunk::pieces(0..size) {
        let Some((part, after)) = rest.split_at_checked(piece.len) else { break };
        rest = after;
        pass.put(Family::Subkey, &user.subkey(CHUNK_VERSION, &chunk::subkey(piece.number)), part)?;
        pass.commit_if_full()?;
    }
    let empty = Header::new(KeyType::String, CHUNK_VERSION);
    let record = empty.with_expiry(expire_ms).with_size(size);
    pass.put(Family::Metadata, key, &record.encode())
}

fn corrupt(detail: String) -> EngineError {
    EngineError::Corruption { file: None, detail }
}

fn undecodable(what: &'static str) -> impl Fn(DecodeError) -> EngineError {
    move |error| EngineError::from_decode(what, error)
}
