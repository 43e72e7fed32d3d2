//! `raft replay INDEX`: the commands of one entry, the rows that they wrote, and the values after.

use std::collections::BTreeSet;

use neokv_encoding::hlc;
use neokv_inspect::Source;
use serde::Serialize;

use super::{AsOf, Lineage, Replay, UNKNOWN};
use crate::command::changed_rows;
use crate::command::get::Got;
use crate::command::raft::entry;
use crate::error::CliError;
use crate::output::Answer;
use crate::output::json::{Number, UserBytes};
use crate::output::table::Page;

/// Most keys of an entry that are followed.
const KEYS: usize = 200;

/// What one entry has done.
#[derive(Serialize)]
pub(crate) struct Effects {
    region: Number,
    index: Number,
    state: &'static str,
    commands: Vec<String>,
    /// Namespaces of which it deletes all keys.
    emptied: Vec<u32>,
    keys: Vec<Effect>,
    /// Further keys that it names, and those that the Region no longer had.
    keys_left_out: usize,
    #[serde(skip)]
    problems: Vec<String>,
}

#[derive(Serialize)]
struct Effect {
    key: UserBytes,
    namespace: u32,
    /// If not, rows that were deleted are missing.
    was_known: bool,
    #[serde(flatten)]
    after: AsOf,
}

/// Applies a log up to an entry, and compares the rows of its keys before and after it.
pub(crate) fn of(region: Option<u64>, index: u64, source: &Source) -> Result<Effects, CliError> {
    let lineage = Lineage::of(region, source)?;
    let (earlier, later) = lineage.steps.split_at(lineage.find(index)?);
    let step = later.first().ok_or_else(|| entry::missing(&lineage.state, index))?;
    let asked = &step.entry;
    let named = entry::commands(asked).iter().flat_map(entry::keys);
    let (named, moved): (BTreeSet<_>, BTreeSet<_>) =
        named.partition(|user| step.slots.contains(user.slot));

    let mut replay = Replay::new(&lineage)?;
    earlier.iter().try_for_each(|step| replay.apply(step))?;
    let before = named.iter().take(KEYS).map(|user| replay.dump(user));
    let before = before.collect::<Result<Vec<_>, _>>()?;
    replay.apply(step)?;
    let keys = named.iter().zip(before).map(|(user, before)| {
        let was_known = before.is_some();
        // A key that only this entry makes known has all its rows from it.
        let dumps = replay.dump(user)?.map(|after| {
            (
                before.unwrap_or_else(|| {
                    let mut empty = after.clone();
                    empty.groups.clear();
                    empty
                }),
                after,
            )
        });
        let after = AsOf::new(index, replay.value(user, hlc::ms(replay.clock))?, dumps);
        Ok(Effect { key: UserBytes(user.key.clone()), namespace: user.namespace, was_known, after })
    });
    Ok(Effects {
        region: Number(step.region),
        index: Number(index),
        state: asked.state.name(),
        commands: entry::lines(asked),
        emptied: entry::commands(asked).iter().flat_map(entry::flushed).collect(),
        keys: keys.collect::<Result<_, CliError>>()?,
        keys_left_out: named.len().saturating_sub(KEYS) + moved.len(),
        problems: lineage.problems.clone(),
    })
}

impl Answer for Effects {
    const SCHEMA: &'static str = "raft-replay";
    const ROWS: Option<&'static str> = Some("keys");

    fn page(&self, page: &mut Page) {
        page.heading(&format!("Entry {} of Region {}, {}", self.index, self.region, self.state));
        self.commands.iter().for_each(|line| page.hanging("  ", line));
        for Effect { key, namespace, was_known, after } in &self.keys {
            page.blank();
            page.heading(&match namespace {
                0 => key.to_string(),
                _ => format!("{key} in namespace {namespace}"),
            });
            if let Some(rows) = after.rows.as_ref().filter(|rows| *was_known || !rows.is_empty()) {
                changed_rows::table(rows, after.more, page);
            }
            if after.rows.is_some() && !was_known {
                page.dim("deleted rows are unknown because earlier log entries are unavailable");
            }
            page.hanging("→ ", &after.value.as_ref().map_or_else(|| UNKNOWN.into(), Got::in_words));
        }
        page.blank();
        for namespace in &self.emptied {
            page.text(&format!("This entry deletes all keys in namespace {namespace}."));
        }
        if self.keys_left_out > 0 {
            page.dim(&format!(
                "{} more keys; inspect each with neoctl time KEY --at {}",
                self.keys_left_out, self.index
            ));
        }
        page.dim("Not shown: updates to the applied index and to per-slot key counts.");
        self.problems.iter().for_each(|problem| page.problem(problem));
    }

    fn problems(&self) -> Vec<String> {
        self.problems.clone()
    }
}
