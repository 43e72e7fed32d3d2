//! `sst`, `cf stats`, `wal` and `region size`: how the rows of a store lie on its disk.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use neokv_encoding::explain;
use neokv_encoding::family::Family;
use neokv_encoding::key::{UserKey, slot_prefix};
use neokv_engine::recovery::wal::dump;
use neokv_inspect::key_list::Part;
use neokv_inspect::server::Server;
use neokv_inspect::storage::{self, SstFile};
use neokv_inspect::{InspectError, Source, region};
use serde::Serialize;

use super::levels::{Contents, levels, tombstones};
use super::{answer, joined, limit, maintenance, or_dash};
use crate::args::{Cf, Globals, Sst, Storage};
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::{CliError, nearest};
use crate::output::amount::Size;
use crate::output::columns::columns;
use crate::output::header::Header;
use crate::output::json::{Number, Timestamp, UserBytes};
use crate::output::listing::{Listed, Listing};
use crate::output::stored_key::{StoredKey, in_words};
use crate::output::{Answer, print};
use crate::target::About;

/// What a page says in place of a list of files.
pub(super) const NO_FILES: &str = "No matching SST files. Recent rows are only in memory and the \
                                   logs; run neoctl flush -w to write them out.";

/// Runs a command about files.
///
/// # Errors
/// There is no answer, or a change is refused.
pub(crate) fn execute(
    args: &Globals,
    command: &Storage,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    match command {
        Storage::Sst(Sst::List { family, key, namespace }) => {
            let key = key.as_ref().map(|key| key.read("--key", environment)).transpose()?;
            let user = key.map(|key| UserKey::new(*namespace, key));
            let about = user.as_ref().map_or(About::Store, |user| About::Slot(user.slot));
            answer(args, about, environment, |source| files(source, *family, user.as_ref()))
        }
        Storage::Sst(Sst::Levels) => answer(args, About::Store, environment, |source| {
            Ok(levels(&storage::storage(source)?.files))
        }),
        Storage::Sst(Sst::Tombstones { family, limit: most }) => {
            answer(args, About::Store, environment, |source| {
                tombstones(source, *family, limit(*most))
            })
        }
        Storage::Sst(Sst::Props { file }) => {
            answer(args, About::Store, environment, |source| properties(source, file))
        }
        Storage::Sst(Sst::Keys { file, slot, limit: most }) => {
            answer(args, About::Store, environment, |source| {
                rows(source, file, *slot, limit(*most))
            })
        }
        Storage::Cf(Cf::Stats) => answer(args, About::Store, environment, families),
        Storage::Wal { family, limit: most } => writes(args, *family, limit(*most), environment),
        Storage::Flush => maintenance::flush(args, environment),
        Storage::Compact { family } => maintenance::compact(args, *family, environment),
    }
}

#[derive(Serialize)]
struct File {
    name: String,
    family: &'static str,
    level: u32,
    bytes: Number,
    /// These two are as in [`Contents`].
    rows: Option<Number>,
    tombstones: Option<Number>,
    first: StoredKey,
    last: StoredKey,
    #[serde(skip)]
    slots: String,
}

fn files(
    source: &Source,
    family: Option<Family>,
    user: Option<&UserKey>,
) -> Result<Listing<File>, CliError> {
    let mut files = storage::storage(source)?.files;
    files.retain(|file| {
        family.is_none_or(|it| it == file.family)
            && user.is_none_or(|it| storage::may_hold(file, it))
    });
    let listed = files.into_iter().map(|file| {
        let slots = or_dash(storage::slots_of(&file));
        let Contents { bytes, rows, tombstones, .. } = Contents::of([&file]);
        let [first, last] =
            [file.first, file.last].map(|key| StoredKey { family: file.family, bytes: key.into() });
        File {
            name: file.name,
            family: file.family.name(),
            level: file.level,
            bytes,
            rows,
            tombstones,
            first,
            last,
            slots,
        }
    });
    Ok(listed.collect())
}

impl Listed for File {
    const SCHEMA: &'static str = "sst-list";
    const NONE: &'static str = NO_FILES;
    const REMARK: &'static str = "if a key is in several files, the first one listed takes \
                                  precedence · see neoctl sst keys FILE";

    columns! { it:
        "file" => it.name,
        "family" => it.family,
        ">level" => it.level,
        ">size" => Size(it.bytes.0),
        ">rows" => or_dash(it.rows),
        ">tombstones" => or_dash(it.tombstones),
        "slots" => it.slots,
    }
}

