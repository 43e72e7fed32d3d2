//! Marking the words of a text that match, and cutting it down to the fragments around them.
//!
//! A **fragment** is a run of matches that are close together. A summary has the fragments with the
//! heaviest words, in the order of the text, each with some context:
//!
//! ```text
//! "… we sold a red hat and a blue hat to the first customer …"
//!       └──────────┴─────────────────┴────────────┘
//!         context       fragment        context
//! ```
//!
//! Matches are never collected, because a text may have millions. It is read twice instead.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

use super::{Style, Summary, Tags};
use crate::error::Result;
use crate::text::{lower, take_word, wide_separator};

/// A match that is more words after the last one begins a new fragment.
const MAX_STEP: usize = 8;

/// Context is measured in bytes, and this many count as a word.
const WORD_BYTES: usize = 6;

/// What a word of the text is to the query.
pub(crate) enum Role {
    /// A stop word. It has no position.
    Ignored,
    Other,
    Match(Term),
}

/// A word of the query.
#[derive(Clone, Copy)]
pub(crate) struct Term {
    pub(crate) number: usize,
    pub(crate) weight: u64,
}

/// The value of a text field in a hit.
pub(crate) struct Text<'a> {
    pub(crate) bytes: &'a [u8],
    /// Takes a word in lower case. It may end the search.
    pub(crate) role: &'a dyn Fn(&[u8]) -> Result<Role>,
    /// Fails if the result may not take this many bytes.
    pub(crate) check_bytes: &'a dyn Fn(usize) -> Result<()>,
}

struct Match {
    bytes: Range<usize>,
    /// How many words are before it.
    position: usize,
    term: Term,
}

struct Fragment {
    /// From the start of its first match to the end of its last.
    bytes: Range<usize>,
    /// How many words in between do not match.
    other_words: usize,
    /// The sum of its different terms' weights.
    weight: u64,
}

