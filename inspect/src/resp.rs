//! Explains bytes of the Redis protocol, by the laws of [`crate::explain`]: any bytes are
//! explained, the spans tile them, and what the decoder of [`neokv_resp`] refuses is a problem.
//!
//! ```
//! let explained = neokv_inspect::resp::explain(b"*1\r\n$4\r\nPING\r\n");
//! let fields: Vec<_> = explained.leaves().map(|leaf| leaf.field).collect();
//! assert_eq!(fields, ["array", "length", "string"]);
//! ```

use bytes::BytesMut;
use neokv_encoding::explain::{Explained, Span};
use neokv_resp::{client, parse_integer};

/// The lines of RESP2 and RESP3 by their first bytes.
const LINES: [(u8, &str, &str); 13] = [
    (b'*', "array", "so many values follow; a command is an array of strings"),
    (b'$', "length", "it comes first, so a string may hold any byte"),
    (b'+', "status", "a short reply that needs no length"),
    (b'-', "error", "its first word is a code for programs"),
    (b':', "integer", "in decimal digits"),
    (b'%', "map", "so many keys follow, each with its value"),
    (b'~', "set", "so many values follow, in no order"),
    (b'>', "push", "so many values follow that answer no command"),
    (b'=', "length", "of a text that begins with its format"),
    (b',', "double", "in decimal digits"),
    (b'(', "big number", "an integer of any size"),
    (b'#', "boolean", "t or f"),
    (b'_', "null", "nothing"),
];

/// Bits of evidence of one line: a first byte among few, and two fixed ones at its end.
const LINE_EVIDENCE: i32 = 20;

/// Bytes of a string that its span shows.
const SHOWN: usize = 64;

/// Explains commands or replies, one behind the other.
#[must_use]
pub fn explain(bytes: &[u8]) -> Explained {
    let (mut children, mut at, mut evidence) = (Vec::new(), 0, 0_i32);
    while let Some([kind, rest @ ..]) = bytes.get(at..)
        && let Some(&(_, field, why)) = LINES.iter().find(|line| line.0 == *kind)
        && let Some(text) =
            rest.windows(2).position(|end| end == b"\r\n").and_then(|end| rest.get(..end))
    {
        evidence = evidence.saturating_add(LINE_EVIDENCE);
        children.push(take(&mut at, text.len() + 3, field, shown(text), why));
        let length = parse_integer(text).and_then(|length| usize::try_from(length).ok());
        let Some(length) = length.filter(|_| matches!(kind, b'$' | b'=')) else { continue };
        let Some([string @ .., _, _]) = bytes.get(at..at.saturating_add(length).saturating_add(2))
        else {
            break;
        };
        children.push(take(
            &mut at,
            length + 2,
            "string",
            format!("\"{}\"", shown(string)),
            "so many bytes, then CR LF",
        ));
    }
    if let Some(rest) = bytes.get(at..).filter(|rest| !rest.is_empty()) {
        children.push(take(&mut at, rest.len(), "rest", shown(rest), "no whole line or string"));
    }
    let root = take(&mut 0, bytes.len(), "RESP", String::new(), "what clients and servers send");
    Explained {
        what: "RESP".into(),
        root: Span { children, problem: refusal(bytes), ..root },
        evidence,
    }
}

/// The span of the next bytes.
fn take(
    at: &mut usize,
    length: usize,
    field: &'static str,
    value: String,
    why: &'static str,
) -> Span {
    *at += length;
    Span { range: *at - length..*at, field, value, why, problem: None, children: Vec::new() }
}

fn shown(text: &[u8]) -> String {
    match text.split_at_checked(SHOWN) {
        Some((head, [_, ..])) => format!("{}…", head.escape_ascii()),
        _ => text.escape_ascii().to_string(),
    }
}

fn refusal(bytes: &[u8]) -> Option<String> {
    let mut rest = BytesMut::from(bytes);
    loop {
        match client::decode(&mut rest) {
            Ok(Some(_)) if rest.is_empty() => return None,
            Ok(Some(_)) => {}
            Ok(None) => return Some("it ends before its last value does".into()),
            Err(error) => return Some(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn spans_tile_any_bytes(
            near in "([-*$+:%_=x](-1|[0-3]|9{19})?(\r\n|\r|ab)){0,8}",
            noise: Vec<u8>,
        ) {
            for bytes in [near.as_bytes(), &noise, &[near.as_bytes(), &noise].concat()] {
                let explained = explain(bytes);
                let parts: Vec<_> = explained.leaves().flat_map(|it| it.range.clone()).collect();
                prop_assert_eq!(parts, (0..bytes.len()).collect::<Vec<_>>());
            }
        }

        #[test]
        fn a_command_is_clean_unless_it_is_cut(words: Vec<Vec<u8>>, cut: prop::sample::Index) {
            let mut bytes = BytesMut::new();
            client::encode_command(&words, &mut bytes);
            prop_assert!(explain(&bytes).is_clean());
            prop_assert_eq!(explain(&bytes).leaves().count(), 1 + 2 * words.len());
            prop_assert!(!explain(&bytes[..cut.index(bytes.len())]).is_clean());
        }
    }
}
