//! A simulated process: a tokio runtime that runs only when it has input or a timer is due.
//!
//! A step ends where the runtime would block in `epoll_wait`. The timeout of that call says when
//! its next timer is due.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::os::fd::RawFd;
use std::task::{Poll, Waker};

use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

use crate::{clock, network, threads};

/// How a program has ended.
pub type Exit = Result<(), String>;

thread_local! {
    /// Ends the current step.
    static STEP: Cell<Option<Waker>> = const { Cell::new(None) };
    /// For how many milliseconds the current runtime would block.
    static PARKED: Cell<Option<u64>> = const { Cell::new(None) };
    /// The host of each file through which a runtime is woken.
    static WAKERS: RefCell<BTreeMap<RawFd, usize>> = const { RefCell::new(BTreeMap::new()) };
    /// A bit for each host that was woken since its last step.
    static WOKEN: Cell<u64> = const { Cell::new(0) };
}

/// A running program. Dropping it kills every task and closes every socket.
pub struct Process {
    runtime: Runtime,
    due_ms: u64,
    main: JoinHandle<Exit>,
}

impl Process {
    /// Starts a program on the current host.
    pub fn start(main: impl Future<Output = Exit> + Send + 'static) -> io::Result<Process> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let main = runtime.spawn(main);
        Ok(Process { runtime, due_ms: 0, main })
    }

    /// Runs what sockets and timers have made ready, until nothing is.
    pub fn step(&mut self) -> Option<Exit> {
        let (host, now) = (clock::context().host, clock::now_ms());
        let has_input = WOKEN.get() & 1 << host != 0 || network::with(|it| it.has_events(host));
        if now < self.due_ms && !has_input && !threads::is_any_due() {
            return None;
        }
        PARKED.set(None);
        self.runtime.block_on(async {
            threads::resume_due();
            let parked = poll_fn(|cx| {
                STEP.set(Some(cx.waker().clone()));
                PARKED.get().map_or(Poll::Pending, Poll::Ready)
            });
            self.due_ms = now.saturating_add(parked.await);
            STEP.set(None);
            WOKEN.set(WOKEN.get() & !(1 << host));
            match self.main.is_finished() {
                true => Some((&mut self.main).await.unwrap_or_else(|error| Err(error.to_string()))),
                false => None,
            }
        })
    }

    /// Adds a task.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Destructors may need the threads' locks. No task runs again, so nothing is sent.
        let _runtime = self.runtime.enter();
        threads::finish();
    }
}

/// The current runtime has nothing to do for so long.
pub fn park(ms: u64) {
    PARKED.set(Some(ms));
    STEP.take().into_iter().for_each(Waker::wake);
}

/// Notes that a write to this file wakes the current host.
pub fn add_waker(fd: RawFd) {
    WAKERS.with_borrow_mut(|wakers| wakers.insert(fd, clock::context().host));
}

pub fn forget_waker(fd: RawFd) {
    WAKERS.with_borrow_mut(|wakers| wakers.remove(&fd));
}

/// Wakes the runtime that this file belongs to. False if it is another file.
pub fn wake(fd: RawFd) -> bool {
    let host = WAKERS.with_borrow(|wakers| wakers.get(&fd).copied());
    host.inspect(|host| WOKEN.set(WOKEN.get() | 1 << host)).is_some()
}
