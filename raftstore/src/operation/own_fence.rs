//! The [fence](crate::health::fence) of a store that was given none.
//!
//! ```text
//!   open        records the run; a directory that was found stale does not open
//!   bootstrap   asks all stores outside the Region; awaits the other voters, and greets them
//!   run         greets the stores of all Regions; once stale, stops every Region
//! ```

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use neokv_encoding::raft::PeerRole;
use neokv_encoding::region::Descriptor;
use neokv_engine::Engine;

use crate::base::blocking::blocking;
use crate::base::error::StoreError;
use crate::config::{Config, Execution};
use crate::health::fence::{Fence, FenceError};
use crate::machine::StateMachine;
use crate::store::Inner;
use crate::transport::greeter::Greeter;

/// The pause between greetings, by which a stale store learns that it is.
const INTERVAL: Duration = Duration::from_secs(1);

/// The pause while a store is awaited.
const AWAITING_INTERVAL: Duration = Duration::from_millis(100);

/// Opens the fence, unless the store has been given one or needs none.
pub(super) async fn open(
    engine: &Engine,
    config: &Config,
) -> Result<Option<Arc<Fence>>, StoreError> {
    // A stepped history has only the messages that its test delivers.
    if config.fence.is_some() || config.stands_alone || config.execution == Execution::Stepped {
        return Ok(None);
    }
    let engine = engine.clone();
    let accept_stale = config.trust_directory;
    match blocking(move || Fence::open(&engine, accept_stale)).await.map_err(not_written)? {
        Ok(fence) => {
            // Waiting for every other voter would let one that is down block each restart.
            fence.trust();
            Ok(Some(fence))
        }
        Err(FenceError::Stale(why)) => Err(StoreError::Stale { why }),
        Err(FenceError::Io(source)) => Err(not_written(source)),
    }
}

fn not_written(source: io::Error) -> StoreError {
    StoreError::Io { what: "failed to update the lineage file".into(), source }
}

/// Greets until the store ends or is found stale.
pub(super) async fn run<M: StateMachine>(store: Weak<Inner<M>>, greeter: Arc<Greeter>) {
    let why = tokio::select! {
        () = keep_greeting(&store, &greeter) => return,
        why = greeter.fence.found_stale() => StoreError::Stale { why }.to_string(),
    };
    tracing::error!(why, "stopping all Regions");
    // If it fails, the periodic save reports that, and tries again.
    let _failed = greeter.write(Fence::save).await;
    let Some(inner) = store.upgrade() else { return };
    let _one_at_a_time = inner.lifecycle.lock().await;
    for region in inner.directory.all() {
        region.end(&why).await;
    }
}

async fn keep_greeting<M: StateMachine>(store: &Weak<Inner<M>>, greeter: &Greeter) {
    while let Some(stores) = store.upgrade().map(|inner| inner.neighbours()) {
        greeter.greet_all(&stores).await;
        let is_awaiting = stores.iter().any(|store| greeter.fence.awaits(*store));
        let pause = if is_awaiting { AWAITING_INTERVAL } else { INTERVAL };
        let _elapsed = tokio::time::timeout(pause, greeter.awaiting.notified()).await;
    }
}

impl<M: StateMachine> Inner<M> {
    /// The other stores of the Regions here.
    fn neighbours(&self) -> BTreeSet<u64> {
        let mut stores = self.directory.stores();
        stores.remove(&self.config.store_id);
        stores
    }

    /// Fails if the store's own fence has found its directory stale.
    pub(super) fn refuse_if_stale(&self) -> Result<(), StoreError> {
        let why = self.greeter.get().and_then(|greeter| greeter.fence.stale());
        why.map_or(Ok(()), |why| Err(StoreError::Stale { why }))
    }

    /// Before a store's first Region is bootstrapped: asks the stores that are not in it whether
    /// they know an earlier directory. The Region may have grown onto them since it began.
    pub(super) async fn ask_other_stores(&self, region: &Descriptor) -> Result<(), StoreError> {
        let Some(greeter) = self.greeter.get() else { return Ok(()) };
        if !self.directory.all().is_empty() {
            return Ok(());
        }
        let mut stores = BTreeSet::from_iter(self.transport.stores());
        stores.retain(|store| region.peers.iter().all(|peer| peer.store != *store));
        let unreachable = greeter.check_with(&stores).await;
        self.refuse_if_stale()?;
        if unreachable.is_empty() || self.config.trust_directory {
            return Ok(());
        }
        Err(StoreError::Unchecked { stores: unreachable })
    }

    /// Before a Region is bootstrapped: awaits those of its voters that share no Region with this
    /// store yet, and returns them. They may know an earlier directory of it.
    pub(super) async fn await_voters(
        &self,
        region: &Descriptor,
    ) -> Result<BTreeSet<u64>, StoreError> {
        let voters = region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        let mut stores: BTreeSet<u64> = voters.map(|peer| peer.store).collect();
        stores.remove(&self.config.store_id);
        let is_checked = !stores.is_empty() && !self.config.trust_directory;
        let Some(greeter) = self.greeter.get().filter(|_| is_checked) else {
            return Ok(BTreeSet::new());
        };
        let strangers = &stores - &self.neighbours();
        if !strangers.is_empty() {
            let awaited = strangers.clone();
            greeter
                .write(move |fence| fence.await_witnesses(&awaited))
                .await
                .map_err(not_written)?;
        }
        Ok(strangers)
    }

    /// After the Region is recorded, so that their marks cover it: greets the awaited voters.
    pub(super) async fn greet_voters(&self, stores: &BTreeSet<u64>) -> Result<(), StoreError> {
        if let Some(greeter) = self.greeter.get().filter(|_| !stores.is_empty()) {
            greeter.greet_all(stores).await;
            greeter.awaiting.notify_one();
        }
        self.refuse_if_stale()
    }
}
