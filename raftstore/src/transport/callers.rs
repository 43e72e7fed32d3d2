//! Which other stores have a connection to this one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::Connected;

/// For every store a channel that says since when it is connected: each of its connections holds a
/// receiver.
#[derive(Debug, Default)]
pub(crate) struct Callers(Mutex<BTreeMap<u64, Arc<watch::Sender<SystemTime>>>>);

impl Callers {
    /// A store has opened a connection, which lasts until the result is dropped.
    pub(crate) fn connected(&self, store: u64) -> watch::Receiver<SystemTime> {
        let mut stores = self.0.lock();
        stores.retain(|_, one| one.receiver_count() > 0);
        let first = || Arc::new(watch::Sender::new(SystemTime::now()));
        stores.entry(store).or_insert_with(first).subscribe()
    }

    /// The stores that are connected, by id.
    pub(crate) fn connections(&self) -> Vec<Connected> {
        let stores = self.0.lock();
        let open = stores.iter().filter(|(_, one)| one.receiver_count() > 0);
        let incoming =
            |store, since| Connected { store, is_outgoing: false, since, waiting_bytes: 0 };
        open.map(|(store, one)| incoming(*store, *one.borrow())).collect()
    }

    /// Returns when a store has no connection to this one.
    pub(crate) async fn gone(&self, store: u64) {
        let connections = self.0.lock().get(&store).cloned();
        if let Some(connections) = connections {
            connections.closed().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_store_is_gone_when_its_last_connection_has_ended() {
        let callers = Callers::default();
        assert_eq!(callers.gone(1).now_or_never(), Some(()), "it was never here");
        let (first, second) = (callers.connected(1), callers.connected(1));
        let mut gone = Box::pin(callers.gone(1));
        assert_eq!((&mut gone).now_or_never(), None);
        drop(first);
        assert_eq!((&mut gone).now_or_never(), None);
        drop(second);
        assert_eq!((&mut gone).now_or_never(), Some(()));
        drop(gone);
        // Many that come and go leave nothing behind.
        (0..1000).for_each(|store| drop(callers.connected(store)));
        assert!(callers.0.lock().len() <= 1);
    }
}
