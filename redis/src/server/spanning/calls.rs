//! The calls of a coordinator, and how they find their participants.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;
use neokv_commands::command::spanning::Step;
use neokv_encoding::journal::Head as JournalHead;
use neokv_encoding::slot::SlotRange;
use neokv_encoding::spanning::TransactionId;
use neokv_engine::simulation::{Place, chooses};
use neokv_raftstore::{ProposeError, ReadError, delay_at};
use neokv_resp::Reply;
use tokio::time::{Instant, timeout, timeout_at};

use super::participant;
use super::rows::Record;
use super::waits::slot_of_row;
use crate::peers::rpc::{Body, Head, ReadRange, Response, RowPage, StepResult, TakeStep};
use crate::server::Context;
use crate::server::driver::{Deadline, Retry};
use crate::server::leader::Leader;
use crate::server::remote::Origin;
use crate::server::routing::destination::Destination;
use crate::server::routing::refusals::stalled;
use crate::server::routing::{self, NoRoute, changing, read_refused, write_refused};

/// The longest wait for a participant's rows, or for a thread.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) const CRASHED: &str = "ERR internal error in a request across Regions; see the log";
const SILENT: &str = "TRYAGAIN the leader of one of the keys did not answer";

/// Why an attempt has no reply.
pub(crate) enum Failure {
    /// Another request has come between, and nothing has happened.
    Conflict,
    /// A Region does not serve it now.
    NoRoute(NoRoute),
    /// It needs a thread, and must wait for one without locks. Nothing has happened.
    NoThread,
    /// A watched key has changed, and nothing has happened.
    BrokenWatch,
    /// Another attempt would fail too.
    Error(Reply),
    /// A step may or may not have been taken.
    Unknown,
}

pub(super) type Outcome<T> = Result<T, Failure>;

/// The outcome of one attempt of a step.
pub(super) type Attempted<T> = Result<T, Retry<Failure>>;

pub(super) fn error(text: &'static str) -> Failure {
    Failure::Error(Reply::error(text))
}

pub(super) fn not_yet(reply: Reply) -> Failure {
    Failure::NoRoute(NoRoute::NotYet(reply))
}

/// Has a step repeated once its Regions have had a moment to change.
pub(super) fn soon() -> Retry<Failure> {
    Retry::Soon(not_yet(stalled()))
}

pub(super) fn garbled() -> Failure {
    error("ERR another store sent a malformed reply; run the same release on all nodes")
}

/// The way to all participants, on behalf of one group of requests.
#[derive(Clone)]
pub(super) struct Participants {
    pub(super) context: Arc<Context>,
    pub(super) origin: Origin,
    pub(super) deadline: Deadline,
}

/// The way to one of them.
#[derive(Clone)]
pub(super) struct Participant {
    all: Participants,
    destination: Destination,
}

impl Participants {
    /// With the write timeout ahead.
    pub(super) fn new(context: Arc<Context>, origin: Origin) -> Participants {
        Participants { deadline: Deadline::new(Arc::clone(&context)), context, origin }
    }

    /// The leader of a slot.
    pub(super) fn leader(&self, slot: u16) -> Outcome<Participant> {
        let destination = routing::leader_of_slot(&self.context, slot).map_err(Failure::NoRoute)?;
        Ok(self.of(destination))
    }

    pub(super) fn of(&self, destination: Destination) -> Participant {
        Participant { all: self.clone(), destination }
    }

    /// Takes out of `items` those whose keys have a leader, by Region. Neighbours stay together.
    pub(super) fn by_region<T>(
        &self,
        items: &mut Vec<T>,
        key: fn(&T) -> &Bytes,
    ) -> Vec<(Participant, Vec<T>)> {
        items.sort_by(|one, other| key(one).cmp(key(other)));
        let mut groups = Vec::<(Participant, Vec<T>)>::new();
        for item in std::mem::take(items) {
            let slot = slot_of_row(key(&item));
            match groups.last_mut().filter(|(leader, _)| leader.slots().contains(slot)) {
                Some((_, group)) => group.push(item),
                None if let Ok(leader) = self.leader(slot) => groups.push((leader, vec![item])),
                None => items.push(item),
            }
        }
        groups
    }

    /// Has the home take a step, at most once. Returns the slots of its Region too.
    pub(super) async fn at_home(&self, id: TransactionId, step: &Step) -> Outcome<Taken> {
        self.call_home(id, TakeStep { words: step.words(id), ..TakeStep::default() }).await
    }

    /// The same, for a step that carries more than its words.
    pub(super) async fn call_home(&self, id: TransactionId, call: TakeStep) -> Outcome<Taken> {
        let deadline = self.deadline.clone();
        deadline.repeat(self, |all| all.try_home(id, call.clone()).boxed()).await
    }

    async fn try_home(&self, id: TransactionId, call: TakeStep) -> Attempted<Taken> {
        match async { self.leader(id.home)?.take(call, 0).await }.await {
            Err(Failure::NoRoute(NoRoute::NotYet(_))) => Err(soon()),
            outcome => Ok(outcome?),
        }
    }

    /// Has a step taken for each item, at least once, wherever its key is by then.
    pub(super) async fn for_each_key<T: Clone + Send + Sync>(
        &self,
        id: TransactionId,
        (items, key): (Vec<T>, fn(&T) -> &Bytes),
        step: impl Fn(Vec<T>) -> Step + Send + Sync,
    ) -> Outcome<()> {
        let attempts = self.deadline.clone().repeat((self, items, step), |(all, items, step)| {
            all.try_each_key(id, (items, key), &*step).boxed()
        });
        attempts.await
    }

