//! What the user must learn about the commands that were not applied as they came.

use std::collections::HashSet;

use bytes::Bytes;
use neokv_inspect::show;
use neokv_redis::command::declare::keys::keys;
use neokv_redis::command::table;

/// A line is repeated only after this many other lines.
const REMEMBERED_LINES: usize = 10_000;

/// Longer names of keys are cut.
const KEY_BYTES: usize = 256;

/// Notes that wait to be shown.
#[derive(Default)]
pub(crate) struct Journal {
    pub lines: Vec<String>,
    /// How many commands were left out.
    pub skipped: u64,
    shown: HashSet<String>,
}

impl Journal {
    pub(super) fn note(&mut self, line: String) {
        if self.shown.len() >= REMEMBERED_LINES {
            self.shown.clear();
        }
        if self.shown.insert(line.clone()) {
            self.lines.push(line);
        }
    }

    pub(super) fn skip(&mut self, words: &[Bytes], database: u64, why: &str) {
        self.skipped += 1;
        self.note(format!("left out {}: {why}", in_words(words, database)));
    }
}

/// A command's name and first key. Of an unknown command, that is usually the first argument.
pub(super) fn in_words(words: &[Bytes], database: u64) -> String {
    format!("{} in database {database}", with_key(words))
}

/// The name of a command and its first key.
pub(super) fn with_key(words: &[Bytes]) -> String {
    let key = match table::find(words) {
        Ok((_, command)) => keys(command.keys, words).next(),
        Err(_) => words.get(1),
    };
    let key = key.map(|key| format!(" {}", show::quoted(key.get(..KEY_BYTES).unwrap_or(key))));
    format!("{}{}", super::name(words), key.unwrap_or_default())
}
