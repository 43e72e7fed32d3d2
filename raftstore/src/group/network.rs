//! What Raft wants from a network, on top of a [`Link`].
//!
//! Every failure to reach a peer is told to Raft as *unreachable*, which makes it back off at once;
//! its other category would be retried ten times in a row.
//!
//! A request may take as long as its size requires (`Config::answer_timeout`): an append of
//! several megabytes over a slow link is no reason to send it again from the start.
//!
//! # Appends in flight
//!
//! ```text
//!   leader     append 7 ──▶ append 8 ──▶            append 9 ──▶
//!   follower             7 is synced ····▶ 8 is synced
//! ```
//!
//! The next entries leave before the earlier ones are answered ([`IN_FLIGHT`]), so that a write
//! takes one round trip and the follower's disk does not wait for the network. They arrive in
//! order, because appends have a lane of their own and the other end hands them to Raft as they
//! come ([`crate::store`]). Answers are told to Raft in the same order; the first one that is no
//! success ends the stream, and Raft begins another. Two answers are not told as they are: see
//! [`Answers`]. When an append leaves is up to [`super::pace`].

use std::collections::VecDeque;
use std::future::{Future, ready};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, Stream, StreamExt};
use openraft::error::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use parking_lot::Mutex;

use super::known::Known;
use super::pace::Pace;
use crate::base::backoff::Backoff;
use crate::health::monitor::Ineligible;
use crate::inspection::{EventKind, Outcome, Recorder, Request, Sent};
use crate::log::GroupLog;
use crate::log::deferred::{CommandLoader, Consumer, LoadBudgets, Share};
use crate::snapshot::{self, SendError, SendLimits, SnapshotData};
use crate::state::published::{OutgoingSnapshot, Published};
use crate::state::types::{LogId, StoreNode, TypeConfig, Vote};
use crate::transport::link::{Link, NotSent, Sender};
use crate::transport::wire::{self, AppendAnswer};
use crate::transport::{MessageKind, TransportError};

/// Appends that may be with one follower, unanswered: enough for four a millisecond at a round trip
/// of 30 ms. [`super::pace`] bounds their bytes.
const IN_FLIGHT: usize = 128;

/// Makes links for one replica.
pub(crate) struct PeerConnections {
    pub(crate) sender: Sender,
    pub(crate) sending: Arc<SendLimits>,
    pub(crate) pace: Arc<Pace>,
    pub(crate) log: Arc<GroupLog>,
    pub(crate) load_budgets: Arc<LoadBudgets>,
    pub(crate) published: Arc<Published>,
    /// Told when another member does not know this peer.
    pub(crate) unlisted: Unlisted,
}

/// Told the conf_ver of a configuration that does not list this peer.
pub(crate) type Unlisted = Arc<dyn Fn(u64) + Send + Sync>;

impl RaftNetworkFactory<TypeConfig> for PeerConnections {
    type Network = PeerConnection;

