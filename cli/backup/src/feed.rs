//! The change feed of a target, through whichever store answers, and a cut's place in it.

use std::collections::BTreeSet;
use std::time::Duration;

use neokv_encoding::family::Family;
use neokv_encoding::journal::feed::FeedError;
use neokv_encoding::journal::{Head, Id, Page, Position};
use neokv_inspect::InspectError;
use neokv_inspect::online::Session;
use neokv_meta::api::DescribeReply;

use crate::checkpoint::Checkpoint;
use crate::cut::Cut;
use crate::error::BackupError;
use crate::target::{self, Target};

/// The outer error is final. A store that cannot be reached is [`FeedError::Stalled`], after which
/// the caller pauses and asks again.
pub type Answered<T> = Result<Result<T, FeedError>, BackupError>;

/// A connection to the feed of all namespaces.
pub struct Feed<'t> {
    target: &'t dyn Target,
    session: Option<Session>,
    /// The stores of a cluster. The feed goes on without the meta servers.
    known: Option<DescribeReply>,
    /// Counts connections, so that each begins with another store.
    turn: usize,
    /// The end of the last read.
    seen: Checkpoint,
    /// Whether the server of this session has the history that led there.
    is_confirmed: bool,
}

impl<'t> Feed<'t> {
    /// Connects to a running server or cluster.
    pub fn open(target: &'t dyn Target) -> Result<Feed<'t>, BackupError> {
        let known = target.asks_cluster()?.then(|| target.describe()).transpose()?;
        let mut feed = Feed {
            target,
            session: None,
            known,
            turn: 0,
            seen: Checkpoint::default(),
            is_confirmed: false,
        };
        feed.session = Some(feed.connect()?);
        Ok(feed)
    }

    /// As [`Session::changes`]: the next page, and the resolved timestamp with its generation.
    ///
    /// A read that continues the last one is lost if the server has been replaced by a copy.
    pub fn read(&mut self, after: Id, wait: Duration) -> Answered<(Page, Id)> {
        if self.seen.cursor != after {
            // The server itself checks the record that a cursor names.
            (self.seen, self.is_confirmed) = (Checkpoint::at(after), true);
        }
        let answer = self.ask(|feed, session| {
            if !feed.is_confirmed
                && let Err(refusal) = confirm(session, &feed.seen)?
            {
                return Ok(Err(refusal));
            }
            session.changes(after, Vec::new(), wait)
        })?;
        if let Ok((page, resolved)) = &answer {
            self.seen.cursor.generation = resolved.generation;
            self.seen.advance(page);
            self.is_confirmed = true;
        }
        Ok(answer)
    }

    /// Makes the next read the continuation of another reader's.
    pub(crate) fn resume(&mut self, seen: Checkpoint) {
        (self.seen, self.is_confirmed) = (seen, false);
    }

    /// The end of the last read.
    pub(crate) fn seen(&self) -> &Checkpoint {
        &self.seen
    }

    /// Whether the server provably has another history than the one that led to a checkpoint.
    pub(crate) fn disowns(&mut self, seen: &Checkpoint) -> Answered<bool> {
        Ok(match self.ask(|_, session| confirm(session, seen))? {
            Err(lost @ FeedError::Lost(_)) => Ok(seen.is_disowned_by(&lost)),
            other => other.map(|()| false),
        })
    }

    /// As [`Session::journal_end`]: the present, as a cursor that can be kept for later.
    pub fn end(&mut self) -> Answered<Id> {
        self.ask(|_, session| session.journal_end())
    }

    /// As [`Session::journal_now`]: a cursor between the writes so far and all later ones.
    pub fn now(&mut self, follows_time: bool) -> Answered<Id> {
        self.ask(|_, session| session.journal_now(follows_time))
    }

    /// The oldest valid cursor.
    pub fn oldest(&mut self) -> Answered<Id> {
        self.ask(|_, session| Ok(session.journal_status()?.0))
    }

    fn ask<T>(
        &mut self,
        question: impl Fn(&Self, &Session) -> Result<Result<T, FeedError>, InspectError>,
    ) -> Answered<T> {
        let is_reused = self.session.is_some();
        let session = match self.session.take().map_or_else(|| self.connect(), Ok) {
            Ok(session) => session,
            // Only a cluster has a store to name.
            Err(error) if self.known.is_none() => {
                return Ok(Err(FeedError::Stalled(error.why())));
            }
            Err(error) => return Ok(Err(FeedError::Stalled(error.in_one_line()))),
        };
        match question(self, &session) {
            // This store may be the one that is cut off.
            Ok(Err(stall @ FeedError::Stalled(_))) => Ok(Err(stall)),
            Ok(answer) => {
                self.session = Some(session);
                Ok(answer)
            }
            // A store ends a session that has been silent for a minute.
            Err(InspectError::Server { .. }) if is_reused => self.ask(question),
            Err(error @ InspectError::Server { .. }) => {
                Ok(Err(FeedError::Stalled(BackupError::from(error).in_one_line())))
            }
            Err(error) => Err(error.into()),
        }
    }

    fn connect(&mut self) -> Result<Session, BackupError> {
        let target = self.target;
        self.is_confirmed = false;
        let not_running = || {
            let why = format!("no server is running at {}", target.place());
            BackupError::usage("failed to read the change feed", why, "start the server first")
        };
        let Some(known) = &mut self.known else { return target.session()?.ok_or_else(not_running) };
        if let Some(Ok(newer)) = (self.turn > 0).then(|| target.describe()) {
            *known = newer;
        }
        let peers = target::regions(known).flat_map(|(region, _)| region.peers);
        let stores: BTreeSet<u64> = peers.map(|peer| peer.store).collect();
        let mut outcome = Err(not_running());
        for store in stores.iter().cycle().skip(self.turn % stores.len().max(1)).take(stores.len())
        {
            self.turn += 1;
            outcome = target.session_with(known, *store);
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }
}

/// Checks that a server has the records of a checkpoint, and no later ones up to its cursor.
fn confirm(session: &Session, seen: &Checkpoint) -> Result<Result<(), FeedError>, InspectError> {
    if seen.last().is_none() {
        return Ok(Ok(()));
    }
    let (mut at, end) = (seen.anchored(), seen.cursor.position);
    loop {
        let page = match session.changes(at, seen.ids(), Duration::ZERO)? {
            Ok((page, _)) => page,
            Err(refusal) => return Ok(Err(refusal)),
        };
        if page.changes.first().is_some_and(|unseen| unseen.position <= end) {
            break;
        } else if page.end >= end {
            return Ok(Ok(()));
        }
        at.position = page.end;
        // Either this store has not yet heard of the cursor's time, or the journal never had it.
        match session.journal_now(false)? {
            Ok(now) if now.position < end => break,
            Ok(_) => {}
            Err(refusal) => return Ok(Err(refusal)),
        }
    }
    Ok(session.journal_status()?.0.and_then(|oldest| Err(FeedError::Lost(oldest))))
}

/// The journal clocks of a cut, which tell the changes that it holds from those after it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Clocks {
    /// That of the journal.
    pub generation: u8,
    /// The first slot and the clock of each Region, in slot order.
    pub regions: Vec<(u16, u64)>,
    /// The newest effect of each Region, or its horizon. A stored cut does not have them.
    pub(crate) newest: Vec<Position>,
}

impl Clocks {
    /// Those of a cut; `None` unless all its Regions have a journal of one generation. Call
    /// [`Feed::now`] before the cut, or an idle Region's clock may be behind the horizon.
    pub fn of(cut: &Cut) -> Result<Option<Clocks>, BackupError> {
        cut.keyspace.read(|parts| {
            let mut generation = None;
            let (mut regions, mut newest) = (Vec::new(), Vec::new());
            for (source, slots) in parts {
                let row = source.get(Family::Expire, &Head::key(slots.start))?;
                let head = row.map_or(Ok(Head::default()), |row| Head::decode(&row));
                let head = head.map_err(|why| BackupError::local("decode a journal head", why))?;
                if !head.is_on || *generation.get_or_insert(head.generation) != head.generation {
                    return Ok(None);
                }
                regions.push((slots.start, head.clock));
                newest.push(head.newest.max(head.horizon));
            }
            Ok(generation.map(|generation| Clocks { generation, regions, newest }))
        })
    }

    /// Whether the cut holds a change: it is below the clock of the Region that has its lane.
    pub fn holds(&self, change: Position) -> bool {
        let owners = self.regions.partition_point(|(slot, _)| *slot <= change.lane);
        let owner = owners.checked_sub(1).and_then(|last| self.regions.get(last));
        owner.is_some_and(|(_, clock)| change.timestamp < *clock)
    }

    /// The cursor before the first change that the cut may lack.
    pub fn start(&self) -> Id {
        self.before(self.regions.iter().map(|(_, clock)| *clock).min())
    }

    /// As [`Clocks::start`], but it names the cut's last record if that is before it.
    pub fn anchored_start(&self) -> Id {
        self.checkpoint().anchored()
    }

    /// [`Clocks::start`], with the evidence of the cut's history.
    pub(crate) fn checkpoint(&self) -> Checkpoint {
        Checkpoint::new(self.start(), self.newest.iter().copied())
    }

    /// The cursor after the last change that the cut may hold.
    pub fn end(&self) -> Id {
        self.before(self.regions.iter().map(|(_, clock)| *clock).max())
    }

    fn before(&self, clock: Option<u64>) -> Id {
        Id { generation: self.generation, position: Position::before(clock.unwrap_or(0)) }
    }
}
