//! What a restore cannot vouch for: a catalog that nobody watched, and times by a wrong clock.

use std::time::Duration;

use neokv_encoding::backup::proto::{JournalSchema, JournalSegment, Manifest};
use neokv_encoding::hlc;
use neokv_encoding::journal::Position;

use super::choice::utc;
use crate::archive::{Archive, Base};
use crate::now_ms;

/// How long the catalog may go unread. An archiver reads it every second, between other work.
const MAX_UNWATCHED_MS: u64 = 3000;

/// Clocks that differ by more than this are reported. It is the default `--max-clock-offset`.
const MAX_OFFSET_MS: u64 = 5000;

/// What the heads of the segments say about the end of a restore.
pub(super) struct Evidence {
    end: u64,
    /// The timestamp of the catalog that is restored.
    schema_at: u64,
    /// Up to this timestamp, that catalog is known to have been current.
    watched_until: u64,
    /// The timestamp of the last catalog before the end that was lost with its segment.
    lost_at: u64,
    /// Whether the first catalog after the end differs, if one was archived.
    is_next_different: Option<bool>,
    /// The source's and the archiver's time at the last segment.
    clocks_ms: Option<(u64, u64)>,
}

impl Evidence {
    /// For a restore from a base up to a timestamp.
    pub(super) fn new(base: &Base, end: u64) -> Evidence {
        let at = base.end.timestamp;
        Evidence {
            end,
            schema_at: at,
            watched_until: at,
            lost_at: 0,
            is_next_different: None,
            clocks_ms: None,
        }
    }

    /// Takes the head of the next segment, and gives the manifest any newer catalog before the end.
    pub(super) fn add(&mut self, head: &JournalSegment, manifest: &mut Manifest) {
        self.clocks_ms = (head.source_ms != 0).then_some((head.source_ms, head.archiver_ms));
        let (known, end) = (self.schema_at, self.end);
        let newer = head.schemas.iter().rfind(|it| known < it.timestamp && it.timestamp <= end);
        if let Some(JournalSchema { timestamp, catalog, cluster, namespaces }) = newer.cloned() {
            (self.schema_at, self.watched_until) = (timestamp, timestamp);
            manifest.catalog = catalog;
            (manifest.cluster, manifest.namespaces) = (cluster, namespaces);
        }
        self.look_ahead(head, manifest);
    }

    /// Whether the head of a segment after the end could tell if the catalog was current.
    pub(super) fn is_open(&self) -> bool {
        self.is_next_different.is_none() && self.watched_until < self.end
    }

    /// Takes what a head says about the time after the restored catalog.
    pub(super) fn look_ahead(&mut self, head: &JournalSegment, manifest: &Manifest) {
        if let Some(next) = head.schemas.iter().find(|schema| schema.timestamp > self.end) {
            // The audit trail also shows a change that was undone in between.
            let both = next.catalog.as_ref().zip(manifest.catalog.as_ref());
            let is_same = both.is_some_and(|(a, b)| a.has_same_entries(b) && a.trail == b.trail);
            self.is_next_different.get_or_insert(!is_same);
        }
        // A later watch is of a catalog that follows the end, or that was lost with its segment.
        for watch in &head.watches {
            if watch.since <= self.schema_at {
                self.watched_until = self.watched_until.max(watch.until);
            } else if watch.since <= self.end {
                self.lost_at = self.lost_at.max(watch.since);
            }
        }
    }

    /// What the operator must be told.
    pub(super) fn warnings(&self, archive: &Archive, base: &Base) -> Vec<String> {
        let clock = self.of_clock().or_else(|| of_future(archive, base));
        self.of_catalog().into_iter().chain(clock).collect()
    }

    fn of_catalog(&self) -> Option<String> {
        let unwatched_ms = hlc::ms(self.end).saturating_sub(hlc::ms(self.watched_until));
        let is_unwatched = unwatched_ms > MAX_UNWATCHED_MS || self.lost_at > self.schema_at;
        (self.is_next_different.unwrap_or(is_unwatched) && unwatched_ms > 0).then(|| {
            format!(
                "the users, function libraries, settings and namespaces may be out of date: they \
                 are as of {}, and a change after that is not restored",
                utc(hlc::ms(self.watched_until))
            )
        })
    }

    fn of_clock(&self) -> Option<String> {
        let (source_ms, archiver_ms) = self.clocks_ms?;
        let offset_ms = Some(source_ms.abs_diff(archiver_ms)).filter(|ms| *ms > MAX_OFFSET_MS)?;
        let (side, effect) = match source_ms > archiver_ms {
            true => ("ahead of", "lack earlier writes"),
            false => ("behind", "include later writes"),
        };
        Some(format!(
            "the source's clock was {} {side} the archiver's then, so a restore to a time may \
             {effect}; an ID is exact",
            seconds(offset_ms)
        ))
    }
}

/// Reports a journal that reaches beyond its successor or the present. That shows a wrong clock
/// even if the archiver shared it, but not since when it was wrong.
fn of_future(archive: &Archive, base: &Base) -> Option<String> {
    let true_end_ms = archive.superseded_at(base).map_or_else(now_ms, |next| next.ms());
    let ahead_ms = archive.reach(base).ms().saturating_sub(true_end_ms);
    (ahead_ms > MAX_OFFSET_MS).then(|| {
        format!(
            "the source's clock was at least {} ahead by the end of this journal, so a restore to \
             a time may lack earlier writes; an ID is exact",
            seconds(ahead_ms)
        )
    })
}

/// Reports that the changes after an older backup end before their history does.
pub(super) fn of_later_backup(archive: &Archive, base: &Base, end: Position) -> Option<String> {
    let newest = &archive.newest.get(&base.id.history)?.id;
    let is_reached = |it: &Base| it.id == *newest && it.journal == base.journal && it.end <= end;
    (!archive.bases.iter().any(is_reached))
        .then(|| format!("this is not the latest state of its source: backup {newest} is newer"))
}

fn seconds(ms: u64) -> humantime::FormattedDuration {
    humantime::format_duration(Duration::from_secs(ms / 1000))
}
