//! The steps of a spanning read, on the client's store.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use neokv_encoding::key::UserKey;
use neokv_encoding::slot::slot_of;
use neokv_engine::simulation;
use neokv_raftstore::Attachments;
use neokv_resp::Reply;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::participant;
use super::rows::{Fetch, FetchedRows, Record};
use crate::command::declare::keys::keys;
use crate::command::{Args, Command};
use crate::evaluate::{Evaluated, has_script, is_read_only};
use crate::machine::LogCommand;
use crate::rpc::{Body, EndWatch, Head, Kind, ReadRange, ReadRecords, Response, RowPage};
use crate::scripts::TIME_LIMIT;
use crate::server::Context;
use crate::server::remote::Origin;
use crate::server::routing::destination::{Destination, Replica};
use crate::server::routing::{self, NoRoute, RouteWait, changing, read_refused};

/// Maximum keys of one read. Each takes about 100 bytes on its leader.
const MAX_KEYS: usize = 100_000;

/// Bytes of records that all participants together return at once.
const RECORD_BYTES: u64 = 1 << 20;

/// How many of the following keys are asked for with a record that is missing.
const RECORDS_AHEAD: usize = 4096;

/// For how long a read whose keys have changed starts again without a pause.
const EAGER: Duration = Duration::from_millis(20);

/// The longest wait for a participant, or for a thread.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);

const CONTENDED: &str = "TRYAGAIN keys in several Regions kept changing while they were read; \
    retry, or give them one hash tag";
const SILENT: &str = "TRYAGAIN the leader of one of the keys did not answer";
const NO_THREAD: &str = "BUSY too many reads across Regions are in progress; retry later";
const TOO_MANY_KEYS: &str = "ERR a read across Regions may use at most 100000 keys";
const TOO_SLOW: &str = "ERR a read across Regions exceeded the time limit; read less at once";
const CRASHED: &str = "ERR internal error in a read across Regions; see the log";

/// Whether a transaction or script may have keys in several Regions.
#[inline]
pub(crate) fn may_span(request: &LogCommand) -> bool {
    is_read_only(request)
        && !matches!(request, LogCommand::Transaction(it) if !it.watches.is_empty())
}

/// Whether these calls, which only read, must run as a spanning read.
pub(crate) fn is_needed<'a>(
    context: &Context,
    calls: impl IntoIterator<Item = (&'static Command, &'a Args)>,
) -> bool {
    let keys = calls.into_iter().flat_map(|(command, args)| keys(command.keys, args));
    let mut slots = keys.map(|key| slot_of(key));
    let Some(first) = routing::reads_may_span(context).then(|| slots.next()).flatten() else {
        return false;
    };
    let mut others = slots.filter(|slot| *slot != first).peekable();
    others.peek().is_some()
        && routing::leader_of_slot(context, first)
            .is_ok_and(|region| !others.all(|slot| region.descriptor.slots.contains(slot)))
}

/// Runs a request that only reads. After [`NoRoute::NotYet`] the caller may try again.
pub(crate) async fn read(
    context: &Arc<Context>,
    origin: Origin,
    request: LogCommand,
    requesters: Attachments,
    wait: &mut RouteWait,
) -> Result<Reply, NoRoute> {
    if let Some(refusal) = &wait.spanning {
        return Err(NoRoute::Refused(Reply::clone(refusal)));
    }
    let (context, request) = (Arc::clone(context), Arc::new(request));
    let (parts, watched, now_ms) = Default::default();
    let coordinator = Coordinator { context, origin, request, requesters, parts, watched, now_ms };
    // In a task of its own, which ends its watches even if the client leaves.
    let (began, outcome) = (Instant::now(), tokio::spawn(coordinator.run()).await);
    let outcome = outcome.unwrap_or_else(|_| Ok(Reply::error(CRASHED)));
    if let Err(NoRoute::NotYet(refusal)) = &outcome {
        wait.came_back(began.elapsed());
        wait.spanning = wait.is_over().then(|| Box::new(refusal.clone()));
    }
    outcome
}

