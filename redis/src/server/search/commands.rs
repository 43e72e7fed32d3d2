//! What the connection does for the `FT.*` commands that ask the stores, and for a flush.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::audit::Actor;
use neokv_encoding::catalog::INDEXES;
use neokv_resp::{Protocol, Reply};
use neokv_search::{Facts, Memory, Part, Search};
use tokio::time::{Instant, sleep};

use super::alteration;
use super::coordinator::collect;
use super::documents;
use super::part;
use super::skipping;
use crate::catalog::aliases;
use crate::catalog::indexes::{self, Job, Listed, Task, refusal};
use crate::command::{CommandResult, audit, catalog};
use crate::error::CommandError;
use crate::peers::rpc::SearchPart;
use crate::peers::rpc::search_part::Kind;
use crate::server::Context;
use crate::server::leader::loads;
use crate::session::Session;
use crate::state::host::Host;

/// The longest TIMEOUT. A search keeps a thread and a snapshot for that long.
const MAX_TIMEOUT: Duration = Duration::from_secs(600);

/// More hits are not merged on a thread that serves connections.
const MAX_INLINE_HITS: usize = 2048;

/// How often a search checks whether its index is still in the catalog.
const CATALOG_INTERVAL: Duration = Duration::from_millis(50);

fn crashed(_: tokio::task::JoinError) -> CommandError {
    CommandError::custom("ERR internal error; see the log")
}

/// One command on one index.
pub(crate) struct Request {
    context: Arc<Context>,
    actor: Actor,
    /// The stored namespace.
    namespace: u32,
    protocol: Protocol,
    seed: u64,
}

impl Request {
    pub(crate) fn new(context: &Arc<Context>, session: &mut Session) -> Request {
        let (actor, namespace) = (audit::actor(session), context.keyspace(session));
        let (context, protocol, seed) = (Arc::clone(context), session.protocol, session.seed());
        Request { context, actor, namespace, protocol, seed }
    }

