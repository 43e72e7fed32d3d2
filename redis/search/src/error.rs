//! Why a definition, a document or a search has failed.

use neokv_encoding::DecodeError;

/// An error. Its text is the reply to a Redis client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A query or an expression cannot be parsed. Clients look for the first two words.
    #[error("Syntax error at offset {offset}: {why}")]
    Syntax {
        /// In bytes, from the start of the query.
        offset: usize,
        /// What was expected there.
        why: String,
    },
    /// An argument or a document is wrong, unsupported or beyond a limit. Correct it.
    #[error("ERR {0}")]
    Invalid(String),
    /// The search was interrupted by its caller.
    #[error("ERR Timeout limit was reached; narrow the query or raise TIMEOUT")]
    Timeout,
    /// Other searches hold the memory that this one needs. Retry it later.
    #[error("OOM searches and cursors have used up their memory; retry later, or raise --memory")]
    OutOfMemory,
    /// An index row is corrupt. Drop the index and create it again.
    #[error("ERR the index is corrupt ({0}); drop it and create it again")]
    Corrupt(#[from] DecodeError),
    /// Rows or documents cannot be read.
    #[error("ERR failed to read the index: {0}")]
    Storage(String),
}

/// A result of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The most bytes of a client's word that an error repeats.
const SHOWN_BYTES: usize = 80;

pub(crate) fn invalid<T>(why: impl Into<String>) -> Result<T> {
    Err(Error::Invalid(why.into()))
}

pub(crate) fn unsupported<T>(name: &str) -> Result<T> {
    invalid(format!("{} is not supported; see docs/search.md", shown(name)))
}

pub(crate) fn corrupt(why: &'static str) -> Error {
    Error::Corrupt(DecodeError::Invalid { what: "index", why })
}

/// The start of a client's word, in quotes.
pub(crate) fn shown(word: impl AsRef<[u8]>) -> String {
    let word = word.as_ref();
    format!("'{}'", String::from_utf8_lossy(word.get(..SHOWN_BYTES).unwrap_or(word)))
}
