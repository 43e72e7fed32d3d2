//! `time KEY`: the value of a key along the logs of its Region and of those that this was split
//! from.
//!
//! A store keeps no old values. So the log is applied again, by the server's own code, to an empty
//! store among the temporary files. Where the beginning of the log is purged, that store lacks what
//! was there before, and a value is shown only if it cannot depend on that:
//!
//! ```text
//!   log      … purged │ INCR n    SET n 5    INCR n    SMOVE s n x    INCR n
//!   value of n        │ unknown   "5"        "6"       unknown        as it is stored now
//! ```

pub(super) mod effects;
mod lineage;
mod replay;

use neokv_encoding::hlc;
use neokv_encoding::key::UserKey;
use neokv_encoding::proto::WriteCommand;
use neokv_encoding::proto::write_command::Kind;
use neokv_encoding::region::Descriptor;
use neokv_inspect::entry::EntryState;
use neokv_inspect::key_dump::KeyRows;
use neokv_inspect::{Source, key_diff};
use serde::Serialize;

use self::lineage::{Lineage, Step};
use self::replay::Replay;
use super::changed_rows::{self, ChangedRow};
use super::get::{Budget, Got, MAX_SHOWN, get};
use super::raft::entry;
use super::{limit, or_dash};
use crate::args;
use crate::error::CliError;
use crate::output::Answer;
use crate::output::json::{Number, Timestamp, UserBytes};
use crate::output::table::{Overflow, Page, Row, Table};

/// Elements of a value that are read.
const ELEMENTS: usize = 100;

/// Bytes of each listed command and value that are printed without `--full`.
const MAX_LISTED: usize = 4 << 10;

/// What a page says of a value that cannot be told.
const UNKNOWN: &str = "unknown: depends on purged or unreadable log entries";

