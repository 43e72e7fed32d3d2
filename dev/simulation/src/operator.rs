//! The person who runs the cluster, through the API that `neoctl` uses.

use std::sync::Arc;
use std::time::Duration;

use neokv_encoding::region::Descriptor;
use neokv_meta::api::change_request::Change;
use neokv_meta::api::store_wish::Wish;
use neokv_meta::api::{self, DescribeReply};
use neokv_meta::client::Client;
use neokv_meta::registry::MetaError;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::machine::{CLIENT_PORT, META_PORT};
use crate::network::address;
use crate::scenario::{Kind, METAS, Scenario};
use crate::{session, trace};

/// What a key counts for the size of a Region in a simulation.
pub const KEY_BYTES: u64 = 64 << 10;

const SECOND: Duration = Duration::from_secs(1);

/// A connection to the meta servers. Clones share it.
#[derive(Clone)]
pub struct Operator {
    pub meta: Arc<Client>,
    loss: Arc<Mutex<Option<Loss>>>,
}

/// Stores that were declared lost, and the cluster at that time.
pub struct Loss {
    pub stores: Vec<u64>,
    pub known: DescribeReply,
}

impl Operator {
    /// Must be called on the clients' runtime.
    pub fn new() -> Result<Operator, MetaError> {
        let metas: Vec<String> = METAS.map(|host| address(host, META_PORT).to_string()).collect();
        let meta = Arc::new(Client::new(&metas, None, SECOND * 3)?);
        Ok(Operator { meta, loss: Arc::default() })
    }

    /// Asks until the meta servers answer.
    pub async fn describe(&self) -> DescribeReply {
        loop {
            match self.meta.describe().await {
                Ok(known) => return known,
                Err(_) => sleep(SECOND).await,
            }
        }
    }

    /// Makes a change that may be repeated, until it is made.
    pub async fn insist(&self, change: Change) {
        while self.meta.change(change.clone()).await.is_err() {
            sleep(SECOND).await;
        }
    }

    pub async fn configure(self, scenario: Arc<Scenario>) {
        let settings = api::ChangeSettings {
            split_size: Some(scenario.split_keys * KEY_BYTES),
            split: Some(true),
            // A replica that has missed a merge cannot be recovered, and plots make their own.
            merge: Some(scenario.plot.is_none()),
            ..Default::default()
        };
        self.insist(Change::Settings(settings)).await;
    }

    /// The first half of `neoctl recover apply`. The second needs the machines.
    pub async fn declare_lost(self, hosts: Vec<usize>) {
        let known = self.describe().await;
        let stores = Vec::from_iter(hosts.iter().filter_map(|host| store_on(&known, *host)));
        let lost = api::DeclareLost { stores: stores.clone(), recreate: Vec::new() };
        self.insist(Change::DeclareLost(lost)).await;
        *self.loss.lock() = Some(Loss { stores, known });
    }

    pub fn take_loss(&self) -> Option<Loss> {
        self.loss.lock().take()
    }

    /// Gives a command once.
    pub async fn command(self, kind: Kind, host: usize) {
        let Ok(known) = self.meta.describe().await else { return };
        let Some(change) = change(&known, kind, host) else { return };
        let outcome = self
            .meta
            .change(change.clone())
            .await
            .map_or_else(|it| it.to_string(), |()| "done".into());
        trace::note("operator", format!("{change:?}: {outcome}"));
    }

    pub async fn lend_leader(self) {
        let (slot, known) = (session::last_slot(), self.describe().await);
        let Some((region, described)) =
            regions(&known).into_iter().find(|it| it.0.slots.contains(slot))
        else {
            return;
        };
        for is_leader in [false, true] {
            let peer = region.peers.iter().find(|peer| (peer.id == described.leader) == is_leader);
            let transfer = api::ChangeRegion {
                region: region.id,
                lead: peer.map(|it| it.store),
                ..Default::default()
            };
            let _may_fail = self.meta.change(Change::Region(transfer)).await;
            sleep(SECOND * 2).await;
        }
    }

    /// Lets the store on a host serve again.
    pub async fn undo(self, host: usize) {
        if let Some(store) = store_on(&self.describe().await, host) {
            self.insist(wish(store, Wish::Serve)).await;
        }
    }
}

/// The newest store on a host.
pub fn store_on(known: &DescribeReply, host: usize) -> Option<u64> {
    let address = address(host, CLIENT_PORT).to_string();
    let is_there = |it: &&api::DescribedStore| {
        it.store.as_ref().is_some_and(|it| it.client_address == address)
    };
    known.stores.iter().filter(is_there).map(|it| it.id).max()
}

/// The Regions, in the order of their slots.
pub fn regions(known: &DescribeReply) -> Vec<(Descriptor, &api::DescribedRegion)> {
    let decoded =
        known.regions.iter().filter_map(|it| Some((Descriptor::decode(&it.descriptor).ok()?, it)));
    let mut regions: Vec<_> = decoded.collect();
    regions.sort_by_key(|(region, _)| region.slots.start);
    regions
}

fn wish(store: u64, wish: Wish) -> Change {
    Change::Wish(api::StoreWish { store, wish: wish.into() })
}

fn change(known: &DescribeReply, kind: Kind, host: usize) -> Option<Change> {
    let (store, regions) = (store_on(known, host)?, regions(known));
    let region = |number: usize| regions.get(number.checked_rem(regions.len())?).map(|(it, _)| it);
    let of = |region: &Descriptor| api::ChangeRegion { region: region.id, ..Default::default() };
    Some(match kind {
        Kind::Drain => wish(store, Wish::Drain),
        Kind::EvictLeaders => wish(store, Wish::EvictLeaders),
        Kind::Split(it) => Change::Split(api::SplitRegion { region: region(it)?.id, slot: None }),
        Kind::Merge(it) => {
            Change::Merge(api::MergeRegions { one: region(it)?.id, other: region(it + 1)?.id })
        }
        Kind::Reshape => {
            let slot = session::last_slot();
            let at = regions.iter().position(|(it, _)| it.slots.contains(slot))?;
            let own = region(at)?;
            match own.slots.start == slot {
                true => Change::Merge(api::MergeRegions {
                    one: region(at.checked_sub(1)?)?.id,
                    other: own.id,
                }),
                false => {
                    Change::Split(api::SplitRegion { region: own.id, slot: Some(slot.into()) })
                }
            }
        }
        Kind::TransferLeader(it) => {
            Change::Region(api::ChangeRegion { lead: Some(store), ..of(region(it)?) })
        }
        Kind::MoveReplica(it) => {
            let region = region(it)?;
            let remove = Some(region.peers.get(it.checked_rem(region.peers.len())?)?.store);
            Change::Region(api::ChangeRegion { add: Some(store), remove, ..of(region) })
        }
        _ => return None,
    })
}
