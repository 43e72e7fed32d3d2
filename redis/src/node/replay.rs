//! The state that the next start of a server would reach, for tools.
//!
//! Opens a directory as a server does, which finishes what a crash has interrupted, and applies
//! what the logs hold beyond the rows. The directory changes: it is a copy.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use neokv_encoding::region::Descriptor;
use neokv_engine::{Engine, EngineError, Options, identity};
use neokv_raftstore::{ApplyContext, ApplyError, Outcome, Replayed, StateMachine, StoreError};

use crate::machine::RedisMachine;
use crate::state::observers::Observers;

/// Why a log cannot be replayed.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub enum ReplayError {
    /// The directory cannot be opened, read or written.
    Engine(#[from] EngineError),
    /// The records of the Regions cannot be read.
    Store(#[from] StoreError),
}

impl ReplayError {
    /// Whether bytes on the disk are wrong, and not the access to them.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            ReplayError::Engine(error) | ReplayError::Store(StoreError::Engine(error)) => {
                matches!(error, EngineError::Corruption { .. })
            }
            ReplayError::Store(error) => {
                matches!(error, StoreError::Record { .. } | StoreError::Missing { .. })
            }
        }
    }
}

/// Applies the logs in `dir` with the machine of the server that wrote them, and closes the store
/// again.
///
/// # Errors
/// See [`ReplayError`]. What a single Region lacks is in its [`Replayed`].
pub fn replay<M: StateMachine + Default>(dir: &Path) -> Result<Vec<Replayed>, ReplayError> {
    let engine = Engine::open(dir, &Options { statistics: false, ..Options::default() })?;
    Observers::of(&engine)?;
    // The copy must show the orphans of its original, whenever a compaction runs before it closes.
    std::mem::forget(engine.hold_orphans());
    // A directory that no server has begun to use has no Regions either.
    let store = identity::read(&engine)?.map_or(0, |identity| identity.store_id);
    // What an entry may do is in the entry; the machine's own bounds are for new ones.
    let replayed = neokv_raftstore::replay(&engine, &Arc::new(M::default()), store)?;
    engine.drain()?;
    Ok(replayed)
}

/// Applies the commands of one entry to a tool's own engine, as a Region of this shape does, and
/// advances its clock. Returns whether each command succeeded, as far as they were carried out.
///
/// # Errors
/// The commands cannot be understood, or the engine fails.
pub fn apply(
    engine: &Engine,
    region: Descriptor,
    clock: &mut u64,
    commands: &Bytes,
) -> Result<Vec<bool>, ApplyError> {
    let mut cx = ApplyContext::new(engine.batch(), Arc::new(region), *clock);
    let outcomes = RedisMachine::default().apply(&mut cx, commands)?;
    engine.write_behind(vec![cx.batch])?;
    *clock = cx.clock;
    Ok(outcomes.iter().map(|it| matches!(it, Outcome::Reply(reply) if !reply.is_error())).collect())
}
