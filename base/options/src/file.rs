//! TOML configuration files.
//!
//! A file is flattened to dotted keys, each with the text that a flag would carry. A program then
//! needs one parser per option, whatever the source of the value.
//!
//! ```text
//! [network]
//! port = 7000                  network.port  7000
//! bind = ["10.0.0.1", "::1"]   network.bind  10.0.0.1,::1
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::text::{TextError, read_text_file};

/// Maximum size of a configuration file: 1 MiB.
pub const MAX_CONFIG_BYTES: u64 = 1 << 20;

/// Maximum length of a dotted key. Every key repeats its section, so this bounds their total size.
const MAX_KEY_BYTES: usize = 256;

/// Maximum edit distance of a suggestion.
const MAX_DISTANCE: usize = 4;

/// Maximum width of a comment line.
const COLUMNS: usize = 100;

/// A configuration file that cannot be used. The message never quotes the file, which may contain
/// a password.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FileError {
    /// The file is unreadable, larger than [`MAX_CONFIG_BYTES`], or no text.
    #[error(transparent)]
    Text(#[from] TextError),
    /// The file is not TOML.
    #[error("invalid TOML at line {line}, column {column}: {message}")]
    Syntax {
        /// Line number, from 1.
        line: usize,
        /// Column in characters, from 1.
        column: usize,
        /// What the parser expected.
        message: String,
    },
    /// A key is far longer than the name of any option.
    #[error("a key is longer than the limit of 256 bytes")]
    LongKey,
    /// The value of this key is not a string.
    #[error("the value of {0} must be a quoted string")]
    NotString(String),
}

/// The values of a configuration file, by dotted key. The default is an empty file.
// No `Debug`: the values include passwords.
#[derive(Default)]
pub struct ConfigFile {
    path: PathBuf,
    values: BTreeMap<String, String>,
    /// The keys whose values are not TOML strings.
    unquoted: BTreeSet<String>,
}

impl ConfigFile {
    /// Reads a file. It may have a byte order mark and CRLF line endings, and its path a `~`.
    ///
    /// # Errors
    /// The file is unreadable, too large or not TOML.
    pub fn read(path: &Path) -> Result<ConfigFile, FileError> {
        let text = read_text_file(path, MAX_CONFIG_BYTES)?;
        let table = text.parse::<toml::Table>().map_err(|error| syntax_error(&text, &error))?;
        let mut file = ConfigFile { path: path.to_owned(), ..ConfigFile::default() };
        flatten("", &table, &mut file)?;
        Ok(file)
    }

    /// The path that the file was read from.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The value of a dotted key. The items of an array are joined with commas.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    /// Checks that a key is absent or a string. Use it for a secret, because [`get`](Self::get)
    /// reformats other values: `0x10` becomes `16`.
    ///
    /// # Errors
    /// [`FileError::NotString`].
    pub fn require_string(&self, key: &str) -> Result<(), FileError> {
        self.unquoted.get(key).map_or(Ok(()), |key| Err(FileError::NotString(key.clone())))
    }

    /// The first key that is not among `known`.
    #[must_use]
    pub fn unknown_key(&self, known: &[String]) -> Option<&str> {
        self.values.keys().find(|key| !known.contains(key)).map(String::as_str)
    }
}

/// The position and reason of a parser error, without the line that the parser would quote.
fn syntax_error(text: &str, error: &toml::de::Error) -> FileError {
    let before = text.get(..error.span().map_or(0, |span| span.start)).unwrap_or(text);
    let line = before.split('\n').count();
    let column = before.rsplit('\n').next().unwrap_or_default().chars().count().saturating_add(1);
    // Only these messages contain a value.
    let message = match error.message() {
        message if message.starts_with("invalid type") || message.starts_with("invalid value") => {
            "the value is out of range; if it is meant to be a string, put it in quotes"
        }
        message => message,
    };
    FileError::Syntax { line, column, message: message.to_owned() }
}

fn flatten(prefix: &str, table: &toml::Table, file: &mut ConfigFile) -> Result<(), FileError> {
    for (name, value) in table {
        let key = if prefix.is_empty() { name.clone() } else { format!("{prefix}.{name}") };
        if key.len() > MAX_KEY_BYTES {
            return Err(FileError::LongKey);
        }
        match value {
            toml::Value::Table(inner) => flatten(&key, inner, file)?,
            other => {
                if !other.is_str() {
                    file.unquoted.insert(key.clone());
                }
                file.values.insert(key, plain(other));
            }
        }
    }
    Ok(())
}

/// A TOML value as the text that a flag would carry.
fn plain(value: &toml::Value) -> String {
    match value {
        toml::Value::String(text) => text.clone(),
        toml::Value::Array(items) => items.iter().map(plain).collect::<Vec<_>>().join(","),
        // No option takes a table, and an error would show the secrets in it.
        toml::Value::Table(_) => "{...}".to_owned(),
        other => other.to_string(),
    }
}

/// The candidate that a misspelled name or a key in the wrong section most likely means.
#[must_use]
pub fn nearest<'a>(wrong: &str, candidates: &'a [String]) -> Option<&'a str> {
    let name = wrong.rsplit('.').next();
    let candidates = candidates.iter().map(String::as_str);
    if let Some(moved) = candidates.clone().find(|it| it.rsplit('.').next() == name) {
        return Some(moved);
    }
    let (distance, closest) = candidates.map(|it| (strsim::levenshtein(wrong, it), it)).min()?;
    (distance <= MAX_DISTANCE).then_some(closest)
}

/// The text as TOML comment lines of at most 100 columns, each with its line feed.
#[must_use]
pub fn toml_comment(text: &str) -> String {
    let (mut out, mut width) = (String::from("#"), 1);
    for word in text.split_whitespace() {
        if width + 1 + word.len() > COLUMNS {
            out.push_str("\n#");
            width = 1;
        }
        out.push(' ');
        out.push_str(word);
        width += 1 + word.len();
    }
    out.push('\n');
    out
}

/// The text as a quoted TOML string.
#[must_use]
pub fn toml_string(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}
