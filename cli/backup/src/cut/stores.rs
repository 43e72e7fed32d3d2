//! What the stores know of their cluster, for a cut while no meta server answers.
//!
//! Each store caches the routes, the namespaces and the catalog. The routes serve only to find the
//! other stores: their leaders are out of date, so every store takes part in the cut. No store
//! knows the cluster's settings.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use neokv_encoding::backup::proto::BackupNamespace;
use neokv_encoding::catalog::{self, Catalog};
use neokv_encoding::meta::proto::{Cluster, Restore};
use neokv_inspect::online::Session;
use neokv_inspect::{InspectError, Source};
use neokv_meta::api::{DescribeReply, Namespaces, Routes};
use neokv_redis::cluster::{namespaces, routes};
use prost::Message;

use super::{Failure, on_all};
use crate::error::BackupError;
use crate::target::Target;

/// The stores of one cluster that respond.
#[derive(Default)]
pub(super) struct Stores {
    pub(super) sessions: BTreeMap<u64, Session>,
    /// A sentence for each address at which none does.
    pub(super) silent: Vec<String>,
    cluster: Option<u64>,
    /// Every store that any of the routes name.
    members: BTreeSet<u64>,
    level: u32,
}

/// The metadata of a cluster, from the caches of its stores.
pub(crate) struct Cached {
    pub(crate) namespaces: Vec<BackupNamespace>,
    pub(crate) catalog: Catalog,
    /// The namespaces on which the stores disagree.
    pub(crate) disputed: BTreeSet<u32>,
}

impl Stores {
    /// Connects to the stores at these addresses, and to all that their routes name.
    pub(super) fn find(target: &dyn Target, given: &[String]) -> Result<Stores, Failure> {
        let (mut stores, mut tried) = (Stores::default(), BTreeSet::new());
        let mut next: Vec<String> = given.to_vec();
        while !next.is_empty() {
            next.retain(|address| tried.insert(address.clone()));
            let addresses: BTreeMap<usize, String> = next.drain(..).enumerate().collect();
            for (address, found) in on_all(&addresses, |it| Ok((it.clone(), open(target, it))))? {
                match found.map_err(Failure::from) {
                    Ok(store) if *stores.cluster.get_or_insert(store.cluster) == store.cluster => {
                        next.extend(stores.add(store));
                    }
                    Ok(_) if given.contains(&address) => {
                        let why = format!("{address} is in another cluster than those before it");
                        let (what, hint) = ("conflicting stores", "check --fallback-stores");
                        return Err(BackupError::usage(what, why, hint).into());
                    }
                    Ok(_) => stores.silent.push(format!("{address} is in another cluster")),
                    Err(Failure::Retry(why)) => stores.silent.push(why),
                    Err(fatal) => return Err(fatal),
                }
            }
        }
        if stores.sessions.is_empty() {
            let why = stores.silent.join("; ");
            return Err(Failure::Retry(format!("no meta server and no store answers: {why}")));
        }
        Ok(stores)
    }

    /// Returns the addresses that the store knows.
    fn add(&mut self, store: Store) -> Vec<String> {
        self.sessions.insert(store.id, store.session);
        self.level = self.level.max(store.routes.level);
        self.members.extend(store.routes.stores.iter().map(|it| it.id));
        store.routes.stores.into_iter().map(|it| it.store_address).collect()
    }

    /// Reads the caches. After the cut, so that every namespace that has rows in it is found.
    pub(super) fn read(&self) -> Result<(DescribeReply, Cached), Failure> {
        let mut copies = self.copies::<Namespaces>(namespaces::FILE)?;
        copies.sort_by_key(|copy| Reverse(recency(copy)));
        // Without them, keys that a token protects would be open to every client.
        let newest = copies.first();
        let newest = newest.ok_or_else(|| Failure::Retry("no store has the namespaces".into()))?;
        let namespaces = newest.namespaces.iter().cloned();
        let cached = Cached {
            namespaces: namespaces
                .map(|it| BackupNamespace { id: it.id, namespace: it.namespace })
                .collect(),
            catalog: self.catalog()?,
            disputed: disputed(&copies),
        };
        let restoring = copies.iter().map(|copy| copy.restoring.clone()).find(|it| !it.is_empty());
        // A replica count of 0 tells readers of the manifest that the settings are unknown.
        let cluster = Cluster {
            id: self.cluster.unwrap_or_default(),
            level: self.level,
            target_level: self.level,
            restore: restoring.map(|backup| Restore { backup, is_loading: true }),
            ..Cluster::default()
        };
        Ok((DescribeReply { cluster: Some(cluster), ..DescribeReply::default() }, cached))
    }

