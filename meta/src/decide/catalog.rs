//! The catalog: entries that stores change for their clients, by compare-and-set. The meta servers
//! do not interpret them.

use std::collections::BTreeSet;

use neokv_encoding::audit::Record;
use neokv_encoding::catalog::{Catalog, LEVEL, RECORD, REMOVAL_MARGIN_MS};
use neokv_encoding::journal::Id;
use neokv_encoding::level;
use neokv_encoding::meta::Name;
use neokv_encoding::meta::proto::{self, record::Kind};

use super::{Refusal, levels};
use crate::records::{Draft, Records};

/// The catalog of a cluster, with the oracle's high-water mark for backups.
///
/// # Errors
///
/// These are the servers of another cluster, or the record is corrupt.
pub(crate) fn read(records: &Records, cluster: u64) -> Result<Catalog, Refusal> {
    check_cluster(records, cluster)?;
    let mut catalog = records.catalog().map_err(|error| error.to_string())?;
    catalog.oracle_ms = records.time_until_ms();
    Ok(catalog)
}

/// Refuses a caller from another cluster.
pub(crate) fn check_cluster(records: &Records, cluster: u64) -> Result<(), Refusal> {
    if records.cluster().is_none_or(|known| known.id != cluster) {
        return Err("these meta servers belong to another cluster".into());
    }
    Ok(())
}

/// Replaces the catalog with `new`, if it still has the version of `new`. Returns what was stored;
/// `None` if another change came first.
///
/// # Errors
///
/// Those of [`read`], the cluster's level is too low, or `new` is too large.
pub(crate) fn replace(
    draft: &mut Draft<'_>,
    cluster: u64,
    mut new: Catalog,
    now_ms: u64,
) -> Result<Option<Catalog>, Refusal> {
    let records = draft.records();
    let old = read(records, cluster)?;
    levels::check_floor(records)?;
    if new.version != old.version {
        return Ok(None);
    }
    // A store may not have heard yet that a namespace was removed. Its users must not come back
    // when the id is used again.
    let known: BTreeSet<u32> = records.namespaces().map(|(id, _)| id).collect();
    new.retain_namespaces(|id| id == 0 || known.contains(&id));
    new.namespaces().for_each(|id| draft.expect(Name::Namespace(id)));
    new.check_size(&old)?;
    new.pin_feed_starts(draft.records().namespaces().map(|(id, _)| id));
    // Only a restore brings a later mark.
    if new.oracle_ms > old.oracle_ms {
        draft.put(Name::Time, Kind::Time(proto::Time { until_ms: new.oracle_ms }));
    }
    // With the time in it, no version is used twice even after a rebuild from an old copy.
    new.version = old.version.saturating_add(1).max(now_ms);
    draft.put(RECORD, new.to_record());
    Ok(Some(new))
}

/// Adds an audit record to what a draft changes, if the cluster's format level allows that.
pub(crate) fn audit(draft: &mut Draft<'_>, record: Record) {
    // A rebuild brings the cluster and its catalog in this same draft.
    let Some(Kind::Cluster(cluster)) = draft.outcome(Name::Cluster) else { return };
    if level::of_field(cluster.level) < LEVEL {
        return;
    }
    match Catalog::from_record(draft.outcome(RECORD)) {
        Ok(mut catalog) => {
            catalog.version = catalog.version.saturating_add(1).max(record.time_ms);
            catalog.pin_feed_starts(draft.records().namespaces().map(|(id, _)| id));
            catalog.audit(record);
            draft.put(RECORD, catalog.to_record());
        }
        // A corrupt catalog must not stop a recovery.
        Err(error) => tracing::error!(%error, "failed to add to the audit trail"),
    }
}

/// Removes the entries of a namespace.
///
/// # Errors
///
/// The record is corrupt.
pub(super) fn remove_namespace(draft: &mut Draft<'_>, id: u32) -> Result<(), Refusal> {
    let mut catalog = draft.records().catalog().map_err(|error| error.to_string())?;
    draft.expect(RECORD);
    // Namespace 0 exists without a record too.
    if id != 0 && catalog.namespaces().any(|it| it == id) {
        catalog.retain_namespaces(|it| it != id);
        catalog.version = catalog.version.saturating_add(1);
        draft.put(RECORD, catalog.to_record());
    }
    Ok(())
}

/// Hides the changes of a removed namespace from the next tenant with its id.
///
/// The meta servers do not know the journal, so they go by time. `neoctl namespace put` replaces
/// that by the exact cursor.
///
/// # Errors
///
/// The record is corrupt.
pub(crate) fn close_feed(draft: &mut Draft<'_>, id: u32, now_ms: u64) -> Result<(), Refusal> {
    if id == 0 {
        return Ok(());
    }
    let mut catalog = Catalog::from_record(draft.outcome(RECORD)).map_err(|it| it.to_string())?;
    catalog.set_feed_start(id, Id::before_ms(now_ms.saturating_add(REMOVAL_MARGIN_MS)));
    catalog.version = catalog.version.saturating_add(1);
    draft.put(RECORD, catalog.to_record());
    Ok(())
}

