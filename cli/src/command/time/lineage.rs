//! The entries that led to a Region's rows: those of its ancestors up to each split, then its own.
//!
//! ```text
//!   log of Region 4   SET a 1   split, child 8 │ FLUSHALL   (not part of the lineage of 8)
//!   log of Region 8                            │ INCR a
//! ```
//!
//! A merge removes the log of its source, so the keys that it brings have no earlier entries.

use std::collections::BTreeMap;

use neokv_encoding::proto::admin_command::Kind;
use neokv_encoding::raft::Payload;
use neokv_encoding::region::{Descriptor, RegionState};
use neokv_encoding::slot::{SLOTS, SlotRange};
use neokv_inspect::Source;
use neokv_inspect::entry::LogEntry;
use neokv_inspect::raft::{self, Log, LogQuery};

use crate::command::raft::entry;
use crate::error::CliError;

/// The entries of a Region and of its ancestors, as far as this store has them.
pub(super) struct Lineage {
    /// The oldest first.
    pub(super) steps: Vec<Step>,
    /// Votes and positions of the Region itself.
    pub(super) state: raft::GroupState,
    /// Whether the first of these Regions was empty before its first entry here.
    pub(super) is_whole: bool,
    pub(super) problems: Vec<String>,
}

/// An entry, and the Region as the entry found it.
pub(super) struct Step {
    pub(super) region: u64,
    pub(super) entry: LogEntry,
    /// Includes all slots of the Region; more where its log does not show a bound.
    pub(super) slots: SlotRange,
    pub(super) version: u64,
    pub(super) state: RegionState,
    /// Whether entries before it are missing.
    pub(super) follows_gap: bool,
    /// What it did to the Region's slots.
    pub(super) change: Option<Change>,
}

/// A split or a merge that took effect.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Split { child: u64 },
    Merge { source: u64, slots: SlotRange, clock: u64 },
}

impl Lineage {
    /// Reads the log of a Region, and those of its ancestors until one is purged or not here.
    pub(super) fn of(region: Option<u64>, source: &Source) -> Result<Lineage, CliError> {
        let (mut lineage, mut oldest) = Lineage::alone(region, source)?;
        while let Some(child) = oldest {
            let Some((mut parent, next)) = Lineage::of_parent(child, source)? else { break };
            parent.steps.append(&mut lineage.steps);
            let region = parent.state.region;
            lineage
                .problems
                .extend(parent.problems.iter().map(|it| format!("Region {region}: {it}")));
            (lineage.steps, lineage.is_whole, oldest) = (parent.steps, parent.is_whole, next);
        }
        Ok(lineage)
    }

    /// The entries of one Region. Also returns its descriptor if they begin at a split.
    fn alone(
        region: Option<u64>,
        source: &Source,
    ) -> Result<(Lineage, Option<&Descriptor>), CliError> {
        let query = LogQuery { region, from: Some(0), to: None, limit: usize::MAX };
        let log = raft::log(source, &query)?;
        let descriptor = source.region(region)?.descriptor();
        // No entry has term 0. The child of a split begins with rows, and with a later version.
        let is_complete = log.state.purged.is_none_or(|it| it.term == 0 || it.index == 0);
        let epoch = log.entries.iter().find_map(entry::epoch).or(descriptor.map(|it| it.epoch));
        let is_whole = is_complete && epoch.is_some_and(|epoch| epoch.version == 1);
        let (state, problems) = (log.state.clone(), log.all_problems());
        let lineage = Lineage { steps: steps(log, descriptor), state, is_whole, problems };
        Ok((lineage, descriptor.filter(|_| is_complete && !is_whole)))
    }

    /// Like [`Lineage::alone`], for the parent of a Region and up to their split. No record names
    /// the parent, but it has kept the slots on the left, so the nearest Regions are read first.
    fn of_parent<'s>(
        child: &Descriptor,
        source: &'s Source,
    ) -> Result<Option<(Lineage, Option<&'s Descriptor>)>, CliError> {
        let regions = source.regions.iter().filter_map(|region| region.descriptor());
        let mut left: Vec<_> = regions.filter(|it| it.slots.start < child.slots.start).collect();
        left.sort_by_key(|it| it.slots.start);
        for candidate in left.into_iter().rev() {
            let (mut parent, next) = Lineage::alone(Some(candidate.id), source)?;
            let change = Some(Change::Split { child: child.id });
            if let Some(split) = parent.steps.iter().position(|step| step.change == change) {
                parent.steps.truncate(split);
                return Ok(Some((parent, next)));
            }
        }
        Ok(None)
    }

    /// The place among the steps of an entry of the Region itself.
    pub(super) fn find(&self, index: u64) -> Result<usize, CliError> {
        let is_it = |step: &Step| (step.region, step.entry.index) == (self.state.region, index);
        self.steps.iter().position(is_it).ok_or_else(|| entry::missing(&self.state, index))
    }
}

