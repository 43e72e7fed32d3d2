//! The one loop that tries a request again while Regions change, and its time limits.
//!
//! Work describes one attempt, and says by a [`Retry`] why that failed. [`repeat`] decides whether
//! there is another one, and when.
//!
//! | work | enters by | its limit |
//! | --- | --- | --- |
//! | a command or an unattended write: a [`Task`] | [`drive`] | its batch's [`RouteWait`] |
//! | a search, or a step of a request across Regions | [`Deadline::repeat`] | its request's [`Deadline`] |
//!
//! The [feed](super::feed) follows Regions without a limit, so it waits by itself.

mod deadline;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt;
use neokv_raftstore::ReadError;
use neokv_resp::Reply;
use tokio::time::Instant;

pub(crate) use self::deadline::Deadline;
use super::connection::link::{CloseReason, Link};
use super::routing::{NoRoute, Router};

/// How long a batch waits without progress for Regions that change, are about to serve, or have no
/// majority. Long enough for the next routes, which come every second.
const LONGEST_WAIT: Duration = Duration::from_secs(2);

/// Shortest pause before a Region that is waited for is looked up again.
const PAUSE: Duration = Duration::from_millis(2);

/// Where the commands of a batch go, and how long they have waited for their Regions.
#[derive(Default)]
pub(crate) struct Routes {
    pub(crate) router: Router,
    pub(crate) wait: RouteWait,
}

/// Why an attempt has not ended its command. The client has not been told.
pub(crate) enum Failed {
    /// It has made progress, or has waited by itself, so the next one follows at once.
    Again,
    /// The command does not run now.
    NoRoute(NoRoute),
    /// The connection ends.
    Close(CloseReason),
}

impl From<NoRoute> for Failed {
    fn from(why: NoRoute) -> Failed {
        Failed::NoRoute(why)
    }
}

impl From<CloseReason> for Failed {
    fn from(why: CloseReason) -> Failed {
        Failed::Close(why)
    }
}

/// Work that may need several attempts.
pub(crate) trait Task {
    type Output;

    /// Routes what is left of the work, and asks its leaders once.
    fn attempt(&mut self) -> impl Future<Output = Result<Self::Output, Failed>> + Send;

    /// The routes of its batch, and its connection if it has one.
    fn batch(&mut self) -> (&mut Routes, Option<&Link>);
}

/// What follows a failed attempt. The error is the result if no other attempt is made.
pub(crate) enum Retry<E> {
    /// It has made progress, or has waited by itself.
    Now,
    /// A Region is changing, is about to serve, or has no quorum.
    Soon(E),
    /// Another request needs this much time to get out of the way.
    After(Duration, E),
    /// Waiting would not help.
    Never(E),
}

impl<E> From<E> for Retry<E> {
    fn from(error: E) -> Retry<E> {
        Retry::Never(error)
    }
}

/// Work, with the limit on its attempts.
trait Attempts {
    type Output;
    type Error;

    async fn attempt(&mut self) -> Result<Self::Output, Retry<Self::Error>>;

    /// Gives the Regions a moment to change. Returns false at once if the time is over.
    async fn pause(&mut self) -> bool;

    fn is_over(&mut self) -> bool;
}

/// Makes attempts until one succeeds, another would not help, or the time is over.
async fn repeat<A: Attempts>(mut attempts: A) -> Result<A::Output, A::Error> {
    loop {
        let retry = match attempts.attempt().await {
            Ok(output) => return Ok(output),
            Err(retry) => retry,
        };
        match retry {
            Retry::Now => {}
            Retry::Soon(_) if attempts.pause().await => {}
            Retry::After(time, _) if !attempts.is_over() => tokio::time::sleep(time).await,
            Retry::Soon(error) | Retry::After(_, error) | Retry::Never(error) => return Err(error),
        }
    }
}

/// Repeats a task. The inner error is the refusal for the client.
pub(crate) fn drive<T: Task>(
    task: &mut T,
) -> impl Future<Output = Result<Result<T::Output, Reply>, CloseReason>> {
    repeat(task).map(|ended| ended.map(Ok).or_else(|refusal| refusal.map(Err)))
}

impl<T: Task> Attempts for &mut T {
    type Output = T::Output;
    /// The refusal for the client, unless its connection ends.
    type Error = Result<Reply, CloseReason>;

    async fn attempt(&mut self) -> Result<T::Output, Retry<Self::Error>> {
        let failed = match T::attempt(self).await {
            Ok(output) => return Ok(output),
            Err(failed) => failed,
        };
        let (routes, link) = self.batch();
        // The routes may be the cause.
        routes.router.forget();
        Err(match failed {
            Failed::Close(reason) => Retry::Never(Err(reason)),
            // Another node serves it, or none does.
            Failed::NoRoute(NoRoute::Refused(reply)) => Retry::Never(Ok(reply)),
            _ if link.is_some_and(|link| link.client.is_killed()) => {
                Retry::Never(Err(CloseReason::Killed))
            }
            Failed::Again => Retry::Now,
            Failed::NoRoute(NoRoute::NotYet(reply)) => Retry::Soon(Ok(reply)),
        })
    }

    async fn pause(&mut self) -> bool {
        let (routes, link) = self.batch();
        link.inspect(|link| link.look_for_close());
        routes.wait.pause().await
    }

    fn is_over(&mut self) -> bool {
        self.batch().0.wait.is_over()
    }
}

