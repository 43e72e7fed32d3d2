//! One log entry in JSON and in words.

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::{self, UserKey};
use neokv_encoding::proto::{AdminCommand, WriteCommand, admin_command, write_command};
use neokv_encoding::raft::{Membership, Payload};
use neokv_encoding::region::Epoch;
use neokv_encoding::{explain, hlc};
use neokv_inspect::entry::LogEntry;
use neokv_inspect::{Source, raft};
use neokv_redis::command::declare::keys::FindKeys;
use neokv_redis::command::server::check_flush;
use neokv_redis::command::spanning::Step;
use neokv_redis::command::{declare, table};
use neokv_redis::namespace::{DATABASES, in_database, parse_database};
use serde::Serialize;

use crate::command::explain::Reading;
use crate::error::CliError;
use crate::output::Answer;
use crate::output::command_line::typed;
use crate::output::json::{EpochView, Number, Timestamp, UserBytes};
use crate::output::table::Page;

/// Keys of a purge that its line names.
const NAMED_KEYS: usize = 4;

/// One entry, byte by byte.
#[derive(Debug, Serialize)]
pub struct OneEntry {
    region: Number,
    index: Number,
    /// What it does, a line per command.
    lines: Vec<String>,
    bytes: UserBytes,
    reading: Reading,
}

/// Reads one entry.
///
/// # Errors
/// The log does not have it.
pub fn one(region: Option<u64>, index: u64, source: &Source) -> Result<OneEntry, CliError> {
    let log = raft::log(
        source,
        &raft::LogQuery { region, from: Some(index), to: Some(index), limit: 1 },
    )?;
    let key = key::raft_log(log.state.region, index);
    let bytes = source.get(Family::RaftLog, &key)?.ok_or_else(|| missing(&log.state, index))?;
    Ok(OneEntry {
        region: Number(log.state.region),
        index: Number(index),
        lines: log.entries.iter().flat_map(lines).collect(),
        reading: explain::value(Family::RaftLog, &key, &bytes).into(),
        bytes: UserBytes(bytes),
    })
}

/// An index that is outside a log.
pub(crate) fn missing(state: &raft::GroupState, index: u64) -> CliError {
    let has = state
        .first
        .zip(state.last)
        .map(|(first, last)| format!("the log holds entries {first} to {last}"));
    CliError::Missing {
        what: format!("the log of Region {} has no entry {index}", state.region),
        why: has.unwrap_or_else(|| "the log is empty".into()),
        hint: "list entries with neoctl raft log; applied entries are eventually purged",
    }
}

impl Answer for OneEntry {
    const SCHEMA: &'static str = "raft-entry";

    fn page(&self, page: &mut Page) {
        page.heading(&format!("Entry {} of Region {}", self.index, self.region));
        self.lines.iter().for_each(|line| page.hanging("  ", line));
        page.blank();
        page.explained(&self.reading.explained, &self.bytes.0);
    }

    fn raw(&self) -> Option<Vec<u8>> {
        Some(self.bytes.0.to_vec())
    }

    fn problems(&self) -> Vec<String> {
        Reading::problems_of(std::slice::from_ref(&self.reading))
    }
}

/// The words of a client's command; none of a purge or a transaction.
#[must_use]
pub fn words(command: &WriteCommand) -> &[Bytes] {
    match &command.kind {
        Some(write_command::Kind::Client(client)) => &client.args,
        _ => &[],
    }
}

/// The keys that a command names, by the server's own table of commands.
#[must_use]
pub fn keys(command: &WriteCommand) -> Vec<UserKey> {
    let user = |key: &Bytes| UserKey::new(command.namespace, key.clone());
    if let Some(write_command::Kind::Purge(purge)) = &command.kind {
        return purge.keys.iter().map(|expired| user(&expired.key)).collect();
    }
    if let Some(write_command::Kind::Transaction(transaction)) = &command.kind {
        let statements = transaction.statements.iter();
        return statements.flat_map(|it| named_keys(it.namespace, &it.args)).collect();
    }
    match Step::parse(words(command)) {
        Some((_, step)) => step.keys(),
        None => named_keys(command.namespace, words(command)),
    }
}

