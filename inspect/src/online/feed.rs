//! The change feed of all namespaces, which any store serves.

use std::time::Duration;

use neokv_encoding::journal::feed::{Ask, FeedError, FeedReply, FeedRequest, Report};
use neokv_encoding::journal::{Id, Page};
use prost::Message;

use super::Session;
use crate::error::{InspectError, ReadError};
use crate::proto::question::Kind;

/// The outer error says that the store has not answered, and the inner one is its refusal.
type Answered<T> = Result<Result<T, FeedError>, InspectError>;

#[doc(hidden)]
impl Session {
    /// The changes after a cursor, and the feed's resolved timestamp, whose generation is the
    /// page's. Without any, it waits for `wait` or a second, and the page is empty.
    ///
    /// # Errors
    /// There is no answer.
    pub fn changes(&self, after: Id, wait: Duration) -> Answered<(Page, Id)> {
        let (outcome, reply) = self.ask_feed(Ask::After(after.to_string()), wait)?;
        match outcome {
            Ok(id) => Ok(Ok((Page::decode(reply.page).map_err(|why| self.garbled(&why))?, id))),
            Err(error) => Ok(Err(error)),
        }
    }

    /// A cursor after every write that was acknowledged before this call, and before every write
    /// that is sent after it. If it `follows_time`, it moves on in an idle cluster too.
    ///
    /// # Errors
    /// There is no answer.
    pub fn journal_now(&self, follows_time: bool) -> Answered<Id> {
        Ok(self.ask_feed(Ask::Now(follows_time), Duration::ZERO)?.0)
    }

    /// The oldest valid cursor, and the state of this store. It changes nothing.
    ///
    /// # Errors
    /// There is no answer.
    pub fn journal_status(&self) -> Result<(Result<Id, FeedError>, Report), InspectError> {
        self.ask_feed(Ask::Oldest(()), Duration::ZERO).map(|(oldest, reply)| (oldest, reply.report))
    }

    fn ask_feed(
        &self,
        ask: Ask,
        wait: Duration,
    ) -> Result<(Result<Id, FeedError>, FeedReply), InspectError> {
        let wait_ms = wait.min(self.timeout / 2).as_millis().try_into().unwrap_or(u32::MAX);
        let request = FeedRequest { ask: Some(ask), wait_ms }.encode_to_vec();
        let answer = self.ask(Kind::Journal(request.into()));
        let answer = answer.map_err(|error| error.of("the change journal", &self.place))?;
        let reply = FeedReply::decode(answer.run).map_err(|why| self.garbled(&why))?;
        Ok((reply.outcome().map_err(|why| self.garbled(&why))?, reply))
    }

    fn garbled(&self, why: &dyn std::error::Error) -> InspectError {
        ReadError::Server(why.to_string()).of("the change journal", &self.place)
    }
}