/// The file with this name or number.
fn find(source: &Source, name: &str) -> Result<SstFile, CliError> {
    let name =
        name.parse::<u64>().map_or_else(|_| name.to_owned(), |number| format!("{number:06}.sst"));
    let files = storage::storage(source)?.files;
    files.iter().find(|file| file.name == name).cloned().ok_or_else(|| {
        let number = |name: &str| name.trim_end_matches(".sst").parse().unwrap_or(0);
        let known = nearest(number(&name), files.iter().map(|file| number(&file.name)));
        CliError::Missing {
            what: format!("the store has no file {name}"),
            why: format!(
                "existing files: {known}; flushes and compactions create and delete files"
            ),
            hint: "neoctl sst list",
        }
    })
}

#[derive(Serialize)]
struct Property {
    name: String,
    value: String,
}

fn properties(source: &Source, name: &str) -> Result<Listing<Property>, CliError> {
    let file = find(source, name)?;
    let key = |key| in_words(&explain::key(file.family, key));
    let own = [
        ("family", file.family.to_string()),
        ("level", file.level.to_string()),
        ("first key", key(&file.first)),
        ("last key", key(&file.last)),
    ];
    let noted = storage::read(source, &file, &[], 1)?.properties;
    // RocksDB tells sums over files, so only counts and sizes mean something.
    let noted = noted.split("; ").filter_map(|pair| pair.rsplit_once('='));
    let noted = noted
        .filter(|(name, value)| name.starts_with('#') || (name.contains("size") && *value != "0"));
    let noted =
        noted.map(|(name, value)| (name.split(" (user").next().unwrap_or(name), value.to_owned()));
    Ok(own
        .into_iter()
        .chain(noted)
        .map(|(name, value)| Property { name: name.trim_start_matches("# ").into(), value })
        .collect())
}

impl Listed for Property {
    const SCHEMA: &'static str = "sst-props";
    const NONE: &'static str = "RocksDB reported no properties for this file.";
    const REMARK: &'static str = "sizes in bytes; raw: before compression · deletions: tombstones";

    columns! { it:
        "property" => it.name,
        "value" => it.value,
    }
}

#[derive(Serialize)]
struct FileRow {
    key: StoredKey,
    value: UserBytes,
}

fn rows(
    source: &Source,
    name: &str,
    slot: Option<u16>,
    limit: usize,
) -> Result<Listing<FileRow>, CliError> {
    let file = find(source, name)?;
    let from = slot.map(|slot| slot_prefix(slot).to_vec()).unwrap_or_default();
    let rows = storage::read(source, &file, &from, limit.saturating_add(1))?.rows;
    let row = |(bytes, value)| FileRow {
        key: StoredKey { family: file.family, bytes },
        value: UserBytes(value),
    };
    Ok(Listing { more: rows.len() > limit, ..rows.into_iter().take(limit).map(row).collect() })
}

impl Listed for FileRow {
    const SCHEMA: &'static str = "sst-keys";
    const NONE: &'static str = "No matching rows in this file; it may contain only tombstones.";
    const REMARK: &'static str = "for the keys that the file deletes, see neoctl sst tombstones";

    columns! { it:
        ">value" => Size(it.value.0.len() as u64),
        "key" => it.key,
    }
}

#[derive(Serialize)]
pub(super) struct FamilyRow {
    family: &'static str,
    rows: Number,
    file_bytes: Number,
    /// Null unless the server is asked.
    memtable_bytes: Option<Number>,
    pending_compaction_bytes: Number,
    files_by_level: BTreeMap<u32, u64>,
}

pub(super) fn families(source: &Source) -> Result<Listing<FamilyRow>, CliError> {
    let storage = storage::storage(source)?;
    let families = storage.families.iter().map(|stats| {
        let mut files_by_level = BTreeMap::new();
        for file in storage.files.iter().filter(|file| file.family == stats.family) {
            *files_by_level.entry(file.level).or_default() += 1;
        }
        FamilyRow {
            family: stats.family.name(),
            rows: Number(stats.keys),
            file_bytes: Number(stats.live_file_bytes),
            memtable_bytes: source.session.as_ref().map(|_| Number(stats.memtable_bytes)),
            pending_compaction_bytes: Number(stats.pending_compaction_bytes),
            files_by_level,
        }
    });
    Ok(families.collect())
}

impl Listed for FamilyRow {
    const SCHEMA: &'static str = "cf-stats";
    const NONE: &'static str = "The store reported no column families.";
    const REMARK: &'static str =
        "rows: RocksDB's estimate, excluding the row cache · L0:2: two files at level 0";

    columns! { it:
        "family" => it.family,
        ">rows" => it.rows,
        ">in files" => Size(it.file_bytes.0),
        ">memtables" => or_dash(it.memtable_bytes.map(|bytes| Size(bytes.0))),
        ">to compact" => Size(it.pending_compaction_bytes.0),
        "files" => joined(it.files_by_level.iter().map(|(level, n)| format!("L{level}:{n}")), " "),
    }
}