    /// Runs a job. `None` if it only reads, and its definition has left the catalog meanwhile.
    pub(crate) async fn run_unless_replaced(self, job: Job) -> Option<CommandResult> {
        let read = match &job.task {
            Task::CreateEmpty | Task::Alter(_) | Task::DropWithKeys => {
                return Some(self.run(job).await);
            }
            Task::Info(former) => [Some(Arc::clone(&job.index)), former.clone()],
            _ => [Some(Arc::clone(&job.index)), None],
        };
        let context = Arc::clone(&self.context);
        let owner = self.owner();
        let is_listed =
            |index: &Arc<Listed>| index.is_in(&context.schema.catalog().current(), owner);
        let replaced = async {
            while read.iter().flatten().all(is_listed) {
                sleep(CATALOG_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            outcome = self.run(job) => Some(outcome),
            () = replaced => None,
        }
    }

    /// The namespace of the client, under which the catalog has its indexes.
    fn owner(&self) -> u32 {
        self.actor.namespace.unwrap_or_default()
    }

    async fn run(self, Job { index, task }: Job) -> CommandResult {
        match task {
            Task::Search(search, words) => {
                let parts = self.ask(&index, (Kind::Search, words), &search).await?;
                let (hits, protocol) = (parts.iter().flat_map(Part::keys).count(), self.protocol);
                let merge = move || search.reply(parts, protocol);
                if hits <= MAX_INLINE_HITS {
                    return Ok(merge());
                }
                neokv_raftstore::spawn_blocking(merge).await.map_err(crashed)
            }
            Task::Aggregate(search, words) => {
                let end = self.end(&search);
                let parts = self.ask(&index, (Kind::Aggregate, words), &search).await?;
                self.aggregate(&index, search, parts, end).await
            }
            Task::Tags(search, words) => {
                let parts = self.ask(&index, (Kind::Tags, words), &search).await?;
                let memory = self.memory();
                let merge = move || Search::reply_tags(parts, &memory).map_err(refusal);
                neokv_raftstore::spawn_blocking(merge).await.map_err(crashed)?
            }
            Task::Info(former) => self.info(&index, former.as_deref()).await,
            Task::CreateEmpty => skipping::create(&self.context, self.actor, index).await,
            Task::Alter(words) => alteration::start(&self.context, self.actor, index, words).await,
            Task::DropWithKeys => {
                documents::delete_all(&self.context, self.namespace, &index).await?;
                let owner = self.actor.namespace.unwrap_or_default();
                let edit = move |it: &mut _| indexes::remove(it, owner, &index).map(|()| Reply::Ok);
                Ok(catalog::audited(&*self.context, self.actor, edit).await?)
            }
        }
    }

    fn end(&self, search: &Search) -> Instant {
        let time = search.timeout().unwrap_or(self.context.settings.config.write_timeout);
        Instant::now() + time.min(MAX_TIMEOUT)
    }

    fn memory(&self) -> Memory {
        part::memory(&self.context, self.namespace, self.context.max_reply_bytes())
    }

    async fn ask(
        &self,
        index: &Listed,
        (kind, words): (Kind, Vec<Bytes>),
        search: &Search,
    ) -> Result<Vec<Part>, CommandError> {
        let _search = search.count_in(&self.memory()).map_err(refusal)?;
        let (namespace, index, kind) = (self.namespace, index.number, kind.into());
        let request = SearchPart { namespace, index, kind, words, ..SearchPart::default() };
        collect(&self.context, request, search.needs_statistics(), self.end(search)).await
    }

    async fn info(&self, index: &Listed, former: Option<&Listed>) -> CommandResult {
        let search = Search::info();
        let parts = self.ask(index, (Kind::Info, Vec::new()), &search).await?;
        let former = match former {
            Some(former) => Some(self.ask(former, (Kind::Info, Vec::new()), &search).await?),
            None => None,
        };
        let shared = &self.context.services.indexes;
        let aliases =
            aliases::of(&self.context.schema.catalog().current(), self.owner(), &index.name);
        let facts = Facts {
            name: index.name.clone().into(),
            aliases: aliases.into_iter().map(Bytes::from).collect(),
            usage: shared.uses.of(self.owner(), index),
            cursors: shared.cursors.count(|id| id == (self.namespace, index.lineage)),
            all_cursors: shared.cursors.count(|(namespace, _)| namespace == self.namespace),
            former,
        };
        Ok(index.definition.info(&facts, &parts, self.protocol))
    }

    async fn aggregate(
        &self,
        index: &Listed,
        search: Search,
        parts: Vec<Part>,
        end: Instant,
    ) -> CommandResult {
        let context = &self.context;
        let memory = self.memory();
        let _search = search.count_in(&memory).map_err(refusal)?;
        let _turn = loads::read_turn(context, self.namespace).await?;
        let meter = context.services.tenants().meter(self.namespace);
        let work = move || {
            let _meter = meter;
            search.aggregate(parts, &memory, &|| Instant::now() >= end)
        };
        let ran = neokv_raftstore::spawn_blocking(work).await;
        let table = ran.map_err(crashed)?;
        let owner = self.owner();
        let name = ((self.namespace, index.lineage), self.seed);
        context.services.indexes.cursors.open(name, table.map_err(refusal)?, owner, self.protocol)
    }
}

/// Drops the indexes of a client's namespace, after its database 0 was flushed.
pub(crate) fn drop_all(
    context: &Context,
    session: &Session,
) -> impl Future<Output = Result<(), Reply>> + use<> {
    let owner = session.namespace();
    let has_any = context.schema.catalog().current().entries(owner, INDEXES).next().is_some();
    let edit = move |catalog: &mut neokv_encoding::catalog::Catalog| {
        indexes::clear(catalog, owner);
        Ok(())
    };
    let dropping = has_any.then(|| catalog::audited(context, audit::actor(session), edit));
    async move {
        let Some(dropping) = dropping else { return Ok(()) };
        let failed =
            |error| format!("ERR the keys were deleted, but failed to drop their indexes: {error}");
        dropping.await.map_err(|error| Reply::error(failed(error)))
    }
}
