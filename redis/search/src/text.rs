//! Cutting text into words, and matching terms against patterns.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use crate::keys::shortened;

/// The words that are neither indexed nor searched, unless a definition lists others.
pub(crate) const STOP_WORDS: [&str; 33] = [
    "a", "an", "and", "are", "as", "at", "be", "but", "by", "for", "if", "in", "into", "is", "it",
    "no", "not", "of", "on", "or", "such", "that", "the", "their", "then", "there", "these",
    "they", "this", "to", "was", "will", "with",
];

/// Whether a byte belongs to a word without an escape, unless it starts a [`wide_separator`].
pub(crate) fn is_in_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

/// Blanks and punctuation beyond ASCII. Joiners and the middle dot occur inside words.
const WIDE_SEPARATORS: [RangeInclusive<char>; 16] = [
    '\u{a0}'..='¡',
    '«'..='«',
    '»'..='»',
    '¿'..='¿',
    // Arabic and Devanagari.
    '\u{60c}'..='\u{60c}',
    '\u{61b}'..='\u{61b}',
    '\u{61f}'..='\u{61f}',
    '\u{964}'..='\u{965}',
    // Spaces, dashes, quotes and dots.
    '\u{2000}'..='\u{200b}',
    '\u{200e}'..='\u{205f}',
    // East Asian.
    '\u{3000}'..='\u{3002}',
    '\u{3008}'..='\u{3011}',
    '\u{ff01}'..='\u{ff0f}',
    '\u{ff1a}'..='\u{ff1b}',
    '\u{ff1f}'..='\u{ff1f}',
    // A byte order mark.
    '\u{feff}'..='\u{feff}',
];

/// The length of the separator beyond ASCII that a text starts with.
pub(crate) fn wide_separator(text: &[u8]) -> Option<usize> {
    text.first().filter(|byte| !byte.is_ascii())?;
    let first = text.get(..3).unwrap_or(text).utf8_chunks().next()?.valid().chars().next()?;
    WIDE_SEPARATORS.iter().any(|it| it.contains(&first)).then(|| first.len_utf8())
}

/// Takes the word that a text starts with. A backslash makes the next character part of it.
pub(crate) fn take_word(text: &mut &[u8]) -> Vec<u8> {
    let mut word = Vec::new();
    loop {
        let (byte, rest) = match *text {
            [b'\\', escaped, rest @ ..] => (escaped, rest),
            [byte, rest @ ..] if is_in_word(*byte) && wide_separator(text).is_none() => {
                (byte, rest)
            }
            _ => return word,
        };
        word.push(*byte);
        *text = rest;
    }
}

/// The words of a text, in lower case.
pub(crate) fn words(mut text: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    std::iter::from_fn(move || {
        loop {
            let word = take_word(&mut text);
            if !word.is_empty() {
                return Some(lower(word));
            }
            text = text.get(wide_separator(text).unwrap_or(1)..)?;
        }
    })
}

/// Text in lower case. Of bytes that are not UTF-8, only ASCII letters change.
pub(crate) fn lower(mut text: Vec<u8>) -> Vec<u8> {
    match str::from_utf8(&text) {
        // One by one, because the last letter of a prefix must not get its final form.
        Ok(unicode) if !unicode.is_ascii() => {
            let folded = |letter| if letter == 'ς' { 'σ' } else { letter };
            String::from_iter(unicode.chars().flat_map(char::to_lowercase).map(folded)).into()
        }
        _ => {
            text.make_ascii_lowercase();
            text
        }
    }
}

/// Longer words are not stemmed: they are no words of a language.
const MAX_STEMMED_BYTES: usize = 128;

/// The stem of a word in lower case.
pub(crate) fn stem(stemmer: frostem::Stemmer, word: &[u8]) -> Cow<'_, [u8]> {
    let text = str::from_utf8(word).ok().filter(|text| text.len() <= MAX_STEMMED_BYTES);
    match text.map(|text| stemmer.stem(text)) {
        Some(Cow::Owned(stem)) => Cow::Owned(stem.into_bytes()),
        Some(Cow::Borrowed(stem)) => Cow::Borrowed(stem.as_bytes()),
        None => Cow::Borrowed(word),
    }
}

/// A part of a pattern.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Piece {
    Literal(Vec<u8>),
    /// `?`: one character.
    One,
    /// `*`: any number of them.
    Any,
}

/// Which terms a query names.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Pattern {
    Exact(Vec<u8>),
    Wildcard(Vec<Piece>),
    /// Those within this Levenshtein distance.
    Fuzzy(Vec<u8>, usize),
}

impl Pattern {
    /// What all its terms start with.
    pub(crate) fn prefix(&self) -> &[u8] {
        match self {
            Pattern::Exact(term) => term,
            Pattern::Wildcard(pieces) if let Some(Piece::Literal(start)) = pieces.first() => start,
            _ => &[],
        }
    }