impl Step {
    /// Whether the entry had no effect: the Region was frozen, or the entry needs the version that
    /// it was proposed for. Other commands take effect in the slots that the Region still has.
    pub(super) fn is_refused(&self) -> bool {
        let is_stale = entry::epoch(&self.entry).is_some_and(|it| it.version != self.version);
        let needs_version = || {
            entry::evaluated_at(&self.entry).is_some()
                || entry::commands(&self.entry).iter().any(|it| !entry::flushed(it).is_empty())
        };
        self.state != RegionState::Normal || (is_stale && needs_version())
    }

    /// The Region that it has merged, if that had this slot.
    pub(super) fn brings(&self, slot: u16) -> Option<u64> {
        match self.change? {
            Change::Merge { source, slots, .. } => slots.contains(slot).then_some(source),
            Change::Split { .. } => None,
        }
    }
}

/// Follows a Region's slots, version and state through its log.
fn steps(log: Log, descriptor: Option<&Descriptor>) -> Vec<Step> {
    // A log does not say which splits and merges were refused. But an epoch that one of them has
    // ended is the last of its version.
    let mut last_conf_ver = BTreeMap::new();
    for epoch in log.entries.iter().filter_map(entry::epoch) {
        let last = last_conf_ver.entry(epoch.version).or_insert(0);
        *last = epoch.conf_ver.max(*last);
    }
    let final_version = descriptor.map_or(0, |it| it.epoch.version);
    let mut slots = SlotRange { start: descriptor.map_or(0, |it| it.slots.start), end: SLOTS };
    let (mut version, mut state) = (0, RegionState::Normal);
    let (region, mut last) = (log.state.region, log.state.purged.map(|purged| purged.index));
    let mut steps = Vec::with_capacity(log.entries.len());
    for entry in log.entries {
        version = version.max(entry::epoch(&entry).map_or(0, |epoch| epoch.version));
        let follows_gap = last.replace(entry.index).is_some_and(|it| entry.index.abs_diff(it) > 1);
        let mut step = Step { region, entry, slots, version, state, follows_gap, change: None };
        if let Some(Payload::Admin { epoch, command }) = &step.entry.payload
            && version < final_version
        {
            let is_normal = state == RegionState::Normal;
            let fits = epoch.version == version
                && last_conf_ver.get(&version) == Some(&epoch.conf_ver)
                && is_normal;
            match &command.kind {
                Some(Kind::Split(split)) if fits => {
                    let cut = u16::try_from(split.slot).ok();
                    if let Some(cut) = cut.filter(|cut| *cut > slots.start && *cut < slots.end) {
                        (slots.end, version) = (cut, version + 1);
                        step.change = Some(Change::Split { child: split.child });
                    }
                }
                Some(Kind::CommitMerge(commit)) if fits => {
                    let bound = |slot| u16::try_from(slot).ok();
                    let range = commit.source_slots;
                    let range =
                        range.and_then(|it| SlotRange::new(bound(it.start)?, bound(it.end)?));
                    if let Some(range) = range {
                        (slots.end, version) = (range.end, commit.merge.saturating_add(1));
                        let (source, clock) = (commit.source, commit.source_clock);
                        step.change = Some(Change::Merge { source, slots: range, clock });
                    }
                }
                Some(Kind::PrepareMerge(prepare)) if fits => {
                    (version, state) = (prepare.merge, RegionState::Merging);
                }
                Some(Kind::AbortMerge(abort)) if is_normal => version = version.max(abort.merge),
                Some(Kind::RollbackMerge(_)) if epoch.version == version => {
                    (version, state) = (version + 1, RegionState::Normal);
                }
                _ => {}
            }
        }
        steps.push(step);
    }
    steps
}
