//! A watch channel for few receivers.
//!
//! openraft sends on a dozen watch channels for every entry, and mostly nobody waits. Tokio's
//! channel is built for many receivers on many threads, and locks eight wait lists for each send.
//! This one has a single list.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};

use openraft_rt::watch::{self, RecvError, SendError};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use smallvec::SmallVec;

/// The channel, as openraft names it.
pub(crate) struct Watch;

struct Shared<T> {
    value: RwLock<T>,
    /// Counts the changes. It grows under the write lock of `value`.
    version: AtomicU64,
    /// The receivers that wait, by their ids. A change takes this lock after `version` has grown,
    /// and a receiver compares `version` under it, so no wake-up is lost.
    waiting: Mutex<SmallVec<[(u64, Waker); 2]>>,
    senders: AtomicUsize,
    receivers: AtomicUsize,
    next_id: AtomicU64,
}

pub(crate) struct Sender<T>(Arc<Shared<T>>);

pub(crate) struct Receiver<T> {
    shared: Arc<Shared<T>>,
    id: u64,
    /// The version that it has seen.
    seen: u64,
}

impl<T> Shared<T> {
    fn receiver(self: &Arc<Self>, seen: u64) -> Receiver<T> {
        self.receivers.fetch_add(1, Ordering::Relaxed);
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        Receiver { shared: Arc::clone(self), id, seen }
    }

    fn wake_all(&self) {
        let mut waiting = self.waiting.lock();
        if !waiting.is_empty() {
            let woken = std::mem::take(&mut *waiting);
            // A waker may drop its task, and with it a receiver of this channel.
            drop(waiting);
            woken.into_iter().for_each(|(_, waker)| waker.wake());
        }
    }
}

impl watch::Watch for Watch {
    type Sender<T: Send + Sync> = Sender<T>;
    type Receiver<T: Send + Sync> = Receiver<T>;
    type Ref<'a, T: Send + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: Send + Sync>(value: T) -> (Sender<T>, Receiver<T>) {
        let shared = Arc::new(Shared {
            value: RwLock::new(value),
            version: AtomicU64::new(0),
            waiting: Mutex::default(),
            senders: AtomicUsize::new(1),
            receivers: AtomicUsize::new(0),
            next_id: AtomicU64::new(0),
        });
        let receiver = shared.receiver(0);
        (Sender(shared), receiver)
    }
}

impl<T: Send + Sync> watch::WatchSender<Watch, T> for Sender<T> {
    fn send(&self, mut value: T) -> Result<(), SendError<T>> {
        if self.0.receivers.load(Ordering::Relaxed) == 0 {
            return Err(SendError(value));
        }
        // The old value is dropped outside the lock.
        self.send_if_modified(|current| {
            std::mem::swap(current, &mut value);
            true
        });
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let mut value = self.0.value.write();
        if !modify(&mut value) {
            return false;
        }
        self.0.version.fetch_add(1, Ordering::Release);
        drop(value);
        self.0.wake_all();
        true
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.0.value.read()
    }

    fn subscribe(&self) -> Receiver<T> {
        self.0.receiver(self.0.version.load(Ordering::Acquire))
    }
}

impl<T: Send + Sync> watch::WatchReceiver<Watch, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        let mut wait = Wait { receiver: self, is_listed: false };
        // Within the task's budget, so that a loop over changes cannot starve other tasks.
        tokio::task::coop::cooperative(poll_fn(|cx| wait.poll(cx))).await
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.shared.value.read()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        let value = self.shared.value.read();
        self.seen = self.shared.version.load(Ordering::Acquire);
        value
    }
}

/// A wait for a change. Dropping it takes the receiver off the list.
struct Wait<'a, T> {
    receiver: &'a mut Receiver<T>,
    is_listed: bool,
}

impl<T> Wait<'_, T> {
    fn poll(&mut self, cx: &Context<'_>) -> Poll<Result<(), RecvError>> {
        let Receiver { shared, id, seen } = &mut *self.receiver;
        let mut waiting = shared.waiting.lock();
        // In this order, so that a value sent just before the close is seen.
        let is_closed = shared.senders.load(Ordering::Acquire) == 0;
        let version = shared.version.load(Ordering::Acquire);
        if std::mem::replace(seen, version) != version {
            return Poll::Ready(Ok(()));
        } else if is_closed {
            return Poll::Ready(Err(RecvError(())));
        }
        self.is_listed = true;
        match waiting.iter_mut().find(|(other, _)| other == id) {
            Some((_, waker)) => waker.clone_from(cx.waker()),
            None => waiting.push((*id, cx.waker().clone())),
        }
        Poll::Pending
    }
}

impl<T> Drop for Wait<'_, T> {
    fn drop(&mut self) {
        if self.is_listed {
            let Receiver { shared, id, .. } = &*self.receiver;
            shared.waiting.lock().retain(|(other, _)| other != id);
        }
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Sender<T> {
        self.0.senders.fetch_add(1, Ordering::Relaxed);
        Sender(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.0.senders.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.wake_all();
        }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Receiver<T> {
        self.shared.receiver(self.seen)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.shared.receivers.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use openraft_rt::watch::{Watch as _, WatchReceiver, WatchSender};

    use super::Watch;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn no_wake_up_is_lost_between_threads() {
        let ((ping, mut pinged), (pong, mut ponged)) = (Watch::channel(0), Watch::channel(0));
        let echo = tokio::spawn(async move {
            while pinged.changed().await.is_ok() {
                pong.send(*pinged.borrow_and_update()).unwrap();
            }
        });
        for number in 1..20_000 {
            ping.send(number).unwrap();
            ponged.wait_until_ge(&number).await.unwrap();
        }
        drop(ping);
        echo.await.unwrap();
    }

    #[test]
    fn a_cancelled_wait_leaves_nothing_behind_and_misses_no_change() {
        let (sender, mut receiver) = Watch::channel(0);
        assert!(receiver.changed().now_or_never().is_none());
        assert!(sender.0.waiting.lock().is_empty());
        sender.send(1).unwrap();
        drop(sender);
        assert!(receiver.changed().now_or_never().unwrap().is_ok());
        assert!(receiver.changed().now_or_never().unwrap().is_err());
    }
}