/// Whether an entry has a client's command, or what the leader may have logged in its place.
pub(crate) fn records(entry: &LogEntry, sent: &WriteCommand) -> bool {
    if !table::find(words(sent)).is_ok_and(|(_, it)| it.is_leader_only(words(sent))) {
        return commands(entry).contains(sent);
    }
    let named = keys(sent);
    let mut internal = commands(entry).iter().filter(|it| table::find(words(it)).is_err());
    internal.any(|it| !words(it).is_empty() && keys(it).iter().all(|key| named.contains(key)))
}

fn named_keys(namespace: u32, words: &[Bytes]) -> Vec<UserKey> {
    let Some(declared) = table::find_logged(words) else { return Vec::new() };
    let keys = declare::keys::keys(declared.keys, words);
    // MOVE and COPY also write to another database.
    let database = declared.database.and_then(|find| parse_database(words.get(find(words)?)?).ok());
    let other = database.map(|it| in_database(namespace, it)).filter(|other| *other != namespace);
    let namespaces = std::iter::once(namespace).chain(other);
    keys.flat_map(|key| namespaces.clone().map(|it| UserKey::new(it, key.clone()))).collect()
}

/// Whether a command may read keys that its words do not name, as SORT does.
pub(crate) fn has_unnamed_keys(command: &WriteCommand) -> bool {
    let has_any = |words: &[Bytes]| {
        table::find(words).is_ok_and(|(_, it)| {
            it.find_keys.is_none() && it.keys.iter().any(|it| it.find == FindKeys::Unknown)
        })
    };
    match &command.kind {
        Some(write_command::Kind::Transaction(it)) => {
            it.statements.iter().any(|it| has_any(&it.args))
        }
        // A step depends on the record of its transaction.
        _ => has_any(words(command)) || Step::parse(words(command)).is_some(),
    }
}

/// The stored namespaces that a command empties.
pub(crate) fn flushed(command: &WriteCommand) -> Vec<u32> {
    let words = words(command);
    let Some((_, flush)) = table::find(words).ok().filter(|(_, it)| it.is_alone()) else {
        return Vec::new();
    };
    match words {
        [_, option, mask] if flush.is(declare::Role::AllDatabases) && option == "DATABASES" => {
            let mask = neokv_resp::parse_integer(mask).unwrap_or(0);
            let chosen = (0..DATABASES).filter(|database| mask >> database & 1 == 1);
            chosen.map(|database| in_database(command.namespace, database)).collect()
        }
        _ if check_flush(words).is_ok() => vec![command.namespace],
        _ => Vec::new(),
    }
}

/// How many positions of its entry a command takes: each has its own version.
fn positions(command: &WriteCommand) -> u64 {
    match &command.kind {
        Some(write_command::Kind::Transaction(it)) => it.statements.len().max(1) as u64,
        _ => 1,
    }
}

/// The Region's clock when the leader evaluated the entry, if it did.
pub(crate) fn evaluated_at(entry: &LogEntry) -> Option<u64> {
    entry.request.as_ref()?.evaluated_at
}

/// A log entry in JSON.
#[derive(Serialize)]
pub(super) struct EntryView<'a> {
    /// Position, as the key says.
    index: Number,
    /// Term of the leader that wrote it.
    term: Option<Number>,
    /// purged, applied, committed or appended.
    state: &'static str,
    /// blank, command, membership, admin; damaged if unknown.
    kind: &'static str,
    /// Shape of the Region that it was proposed for; null for what is proposed for any.
    epoch: Option<EpochView>,
    /// Stamp of the hybrid logical clock.
    hlc: Option<Number>,
    /// Its time.
    time: Option<Timestamp>,
    /// The entry takes effect only if the Region's clock still has this value.
    #[serde(skip_serializing_if = "Option::is_none")]
    evaluated_at: Option<Number>,
    /// Length of the record.
    bytes: usize,
    /// Commands, in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    commands: Vec<CommandView>,
    /// What an entry without commands does.
    #[serde(skip_serializing_if = "Option::is_none")]
    effect: Option<String>,
    /// What is wrong with it.
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    problems: &'a [String],
}

