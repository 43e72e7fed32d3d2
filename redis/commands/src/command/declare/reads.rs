//! Which rows of a key a command reads, so that they can be loaded without running it.
//!
//! A command reads all rows of a key with the flag `Access`, and only the record of any other.
//! Where that is wrong, its row has a rule:
//!
//! ```ignore
//! reads: Some(|it| it.named(2, 2));    // HSET key field value [field value ...]
//! ```
//!
//! A rule gets unchecked words, and keys of any type. Its errors are ignored, and the loader's
//! budget ends it. One that is inexact only costs time.

use std::ops::Range;

use bytes::Bytes;
use neokv_encoding::chunk;
use neokv_encoding::family::Family;
use neokv_encoding::key::list_subkey;
use neokv_encoding::metadata::KeyType;
use neokv_engine::Direction::{self, Forward, Reverse};
use neokv_engine::KeyRange;

use super::{Command, KeyFlag};
use crate::command::{Args, args, zset};
use crate::error::CommandError;
use crate::keyspace::range::IndexRange;
use crate::keyspace::{OpenKey, RankIndex, View};
use crate::number;

/// Reads the rows that a command needs of one key.
pub type ReadRule = fn(&Reads<'_>) -> Result<(), CommandError>;

/// Maximum elements of a collection that is loaded whole, if any of them may be needed.
pub(crate) const SMALL: u64 = 128;

/// One key of a call. It has rows besides its record.
pub struct Reads<'a> {
    pub(crate) view: View<'a>,
    pub(crate) command: &'static Command,
    pub(crate) args: &'a Args,
    pub(crate) key: OpenKey,
    /// The key's index among the words.
    pub(crate) index: usize,
    pub(crate) flags: &'static [KeyFlag],
}