/// Why an attempt has no reply.
enum Failure {
    /// What it has read is out of date.
    Changed,
    /// A Region does not serve it now.
    NoRoute(NoRoute),
    /// Another attempt would fail too.
    Error(Reply),
}

type Outcome<T> = Result<T, Failure>;

fn error(text: &'static str) -> Failure {
    Failure::Error(Reply::error(text))
}

struct Coordinator {
    context: Arc<Context>,
    origin: Origin,
    request: Arc<LogCommand>,
    requesters: Attachments,
    /// The Regions of the current attempt.
    parts: Vec<Part>,
    /// Its keys, by their rows in `metadata`.
    watched: BTreeSet<Bytes>,
    /// The latest time of any participant, of earlier attempts too.
    now_ms: u64,
}

/// One Region of an attempt.
struct Part {
    leader: Leader,
    /// The declared keys, in the order of the request.
    keys: Vec<Bytes>,
    /// The token of its watch, while that is open.
    watch: Option<u64>,
}

impl Coordinator {
    async fn run(mut self) -> Result<Reply, NoRoute> {
        let began = Instant::now();
        loop {
            let outcome = self.attempt().await;
            self.release();
            let counts = &self.context.services.admin;
            match outcome {
                Ok(reply) | Err(Failure::Error(reply)) => {
                    counts.spanning_reads.fetch_add(1, Ordering::Relaxed);
                    return Ok(reply);
                }
                Err(Failure::NoRoute(why)) => return Err(why),
                Err(Failure::Changed) => counts.spanning_conflicts.fetch_add(1, Ordering::Relaxed),
            };
            if began.elapsed() >= EAGER {
                return Err(NoRoute::NotYet(Reply::error(CONTENDED)));
            }
        }
    }

    async fn attempt(&mut self) -> Outcome<Reply> {
        let records = self.watch().await?;
        let evaluated = self.evaluate(records).await?;
        self.validate(&evaluated).await?;
        Ok(evaluated.reply)
    }

    /// Step 1: watches the declared keys, and returns the first records.
    async fn watch(&mut self) -> Outcome<Vec<Record>> {
        for key in declared_keys(&Arc::clone(&self.request)) {
            if self.add_key(&key)? {
                self.part_of(&key)?.keys.push(key);
            }
        }
        let max_bytes = self.record_bytes();
        let asking = self.parts.iter_mut().map(|part| part.records(part.keys.clone(), max_bytes));
        let mut all = Vec::new();
        for answer in join_all(asking).await {
            let (records, now_ms) = answer?;
            self.now_ms = self.now_ms.max(now_ms);
            all.extend(records);
        }
        Ok(all)
    }

    /// Step 2: runs the request on the blocking pool, and fetches the rows that it asks for.
    async fn evaluate(&mut self, records: Vec<Record>) -> Outcome<Evaluated> {
        let context = Arc::clone(&self.context);
        // Not the places of other reads: participants need those, and two stores would deadlock.
        let (tenants, evaluator) = (context.services.tenants(), &context.evaluator);
        let (is_script, namespace) = (has_script(&self.request), self.origin.namespace);
        let turn = async {
            match is_script {
                true => tenants.script_turn(namespace, &evaluator.read_only_scripts).await,
                false => tenants.spanning_turn(namespace, &evaluator.spanning_reads).await,
            }
        };
        let turn = timeout(STEP_TIMEOUT, turn).await.map_err(|_| error(NO_THREAD))?;
        let _turn = turn.map_err(|refusal| Failure::Error(refusal.reply()))?;

        let (sender, fetches) = mpsc::unbounded_channel();
        let (own, request) = (Arc::clone(&context), Arc::clone(&self.request));
        let (requesters, now_ms) = (self.requesters.clone(), self.now_ms);
        let thread = neokv_raftstore::spawn_blocking(move || {
            let rows = FetchedRows::new(records, sender);
            simulation::with_stalls(|| {
                own.evaluator.read_spanning(&own.engine, (&rows, now_ms), &request, &requesters)
            })
        });
        let (evaluated, served) = tokio::join!(biased; thread, self.serve(fetches));
        served?;
        evaluated.ok().flatten().ok_or_else(|| error(CRASHED))
    }

