//! What the leader of a Region does for a spanning request.

mod pins;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use neokv_commands::command::spanning::Step;
use neokv_commands::command::table;
use neokv_encoding::family::Family;
use neokv_encoding::journal::Head as JournalHead;
use neokv_encoding::spanning::{TransactionId, region_lock_namespace};
use neokv_engine::read_pool::Purpose;
use neokv_engine::reserve::Shortage;
use neokv_engine::simulation::{self, Place};
use neokv_engine::{Read, ReadBudget, RowKeys};
use neokv_raftstore::loader::Plan;
use neokv_raftstore::{Attachments, Caller, Done, ReadError, ReadPoint, Region, delay_at};
use neokv_resp::Reply;
use tokio::time::{Instant, sleep};

use super::stored::{check_region_unlocked, other_lock, page, records};
use super::waits;
use crate::error::CommandError;
use crate::evaluate::ReadWatch;
use crate::keyspace::journal;
use crate::machine::{LogCommand, RedisMachine};
use crate::peers::notice::Notice;
use crate::peers::rpc::{
    Body, EndWatch, Head, Item, ReadRange, ReadRecords, Records, Refusal, Requester, Response,
    RowPage, StepResult, TakeStep,
};
use crate::server::Context;
use crate::server::leader::Leader;
use crate::server::leader::loads::{self, Loaded};
use crate::server::remote::refusal::led_region;
use crate::server::responder::error_reply;
use crate::state::key_watches::KeyWatch;
use crate::state::stats::Use;

/// What a call may read without the blocking pool.
const BUDGET: ReadBudget = ReadBudget { rows: 1024, bytes: 256 << 10 };

/// How long validation waits for this Region's clock to pass a deadline.
const CLOCK_WAIT: Duration = Duration::from_millis(250);

/// How long a transaction waits for a lock before its coordinator hears of it.
pub(super) const LOCK_WAIT: Duration = Duration::from_millis(200);

/// Why a call has no result.
enum Failure {
    Refused(Refusal),
    /// The watch or the lock is broken or lost.
    Changed,
    /// The client gets this error.
    Command(CommandError),
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Failure {
        Failure::Refused(error.into())
    }
}

/// Answers a call of a coordinator, which may be this store.
pub(crate) async fn answer(
    context: &Arc<Context>,
    head: Head,
    call: Body,
) -> Result<Response, Refusal> {
    // A watch ends whatever has become of its Region.
    let ended = match &call {
        Body::EndWatch(end) if end.keeps => context.evaluator.renew_read_watch(end.watch),
        Body::EndWatch(end) => context.evaluator.take_read_watch(end.watch),
        _ => None,
    };
    let leader = Local { context, region: led_region(context, head)?, head };
    let answered = match call {
        Body::ReadRecords(call) => leader.records(call).await.map(Response::Records),
        Body::ReadRange(call) => leader.range(call).await.map(Response::RowPage),
        Body::EndWatch(call) if call.validates => {
            leader.validate(ended, call).await.map(|()| Response::ack(true))
        }
        Body::TakeStep(call) => Box::pin(leader.step(call)).await.map(Response::StepResult),
        Body::PinRows(call) => Box::pin(leader.pin(call)).await.map(Response::Records),
        Body::ReadPinned(call) => {
            Box::pin(leader.read_pinned(Arc::clone(context), call)).await.map(Response::Results)
        }
        _ => Err(Failure::Changed),
    };
    answered.or_else(|failure| match failure {
        Failure::Refused(refusal) => Err(refusal),
        Failure::Changed => Ok(Response::ack(false)),
        Failure::Command(error) => {
            // This logs a fault on the store that has it.
            drop(error_reply(&error));
            Ok(Response::error(&error))
        }
    })
}

/// Whether this store still coordinates the transaction with this ID.
pub(crate) fn is_running(context: &Context, id: &[u8]) -> bool {
    TransactionId::decode(id)
        .is_ok_and(|id| context.evaluator.contention.running.lock().contains(&id))
}

/// Whether it does, and that transaction moves many rows.
pub(crate) fn is_large(context: &Context, id: &[u8]) -> bool {
    TransactionId::decode(id)
        .is_ok_and(|id| context.evaluator.contention.large.lock().contains(&id))
}

/// A participant whose Region this store leads.
struct Local<'a> {
    context: &'a Arc<Context>,
    region: Arc<Region<RedisMachine>>,
    head: Head,
}