impl Reads<'_> {
    /// The word at an index.
    pub(crate) fn word(&self, at: usize) -> Result<&Bytes, CommandError> {
        args::get(self.args, at)
    }

    /// The words after a keyword.
    pub(crate) fn after(&self, keyword: &str) -> Option<&Args> {
        let at = self.args.iter().position(|word| args::is(word, keyword))?;
        Some(args::rest(self.args, at + 1))
    }

    /// The number after COUNT.
    pub(crate) fn count(&self) -> Option<u64> {
        number::positive_count(self.after("COUNT")?.first()?).ok()
    }

    /// All rows.
    pub(crate) fn all(&self) -> Result<(), CommandError> {
        if self.key.meta.kind == KeyType::Zset {
            self.scan(Family::ZsetScore, self.key.prefix())?;
        }
        self.scan(Family::Subkey, self.key.prefix())?;
        if self.key.meta.has_side_rows() {
            self.scan(Family::Subkey, self.key.side().prefix())?;
        }
        Ok(())
    }

    /// Elements that cannot be known in advance: all of a small collection, and none of another.
    pub(crate) fn any(&self) -> Result<(), CommandError> {
        if self.key.size() <= SMALL { self.all() } else { Ok(()) }
    }

    /// The elements that every `step`th word names, from `first` on.
    pub(crate) fn named(&self, first: usize, step: usize) -> Result<(), CommandError> {
        self.args.iter().skip(first).step_by(step).try_for_each(|name| self.element(name))?;
        self.expiry_bounds()
    }

    /// The elements that every `step`th word after `FIELDS count` names.
    pub(crate) fn fields(&self, step: usize) -> Result<(), CommandError> {
        let rest = self.after("FIELDS").unwrap_or_default();
        self.named(self.args.len() - rest.len() + 1, step)
    }

    /// One element, and the side rows that a write of it changes.
    pub(crate) fn element(&self, name: &[u8]) -> Result<(), CommandError> {
        if self.key.meta.kind == KeyType::Zset && self.command.is_write() {
            return zset::reads::member(self, name).map(drop);
        }
        // A node that is left to a later load looks missing, which must not end the rule.
        if self.command.is_write()
            && let Ok(Some(index)) = RankIndex::open(self.view, &self.key)
        {
            drop(index.read_path(name));
        }
        self.view.stored_expiry(&self.key, name)?;
        self.view.has_part(&self.key, name).map(drop)
    }

    /// The fields that expire first and last, which the record of a hash summarizes.
    fn expiry_bounds(&self) -> Result<(), CommandError> {
        if self.key.expiring_fields() > 0 && self.command.is_write() {
            self.view.by_time(&self.key, Forward)?.next()?;
            self.view.by_time(&self.key, Reverse)?.next()?;
        }
        Ok(())
    }

    /// The members that the call's smallest source has.
    pub(crate) fn intersection(&self) -> Result<(), CommandError> {
        self.members_of(self.sources().min_by_key(|it| it.as_ref().map(OpenKey::size)).flatten())
    }

    /// The members that the call's first source has.
    pub(crate) fn difference(&self) -> Result<(), CommandError> {
        self.members_of(self.sources().next().flatten())
    }

    /// The first few; `None` for one that is absent.
    fn sources(&self) -> impl Iterator<Item = Option<OpenKey>> {
        let sources = self.command.keys.iter().filter(|it| it.flags.contains(&KeyFlag::Access));
        let indexes = sources.flat_map(|spec| spec.declared_indexes(self.args));
        let names = indexes.filter_map(|at| self.args.get(at));
        names.take(16).map(|name| self.view.open_any(name).ok()?)
    }

    fn members_of(&self, other: Option<OpenKey>) -> Result<(), CommandError> {
        let Some(other) = other else { return Ok(()) };
        if other.size() >= self.key.size() {
            return self.all();
        }
        let mut members = self.view.parts(&other, Forward)?;
        while let Some((name, _)) = members.next_ref()? {
            self.view.has_part(&self.key, name)?;
        }
        Ok(())
    }

    /// What a pop takes from the start of a list or a sorted set.
    pub(crate) fn head(&self) -> Result<(), CommandError> {
        self.end(Forward)
    }

    /// What it takes from the end.
    pub(crate) fn tail(&self) -> Result<(), CommandError> {
        self.end(Reverse)
    }

    /// What it takes from the end that the word after its keys names.
    pub(crate) fn chosen_end(&self) -> Result<(), CommandError> {
        let last_key =
            self.command.keys.iter().flat_map(|spec| spec.declared_indexes(self.args)).max();
        let end = self.word(last_key.unwrap_or(0) + 1)?;
        self.end(if args::is(end, "LEFT") || args::is(end, "MIN") { Forward } else { Reverse })
    }

    fn end(&self, direction: Direction) -> Result<(), CommandError> {
        let count = match self.args {
            [_, _, count] if self.command.blocks.is_none() => number::positive_count(count).ok(),
            _ => self.count(),
        };
        let (count, size) = (count.unwrap_or(1).min(self.key.size()), self.key.size());
        match (self.key.meta.kind, direction) {
            // The destination of a move.
            _ if !self.flags.contains(&KeyFlag::Access) => Ok(()),
            (KeyType::Zset, _) => zset::reads::first(self, direction, count),
            (_, Forward) => self.offsets(0..count, direction),
            (_, Reverse) => self.offsets(size - count..size, direction),
        }
    }

    /// The elements of a list, or the bytes of a string, between the indexes in two words.
    pub(crate) fn between(&self, first: usize, last: usize) -> Result<(), CommandError> {
        let range = IndexRange::parse(self.word(first)?, self.word(last)?)?;
        self.offsets(range.resolve(self.key.size()), Forward)
    }

    /// The survivors of LTRIM, if they are so few that they may be copied.
    pub(crate) fn survivors(&self) -> Result<(), CommandError> {
        let kept = IndexRange::parse(self.word(2)?, self.word(3)?)?.resolve(self.key.size());
        let is_few = kept.end - kept.start < self.key.size() / 2;
        if is_few { self.offsets(kept, Forward) } else { Ok(()) }
    }

    /// The elements of a list up to the `count`th that equals a word. As for LREM, a negative count
    /// starts at the tail, and zero means all.
    pub(crate) fn up_to(&self, at: usize, count: i64) -> Result<(), CommandError> {
        let mut rows = self.view.parts(&self.key, if count < 0 { Reverse } else { Forward })?;
        let (wanted, mut found, mut passed) = (self.word(at)?, 0, 0);
        // Past the middle, it is the far side that moves.
        while (count == 0 || found < count.unsigned_abs() || passed > self.key.size() / 2)
            && let Some((_, element)) = rows.next_ref()?
        {
            found += u64::from(element == wanted);
            passed += 1;
        }
        // Those that move are read again in the other direction, which may need other blocks.
        match self.key.size() {
            size if count < 0 => self.offsets(size.saturating_sub(passed)..size, Forward),
            _ => self.offsets(0..passed, Reverse),
        }
    }

    /// The byte of a string that has the bit whose offset follows the key.
    pub(crate) fn bit(&self) -> Result<(), CommandError> {
        self.bytes(number::positive_count(self.word(2)?)? / 8, 1)
    }

    /// The bytes of a string in which the operations of BITFIELD begin.
    pub(crate) fn bit_fields(&self) -> Result<(), CommandError> {
        for (kind, offset) in self.args.iter().zip(self.args.iter().skip(1)).skip(3) {
            let Some((b'i' | b'u', width)) = kind.split_first() else { continue };
            let Ok(width) = number::positive_count(width) else { continue };
            let (unit, count) = offset.strip_prefix(b"#").map_or((1, &**offset), |it| (width, it));
            self.bytes(number::positive_count(count)?.saturating_mul(unit) / 8, 9)?;
        }
        Ok(())
    }

    /// Bytes of a string.
    pub(crate) fn bytes(&self, start: u64, length: usize) -> Result<(), CommandError> {
        self.offsets(start..start.saturating_add(length as u64), Forward)
    }

    /// The elements of a list, or the bytes of a string, at these offsets.
    fn offsets(&self, offsets: Range<u64>, direction: Direction) -> Result<(), CommandError> {
        let (view, key) = (self.view, &self.key);
        let Some(last) = offsets.clone().next_back() else { return Ok(()) };
        let subkey = |offset: u64| match key.meta.kind.is_blob() {
            true => chunk::subkey(chunk::number_of(offset)),
            false => list_subkey(key.meta.positions().start.saturating_add(offset)),
        };
        let (start, last) = (subkey(offsets.start), subkey(last));
        if start == last && self.flags.contains(&KeyFlag::Delete) {
            return view.part_and_ahead(key, &last, direction).map(drop);
        } else if start == last {
            return view.has_part(key, &last).map(drop);
        }
        let end = u64::from_be_bytes(last).saturating_add(1).to_be_bytes();
        let mut rows = view.parts_between(key, &start, &end, direction)?;
        while rows.next_ref()?.is_some() {}
        Ok(())
    }

    fn scan(&self, family: Family, prefix: &[u8]) -> Result<(), CommandError> {
        let mut rows = self.view.read().cursor(family, KeyRange::prefix(prefix), Forward)?;
        while rows.next()?.is_some() {}
        Ok(())
    }
}