    /// How much memory it takes besides its own size.
    pub(crate) fn bytes(&self) -> usize {
        let of_piece = |piece: &Piece| match piece {
            Piece::Literal(text) => size_of::<Piece>() + text.len(),
            Piece::One | Piece::Any => size_of::<Piece>(),
        };
        match self {
            Pattern::Exact(term) | Pattern::Fuzzy(term, _) => term.len(),
            Pattern::Wildcard(pieces) => pieces.iter().map(of_piece).sum(),
        }
    }

    pub(crate) fn matches(&self, term: &[u8]) -> bool {
        match self {
            Pattern::Exact(wanted) => wanted == term,
            Pattern::Wildcard(pieces) => matches_pieces(pieces, &shortened(term)),
            Pattern::Fuzzy(wanted, distance) => {
                let term = shortened(term);
                let [wanted, term] = [&wanted[..], &term].map(String::from_utf8_lossy);
                wanted.chars().count().abs_diff(term.chars().count()) <= *distance
                    && strsim::levenshtein(&wanted, &term) <= *distance
            }
        }
    }

    pub(crate) fn to_lower(&self) -> Pattern {
        let piece = |piece: &Piece| match piece {
            Piece::Literal(text) => Piece::Literal(lower(text.clone())),
            other => other.clone(),
        };
        match self {
            Pattern::Exact(term) => Pattern::Exact(lower(term.clone())),
            Pattern::Wildcard(pieces) => Pattern::Wildcard(pieces.iter().map(piece).collect()),
            Pattern::Fuzzy(term, distance) => Pattern::Fuzzy(lower(term.clone()), *distance),
        }
    }
}

/// After a mismatch, only the last `*` takes one more character, so the time is never exponential.
fn matches_pieces<'a>(mut pieces: &'a [Piece], mut term: &'a [u8]) -> bool {
    let mut retry = None;
    loop {
        let next = match pieces.split_first() {
            None if term.is_empty() => return true,
            None => None,
            Some((Piece::Any, [])) => return true,
            Some((Piece::Any, rest)) => Some(*retry.insert((rest, term))),
            Some((Piece::One, rest)) => after_character(term).map(|term| (rest, term)),
            Some((Piece::Literal(text), rest)) => term.strip_prefix(&text[..]).map(|it| (rest, it)),
        };
        let again = || {
            retry = retry.and_then(|(pieces, term)| Some((pieces, after_character(term)?)));
            retry
        };
        let Some(next) = next.or_else(again) else { return false };
        (pieces, term) = next;
    }
}

fn after_character(text: &[u8]) -> Option<&[u8]> {
    let rest = text.get(1..)?;
    rest.get(rest.iter().take_while(|byte| *byte & 0xc0 == 0x80).count()..)
}

/// For each position at which they may start, how many other positions lie between the nearest
/// choice of one from each list. Each list is sorted.
pub(crate) fn gaps(lists: &[Vec<usize>], in_order: bool) -> impl Iterator<Item = usize> {
    let next =
        |list: &Vec<usize>, from: usize| list.get(list.partition_point(|it| *it < from)).copied();
    let last = move |start: usize| match in_order {
        true => lists.iter().try_fold(start, |from, list| Some(next(list, from)? + 1)),
        false => lists.iter().try_fold(start, |end, list| Some(end.max(next(list, start)? + 1))),
    };
    let starts = lists.iter().take(if in_order { 1 } else { lists.len() }).flatten();
    starts.map(move |start| {
        last(*start).map_or(usize::MAX, |end| (end - start).saturating_sub(lists.len()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_cut_at_punctuation_unless_that_is_escaped() {
        let found = words(r"Hello, WORLD_1 e\-mail  Äpfel.ΟΔΟΣ\".as_bytes());
        let found = Vec::from_iter(found.map(|word| String::from_utf8(word).unwrap()));
        assert_eq!(found, ["hello", "world_1", "e-mail", "äpfel", "οδοσ"]);
    }

    #[test]
    fn a_star_takes_any_characters_and_a_question_mark_one() {
        let literal = |text: &str| Piece::Literal(text.into());
        let pattern = Pattern::Wildcard(vec![Piece::Any, literal("ab"), Piece::One, literal("c")]);
        let found = ["abxc", "ababäc", "abc", "abxcd", ""].map(|it| pattern.matches(it.as_bytes()));
        assert_eq!(found, [true, true, false, false, false]);
    }

    #[test]
    fn slop_counts_the_words_in_between() {
        let lists = [vec![3, 9], vec![1, 6]];
        assert_eq!([false, true].map(|in_order| gaps(&lists, in_order).min()), [Some(1), Some(2)]);
        assert!(gaps(&[vec![0], vec![0]], true).eq([usize::MAX]), "one word is not two");
    }
}
