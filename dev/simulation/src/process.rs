//! A simulated process: a tokio runtime that runs only when it is stepped.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Poll, Waker};

use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

/// How a program has ended.
pub type Exit = Result<(), String>;

/// A running program. Dropping it kills every task and closes every socket.
pub struct Process {
    runtime: Runtime,
    /// Whom to wake when no task is ready. Taken then.
    idle: Arc<Mutex<Option<Waker>>>,
    main: JoinHandle<Exit>,
}

impl Process {
    pub fn start(main: impl Future<Output = Exit> + Send + 'static) -> io::Result<Process> {
        let idle = Arc::new(Mutex::new(None));
        let parked = Arc::clone(&idle);
        let wake = move || parked.lock().take().into_iter().for_each(Waker::wake);
        let runtime = Builder::new_current_thread().enable_all().on_thread_park(wake).build()?;
        let main = runtime.spawn(main);
        Ok(Process { runtime, idle, main })
    }

    /// Runs what sockets and timers have made ready, until nothing is.
    pub fn step(&mut self) -> Option<Exit> {
        self.runtime.block_on(async {
            // This polls sockets and timers without waiting for them.
            tokio::task::yield_now().await;
            let mut is_first = true;
            let until_idle = poll_fn(|cx| {
                let mut idle = self.idle.lock();
                if std::mem::take(&mut is_first) {
                    *idle = Some(cx.waker().clone());
                }
                if idle.is_some() { Poll::Pending } else { Poll::Ready(()) }
            });
            until_idle.await;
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