impl Local<'_> {
    /// Logs a step of a transaction, and reports on the Region afterwards.
    async fn step(&self, call: TakeStep) -> Outcome<StepResult> {
        let TakeStep { words, watches, wounds, messages } = call;
        let Local { context, region, head } = self;
        let (id, step) = Step::parse(&words).ok_or(Failure::Command(CommandError::Syntax))?;
        let request = self.admit(&step, words)?;
        let mut result = self.refused(None);
        let keys: Arc<[Bytes]> = match &step {
            Step::Begin(keys) | Step::Lock(keys) => keys[..].into(),
            _ => Arc::default(),
        };
        let (place, until) =
            ((region.descriptor().slots, head.namespace), Instant::now() + LOCK_WAIT);
        if !keys.is_empty()
            && let Err(holder) =
                waits::before_lock(context, place, (id, wounds), &keys, until).await
        {
            return Ok(self.refused(holder));
        }
        match self.propose(&step, request, &messages).await? {
            Reply::Integer(clock) => result.clock = Some(clock.unsigned_abs()),
            Reply::Bulk(record) => result.record = record,
            Reply::Error(text) => return Err(Failure::Command(CommandError::Custom(text))),
            _ => return Ok(result),
        }
        if matches!(step, Step::Resolve(..) | Step::Release(_) | Step::Forget) {
            return Ok(result);
        }
        // The step is taken, so no failure may look like a refusal from here on.
        let lost = |_| Failure::Refused(Refusal::Unknown("the Region has changed".into()));
        if keys.first().is_some_and(|key| region_lock_namespace(key).is_some())
            && let Some(holder) = self.drain(id, until).await.map_err(lost)?
        {
            return Ok(self.refused(Some(holder)));
        }
        result.has_published = !messages.is_empty();
        if result.has_published || context.services.notifies() {
            // The next step may publish on another store, and must not overtake this one's events.
            let owner = context.services.databases.owner(head.namespace);
            context.services.peers.acknowledged(owner).await;
        }
        self.report(result, (id, keys), &watches).await.map_err(lost)
    }

    /// The result of a step that has not got its locks.
    fn refused(&self, holder: Option<TransactionId>) -> StepResult {
        let slots = self.region.descriptor().slots;
        StepResult {
            journal: JournalHead::default().encode().into(),
            holder: holder.map(TransactionId::encode).unwrap_or_default().into(),
            held_keys: holder.map(|it| waits::held_by(self.context, slots, it)).unwrap_or_default(),
            ..StepResult::default()
        }
    }

    /// Waits until only the holder of a new Region lock has keys here. That lock keeps others from
    /// taking more. Returns a transaction that is still in the way.
    async fn drain(&self, id: TransactionId, until: Instant) -> Outcome<Option<TransactionId>> {
        let (Local { context, region, head }, namespace) = (self, self.head.namespace);
        loop {
            let point = region.read_applied(head.epoch)?;
            let slots = point.descriptor.slots;
            let work = move |read: &dyn Read| other_lock(read, (slots, namespace), id);
            let Some((key, other)) = self.read(&point, &[], work).await?.0 else { return Ok(None) };
            if id.wounds(other)
                || waits::until_released(context, &key, Some(other), until).await.is_err()
            {
                return Ok(Some(other));
            }
        }
    }

    /// The request for a step. Those that end a transaction skip the checks.
    fn admit(&self, step: &Step, args: Vec<Bytes>) -> Outcome<LogCommand> {
        let Local { context, region, head } = self;
        let (_, command) = table::find(&args).map_err(|_| Failure::Refused(Refusal::NotReady))?;
        let request = LogCommand::Client { namespace: head.namespace, command, args };
        if is_for_client(step) {
            Leader::local(context, region, head.epoch).admit(&request).map_err(Failure::Command)?;
        }
        Ok(request)
    }

    /// Has a step evaluated and applied.
    async fn propose(&self, step: &Step, request: LogCommand, messages: &[Item]) -> Outcome<Reply> {
        let Local { context, region, head } = self;
        let mut caller = None;
        if is_for_client(step) {
            let owner = context.services.databases.owner(head.namespace);
            caller.insert(Caller::default().of_tenant(owner)).attach(attached(messages));
        }
        let _no_cut = match step {
            Step::Commit(..) => Some(context.evaluator.contention.commits.read().await),
            _ => None,
        };
        delay_at(Place::Forwarded).await;
        let progress = region.propose_for(caller.as_ref(), head.epoch, vec![request]).await;
        match progress.map_err(|error| Failure::Refused(error.into()))?.done.pop() {
            Some(Done::Reply(reply)) => Ok(reply),
            _ => Err(Failure::Refused(Refusal::Changed)),
        }
    }

    /// Adds the Region's state to the result of a step, and the records of the keys that it locked.
    async fn report(
        &self,
        result: StepResult,
        (id, keys): (TransactionId, Arc<[Bytes]>),
        watches: &[u64],
    ) -> Outcome<StepResult> {
        let Local { context, region, head } = self;
        let (term, point) = (region.serving_term(), region.read_applied(head.epoch)?);
        let (own, slots, max_bytes) = (Arc::clone(&keys), point.descriptor.slots, head.reply_bytes);
        let work = move |read: &dyn Read| {
            Ok((records(read, (&own, Some(&id.encode())), max_bytes)?, journal::head(read, slots)?))
        };
        let ((found, journal), now_ms) = self.read(&point, &keys, work).await?;
        // The watched keys are locked, so a watch that holds now holds until the Commit.
        let tenure = (region.id(), (term.unwrap_or(0), head.epoch.version));
        let refusal = |from| context.disk.check_below(from).err().map(|error| error.to_string());
        Ok(StepResult {
            journal: journal.encode().into(),
            now_ms,
            max_bytes: context.command_bytes(),
            no_space: refusal(Shortage::Low),
            no_reserve: refusal(Shortage::Critical),
            watched_until_ms: context.evaluator.interests().hold_until(tenure, watches),
            values: found.values,
            legacy_values: found.legacy_values,
            ..result
        })
    }

    /// Reads the records of the first keys. Unless a transaction holds them, it watches all.
    async fn records(&self, call: ReadRecords) -> Outcome<Records> {
        let (Local { context, region, head }, ReadRecords { watch: token, keys, holder }) =
            (self, call);
        let (keys, max_bytes) = (Arc::<[Bytes]>::from(keys), head.reply_bytes);
        let (own, is_locked) = (Arc::clone(&keys), holder.is_some());
        let place = (region.descriptor().slots, head.namespace);
        let work = move |read: &dyn Read| {
            if !is_locked {
                check_region_unlocked(read, place)?;
            }
            records(read, (&own, holder.as_deref()), max_bytes)
        };
        if is_locked {
            return Ok(self.read(&region.read_applied(head.epoch)?, &keys, work).await?.0);
        }
        let deadline = Instant::now() + LOCK_WAIT;
        let _claims = waits::claim(context, &keys, deadline).await.map_err(|_| Failure::Changed)?;
        let watch = match token {
            Some(token) => context.evaluator.read_watch(token).ok_or(Failure::Changed)?,
            None => {
                // Validation would show that these rows were stale.
                let point = region.read_applied(head.epoch)?;
                delay_at(Place::Permitted).await;
                Arc::new(ReadWatch { point, keys: KeyWatch::new(&context.key_watches), rows: None })
            }
        };
        for (index, key) in keys.iter().enumerate() {
            let slot = slot_in(&watch, key)?;
            if index == 0 && token.is_none() {
                context.stats.count_forwarded(slot, Use::Read);
            }
            watch.keys.add(key);
        }
        let (records, now_ms) = unchanged(&watch, self.read(&watch.point, &keys, work).await)?;
        let watch = token.unwrap_or_else(|| context.evaluator.keep_read_watch(watch));
        Ok(Records { watch, now_ms, ..records })
    }

    /// Reads the first rows of a range, which belongs to a watched or locked key.
    async fn range(&self, call: ReadRange) -> Outcome<RowPage> {
        if call.holder.is_some() {
            let point = self.region.read_applied(self.head.epoch)?;
            let place = (point.descriptor.slots, self.head.namespace);
            return Ok(self.read(&point, &[], move |read| page(read, &call, place)).await?.0);
        }
        let watch = self.context.evaluator.read_watch(call.watch).ok_or(Failure::Changed)?;
        slot_in(&watch, &call.start)?;
        let place = (watch.point.descriptor.slots, self.head.namespace);
        let work = move |read: &dyn Read| page(read, &call, place);
        Ok(unchanged(&watch, self.read(&watch.point, &[], work).await)?.0)
    }

    /// Checks that the watched keys are as they were read, and that the same deadlines have passed.
    async fn validate(&self, watch: Option<Arc<ReadWatch>>, call: EndWatch) -> Outcome<()> {
        let EndWatch { expired_ms, live_until_ms, .. } = call;
        let (watch, give_up) = (watch.ok_or(Failure::Changed)?, Instant::now() + CLOCK_WAIT);
        loop {
            let now = self.region.read_index(self.head.epoch).await?;
            let has_changed =
                self.region.read_latest(&watch.point, |_, _| watch.keys.has_changed());
            if has_changed? || live_until_ms <= now.now_ms {
                return Err(Failure::Changed);
            }
            if expired_ms <= now.now_ms && self.region.check_expiry(&now, expired_ms).is_ok() {
                return Ok(());
            } else if Instant::now() >= give_up {
                return Err(Failure::Refused(Refusal::NotReady));
            }
            let behind = Duration::from_millis(expired_ms.saturating_sub(now.now_ms).max(1));
            sleep(behind.min(CLOCK_WAIT)).await;
        }
    }

    /// Runs `work` on one state: in memory if it can, and else on the blocking pool after a load of
    /// `records`. Returns the Region's time too.
    async fn read<T: Send + 'static>(
        &self,
        point: &ReadPoint,
        records: &[Bytes],
        work: impl Fn(&dyn Read) -> Result<T, CommandError> + Send + Sync + 'static,
    ) -> Outcome<(T, u64)> {
        let (tried, needs_disk) = self.region.read_budgeted(point, BUDGET, |read, now| {
            (Some((work(read), now)).filter(|_| !read.is_spent()), read.needs_disk())
        })?;
        let (result, now_ms) = match tried {
            Some(done) => done,
            None => {
                if needs_disk {
                    self.load(records).await.map_err(Failure::Command)?;
                }
                let turn = loads::read_turn(self.context, self.head.namespace).await;
                let _turn = turn.map_err(Failure::Command)?;
                let (region, point) = (Arc::clone(&self.region), point.clone());
                let read = move || region.read_snapshot(&point, |read, now| (work(read), now));
                let read = neokv_raftstore::spawn_blocking(|| simulation::with_stalls(read)).await;
                read.map_err(|_| Failure::Refused(Refusal::NotReady))??
            }
        };
        match result {
            Ok(result) => Ok((result, now_ms)),
            Err(CommandError::Locked(_)) => Err(Failure::Changed),
            Err(error) => Err(Failure::Command(error)),
        }
    }

    /// Has the read pool fetch records side by side.
    async fn load(&self, records: &[Bytes]) -> Result<(), CommandError> {
        let add = |plan: &mut Plan<'_>| {
            let mut rows = RowKeys::default();
            records.iter().for_each(|it| rows.push(Family::Metadata, |out| out.extend(&it[..])));
            plan.add(rows, |_, _| None);
        };
        let turn = (self.head.namespace, Purpose::Miss);
        Loaded::of_forwarded_reads(self.context).wait(self.context, turn, add).await
    }
}

