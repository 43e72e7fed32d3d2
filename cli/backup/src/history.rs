//! Keeping the backups of diverged copies of one server apart.
//!
//! A data directory that is put back, or a clone, has the id of its original. So files are named by
//! a *history*, which begins as a part of that id. A server that does not continue what a location
//! holds of its history has *forked*. It gets a new history in its catalog, and the location treats
//! it as another server from then on. Nobody needs to know which of two copies is the original.
//!
//! A standalone server that can tell that its directory is a copy takes a new history by itself.
//! The checks here are for clusters, and for snapshots that look like their original.

use neokv_encoding::catalog::Catalog;

use crate::archive::{Archive, Base};
use crate::error::BackupError;
use crate::feed::{Answered, Feed};
use crate::location::Location;
use crate::segment::Journal;
use crate::target::Target;
use crate::{catalog, origin};

/// The history of the cluster or server with this id and catalog.
pub(crate) fn of(source: u64, catalog: &Catalog) -> u32 {
    catalog.history().unwrap_or_else(|| catalog::first_history(source))
}

/// Whether the source at the origin `own` must count as a clone. A cluster does if it has none of
/// the stores of its newest backup. Any source does for lack of proof: all bases of its history are
/// from elsewhere, and none is of the `generation` in which its records can be compared.
pub(crate) fn is_stranger(
    own: &str,
    archive: &Archive,
    history: u32,
    generation: Option<u8>,
) -> bool {
    let newest = archive.newest.get(&history);
    if newest.is_some_and(|newest| origin::are_separate_clusters(own, &newest.origin)) {
        return true;
    }
    let mut bases = archive.bases.iter().filter(|base| base.id.history == history).peekable();
    let may_be_ours = |base: &Base| {
        Some(base.journal.generation) == generation || origin::may_be_same(own, &base.origin)
    };
    bases.peek().is_some() && !bases.any(may_be_ours)
}

/// Whether the newest backup of a history was taken elsewhere, and the source with this catalog has
/// not heard of it. Without a journal, nothing else shows that it is of another copy.
pub(crate) fn has_missed_backup(
    own: &str,
    archive: &Archive,
    history: u32,
    catalog: &Catalog,
) -> bool {
    archive.newest.get(&history).is_some_and(|newest| {
        let is_base = archive.bases.iter().any(|base| base.id == newest.id);
        let is_unknown = newest.noted_ms.is_some_and(|ms| ms > catalog.last_backup_ms);
        !is_base && is_unknown && !origin::may_be_same(own, &newest.origin)
    })
}

/// What the operator is told at the first backup of a history that a source has brought along.
pub(crate) fn news(archive: &Archive, source: u64, history: u32) -> Option<String> {
    let other = archive.newest.values().find(|newest| newest.source == source)?;
    (!archive.newest.contains_key(&history)).then(|| {
        format!(
            "backup {} is of another copy of this data, or from before a move; this one begins \
             history {history:08x}, and a restore now needs --backup",
            other.id
        )
    })
}

/// Whether a server's journal contradicts the newest files of its history.
///
/// `archive` must have been read before the server named this journal as its current one.
pub(crate) fn has_forked(
    feed: &mut Feed<'_>,
    (location, archive): (&Location, &Archive),
    journal: Journal,
) -> Answered<bool> {
    let base = archive.bases.iter().rfind(|base| base.journal == journal);
    let newest = archive.newest.get(&journal.history);
    // A later backup shows that this generation has ended, and yet the server is still in it.
    if base.zip(newest).is_some_and(|(base, newest)| base.id != newest.id) {
        return Ok(Ok(true));
    }
    let last = archive.segments.iter().filter(|it| it.journal == journal).max_by_key(|it| it.end);
    let last = last.map(|name| name.checkpoint(location)).transpose()?;
    let tip = archive.tip(journal).map(|tip| &tip.end);
    for end in [tip, last.as_ref(), base.map(|base| &base.checkpoint)].into_iter().flatten() {
        match feed.disowns(end)? {
            Ok(false) => {}
            other => return Ok(other),
        }
    }
    Ok(Ok(false))
}

/// The history that a server takes after a fork.
pub(crate) struct Fork {
    pub(crate) history: u32,
    /// What the operator is told.
    pub(crate) message: String,
    /// Whether the server has stored it.
    pub(crate) recorded: Result<(), BackupError>,
}

/// Gives the cluster or server with the id `source` a new history in place of `old`.
pub(crate) fn begin(target: &dyn Target, source: u64, old: u32) -> Fork {
    let history = fastrand::u32(1..);
    let message = format!(
        "{} does not continue history {old:08x} in this location: a copy of its data was put \
         back, or a clone uses the location too; it begins history {history:08x}, and a restore \
         now needs --backup",
        target.place()
    );
    Fork { history, message, recorded: target.record_history(source, history) }
}
