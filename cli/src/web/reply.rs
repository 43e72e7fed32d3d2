//! Answers and errors of the API, both as JSON.

use std::io::{self, Write};

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::Serialize;
use serde_json::{Value, json};

use crate::code::Exit;
use crate::error::CliError;
use crate::output::escape;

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
        json.try_into()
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

impl TryFrom<Bounded> for Reply {
    type Error = CliError;

    fn try_from(Bounded(json): Bounded) -> Result<Reply, CliError> {
        let mut answer: Value =
            serde_json::from_slice(&json).map_err(|why| CliError::Output(why.into()))?;
        restore_text(&mut answer);
        Ok(Reply { status: StatusCode::OK, json: answer.to_string().into() })
    }
}

/// Gives users' text the form that it has on a terminal. The JSON of commands has it in ASCII.
fn restore_text(value: &mut Value) {
    match value {
        Value::String(text) if text.contains("\\x") => {
            *text = Vec::from_iter(text.split('\n').map(escape::table_cell)).join("\n");
        }
        Value::Array(items) => items.iter_mut().for_each(restore_text),
        Value::Object(fields) => {
            fields.values_mut().for_each(restore_text);
            let bytes = fields.get("hex").and_then(|digits| hex::decode(digits.as_str()?).ok());
            if let Some((bytes, escaped)) = bytes.zip(fields.get_mut("escaped")) {
                *escaped = escape::display(&bytes).into();
            }
        }
        _ => {}
    }
}