/// Makes up for [`close_feed`] when an id is used again that release 0.1.4 may have removed. That
/// release left only an audit record.
///
/// # Errors
///
/// Those of [`close_feed`].
pub(crate) fn close_old_feed(draft: &mut Draft<'_>, id: u32, now_ms: u64) -> Result<(), Refusal> {
    let records = draft.records();
    let is_new = records.namespaces().all(|(known, _)| known != id);
    let is_open = |catalog: Catalog| {
        catalog.feed_start(id).is_none()
            && catalog.trail.as_ref().is_some_and(|trail| trail.may_have_removal(id))
    };
    if is_new && records.catalog().is_ok_and(is_open) {
        close_feed(draft, id, now_ms)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use neokv_encoding::audit::Actor;
    use neokv_encoding::catalog::USERS;
    use neokv_encoding::meta::Stored;

    use super::*;
    use crate::decide::namespaces;

    fn set(records: &mut Records, name: Name, kind: Option<Kind>) {
        let stored = |kind| Stored { revision: 1, record: proto::Record { kind: Some(kind) } };
        records.set(name, kind.map(stored));
    }

    /// Cluster 7, with namespace 1.
    fn cluster(level: u32) -> Records {
        let mut records = Records::default();
        let cluster = proto::Cluster { id: 7, level, ..proto::Cluster::default() };
        set(&mut records, Name::Cluster, Some(Kind::Cluster(cluster)));
        set(&mut records, Name::Namespace(1), Some(Kind::Namespace(proto::Namespace::default())));
        records
    }

    fn decide<T>(records: &mut Records, decide: impl FnOnce(&mut Draft<'_>) -> T) -> T {
        let mut draft = Draft::new(records);
        let outcome = decide(&mut draft);
        for change in draft.into_write().changes {
            set(records, change.name.parse().unwrap(), change.record.and_then(|it| it.kind));
        }
        outcome
    }

    #[test]
    fn a_change_needs_the_level_and_the_right_cluster() {
        for (id, level, refusal) in [(7, 8, "reach level 9"), (8, 9, "another cluster")] {
            let outcome = decide(&mut cluster(level), |it| replace(it, id, Catalog::default(), 0));
            assert!(outcome.unwrap_err().contains(refusal));
        }
    }

    #[test]
    fn only_the_first_change_of_a_version_is_stored() {
        let mut records = cluster(level::FLOOR);
        let mut new = Catalog::default();
        new.oracle_ms = 900;
        let first = decide(&mut records, |it| replace(it, 7, new.clone(), 100)).unwrap().unwrap();
        assert_eq!((first.version, records.time_until_ms()), (100, 900));
        assert_eq!(decide(&mut records, |it| replace(it, 7, new, 200)), Ok(None));
        let second = decide(&mut records, |it| replace(it, 7, first, 50)).unwrap();
        assert_eq!(second.unwrap().version, 101);
    }

    #[test]
    fn a_removal_that_left_only_an_audit_record_closes_the_feed_at_reuse() {
        let mut records = cluster(level::FLOOR);
        let mut catalog = Catalog::default();
        for detail in ["namespace 1", "namespace 23"] {
            catalog.audit(Record::new(0, &Actor::default(), "namespace remove", detail));
        }
        set(&mut records, RECORD, Some(catalog.to_record()));
        // Namespace 1 is in use again, 2 has never existed, and a start that is set stays.
        let start = Some(Id::before_ms(16_000));
        for (id, now_ms, expected) in
            [(1, 1000, None), (2, 1000, None), (23, 1000, start), (23, 2000, start)]
        {
            decide(&mut records, |it| close_old_feed(it, id, now_ms)).unwrap();
            assert_eq!(read(&records, 7).unwrap().feed_start(id), expected, "{id}");
        }
    }

    #[test]
    fn audit_evictions_do_not_move_feed_starts() {
        let mut records = cluster(level::FLOOR);
        let actor = Actor::default();
        let never_removed = Kind::Namespace(proto::Namespace::default());
        set(&mut records, Name::Namespace(2), Some(never_removed));
        let removal = Record::new(1000, &actor, "namespace remove", "namespace 1");
        decide(&mut records, |it| audit(it, removal));
        for _ in 0..300 {
            let record = Record::new(2000, &actor, "store label", &"x".repeat(500));
            decide(&mut records, |it| audit(it, record));
        }
        let catalog = read(&records, 7).unwrap();
        assert!(!catalog.trail.as_ref().unwrap().has_removal(1));
        let expected = [None, Some(Id::before_ms(16_000)), None];
        assert_eq!([0, 1, 2].map(|id| catalog.effective_feed_start(id)), expected);
    }

    #[test]
    fn only_namespaces_that_exist_have_entries() {
        let mut records = cluster(level::FLOOR);
        let mut new = Catalog::default();
        (0..3).for_each(|id| new.insert(id, USERS, "a", "on"));
        let stored = decide(&mut records, |it| replace(it, 7, new, 0)).unwrap().unwrap();
        assert_eq!(Vec::from_iter(stored.namespaces()), [0, 1]);
        decide(&mut records, |it| namespaces::remove(it, 1)).unwrap();
        let left = read(&records, 7).unwrap();
        assert_eq!((Vec::from_iter(left.namespaces()), left.version), (vec![0], 2));
    }
}
