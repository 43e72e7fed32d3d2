//! From a cursor to the changes after it, of all Regions and namespaces.
//!
//! Every method waits for as long as it takes, and can be cancelled. Callers set the time limit.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use neokv_encoding::hlc;
use neokv_encoding::journal::feed::FeedError;
use neokv_encoding::journal::{Id, Page, Position};
use tokio::time::sleep;

use super::stores::{Survey, survey};
use super::{fetcher, history};
use crate::server::Context;
use crate::state::feed::{Frontier, Status, Subscription};

/// The pause before a Region that is changing is asked again.
const RETRY: Duration = Duration::from_millis(50);

/// One read of the feed.
pub(crate) struct Reader<'c> {
    context: &'c Context,
    subscription: Subscription,
    /// What has held it up last, if the status does not tell.
    obstacle: Option<String>,
    /// What its caller has seen before, until the journal is known to have that too.
    unverified: Vec<Position>,
    /// It reads nothing before this cursor, as if that was trimmed.
    pub(super) start: Id,
}

/// The present in the feed.
pub(crate) struct Now {
    /// The time that all Regions have reached.
    pub(crate) cursor: Id,
    /// A cursor with the same promises that names the newest record.
    pub(crate) anchored: Id,
}

impl<'c> Reader<'c> {
    pub(crate) fn new(context: &'c Context) -> Reader<'c> {
        Reader {
            context,
            subscription: context.services.feed().subscribe(),
            obstacle: None,
            unverified: Vec::new(),
            start: Id::OLDEST,
        }
    }

    /// Makes the next [`Reader::page`] fail if this ID is from another copy of the data.
    pub(crate) fn require(&mut self, seen: Id) {
        // A time, or a place between two records, fits any history.
        if seen.generation != 0 && seen.position.index != 0 {
            self.unverified.push(seen.position);
        }
    }

    pub(crate) fn status(&self) -> Arc<Status> {
        Arc::clone(&self.subscription.borrow())
    }

    /// The error for a caller whose time is over.
    pub(crate) fn stalled(&self) -> FeedError {
        FeedError::Stalled(self.obstacle.clone().unwrap_or_else(|| self.status().obstacle()))
    }

    /// Fails if the feed has been stalled for so long. An empty reply would let a consumer believe
    /// that it has caught up.
    pub(crate) fn check_progress(&self, patience: Duration) -> Result<(), FeedError> {
        let stalled = self.context.services.feed().stalled();
        if stalled < patience { Ok(()) } else { Err(self.stalled()) }
    }

    /// Asks the stores themselves: the shared status may be a few milliseconds old. Also returns
    /// the time of the slowest.
    pub(super) async fn survey(&mut self, how: Survey) -> Result<(Frontier, u64), FeedError> {
        loop {
            let status = survey(self.context, how).await;
            self.obstacle = None;
            match status.frontier {
                Some(frontier) => return Ok((frontier, status.now_ms)),
                None if status.is_off() => return Err(FeedError::Off),
                None => self.pause(status.obstacle()).await,
            }
        }
    }

    /// A cursor after every write that was acknowledged before this call, and before every write
    /// that is sent after it. If it `follows_time`, it moves on in an idle cluster too.
    pub(crate) async fn now(&mut self, follows_time: bool) -> Result<Now, FeedError> {
        let (frontier, now_ms) = self.survey(Survey::Linearizable).await?;
        let clock = frontier.highest.max(if follows_time { hlc::from_ms(now_ms) } else { 0 });
        let oldest = self.oldest(frontier);
        let clock = clock.max(oldest.timestamp);
        let feed = self.context.services.feed();
        {
            let mut awaited = feed.awaited.lock();
            let known = if awaited.0 == frontier.generation { awaited.1 } else { 0 };
            *awaited = (frontier.generation, known.max(clock));
        }
        feed.demand.notify_one();
        let mut cursor = frontier.id(Position::before(clock));
        while self.check(&mut cursor).await?.resolved < clock {
            self.changed().await;
        }
        Ok(Now { cursor, anchored: frontier.id(frontier.newest.after_record().max(oldest)) })
    }

    /// Returns when the feed has moved since the last [`Reader::page`].
    pub(crate) async fn changed(&mut self) {
        let _the_feed_outlives_it = self.subscription.changed().await;
    }

    /// Waits until the feed is open, checks a cursor, and gives it its generation.
    async fn check(&mut self, cursor: &mut Id) -> Result<Frontier, FeedError> {
        loop {
            let status = Arc::clone(&self.subscription.borrow_and_update());
            let is_of = |it: &Frontier| [0, it.generation].contains(&cursor.generation);
            if let Some(frontier) = status.frontier.filter(is_of) {
                let oldest = self.oldest(frontier);
                *cursor = frontier.id(if *cursor == Id::OLDEST { oldest } else { cursor.position });
                let is_kept = cursor.position >= oldest;
                return if is_kept { Ok(frontier) } else { Err(self.lost(frontier)) };
            }
            // Another store may have given out the cursor before this one heard of its generation.
            if status.frontier.is_some() || status.is_off() {
                let how = if status.is_off() { Survey::Quick } else { Survey::Linearizable };
                let (current, _) = self.survey(how).await?;
                if how == Survey::Linearizable && !is_of(&current) {
                    return Err(self.lost(current));
                }
            }
            self.changed().await;
        }
    }

    /// The oldest valid cursor.
    fn oldest(&self, frontier: Frontier) -> Position {
        let applies = [0, frontier.generation].contains(&self.start.generation);
        if applies { frontier.horizon.max(self.start.position) } else { frontier.horizon }
    }

    fn lost(&self, frontier: Frontier) -> FeedError {
        self.context.services.feed().lost_reads.fetch_add(1, Ordering::Relaxed);
        FeedError::Lost(frontier.id(self.oldest(frontier)))
    }

    /// A page that goes on from the cursor; `None` if that is at the resolved timestamp. The cursor
    /// gets its generation, but does not move.
    pub(crate) async fn page(&mut self, cursor: &mut Id) -> Result<Option<Arc<Page>>, FeedError> {
        let feed = self.context.services.feed();
        loop {
            // `0` stands for the horizon, which may move before the page is read.
            let mut after = *cursor;
            let frontier = self.check(&mut after).await?;
            if !self.unverified.is_empty() {
                self.verify(frontier).await?;
                continue;
            } else if after.position >= Position::before(frontier.resolved) {
                *cursor = after;
                return Ok(None);
            }
            self.obstacle.get_or_insert_with(|| "a leader is slow to read its journal".into());
            match fetcher::page(feed, &frontier, after).await {
                Ok(page) => {
                    let first =
                        page.since(after.position).first().map_or(u64::MAX, |it| it.position.ms());
                    feed.note_lag(hlc::ms(frontier.highest).saturating_sub(first));
                    self.obstacle = None;
                    *cursor = after;
                    return Ok(Some(page));
                }
                Err(why) => self.pause(why).await,
            }
        }
    }

    /// Makes one attempt to find the records that the caller has seen.
    async fn verify(&mut self, frontier: Frontier) -> Result<(), FeedError> {
        let (status, seen) = (self.status(), self.unverified.clone());
        match history::has_records(self.context, &status, frontier.generation, seen).await {
            Ok(true) => (self.unverified, self.obstacle) = (Vec::new(), None),
            Ok(false) => return Err(self.lost(frontier)),
            Err(why) => self.pause(why).await,
        }
        Ok(())
    }

    /// Waits before a Region is asked again.
    async fn pause(&mut self, obstacle: String) {
        self.context.services.feed().note_failure(self.obstacle.insert(obstacle));
        sleep(RETRY).await;
    }
}
