//! The call between stores as format levels 2 to 5 spell it. These bytes never change.
//!
//! The first byte is 1 for a forwarded command ([`mod@format`], [`words`]), and 2 for everything
//! else ([`notices`]).

mod envelope;
pub(crate) mod format;
pub(crate) mod notices;
mod words;

use bytes::Bytes;
use neokv_resp::Protocol;

use self::format::{Answer, Request};
use super::{Body, FormatError, Kind, Query, Question, Response, Target};

/// What a response holds. Its bytes do not tell.
#[derive(Clone, Copy)]
pub(crate) enum Expected {
    Forwarded(words::Expected, Protocol),
    Notice(notices::Expected),
}

impl Expected {
    pub(super) fn of(target: Target, body: &Body) -> Expected {
        let forwarded = |expected| Expected::Forwarded(expected, target.protocol());
        Expected::Notice(match body {
            Body::Read(_) | Body::Write(_) => return forwarded(words::Expected::Results),
            Body::Block(_) => return forwarded(words::Expected::WaitEnd),
            Body::Park(_) | Body::Leave(_) => return forwarded(words::Expected::Ack),
            Body::PollWaiters(_) => return forwarded(words::Expected::WaitEnds),
            Body::PollChanges(_) => notices::Expected::Changes,
            Body::Query(Query { question: Some(question) }) => match question {
                Question::ListClients(_) | Question::CatalogAfter(_) | Question::RenewLease(_) => {
                    notices::Expected::Data
                }
                Question::KillClients(_) | Question::UnblockClient(_) => notices::Expected::Count,
                Question::AdoptCatalog(_) | Question::KillFunctions(_) => notices::Expected::Ack,
                Question::RunningFunction(_) => notices::Expected::RunningFunction,
                Question::Leaders(_) => notices::Expected::Leaders,
            },
            _ => notices::Expected::Ack,
        })
    }

    /// A response that has no spelling is empty, which the caller takes for an unknown outcome.
    pub(super) fn encode(self, response: Response) -> Bytes {
        let bytes = match self {
            Expected::Forwarded(_, protocol) => {
                words::of_response(response).map(|answer| answer.encode(protocol))
            }
            Expected::Notice(_) => notices::encode_response(response),
        };
        bytes.unwrap_or_default()
    }

    pub(super) fn decode(self, bytes: Bytes) -> Result<Response, FormatError> {
        let response = match self {
            Expected::Forwarded(expected, protocol) => {
                words::to_response(Answer::decode(bytes)?, expected, protocol)
            }
            Expected::Notice(expected) => notices::decode_response(bytes, expected),
        };
        response.ok_or(FormatError::Malformed("reply"))
    }
}

/// A request that has no spelling is empty, which every store refuses.
pub(super) fn encode_request(target: Target, body: Body) -> Bytes {
    if matches!(Expected::of(target, &body), Expected::Notice(_)) {
        return notices::encode_request(body).unwrap_or_default();
    }
    let kind = if matches!(body, Body::Read(_)) { Kind::Read } else { Kind::Write };
    let Some(commands) = words::of_body(body, target.namespace) else { return Bytes::new() };
    target.head(kind).request(&commands.iter().map(Vec::as_slice).collect::<Vec<_>>())
}

pub(super) fn decode_request(bytes: Bytes) -> Result<(Target, Body), FormatError> {
    if bytes.first() == Some(&notices::TAG) {
        let body = notices::decode_request(&bytes).ok_or(FormatError::Malformed("notice"))?;
        return Ok((Target::default(), body));
    }
    let Request { head, commands } = Request::decode(bytes)?;
    let body = words::to_body(head.kind, commands).ok_or(FormatError::Malformed("command"))?;
    Ok((head.target(), body))
}

fn word(value: impl ToString) -> Bytes {
    value.to_string().into()
}

fn number<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    std::str::from_utf8(word).ok()?.parse().ok()
}
