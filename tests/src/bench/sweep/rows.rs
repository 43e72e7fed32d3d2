//! The requests of the sweep. `rows.txt` lists them, and explains its notation.

/// One or more commands that leave the keys about as they were.
#[derive(Clone, Debug)]
pub struct Request {
    /// The type of its keys.
    pub(super) kind: &'static str,
    pub(super) text: &'static str,
    pub(super) is_large: bool,
    /// Whether its right reply is an error.
    pub(super) is_refused: bool,
}

impl Request {
    /// Its commands, with their placeholders.
    pub fn commands(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.text.split("; ")
    }

    /// Whether it has one of these words, in any case. True if there is none.
    pub(super) fn has_any(&self, words: &[String]) -> bool {
        let has =
            |word: &String| self.text.split([' ', ';']).any(|it| word.eq_ignore_ascii_case(it));
        words.is_empty() || words.iter().any(has)
    }
}

/// All requests, in the order in which they run.
pub fn all() -> impl Iterator<Item = Request> {
    let mut kind = "";
    let mut requests = Vec::new();
    for line in include_str!("rows.txt").lines().filter(|it| !it.is_empty() && !it.starts_with('#'))
    {
        if let Some(section) = line.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
            kind = section;
            continue;
        }
        let (sizes, is_refused, text): (&[bool], _, _) = match line.split_once(": ") {
            Some(("small", text)) => (&[false], false, text),
            Some(("refused", text)) => (&[false], true, text),
            _ => (&[false, true], false, line),
        };
        requests.extend(sizes.iter().map(|&is_large| Request { kind, text, is_large, is_refused }));
    }
    requests.into_iter()
}
