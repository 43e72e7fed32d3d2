//! Requests to a Redis server, among them those for the change feed of all namespaces.

use std::time::Duration;

use neokv_encoding::journal::feed::{FeedError, Report};
use neokv_encoding::journal::{Id, Page};
use neokv_encoding::tools::{FeedNow, FeedReply, Question, ReadFeed, ToolRequest, WriteRows};
use prost::Message;

use super::{Restore, Session};
use crate::error::{InspectError, ReadError};
use crate::proto::question::Kind;

/// The outer error says that the store has not answered, and the inner one is its refusal.
type Answered<T> = Result<Result<T, FeedError>, InspectError>;

impl Session {
    /// Sends a request, and decodes the response that its schema names: `()` if it names none.
    ///
    /// # Errors
    /// There is no answer, the request has failed, or the server's release does not know it.
    pub fn call<R: Message + Default>(&self, request: ToolRequest) -> Result<R, InspectError> {
        let answer = self.ask(match Question::from(request) {
            Question::Restore(WriteRows { backup, family, rows, clock }) => {
                Kind::Restore(Restore { backup, family, rows, clock })
            }
            Question::Journal(bytes) => Kind::Journal(bytes),
        });
        let answer = answer.map_err(|error| error.of("the response", &self.place))?;
        R::decode(answer.run).map_err(|why| self.garbled(&why))
    }

    /// The changes after a cursor, and the feed's resolved timestamp, whose generation is the
    /// page's. Without any, it waits for `wait` or a second, and the page is empty.
    /// The cursor is lost unless the journal has the records that the reader has `seen`.
    ///
    /// # Errors
    /// There is no answer.
    pub fn changes(&self, after: Id, seen: Vec<String>, wait: Duration) -> Answered<(Page, Id)> {
        let wait_ms = wait.min(self.timeout / 2).as_millis().try_into().unwrap_or(u32::MAX);
        let request = ReadFeed { after: after.to_string(), seen, wait_ms };
        let (outcome, reply) = self.ask_feed(ToolRequest::ReadFeed(request))?;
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
        Ok(self.ask_feed(ToolRequest::FeedNow(FeedNow { follows_time, is_anchored: false }))?.0)
    }

    /// As [`Session::journal_now`], but the cursor names the newest record, as `$` does.
    ///
    /// # Errors
    /// There is no answer.
    pub fn journal_end(&self) -> Answered<Id> {
        let request = FeedNow { follows_time: false, is_anchored: true };
        Ok(self.ask_feed(ToolRequest::FeedNow(request))?.0)
    }

    /// The oldest valid cursor, and the state of this store. It changes nothing.
    ///
    /// # Errors
    /// There is no answer.
    pub fn journal_status(&self) -> Result<(Result<Id, FeedError>, Report), InspectError> {
        let (oldest, reply) = self.ask_feed(ToolRequest::FeedOldest(()))?;
        Ok((oldest, reply.report.unwrap_or_default()))
    }

    fn ask_feed(
        &self,
        request: ToolRequest,
    ) -> Result<(Result<Id, FeedError>, FeedReply), InspectError> {
        let reply: FeedReply = self.call(request)?;
        Ok((reply.outcome().map_err(|why| self.garbled(&why))?, reply))
    }

    fn garbled(&self, why: &dyn std::error::Error) -> InspectError {
        ReadError::Server(why.to_string()).of("the response", &self.place)
    }
}