    async fn new_client(&mut self, target: u64, node: &StoreNode) -> PeerConnection {
        let link = self.sender.link(target, node.store);
        PeerConnection {
            link,
            appends: MessageKind::Append,
            peer: target,
            known: Known::new(),
            commands: self.load_budgets.loader(&self.log, Consumer::Store(node.store)),
            pace: Arc::clone(&self.pace),
            events: Arc::clone(&self.published.events),
            published: Arc::clone(&self.published),
            sending: Arc::clone(&self.sending),
            unlisted: Arc::clone(&self.unlisted),
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &StoreNode) -> PeerConnection {
        PeerConnection { appends: MessageKind::Heartbeat, ..self.new_client(target, node).await }
    }
}

/// An append with its commands.
struct Loaded {
    request: AppendEntriesRequest<TypeConfig>,
    share: Share,
}

/// What has become of one append of a stream.
type AppendOutcome = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// What Raft is told of the answers to a stream of appends.
///
/// * Raft takes an answer for one to every append that it has made so far and that ends with the
///   same entry. An append without entries ends where the one before it does. So if one is under
///   way, the success of the one before is not told: the next answer says the same. Otherwise a
///   leader that was paused, and finds old answers when it goes on, would take them for new ones,
///   and answer reads although another one leads by now.
/// * A follower that has the entries of one append cannot lack them for the next. If it says so,
///   the next one came first. Raft would believe that the follower has lost entries.
#[derive(Default)]
struct Answers {
    /// Of every append that was made and is not answered: whether it has entries.
    unanswered: Arc<Mutex<VecDeque<bool>>>,
    has_success: bool,
    is_over: bool,
}

impl Answers {
    /// What to tell Raft after the next answer, if anything.
    fn tell(&mut self, answer: AppendOutcome) -> Option<AppendOutcome> {
        let next_has_entries = {
            let mut unanswered = self.unanswered.lock();
            unanswered.pop_front();
            unanswered.front().copied()
        };
        if matches!(answer, Ok(Ok(_))) {
            self.has_success = true;
            return next_has_entries.unwrap_or(true).then_some(answer);
        }
        self.is_over = true;
        if self.has_success && matches!(answer, Ok(Err(AppendError::Conflict { .. }))) {
            let why = "an AppendEntries request arrived out of order";
            return Some(Err(RPCError::Network(NetworkError::from_string(why))));
        }
        Some(answer)
    }
}

/// Another replica of the group.
pub(crate) struct PeerConnection {
    link: Link,
    /// What its appends are.
    appends: MessageKind,
    peer: u64,
    known: Known,
    commands: CommandLoader,
    pace: Arc<Pace>,
    events: Arc<Recorder>,
    published: Arc<Published>,
    sending: Arc<SendLimits>,
    unlisted: Unlisted,
}

impl PeerConnection {
    /// Notes for tools that a message leaves. It is about the entries behind the first of `span`,
    /// up to the second.
    fn begin(&self, request: Request, vote: &Vote, span: [Option<LogId>; 2]) -> Sent<'_> {
        let span = span.map(|id| id.map_or(0, |id| id.index));
        self.events.exchanges.begin(self.peer, request, vote.leader_id.term, span)
    }

    fn is_relay(&self) -> bool {
        self.published.is_relay.load(std::sync::atomic::Ordering::Acquire)
    }

    /// A suspended replica sends nothing, so that the others elect one of themselves.
    fn check_not_suspended(&self) -> Result<(), NotSent> {
        let suspended = self.published.suspended().filter(|_| !self.is_relay());
        suspended.map_or(Ok(()), |why| Err(NotSent::Ineligible(why)))
    }

    /// Records for tools why a message is held back, and returns the error for Raft.
    fn hold_back(&self, message: Sent<'_>, cause: NotSent) -> RPCError<TypeConfig> {
        let (outcome, why) = match cause {
            NotSent::Unreachable => {
                (Outcome::NotSentUnreachable, "the store is not responding to health probes")
            }
            NotSent::Ineligible(it @ Ineligible::WrongClock) => {
                (Outcome::NotSentWrongClock, it.why())
            }
            NotSent::Ineligible(it @ Ineligible::StalledDisk) => {
                (Outcome::NotSentStalledDisk, it.why())
            }
            NotSent::Fenced => (
                Outcome::NotSentFenced,
                "this store's data directory has not passed the staleness check yet",
            ),
        };
        message.end(outcome);
        rpc_error(self.link.not_sent(why))
    }

