//! The source of an export, which the caller knows how to reach.

use std::collections::BTreeMap;
use std::io::{self, PipeReader};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::catalog::Catalog;
use neokv_encoding::journal::feed::FeedError;
use neokv_encoding::journal::{Effect, Id, Page, Position};
use neokv_inspect::parts::Parts;
use neokv_rdb::{Item, KeyHead, Reader};

use super::halt;
use crate::error::MigrateError;
use crate::export::Job;
use crate::follow::KEY_PREFIX;

/// The outer error is final, and the inner one is the feed's refusal.
pub type Answered<T> = Result<Result<T, FeedError>, MigrateError>;

/// A running server or cluster whose journal is on.
pub trait Origin {
    /// What is exported.
    fn scope(&self) -> &Scope;
    /// Takes a cut.
    fn cut(&mut self) -> Answered<Cut>;
    /// A cursor after all writes so far.
    fn now(&mut self) -> Answered<Id>;
    /// The changes of all namespaces after a cursor. The page is empty if `wait` brings none.
    fn read(&mut self, after: Id, wait: Duration) -> Answered<Page>;
    /// The current catalog.
    fn catalog(&mut self) -> Result<Catalog, MigrateError>;
    /// Runs read commands in a stored database, and returns their encoded replies. Here and below,
    /// the error is the cause in words.
    fn run(&mut self, stored: u32, commands: &[Vec<Bytes>]) -> Result<Vec<Bytes>, String>;
    /// The `notify-keyspace-events` that a target must match. It is empty if the user waives that.
    fn required_events(&mut self) -> Result<String, MigrateError>;
    /// Fails if its writes cannot be stopped now.
    fn check_fence(&mut self) -> Result<(), String>;
    /// Returns once no write to the namespace can succeed any more.
    fn fence(&mut self) -> Result<(), String>;
    /// Lets the namespace take writes again.
    fn lift_fence(&mut self) -> Result<(), String>;
}

/// One namespace of one deployment.
#[derive(Clone)]
pub struct Scope {
    /// The id of the cluster.
    pub cluster: u64,
    /// The id of the namespace.
    pub namespace: u32,
    /// The index by which clients know each of its stored databases.
    pub databases: BTreeMap<u32, u8>,
}

impl Scope {
    /// The database of an effect; `None` if it is of another namespace.
    pub(super) fn database(&self, effect: &Effect) -> Option<u64> {
        self.databases.get(&effect.namespace()).map(|index| u64::from(*index))
    }
}

/// The keyspace at one instant, and its place in the feed.
pub struct Cut {
    /// The snapshots of the stores.
    pub keyspace: Parts,
    /// The cursor before the first change that it may lack.
    pub start: Id,
    /// Whether it has a change.
    pub holds: Box<dyn Fn(Position) -> bool>,
}

/// Gives the elements of the current key.
pub(super) type Elements = Reader<PipeReader>;

/// Visits every key of a cut. Expired ones count, because their purge is still to come in the feed.
pub(super) fn each_key(
    keyspace: &Parts,
    scope: &Scope,
    mut visit: impl FnMut(&KeyHead, &mut Elements) -> halt::Result<()>,
) -> halt::Result<()> {
    let (input, mut output) =
        io::pipe().map_err(|why| MigrateError::local("create a pipe", why))?;
    let read = move || {
        let mut reader = Reader::new(input, usize::MAX)?;
        while let Some(item) = reader.next_item()? {
            if let Item::Key(key) = item
                && !key.name.starts_with(KEY_PREFIX.as_bytes())
            {
                visit(&key, &mut reader)?;
            }
        }
        Ok(())
    };
    keyspace.read(|parts| {
        let (place, databases) = ("the source".to_owned(), scope.databases.clone());
        let file = Path::new("a pipe");
        let job = Job {
            file,
            place,
            parts,
            databases,
            catalog: &Catalog::default(),
            namespace: scope.namespace,
            keeps_expired: true,
            is_internal: true,
            leaves_out_opaque: false,
        };
        std::thread::scope(|threads| {
            let writer = threads.spawn(move || job.write(&mut output, &mut Vec::new()));
            let visited = read();
            match writer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
                // Whichever side fails closes the pipe, and so makes the other fail too.
                Ok(_) | Err(MigrateError::Local { .. }) => visited,
                Err(error) => Err(error.into()),
            }
        })
    })
}