/// The history of a key.
#[derive(Debug, Serialize)]
pub struct History {
    key: UserBytes,
    region: Number,
    /// Entries that name the key, the oldest first.
    entries: Vec<Written>,
    /// Whether the limit has left older ones out.
    more: bool,
    /// The Region that had the key before the last merge. Its entries are not listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    merged_from: Option<Number>,
    /// What `--at` has asked for.
    at: Option<AsOf>,
    #[serde(skip)]
    problems: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Written {
    /// Whose log has the entry.
    region: Number,
    index: Number,
    term: Option<Number>,
    state: &'static str,
    time: Option<Timestamp>,
    commands: Vec<String>,
    /// After the entry; null if it is unknown.
    value: Option<Got>,
    /// Whether a command or the value was cut short. Only the table format truncates.
    #[serde(skip)]
    truncated: bool,
}

#[derive(Debug, Serialize)]
struct AsOf {
    index: Number,
    /// Null if it is unknown.
    value: Option<Got>,
    /// What the entry has done to the rows of the key; null if that is unknown.
    rows: Option<Vec<ChangedRow>>,
    /// Whether the key has more rows than were compared.
    more: bool,
    /// Whether the value or a row was cut short. Only the table format truncates.
    #[serde(skip)]
    truncated: bool,
}

/// Follows a key through the log.
///
/// # Errors
/// No Region here has the key, the log lacks the entry, or it cannot be applied.
pub fn time(args: &args::Time, user: UserKey, source: &Source) -> Result<History, CliError> {
    follow(args, user, true, source)
}

/// As [`time`], but large commands and values are truncated unless `full` is set.
pub(super) fn follow(
    args: &args::Time,
    user: UserKey,
    full: bool,
    source: &Source,
) -> Result<History, CliError> {
    let region = region_of(source, user.slot)?.id;
    let lineage = Lineage::of(Some(region), source)?;
    // From here on entries are counted by their place in the lineage.
    let (steps, asked) = (&lineage.steps, args.at.map(|at| lineage.find(at)).transpose()?);
    let merge = steps.iter().rposition(|step| step.brings(user.slot).is_some());
    let (owned_from, writers) = writers(steps, &user, merge);
    // From its last applied write to the next one the key is as it is stored. A merge that brings
    // the key counts as a write.
    let applied = steps.iter().rposition(|step| step.entry.state >= EntryState::Applied);
    let writes_up_to = |at| writers.partition_point(|writer| *writer <= at);
    let is_as_stored = |at| {
        lineage.problems.is_empty()
            && writes_up_to(at) == applied.map_or(0, writes_up_to)
            && merge.is_none_or(|merge| merge <= at)
    };
    let stored = get(user.clone(), ELEMENTS, source)?;
    let end = asked.or(writers.last().copied());
    let skipped = end.map_or(0, writes_up_to).saturating_sub(limit(args.limit));

    let mut history = History {
        key: UserBytes(user.key.clone()),
        region: Number(region),
        entries: Vec::new(),
        more: skipped > 0,
        merged_from: merge.and_then(|at| steps.get(at)?.brings(user.slot)).map(Number),
        at: None,
        problems: lineage.problems.clone(),
    };
    let mut replay = Replay::new(&lineage)?;
    for (at, step) in steps.iter().enumerate().take_while(|(at, _)| Some(*at) <= end) {
        let (is_asked, index) = (asked == Some(at), step.entry.index);
        let before = if is_asked { replay.dump(&user)? } else { None };
        replay.apply(step)?;
        let is_listed = writers.binary_search(&at).is_ok_and(|place| place >= skipped);
        if !is_listed && !is_asked {
            continue;
        }
        let is_owned = at >= owned_from && step.slots.contains(user.slot);
        let mut value = replay.value(&user, hlc::ms(replay.clock))?.filter(|_| is_owned);
        if is_as_stored(at) {
            if replay.value(&user, source.read_at_ms)?.is_some_and(|replayed| replayed != stored) {
                history.problems.push(format!(
                    "replaying the log up to entry {index} does not produce the stored value"
                ));
            }
            // One that has expired since is no longer read.
            value = value.or_else(|| Some(stored.clone()).filter(|it| !it.has_expired()));
        }
        if is_asked {
            let dumps = before.zip(replay.dump(&user)?).filter(|_| is_owned);
            let at = AsOf::new(index, value.clone(), dumps);
            history.at = Some(if full { at } else { at.truncated() });
        }
        if is_listed {
            let commands = entry::commands(&step.entry).iter().filter(|it| names(it, &user));
            history.entries.push(Written::new(step, commands, value, full));
        }
    }
    Ok(history)
}

/// Whether a command names a key, or empties its namespace.
pub(super) fn names(command: &WriteCommand, user: &UserKey) -> bool {
    entry::flushed(command).contains(&user.namespace) || entry::keys(command).contains(user)
}

/// The first step at which the key is known to have been in the lineage, and the steps that write
/// to it. Before the `merge` that brought it, only an entry that names it shows that it was here.
fn writers(steps: &[Step], user: &UserKey, merge: Option<usize>) -> (usize, Vec<usize>) {
    let has_key =
        |step: &Step| entry::commands(&step.entry).iter().any(|it| entry::keys(it).contains(user));
    let from = merge.map_or(0, |merge| steps.iter().take(merge).position(has_key).unwrap_or(merge));
    let writes = |step: &Step| {
        step.slots.contains(user.slot)
            && !step.is_refused()
            && entry::commands(&step.entry).iter().any(|command| names(command, user))
    };
    let places = steps.iter().enumerate().skip(from).filter(|(_, step)| writes(step));
    (from, places.map(|(at, _)| at).collect())
}

impl AsOf {
    fn new(index: u64, value: Option<Got>, dumps: Option<(KeyRows, KeyRows)>) -> AsOf {
        let mut groups =
            dumps.iter().flat_map(|(before, after)| before.groups.iter().chain(&after.groups));
        let more = groups.any(|group| group.more);
        let rows = dumps.map(|(before, after)| {
            key_diff::changes(&before, &after).into_iter().map(ChangedRow::from).collect()
        });
        AsOf { index: Number(index), value, rows, more, truncated: false }
    }

    /// The same with its value and its rows each cut to about [`MAX_SHOWN`] bytes.
    fn truncated(mut self) -> AsOf {
        let mut budget = Budget::new(MAX_SHOWN);
        for value in self.rows.iter_mut().flatten().filter_map(|row| row.value.as_mut()) {
            budget.truncate(&mut value.0);
        }
        self.value = self.value.map(|value| value.truncated(MAX_SHOWN));
        self.truncated = budget.truncated > 0 || self.value.as_ref().is_some_and(Got::is_truncated);
        self
    }
}

impl Written {
    fn new<'a>(
        Step { region, entry, .. }: &Step,
        commands: impl Iterator<Item = &'a WriteCommand>,
        value: Option<Got>,
        full: bool,
    ) -> Written {
        let bytes = if full { usize::MAX } else { MAX_LISTED };
        let mut budget = Budget::new(bytes);
        let commands = commands.map(|command| truncated_line(command, &mut budget)).collect();
        let value = value.map(|value| value.truncated(bytes));
        let (index, term, state) =
            (Number(entry.index), entry.term.map(Number), entry.state.name());
        Written {
            region: Number(*region),
            index,
            term,
            state,
            time: entry::time(entry),
            commands,
            truncated: budget.truncated > 0 || value.as_ref().is_some_and(Got::is_truncated),
            value,
        }
    }
}

