//! The log entries of a command that has run as a transaction across Regions.
//!
//! No entry has the command's words. Its steps are found by its keys, and belong together by the
//! ID of their transaction.

use std::collections::BTreeMap;
use std::time::Instant;

use neokv_encoding::key::UserKey;
use neokv_encoding::spanning::TransactionId;
use neokv_inspect::Source;
use neokv_inspect::entry::LogEntry;
use neokv_inspect::online::Session;
use neokv_redis::command::spanning::Step;
use serde::Serialize;

use super::{LAST_ANSWER, applied_since};
use crate::command::raft::entry;
use crate::command::time;
use crate::error::CliError;
use crate::output::json::Number;

/// One step, and where it is logged.
#[derive(Serialize)]
pub(super) struct Logged {
    pub(super) region: Number,
    pub(super) index: Number,
    /// Its command, such as TXNBEGIN.
    pub(super) name: String,
    pub(super) what: &'static str,
    #[serde(skip)]
    id: TransactionId,
    #[serde(skip)]
    step: Step,
}

/// The logs of a command's keys, as they were before it was sent.
pub(super) struct Logs {
    keys: Vec<UserKey>,
    /// The applied index of each of their Regions that has a replica on the store.
    applied: BTreeMap<u64, u64>,
    spans_regions: bool,
}

/// A step's place in the protocol, and what it does.
fn role(step: &Step) -> (u8, &'static str) {
    match step {
        Step::Begin(_) => (0, "writes the record, and locks the keys of this Region"),
        Step::Lock(_) => (1, "locks keys"),
        Step::Commit(..) => (2, "decides, and writes the keys of this Region"),
        Step::Abort => (3, "asks for the decision"),
        Step::Resolve(..) => (4, "writes and unlocks keys"),
        Step::Release(_) => (4, "unlocks keys"),
        Step::Forget => (5, "deletes the record"),
    }
}

impl Logs {
    pub(super) fn of(source: &Source, keys: Vec<UserKey>) -> Logs {
        let region = |key: &UserKey| time::region_of(source, key.slot).ok().map(|it| it.id);
        let regions = Vec::from_iter(keys.iter().map(region));
        let applied = |region| source.progress.get(region).and_then(|it| it.applied).unwrap_or(0);
        Logs {
            keys,
            applied: regions.iter().flatten().map(|it| (*it, applied(it))).collect(),
            spans_regions: regions.iter().any(|it| Some(it) != regions.first()),
        }
    }

    /// The command's transaction with its steps in order, if it has had one.
    pub(super) fn transaction(
        &self,
        session: &Session,
        now_ms: u64,
    ) -> Result<Option<(TransactionId, Vec<Logged>)>, CliError> {
        let began = Instant::now();
        loop {
            let mut steps = self.steps(&Source::online(session, now_ms)?)?;
            let Some(id) = self.own_id(&steps) else { return Ok(None) };
            steps.retain(|it| it.id == id);
            // The last steps follow the reply. Forget is missing if another store has the home.
            let has_home = steps.iter().any(|it| matches!(it.step, Step::Commit(..)));
            let patience = if has_home { 10 * LAST_ANSWER } else { LAST_ANSWER };
            if steps.iter().any(|it| it.step == Step::Forget) || began.elapsed() > patience {
                steps.sort_by_key(|it| role(&it.step).0);
                return Ok(Some((id, steps)));
            }
            std::thread::sleep(LAST_ANSWER / 50);
        }
    }

    /// The last transaction that has committed all the keys, or else the last with any of them.
    fn own_id(&self, steps: &[Logged]) -> Option<TransactionId> {
        let has_all = |it: &&Logged| {
            let named = it.step.keys();
            matches!(it.step, Step::Commit(..)) && self.keys.iter().all(|key| named.contains(key))
        };
        let has_any = |it: &&Logged| {
            self.spans_regions && it.step.keys().iter().any(|key| self.keys.contains(key))
        };
        steps.iter().rfind(has_all).or_else(|| steps.iter().rfind(has_any)).map(|it| it.id)
    }

    /// How many commands that are no steps of this transaction have named its keys since.
    pub(super) fn concurrent(&self, source: &Source, id: TransactionId) -> Result<usize, CliError> {
        let entries = self.entries(source)?;
        let commands = entries.iter().flat_map(|(_, it)| entry::commands(it));
        let keys = commands.map(|command| match Step::parse(entry::words(command)) {
            Some((other, _)) if other == id => Vec::new(),
            Some((_, step)) => step.keys(),
            None => entry::keys(command),
        });
        Ok(keys.filter(|keys| keys.iter().any(|key| self.keys.contains(key))).count())
    }

    /// The steps of all transactions that the store has applied since.
    fn steps(&self, source: &Source) -> Result<Vec<Logged>, CliError> {
        let mut steps = Vec::new();
        for (region, it) in self.entries(source)? {
            steps.extend(entry::commands(&it).iter().map(entry::words).filter_map(|words| {
                let (id, step) = Step::parse(words)?;
                let name = String::from_utf8_lossy(words.first()?).to_uppercase();
                let what = role(&step).1;
                Some(Logged { region, index: Number(it.index), name, what, id, step })
            }));
        }
        Ok(steps)
    }

    /// The entries that the store has applied since, each with its Region.
    fn entries(&self, source: &Source) -> Result<Vec<(Number, LogEntry)>, CliError> {
        let mut entries = Vec::new();
        for (&region, before) in &self.applied {
            let log = applied_since(source, region, *before)?;
            entries.extend(log.into_iter().map(|it| (Number(region), it)));
        }
        Ok(entries)
    }
}
