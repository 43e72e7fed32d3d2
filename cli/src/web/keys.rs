//! A page of the key browser: names, sizes, expiry and the beginning of each value.

use std::cell::Cell;
use std::time::{Duration, Instant};

use bytes::Bytes;
use neokv_encoding::chunk;
use neokv_encoding::family::Family;
use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::{KeyRecord, KeyType};
use neokv_encoding::slot::{SLOTS, SlotRange};
use neokv_inspect::Source;
use neokv_inspect::key_dump::KeyState;
use neokv_inspect::key_list::{KeySearch, KeySummary, Part, Step, search_parts};
use neokv_inspect::value::{self, Contents};
use neokv_redis::keyspace::glob::Pattern;
use serde::{Deserialize, Serialize};

use crate::environment::now_ms;
use crate::error::CliError;
use crate::output::escape;
use crate::output::json::Number;
use crate::target::Target;

/// The maximum number of keys on a page.
const PAGE: usize = 50;

/// A search returns what it has found after this long, and the page asks for the rest.
const SEARCH_TIME: Duration = Duration::from_millis(400);

/// After this long, the remaining values of a page are left out. One element may have 512 MiB.
const VALUES_TIME: Duration = Duration::from_secs(2);

/// Keys with longer names are left out, so that pages and cursors stay small.
const MAX_NAME_BYTES: usize = 16 << 10;
const LEFT_OUT: &str = "keys with names over 16 KiB are left out; neoctl keys list shows them";

/// How much is shown of a value: elements, and bytes of each.
const SHOWN_ELEMENTS: usize = 3;
const SHOWN_BYTES: usize = 120;

/// Which keys to show. `pattern` and `from` are hexadecimal.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Search {
    pattern: Option<String>,
    #[serde(rename = "type")]
    kind: Option<String>,
    from: Option<String>,
    limit: Option<usize>,
}

#[derive(Serialize)]
pub(super) struct Found {
    keys: Vec<Key>,
    /// Where the search continues; null at the end.
    cursor: Option<String>,
    /// The slot of the cursor.
    slot: u16,
    types: Vec<&'static str>,
}

#[derive(Serialize)]
struct Key {
    hex: String,
    name: String,
    namespace: u32,
    #[serde(rename = "type")]
    kind: Option<&'static str>,
    state: &'static str,
    size: Option<Number>,
    unit: Option<&'static str>,
    /// Null if it never expires.
    ttl_ms: Option<u64>,
    /// Null if clients do not see the key, or it cannot be read.
    value: Option<String>,
}

/// Returns a page, and a sentence for each part that could not be read.
pub(super) fn browse(target: &Target, asked: &Search) -> Result<(Found, Vec<String>), CliError> {
    let bytes = |text: &str| hex::decode(text).ok().map(Bytes::from);
    let pattern = parse("pattern", asked.pattern.as_deref(), |it| bytes(it).map(Pattern::new))?;
    let mut search = KeySearch::first(asked.limit.unwrap_or(PAGE).clamp(1, PAGE));
    search.kind = parse("type", asked.kind.as_deref(), |it| KeyType::from_name(it.as_bytes()))?;
    search.from =
        parse("cursor", asked.from.as_deref(), |it| UserKey::decode_metadata(&bytes(it)?).ok())?;
    let start = search.from.as_ref().map_or(0, |from| from.slot);
    let keyspace = target.keyspace(SlotRange { start, end: SLOTS }, now_ms())?;

    // The time begins after the first key, so that every search makes progress.
    let mut began: Option<Instant> = None;
    let has_long_name = Cell::new(false);
    let mut observer = |user: &UserKey| {
        if user.key.len() > MAX_NAME_BYTES {
            has_long_name.set(true);
            return Step::Skip;
        }
        if began.is_some_and(|began| began.elapsed() > SEARCH_TIME) {
            return Step::Stop;
        }
        began.get_or_insert_with(Instant::now);
        if pattern.as_ref().is_none_or(|it| it.matches(&user.key)) {
            Step::Take
        } else {
            Step::Skip
        }
    };
    keyspace.read(|parts| {
        let mut listing = search_parts(parts, &search, &mut observer)?;
        listing.problems.extend(has_long_name.get().then(|| LEFT_OUT.into()));
        let deadline = Instant::now() + VALUES_TIME;
        let found = Found {
            keys: listing.keys.iter().map(|key| describe(parts, key, deadline)).collect(),
            cursor: listing.next.as_ref().map(|next| hex::encode(next.metadata())),
            slot: listing.next.map_or(SLOTS, |next| next.slot),
            types: KeyType::ALL.iter().map(|kind| kind.name()).collect(),
        };
        Ok((found, [keyspace.header.problems(), listing.problems].concat()))
    })
}

