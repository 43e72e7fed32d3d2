//! The user keys against their parts, their indexes and the counts of their slots.
//!
//! One walk goes over the records, and looks from each at what belongs to it. Then the other
//! families are counted: what no record has claimed is left over.

use std::collections::BTreeMap;

use neokv_encoding::count::Signed;
use neokv_encoding::family::Family;
use neokv_encoding::field_expiry::Deadlines;
use neokv_encoding::journal::Head;
use neokv_encoding::key::{self, ExpireKey, ScoreRef, SubkeyFamilyRef, UserKey};
use neokv_encoding::metadata::{Header, KeyRecord, KeyType, Weight};
use neokv_encoding::opaque::Opaque;
use neokv_encoding::slot::slot_of;
use neokv_encoding::slot_stats::{SlotRecord, Usage};
use neokv_encoding::{DecodeError, chunk, double, side, v1};
use neokv_engine::{KeyRange, SlotTotals};

use super::{Verified, fields, ranks};
use crate::scan::{Problems, Report, scan};
use crate::source::Source;
use crate::stream::Census;

/// Checks all families of data, and counts their rows.
pub(super) fn check(source: &Source, report: Report<'_>, problems: &mut Problems) -> Verified {
    let mut checker =
        Checker { source, problems, counted: Verified::default(), slots: BTreeMap::new() };
    if source.is_meta_server() {
        // They were checked with the records of the Regions.
        let records = checker.each(Family::Metadata, report, |_, _, _| Ok(()));
        return Verified { keys: records.unwrap_or(0), ..Verified::default() };
    }
    // Without all records, the counts and what is left over would say nothing.
    if checker.each(Family::Metadata, report, Checker::record).is_some() {
        checker.counts(report);
        checker.left_over(report);
    }
    checker.counted
}

struct Checker<'a> {
    source: &'a Source,
    problems: &'a mut Problems,
    counted: Verified,
    /// The sums of the records that were seen, by slot and namespace.
    slots: BTreeMap<(u16, u32), SlotTotals>,
}

