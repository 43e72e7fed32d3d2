//! The commands that change function libraries and search indexes.
//!
//! No position guards them. Each runs between two batches, in a form that has the same result if a
//! kill makes the import repeat it.

use bytes::Bytes;
use neokv_inspect::show;
use neokv_resp::client::Value;

use super::super::unapplied;
use super::{Applier, name, payloads};
use crate::error::MigrateError;
use crate::loader::Loader;
use crate::options::{NOT_IN_0, Options};
use crate::search;
use crate::search::command::Change;
use crate::search::server::Server as _;

impl Applier<'_> {
    /// Applies the writes before the command that ends at `end`. Returns whether the target lacks
    /// that command.
    fn prepare(&mut self, end: u64) -> Result<bool, MigrateError> {
        self.flush()?;
        if self.target.parts.iter().any(|part| part.record.mark.offset >= end) {
            return Ok(false);
        }
        self.target.verify().map(|()| true)
    }

    /// Changes the libraries.
    pub(super) fn function(&mut self, words: &[Bytes], end: u64) -> Result<(), MigrateError> {
        if !self.prepare(end)? {
            return Ok(());
        }
        if let Err(why) = payloads::check_libraries(words) {
            let skipped = self.skip(words, self.mark.database, &why);
            return skipped.map_err(|why| unapplied(&self.place, "FUNCTION", why));
        }
        let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        let all: Vec<&[u8]> = words.iter().map(|word| &word[..]).collect();
        let repeatable: Vec<&[u8]> = match all[..] {
            [first, verb, .., code] if is(verb, "LOAD") => vec![first, verb, b"REPLACE", code],
            [first, verb, payload, ref policy @ ..]
                if is(verb, "RESTORE") && !policy.iter().any(|word| is(word, "FLUSH")) =>
            {
                vec![first, verb, payload, b"REPLACE"]
            }
            _ => all,
        };
        match self.target.call(0, &repeatable)? {
            Value::Error(why) if why != "ERR Library not found" => {
                Err(unapplied(&self.place, "FUNCTION", &why))
            }
            _ => Ok(()),
        }
    }

    /// Whether the target's indexes follow this master. All masters of a cluster replicate the same
    /// changes, and applying each one's would repeat old changes after newer ones.
    pub(crate) fn leads_indexes(&self) -> bool {
        self.slots.iter().any(|slots| slots.contains(&0))
    }

    /// Changes the indexes, by a command that the source ran in `database`.
    pub(super) fn change_index(
        &mut self,
        change: Change,
        words: &[Bytes],
        database: u64,
        end: u64,
    ) -> Result<(), MigrateError> {
        let is_wanted = self.leads_indexes() && is_selected(change, database, self.options);
        if !is_wanted || !self.prepare(end)? {
            return Ok(());
        }
        let outcome = match check_database(change, database, self.options) {
            Ok(()) => change.apply(words, &mut self.target.sender)?,
            refused => refused,
        };
        let Err(why) = outcome else { return Ok(()) };
        if !self.options.skip_unsupported {
            return Err(unapplied(&self.place, &in_words(words), &why));
        }
        self.journal.skipped += 1;
        self.journal.note(format!("left out {}: {why}", in_words(words)));
        Ok(())
    }

    /// Drops the indexes for a flush of one database of the source, or of all.
    pub(super) fn flush_indexes(
        &mut self,
        database: Option<u64>,
        end: u64,
    ) -> Result<(), MigrateError> {
        let is_emptied = self.options.flushes_database_0(database);
        if !is_emptied || !self.leads_indexes() || !self.prepare(end)? {
            return Ok(());
        }
        let dropped = self.target.sender.drop_indexes()?;
        dropped.map_err(|why| unapplied(&self.place, "the flush of the search indexes", &why))
    }
}

/// Checks a change of an append-only file without a target, and counts a new index.
pub(super) fn check(
    change: Change,
    words: &[Bytes],
    (place, database): (&str, u64),
    loader: &mut Loader<'_, '_>,
) -> Result<(), MigrateError> {
    if !is_selected(change, database, loader.options) {
        return Ok(());
    }
    match check_database(change, database, loader.options).and_then(|()| change.check(words)) {
        Ok(()) if change == Change::Create => loader.counts.indexes.extend(words.get(1).cloned()),
        Ok(()) => {}
        Err(why) if !loader.options.skip_unsupported => {
            return Err(unapplied(place, &in_words(words), &why));
        }
        Err(why) if loader.options.is_dry_run => {
            loader.counts.unsupported += 1;
            loader.status.note(&format!("left out {}: {why}", in_words(words)));
        }
        Err(_) => {}
    }
    Ok(())
}

/// An index belongs to the database of its FT.CREATE. RediSearch takes other changes in any.
fn is_selected(change: Change, database: u64, options: &Options) -> bool {
    let of_index = if change == Change::Create { database } else { 0 };
    options.database.is_none_or(|selected| selected == of_index)
}

fn check_database(change: Change, database: u64, options: &Options) -> Result<(), String> {
    if change == Change::Create && database != 0 {
        return Err(NOT_IN_0.to_owned());
    }
    options.check_index_database()
}

fn in_words(words: &[Bytes]) -> String {
    let subject = words.get(1).map_or(&[][..], |it| it);
    match Change::of(words) {
        Some(Change::SetAlias | Change::RemoveAlias) => {
            format!("{} of alias {}", name(words), show::quoted(subject))
        }
        _ => format!("{} of {}", name(words), search::in_words(subject)),
    }
}
