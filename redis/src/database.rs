//! Redis's data types inside a Rust program: a standalone node without a port.
//!
//! A [`Connection`] is served like any client, over a socket pair that has no address. So every
//! command behaves as it does on a server, and there is no second path to keep right.

mod connection;

use std::ffi::OsString;
use std::io;
use std::path::Path;

use tokio::runtime::{Builder, Runtime};

pub use self::connection::Connection;
use crate::config::{self, ConfigError, Request, Settings};
use crate::node::{Deployment, Node, NodeError};

/// Why a [`Database`] or one of its connections has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DatabaseError {
    /// An option or the directory's name is invalid.
    #[error(transparent)]
    Config(#[from] Box<ConfigError>),
    /// The directory cannot be opened.
    #[error(transparent)]
    Open(#[from] Box<NodeError>),
    /// The command was answered with this error, such as `WRONGTYPE …`.
    #[error("{0}")]
    Reply(String),
    /// The connection has ended, or a thread cannot be started. A write that was under way may or
    /// may not have taken effect.
    #[error("the database is not reachable: {0}")]
    Io(#[from] io::Error),
}

/// An open data directory, with the threads that serve it. Dropping it closes it.
///
/// Its calls block. Threads can share it, and each takes a [`Connection`] of its own.
///
/// ```
/// use neokv_redis::{Database, Value};
///
/// # let dir = tempfile::tempdir()?;
/// let database = Database::open(dir.path())?;
/// let mut consumer = database.connect()?;
/// let waiting = std::thread::spawn(move || consumer.call(&["BLPOP", "jobs", "0"]));
/// database.connect()?.call(&["RPUSH", "jobs", "resize"])?;
/// let popped = vec![Value::Bulk("jobs".into()), Value::Bulk("resize".into())];
/// assert_eq!(waiting.join().unwrap()?, Value::Array(popped));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Database {
    /// `None` once it is closed.
    open: Option<(Runtime, Node)>,
}

impl Database {
    /// Opens a directory with the default options, and makes it if it is absent.
    ///
    /// # Errors
    /// The directory is in use, holds something else, is damaged, or cannot be written.
    pub fn open(dir: impl AsRef<Path>) -> Result<Database, DatabaseError> {
        Database::open_with(dir, &[])
    }

    /// The same with options of `neokv`, by name: `[("memory", "256mb")]`. It opens no port for
    /// clients unless `port` is among them.
    ///
    /// # Errors
    /// As for [`Database::open`], or an option is unknown or invalid.
    pub fn open_with(
        dir: impl AsRef<Path>,
        options: &[(&str, &str)],
    ) -> Result<Database, DatabaseError> {
        let settings = settings(dir.as_ref(), options).map_err(Box::new)?;
        outside_runtime(|| {
            let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
            let node = runtime.block_on(start(settings)).map_err(Box::new)?;
            Ok(Database { open: Some((runtime, node)) })
        })
    }

    /// A new connection. Like a client's, it has its own database number, transaction and
    /// subscriptions.
    ///
    /// # Errors
    /// The process has no file descriptors left.
    pub fn connect(&self) -> Result<Connection, DatabaseError> {
        let (runtime, node) = self.open.as_ref().expect("it is open until it is dropped");
        let _entered = runtime.enter();
        let stream = node.server.as_ref().expect("it serves while it is open").connect()?;
        Ok(Connection::over(stream))
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        if let Some((runtime, node)) = self.open.take() {
            // The runtime ends there too, which waits for its tasks. They may hold the directory.
            outside_runtime(move || runtime.block_on(node.stop()));
        }
    }
}

fn settings(dir: &Path, options: &[(&str, &str)]) -> Result<Settings, ConfigError> {
    let mut of_dir = OsString::from("--dir=");
    of_dir.push(dir);
    let others = options.iter().map(|(name, value)| format!("--{name}={value}").into());
    let words = ["neokv".into(), of_dir].into_iter().chain(others);
    let (Request::Serve(mut settings) | Request::PrintConfig(mut settings)) =
        config::load(words, [])?;
    if !options.iter().any(|(name, _)| *name == "port") {
        settings.config.port = None;
    }
    Ok(settings)
}

async fn start(settings: Settings) -> Result<Node, NodeError> {
    let deployment = Deployment::standalone(settings.config.initial_regions);
    let mut node = Node::open(settings, deployment).await?;
    if let Err(error) = node.serve().await {
        node.stop().await;
        return Err(error);
    }
    Ok(node)
}

/// The caller may be a task of another runtime, where tokio refuses to block.
fn outside_runtime<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let result = std::thread::scope(|scope| scope.spawn(work).join());
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

#[cfg(test)]
mod tests {
    use neokv_resp::client::Value;

    use super::*;

    #[test]
    fn it_keeps_its_data_and_opens_no_port() {
        let dir = tempfile::tempdir().unwrap();
        let database = Database::open(dir.path()).unwrap();
        let ports = database.open.as_ref().unwrap().1.ports().unwrap();
        assert_eq!([ports.plain, ports.tls], [None, None]);
        let mut connection = database.connect().unwrap();
        let long = "v".repeat(3 << 20);
        connection.call(&["HSET", "h", "f", &long]).unwrap();
        let error = connection.call(&["INCR", "h"]).unwrap_err();
        assert!(error.to_string().starts_with("WRONGTYPE"), "{error}");
        assert!(connection.call(&[""; 0]).is_err());
        assert!(matches!(Database::open(dir.path()), Err(DatabaseError::Open(_))));
        drop(database);
        assert!(matches!(connection.call(&["PING"]), Err(DatabaseError::Io(_))));

        let database = Database::open_with(dir.path(), &[("memory", "256mb")]).unwrap();
        let script = ["EVAL", "return redis.call('HGET', KEYS[1], 'f')", "1", "h"];
        assert_eq!(database.connect().unwrap().call(&script).unwrap(), Value::Bulk(long.into()));
    }

    #[tokio::test]
    async fn it_opens_and_closes_within_a_runtime() {
        let dir = tempfile::tempdir().unwrap();
        let wrong = Database::open_with(dir.path(), &[("memroy", "1gb")]);
        assert!(matches!(wrong, Err(DatabaseError::Config(_))));
        let database = Database::open(dir.path()).unwrap();
        let mut subscriber = database.connect().unwrap();
        subscriber.call(&["SUBSCRIBE", "news"]).unwrap();
        database.connect().unwrap().call(&["PUBLISH", "news", "hello"]).unwrap();
        let message = ["message", "news", "hello"].map(|it| Value::Bulk(it.into()));
        assert_eq!(subscriber.receive().unwrap(), Value::Array(message.into()));
    }
}
