//! The protocol of KEYS. It sees all Regions at one instant, and blocks nothing while it scans.
//!
//! 1. **Pin.** Each leader takes a snapshot without locks in it, and watches the namespace.
//! 2. **Validate**, as a [read](super::read) does. If a watch is broken, it locks all Regions, pins
//!    them again, and releases the locks.
//! 3. **Scan.** One leader after the other runs the command on its snapshot.
//!
//! Each Region decides expiry by its own time at its pin.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use neokv_encoding::spanning::TransactionId;
use neokv_resp::Reply;
use tokio::time::{Instant, sleep_until};

use super::calls::{
    Attempted, CRASHED, Failure, Outcome, Participant, Participants, error, garbled,
};
use super::group::Group;
use super::transaction::region_locks::Keyspace;
use crate::error::CommandError;
use crate::keyspace::reply_limit::reply_bytes;
use crate::peers::rpc::{Body, EndWatch, PinRows, ReadPinned, Response};
use crate::server::driver::Retry;
use crate::server::routing::destination::Destination;
use crate::state::host::Host;

/// How often the pins that wait for their scan get a new lifetime.
const RENEWAL: Duration = Duration::from_secs(10);

/// The snapshots of all Regions, in the order of their slots.
pub(super) struct Pins(VecDeque<Pin>);

/// A snapshot that a leader keeps until it is scanned, or this is dropped.
struct Pin {
    leader: Participant,
    watch: u64,
    is_scanned: bool,
}

impl Pins {
    /// Steps 1 and 2, in Regions that have all slots.
    pub(super) async fn of_one_instant(group: &Group, regions: Vec<Destination>) -> Outcome<Pins> {
        let all = Participants::new(Arc::clone(&group.context), group.origin);
        let leaders = Vec::from_iter(regions.into_iter().map(|region| all.of(region)));
        let age_us = crate::process::clock::now_us();
        let state = (group, &all, &leaders[..]);
        all.deadline.clone().repeat(state, |state| Pins::attempt(*state, age_us).boxed()).await
    }

    /// Tries without locks, and then with them.
    async fn attempt(
        (group, all, leaders): (&Group, &Participants, &[Participant]),
        age_us: u64,
    ) -> Attempted<Pins> {
        match Pins::without_locks(leaders).await {
            Err(Failure::Conflict) => {}
            pins => return Ok(pins?),
        }
        // The namespace waits for these locks, and must not time out behind them.
        let mut brief = all.clone();
        brief.deadline.shorten_to(group.context.settings.config.write_timeout / 4);
        let began = Instant::now();
        match Pins::with_locks(leaders, Keyspace::lock(group.clone(), brief, age_us)).await {
            Err(Failure::Conflict) => Err(Retry::After(began.elapsed(), Failure::Conflict)),
            pins => Ok(pins?),
        }
    }

    /// Succeeds if nobody writes to the namespace meanwhile. It logs nothing, so it also works on
    /// a full disk.
    async fn without_locks(leaders: &[Participant]) -> Outcome<Pins> {
        let pins = Pins::take(leaders, None).await?;
        let validating = pins.0.iter().map(|pin| {
            let end = EndWatch { validates: true, live_until_ms: u64::MAX, ..pin.kept() };
            pin.leader.ask(Body::EndWatch(end), 0)
        });
        all_or_worst(join_all(validating).await).map(|_| pins)
    }

    async fn with_locks(
        leaders: &[Participant],
        locking: impl Future<Output = Outcome<Keyspace>>,
    ) -> Outcome<Pins> {
        let locks = locking.await?;
        let pins = Pins::take(leaders, locks.holder()).await?;
        // A deposed leader may still show a lock that has been released.
        if locks.unlock().await { Ok(pins) } else { Err(Failure::Conflict) }
    }

    async fn take(leaders: &[Participant], holder: Option<TransactionId>) -> Outcome<Pins> {
        let pinning = leaders.iter().map(async |leader| {
            let call = Body::PinRows(PinRows { holder: holder.map(|id| id.encode().into()) });
            let response = match holder {
                Some(_) => leader.ask(call, 0).await?,
                // It may wait for a large transaction.
                None => leader.ask_and_wait(call, 0).await?,
            };
            let Response::Records(records) = response else { return Err(garbled()) };
            Ok(Pin { leader: leader.clone(), watch: records.watch, is_scanned: false })
        });
        all_or_worst(join_all(pinning).await).map(|pins| Pins(pins.into()))
    }

    /// Step 3. Returns the reply of each Region.
    pub(super) async fn scan(mut self, group: &Group) -> Outcome<Vec<Reply>> {
        let calls = group.requests.commands.iter().flat_map(|it| it.calls());
        let words = Vec::from_iter(calls.flat_map(|(_, words)| words).cloned());
        // All replies together may be as large as one reply may be.
        let (mut replies, mut room) = (Vec::new(), group.context.max_reply_bytes());
        let mut next_renewal = Instant::now() + RENEWAL;
        while let Some(mut pin) = self.0.pop_front() {
            let call = Body::ReadPinned(ReadPinned { watch: pin.watch, words: words.clone() });
            let limit = pin.leader.leader().reply_room(room);
            let response = tokio::select! {
                biased;
                response = pin.leader.ask_and_wait(call, limit) => response?,
                never = self.renew(&mut next_renewal) => match never {},
            };
            pin.is_scanned = true;
            let (reply, bytes) = parse(response).await?;
            let left = room.checked_sub(bytes);
            room = left.ok_or_else(|| Failure::Error(CommandError::LimitExceeded.reply()))?;
            replies.push(reply);
        }
        Ok(replies)
    }

    /// Keeps them alive. One that is lost all the same fails its scan.
    async fn renew(&self, next: &mut Instant) -> Infallible {
        loop {
            sleep_until(*next).await;
            *next = Instant::now() + RENEWAL;
            self.0.iter().for_each(|pin| pin.tell(pin.kept()));
        }
    }
}

impl Pin {
    fn kept(&self) -> EndWatch {
        EndWatch { watch: self.watch, keeps: true, ..EndWatch::default() }
    }

    fn tell(&self, end: EndWatch) {
        let leader = self.leader.clone();
        tokio::spawn(async move { drop(leader.ask(Body::EndWatch(end), 0).await) });
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        if !self.is_scanned {
            self.tell(EndWatch { keeps: false, ..self.kept() });
        }
    }
}

/// The reply of a scan and its size in memory. It may have millions of keys.
async fn parse(response: Response) -> Outcome<(Reply, u64)> {
    let Response::Results(results) = response else { return Err(garbled()) };
    let parsed = neokv_raftstore::spawn_blocking(move || {
        let reply = results.parse().ok()?.pop()?.into_reply()?;
        let bytes = reply_bytes(&reply);
        Some((reply, bytes))
    });
    parsed.await.map_err(|_| error(CRASHED))?.ok_or_else(garbled)
}

/// All answers, or the first failure. A conflict comes last, because it leads to locks, and those
/// must not wait for a Region that is known to fail.
fn all_or_worst<T>(mut answers: Vec<Outcome<T>>) -> Outcome<Vec<T>> {
    answers.sort_by_key(|it| matches!(it, Err(Failure::Conflict)));
    answers.into_iter().collect()
}
