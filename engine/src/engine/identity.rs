//! Whose directory this is.
//!
//! Two records answer that. They are checked in this order, so that a wrong directory is refused
//! before anything in it changes:
//!
//! 1. **The file `NEOKV`** beside RocksDB's files. It is read before RocksDB is asked, and whoever
//!    writes to the store holds a lock on it. A directory with other content and without this file
//!    is not ours.
//! 2. **The identity record** in family `default`: cluster id, store id, format version. It is
//!    written once, when the store joins its cluster, and compared at every start: a disk that was
//!    moved to another machine, or a copied directory, must not pass for another store.

use std::path::Path;

use neokv_encoding::family::Family;
use neokv_encoding::identity::Identity;
use neokv_encoding::key::IDENTITY;
use neokv_encoding::level;
use neokv_encoding::synced::Tag;

use crate::base::error::{EngineError, Result};
use crate::disk::marker;
use crate::engine::{Durability, Engine};
use crate::recovery::synced::SyncedSequence;

/// The identity that the store was given, or `None` before it joined a cluster.
///
/// # Errors
/// The record is damaged, or of another format version.
pub fn read(engine: &Engine) -> Result<Option<Identity>> {
    let record = engine.get(Family::Default, IDENTITY)?;
    record.map(|bytes| marker::decode_identity(engine.dir(), &bytes)).transpose()
}

/// Gives a new store its identity, or checks that an existing one has it. Returns whether the store
/// is new.
///
/// # Errors
/// The directory belongs to another store or cluster, or has another format version.
pub fn establish(engine: &Engine, cluster_id: u64, store_id: u64) -> Result<bool> {
    match read(engine)? {
        Some(found) if (found.cluster_id, found.store_id) == (cluster_id, store_id) => Ok(false),
        Some(found) => Err(EngineError::ForeignStore {
            found_cluster: found.cluster_id,
            found_store: found.store_id,
            cluster: cluster_id,
            store: store_id,
        }),
        None => {
            write(
                engine,
                &Identity { format_version: format_level(engine), cluster_id, store_id },
            )?;
            Ok(true)
        }
    }
}

fn write(engine: &Engine, identity: &Identity) -> Result<()> {
    let mut batch = engine.log_batch();
    batch.put(Family::Default, IDENTITY, identity.encode());
    engine.write_log(batch, Durability::Synced)
}

/// The format level of the store in a directory, if it has one that this release supports. Changes
/// nothing there.
pub fn stored_format_level(dir: &Path) -> Option<u32> {
    marker::read_with_level(dir).ok().map(|(_, level)| level)
}

/// The format level of a directory that this process owns. Does not read the disk.
pub fn format_level(engine: &Engine) -> u32 {
    engine.0.lock.as_ref().map_or(level::BASE, marker::DirLock::level)
}

/// Durably raises the directory to a format level, unless it has that or a higher one. Releases
/// that do not support the level refuse the directory from then on.
///
/// # Errors
/// This release does not support the level, the engine is read-only, or a write failed.
pub fn raise_format_level(engine: &Engine, to: u32) -> Result<()> {
    let invalid = |detail| EngineError::Invalid { detail };
    let lock = engine.0.lock.as_ref();
    let lock = lock.ok_or_else(|| invalid("the store is open read-only".into()))?;
    if to > level::MAX {
        return Err(invalid(format!(
            "format level {to} is not supported; this release supports up to level {}",
            level::MAX
        )));
    }
    // The marker comes first, because it is what an earlier release reads before it changes
    // anything. After a crash in between, the next call completes the record.
    if lock.level() < to {
        lock.set_level(to).map_err(|error| EngineError::from_io(engine.dir(), error))?;
    }
    match read(engine)? {
        Some(found) if found.format_version < lock.level() => {
            write(engine, &Identity { format_version: lock.level(), ..found })
        }
        _ => Ok(()),
    }
}

/// Sixteen random bytes that the directory got when it became a store, and keeps. They tell it from
/// all others before it has an identity. `None` for tools, which do not own the directory.
pub fn directory_tag(engine: &Engine) -> Option<Tag> {
    engine.0.lock.as_ref().map(|lock| lock.tag)
}

/// How far the directory's writes are durable. It tells the directory from an earlier copy of it.
pub fn synced_sequence(engine: &Engine) -> SyncedSequence {
    engine.0.notes.as_ref().map(|notes| notes.sequence.clone()).unwrap_or_default()
}
