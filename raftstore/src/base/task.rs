//! Tasks that are cheap to compile.
//!
//! Tokio compiles its task machinery anew for each type of future that it is given. Boxed futures
//! share one copy, at the price of an allocation. So only tasks that start for every request or
//! log entry go to Tokio directly.

use futures_util::FutureExt;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// Spawns a task on the current runtime.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(task.boxed())
}

/// Spawns a task on `runtime`.
pub fn spawn_on<T: Send + 'static>(
    runtime: &Handle,
    task: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    runtime.spawn(task.boxed())
}