impl Text<'_> {
    /// What a search returns in its place.
    pub(crate) fn render(&self, style: &Style) -> Result<Vec<u8>> {
        let mut out = Vec::new();
        let whole = 0..self.bytes.len();
        let Some(summary) = &style.summary else {
            return self.write_marked(whole, style.tags.as_ref(), &mut out).map(|()| out);
        };
        let mut fragments = self.fragments()?;
        if fragments.is_empty() {
            // Redis shortens a text without a match only if it is not highlighted too.
            return Ok(if style.tags.is_some() { self.bytes.into() } else { self.head(summary) });
        }
        fragments.sort_unstable_by_key(|it| (Reverse(it.weight), it.bytes.start));
        fragments.truncate(summary.fragments);
        fragments.sort_unstable_by_key(|it| it.bytes.start);
        let mut last_end = 0;
        for (at, fragment) in fragments.iter().enumerate() {
            let next_start = fragments.get(at + 1).map_or(whole.end, |next| next.bytes.start);
            let shown = self.with_context(fragment, summary, last_end..next_start);
            let start = out.len();
            self.write(self.part(shown.start..fragment.bytes.start), &mut out)?;
            self.write_marked(fragment.bytes.clone(), style.tags.as_ref(), &mut out)?;
            self.write(self.part(fragment.bytes.end..shown.end), &mut out)?;
            let piece = squeeze(out.split_off(start));
            self.write(&piece, &mut out)?;
            self.write(&summary.separator, &mut out)?;
            last_end = fragment.bytes.end;
        }
        Ok(out)
    }

    /// Visits the matches in a part that begins and ends between words.
    fn each_match(
        &self,
        part: Range<usize>,
        mut visit: impl FnMut(Match) -> Result<()>,
    ) -> Result<()> {
        let mut rest = self.part(part.clone());
        let mut position = 0;
        while !rest.is_empty() {
            let start = part.end - rest.len();
            let word = take_word(&mut rest);
            if word.is_empty() {
                rest = rest.get(wide_separator(rest).unwrap_or(1)..).unwrap_or_default();
                continue;
            }
            match (self.role)(&lower(word))? {
                Role::Ignored => continue,
                Role::Other => {}
                Role::Match(term) => {
                    visit(Match { bytes: start..part.end - rest.len(), position, term })?;
                }
            }
            position += 1;
        }
        Ok(())
    }

    fn fragments(&self) -> Result<Vec<Fragment>> {
        let mut fragments: Vec<Fragment> = Vec::new();
        let mut last_position = 0;
        // Those of the last fragment.
        let mut terms = BTreeSet::new();
        self.each_match(0..self.bytes.len(), |Match { bytes, position, term }| {
            let step = position - last_position;
            last_position = position;
            if let Some(last) = fragments.last_mut().filter(|_| step <= MAX_STEP) {
                last.bytes.end = bytes.end;
                last.other_words += step - 1;
                if terms.insert(term.number) {
                    last.weight += term.weight;
                }
                return Ok(());
            }
            terms = BTreeSet::from([term.number]);
            fragments.push(Fragment { bytes, other_words: 0, weight: term.weight });
            (self.check_bytes)(fragments.capacity() * size_of::<Fragment>())
        })?;
        Ok(fragments)
    }

    /// A fragment with the words around it, within the room that its neighbours leave.
    fn with_context(
        &self,
        fragment: &Fragment,
        summary: &Summary,
        room: Range<usize>,
    ) -> Range<usize> {
        let Range { start, end } = fragment.bytes;
        let words = summary.context_words.saturating_sub(fragment.other_words);
        if words == 0 {
            return start..end;
        }
        let reach = (words / 2).saturating_mul(WORD_BYTES);
        // The outermost word on each side may be cut, and is dropped. Redis does that even at the
        // ends of the text, and always keeps the character after the last match.
        let before = self.part(start.saturating_sub(reach).max(room.start)..start);
        let kept_before = after_first_word(before.iter());
        let next_end = self.end_of_character(end);
        let last = end.saturating_add(reach).min(room.end).min(self.bytes.len().saturating_sub(1));
        let kept_after = after_first_word(self.part(next_end..last + 1).iter().rev());
        start - kept_before..next_end + kept_after
    }

    /// The beginning of the text, as long as a summary, up to its last break.
    fn head(&self, summary: &Summary) -> Vec<u8> {
        let words = summary.context_words.saturating_mul(summary.fragments).saturating_add(1);
        let length = words.saturating_mul(WORD_BYTES).min(self.bytes.len());
        let mut head = squeeze(self.part(0..length).into());
        let last_break = head.iter().rposition(|byte| is_break(*byte));
        head.truncate(last_break.map_or(self.end_of_character(0), |at| at + 1));
        head.trim_ascii_end().into()
    }

    /// Writes a part with tags around its matches.
    fn write_marked(
        &self,
        part: Range<usize>,
        tags: Option<&Tags>,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        let mut written = part.start;
        if let Some(Tags { open, close }) = tags {
            self.each_match(part.clone(), |Match { bytes, .. }| {
                let before = self.part(written..bytes.start);
                written = bytes.end;
                let pieces = [before, open, self.part(bytes), close];
                pieces.into_iter().try_for_each(|piece| self.write(piece, out))
            })?;
        }
        self.write(self.part(written..part.end), out)
    }

    fn write(&self, piece: &[u8], out: &mut Vec<u8>) -> Result<()> {
        (self.check_bytes)(out.len() + piece.len())?;
        out.extend_from_slice(piece);
        Ok(())
    }

    fn part(&self, range: Range<usize>) -> &[u8] {
        self.bytes.get(range).unwrap_or_default()
    }

    /// The end of the character that starts here, if the text has one.
    fn end_of_character(&self, start: usize) -> usize {
        let next = self.part(start..self.bytes.len().min(start + char::MAX_LEN_UTF8));
        let first = next.utf8_chunks().next().and_then(|chunk| chunk.valid().chars().next());
        start + first.map_or(next.len().min(1), char::len_utf8)
    }
}

/// Whether Redis cuts context at a byte.
fn is_break(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t') || byte.is_ascii_punctuation() && !matches!(byte, b'_' | b'\\')
}

/// How many bytes follow the first word and the breaks after it.
fn after_first_word<'a>(bytes: impl Iterator<Item = &'a u8>) -> usize {
    bytes.skip_while(|byte| !is_break(**byte)).skip_while(|byte| is_break(**byte)).count()
}

/// Replaces each run of whitespace by one blank.
fn squeeze(mut text: Vec<u8>) -> Vec<u8> {
    text.iter_mut().filter(|byte| byte.is_ascii_whitespace()).for_each(|byte| *byte = b' ');
    text.dedup_by(|next, kept| *next == b' ' && *kept == b' ');
    text
}
