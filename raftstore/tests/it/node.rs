//! A store with its directory, engine and state machine.

use std::sync::Arc;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::{self, RegionKind, slot_bounds};
use neokv_encoding::raft::{Entry, LogId};
use neokv_encoding::region::Descriptor;
use neokv_engine::{Direction, Engine, KeyRange, Options, Read};
use neokv_raftstore::transport::{NoPeers, Transport};
use neokv_raftstore::{Config, Done, ProposeError, Region, Store};

use crate::toy::{Command, Reply, Toy};

/// Region 1 over all slots, with peer `n` on store `n` for every given store.
pub fn region_on(stores: &[u64]) -> Descriptor {
    Descriptor::first(stores)
}

/// The engine options of a test store. Without a reserve it has no ballast, so a disk stays full.
pub fn engine_options() -> Options {
    Options { statistics: false, low_space_bytes: 0, ..Options::default() }
}

/// A store in a directory that outlives it.
pub struct Node {
    pub dir: tempfile::TempDir,
    pub store: Store<Toy>,
    pub toy: Arc<Toy>,
    pub engine: Engine,
}

impl Node {
    /// A store that stands alone, with Region 1.
    pub async fn alone(tune: impl FnOnce(&mut Config)) -> Node {
        let node = Node::open(tempfile::tempdir().unwrap(), 1, Arc::new(NoPeers), tune).await;
        node.store.bootstrap(region_on(&[1])).await.unwrap();
        node.region().wait_serving().await.unwrap();
        node
    }

    /// Opens a store.
    pub async fn open(
        dir: tempfile::TempDir,
        id: u64,
        transport: Arc<dyn Transport>,
        tune: impl FnOnce(&mut Config),
    ) -> Node {
        Node::open_with(dir, id, transport, &engine_options(), tune).await
    }

    /// Opens a store whose engine has these options.
    pub async fn open_with(
        dir: tempfile::TempDir,
        id: u64,
        transport: Arc<dyn Transport>,
        options: &Options,
        tune: impl FnOnce(&mut Config),
    ) -> Node {
        // In one process, a message that another store has in flight holds the old engine.
        let open = || match Engine::open(&dir.path().join("db"), options) {
            Err(neokv_engine::EngineError::Locked { .. }) => None,
            opened => Some(opened.unwrap()),
        };
        let engine = crate::threads::wait_for("the directory is free", open).await;
        let toy = Arc::new(Toy::default());
        let mut config = Config::new(id, dir.path().join("snapshots"));
        config.fatal = Arc::new(|error| panic!("{error}"));
        tune(&mut config);
        let store = Store::open(engine.clone(), Arc::clone(&toy), config, transport).await.unwrap();
        Node { dir, store, toy, engine }
    }

    /// Shuts down and opens again.
    pub async fn restart(self, tune: impl FnOnce(&mut Config)) -> Node {
        let dir = self.close().await;
        let node = Node::open(dir, 1, Arc::new(NoPeers), tune).await;
        node.region().wait_serving().await.unwrap();
        node
    }

    /// Shuts down; the directory remains.
    pub async fn close(self) -> tempfile::TempDir {
        self.store.shutdown().await;
        let Node { dir, store, engine, .. } = self;
        drop((store, engine));
        dir
    }

    /// Region 1.
    pub fn region(&self) -> Arc<Region<Toy>> {
        self.store.region(1).unwrap()
    }

    /// Writes to Region 1, whatever its epoch is.
    pub async fn write(&self, commands: &[Command]) -> Result<Vec<Reply>, ProposeError> {
        write(&self.region(), commands).await
    }

    /// Adds to a counter.
    pub async fn add(&self, key: u8, number: u64) -> u64 {
        match self.write(&[Command::Add(key, number)]).await.unwrap()[..] {
            [Reply::Sum(sum)] => sum,
            ref other => panic!("{other:?}"),
        }
    }

    /// A Region's data and applied record, byte by byte and as of one moment. The applied record
    /// comes last. Empty if there is no replica.
    pub fn contents(&self, region: u64) -> Vec<(Family, Vec<u8>, Vec<u8>)> {
        let Some(region) = self.store.region(region) else { return Vec::new() };
        let (region, descriptor) = (region.id(), region.descriptor());
        let (start, end) = slot_bounds(descriptor.slots);
        let (snapshot, mut rows) = (self.engine.snapshot(), Vec::new());
        for family in Family::DATA {
            let range = KeyRange::new(start.clone(), end.clone());
            let mut cursor = snapshot.cursor(family, range, Direction::Forward).unwrap();
            while let Some((key, value)) = cursor.next().unwrap() {
                rows.push((family, key.to_vec(), value.to_vec()));
            }
        }
        for kind in [RegionKind::Descriptor, RegionKind::Applied] {
            let key = key::region(region, kind);
            if let Some(record) = snapshot.get(Family::Region, &key).unwrap() {
                rows.push((Family::Region, key.to_vec(), record.to_vec()));
            }
        }
        rows
    }

    /// Whether this peer of a Region lives here and has an entry in its log, or has applied it.
    pub fn holds(&self, region: u64, peer: u64, id: LogId) -> bool {
        let found = self.store.region(region).filter(|found| found.peer() == peer);
        let Some(found) = found else { return false };
        if found.status().applied.is_some_and(|applied| applied.index >= id.index) {
            return true;
        }
        let stored = self.engine.get(Family::RaftLog, &key::raft_log(region, id.index)).unwrap();
        let entry = stored.map(|bytes| Entry::decode(&Bytes::copy_from_slice(&bytes)).unwrap());
        entry.is_some_and(|entry| entry.log_id == id)
    }

    /// Rows in all data families, whichever Region they belong to.
    pub fn count_rows(&self) -> usize {
        let mut rows = 0;
        for family in Family::DATA {
            let mut cursor =
                self.engine.cursor(family, KeyRange::all(), Direction::Forward).unwrap();
            while cursor.next().unwrap().is_some() {
                rows += 1;
            }
        }
        rows
    }

    /// What the machine has in memory is what is in the engine.
    pub fn check_memory(&self) {
        let mut cursor =
            self.engine.cursor(Family::Metadata, KeyRange::all(), Direction::Forward).unwrap();
        let mut stored = std::collections::BTreeMap::new();
        while let Some((key, value)) = cursor.next().unwrap() {
            stored.insert(key.to_vec(), value.to_vec());
        }
        assert_eq!(*self.toy.rows.lock().unwrap(), stored);
    }
}

/// Writes to a Region, whatever its epoch is.
pub async fn write(region: &Region<Toy>, commands: &[Command]) -> Result<Vec<Reply>, ProposeError> {
    let done = region.propose(region.descriptor().epoch, commands.to_vec()).await?;
    Ok(replies(done))
}

/// The replies to commands that were all carried out.
pub fn replies(done: Vec<Done<Command, Reply>>) -> Vec<Reply> {
    let reply = |done| match done {
        Done::Reply(reply) => reply,
        other => panic!("{other:?}"),
    };
    done.into_iter().map(reply).collect()
}