    /// Sends entries, or a heartbeat.
    async fn append(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendAnswer, RPCError<TypeConfig>> {
        let kind =
            if self.appends == MessageKind::Append { Request::Append } else { Request::Heartbeat };
        let sent = self.begin(kind, &request.vote, [request.prev_log_id, last_of(request)]);
        if let Err(cause) = self.check_not_suspended() {
            return Err(self.hold_back(sent, cause));
        }
        self.published.committed(request.leader_commit.map_or(0, |id| id.index));
        let answer = self.link.ask_gathered(self.appends, wire::append_parts(request)).await;
        let answer = answer.and_then(wire::append_answer_in).map(|(answer, debt_percent)| {
            if matches!(answer, AppendAnswer::Success) {
                self.published.follower_debts.report(self.peer, debt_percent);
            }
            answer
        });
        sent.end(match &answer {
            Ok(AppendAnswer::Conflict) => Outcome::Conflict,
            Ok(AppendAnswer::HigherVote(_)) => Outcome::HigherVote,
            Ok(AppendAnswer::Success) => Outcome::Accepted,
            Err(error) => failure(error),
        });
        answer.map_err(rpc_error)
    }

    /// Asks whether the follower has the entries of an append, if that is worth it.
    async fn ask_about(&self, request: &AppendEntriesRequest<TypeConfig>) {
        while let Some(id) = self.known.question(request) {
            let (prev_log_id, entries) = (Some(id), Vec::new());
            let answer =
                self.append(&AppendEntriesRequest { prev_log_id, entries, ..*request }).await;
            self.known.note(id, matches!(answer, Ok(AppendAnswer::Success)));
        }
    }

    /// Waits for the memory of an append's commands, and loads them.
    async fn load(&self, mut request: AppendEntriesRequest<TypeConfig>) -> io::Result<Loaded> {
        let share = self.commands.load(&mut request.entries).await?;
        Ok(Loaded { request, share })
    }

    /// Sends one append of a stream, without the entries that the follower is known to have.
    async fn append_next(&self, loaded: io::Result<Loaded>) -> AppendOutcome {
        let Loaded { mut request, share: _until_answered } =
            loaded.map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        let prev = request.prev_log_id;
        self.known.strip(&mut request);
        let answer = self.append(&request).await?;
        if request.prev_log_id != prev && matches!(answer, AppendAnswer::Conflict) {
            self.known.forget();
            let why = "the follower has lost entries";
            return Err(RPCError::Network(NetworkError::from_string(why)));
        }
        let result = match (answer, prev) {
            (AppendAnswer::Success, _) => Ok(last_of(&request)),
            (AppendAnswer::HigherVote(vote), _) => Err(AppendError::HigherVote(vote)),
            (AppendAnswer::Conflict, Some(log_id)) => {
                Err(AppendError::Conflict { log_id, hint: None })
            }
            (AppendAnswer::Conflict, None) => {
                let why = "the follower reports a conflict before the first entry";
                return Err(RPCError::Network(NetworkError::from_string(why)));
            }
        };
        if let (MessageKind::Append, Ok(Some(matched))) = (self.appends, &result) {
            self.pace.acknowledged(self.peer, matched.index);
            self.events.step(EventKind::Acknowledged, matched.index, Some(self.peer));
        }
        Ok(result)
    }

    /// Asks for a vote, or whether there would be one.
    async fn ask_vote(
        &self,
        kind: MessageKind,
        request: &VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let asked = if kind == MessageKind::Vote { Request::Vote } else { Request::PreVote };
        let sent = self.begin(asked, &request.vote, [None, request.last_log_id]);
        let allowed = match self.check_not_suspended() {
            Ok(()) => self.link.check_candidacy(self.is_relay()).await,
            suspended => suspended,
        };
        if let Err(cause) = allowed {
            return Err(self.hold_back(sent, cause));
        }
        let answer = self.link.ask(kind, wire::vote_out(request)).await;
        let answer = answer.and_then(wire::vote_answer_in);
        sent.end(answer.as_ref().map_or_else(failure, |answer| accepted(answer.vote.vote_granted)));
        let answer = answer.map_err(rpc_error)?;
        if let Some(conf_ver) = answer.unlisted {
            (self.unlisted)(conf_ver);
        }
        Ok(answer.vote)
    }
}

/// The entry with which the follower's log ends if it takes this append.
fn last_of(request: &AppendEntriesRequest<TypeConfig>) -> Option<LogId> {
    request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)
}

fn accepted(is_accepted: bool) -> Outcome {
    if is_accepted { Outcome::Accepted } else { Outcome::Denied }
}

fn failure(error: &TransportError) -> Outcome {
    match error {
        TransportError::Refused { .. } => Outcome::Refused,
        TransportError::Unreachable { .. } | TransportError::Garbled(_) => Outcome::NoAnswer,
    }
}

fn rpc_error(error: TransportError) -> RPCError<TypeConfig> {
    match error {
        TransportError::Garbled(_) => RPCError::Network(NetworkError::new(&error)),
        _ => RPCError::Unreachable(Unreachable::new(&error)),
    }
}