fn parse<T>(
    what: &str,
    text: Option<&str>,
    read: impl Fn(&str) -> Option<T>,
) -> Result<Option<T>, CliError> {
    let invalid = || CliError::usage("invalid request", format!("bad {what}"), "reload the page");
    text.map(|text| read(text).ok_or_else(invalid)).transpose()
}

fn describe(parts: &[Part<'_>], key: &KeySummary, deadline: Instant) -> Key {
    let part = parts.iter().find(|(_, slots)| slots.contains(key.user.slot));
    let source = part.map(|(source, _)| *source).filter(|_| key.state == KeyState::Live);
    Key {
        hex: hex::encode(&key.user.key),
        name: shown(&key.user.key),
        namespace: key.user.namespace,
        kind: key.kind.map(KeyType::name),
        state: key.state.name(),
        size: key.size.map(Number),
        unit: key.kind.map(KeyType::unit),
        ttl_ms: key.expire_ms.map(|at| at.saturating_sub(now_ms())),
        value: source.and_then(|source| match key.kind?.is_blob() {
            _ if Instant::now() > deadline => Some("…".into()),
            true => start_of_blob(source, &key.user),
            false => first_elements(source, &key.user),
        }),
    }
}

/// Reads at most one chunk, however long the value is.
fn start_of_blob(source: &Source, user: &UserKey) -> Option<String> {
    let record = source.get(Family::Metadata, &user.metadata()).ok()??;
    let header = match KeyRecord::decode(&record).ok()? {
        KeyRecord::Inline { value, .. } => return Some(shown(value)),
        KeyRecord::Parts(header) => header,
        _ => return None,
    };
    let first = source.get(Family::Subkey, &user.subkey(header.version, &chunk::subkey(0))).ok()?;
    let mut bytes = Vec::from(first.unwrap_or_default());
    // What no chunk holds is zeros.
    bytes.resize(usize::try_from(header.size).ok()?.min(SHOWN_BYTES + 1), 0);
    Some(shown(&bytes))
}

fn first_elements(source: &Source, user: &UserKey) -> Option<String> {
    let read = value::first_elements(source, user.clone(), SHOWN_ELEMENTS).ok()?;
    let named = |name: &[u8], value: String| format!("{}: {value}", shown(name));
    let mut elements: Vec<String> = match read.value? {
        Contents::Hash(all) => all.iter().map(|(name, value)| named(name, shown(value))).collect(),
        Contents::List(all) | Contents::Set(all) => all.iter().map(|it| shown(it)).collect(),
        Contents::Zset(all) => all.iter().map(|(name, it)| named(name, it.to_string())).collect(),
        Contents::Stream(all) => {
            let first = |words: &[Bytes]| Some(named(words.first()?, shown(words.get(1)?)));
            all.iter().filter_map(|(id, words)| Some(format!("{id} {}", first(words)?))).collect()
        }
        _ => return None,
    };
    elements.extend(read.more.then(|| "…".into()));
    Some(elements.join(", "))
}

/// The beginning of a user's bytes, with what is not printable escaped.
fn shown(bytes: &[u8]) -> String {
    // No quotes surround it, and JSON is hard to read with escaped ones.
    let text = escape::display(bytes.get(..SHOWN_BYTES).unwrap_or(bytes)).replace("\\\"", "\"");
    if bytes.len() > SHOWN_BYTES { text + "…" } else { text }
}
