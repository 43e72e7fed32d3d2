//! Answers and errors of the API, both as JSON.

use std::io::{self, Write};

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::Serialize;
use serde_json::json;

use crate::code::Exit;
use crate::error::CliError;

/// Maximum size of an answer.
const MAX_ANSWER_BYTES: usize = 16 << 20;

/// A status and its JSON. Clones share the bytes.
#[derive(Clone, Debug)]
pub(super) struct Reply {
    pub(super) status: StatusCode,
    json: Bytes,
}

impl Reply {
    /// An error in the three parts that `neoctl` prints.
    pub(super) fn error(status: StatusCode, message: &str, why: &str, hint: &str) -> Reply {
        let json = json!({ "error": { "message": message, "why": why, "hint": hint } });
        Reply { status, json: json.to_string().into() }
    }

    /// The reply when the thread that worked on a request has panicked.
    pub(super) fn internal_error() -> Reply {
        let (why, hint) = ("the request was aborted", "see the standard error of neoctl");
        Reply::error(StatusCode::INTERNAL_SERVER_ERROR, "internal error", why, hint)
    }

    /// An answer that is a value.
    pub(super) fn of(value: &impl Serialize) -> Result<Reply, CliError> {
        let mut json = Bounded::default();
        serde_json::to_writer(&mut json, value).map_err(|why| CliError::Output(why.into()))?;
        Ok(json.into())
    }
}

impl From<CliError> for Reply {
    fn from(error: CliError) -> Reply {
        let status = match error.code().exit {
            Exit::Usage => StatusCode::BAD_REQUEST,
            Exit::Refused => StatusCode::FORBIDDEN,
            Exit::Negative => StatusCode::NOT_FOUND,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        let hint = match error {
            CliError::Output(_) => "use neoctl in a terminal".into(),
            _ => error.hint(),
        };
        Reply::error(status, &error.to_string(), &error.why(), &hint)
    }
}

impl IntoResponse for Reply {
    fn into_response(self) -> Response {
        (self.status, [(header::CONTENT_TYPE, "application/json")], self.json).into_response()
    }
}

/// Collects the JSON of an answer, and fails once that is too large.
#[derive(Default)]
pub(super) struct Bounded(Vec<u8>);

impl Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len().saturating_add(bytes.len()) > MAX_ANSWER_BYTES {
            return Err(io::Error::other("the answer exceeds the console's limit of 16 MiB"));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl From<Bounded> for Reply {
    fn from(Bounded(json): Bounded) -> Reply {
        Reply { status: StatusCode::OK, json: json.into() }
    }
}
