//! The log entries of a command that has run as a transaction across Regions.
//!
//! No entry has the command's words. Its steps are found by its keys, and belong together by the
//! ID of their transaction.

use std::collections::BTreeMap;
use std::time::Instant;

use neokv_encoding::key::UserKey;
use neokv_encoding::proto::WriteCommand;
use neokv_encoding::spanning::TransactionId;
use neokv_inspect::Source;
use neokv_inspect::online::Session;
use neokv_redis::command::spanning::Step;
use serde::Serialize;

use super::{LAST_ANSWER, applied};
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

/// The commands that have named a command's keys, or flushed them, while it was traced.
pub(super) struct Concurrent {
    pub(super) commands: usize,
    /// False if there may have been more, in entries that could not be read.
    pub(super) is_exact: bool,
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

    /// The commands on its keys since, without the steps of its `own` transaction.
    pub(super) fn concurrent(
        &self,
        source: &Source,
        own: Option<TransactionId>,
    ) -> Result<Concurrent, CliError> {
        let is_other = |command: &&WriteCommand| {
            Step::parse(entry::words(command)).is_none_or(|(id, _)| Some(id) != own)
        };
        let is_relevant =
            |command: &&WriteCommand| self.keys.iter().any(|key| time::names(command, key));
        // After a split or a merge, the writes of a key may be in another log.
        let is_exact = Logs::of(source, self.keys.clone()).applied.keys().eq(self.applied.keys());
        let mut concurrent = Concurrent { commands: 0, is_exact };
        for (&region, &before) in &self.applied {
            let log = applied::since(source, region, before)?;
            let commands = log.entries.iter().flat_map(entry::commands);
            concurrent.commands += commands.filter(is_other).filter(is_relevant).count();
            concurrent.is_exact &= log.is_whole;
        }
        Ok(concurrent)
    }

    /// The steps of all transactions that the store has applied since.
    fn steps(&self, source: &Source) -> Result<Vec<Logged>, CliError> {
        let mut steps = Vec::new();
        for (&region, &before) in &self.applied {
            for it in applied::since(source, region, before)?.entries {
                steps.extend(entry::commands(&it).iter().map(entry::words).filter_map(|words| {
                    let (id, step) = Step::parse(words)?;
                    let name = String::from_utf8_lossy(words.first()?).to_uppercase();
                    let what = role(&step).1;
                    let region = Number(region);
                    Some(Logged { region, index: Number(it.index), name, what, id, step })
                }));
            }
        }
        Ok(steps)
    }
}
