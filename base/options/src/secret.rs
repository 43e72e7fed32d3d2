//! Passwords from files, flags and variables.
//!
//! A line ending or a byte order mark is invisible, and nobody types it at a prompt. In a file it
//! belongs to the file format and is dropped. In a flag or a variable it may be intended, so it is
//! never dropped: [`check_secret`] reports it, and the caller warns or refuses.
//!
//! Spaces around a secret may be intended in a file too, so they are kept, and the caller warns.

use std::ffi::OsString;
use std::io;
use std::path::Path;

use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::text::{BOM, TextError, read_text_file};

/// Maximum size of a password file: 64 KiB.
pub const MAX_SECRET_BYTES: u64 = 64 << 10;

const LINE_ENDINGS: [char; 2] = ['\r', '\n'];

/// A secret that cannot be used. The message contains neither the secret nor the path of its file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SecretError {
    /// The file cannot be opened or read.
    #[error("failed to read the file: {0}")]
    Io(io::Error),
    /// The file is larger than [`MAX_SECRET_BYTES`], or no text.
    #[error(transparent)]
    Text(TextError),
    /// The file is empty or blank. Accepting it would turn authentication off.
    #[error("the file is empty")]
    Empty,
    /// The file has more than one line.
    #[error("the file has more than one line; it must contain only the secret")]
    MultipleLines,
    /// The file of a cluster secret has more than two lines.
    #[error("the file has more than two lines; it must contain the secret, and at most one more")]
    TooManyLines,
    /// One of the two lines in the file of a cluster secret starts with `#`.
    #[error("one of the file's two lines starts with #; it must contain no comment")]
    Comment,
    /// The text starts with a byte order mark.
    #[error("the secret starts with a byte order mark (U+FEFF); remove it")]
    ByteOrderMark,
    /// The text ends with a line feed or a carriage return.
    #[error("the secret ends with a newline or carriage return; remove it")]
    LineEnding,
}

/// Reads a secret from a file of one line, without the byte order mark, the line ending and any
/// blank lines. Spaces on the line itself are part of the secret.
///
/// # Errors
/// The file is unreadable, too large, no text, blank, or has more than one line of text.
pub fn read_secret(path: &Path) -> Result<String, SecretError> {
    match read_secret_pair(path) {
        Ok((secret, None)) => Ok(secret),
        Ok(_) | Err(SecretError::TooManyLines | SecretError::Comment) => {
            Err(SecretError::MultipleLines)
        }
        Err(error) => Err(error),
    }
}

/// As [`read_secret`], for a cluster secret. While that is changed, a second line holds another
/// secret that servers accept.
///
/// # Errors
/// The file is unreadable, too large, no text, blank, or has a comment or more than two lines.
pub fn read_secret_pair(path: &Path) -> Result<(String, Option<String>), SecretError> {
    let text = read_text_file(path, MAX_SECRET_BYTES).map_err(|error| match error {
        TextError::Io(error) => SecretError::Io(error),
        other => SecretError::Text(other),
    })?;
    let mut lines = text.split(LINE_ENDINGS).filter(|line| !line.trim().is_empty());
    let secret = lines.next().ok_or(SecretError::Empty)?;
    let other = lines.next().map(str::to_owned);
    if lines.next().is_some() {
        return Err(SecretError::TooManyLines);
    }
    // A comment would otherwise be accepted as a secret that anyone can guess.
    let is_comment = |line: &str| line.trim_start().starts_with('#');
    if other.as_deref().is_some_and(|other| is_comment(other) || is_comment(secret)) {
        return Err(SecretError::Comment);
    }
    Ok((secret.to_owned(), other))
}

/// Whether a secret starts or ends with whitespace, which its owner has probably not noticed.
#[must_use]
pub fn has_outer_whitespace(secret: &str) -> bool {
    secret.trim() != secret
}

/// Checks a secret from a flag, a variable or a configuration file.
///
/// # Errors
/// The secret starts with a byte order mark or ends with a line ending.
pub fn check_secret(text: &str) -> Result<(), SecretError> {
    if text.starts_with(BOM) {
        return Err(SecretError::ByteOrderMark);
    }
    if text.ends_with(LINE_ENDINGS) {
        return Err(SecretError::LineEnding);
    }
    Ok(())
}

/// Removes an unexpected word from a usage error if one of `secret_flags` is among the arguments.
/// In `--requirepass open sesame`, that word is half of the password.
pub fn hide_stray_argument(error: &mut clap::Error, arguments: &[OsString], secret_flags: &[&str]) {
    let has_secret = arguments.iter().any(|argument| {
        let argument = argument.to_string_lossy();
        let name = argument.split('=').next().unwrap_or_default();
        secret_flags.contains(&name)
    });
    let is_word = matches!(
        error.get(ContextKind::InvalidArg),
        Some(ContextValue::String(word)) if !word.starts_with("--")
    );
    if has_secret && is_word && error.kind() == ErrorKind::UnknownArgument {
        let tip = String::from(
            "the unexpected argument may be part of a secret; if the secret contains spaces, quote \
             it",
        );
        error.insert(ContextKind::InvalidArg, ContextValue::String("(hidden)".to_owned()));
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
}
