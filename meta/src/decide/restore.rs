//! A backup is restored into a new cluster, which serves no keys until that has finished.
//!
//! ```text
//!   none ──▶ started ──────────────────▶ loading ──────────▶ none
//!            stores refuse clients;      rows arrive; only
//!            is the cluster empty?       this backup may go on
//! ```

use neokv_encoding::meta::Name;
use neokv_encoding::meta::proto::{self, record::Kind};

use super::Refusal;
use crate::records::{Draft, Records};

/// Longest id of a backup, in bytes.
const LONGEST_ID: usize = 64;

/// Appended to the id of a loading restore for each further phase. Stores compare the whole id, so
/// they refuse the late requests of an earlier phase.
pub const NEXT_PHASE: char = '+';

/// The restore that has started and not finished.
pub fn current(records: &Records) -> Option<&proto::Restore> {
    records.cluster()?.restore.as_ref()
}

/// Starts a restore, or moves it on to loading. Repeating a step changes nothing.
///
/// # Errors
///
/// The id is invalid, or rows of another backup may have been loaded.
pub fn advance(draft: &mut Draft<'_>, asked: &proto::Restore) -> Result<(), Refusal> {
    let (records, backup) = (draft.records(), &asked.backup);
    if !(1..=LONGEST_ID).contains(&backup.len()) || backup.chars().any(char::is_control) {
        return Err(format!("a backup id must be 1 to {LONGEST_ID} printable bytes"));
    }
    let last_phase = backup.strip_suffix(NEXT_PHASE).filter(|_| asked.is_loading);
    match current(records) {
        Some(known) if known.is_loading && last_phase == Some(known.backup.as_str()) => {
            set(draft, Some(asked.clone()))
        }
        Some(known) if known.backup == *backup && known.is_loading => Ok(()),
        Some(known) if known.backup != *backup && (known.is_loading || asked.is_loading) => {
            Err(another(known))
        }
        None if asked.is_loading => Err(format!("no restore of backup {backup} has started")),
        _ => set(draft, Some(asked.clone())),
    }
}

/// Ends a restore that has loaded all rows, or gives up one that has loaded none. If there is no
/// restore, nothing changes.
///
/// # Errors
///
/// The restore is not in the state that `ended` names: another run has got further meanwhile.
pub fn end(draft: &mut Draft<'_>, ended: &proto::Restore) -> Result<(), Refusal> {
    match current(draft.records()) {
        Some(known) if known != ended => Err(another(known)),
        _ => set(draft, None),
    }
}

fn set(draft: &mut Draft<'_>, restore: Option<proto::Restore>) -> Result<(), Refusal> {
    let cluster = draft.records().cluster().ok_or("the cluster is not bootstrapped yet")?;
    draft.put(Name::Cluster, Kind::Cluster(proto::Cluster { restore, ..cluster.clone() }));
    Ok(())
}

fn another(known: &proto::Restore) -> Refusal {
    let backup = &known.backup;
    format!("backup {backup} is being restored; finish that restore, or start a new cluster")
}
