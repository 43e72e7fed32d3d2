//! The words of a command as SLOWLOG and MONITOR show them: bounded, and without secrets.

use std::fmt::{Display, Write};

use bytes::Bytes;

use crate::command::table;
use crate::process::clock;
use crate::state::admin::REDACTED;

/// Words of a slow log entry, and bytes of each, as in Redis.
const MOST_WORDS: usize = 32;
const WORD_BYTES: usize = 128;

/// A line of MONITOR ends after about this many bytes.
const LINE_BYTES: usize = 1 << 20;

/// The words, with those replaced that may be a password or a token.
pub(crate) fn redacted(args: &[Bytes]) -> impl ExactSizeIterator<Item = Bytes> {
    let declared = table::find_logged(args).and_then(|command| command.is_secret);
    let is_secret = move |at: usize| declared.is_some_and(|is_secret| is_secret(args, at));
    args.iter()
        .enumerate()
        .map(move |(at, word)| if is_secret(at) { REDACTED } else { word.clone() })
}

/// The beginning of a command. Its memory is used again, so that keeping one allocates nothing.
#[derive(Default)]
pub(crate) struct Excerpt {
    /// The kept bytes of all kept words.
    text: Vec<u8>,
    /// The full length of each kept word.
    lengths: Vec<usize>,
    more_words: usize,
    /// Commands that went through the log together with this one.
    pub(crate) more_commands: usize,
}

impl Excerpt {
    /// The words of a command's entry in the slow log.
    pub(crate) fn words_of(args: &[Bytes]) -> Vec<Bytes> {
        let mut excerpt = Excerpt::default();
        excerpt.keep(args);
        excerpt.words()
    }

    /// Replaces the command.
    #[inline]
    pub(crate) fn keep(&mut self, args: &[Bytes]) {
        let kept = if args.len() > MOST_WORDS { MOST_WORDS - 1 } else { args.len() };
        (self.more_words, self.more_commands) = (args.len() - kept, 0);
        self.text.clear();
        self.lengths.clear();
        for word in args.iter().take(kept) {
            self.text.extend_from_slice(word.get(..WORD_BYTES).unwrap_or(word));
            self.lengths.push(word.len());
        }
    }

    /// The words of its entry in the slow log.
    pub(crate) fn words(&self) -> Vec<Bytes> {
        let (mut words, mut rest) = (Vec::new(), self.text.as_slice());
        for length in self.lengths.iter().copied() {
            let Some((kept, behind)) = rest.split_at_checked(length.min(WORD_BYTES)) else { break };
            let mut word = kept.to_vec();
            if length > WORD_BYTES {
                word.extend(format!("... ({} more bytes)", length - WORD_BYTES).bytes());
            }
            words.push(Bytes::from(word));
            rest = behind;
        }
        let mut words: Vec<Bytes> = redacted(&words).collect();
        for (count, what) in [(self.more_words, "arguments"), (self.more_commands, "commands")] {
            words.extend((count > 0).then(|| Bytes::from(format!("... ({count} more {what})"))));
        }
        words
    }
}

/// A line of MONITOR, encoded as a status reply.
pub(crate) fn monitor_line(database: u8, peer: impl Display, args: &[Bytes]) -> Bytes {
    let now = clock::since_epoch();
    let mut line = format!("+{}.{:06} [{database} {peer}]", now.as_secs(), now.subsec_micros());
    for word in redacted(args) {
        let room = LINE_BYTES.saturating_sub(line.len());
        line.push_str(" \"");
        word.iter().take(room).for_each(|byte| escape(*byte, &mut line));
        if word.len() >= room {
            line.push_str("... (truncated)\"");
            break;
        }
        line.push('"');
    }
    line.push_str("\r\n");
    line.into()
}

/// Appends a byte as `redis-cli` reads it between double quotes.
fn escape(byte: u8, line: &mut String) {
    let _infallible = match byte {
        b'\'' => line.write_char('\''),
        0x07 => line.write_str("\\a"),
        0x08 => line.write_str("\\b"),
        _ => write!(line, "{}", byte.escape_ascii()),
    };
}
