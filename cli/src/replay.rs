//! `--replay`: the state that the next start of the server would reach, in a copy of the directory.
//!
//! ```text
//!  directory ──copied──► copy ──opened as by a server, logs applied──► copy ──► answers
//!      only read                  neokv_redis::node::replay              removed at the end
//! ```

use std::path::Path;

use neokv_inspect::{Source, StoreCopy};
use neokv_meta::machine::MetaMachine;
use neokv_redis::machine::RedisMachine;
use neokv_redis::node::replay::replay;

use crate::error::CliError;

/// Makes the copy and opens it. Also returns how many entries were applied.
///
/// # Errors
/// There is no store, a server runs on it, or it cannot be copied, opened or written.
pub fn open(dir: &Path, now_ms: u64) -> Result<(Source, u64), CliError> {
    let copy = StoreCopy::of(dir)?;
    let is_meta_server = Source::open(copy.path(), now_ms).is_ok_and(|it| it.is_meta_server());
    let replayed = match is_meta_server {
        true => replay::<MetaMachine>(copy.path()),
        false => replay::<RedisMachine>(copy.path()),
    };
    let replayed = replayed.map_err(|source| CliError::Replay { dir: dir.into(), source })?;
    let mut source = Source::of_copy(copy, now_ms)?;
    for region in &replayed {
        let (id, failed) = (region.region, region.failed.as_ref());
        source
            .problems
            .extend(failed.map(|why| format!("log replay of Region {id} stopped early: {why}")));
    }
    Ok((source, replayed.iter().map(|region| region.entries).sum()))
}