/// A command as one line, with its arguments cut to the budget.
fn truncated_line(command: &WriteCommand, budget: &mut Budget) -> String {
    let (mut command, before) = (command.clone(), budget.truncated);
    match &mut command.kind {
        Some(Kind::Client(client)) => client.args.iter_mut().for_each(|word| budget.truncate(word)),
        Some(Kind::Transaction(transaction)) => {
            let words = transaction.statements.iter_mut().flat_map(|it| &mut it.args);
            words.for_each(|word| budget.truncate(word));
        }
        Some(Kind::Purge(_) | Kind::Restore(_)) | None => {}
    }
    match budget.truncated - before {
        0 => entry::line(&command),
        bytes => format!("{} … ({bytes} bytes not shown)", entry::line(&command)),
    }
}

/// The Region of this store that has a slot.
pub(super) fn region_of(source: &Source, slot: u16) -> Result<&Descriptor, CliError> {
    source.region_of(slot).and_then(|region| region.descriptor()).ok_or_else(|| CliError::Missing {
        what: format!("no Region on this store covers slot {slot}"),
        why: "the slot belongs to a Region on another store".into(),
        hint: "use --meta without --dir or --store to query the Region's leader",
    })
}

impl History {
    fn heading(&self, region: Number, page: &mut Page) {
        let heading = format!("Log entries in Region {region} that write to {}", self.key);
        page.heading(&match region.0 == self.region.0 {
            true => heading,
            false => format!("{heading}, before Region {} was split off", self.region),
        });
    }
}

/// Entries of one log, each with the value after it.
fn table(entries: &[Written]) -> Table {
    let rows = entries.iter().flat_map(|it| {
        let head = [
            it.index.to_string(),
            or_dash(it.term),
            it.state.into(),
            or_dash(it.time.map(Timestamp::of_day)),
        ];
        let value =
            format!("→ {}", it.value.as_ref().map_or_else(|| UNKNOWN.into(), Got::in_words));
        [(head, it.commands.join("; ")), (Default::default(), value)]
            .map(|(head, last)| Row::new([&head[..], &[last]].concat()))
    });
    let titles = vec![">index", ">term", "state", "time (UTC)", "command → resulting value"];
    Table { titles, rows: rows.collect(), overflow: Overflow::Cut }
}

impl Answer for History {
    const SCHEMA: &'static str = "time";
    const ROWS: Option<&'static str> = Some("entries");

    fn page(&self, page: &mut Page) {
        if let Some(AsOf { index, value, rows, more, .. }) = &self.at {
            page.heading(&format!("{} as of entry {index}", self.key));
            match value {
                Some(value) => value.page(page),
                None => page.text(UNKNOWN),
            }
            page.blank();
            if let Some(rows) = rows {
                page.heading(&format!("Rows changed by entry {index}"));
                changed_rows::table(rows, *more, page);
                page.blank();
            }
        }
        let mut logs =
            self.entries.chunk_by(|one, other| one.region.0 == other.region.0).peekable();
        if logs.peek().is_none() {
            self.heading(self.region, page);
            page.text("None found. Older entries may have been purged from the log.");
        }
        while let Some(entries @ [.., last]) = logs.next() {
            self.heading(last.region, page);
            page.table(&table(entries));
            match logs.peek() {
                Some(_) => page.blank(),
                None => page.dim(&format!(
                    "to inspect the last entry: neoctl raft entry {} --region {}",
                    last.index, last.region
                )),
            }
        }
        if let Some(source) = self.merged_from {
            page.dim(&format!(
                "writes in Region {source} are not listed: its log was removed when it was merged"
            ));
        }
        if self.more {
            page.dim("older entries exist; raise --limit, or use --limit 0 to show all");
        }
        self.problems.iter().for_each(|problem| page.problem(problem));
    }

    fn raw(&self) -> Option<Vec<u8>> {
        Some(self.at.as_ref()?.value.as_ref().and_then(Got::raw).unwrap_or_default())
    }

    fn notes(&self) -> Vec<String> {
        let is_truncated = self.entries.iter().any(|entry| entry.truncated)
            || self.at.as_ref().is_some_and(|at| at.truncated);
        let note = "long commands and values are truncated; use --full to show all";
        if is_truncated { vec![note.into()] } else { Vec::new() }
    }

    fn is_negative(&self) -> bool {
        self.at
            .as_ref()
            .map_or(self.entries.is_empty(), |at| at.value.as_ref().is_none_or(Got::is_negative))
    }

    fn problems(&self) -> Vec<String> {
        self.problems.clone()
    }
}