    /// Fetches rows until the evaluation ends. After a failure, its reads fail too.
    async fn serve(&mut self, mut fetches: mpsc::UnboundedReceiver<Fetch>) -> Outcome<()> {
        let quota = self.context.services.tenants().time_limit(self.origin.namespace);
        let deadline = Instant::now() + quota.unwrap_or(TIME_LIMIT);
        while let Some(fetch) = fetches.recv().await {
            match fetch {
                _ if Instant::now() >= deadline => return Err(error(TOO_SLOW)),
                Fetch::Record(key, reply) => drop(reply.send(self.records_from(key).await?)),
                Fetch::Range(call, reply) => {
                    drop(reply.send(self.part_of(&call.start)?.page(call).await?));
                }
            }
        }
        Ok(())
    }

    /// Fetches the record of a key, and those that the request names next in its Region.
    async fn records_from(&mut self, key: Bytes) -> Outcome<Vec<Record>> {
        self.add_key(&key)?;
        let max_bytes = self.record_bytes();
        let part = self.part_of(&key)?;
        let following = part.keys.iter().skip_while(|it| **it != key).skip(1).take(RECORDS_AHEAD);
        let keys = std::iter::once(&key).chain(following).cloned().collect();
        let (records, now_ms) = part.records(keys, max_bytes).await?;
        self.now_ms = self.now_ms.max(now_ms);
        Ok(records)
    }

    /// Step 3: has every participant confirm its watch, which ends it.
    async fn validate(&mut self, evaluated: &Evaluated) -> Outcome<()> {
        let Evaluated { expired_ms, live_until_ms, .. } = *evaluated;
        let asking = self.parts.iter_mut().map(async |part| {
            let watch = part.watch.take().ok_or_else(|| error(CRASHED))?;
            let end =
                Body::EndWatch(EndWatch { watch, validates: true, expired_ms, live_until_ms });
            if part.leader.call(end, 0).await?.has_effect() { Ok(()) } else { Err(garbled()) }
        });
        join_all(asking).await.into_iter().collect()
    }

    /// Ends the watches that a failed attempt has left open.
    fn release(&mut self) {
        self.watched.clear();
        for Part { leader, watch, .. } in self.parts.drain(..) {
            let Some(watch) = watch else { continue };
            let end = Body::EndWatch(EndWatch { watch, ..EndWatch::default() });
            tokio::spawn(async move { drop(leader.call(end, 0).await) });
        }
    }

    /// Counts a key against the limit, and returns whether it is new.
    fn add_key(&mut self, key: &Bytes) -> Outcome<bool> {
        let is_new = self.watched.insert(key.clone());
        if self.watched.len() > MAX_KEYS { Err(error(TOO_MANY_KEYS)) } else { Ok(is_new) }
    }

    /// The Region of a row. It joins the attempt if it is new.
    fn part_of(&mut self, row: &[u8]) -> Outcome<&mut Part> {
        let slot = u16::from_be_bytes(*row.first_chunk().ok_or_else(|| error(CRASHED))?);
        let has_slot = |part: &Part| part.leader.destination.descriptor.slots.contains(slot);
        if !self.parts.iter().any(has_slot) {
            let found = routing::leader_of_slot(&self.context, slot).map_err(Failure::NoRoute)?;
            let (context, origin) = (Arc::clone(&self.context), self.origin);
            let leader = Leader { context, origin, destination: found };
            self.parts.push(Part { leader, keys: Vec::new(), watch: None });
        }
        self.parts.iter_mut().find(|part| has_slot(part)).ok_or(Failure::Changed)
    }