impl Checker<'_> {
    /// Checks each row of a family. Returns how many could be decoded, if all could be read.
    fn each(
        &mut self,
        family: Family,
        report: Report<'_>,
        mut check: impl FnMut(&mut Self, &[u8], &[u8]) -> Result<(), DecodeError>,
    ) -> Option<u64> {
        let mut decoded = 0;
        // The change journal follows the expiry index, and has a check of its own.
        let range = match family {
            Family::Expire => KeyRange::new(Vec::new(), Head::key(0)),
            _ => KeyRange::all(),
        };
        let walked =
            scan(self.source, family, range, report, |key, value| match check(self, key, value) {
                Ok(()) => decoded += 1,
                Err(error) => self.problems.unreadable(family, key, &error),
            });
        self.problems.note(walked).map(|_| decoded)
    }

    fn wrong(&mut self, user: &UserKey, what: &str) {
        let key = user.key.escape_ascii();
        self.problems.push(match user.namespace {
            0 => format!("key \"{key}\": {what}"),
            namespace => format!("key \"{key}\" of namespace {namespace}: {what}"),
        });
    }

    /// Whether a row is known not to be there.
    fn lacks(&mut self, family: Family, key: &[u8]) -> bool {
        self.problems.note(self.source.get(family, key)) == Some(None)
    }

    fn record(&mut self, key: &[u8], value: &[u8]) -> Result<(), DecodeError> {
        let user = UserKey::decode_metadata(key)?;
        self.counted.keys += 1;
        // A corrupt record is reported below.
        let usage = Usage::of_record(&user.key, value).unwrap_or_default();
        *self.slots.entry((user.slot, user.namespace)).or_default() +=
            SlotTotals { keys: 1, usage };
        if slot_of(&user.key) != user.slot {
            self.wrong(
                &user,
                &format!("stored in the wrong slot ({}), so lookups will not find it", user.slot),
            );
        }
        let record = KeyRecord::decode(value)?;
        self.expiry(&user, record.deadlines());
        // Decoding has checked a packed record. It claims no rows, so any that exist are orphans.
        if let KeyRecord::Parts(collection) = record {
            self.collection(&user, &collection);
            self.side_rows(&user, &collection);
        }
        Ok(())
    }

    /// A key that expires, or whose fields do, must have its row in the expiry index.
    fn expiry(&mut self, user: &UserKey, deadlines: Deadlines) {
        if deadlines.purge_ms() == 0 {
            return;
        }
        let row = self.source.get(Family::Expire, &user.expire(deadlines.purge_ms()));
        match self.problems.note(row) {
            Some(None) => {
                return self.wrong(user, "has an expiry but is missing from the expiry index");
            }
            Some(Some(value)) if value != deadlines.cause().encode() => {
                self.wrong(user, "the expiry index is wrong about whether fields expire");
            }
            _ => {}
        }
        self.counted.expiries += 1;
    }

    fn collection(&mut self, user: &UserKey, record: &Header) {
        let (source, prefix) = (self.source, user.subkey_prefix(record.version));
        let mut stream = (record.kind == KeyType::Stream).then(Census::default);
        let mut opaque = Opaque::of(record.kind).map(Opaque::row_check);
        let mut bytes = Signed::default();
        let parts =
            scan(source, Family::Subkey, KeyRange::prefix(&prefix), &mut |_| {}, |key, value| {
                let name = key.get(prefix.len()..).unwrap_or_default();
                bytes += Weight::of_element(record.kind, name, value.len());
                let checked = match &mut stream {
                    Some(census) => census.add(name, value).map_err(Into::into),
                    None if let Some(rows) = &mut opaque => {
                        rows.check(name, value).map_err(Into::into)
                    }
                    None => self.part(user, record, name, value),
                };
                if let Err(why) = checked {
                    self.wrong(user, &format!("element \"{}\": {why}", name.escape_ascii()));
                }
            });
        let Some(parts) = self.problems.note(parts) else { return };
        self.counted.parts += parts;
        for problem in stream.iter().flat_map(|census| census.problems(record)) {
            self.wrong(user, &problem);
        }
        let parts = stream.map_or(parts, |census| census.entries);
        // The size of a string is in bytes, and it needs no chunk for zeros.
        if !record.kind.is_blob() && parts != record.size {
            self.wrong(
                user,
                &format!(
                    "the metadata record counts {} elements, but {parts} are stored",
                    record.size
                ),
            );
        } else if let Some(counted) = record.bytes.exact().filter(|counted| *counted != bytes) {
            let what =
                format!("the metadata record counts {counted} bytes, but {bytes} are stored");
            self.wrong(user, &what);
        }
        if record.kind == KeyType::Zset {
            let scores =
                scan(source, Family::ZsetScore, KeyRange::prefix(&prefix), &mut |_| {}, |_, _| {});
            let Some(scores) = self.problems.note(scores) else { return };
            self.counted.scores += scores;
            // Those that are missing were told one by one.
            if scores > parts {
                self.wrong(user, &format!("has {parts} members, but {scores} in the score index"));
            }
        }
    }

    /// The side rows of a collection must be exactly those that its record announces.
    fn side_rows(&mut self, user: &UserKey, record: &Header) {
        // For other types, a scan each would slow the check down for the sake of a rare defect.
        if record.kind != KeyType::Zset && !record.has_side_rows() {
            return;
        }
        let range = KeyRange::prefix(&user.subkey_prefix(side::version_of(record.version)));
        let stored = scan(self.source, Family::Subkey, range, &mut |_| {}, |_, _| {});
        let Some(stored) = self.problems.note(stored) else { return };
        self.counted.parts += stored;
        let count_used = || -> Result<u64, Box<dyn std::error::Error>> {
            let mut used = 0;
            if record.field_expiry().count > 0 {
                used += fields::check(self.source, user, record)?;
            }
            if record.has_rank_index() {
                used += ranks::check(self.source, user, record)?;
            }
            Ok(used)
        };
        match count_used() {
            Ok(used) if used == stored => {}
            Ok(used) => self.wrong(user, &format!("has {stored} side rows, but uses {used}")),
            Err(why) => self.wrong(user, &why.to_string()),
        }
    }

    /// Whether one row fits its collection; if not, why.
    fn part(
        &mut self,
        user: &UserKey,
        record: &Header,
        name: &[u8],
        value: &[u8],
    ) -> Result<(), Box<dyn std::error::Error>> {
        let (fits, why) = match record.kind {
            kind if kind.is_blob() => {
                let end = chunk::end(chunk::decode(name, value)?, value);
                (
                    end.is_some_and(|end| end <= record.size),
                    "the chunk extends past the end of the string",
                )
            }
            KeyType::List => {
                let is_inside = |position| record.positions().contains(&position);
                (
                    key::list_position(name).is_some_and(is_inside),
                    "the position is outside the list's head-to-tail range",
                )
            }
            KeyType::Zset => {
                let indexed = user.score(record.version, double::decode_value(value)?, name);
                (
                    !self.lacks(Family::ZsetScore, &indexed),
                    "the member is missing from the score index",
                )
            }
            _ => return Ok(()),
        };
        if fits { Ok(()) } else { Err(why.into()) }
    }

    /// The records of each slot against its count, and against the Regions.
    fn counts(&mut self, report: Report<'_>) {
        // A Region whose removal was interrupted explains its rows, too.
        let regions: Vec<_> =
            self.source.regions.iter().filter_map(|region| region.descriptor()).collect();
        for (slot, _) in self.slots.keys() {
            if !regions.iter().any(|region| region.slots.contains(*slot)) {
                self.problems
                    .push(format!("slot {slot} has keys, but no Region on this store covers it"));
            }
        }
        let walked = self.each(Family::SlotStats, report, |checker, key, value| {
            let place = key::decode_slot_stats(key)?;
            let seen = checker.slots.remove(&place).unwrap_or_default();
            checker.compare_counts(place, SlotRecord::decode(value)?, seen);
            Ok(())
        });
        if walked.is_some() {
            for (place, seen) in std::mem::take(&mut self.slots) {
                self.compare_counts(place, SlotRecord::default(), seen);
            }
        }
    }

    fn compare_counts(&mut self, place: (u16, u32), recorded: SlotRecord, seen: SlotTotals) {
        const NAMES: [&str; 4] =
            ["bytes", "keys with a deadline", "hashes with expiring fields", "uncounted keys"];
        let (slot, namespace) = place;
        let mut wrong = |what: String| {
            self.problems.push(format!("slot {slot}, namespace {namespace}: the recorded {what}"));
        };
        if recorded.keys != seen.keys {
            return wrong(format!("key count is {}, but {} keys exist", recorded.keys, seen.keys));
        }
        let Some(usage) = recorded.usage.exact() else { return };
        let numbers = usage.numbers().into_iter().zip(seen.usage.numbers());
        for (name, (said, found)) in NAMES.into_iter().zip(numbers) {
            if said != found {
                wrong(format!("number of {name} is {said}, but the keys have {found}"));
            }
        }
    }

    /// Rows that no record has claimed.
    fn left_over(&mut self, report: Report<'_>) {
        let parts = self.each(Family::Subkey, report, |checker, key, value| {
            if let SubkeyFamilyRef::V1String { .. } = SubkeyFamilyRef::decode(key)? {
                v1::decode_value(value)?;
                checker.counted.older_strings += 1;
            }
            Ok(())
        });
        let scores =
            self.each(Family::ZsetScore, report, |_, key, _| ScoreRef::decode(key).map(drop));
        let expiries =
            self.each(Family::Expire, report, |_, key, _| ExpireKey::decode(key).map(drop));
        let rest = |rows: Option<u64>, claimed| rows.unwrap_or(0).saturating_sub(claimed);
        let counted = &mut self.counted;
        counted.orphans =
            rest(parts, counted.parts + counted.older_strings) + rest(scores, counted.scores);
        counted.stale_expiries = rest(expiries, counted.expiries);
    }
}
