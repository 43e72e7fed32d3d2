//! What SST files hold: by level for `sst levels`, their tombstones, and before and after
//! `compact`.

use std::collections::BTreeSet;

use neokv_encoding::family::Family;
use neokv_inspect::storage::{self, SstFile};
use neokv_inspect::{InspectError, Source};
use serde::Serialize;

use super::or_dash;
use crate::error::CliError;
use crate::output::amount::Size;
use crate::output::columns::columns;
use crate::output::json::Number;
use crate::output::listing::{Listed, Listing};
use crate::output::stored_key::StoredKey;

/// The sums over some files.
#[derive(Clone, Copy, Serialize)]
pub(super) struct Contents {
    files: usize,
    pub(super) bytes: Number,
    /// With those that newer ones hide. Null if RocksDB has not read the counts of a file yet.
    pub(super) rows: Option<Number>,
    pub(super) tombstones: Option<Number>,
}

impl Contents {
    pub(super) fn of<'f>(files: impl IntoIterator<Item = &'f SstFile>) -> Contents {
        let files = Vec::from_iter(files);
        let sum = |number: fn(&SstFile) -> u64| {
            Number(files.iter().map(|file| number(file)).fold(0, u64::saturating_add))
        };
        let is_counted = files.iter().all(|file| file.entries > 0);
        Contents {
            files: files.len(),
            bytes: sum(|file| file.bytes),
            rows: is_counted.then(|| sum(|file| file.entries.saturating_sub(file.tombstones))),
            tombstones: is_counted.then(|| sum(|file| file.tombstones)),
        }
    }
}

/// One level of one family.
#[derive(Serialize)]
pub(super) struct Level {
    family: &'static str,
    level: u32,
    #[serde(flatten)]
    contents: Contents,
}

/// The levels that have files. These come by family and level.
pub(super) fn levels(files: &[SstFile]) -> Listing<Level> {
    let levels = files.chunk_by(|a, b| a.family == b.family && a.level == b.level);
    let level = |files: &[SstFile]| {
        let SstFile { family, level, .. } = files.first()?;
        Some(Level { family: family.name(), level: *level, contents: Contents::of(files) })
    };
    levels.filter_map(level).collect()
}

impl Listed for Level {
    const SCHEMA: &'static str = "sst-levels";
    const NONE: &'static str = super::storage::NO_FILES;
    const REMARK: &'static str =
        "a row or tombstone hides the rows with its key in older files and deeper levels";

    columns! { it:
        "family" => it.family,
        ">level" => it.level,
        ">files" => it.contents.files,
        ">size" => Size(it.contents.bytes.0),
        ">rows" => or_dash(it.contents.rows),
        ">tombstones" => or_dash(it.contents.tombstones),
    }
}

/// A key that a file deletes.
#[derive(Serialize)]
pub(super) struct Tombstone {
    file: String,
    family: &'static str,
    level: u32,
    key: StoredKey,
}

/// The first tombstones in the files of one family or all, in the order of `sst list`.
pub(super) fn tombstones(
    source: &Source,
    family: Option<Family>,
    limit: usize,
) -> Result<Listing<Tombstone>, CliError> {
    let mut files = storage::storage(source)?.files;
    files.retain(|file| family.is_none_or(|it| it == file.family));
    // A file without entries is one whose counts RocksDB has not read yet.
    files.retain(|file| file.tombstones > 0 || file.entries == 0);
    let mut found = Vec::new();
    let mut problems = Vec::new();
    for file in &files {
        // One more than the limit tells whether there are more.
        let wanted = (limit - found.len()).saturating_add(1);
        match storage::tombstones(source, file, wanted) {
            Ok(keys) => found.extend(keys.into_iter().map(|bytes| Tombstone {
                file: file.name.clone(),
                family: file.family.name(),
                level: file.level,
                key: StoredKey { family: file.family, bytes },
            })),
            Err(_) if storage::storage(source)?.files.iter().all(|it| it.name != file.name) => {
                problems.push(format!("{} was compacted meanwhile; run this again", file.name));
            }
            // A server that fails, or is too old for this question, would do so for every file.
            Err(error @ InspectError::Server { .. }) => return Err(error.into()),
            // A damaged file hides no other.
            Err(error) => problems.push(format!("{}: {error}", file.name)),
        }
        if found.len() > limit {
            break;
        }
    }
    let more = found.len() > limit;
    found.truncate(limit);
    Ok(Listing { rows: found, more, problems })
}

impl Listed for Tombstone {
    const SCHEMA: &'static str = "sst-tombstones";
    const NONE: &'static str = "No tombstones of single keys in the matching SST files. Recent \
                                deletes are only in memory and the logs; run neoctl flush -w to \
                                write them out.";
    const REMARK: &'static str =
        "not listed: deleted ranges, and tombstones that a newer write in the same file hides";

    columns! { it:
        "file" => it.file,
        "family" => it.family,
        ">level" => it.level,
        "key" => it.key,
    }
}

/// What a compaction has done to one family.
#[derive(Serialize)]
pub(super) struct Merge {
    family: &'static str,
    /// The files that are gone.
    read: Contents,
    /// The files that are new.
    written: Contents,
}

/// Compares the files of these families before and after their compaction.
pub(super) fn merges(families: &[Family], before: &[SstFile], after: &[SstFile]) -> Vec<Merge> {
    let merge = |family: &Family| {
        let only_in = |files: &[SstFile], others: &[SstFile]| {
            let others = BTreeSet::from_iter(others.iter().map(|file| &file.name));
            let of_family = files.iter().filter(|file| file.family == *family);
            Contents::of(of_family.filter(|file| !others.contains(&file.name)))
        };
        let read = only_in(before, after);
        let written = only_in(after, before);
        (read.files > 0).then_some(Merge { family: family.name(), read, written })
    };
    families.iter().filter_map(merge).collect()
}

impl Merge {
    /// By how much a count has fallen.
    fn dropped(&self, count: fn(&Contents) -> Option<Number>) -> String {
        let counts = count(&self.read).zip(count(&self.written));
        or_dash(counts.map(|(read, written)| read.0.saturating_sub(written.0)))
    }
}

impl Listed for Merge {
    const SCHEMA: &'static str = "compact";
    const NONE: &'static str = "No files were merged.";
    const REMARK: &'static str = "dropped rows were overwritten, deleted or orphaned";

    columns! { it:
        "family" => it.family,
        ">files" => format!("{} → {}", it.read.files, it.written.files),
        ">size" => format!("{} → {}", Size(it.read.bytes.0), Size(it.written.bytes.0)),
        ">rows dropped" => it.dropped(|contents| contents.rows),
        ">tombstones dropped" => it.dropped(|contents| contents.tombstones),
    }
}