/// One command of an entry.
#[derive(Serialize)]
struct CommandView {
    /// As a person would type it.
    text: String,
    namespace: u32,
    /// Version that a collection made by it gets; null if the entry's stamp is too large for one.
    version: Option<Number>,
    /// Its words; empty for a purge or a transaction.
    args: Vec<UserBytes>,
}

impl<'a> From<&'a LogEntry> for EntryView<'a> {
    fn from(entry: &'a LogEntry) -> EntryView<'a> {
        let stamp = entry.request.as_ref().map(|request| request.hlc);
        let version = |place| stamp.and_then(|stamp| stamp.checked_add(place)).map(Number);
        let commands = commands(entry).iter().scan(0_u64, |next, command| {
            let place = *next;
            *next += positions(command);
            Some((place, command))
        });
        let views = commands.map(|(place, command)| command_view(command, version(place)));
        EntryView {
            index: Number(entry.index),
            term: entry.term.map(Number),
            state: entry.state.name(),
            kind: kind(entry),
            epoch: epoch(entry).map(EpochView::from),
            hlc: stamp.map(Number),
            time: time(entry),
            evaluated_at: evaluated_at(entry).map(Number),
            bytes: entry.bytes,
            commands: views.collect(),
            effect: effect(entry),
            problems: &entry.problems,
        }
    }
}

/// blank, command, membership, admin; damaged if unknown.
#[must_use]
pub fn kind(entry: &LogEntry) -> &'static str {
    entry.payload.as_ref().map_or("damaged", Payload::name)
}

/// Shape of the Region that an entry was proposed for.
pub(crate) fn epoch(entry: &LogEntry) -> Option<Epoch> {
    match entry.payload.as_ref()? {
        Payload::Command { epoch, .. } | Payload::Admin { epoch, .. } => Some(*epoch),
        Payload::Blank | Payload::Membership(_) => None,
    }
}

/// Time of an entry's stamp.
#[must_use]
pub fn time(entry: &LogEntry) -> Option<Timestamp> {
    let of_meta = entry.meta_request.as_ref().map(|request| request.hlc);
    entry
        .request
        .as_ref()
        .map(|request| request.hlc)
        .or(of_meta)
        .map(|stamp| Timestamp(hlc::ms(stamp)))
}

/// What the entry does, a line per command.
#[must_use]
pub fn lines(entry: &LogEntry) -> Vec<String> {
    let mark = if evaluated_at(entry).is_some() { "(evaluated) " } else { "" };
    let lines: Vec<String> =
        commands(entry).iter().map(|it| format!("{mark}{}", line(it))).collect();
    if lines.is_empty() { vec![effect(entry).unwrap_or_default()] } else { lines }
}

/// The commands of an entry, in order.
#[must_use]
pub fn commands(entry: &LogEntry) -> &[WriteCommand] {
    entry.request.as_ref().map_or(&[], |request| &request.commands)
}

/// What an entry without commands does.
fn effect(entry: &LogEntry) -> Option<String> {
    match entry.payload.as_ref()? {
        Payload::Blank => Some("(a new leader's first entry)".into()),
        Payload::Membership(membership) => Some(membership_line(membership)),
        Payload::Admin { command, .. } => Some(admin_line(command)),
        Payload::Command { .. } if let Some(request) = &entry.meta_request => {
            let changes = request.writes.iter().flat_map(|write| &write.changes);
            let changes = changes.map(|it| {
                format!(
                    "{} {}",
                    it.record.as_ref().map_or("remove", |_| "put"),
                    it.name.escape_debug()
                )
            });
            Some(changes.collect::<Vec<_>>().join(", "))
        }
        Payload::Command { .. } => {
            let has_none = entry.request.as_ref().is_some_and(|one| one.commands.is_empty());
            has_none.then(|| "no commands".into())
        }
    }
}

