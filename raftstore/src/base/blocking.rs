//! Work that blocks on the disk, away from the threads that keep heartbeats alive.

use std::any::Any;
use std::io;
use std::pin::pin;
use std::time::Duration;

use futures_util::{FutureExt, TryFutureExt};
use neokv_engine::simulation::{self, Place, Simulator};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::{JoinError, JoinHandle};

/// Runs `work` on a thread that may block, and waits for it. On a runtime of one thread, which only
/// tests that step through a history use, it runs at once: there nothing else runs meanwhile, and
/// every run repeats the one before.
///
/// # Errors
///
/// The work panicked, or the runtime is ending.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let work = erase(work);
    if let Some(simulator) = simulation::simulator() {
        return Ok(restore(Box::pin(simulated(simulator, work)).await));
    }
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return Ok(restore(work()));
    }
    Ok(restore(start(work).await?))
}

/// Tokio's function of this name. A simulation runs `work` on a simulated thread.
pub fn spawn_blocking<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(
    work: F,
) -> impl Future<Output = Result<T, JoinError>> + Unpin + Send + use<T, F> {
    start(erase(work)).map_ok(restore)
}

/// Work whose types are erased, so that Tokio's task machinery is compiled once for all of it.
type Work = Box<dyn FnOnce() -> Erased + Send>;
type Erased = Box<dyn Any + Send>;

fn erase<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Work {
    Box::new(move || Box::new(work()))
}

fn restore<T: 'static>(result: Erased) -> T {
    match result.downcast() {
        Ok(result) => *result,
        Err(_) => unreachable!("work returns the type that was erased"),
    }
}

fn start(work: Work) -> JoinHandle<Erased> {
    match simulation::simulator() {
        Some(simulator) => tokio::spawn(simulated(simulator, work)),
        None => tokio::task::spawn_blocking(work),
    }
}

async fn simulated(simulator: &dyn Simulator, work: Work) -> Erased {
    let (sender, result) = tokio::sync::oneshot::channel();
    simulator.spawn(Box::new(move || {
        simulation::with_stalls(|| simulation::stall(Place::Blocking));
        let _nobody_waits = sender.send(work());
    }));
    match result.await {
        Ok(result) => result,
        // It has panicked, which fails the simulation.
        Err(_) => std::future::pending().await,
    }
}

/// Waits for a future on a thread that may block. `None` only in a simulation, if it never ends.
pub fn block_on<T>(runtime: &Handle, future: impl Future<Output = T>) -> Option<T> {
    if !simulation::is_active() {
        return Some(runtime.block_on(future));
    }
    // A simulated thread can only sleep, for 10 ms or more. It must end even if its server is
    // killed, and so runs no task.
    let mut future = pin!(tokio::task::coop::unconstrained(future));
    for _ in 0..10_000 {
        match future.as_mut().now_or_never() {
            None => std::thread::sleep(Duration::from_millis(10)),
            done => return done,
        }
    }
    None
}

/// Marks a place at which a simulation may delay a task.
#[inline]
pub async fn delay_at(place: Place) {
    if let Some(delay) = simulation::simulator().map(|it| it.delay(place))
        && !delay.is_zero()
    {
        // Boxed, so that the futures of real servers do not grow.
        Box::pin(tokio::time::sleep(delay)).await;
    }
}

/// Runs `work` on a thread that may block, and does not wait for it. Outside of a runtime, and on
/// one of one thread, it runs at once.
pub(crate) fn in_background(work: impl FnOnce() + Send + 'static) {
    match Handle::try_current() {
        Ok(handle) if handle.runtime_flavor() != RuntimeFlavor::CurrentThread => {
            drop(handle.spawn_blocking(erase(work)));
        }
        _ => work(),
    }
}

/// The same for somebody outside of `runtime`, whose thread it is not to block.
pub(crate) fn in_background_of(runtime: &Handle, work: impl FnOnce() + Send + 'static) {
    match runtime.runtime_flavor() {
        RuntimeFlavor::CurrentThread => work(),
        _ => drop(runtime.spawn_blocking(erase(work))),
    }
}

/// Something that blocks on the disk when it is dropped, in hands that must not: dropped here, it
/// goes to a thread that may block.
#[derive(Debug)]
pub(crate) struct DroppedInBackground<T: Send + 'static>(Option<T>);

impl<T: Send + 'static> DroppedInBackground<T> {
    pub(crate) fn new(value: T) -> Self {
        DroppedInBackground(Some(value))
    }

    /// Takes it out, by someone who may block.
    pub(crate) fn into_inner(mut self) -> Option<T> {
        self.0.take()
    }
}

impl<T: Send + 'static> Drop for DroppedInBackground<T> {
    fn drop(&mut self) {
        if let Some(value) = self.0.take() {
            in_background(move || drop(value));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread::{self, ThreadId};

    use super::*;

    /// Tells on which thread it is dropped.
    struct Tells(mpsc::Sender<ThreadId>);

    impl Drop for Tells {
        fn drop(&mut self) {
            self.0.send(thread::current().id()).unwrap();
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn what_blocks_is_dropped_elsewhere_unless_it_is_taken_out() {
        let (tell, told) = mpsc::channel();
        let here = thread::current().id();
        drop(DroppedInBackground::new(Tells(tell.clone())));
        assert_ne!(told.recv().unwrap(), here);
        drop(DroppedInBackground::new(Tells(tell)).into_inner());
        assert_eq!(told.recv().unwrap(), here);
    }
}
