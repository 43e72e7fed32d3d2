//! Carries the greetings of a store's own [fence](crate::health::fence).
//!
//! ```text
//!   question   a probe · bytes (greeting)
//!   answer     the answer to a probe · bytes (greeting)
//! ```
//!
//! They travel in probes, which every transport carries. A store without a fence of its own
//! answers the probe alone, and so vouches for nobody.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::future::join_all;
use neokv_engine::Engine;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::Notify;

use super::probe::read_answer;
use super::wire::{Reader, Writer};
use super::{Message, MessageKind, Transport, TransportError};
use crate::base::blocking::blocking;
use crate::health::fence::{Fence, Greeting, Rejection};

/// How long a greeting waits for its answer, which may take a sync and a greeting in return.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Greets other stores for one store, and answers their greetings.
pub(crate) struct Greeter {
    /// This store's id.
    pub(crate) store: u64,
    pub(crate) fence: Arc<Fence>,
    /// Keeps the directory locked while the fence writes to it.
    pub(crate) engine: Engine,
    pub(crate) transport: Arc<dyn Transport>,
    /// Told when the fence begins to await a store.
    pub(crate) awaiting: Notify,
    /// The stores that have answered their last probe without a greeting.
    pub(crate) without_marks: Mutex<BTreeSet<u64>>,
}

/// The asking store and its greeting, if a probe has one.
pub(crate) fn greeting_in(probe: Bytes) -> Option<(u64, Greeting)> {
    let mut from = Reader::new(probe).ok()?;
    let store = from.u64().ok()?;
    Some((store, Greeting::decode(from.bytes().ok()?).ok()?))
}

impl Greeter {
    /// Whether a store is sent [marks](super::marks). One of release 0.1.7 could not decode them.
    pub(crate) fn keeps_marks(&self, store: u64) -> bool {
        !self.without_marks.lock().contains(&store)
    }

    /// Greets these stores at the same time. One that does not answer is not an error.
    pub(crate) async fn greet_all(&self, stores: &BTreeSet<u64>) {
        join_all(stores.iter().map(|store| self.greet(*store, self.fence.greeting(*store)))).await;
    }

    /// Greets those of these stores that have left no mark here, so that both sides have one.
    pub(crate) async fn greet_unknown(&self, mut stores: BTreeSet<u64>) {
        stores.remove(&self.store);
        for known in self.fence.witnessed() {
            stores.remove(&known.store);
        }
        self.greet_all(&stores).await;
    }

    /// Asks these stores whether this one's directory is stale. Their answers vouch for nothing.
    /// Returns those that have not answered.
    pub(crate) async fn check_with(&self, stores: &BTreeSet<u64>) -> Vec<u64> {
        let check = |store: u64| async move {
            match self.ask(store, &self.fence.greeting(store)).await {
                Ok(answer) => {
                    self.fence.check_own(self.store, store, &answer);
                    None
                }
                // It has answered the probe alone, so it keeps no marks.
                Err(TransportError::Garbled(_)) => None,
                Err(_) => Some(store),
            }
        };
        let unreachable = join_all(stores.iter().copied().map(check)).await;
        unreachable.into_iter().flatten().collect()
    }

    /// Greets a store. Its answer vouches for this one, or finds it stale. Returns whether it has
    /// answered.
    pub(super) async fn greet(&self, store: u64, greeting: Greeting) -> bool {
        let answer = match self.ask(store, &greeting).await {
            Ok(answer) => answer,
            Err(error) => {
                tracing::debug!(store, %error, "failed to greet a store");
                return false;
            }
        };
        let was_awaited = self.fence.awaits(store);
        self.fence.check_own(self.store, store, &answer);
        // A stale store learns of it from the mark in the next greeting.
        let unsaved = self.fence.witness(store, &answer).ok().flatten();
        self.fence.vouched_by(store);
        // The periodic save reports a failure, and tries again.
        if let Some(run) = unsaved {
            let _failed = self.write(move |fence| fence.save_run(&run)).await;
        } else if was_awaited {
            let _failed = self.write(Fence::save).await;
        }
        true
    }

    async fn ask(&self, store: u64, greeting: &Greeting) -> Result<Greeting, TransportError> {
        let body = Writer::new().u64(self.store).bytes(&greeting.encode_to_vec()).finish();
        let message = Message { kind: MessageKind::Probe, ..Message::command(0, body) };
        let answer = tokio::time::timeout(TIMEOUT, self.transport.call(store, message)).await;
        let answer = answer.map_err(|_| {
            let why = format!("no response within {TIMEOUT:?}");
            TransportError::Unreachable { store, why, sent: true }
        })?;
        let mut from = Reader::new(answer?)?;
        read_answer(&mut from)?;
        let greeting = from.bytes();
        if greeting.is_ok() {
            self.without_marks.lock().remove(&store);
        } else {
            self.without_marks.lock().insert(store);
        }
        Greeting::decode(greeting?).map_err(|error| TransportError::Garbled(error.to_string()))
    }

    /// Checks the greeting of a store, and appends this store's to the answer to its probe.
    /// `is_neighbour`: a Region that is recorded here has a peer there.
    pub(crate) async fn answer(
        &self,
        store: u64,
        is_neighbour: bool,
        greeting: Greeting,
        to_probe: Bytes,
    ) -> Result<Bytes, TransportError> {
        let refused = |why: String| TransportError::Refused { store: self.store, why };
        self.without_marks.lock().remove(&store);
        self.fence.check_own(self.store, store, &greeting);
        if let Some(why) = self.fence.stale() {
            return Err(refused(why));
        }
        match self.fence.witness(store, &greeting) {
            Ok(None) => {}
            Ok(Some(run)) => {
                let saved = self.write(move |fence| fence.save_run(&run)).await;
                saved.map_err(|error| refused(format!("failed to save a mark: {error}")))?;
            }
            // The answer has the mark that it lacks.
            Err(Rejection::Stale(why)) => tracing::warn!(store, why, "found a stale store"),
            Err(Rejection::Refused(why)) => return Err(refused(why)),
        }
        // So all voters may vote as soon as the last of them has bootstrapped. Before the
        // Region is recorded here, a mark would cover nothing that an emptied directory lacks.
        if is_neighbour && self.fence.awaits(store) && !greeting.is_return {
            let mut in_return = self.fence.greeting(store);
            in_return.is_return = true;
            self.greet(store, in_return).await;
        }
        let own = self.fence.greeting(store).encode_to_vec();
        let mut answer = BytesMut::from(to_probe);
        answer.put_u32(u32::try_from(own.len()).unwrap_or(u32::MAX));
        answer.put_slice(&own);
        Ok(answer.freeze())
    }

    /// Has the fence write its file, on a thread that may wait for the disk.
    pub(crate) async fn write(
        &self,
        write: impl FnOnce(&Fence) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let fence = Arc::clone(&self.fence);
        let engine = self.engine.clone();
        let written = blocking(move || {
            let _locked = engine;
            write(&fence)
        });
        written.await?
    }
}
