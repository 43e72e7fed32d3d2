//! What the meta servers know, and what an operator wishes of them: their API, for callers that
//! wait.

use std::io;
use std::time::Duration;

use neokv_meta::api::change_request::Change;
use neokv_meta::api::{DescribeReply, DescribedStore, MergeRegions, SplitRegion, StoreWish};
use neokv_meta::client::{Client, Consistency};
use neokv_meta::registry::MetaError;
use tokio::runtime::{Builder, Runtime};

pub use neokv_meta::api::store_wish::Wish;
pub use neokv_meta::client::{ClusterSecret, TlsFiles};

/// How long the servers may take to find a leader and answer.
const PATIENCE: Duration = Duration::from_secs(30);

/// A connection to the meta servers.
pub struct Meta {
    runtime: Runtime,
    client: Client,
}

impl Meta {
    /// Asks the servers at these addresses, each as host:port, and shows a certificate if there is
    /// one.
    pub fn new(addresses: &[String], tls: Option<&TlsFiles>) -> io::Result<Meta> {
        Meta::with_patience(addresses, tls, PATIENCE)
    }

    /// As [`Meta::new`], but a call may take this long, and half of it at one server.
    pub fn with_patience(
        addresses: &[String],
        tls: Option<&TlsFiles>,
        patience: Duration,
    ) -> io::Result<Meta> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let within = runtime.enter();
        let client = Client::new(addresses, tls, patience).map_err(io::Error::other)?;
        drop(within);
        Ok(Meta { runtime, client })
    }

    /// The same connection, which presents a cluster secret.
    pub fn with_secret(self, secret: Option<ClusterSecret>) -> Meta {
        Meta { runtime: self.runtime, client: self.client.with_secret(secret) }
    }

    /// Everything that is known.
    pub fn describe(&self) -> io::Result<DescribeReply> {
        self.runtime.block_on(self.client.describe()).map_err(io::Error::other)
    }

    /// A timestamp, which is greater than all before it.
    pub fn timestamp(&self) -> io::Result<u64> {
        self.runtime.block_on(self.client.timestamps(1)).map_err(io::Error::other)
    }

    /// Whether one of the servers that this was made with says that it leads.
    pub fn has_leader(&self) -> bool {
        let statuses = self.runtime.block_on(self.client.statuses());
        statuses.into_iter().any(|(_, status)| status.is_ok_and(|it| it.role == "leader"))
    }

    /// What the replicas of a Region hold, all as of one log entry.
    pub fn compare(&self, known: &DescribeReply, region: u64) -> io::Result<Consistency> {
        self.runtime.block_on(self.client.compare(known, region)).map_err(io::Error::other)
    }

    /// The store that has joined last with this address for Redis clients.
    pub fn store(&self, address: &str) -> io::Result<DescribedStore> {
        let stores = self.describe()?.stores.into_iter();
        let is_it = |store: &DescribedStore| {
            store.store.as_ref().is_some_and(|store| store.client_address == address && !store.left)
        };
        let found = stores.filter(is_it).max_by_key(|store| store.id);
        found.ok_or_else(|| io::Error::other(format!("no store has joined at {address}")))
    }

    /// Wishes something of a store.
    pub fn wish(&self, store: u64, wish: Wish) -> io::Result<()> {
        self.change(Change::Wish(StoreWish { store, wish: wish.into() }))
    }

    /// A store that was emptied leaves for good.
    pub fn leave(&self, store: u64) -> io::Result<()> {
        self.change(Change::Leave(store))
    }

    /// Begins to split a Region at a slot, or in the middle of its data.
    pub fn split(&self, region: u64, slot: Option<u16>) -> io::Result<()> {
        self.change(Change::Split(SplitRegion { region, slot: slot.map(u32::from) }))
    }

    /// Begins to merge two neighbours.
    pub fn merge(&self, one: u64, other: u64) -> io::Result<()> {
        self.change(Change::Merge(MergeRegions { one, other }))
    }

    /// A change may come twice, so it is sent again if it is not known whether it was made.
    pub fn change(&self, change: Change) -> io::Result<()> {
        let send = || self.runtime.block_on(self.client.change(change.clone()));
        let sent = match send() {
            Err(MetaError::Unknown { .. }) => send(),
            known => known,
        };
        sent.map_err(io::Error::other)
    }
}