#[derive(Serialize)]
struct Write {
    file: Number,
    /// Of its batch.
    offset: Number,
    sequence: Number,
    synced: Option<Number>,
    kind: &'static str,
    family: &'static str,
    key: StoredKey,
    value_bytes: usize,
}

fn writes(
    args: &Globals,
    family: Option<Family>,
    limit: usize,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let (target, dir) = (&args.target, &args.target.dir);
    // The files of a directory tell the same as its server, without a limit and at no cost to it.
    let session = if target.is_remote()? { target.session(About::Store)? } else { None };
    let (asked, tail) = match session {
        Some(session) => {
            let tail = session.wal(family, limit)?;
            if tail.more && tail.writes.len() < limit {
                environment.note(
                    "the server truncated the list; use --dir on its machine to see all writes",
                );
            }
            (format!("{} (queried the server)", session.place), tail)
        }
        None => {
            let failed = |source| InspectError::Open { place: dir.display().to_string(), source };
            let tail = dump::tail(dir, family, limit, usize::MAX).map_err(failed)?;
            (format!("{} ({})", dir.display(), Server::on(dir)), tail)
        }
    };
    let rows = tail.writes.into_iter().map(|logged| Write {
        file: Number(logged.file),
        offset: Number(logged.offset),
        sequence: Number(logged.sequence),
        synced: logged.synced.map(Number),
        kind: logged.write.kind,
        family: logged.write.family.name(),
        key: StoredKey { family: logged.write.family, bytes: logged.write.key.into() },
        value_bytes: logged.write.value_bytes,
    });
    let listing = Listing { rows: rows.collect(), more: tail.more, problems: tail.problems };
    let header = Header::Survey { asked, read_at: Timestamp(environment.now_ms) };
    print(&listing, Some(&header), &args.output, environment)
}

impl Listed for Write {
    const SCHEMA: &'static str = "wal";
    const NONE: &'static str = "No matching writes in the write-ahead log.";
    const REMARK: &'static str =
        "batch: file@offset · synced: last write synced to disk before this one";

    columns! { it:
        "batch" => format!("{}@{}", it.file, it.offset),
        ">number" => it.sequence,
        ">synced" => or_dash(it.synced),
        "write" => it.kind,
        "family" => it.family,
        "key" => it.key,
    }
}

#[derive(Serialize)]
struct RegionSize {
    region: Number,
    keys: Option<Number>,
    bytes: Number,
    bytes_by_family: BTreeMap<&'static str, Number>,
}

/// The Regions of these parts, the largest first.
pub(super) fn region_sizes(parts: &[Part<'_>]) -> Result<impl Answer + use<>, CliError> {
    let mut sizes = Listing::from_iter([]);
    for &(source, slots) in parts {
        let living =
            source.regions.iter().filter(|it| !it.is_tombstone()).filter_map(|it| it.descriptor());
        for descriptor in living.filter(|it| it.slots.overlaps(&slots)) {
            let counted = region::show(source, descriptor.id)?;
            let size = |family: Family| {
                Ok((family.name(), Number(storage::file_bytes(source, family, descriptor.slots)?)))
            };
            let bytes_by_family: BTreeMap<_, _> =
                Family::DATA.into_iter().map(size).collect::<Result<_, CliError>>()?;
            let bytes =
                Number(bytes_by_family.values().fold(0, |sum, bytes| bytes.0.saturating_add(sum)));
            sizes.rows.push(RegionSize {
                region: Number(descriptor.id),
                keys: counted.keys.map(Number),
                bytes,
                bytes_by_family,
            });
            sizes.problems.extend(counted.problems);
        }
    }
    sizes.rows.sort_by_key(|size| Reverse((size.bytes, size.keys)));
    Ok(sizes)
}

impl RegionSize {
    /// `metadata 1.0 KiB, subkey 12 KiB`.
    fn families(&self) -> String {
        let used = self.bytes_by_family.iter().filter(|(_, bytes)| bytes.0 > 0);
        joined(used.map(|(family, bytes)| format!("{family} {}", Size(bytes.0))), ", ")
    }
}

impl Listed for RegionSize {
    const SCHEMA: &'static str = "region-size";
    const NONE: &'static str = super::NO_REGION;
    const REMARK: &'static str =
        "RocksDB's estimate of compressed size, excluding rows that are only in memory";

    columns! { it:
        ">Region" => it.region,
        ">keys" => or_dash(it.keys),
        ">in files" => Size(it.bytes.0),
        "by family" => it.families(),
    }
}
