//! A store whose answers to appends are held back, as by a long round trip.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use neokv_raftstore::Consistency;
use neokv_raftstore::transport::{Endpoint, Message, MessageKind, TransportError};
use tokio::sync::watch;

/// Stands before a store. Everything is delivered at once.
pub struct Gate {
    store: Arc<dyn Endpoint>,
    /// The Region whose answers are held.
    closed: watch::Sender<Option<u64>>,
}

impl Gate {
    pub fn before(store: Arc<dyn Endpoint>) -> Arc<Gate> {
        Arc::new(Gate { store, closed: watch::Sender::new(None) })
    }

    pub fn close(&self, region: u64) {
        self.closed.send_replace(Some(region));
    }

    pub fn open(&self) {
        self.closed.send_replace(None);
    }
}

impl Endpoint for Gate {
    fn receive(&self, message: Message) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let (region, is_append) = (message.region, message.kind == MessageKind::Append);
        let (answer, mut closed) = (self.store.receive(message), self.closed.subscribe());
        Box::pin(async move {
            let answer = answer.await;
            let _ = closed.wait_for(|held| !is_append || *held != Some(region)).await;
            answer
        })
    }

    fn compare(&self, region: u64) -> BoxFuture<'static, Result<Consistency, TransportError>> {
        self.store.compare(region)
    }

    fn connected(&self, from: u64) -> Box<dyn Any + Send + Sync> {
        self.store.connected(from)
    }
}
