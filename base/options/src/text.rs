//! Bounded reads of the text files that users name.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use encoding_rs::{Encoding, UTF_8};

use crate::path::expand_home;

/// The byte order mark, which some editors write at the start of a file.
pub(crate) const BOM: char = '\u{feff}';

/// Why a text cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum TextError {
    /// The operating system's reason.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// It has more bytes than this limit.
    #[error("the file is larger than the limit of {}", size(*.0))]
    TooLarge(u64),
    /// It is not valid in this encoding, which is UTF-8 unless a byte order mark names another.
    #[error("the file is not {0} text")]
    Malformed(&'static str),
}

fn size(bytes: u64) -> String {
    match bytes.trailing_zeros() {
        20.. => format!("{} MiB", bytes >> 20),
        10.. => format!("{} KiB", bytes >> 10),
        _ => format!("{bytes} bytes"),
    }
}

/// Reads a file with [`read_text`]. Its path may begin with `~`.
///
/// # Errors
/// The file is unreadable, too large, or no text.
pub fn read_text_file(path: &Path, limit: u64) -> Result<String, TextError> {
    read_text(File::open(expand_home(path))?, limit)
}

/// Reads at most `limit` bytes of UTF-8, or of UTF-16 with a byte order mark, as Windows
/// PowerShell's `>` writes it. The mark is left out.
///
/// # Errors
/// The input is unreadable, too large, or no text.
pub fn read_text(input: impl Read, limit: u64) -> Result<String, TextError> {
    let mut bytes = Vec::new();
    if input.take(limit.saturating_add(1)).read_to_end(&mut bytes)? as u64 > limit {
        return Err(TextError::TooLarge(limit));
    }
    let encoding = Encoding::for_bom(&bytes).map_or(UTF_8, |(encoding, _)| encoding);
    match encoding.decode_without_bom_handling_and_without_replacement(&bytes) {
        Some(text) => Ok(text.trim_start_matches(BOM).to_owned()),
        None => Err(TextError::Malformed(encoding.name())),
    }
}
