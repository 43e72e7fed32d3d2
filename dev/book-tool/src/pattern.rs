//! Expected output with wildcards.
//!
//! | written | matches |
//! | --- | --- |
//! | a line that is only `…` | any number of lines |
//! | `…` within a line | any text |
//! | `‹12›`, an example of a number that varies | any number |
//! | `‹12:30›`, any other example | any text, but not none |
//! | spaces | any run of spaces, because a table's columns widen with its values |

/// Whether `actual` is what `expected` describes.
#[must_use]
pub fn matches(expected: &str, actual: &str) -> bool {
    let [expected, actual] = [expected, actual].map(|text| {
        let squeeze = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        text.trim_end().lines().map(squeeze).collect::<Vec<_>>()
    });
    lines_match(&expected, &actual)
}

fn lines_match(expected: &[String], actual: &[String]) -> bool {
    match (expected, actual) {
        ([], _) => actual.is_empty(),
        ([line, rest @ ..], _) if line == "…" => {
            (0..=actual.len()).filter_map(|at| actual.get(at..)).any(|it| lines_match(rest, it))
        }
        ([line, rest @ ..], [first, after @ ..]) => {
            line_matches(line, first) && lines_match(rest, after)
        }
        (_, []) => false,
    }
}

fn line_matches(expected: &str, actual: &str) -> bool {
    let Some(at) = expected.find(['…', '‹']) else { return expected == actual };
    let (literal, wildcard) = expected.split_at(at);
    let Some(actual) = actual.strip_prefix(literal) else { return false };
    let (example, rest) = match wildcard.strip_prefix('‹').and_then(|it| it.split_once('›')) {
        Some((example, rest)) => (Some(example), rest),
        None => (None, wildcard.strip_prefix(['…', '‹']).unwrap_or_default()),
    };
    let is_number = |text: &str| text.trim().parse::<u128>().is_ok();
    let mut splits = (0..=actual.len()).filter_map(|at| actual.split_at_checked(at));
    splits.any(|(taken, after)| {
        let fits =
            example.is_none_or(|it| !taken.is_empty() && (is_number(taken) || !is_number(it)));
        fits && line_matches(rest, after)
    })
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn wildcards_match_what_they_stand_for() {
        for (expected, actual) in [
            ("", "\n"),
            ("a  b", "  a b \r\n"),
            ("term ‹1 2›, done", "term 17, done"),
            ("a…c", "abcbc"),
            ("…\nb\n…", "b"),
            ("…\nb\nc", "a\nb\nb\nc"),
        ] {
            assert!(matches(expected, actual), "{expected:?} {actual:?}");
        }
    }

    #[test]
    fn anything_else_differs() {
        for (expected, actual) in [
            ("", "a"),
            ("a", ""),
            ("a b", "ab"),
            ("‹1›", ""),
            ("‹1›", "1\n2"),
            ("‹1›", "error 1"),
            ("at ‹noon›.", "at ."),
            ("term ‹1›, done", "term 1, failed"),
            ("a…c", "abcb"),
            ("…\nb", "b\nc"),
            ("a\n…\na", "a"),
        ] {
            assert!(!matches(expected, actual), "{expected:?} {actual:?}");
        }
    }
}