    /// Asks each Region once, and leaves the items whose step may not have been taken.
    async fn try_each_key<T: Clone>(
        &self,
        id: TransactionId,
        (items, key): (&mut Vec<T>, fn(&T) -> &Bytes),
        step: impl Fn(Vec<T>) -> Step,
    ) -> Attempted<()> {
        let groups = self.by_region(items, key);
        let taking = groups.iter().map(|(leader, group)| {
            let words = step(group.clone()).words(id);
            leader.take(TakeStep { words, ..TakeStep::default() }, 0)
        });
        let outcomes = join_all(taking).await;
        let failed = groups.into_iter().zip(outcomes).filter(|(_, it)| it.is_err());
        items.extend(failed.flat_map(|((_, group), _)| group));
        if items.is_empty() { Ok(()) } else { Err(soon()) }
    }
}

/// The answer to a step.
pub(super) struct Taken {
    pub(super) result: StepResult,
    /// Of the Region that has answered.
    pub(super) slots: SlotRange,
    pub(super) journal: JournalHead,
}

impl Participant {
    pub(super) fn slots(&self) -> SlotRange {
        self.destination.descriptor.slots
    }

    pub(super) fn leader(&self) -> Leader<'_> {
        Leader::new(&self.all.context, self.destination.clone())
    }

    /// Has it take a step. Only [`Failure::Unknown`] leaves open whether it has.
    pub(super) async fn take(&self, step: TakeStep, reply_bytes: u64) -> Outcome<Taken> {
        if chooses(Place::LostStep) {
            // The step itself may arrive at any later time.
            let leader = self.clone();
            tokio::spawn(async move {
                delay_at(Place::LostStep).await;
                leader.send(step, reply_bytes).await
            });
            delay_at(Place::Step).await;
            return Err(Failure::Unknown);
        }
        self.send(step, reply_bytes).await
    }

    async fn send(&self, step: TakeStep, reply_bytes: u64) -> Outcome<Taken> {
        delay_at(Place::Step).await;
        let Participants { context, origin, .. } = &self.all;
        let descriptor = &self.destination.descriptor;
        let head = Head { reply_bytes, ..Head::new(descriptor, *origin) };
        // A step that is sent just before the deadline, or is large, must have time to finish.
        let bytes = step.words.iter().map(|word| word.len() as u64).sum::<u64>();
        let grace = (context.settings.config.write_timeout / 8).max(2 * participant::LOCK_WAIT)
            + Duration::from_micros(bytes / 8);
        let leader = self.leader();
        let asking = leader.tell(head, Body::TakeStep(step));
        let until = Instant::now().max(self.all.deadline.at()) + grace;
        match timeout_at(until, asking).await.map_err(|_| Failure::Unknown)? {
            Ok(Some(Response::StepResult(result))) => {
                if !result.holder.is_empty() {
                    self.all.deadline.note_wait();
                }
                let journal = JournalHead::decode(&result.journal).map_err(|_| Failure::Unknown)?;
                // A journal that a rewind has switched off still has the wrong time.
                let journal = if journal.is_on { journal } else { JournalHead::default() };
                Ok(Taken { result, slots: self.slots(), journal })
            }
            Ok(Some(Response::Error(it))) => Err(Failure::Error(Reply::error(it.text))),
            Ok(None) | Err(ProposeError::NotLeader { .. } | ProposeError::NotReady { .. }) => {
                Err(not_yet(stalled()))
            }
            Ok(Some(_)) | Err(ProposeError::Unknown { .. }) => Err(Failure::Unknown),
            Err(error) => Err(Failure::Error(write_refused(&*context.topology, 0, &error))),
        }
    }

    /// Makes a call that changes no data.
    pub(super) async fn ask(&self, body: Body, reply_bytes: u64) -> Outcome<Response> {
        let answer = timeout(CALL_TIMEOUT, self.ask_and_wait(body, reply_bytes)).await;
        answer.map_err(|_| not_yet(Reply::error(SILENT)))?
    }

    /// The same, for as long as the store leads the Region.
    pub(super) async fn ask_and_wait(&self, body: Body, reply_bytes: u64) -> Outcome<Response> {
        let Participants { context, origin, .. } = &self.all;
        let leader = self.leader();
        let head = Head { reply_bytes, ..Head::new(leader.descriptor(), *origin) };
        Err(match leader.ask(head, body).await {
            Ok(Response::Ack(ack)) if !ack.has_effect => Failure::Conflict,
            Ok(Response::Error(it)) => Failure::Error(Reply::error(it.text)),
            Ok(response) => return Ok(response),
            // No store has all the keys, so MOVED would not help.
            Err(ReadError::NotLeader { .. }) => not_yet(changing()),
            Err(error) => not_yet(read_refused(&*context.topology, 0, &error)),
        })
    }

    /// Fetches the first rows of a range.
    pub(super) async fn page(&self, call: ReadRange) -> Outcome<RowPage> {
        let range = call.start.clone()..call.end.clone();
        let is_valid = |page: &RowPage| {
            page.keys.len() == page.values.len()
                && page.keys.last().map_or(page.is_last, |last| range.contains(last))
        };
        match self.ask(Body::ReadRange(call), 0).await? {
            Response::RowPage(page) if is_valid(&page) => Ok(page),
            _ => Err(garbled()),
        }
    }
}

/// The records of the first of these keys, from a participant's answer.
pub(super) fn records(
    keys: Vec<Bytes>,
    values: Vec<Bytes>,
    legacy_values: Vec<Bytes>,
) -> Outcome<Vec<Record>> {
    if values.is_empty() != keys.is_empty() || values.len() != legacy_values.len() {
        return Err(garbled());
    }
    let records = keys.into_iter().zip(values).zip(legacy_values);
    Ok(records.map(|((key, value), legacy_value)| Record { key, value, legacy_value }).collect())
}
