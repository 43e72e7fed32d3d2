//! A store joins, moves, is drained, leaves.

use neokv_encoding::level;
use neokv_encoding::meta::Name;
use neokv_encoding::meta::proto::{self, record::Kind};

use super::recovery::{SKIPPED_IDS, is_lost};
use super::{Refusal, levels};
use crate::records::{Draft, Records};

/// What people may wish of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wish {
    /// That it takes replicas and leaders.
    Serve,
    /// That it is emptied, to be switched off.
    Drain,
    /// That it leads nothing, and keeps its replicas.
    EvictLeaders,
}

/// The store whose data directory has this mark, if it has joined already. One that did not hear
/// the answer asks again, and must not become a second store.
pub fn of_directory(records: &Records, mark: &[u8]) -> Option<u64> {
    let is_it = |store: &proto::Store| !mark.is_empty() && !store.left && store.directory == mark;
    records.stores().find(|(_, store)| is_it(store)).map(|(id, _)| id)
}

/// Allocates the id of a new store. Call [`announce`] with the same draft, so that one write both
/// takes the id and records the store.
///
/// Store records are never removed, so the number after the highest recorded one is unused. It may
/// equal the id of a Region or a peer, which is harmless. In two cases the records do not prove
/// that it is unused, and the id comes from the shared sequence ([`crate::ids`]) instead:
///
/// * A meta server of an earlier release may become leader again, and give out store ids from a
///   batch that it still has in memory. That is ruled out only if both the active format level and
///   `supported`, the highest level that every meta server is known to support, are at least
///   [`level::STORE_NUMBERS`].
/// * After a rebuild, stores may be missing from the records. A rebuild by any release moves the
///   sequence past `SKIPPED_IDS`, which is how it is recognised.
///
/// The sequence always stays ahead of every store id, so the two sources never collide.
///
/// # Errors
///
/// There are no ids left.
pub fn allocate_id(draft: &mut Draft<'_>, supported: u32) -> Result<u64, Refusal> {
    let records = draft.records();
    let after = |id: u64| id.checked_add(1).ok_or("the id space is exhausted");
    let number = after(records.stores().map(|(id, _)| id).max().unwrap_or(0))?;
    let shared = records.next_id();
    let is_upgraded = levels::active(records).min(supported) >= level::STORE_NUMBERS;
    let is_numbered = is_upgraded && shared < SKIPPED_IDS;
    let id = if is_numbered { number } else { number.max(shared) };
    // Written even if it is unchanged, so that two joins based on the same records conflict.
    draft.put(Name::Ids, Kind::Ids(proto::Ids { next: shared.max(after(id)?) }));
    Ok(id)
}

/// A store announces itself, at each of its starts: with the addresses and labels that it has now.
/// What people wish of it stays. True if that is news.
///
/// A store that is not `up` does not keep others from its address: the new one may be there to
/// replace it.
///
/// # Errors
///
/// It has left the cluster, or another store that is up has one of its addresses.
pub fn announce(
    draft: &mut Draft<'_>,
    id: u64,
    store: proto::Store,
    up: &[u64],
) -> Result<bool, Refusal> {
    let records = draft.records();
    let known = records.store(id);
    if known.is_some_and(|known| known.left) {
        return Err(format!(
            "store {id} has left the cluster; empty its data directory to join as a new store"
        ));
    }
    if let Some(other) = using_address(records, id, &store, up) {
        return Err(format!(
            "address {} or {} is already used by store {other}; each store needs its own",
            store.client_address, store.store_address
        ));
    }
    let (drain, evict_leaders) =
        known.map_or((false, false), |known| (known.drain, known.evict_leaders));
    let mark = store.mark.or(known.and_then(|known| known.mark));
    let mut new = proto::Store { drain, evict_leaders, left: false, mark, ..store };
    if let Some(known) = known.filter(|known| known.is_labelled) {
        (new.labels, new.is_labelled) = (known.labels.clone(), true);
    }
    if known == Some(&new) {
        return Ok(false);
    }
    draft.put(Name::Store(id), Kind::Store(new));
    Ok(true)
}

/// Another store that is `up` and has one of the addresses of store `id`.
pub(crate) fn using_address(
    records: &Records,
    id: u64,
    store: &proto::Store,
    up: &[u64],
) -> Option<u64> {
    let mut others = records.stores().filter(|(other, at)| *other != id && !at.left);
    let is_same = |at: &proto::Store| {
        at.client_address == store.client_address || at.store_address == store.store_address
    };
    others.find(|(other, at)| up.contains(other) && is_same(at)).map(|(other, _)| other)
}

/// People wish something of a store.
///
/// # Errors
///
/// It is not known, or has left; or the others could not hold all replicas without it.
pub fn wish(draft: &mut Draft<'_>, id: u64, wish: Wish) -> Result<(), Refusal> {
    let records = draft.records();
    if wish == Wish::Drain && records.store(id).is_some_and(is_lost) {
        return Ok(());
    }
    let known = present(draft, id)?;
    if wish == Wish::Drain {
        let is_rest = |(other, at): &(u64, &proto::Store)| *other != id && !at.left && !at.drain;
        let rest = records.stores().filter(is_rest).count();
        let wanted = records.cluster().map_or(0, |cluster| cluster.replicas);
        if u32::try_from(rest).is_ok_and(|rest| rest < wanted) {
            return Err(format!(
                "draining store {id} would leave {rest} stores for {wanted} replicas; add a \
                 store first"
            ));
        }
    }
    let (drain, evict_leaders) = (wish == Wish::Drain, wish == Wish::EvictLeaders);
    let new = proto::Store { drain, evict_leaders, ..known.clone() };
    if *known != new {
        draft.put(Name::Store(id), Kind::Store(new));
    }
    Ok(())
}

/// People say where a store stands. With no labels, its own count again from its next start on.
///
/// # Errors
///
/// It is not known, or has left.
pub fn label(draft: &mut Draft<'_>, id: u64, labels: &[proto::Label]) -> Result<(), Refusal> {
    let mut new = proto::Store { is_labelled: !labels.is_empty(), ..present(draft, id)?.clone() };
    if new.is_labelled {
        new.labels = labels.to_vec();
    }
    draft.put(Name::Store(id), Kind::Store(new));
    Ok(())
}

/// A store leaves for good.
///
/// # Errors
///
/// It is not known, has left, was not drained, or a Region has a replica on it.
pub fn leave(draft: &mut Draft<'_>, id: u64) -> Result<(), Refusal> {
    if draft.records().store(id).is_some_and(is_lost) {
        return Ok(());
    }
    let known = present(draft, id)?;
    if !known.drain {
        return Err(format!("drain store {id} first"));
    }
    let on_it = draft.records().regions();
    let on_it = on_it.filter(|region| region.peers.iter().any(|peer| peer.store == id));
    let on_it: Vec<u64> = on_it.map(|region| region.id).collect();
    if let Some(region) = on_it.first() {
        let count = on_it.len();
        return Err(format!(
            "store {id} still holds replicas ({count}), including one of Region {region}"
        ));
    }
    // What has no replica on it must not get one meanwhile: its wish keeps it from that.
    let new = proto::Store { left: true, ..known.clone() };
    draft.put(Name::Store(id), Kind::Store(new));
    Ok(())
}

/// A store that has not left.
fn present<'s>(draft: &Draft<'s>, id: u64) -> Result<&'s proto::Store, Refusal> {
    let known = draft.records().store(id).filter(|known| !known.left);
    known.ok_or_else(|| format!("store {id} is not a member of the cluster"))
}
