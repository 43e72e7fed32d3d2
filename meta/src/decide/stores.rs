//! A store joins, moves, is drained, leaves.

use neokv_encoding::meta::Name;
use neokv_encoding::meta::proto::{self, record::Kind};

use super::Refusal;
use super::recovery::is_lost;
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
            "store {id} has left the cluster; empty its directory, and it joins as a new store"
        ));
    }
    let is_taken = |other: u64, at: &proto::Store| {
        let is_there = other != id && !at.left && up.contains(&other);
        is_there
            && (at.client_address == store.client_address
                || at.store_address == store.store_address)
    };
    if let Some((other, _)) = records.stores().find(|(other, at)| is_taken(*other, at)) {
        return Err(format!(
            "store {other} has one of the addresses {} and {}; each store needs its own",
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
                "without store {id} there are {rest} stores for {wanted} replicas; add one first"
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
        return Err(format!("store {id} holds {count} replicas, one of region {region}"));
    }
    // What has no replica on it must not get one meanwhile: its wish keeps it from that.
    let new = proto::Store { left: true, ..known.clone() };
    draft.put(Name::Store(id), Kind::Store(new));
    Ok(())
}

/// A store that has not left.
fn present<'s>(draft: &Draft<'s>, id: u64) -> Result<&'s proto::Store, Refusal> {
    let known = draft.records().store(id).filter(|known| !known.left);
    known.ok_or_else(|| format!("store {id} is not one of the cluster's"))
}
