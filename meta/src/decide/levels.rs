//! The format level of a cluster is raised ([`neokv_encoding::level`]).
//!
//! ```text
//!   raise      every server supports the level     it becomes the target
//!   stores     hear the target, write it to their directories, and report that
//!   activate   every store's directory has it      leaders may use it
//! ```
//!
//! Between the two steps no entry has the new level, and after them no directory opens with a
//! release that could not apply one.
//!
//! An operator asks for a raise, except for the one to [`level::FLOOR`]. Below that no store
//! serves, so the leader starts it as soon as it can.

use neokv_encoding::level;
use neokv_encoding::meta::Name;
use neokv_encoding::meta::proto::{self, record::Kind};

use super::Refusal;
use crate::records::{Draft, Records};

/// The active level.
pub fn active(records: &Records) -> u32 {
    level::of_field(records.cluster().map_or(0, |cluster| cluster.level))
}

/// The level that directories must have.
pub fn target(records: &Records) -> u32 {
    level::of_field(records.cluster().map_or(0, |cluster| cluster.target_level))
        .max(active(records))
}

/// Makes a level the target. `obstacles` names the servers that are not known to support it.
///
/// # Errors
///
/// There are obstacles, or the level is below the present target or beyond this release.
pub fn raise(draft: &mut Draft<'_>, to: u32, obstacles: &[String]) -> Result<(), Refusal> {
    let cluster = draft.records().cluster().ok_or("the cluster is not bootstrapped yet")?;
    let now = target(draft.records());
    if to < now {
        return Err(format!("the format level is {now}, and cannot be lowered"));
    } else if to > level::MAX {
        return Err(format!("the meta servers support format levels up to {}", level::MAX));
    } else if to == now {
        return Ok(());
    } else if !obstacles.is_empty() {
        return Err(format!(
            "not every server is ready for format level {to}: {}",
            obstacles.join("; ")
        ));
    }
    draft.put(Name::Cluster, Kind::Cluster(proto::Cluster { target_level: to, ..cluster.clone() }));
    Ok(())
}

/// Like [`raise`], to [`level::FLOOR`]. A cluster from before [`level::AUTOMATIC_SPLIT_SIZE`]
/// without a split size keeps `split_size`, which it has had so far: the automatic size would merge
/// its Regions, and an upgrade should move no data.
///
/// # Errors
///
/// There are obstacles.
pub(crate) fn raise_to_floor(
    draft: &mut Draft<'_>,
    obstacles: &[String],
    split_size: u64,
) -> Result<(), Refusal> {
    let before = target(draft.records());
    if before >= level::FLOOR {
        return Ok(());
    }
    raise(draft, level::FLOOR, obstacles)?;
    if before < level::AUTOMATIC_SPLIT_SIZE
        && let Some(Kind::Cluster(cluster)) = draft.outcome(Name::Cluster)
        && cluster.split_size == 0
    {
        draft.put(Name::Cluster, Kind::Cluster(proto::Cluster { split_size, ..cluster.clone() }));
    }
    Ok(())
}

/// Refuses a change that an earlier level could not record. Stores can still be added, repaired and
/// removed, because the raise may wait for that.
///
/// # Errors
///
/// The cluster is below [`level::FLOOR`].
pub(crate) fn check_floor(records: &Records) -> Result<(), Refusal> {
    let now = active(records);
    if records.cluster().is_some() && now < level::FLOOR {
        return Err(format!(
            "the cluster is at format level {now}, and must reach level {} first; neoctl doctor \
             says what it waits for",
            level::FLOOR
        ));
    }
    Ok(())
}

/// Activates the target if every store's directory has it, by `level_of`. Returns whether it did.
pub fn activate(draft: &mut Draft<'_>, level_of: impl Fn(u64) -> u32) -> bool {
    let records = draft.records();
    let (level, mut present) = (target(records), records.stores().filter(|(_, store)| !store.left));
    let is_due = level > active(records) && present.all(|(id, _)| level_of(id) >= level);
    if let Some(cluster) = records.cluster().filter(|_| is_due) {
        draft.put(Name::Cluster, Kind::Cluster(proto::Cluster { level, ..cluster.clone() }));
    }
    is_due
}