/// A command as a person would type it.
#[must_use]
pub fn line(command: &WriteCommand) -> String {
    let text = match &command.kind {
        Some(write_command::Kind::Client(client)) => client_line(&client.args),
        Some(write_command::Kind::Transaction(transaction)) => {
            let statements = transaction.statements.iter();
            let lines =
                statements.map(|it| in_namespace(it.namespace, client_line(&it.args)) + "; ");
            // Each statement has its own namespace.
            return format!("MULTI; {}EXEC", lines.collect::<String>());
        }
        Some(write_command::Kind::Purge(purge)) => {
            let keys: Vec<Bytes> =
                purge.keys.iter().take(NAMED_KEYS).map(|key| key.key.clone()).collect();
            let more = match purge.keys.len() - keys.len() {
                0 => String::new(),
                more => format!(" … {more} more"),
            };
            format!("(remove expired) {}{more}", typed(&keys))
        }
        Some(write_command::Kind::Restore(restore)) => {
            let rows = neokv_encoding::backup::rows::iter(&restore.rows).count();
            format!("(restore {rows} rows of {})", restore.family.escape_debug())
        }
        None => "(unknown command from a newer release)".into(),
    };
    in_namespace(command.namespace, text)
}

fn client_line(args: &[Bytes]) -> String {
    let mut words = args.to_vec();
    // The arguments of a step are binary.
    if let Some((id, step)) = Step::parse(args) {
        let keys = step.keys().into_iter().map(|user| user.key);
        words.splice(1.., [id.to_string().into()].into_iter().chain(keys));
    }
    if let Some(name) = words.first_mut() {
        *name = Bytes::from(name.to_ascii_uppercase());
    }
    typed(&words)
}

fn in_namespace(namespace: u32, text: String) -> String {
    match namespace {
        0 => text,
        namespace => format!("(namespace {namespace}) {text}"),
    }
}

fn command_view(command: &WriteCommand, version: Option<Number>) -> CommandView {
    CommandView {
        text: line(command),
        namespace: command.namespace,
        version,
        args: words(command).iter().cloned().map(UserBytes).collect(),
    }
}

/// `voters 1 2 3, learners 4`, or `voters 1 2 3 and 1 2 4` during joint consensus; with the store
/// of each peer.
fn membership_line(membership: &Membership) -> String {
    let peer = |peer: &u64| match membership.nodes.get(peer) {
        Some(store) => format!("{peer}@{store}"),
        None => peer.to_string(),
    };
    let set = |peers: Vec<&u64>| peers.into_iter().map(peer).collect::<Vec<_>>().join(" ");
    let voters: Vec<String> =
        membership.configs.iter().map(|config| set(config.iter().collect())).collect();
    let is_voter = |peer: &u64| membership.configs.iter().any(|config| config.contains(peer));
    let learners = set(membership.nodes.keys().filter(|peer| !is_voter(peer)).collect());
    let line = format!("voters {}", voters.join(" and "));
    if learners.is_empty() { line } else { format!("{line}, learners {learners}") }
}

fn admin_line(command: &AdminCommand) -> String {
    use admin_command::Kind;
    match &command.kind {
        Some(Kind::Split(split)) => {
            format!("split at slot {}, child Region {}", split.slot, split.child)
        }
        Some(Kind::PrepareMerge(merge)) => {
            format!("prepare merge {} into Region {}", merge.merge, merge.target)
        }
        Some(Kind::CommitMerge(merge)) => {
            format!("commit merge {} of Region {}", merge.merge, merge.source)
        }
        Some(Kind::AbortMerge(merge)) => format!("abort merge {}", merge.merge),
        Some(Kind::RollbackMerge(merge)) => format!("roll back merge {}", merge.merge),
        Some(Kind::ForgetTombstones(_)) => "discard tombstones".into(),
        Some(Kind::CheckConsistency(_)) => "check replica consistency".into(),
        Some(Kind::RewindClock(_)) => "rewind the clock".into(),
        None => "unknown command from a newer release".into(),
    }
}