type Outcome<T> = Result<T, Failure>;

/// Whether a step does a client's work. The others only end a transaction.
fn is_for_client(step: &Step) -> bool {
    matches!(step, Step::Begin(_) | Step::Lock(_) | Step::Commit(..))
}

/// The messages of a Commit, as its evaluation finds them.
fn attached(messages: &[Item]) -> Attachments {
    let messages = Vec::from_iter(messages.iter().filter_map(|item| match item.notice()? {
        Notice::Publish(message) => Some(message),
        _ => None,
    }));
    Attachments::new([
        (!messages.is_empty()).then_some(Requester { messages, ..Requester::default() })
    ])
}

/// What was read under a watch, if that still holds. Rows of two states would look corrupt.
fn unchanged<T>(watch: &ReadWatch, read: Outcome<T>) -> Outcome<T> {
    if watch.keys.has_changed() { Err(Failure::Changed) } else { read }
}

/// The slot of a row, which must be in the watch's Region.
fn slot_in(watch: &ReadWatch, row: &[u8]) -> Outcome<u16> {
    let slot = row.first_chunk().map(|slot| u16::from_be_bytes(*slot));
    let slot = slot.filter(|slot| watch.point.descriptor.slots.contains(*slot));
    slot.ok_or(Failure::Refused(Refusal::Changed))
}