/// How long the commands of a batch have waited for their Regions.
#[derive(Default)]
pub struct RouteWait {
    waited: Duration,
    /// The part of `waited` since the last progress.
    stalled: Duration,
    /// Set once a command was refused at the limit. Progress in other Regions renews nothing then,
    /// or a pipeline would wait as long for each command of the failed one.
    has_given_up: bool,
    /// The refusals of the Regions that are not asked again, by Region.
    unready: BTreeMap<u64, ReadError>,
    /// Likewise, the refusal of a spanning request, which the next ones get at once.
    pub(crate) spanning: Option<Box<Reply>>,
    /// Set once a read has waited for a lock in vain. The next ones do not wait.
    pub(crate) lock_deadline: Option<Instant>,
    /// The refusal of a write that flow control has shed. The next ones get it at once.
    pub(crate) busy: Option<Box<Reply>>,
}

impl RouteWait {
    /// Waits for a moment. Returns false at once if the batch has waited long enough.
    pub async fn pause(&mut self) -> bool {
        if self.is_over() {
            self.give_up();
            return false;
        }
        let began = Instant::now();
        // What has taken long already may take longer: other nodes are not asked in vain too often.
        tokio::time::sleep(PAUSE.max(self.stalled / 8)).await;
        self.came_back(began.elapsed());
        true
    }

    /// Notes that a Region refused a read after `time`. The time counts as waiting, because a
    /// Region without its majority refuses only at its deadline. Where another leader is known by
    /// now it does not: that one has not been asked. Once the batch has waited long enough, a
    /// Region that is not ready is not asked again: each command behind would wait as long.
    pub fn refused(&mut self, time: Duration, error: &ReadError) {
        if !matches!(error, ReadError::NotLeader { leader: Some(_), .. }) {
            self.came_back(time);
        }
        if let ReadError::NotReady { region, .. } = error
            && self.is_over()
        {
            self.unready.insert(*region, error.clone());
            self.give_up();
        }
    }

    /// Notes that writes came back after `time`: their Region may refuse only at its deadline.
    pub fn came_back(&mut self, time: Duration) {
        self.waited += time;
        self.stalled += time;
    }

    /// Notes that a command has run, so the next one gets the whole limit.
    #[inline]
    pub(crate) fn renew(&mut self) {
        if !self.has_given_up {
            self.stalled = Duration::ZERO;
        }
    }

    /// Notes that a command is refused because the batch has waited long enough.
    pub(crate) fn give_up(&mut self) {
        self.has_given_up = true;
    }

    /// The refusal of a Region that is not asked again.
    pub fn unready(&self, region: u64) -> Option<&ReadError> {
        self.unready.get(&region)
    }

    /// How long the batch has waited in all.
    pub(crate) fn waited(&self) -> Duration {
        self.waited
    }

    /// Whether the batch has waited long enough.
    pub fn is_over(&self) -> bool {
        self.stalled >= LONGEST_WAIT
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::routing::changing;

    /// Fails in these ways, from the last to the first, and then succeeds.
    struct Failing(Vec<Failed>, Routes);

    impl Task for Failing {
        type Output = ();

        async fn attempt(&mut self) -> Result<(), Failed> {
            self.0.pop().map_or(Ok(()), Err)
        }

        fn batch(&mut self) -> (&mut Routes, Option<&Link>) {
            (&mut self.1, None)
        }
    }

    #[tokio::test]
    async fn only_a_refusal_or_the_limit_ends_the_attempts() {
        let not_yet = || Failed::from(NoRoute::NotYet(changing()));
        let mut task = Failing(vec![not_yet(), Failed::Again, not_yet()], Routes::default());
        assert!(matches!(drive(&mut task).await, Ok(Ok(()))));

        task.0 = vec![not_yet(), NoRoute::Refused(Reply::Nil).into()];
        assert!(matches!(drive(&mut task).await, Ok(Err(Reply::Nil))));

        task.1.wait.came_back(LONGEST_WAIT);
        task.0 = vec![Failed::Again, not_yet(), Failed::Again];
        assert!(matches!(drive(&mut task).await, Ok(Err(reply)) if reply == changing()));
        assert_eq!(task.0.len(), 1);
    }

    #[test]
    fn a_region_that_was_waited_for_long_enough_is_not_asked_again() {
        let refusal = ReadError::NotReady { region: 1, why: "its majority does not answer" };
        let mut wait = RouteWait::default();
        wait.refused(LONGEST_WAIT, &ReadError::NotLeader { region: 1, leader: Some(7) });
        wait.refused(LONGEST_WAIT / 2, &refusal);
        assert!(!wait.is_over() && wait.unready(1).is_none());
        wait.refused(LONGEST_WAIT / 2, &refusal);
        assert!(wait.is_over());
        assert_eq!((wait.unready(1), wait.unready(2)), (Some(&refusal), None));
        // One that is led elsewhere by now is looked up, which takes no time.
        wait.refused(Duration::ZERO, &ReadError::NotLeader { region: 3, leader: None });
        assert_eq!(wait.unready(3), None);
    }

    #[tokio::test]
    async fn progress_renews_the_limit_until_a_command_has_failed() {
        let mut wait = RouteWait::default();
        wait.came_back(LONGEST_WAIT);
        wait.renew();
        assert_eq!((wait.is_over(), wait.waited()), (false, LONGEST_WAIT));
        wait.came_back(LONGEST_WAIT);
        assert!(!wait.pause().await);
        wait.renew();
        assert!(wait.is_over());
    }
}