    fn record_bytes(&self) -> u64 {
        RECORD_BYTES / self.parts.len().max(1) as u64
    }
}

/// The rows in `metadata` of the keys that a request declares.
fn declared_keys(request: &LogCommand) -> Vec<Bytes> {
    let calls = match request {
        LogCommand::Client { namespace, command, args } => vec![(*namespace, *command, args)],
        LogCommand::Transaction(transaction) => {
            transaction.statements.iter().map(|it| (it.namespace, it.command, &it.args)).collect()
        }
        _ => Vec::new(),
    };
    let rows = calls.into_iter().flat_map(|(namespace, command, args)| {
        keys(command.keys, args).map(move |key| UserKey::new(namespace, key.clone()).metadata())
    });
    rows.map(Bytes::from).collect()
}

impl Part {
    /// Watches keys. Returns the records of the first ones, and the Region's time.
    async fn records(&mut self, keys: Vec<Bytes>, max_bytes: u64) -> Outcome<(Vec<Record>, u64)> {
        let call = Body::ReadRecords(ReadRecords { watch: self.watch, keys: keys.clone() });
        let Response::Records(found) = self.leader.call(call, max_bytes).await? else {
            return Err(garbled());
        };
        self.watch = Some(found.watch);
        if found.values.is_empty() || found.values.len() != found.legacy_values.len() {
            return Err(garbled());
        }
        let records = keys.into_iter().zip(found.values).zip(found.legacy_values);
        let record = |((key, value), legacy_value)| Record { key, value, legacy_value };
        Ok((records.map(record).collect(), found.now_ms))
    }

    async fn page(&self, call: ReadRange) -> Outcome<RowPage> {
        // A key's rows are found through its record, so the key is watched.
        let watch = self.watch.ok_or_else(|| error(CRASHED))?;
        let range = call.start.clone()..call.end.clone();
        let is_valid = |page: &RowPage| {
            page.keys.len() == page.values.len()
                && page.keys.last().map_or(page.is_last, |last| range.contains(last))
        };
        match self.leader.call(Body::ReadRange(ReadRange { watch, ..call }), 0).await? {
            Response::RowPage(page) if is_valid(&page) => Ok(page),
            _ => Err(garbled()),
        }
    }
}

fn garbled() -> Failure {
    error("ERR another store sent a malformed reply; run the same release on all nodes")
}

/// The way to a participant.
struct Leader {
    context: Arc<Context>,
    origin: Origin,
    destination: Destination,
}

impl Leader {
    async fn call(&self, body: Body, reply_bytes: u64) -> Outcome<Response> {
        let Destination { replica, descriptor } = &self.destination;
        let head = Head { reply_bytes, ..Head::new(Kind::Read, descriptor, self.origin) };
        let asking = async {
            match replica {
                Replica::There(leader) => leader.ask_for(descriptor, head, body).await,
                Replica::Here(_) => {
                    let answer = participant::answer(&self.context, head, body).await;
                    answer.map_err(|refusal| refusal.of_read(descriptor))
                }
            }
        };
        let reply = match timeout(STEP_TIMEOUT, asking).await {
            Ok(Ok(Response::Ack(ack))) if !ack.has_effect => return Err(Failure::Changed),
            Ok(Ok(Response::Error(it))) => return Err(Failure::Error(Reply::error(it.text))),
            Ok(Ok(response)) => return Ok(response),
            // No store has all the keys, so MOVED would not help.
            Ok(Err(neokv_raftstore::ReadError::NotLeader { .. })) => changing(),
            Ok(Err(error)) => read_refused(&*self.context.topology, 0, &error),
            Err(_) => Reply::error(SILENT),
        };
        Err(Failure::NoRoute(NoRoute::NotYet(reply)))
    }
}
