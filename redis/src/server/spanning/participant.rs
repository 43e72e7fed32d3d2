//! What the leader of a Region does for a spanning read.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::UserKey;
use neokv_engine::read_pool::Purpose;
use neokv_engine::simulation::{self, Place};
use neokv_engine::{Direction, KeyRange, Read, ReadBudget, RowKeys};
use neokv_raftstore::loader::Plan;
use neokv_raftstore::{ReadError, Region, delay_at};
use tokio::time::{Instant, sleep};

use crate::error::CommandError;
use crate::evaluate::ReadWatch;
use crate::machine::RedisMachine;
use crate::rpc::{
    Body, EndWatch, Head, ReadRange, ReadRecords, Records, Refusal, Response, RowPage,
};
use crate::server::Context;
use crate::server::execution::loads::{self, Loaded};
use crate::server::remote::refusal::led_region;
use crate::server::responder::error_reply;
use crate::stats::Use;

/// What a call may read without the blocking pool.
const BUDGET: ReadBudget = ReadBudget { rows: 1024, bytes: 256 << 10 };

/// A page ends with the row that reaches this size.
const PAGE_BYTES: usize = 256 << 10;

/// How long validation waits for this Region's clock to pass a deadline.
const CLOCK_WAIT: Duration = Duration::from_millis(250);

/// Why a call has no result.
enum Failure {
    Refused(Refusal),
    /// The watch is broken or lost.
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
        Body::EndWatch(end) => context.evaluator.take_read_watch(end.watch),
        _ => None,
    };
    let leader = Participant { context, region: led_region(context, head)?, head };
    let answered = match call {
        Body::ReadRecords(call) => leader.records(call).await.map(Response::Records),
        Body::ReadRange(call) => leader.range(call).await.map(Response::RowPage),
        Body::EndWatch(call) if call.validates => {
            leader.validate(ended, call).await.map(|()| Response::ack(true))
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

struct Participant<'a> {
    context: &'a Context,
    region: Arc<Region<RedisMachine>>,
    head: Head,
}

impl Participant<'_> {
    /// Watches keys, and reads the records of the first ones.
    async fn records(&self, ReadRecords { watch: token, keys }: ReadRecords) -> Outcome<Records> {
        let Participant { context, region, head } = self;
        let watch = match token {
            Some(token) => context.evaluator.read_watch(token).ok_or(Failure::Changed)?,
            None => {
                let point = region.read_index(head.epoch).await?;
                delay_at(Place::Permitted).await;
                Arc::new(ReadWatch { point, keys: context.engine.watch_keys() })
            }
        };
        for (index, key) in keys.iter().enumerate() {
            let slot = slot_in(&watch, key)?;
            if index == 0 && token.is_none() {
                context.stats.count_forwarded(slot, Use::Read);
            }
            watch.keys.add(key);
        }
        let (keys, max_bytes) = (Arc::<[Bytes]>::from(keys), head.reply_bytes);
        let own = Arc::clone(&keys);
        let work = move |read: &dyn Read| records(read, &own, max_bytes);
        let (records, now_ms) = self.read(&watch, &keys, work).await?;
        let watch = token.unwrap_or_else(|| context.evaluator.keep_read_watch(watch));
        Ok(Records { watch, now_ms, ..records })
    }

    /// Reads the first rows of a range, which belongs to a watched key.
    async fn range(&self, call: ReadRange) -> Outcome<RowPage> {
        let watch = self.context.evaluator.read_watch(call.watch).ok_or(Failure::Changed)?;
        slot_in(&watch, &call.start)?;
        Ok(self.read(&watch, &[], move |read| page(read, &call)).await?.0)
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
        watch: &Arc<ReadWatch>,
        records: &[Bytes],
        work: impl Fn(&dyn Read) -> Result<T, CommandError> + Send + Sync + 'static,
    ) -> Outcome<(T, u64)> {
        let (tried, needs_disk) =
            self.region.read_budgeted(&watch.point, BUDGET, |read, now| {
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
                let (region, point) = (Arc::clone(&self.region), watch.point.clone());
                let read = move || region.read_snapshot(&point, |read, now| (work(read), now));
                let read = neokv_raftstore::spawn_blocking(|| simulation::with_stalls(read)).await;
                read.map_err(|_| Failure::Refused(Refusal::NotReady))??
            }
        };
        // Rows of two states would look like a corrupt key.
        match watch.keys.has_changed() {
            true => Err(Failure::Changed),
            false => Ok((result.map_err(Failure::Command)?, now_ms)),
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

/// The slot of a row, which must be in the watch's Region.
fn slot_in(watch: &ReadWatch, row: &[u8]) -> Outcome<u16> {
    let slot = row.first_chunk().map(|slot| u16::from_be_bytes(*slot));
    let slot = slot.filter(|slot| watch.point.descriptor.slots.contains(*slot));
    slot.ok_or(Failure::Refused(Refusal::Changed))
}

/// The records of the first keys, up to the one that reaches `max_bytes`.
fn records(read: &dyn Read, keys: &[Bytes], max_bytes: u64) -> Result<Records, CommandError> {
    let (mut records, mut bytes) = (Records::default(), 0);
    for key in keys {
        let record = read.get(Family::Metadata, key)?;
        let legacy = match record {
            Some(_) => None,
            None => read.get(Family::Subkey, &UserKey::decode_metadata(key)?.v1_string())?,
        };
        for (row, list) in [(record, &mut records.values), (legacy, &mut records.legacy_values)] {
            let value = row.as_deref().unwrap_or_default();
            bytes += (value.len() + size_of::<Bytes>()) as u64;
            list.push(Bytes::copy_from_slice(value));
        }
        if bytes >= max_bytes {
            break;
        }
    }
    Ok(records)
}

fn page(read: &dyn Read, call: &ReadRange) -> Result<RowPage, CommandError> {
    let family = if call.is_by_score { Family::ZsetScore } else { Family::Subkey };
    let direction = if call.is_reverse { Direction::Reverse } else { Direction::Forward };
    let mut rows = read.cursor(family, KeyRange::new(&*call.start, &*call.end), direction)?;
    let (mut page, mut bytes) = (RowPage::default(), 0);
    while let Some((key, value)) = rows.next()? {
        page.keys.push(Bytes::copy_from_slice(key));
        page.values.push(Bytes::copy_from_slice(value));
        bytes += key.len() + value.len();
        if bytes >= PAGE_BYTES || page.keys.len() as u64 >= call.max_rows {
            return Ok(page);
        }
    }
    Ok(RowPage { is_last: true, ..page })
}
