//! `get`: the value of a key, as `redis-cli` would show it.

use bytes::Bytes;
use neokv_encoding::key::UserKey;
use neokv_encoding::stream::Id;
use neokv_inspect::Source;
use neokv_inspect::key_dump::KeyState;
use neokv_inspect::value::{self, Contents};
use neokv_resp::format_double;
use serde::Serialize;

use super::limit;
use crate::args;
use crate::error::CliError;
use crate::output::json::{Timestamp, UserBytes};
use crate::output::table::Page;
use crate::output::{Answer, viewer};

/// Bytes of a value that are printed without `--full`.
pub(super) const MAX_SHOWN: usize = 1 << 20;

/// Bytes that every string keeps even when the budget is spent, so that short ones stay whole.
const MIN_SHOWN: usize = 256;

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Got {
    key: UserBytes,
    /// Type as TYPE answers it, also of a key that has expired.
    #[serde(rename = "type")]
    kind: Option<&'static str>,
    state: &'static str,
    /// When it expires; null for never.
    expire: Option<Timestamp>,
    /// One for a string; none if clients do not see the key.
    elements: Vec<Element>,
    more: bool,
    /// Bytes cut from the ends of the strings. Only the table format truncates.
    #[serde(skip)]
    truncated_bytes: Option<usize>,
    #[serde(skip)]
    is_string: bool,
    #[serde(skip)]
    problems: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
enum Element {
    Value {
        value: UserBytes,
    },
    Field {
        field: UserBytes,
        value: UserBytes,
    },
    /// The score is text, as Redis writes it: JSON has no infinity.
    Scored {
        member: UserBytes,
        score: String,
    },
    /// An entry of a stream, with its fields and values in turn.
    Entry {
        id: String,
        fields: Vec<UserBytes>,
    },
}

/// Truncates strings so that together they stay near a size limit.
pub(super) struct Budget {
    left: usize,
    /// Bytes that were cut off.
    pub(super) truncated: usize,
}

impl Budget {
    pub(super) fn new(bytes: usize) -> Budget {
        Budget { left: bytes, truncated: 0 }
    }

    pub(super) fn truncate(&mut self, bytes: &mut Bytes) {
        let most = self.left.max(MIN_SHOWN);
        if let Some(head) = bytes.get(..most).filter(|head| head.len() < bytes.len()) {
            // Text is cut between characters, so that it stays text.
            let keep = match std::str::from_utf8(head) {
                Err(error) if error.error_len().is_none() => error.valid_up_to(),
                _ => most,
            };
            self.truncated += bytes.len() - keep;
            // A copy, because a slice would keep the whole value in memory.
            *bytes = Bytes::copy_from_slice(&bytes.slice(..keep));
        }
        self.left = self.left.saturating_sub(bytes.len());
    }
}

/// Answers the `get` command. A large value is truncated unless `full` is set.
pub(super) fn answer(
    args: &args::Get,
    user: UserKey,
    full: bool,
    source: &Source,
) -> Result<Got, CliError> {
    let got = get(user, limit(args.limit), source)?;
    Ok(if full { got } else { got.truncated(MAX_SHOWN) })
}

/// Reads a value: a whole string, or so many elements of anything else.
///
/// # Errors
/// The key's record cannot be read.
pub fn get(user: UserKey, limit: usize, source: &Source) -> Result<Got, CliError> {
    let key = UserBytes(user.key.clone());
    let found = value::read(source, user, limit)?;
    Ok(Got {
        key,
        kind: found.kind.map(|kind| kind.name()),
        state: found.state.name(),
        expire: found.expire_ms.map(Timestamp),
        is_string: matches!(found.value, Some(Contents::Blob(_))),
        elements: found.value.map(elements).unwrap_or_default(),
        more: found.more,
        truncated_bytes: None,
        problems: found.problems,
    })
}

fn elements(value: Contents) -> Vec<Element> {
    let plain = |value| Element::Value { value: UserBytes(value) };
    let field =
        |(field, value)| Element::Field { field: UserBytes(field), value: UserBytes(value) };
    let scored = |(member, score)| Element::Scored {
        member: UserBytes(member),
        score: format_double(score),
    };
    let entry = |(id, fields): (Id, Vec<Bytes>)| Element::Entry {
        id: id.to_string(),
        fields: fields.into_iter().map(UserBytes).collect(),
    };
    match value {
        Contents::Blob(string) => vec![plain(string)],
        Contents::List(values) | Contents::Set(values) => values.into_iter().map(plain).collect(),
        Contents::Hash(fields) => fields.into_iter().map(field).collect(),
        Contents::Zset(members) => members.into_iter().map(scored).collect(),
        Contents::Stream(entries) => entries.into_iter().map(entry).collect(),
        _ => Vec::new(),
    }
}

impl Got {
    /// The same value, cut to about this many bytes.
    pub(super) fn truncated(mut self, bytes: usize) -> Got {
        let mut budget = Budget::new(bytes);
        for element in &mut self.elements {
            match element {
                Element::Value { value } => budget.truncate(&mut value.0),
                Element::Field { field, value } => {
                    budget.truncate(&mut field.0);
                    budget.truncate(&mut value.0);
                }
                Element::Scored { member, .. } => budget.truncate(&mut member.0),
                Element::Entry { fields, .. } => {
                    fields.iter_mut().for_each(|word| budget.truncate(&mut word.0));
                }
            }
        }
        self.truncated_bytes = Some(budget.truncated).filter(|bytes| *bytes > 0);
        self
    }

    pub(super) fn is_truncated(&self) -> bool {
        self.truncated_bytes.is_some()
    }

    /// Says which key was looked up, and why it may not be the one that was meant.
    fn lookup_notes(&self) -> Vec<String> {
        let key = &self.key.0;
        let unit = if key.len() == 1 { "byte" } else { "bytes" };
        let mut notes = vec![format!("looked up key {} ({} {unit})", self.key, key.len())];
        if key.ends_with(b"\n") {
            notes
                .push("the key ends with a newline; pipe it with printf %s instead of echo".into());
        } else if key.iter().any(|byte| b"\n\r\t\0".contains(byte)) {
            notes.push(
                "the key contains a control character; a backslash starts an escape such as \\n, \
                 so prefix the key with utf8: to keep its backslashes"
                    .into(),
            );
        }
        notes
    }

    pub(super) fn has_expired(&self) -> bool {
        self.state == KeyState::Expired.name()
    }

    /// The value in one line.
    pub(super) fn in_words(&self) -> String {
        let strings = self.strings().iter().map(ToString::to_string).collect::<Vec<_>>();
        if strings.is_empty() {
            "(nil)".into()
        } else {
            strings.join(" ") + if self.more || self.is_truncated() { " …" } else { "" }
        }
    }

    /// The strings of Redis's reply.
    fn strings(&self) -> Vec<UserBytes> {
        let strings = self.elements.iter().flat_map(|element| match element {
            Element::Value { value } => vec![value.clone()],
            Element::Field { field, value } => vec![field.clone(), value.clone()],
            Element::Entry { id, fields } => [UserBytes(Bytes::from(id.clone()))]
                .into_iter()
                .chain(fields.iter().cloned())
                .collect(),
            Element::Scored { member, score } => {
                vec![member.clone(), UserBytes(Bytes::from(score.clone()))]
            }
        });
        strings.collect()
    }
}

impl Answer for Got {
    const SCHEMA: &'static str = "get";
    const ROWS: Option<&'static str> = Some("elements");

    fn page(&self, page: &mut Page) {
        let strings = self.strings();
        let digits = strings.len().to_string().len();
        let head =
            |number| if self.is_string { String::new() } else { format!("{number:digits$}) ") };
        for (number, string) in (1_u64..).zip(&strings) {
            page.verbatim(&format!("{}{string}", head(number)));
        }
        if strings.is_empty() && self.problems.is_empty() {
            page.text("(nil)");
        }
        if let Some(kind) = self.kind {
            let expiry =
                self.expire.map_or_else(|| "no expiry".into(), |at| format!("expiry {at}"));
            page.parts(&[kind.into(), self.state.into(), expiry]);
        }
        let mut room = viewer::LARGEST;
        for (number, string) in (1_u64..).zip(&strings) {
            let Some(left) = room.checked_sub(string.0.len()) else { continue };
            let Some((format, text)) = viewer::structured(&string.0) else { continue };
            room = left;
            page.blank();
            page.heading(&format!("{}Read as {format}", head(number)));
            text.lines().for_each(|line| page.verbatim(line));
        }
        if self.more {
            page.dim("more elements exist; raise --limit, or use --limit 0 to show all");
        }
        self.problems.iter().for_each(|problem| page.problem(problem));
    }

    /// A string byte for byte; anything else in lines, as by `redis-cli --raw`.
    fn raw(&self) -> Option<Vec<u8>> {
        let end: &[u8] = if self.is_string { b"" } else { b"\n" };
        Some(self.strings().iter().flat_map(|string| [&string.0, end]).collect::<Vec<_>>().concat())
    }

    fn notes(&self) -> Vec<String> {
        match self.truncated_bytes {
            Some(bytes) => {
                vec![format!(
                    "value truncated: {bytes} bytes are not shown; use --full to show all"
                )]
            }
            None if self.kind.is_none() && self.problems.is_empty() => self.lookup_notes(),
            None => Vec::new(),
        }
    }

    fn is_negative(&self) -> bool {
        self.elements.is_empty()
    }

    fn problems(&self) -> Vec<String> {
        self.problems.clone()
    }
}
