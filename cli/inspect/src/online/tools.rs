//! Requests to a Redis server, among them those for the change feed of all namespaces.

use std::time::Duration;

use neokv_encoding::journal::feed::{FeedError, Report};
use neokv_encoding::journal::{Id, Page};
use neokv_encoding::level;
use neokv_encoding::tools::{
    FeedNow, FeedReply, Question, ReadFeed, Refusal, Request, Response, ToolRequest, WriteRows,
};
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
        self.try_call(request)?.map_err(|refusal| self.garbled(&refusal))
    }

    /// As [`Session::call`], for a caller that acts on a [`Refusal`].
    ///
    /// # Errors
    /// As there, except for a refusal.
    pub fn try_call<R: Message + Default>(
        &self,
        request: ToolRequest,
    ) -> Result<Result<R, Refusal>, InspectError> {
        let max_level = match self.max_level.get() {
            Some(known) => *known,
            None => self.status(u64::MAX)?.0.max_level,
        };
        let response = if max_level >= level::TYPED_OUTCOMES {
            self.send(request)
        } else {
            self.send_as_question(request)
        };
        let response = response.map_err(|error| error.of("the response", &self.place))?;
        match response.refusal {
            Some(refusal) => Ok(Err(refusal)),
            None => R::decode(response.body).map(Ok).map_err(|why| self.garbled(&why)),
        }
    }

    fn send(&self, request: ToolRequest) -> Result<Response, ReadError> {
        let request = Request { tool_request: Some(request) }.encode_to_vec();
        let answer = self.ask(Kind::ToolRequest(request.into()))?;
        Response::decode(answer.run).map_err(|why| ReadError::Server(why.to_string()))
    }

    /// The same for release 0.1.7.
    fn send_as_question(&self, request: ToolRequest) -> Result<Response, ReadError> {
        let answer = self.ask(match Question::from(request) {
            Question::Restore(WriteRows { backup, family, rows, clock }) => {
                Kind::Restore(Restore { backup, family, rows, clock })
            }
            Question::Journal(bytes) => Kind::Journal(bytes),
        });
        match answer {
            Err(ReadError::Server(why)) if let Some(refusal) = Refusal::from_text(&why) => {
                Ok(Response { refusal: Some(refusal), ..Response::default() })
            }
            answer => Ok(Response { body: answer?.run, refusal: None }),
        }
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