impl RaftNetworkV2<TypeConfig> for PeerConnection {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> AppendOutcome {
        self.append_next(self.load(request).await).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendOutcome>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let connection = &*self;
        let answers = Answers::default();
        let unanswered = Arc::clone(&answers.unanswered);
        let requests = match self.appends {
            MessageKind::Append => {
                Arc::clone(&self.pace).appends(self.peer, requests).left_stream()
            }
            _ => requests.right_stream(),
        };
        // One at a time, so that a question or a load does not let later appends overtake.
        let requests = requests.then(move |request| {
            unanswered.lock().push_back(!request.entries.is_empty());
            async move {
                if Known::concerns(&request) {
                    Box::pin(connection.ask_about(&request)).await;
                }
                connection.load(request).await
            }
        });
        let sent = requests.map(|loaded| connection.append_next(loaded));
        let told = sent.buffered(IN_FLIGHT).scan(answers, |answers, answer: AppendOutcome| {
            ready((!answers.is_over).then(|| answers.tell(answer)))
        });
        Box::pin(ready(Ok(told.filter_map(ready).boxed())))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_vote(MessageKind::Vote, &request).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_vote(MessageKind::PreVote, &request).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::alias::SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let (limit, last) = (option.hard_ttl(), snapshot.meta.last_log_id);
        let (peer, index) = (self.peer, last.map_or(0, |id| id.index));
        let _listed = self.published.snapshots.add(OutgoingSnapshot { peer, index });
        let sent = self.begin(Request::Snapshot, &vote, [None, None]);
        let sending = snapshot::send(&self.link, &self.sending, vote, snapshot.snapshot, limit);
        let answer = tokio::select! {
            biased;
            // The peer is gone from the group, or we no longer lead.
            closed = cancel => return Err(StreamingError::Closed(closed)),
            answer = sending => answer,
        };
        sent.end(match &answer {
            Ok(theirs) if *theirs == vote => Outcome::Accepted,
            Ok(_) => Outcome::HigherVote,
            Err(SendError::Transport(error)) => failure(error),
            Err(_) => Outcome::NoAnswer,
        });
        answer
            .inspect(|_| self.events.record(EventKind::SnapshotSent, 0, Some(self.peer)))
            .map(SnapshotResponse::new)
            .map_err(|error| StreamingError::Unreachable(Unreachable::new(&error)))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let span = [None, request.last_log_id().copied()];
        let sent = self.begin(Request::TransferLeader, request.from_leader(), span);
        let answer = self.link.ask(MessageKind::TransferLeader, wire::transfer_out(&request)).await;
        let answer = answer.and_then(wire::transfer_answer_in);
        sent.end(answer.as_ref().map_or_else(failure, |answer| accepted(answer.is_ok())));
        answer.map_err(rpc_error)
    }

    /// Pauses before an unreachable peer is tried again: short at first, then at most 2 s.
    fn backoff(&self) -> Option<openraft::network::Backoff> {
        let ms = Duration::from_millis;
        let short = Backoff::exponential(ms(50), ms(400)).take(4);
        Some(openraft::network::Backoff::new(short.chain(Backoff::exponential(ms(1000), ms(2000)))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::types::log_id;

    /// Answers to appends that are all under way, each with entries or without.
    fn answers(appends: &[bool]) -> Answers {
        let answers = Answers::default();
        answers.unanswered.lock().extend(appends);
        answers
    }

    #[test]
    fn a_success_is_not_told_while_an_append_without_entries_follows() {
        let has = |index| Ok(Ok(Some(log_id(1, index))));
        let mut answers = answers(&[true, true, false, false, true]);
        let told: Vec<bool> =
            [5, 6, 6, 6, 7].into_iter().map(|index| answers.tell(has(index)).is_some()).collect();
        assert_eq!(told, [true, false, false, true, true]);
    }

    #[test]
    fn a_conflict_behind_a_success_is_no_loss_of_entries() {
        let conflict = || Ok(Err(AppendError::Conflict { log_id: log_id(1, 5), hint: None }));
        let first = answers(&[true, true]).tell(conflict());
        assert!(matches!(first, Some(Ok(Err(AppendError::Conflict { .. })))));
        let mut answers = answers(&[true, true]);
        assert!(answers.tell(Ok(Ok(Some(log_id(1, 5))))).is_some());
        assert!(matches!(answers.tell(conflict()), Some(Err(RPCError::Network(_)))));
        assert!(answers.is_over);
    }
}
