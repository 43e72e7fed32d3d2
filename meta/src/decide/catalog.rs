//! The catalog: entries that stores put for their clients. The meta servers do not interpret them.

use neokv_encoding::catalog::{Catalog, LEVEL, RECORD};

use super::{Refusal, levels};
use crate::records::Draft;

/// Puts the entries of `changes` into the catalog of a cluster, and returns all of it.
///
/// # Errors
///
/// These are the servers of another cluster, its level is too low, or the catalog is full.
pub(crate) fn update(
    draft: &mut Draft<'_>,
    cluster: u64,
    changes: &Catalog,
) -> Result<Catalog, Refusal> {
    let records = draft.records();
    if records.cluster().is_none_or(|known| known.id != cluster) {
        return Err("these meta servers belong to another cluster".into());
    }
    if !changes.is_empty() && levels::active(records) < LEVEL {
        return Err(format!("the catalog needs format level {LEVEL}"));
    }
    let old = records.catalog().map_err(|error| error.to_string())?;
    let new = old.updated(changes)?;
    if new != old {
        draft.put(RECORD, new.to_record());
    }
    Ok(new)
}

#[cfg(test)]
mod tests {
    use neokv_encoding::catalog::SETTINGS;
    use neokv_encoding::meta::proto::{self, record::Kind};
    use neokv_encoding::meta::{Name, Stored};

    use super::*;
    use crate::records::Records;

    #[test]
    fn a_change_needs_the_level_and_the_right_cluster() {
        let mut changes = Catalog::default();
        changes.put(SETTINGS, "hz", "5");
        for (id, level, refusal) in
            [(7, 5, ""), (7, 4, "format level 5"), (8, 5, "another cluster")]
        {
            let cluster = proto::Cluster { id, level, ..proto::Cluster::default() };
            let record = proto::Record { kind: Some(Kind::Cluster(cluster)) };
            let mut records = Records::default();
            records.set(Name::Cluster, Some(Stored { revision: 1, record }));
            let mut draft = Draft::new(&records);
            let outcome = update(&mut draft, 7, &changes);
            assert_eq!(
                (outcome.is_ok(), !draft.is_empty()),
                (refusal.is_empty(), refusal.is_empty())
            );
            assert!(outcome.err().unwrap_or_default().contains(refusal));
        }
    }
}