    /// Half of the stores have synced each acknowledged change, so any majority has the last one.
    fn catalog(&self) -> Result<Catalog, Failure> {
        let copies = self.copies::<Catalog>(catalog::FILE)?;
        let (found, members) = (copies.len(), self.members.len());
        if self.level >= catalog::LEVEL && found <= members / 2 {
            return Err(Failure::Retry(format!(
                "only {found} of {members} stores have sent the users and libraries, and a \
                 majority must"
            )));
        }
        Ok(copies.into_iter().max_by_key(|copy| copy.version).unwrap_or_default())
    }

    fn copies<M: Message + Default>(&self, file: &str) -> Result<Vec<M>, InspectError> {
        Ok(on_all(&self.sessions, |session| read(session, file))?.into_iter().flatten().collect())
    }
}

/// A store that responds.
struct Store {
    id: u64,
    cluster: u64,
    session: Session,
    routes: Routes,
}

fn open(target: &dyn Target, address: &str) -> Result<Store, BackupError> {
    let failed = |why: String| InspectError::Server { place: address.into(), why };
    let session = target.session_at(address)?;
    let identity = Source::online(&session, 0)?.identity;
    let routes = read(&session, routes::FILE).map_err(|error| failed(error.why()))?;
    let (identity, routes) =
        identity.zip(routes).ok_or_else(|| failed("this is not a store of a cluster".into()))?;
    Ok(Store { id: identity.store_id, cluster: identity.cluster_id, session, routes })
}

fn read<M: Message + Default>(session: &Session, file: &str) -> Result<Option<M>, InspectError> {
    session.state_file(file)?.map(M::decode).transpose().map_err(|error| InspectError::Server {
        place: session.place.clone(),
        why: format!("failed to decode the file {file}: {error}"),
    })
}

/// The namespaces that some copy lacks, or has in another form.
fn disputed(copies: &[Namespaces]) -> BTreeSet<u32> {
    let all = copies.iter().flat_map(|copy| &copy.namespaces);
    let differing = all.filter(|it| !copies.iter().all(|copy| copy.namespaces.contains(it)));
    differing.map(|it| it.id).collect()
}

/// Orders copies by their version, `COUNT-REVISION`. The greatest has every namespace that was
/// created or changed. A removal can lower the revision, so it may still have a removed one.
fn recency(copy: &Namespaces) -> (u64, Reverse<usize>) {
    let revision = copy.version.split_once('-').and_then(|(_, it)| it.parse().ok());
    (revision.unwrap_or(0), Reverse(copy.namespaces.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_that_one_store_lacks_is_disputed() {
        let copy = |ids: &[u32]| {
            let known = |id: &u32| neokv_meta::api::KnownNamespace { id: *id, namespace: None };
            Namespaces { namespaces: ids.iter().map(known).collect(), ..Default::default() }
        };
        assert_eq!(disputed(&[copy(&[3, 7]), copy(&[3, 7])]), BTreeSet::new());
        assert_eq!(disputed(&[copy(&[3, 7]), copy(&[3]), copy(&[3, 7])]), [7].into());
    }

    #[test]
    fn a_later_change_or_a_removal_makes_a_copy_newer() {
        let copy = |count: usize, revision: u64| {
            let namespaces = vec![Default::default(); count];
            recency(&Namespaces {
                version: format!("{count}-{revision}"),
                namespaces,
                ..Default::default()
            })
        };
        assert!([copy(3, 9), copy(3, 10), copy(2, 10), copy(3, 11)].is_sorted_by(|a, b| a < b));
    }
}
