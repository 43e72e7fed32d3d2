//! How a store opens.
//!
//! ```text
//!   1. snapshots whose install a crash interrupted are installed          no group runs yet
//!   2. replicas whose removal was applied and not finished are cleared away
//!   3. the groups of all others start, many at a time: each reads a few records, no log
//!   4. Raft applies what the log holds beyond the applied record; lone voters campaign
//! ```
//!
//! [`Store::open`] returns after 3. [`Region::wait_serving`](crate::Region::wait_serving) tells
//! when a Region serves.
//!
//! # Rows that nobody owns
//!
//! A removal that a crash has interrupted leaves rows that no replica owns: those of a tombstone
//! that still has a descriptor. Step 2 clears them. Any others have no explanation: the records of
//! a Region were lost, or files of two stores were mixed. They may be the only copy of somebody's
//! data, so the start is refused, before step 1 and again after it, and nothing is changed.
//!
//! An install that was begun may have left rows in ranges that no record names. Step 1 finishes it.
//! If it cannot, its Region does not start, and as long as the operator has not removed that
//! replica no row can be told to be without an explanation: none is cleared, and the start goes on.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use neokv_encoding::region::ReplicaState;
use neokv_engine::Engine;
use tokio::sync::Notify;

use crate::base::blocking::blocking;
use crate::base::error::StoreError;
use crate::base::task;
use crate::config::{Config, Execution};
use crate::machine::StateMachine;
use crate::operation::{
    Dispatch, check_quorum, consistency, hibernate, own_fence, step_down, takeover,
};
use crate::snapshot::{self, Broken};
use crate::state::records::{self, Recorded};
use crate::store::{Inner, Store, disk_work, janitor};
use crate::transport::Transport;
use crate::transport::greeter::Greeter;
use crate::transport::marks::Marking;

/// Regions that are started at the same time.
const STARTING: usize = 32;

impl<M: StateMachine> Store<M> {
    /// Opens the store on an engine, recovers every Region and starts its group.
    ///
    /// # Errors
    ///
    /// [`StoreError`] when a record is damaged, there are rows that no Region owns and nothing
    /// explains ([`StoreError::UnknownRows`]), the directory is another store's or was found stale
    /// ([`StoreError::Stale`]), or the engine fails. Nothing is served then. A Region that cannot
    /// start is not an error of its store: [`Region::stopped`](crate::Region) says why.
    pub async fn open(
        engine: Engine,
        machine: Arc<M>,
        mut config: Config,
        transport: Arc<dyn Transport>,
    ) -> Result<Store<M>, StoreError> {
        let greeter = own_fence::open(&engine, &config).await?.map(|fence| {
            config.fence = Some(Arc::clone(&fence));
            Arc::new(Greeter {
                store: config.store_id,
                fence,
                engine: engine.clone(),
                transport: Arc::clone(&transport),
                awaiting: Notify::new(),
                without_marks: Default::default(),
            })
        });
        let transport = match &greeter {
            Some(greeter) => Arc::new(Marking::new(greeter)),
            None => transport,
        };
        let inner = Inner::new(engine, machine, config, transport, Dispatch::of)?;
        let store = Store(inner);
        if let Err(error) = store.recover().await {
            store.shutdown().await;
            return Err(error);
        }
        if let Some(greeter) = greeter {
            let greeter = Arc::clone(store.0.greeter.get_or_init(|| greeter));
            task::spawn_on(&store.0.handle, own_fence::run(Arc::downgrade(&store.0), greeter));
        }
        task::spawn_on(&store.0.handle, janitor::run(Arc::downgrade(&store.0)));
        task::spawn_on(&store.0.handle, takeover::run(Arc::downgrade(&store.0)));
        let config = store.config();
        if config.execution == Execution::Threads && !config.stands_alone {
            task::spawn_on(&store.0.handle, check_quorum::run(Arc::downgrade(&store.0)));
        }
        if let Some(monitor) = &config.monitor {
            task::spawn_on(
                &store.0.handle,
                step_down::run(Arc::downgrade(&store.0), Arc::clone(monitor)),
            );
            if !config.stands_alone {
                task::spawn_on(
                    &store.0.handle,
                    hibernate::run(Arc::downgrade(&store.0), Arc::clone(monitor)),
                );
            }
        }
        if config.fence.is_some() || !config.log_retention.is_zero() {
            task::spawn_on(&store.0.handle, disk_work::run(Arc::downgrade(&store.0)));
        }
        if neokv_engine::simulation::is_active() {
            task::spawn_on(&store.0.handle, disk_work::simulate(Arc::downgrade(&store.0)));
        }
        if let Some(interval) = config.reclaim_interval {
            task::spawn_on(&store.0.handle, disk_work::reclaim(Arc::downgrade(&store.0), interval));
        }
        // Replicas are compared where there are others.
        if let Some(interval) = store.config().consistency_interval
            && !store.config().stands_alone
        {
            task::spawn_on(&store.0.handle, consistency::run(Arc::downgrade(&store.0), interval));
        }
        Ok(store)
    }

