//! The end of a Region's log on each replica, with one line per entry. The JSON of `raft log` has
//! every argument of every command, which is megabytes on a busy Region.

use neokv_encoding::explain::columns::cut;
use neokv_inspect::entry::LogEntry;
use neokv_inspect::raft::{self, LogQuery};
use serde::Serialize;

use crate::command::raft::entry;
use crate::concurrent::each;
use crate::error::CliError;
use crate::output::json::Number;
use crate::survey::{SourceKind, Survey};
use crate::target::{About, Target};

/// Entries per replica.
const ENTRIES: u16 = 30;

/// Maximum width of an entry's summary.
const SUMMARY_COLUMNS: usize = 200;

/// The answer, in the two fields of `neoctl`'s envelope that the pages read.
#[derive(Serialize)]
pub(super) struct Logs {
    answer: Replicas,
    problems: Vec<String>,
}

#[derive(Serialize)]
struct Replicas {
    region: Number,
    replicas: Vec<Replica>,
}

#[derive(Serialize)]
struct Replica {
    store: Number,
    entries: Vec<Entry>,
}

#[derive(Serialize)]
struct Entry {
    index: Number,
    /// Null if the entry is corrupt.
    term: Option<Number>,
    state: &'static str,
    commands: usize,
    summary: String,
}

/// Asks the replicas that answered the survey, all at once so that their logs are comparable.
pub(super) fn ask(
    target: &Target,
    survey: &Survey,
    region: u64,
    to: Option<u64>,
) -> Result<Logs, CliError> {
    let query = LogQuery { region: Some(region), from: None, to, limit: ENTRIES.into() };
    let read = &|store| {
        let target = target.on_store((survey.kind == SourceKind::Cluster).then_some(store));
        let entries = match target.session(About::Store)? {
            Some(session) => raft::tail(&session, region, to, ENTRIES.into())?,
            None => raft::log(&target.open(About::Store, survey.at_ms)?.0, &query)?.entries,
        };
        let entries = entries.iter().map(summarize).collect();
        Ok::<_, CliError>(Replica { store: Number(store), entries })
    };
    let stores = survey.region(region)?.replicas.keys();
    let (mut replicas, mut problems) = (Vec::new(), Vec::new());
    for (store, answer) in each(stores, |&store| (store, read(store))) {
        match answer {
            Ok(replica) => replicas.push(replica),
            Err(error) => problems.push(format!("store {store}: {}", error.in_one_line())),
        }
    }
    Ok(Logs { answer: Replicas { region: Number(region), replicas }, problems })
}

fn summarize(logged: &LogEntry) -> Entry {
    let commands = entry::commands(logged);
    let summary = match (logged.problems.first(), commands) {
        (Some(problem), _) => format!("⚠ {problem}"),
        (None, [first, _, ..]) => entry::line(first),
        (None, _) => entry::lines(logged).concat(),
    };
    Entry {
        index: Number(logged.index),
        term: logged.term.map(Number),
        state: logged.state.name(),
        commands: commands.len(),
        summary: cut(&summary, SUMMARY_COLUMNS),
    }
}
