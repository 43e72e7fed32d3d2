//! A new namespace with the id of a removed one: its clients must not see what the old ones wrote.

use neokv_backup::feed::Feed;
use neokv_encoding::backup::rows;
use neokv_encoding::family::Family;
use neokv_encoding::journal::Id;
use neokv_encoding::journal::feed::FeedError;
use neokv_encoding::key::{decode_slot_stats, slot_bounds};
use neokv_encoding::level;
use neokv_encoding::slot::SlotRange;
use neokv_engine::KeyRange;
use neokv_inspect::key_list::Part;
use neokv_redis::access::databases::Databases;

use crate::cluster::Cluster;
use crate::environment::Environment;
use crate::error::CliError;
use crate::model::ClusterModel;
use crate::target::Target;

/// Whether `namespace put` would create a namespace with an id that another may have had.
pub(super) fn was_used(meta: &Cluster, known: &ClusterModel, id: u32) -> Result<bool, CliError> {
    // Without Regions, nothing has been written yet.
    if id == 0 || known.namespaces.contains_key(&id) || known.regions.is_empty() {
        return Ok(false);
    }
    // At a lower level, a removal may have left no trace.
    let Some(cluster) = known.id_from_level(level::FLOOR) else { return Ok(true) };
    let catalog = meta.catalog(cluster)?;
    // A removal by release 0.1.4, or before a restore, has left only an audit record.
    let is_in_trail = catalog.trail.as_ref().is_some_and(|trail| trail.may_have_removal(id));
    Ok(is_in_trail || catalog.feed_start(id).is_some())
}

/// Refuses an id unless none of its databases has a key.
pub(super) fn check_no_keys(
    target: &Target,
    known: &ClusterModel,
    id: u32,
    now_ms: u64,
) -> Result<(), CliError> {
    let databases = Databases::default();
    databases.learn(known.namespaces.keys().copied().chain([id]));
    let is_own = |stored| databases.owner(stored) == id;
    let keyspace = target.keyspace(SlotRange::ALL, now_ms)?;
    if keyspace.read(|parts| has_keys(parts, is_own))? {
        return Err(CliError::NotAllowed {
            what: "a removed namespace with this id has left keys",
            why: format!("the clients of the new namespace {id} would read them"),
            hint: "choose another id, or add --reuse-keys to hand them over",
        });
    }
    let problems = keyspace.header.problems();
    if !problems.is_empty() {
        return Err(CliError::NotAllowed {
            what: "a removed namespace with this id may have left keys",
            why: problems.join("; "),
            hint: "retry when every Region has a leader, or choose another id",
        });
    }
    Ok(())
}

/// Reads the key counts, of which a slot has one for each stored namespace with keys.
fn has_keys(parts: &[Part<'_>], is_own: impl Fn(u32) -> bool) -> Result<bool, CliError> {
    for (source, slots) in parts {
        let (start, end) = slot_bounds(*slots);
        let mut next = Some(start);
        while let Some(from) = next {
            let page = source.live_rows(Family::SlotStats, KeyRange::new(from, end.clone()))?;
            let mut counts = rows::iter(&page.rows).flatten();
            if counts.any(|row| decode_slot_stats(row.key).is_ok_and(|(_, it)| is_own(it))) {
                return Ok(true);
            }
            next = page.next;
        }
    }
    Ok(false)
}

/// Lets the change feed of the new namespace begin exactly now.
pub(super) fn restart_feed(
    target: &Target,
    meta: &Cluster,
    known: &ClusterModel,
    id: u32,
    environment: &mut Environment<'_>,
) -> Result<(), CliError> {
    let Some(cluster) = known.id() else { return Ok(()) };
    let start = match Feed::open(target).and_then(|mut feed| feed.now(false)) {
        Ok(Ok(now)) => now,
        Ok(Err(FeedError::Off)) => Id::OLDEST,
        _ => {
            // The start that the meta servers set by time applies.
            environment.note(&format!(
                "failed to read the change feed; to hide an earlier tenant's changes, the feed of \
                 namespace {id} may leave out those of the next 15 seconds"
            ));
            return Ok(());
        }
    };
    meta.record(cluster, |catalog| catalog.set_feed_start(id, start))
}