    /// Steps 1 to 3. One Region that cannot start does not keep the others from starting: it is
    /// stopped, and says why.
    async fn recover(&self) -> Result<(), StoreError> {
        let inner = Arc::clone(&self.0);
        // Entries that a start applies again may want to start or remove replicas, too: they wait.
        let _one_at_a_time = inner.lifecycle.lock().await;
        let failed = |source| StoreError::Io { what: "failed to recover the store".into(), source };
        let store = Arc::clone(&inner);
        let Recovered { living, mut broken } =
            blocking(move || recover_records(&store)).await.map_err(failed)??;
        let starting = living.into_iter().map(|recorded| {
            let cause = broken.remove(&recorded.region);
            let inner = &inner;
            async move {
                match cause {
                    Some(cause) => inner.list_stopped(recorded, &cause),
                    // A failure is in the log, and in the Region's status.
                    None => drop(inner.start_region(recorded, true).await),
                }
            }
        });
        stream::iter(starting).buffer_unordered(STARTING).for_each(async |()| ()).await;
        Ok(())
    }
}

/// What the records say at a start.
struct Recovered {
    /// The replicas that live here.
    living: Vec<Recorded>,
    /// Those of them that cannot start.
    broken: Broken,
}

/// Finishes what a crash interrupted; returns the replicas that live here. Blocks on disk.
fn recover_records<M: StateMachine>(inner: &Inner<M>) -> Result<Recovered, StoreError> {
    refuse_other_store(inner)?;
    refuse_unknown_rows(inner)?;
    let broken = snapshot::recover(&inner.engine, &*inner.machine, &inner.config.snapshot_dir)?;
    let all_explained = refuse_unknown_rows(inner)?;
    let mut living = Vec::new();
    for recorded in records::all(&inner.engine)? {
        let region = recorded.region;
        if recorded.replica.state != ReplicaState::Tombstone {
            living.push(recorded);
        } else if all_explained && records::has_remains(&inner.engine, region)? {
            inner.destroy_records(region)?;
        }
    }
    Ok(Recovered { living, broken })
}

/// Refuses the directory of another store, whose peers would answer in the place of this one's.
fn refuse_other_store<M: StateMachine>(inner: &Inner<M>) -> Result<(), StoreError> {
    let own = inner.config.store_id;
    for Recorded { region, replica, descriptor } in records::all(&inner.engine)? {
        // A lone peer is never asked by another, wherever it runs.
        let peers = descriptor.map(|it| it.peers).filter(|peers| peers.len() > 1);
        let peer = peers.into_iter().flatten().find(|peer| peer.id == replica.peer);
        if let Some(peer) = peer.filter(|peer| peer.store != own) {
            let why = format!("this directory belongs to store {}, not to store {own}", peer.store);
            return Err(StoreError::Refused { region, why });
        }
    }
    Ok(())
}

/// Refuses to go on with rows that no Region owns and no interrupted operation explains. Blocks on
/// disk. `false`: an install is not finished, so nothing can be said about such rows.
fn refuse_unknown_rows<M: StateMachine>(inner: &Inner<M>) -> Result<bool, StoreError> {
    let engine = &inner.engine;
    for unfinished in engine.unfinished_ingests()? {
        let replica = records::replica(engine, unfinished.region)?;
        if replica.is_some_and(|replica| replica.state != ReplicaState::Tombstone) {
            return Ok(false);
        }
    }
    // Without a snapshot: nobody writes yet, and the end of a snapshot makes RocksDB compact every
    // small family, at every start.
    let unexplained = records::unexplained(engine, &*inner.machine)?;
    let found = records::first_rows(engine, unexplained)?;
    if found.is_empty() { Ok(true) } else { Err(StoreError::UnknownRows { found }) }
}
