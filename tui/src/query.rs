//! What screens ask of a store beside the survey, and the code that asks. That blocks.

use neoctl::CliError;
use neoctl::capture::{self, Capture};
use neoctl::command::raft::entry;
use neoctl::load::Load;
use neoctl::target::{About, Keyspace};
use neokv_encoding::explain::columns::cut;
use neokv_encoding::key::UserKey;
use neokv_encoding::slot::SlotRange;
use neokv_inspect::entry::{EntryState, LogEntry};
use neokv_inspect::key_list::{self, Direction, KeyListing, KeySearch, Step};
use neokv_inspect::raft::{self, LogQuery};
use neokv_inspect::storage::{self, SstFile};

use crate::findings;
use crate::fuzzy::fuzzy;

/// Entries that are loaded at once.
pub(crate) const ENTRIES: u16 = 50;

/// Keys that are loaded at once.
const KEYS: usize = 500;

/// Most keys that one search reads: about a second of work.
const SEARCHED: usize = 1_000_000;

/// Which keys are loaded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum KeysAt {
    /// The first of all.
    #[default]
    Start,
    /// Those from this one on.
    From(UserKey),
    /// The last ones before this one.
    Before(UserKey),
}

/// Keys that follow each other in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPage {
    /// Where it begins; `None` at the start.
    pub(crate) first: Option<UserKey>,
    pub(crate) list: KeyListing,
}

/// A question. `store` names a store of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant tells its fields")]
pub enum Query {
    /// The page of a command of `neoctl`, in so many columns.
    Page { line: String, columns: u16 },
    /// The last entries of a Region's log, or those up to an index.
    Log { region: u64, store: Option<u64>, to: Option<u64> },
    /// Some of the keys that match a filter.
    Keys { at: KeysAt, filter: String, store: Option<u64> },
    /// How many keys each slot has.
    Slots,
    /// How many commands these stores get for each slot.
    Load { stores: Vec<u64> },
    /// The files of a store.
    Files { store: Option<u64> },
}

/// The answer to the [`Query`] of the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Painted. Also the answer to any question that has failed.
    Page(String),
    /// The oldest first.
    Log(Vec<Entry>),
    /// In the order of the store.
    Keys(KeyPage),
    /// By slot, and sentences about what is missing.
    Slots(Vec<u64>, Vec<String>),
    /// Since the start of the stores; the model makes it that since the answer before.
    Load(Load),
    /// By family, the newest first.
    Files(Vec<SstFile>),
}

/// What a list needs of a log entry, which may have megabytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub(crate) index: u64,
    pub(crate) term: Option<u64>,
    pub(crate) state: EntryState,
    pub(crate) summary: String,
    pub(crate) is_damaged: bool,
    pub(crate) keys: Vec<UserKey>,
}

impl Query {
    /// Asks, and waits for the answer.
    #[must_use]
    pub fn ask(&self, capture: &Capture, now_ms: u64) -> Answer {
        self.try_ask(capture, now_ms)
            .unwrap_or_else(|error| Answer::Page(capture::error_page(&error)))
    }

    fn try_ask(&self, capture: &Capture, now_ms: u64) -> Result<Answer, CliError> {
        let open = |store| {
            capture.target.on_store(store).open(About::Store, now_ms).map(|(source, _)| source)
        };
        Ok(match *self {
            Query::Page { ref line, columns } => {
                let page =
                    Capture { columns: columns.into(), ..capture.clone() }.page(line, now_ms)?;
                // A pane is short, so the answer comes first.
                let (header, answer) = capture::split_header(&page);
                Answer::Page(format!("{}\n{header}", findings::coloured(answer)))
            }
            Query::Log { region, store, to } => {
                let query =
                    LogQuery { region: Some(region), from: None, to, limit: ENTRIES.into() };
                Answer::Log(
                    raft::log(&open(store)?, &query)?.entries.iter().map(Entry::from).collect(),
                )
            }
            Query::Keys { ref at, ref filter, store } => {
                let keyspace = capture.target.on_store(store).keyspace(SlotRange::ALL, now_ms)?;
                Answer::Keys(keys(&keyspace, at, filter)?)
            }
            Query::Slots => {
                let keyspace = capture.target.keyspace(SlotRange::ALL, now_ms)?;
                Answer::Slots(keyspace.read(storage::keys_by_slot)?, keyspace.header.problems())
            }
            Query::Load { ref stores } => {
                Answer::Load(Load::ask(&capture.target, stores.iter().copied())?)
            }
            Query::Files { store } => Answer::Files(storage::storage(&open(store)?)?.files),
        })
    }
}

fn keys(keyspace: &Keyspace, at: &KeysAt, filter: &str) -> Result<KeyPage, CliError> {
    let (from, direction) = match at.clone() {
        KeysAt::Start => (None, Direction::Forward),
        KeysAt::From(key) => (Some(key), Direction::Forward),
        KeysAt::Before(key) => (Some(key), Direction::Reverse),
    };
    let mut query = KeySearch::first(KEYS);
    query.from = from;
    query.direction = direction;
    let (mut score, mut left) = (fuzzy(filter), 0..SEARCHED);
    let mut observer = |user: &UserKey| match left.next() {
        Some(_) => score(&String::from_utf8_lossy(&user.key)).map_or(Step::Skip, |_| Step::Take),
        None => Step::Stop,
    };
    let mut list = keyspace.read(|parts| key_list::search_parts(parts, &query, &mut observer))?;
    list.problems.extend(keyspace.header.problems());
    if direction == Direction::Forward {
        return Ok(KeyPage { first: query.from, list });
    }
    // The page begins just behind the key at which the walk backwards has ended.
    list.keys.reverse();
    let first = std::mem::replace(&mut list.next, query.from);
    let first = first.map(|user| UserKey { key: [&user.key[..], &[0]].concat().into(), ..user });
    Ok(KeyPage { first, list })
}

impl From<&LogEntry> for Entry {
    fn from(logged: &LogEntry) -> Entry {
        let commands = entry::commands(logged);
        let summary = match (logged.problems.first(), commands) {
            (Some(problem), _) => format!("⚠ {problem}"),
            (None, [first, _, ..]) => {
                let is_evaluated =
                    logged.request.as_ref().is_some_and(|it| it.evaluated_at.is_some());
                let mark = if is_evaluated { ", evaluated" } else { "" };
                format!("({} commands{mark}) {}", commands.len(), entry::line(first))
            }
            (None, _) => entry::lines(logged).concat(),
        };
        // Copies, or each key would keep its whole entry in memory.
        let keys = commands
            .iter()
            .flat_map(entry::keys)
            .take(KEYS)
            .map(|user| UserKey { key: user.key.to_vec().into(), ..user });
        Entry {
            index: logged.index,
            term: logged.term,
            state: logged.state,
            summary: cut(&summary, 200),
            is_damaged: !logged.problems.is_empty(),
            keys: keys.collect(),
        }
    }
}
