//! The files that hold the rows, for tools. RocksDB calls them sorted string tables (SST).
//!
//! A file belongs to one family, is sorted by key, and never changes. Files of level 0 may overlap;
//! those of a deeper level do not. Of two rows with one key the one in the upper level counts.
//!
//! RocksDB's C interface cannot open a single file. So [`Engine::read_sst`] gives a link to it to
//! an empty database among the temporary files, and reads that.

use std::cmp::Reverse;
use std::fs::Permissions;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use neokv_encoding::family::Family;
use rocksdb::{
    DB, DBRawIterator, ExportImportFilesMetaData, ImportColumnFamilyOptions, LiveFile, ReadOptions,
    properties,
};

use crate::base::error::{EngineError, Result};
use crate::engine::Engine;

/// One file of the present state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SstFile {
    /// Its name in the directory, as `000012.sst`.
    pub name: String,
    /// Whose rows it has.
    pub family: Family,
    /// Its level.
    pub level: u32,
    /// Its length.
    pub bytes: u64,
    /// Rows and tombstones; 0 where RocksDB has not read that number since the store was opened.
    pub entries: u64,
    /// How many of those are tombstones, of single rows or of ranges.
    pub tombstones: u64,
    /// Its first key.
    pub first: Vec<u8>,
    /// Its last key.
    pub last: Vec<u8>,
    /// RocksDB's sequence number of its newest write.
    pub sequence: u64,
}

impl SstFile {
    /// Whether a key lies between its first and its last one.
    pub fn covers(&self, family: Family, key: &[u8]) -> bool {
        self.family == family && self.first.as_slice() <= key && key <= self.last.as_slice()
    }

    fn new(file: LiveFile) -> Option<SstFile> {
        Some(SstFile {
            name: file.name.trim_start_matches('/').to_owned(),
            family: Family::from_name(&file.column_family_name)?,
            level: file.level.unsigned_abs(),
            bytes: file.size as u64,
            entries: file.num_entries,
            tombstones: file.num_deletions,
            first: file.start_key.unwrap_or_default(),
            last: file.end_key.unwrap_or_default(),
            sequence: file.largest_seqno,
        })
    }
}

/// Which entries of a file are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entries {
    /// The keys that have a value.
    Rows,
    /// The keys that are deleted. They come with an empty value. Deleted ranges are not among them.
    Tombstones,
}

impl Engine {
    /// All files by family, in the order in which a read asks them: the newest first.
    ///
    /// # Errors
    /// RocksDB cannot list them.
    pub fn sst_files(&self) -> Result<Vec<SstFile>> {
        let mut files: Vec<_> =
            self.0.db.raw().live_files()?.into_iter().filter_map(SstFile::new).collect();
        files.sort_by_key(|file| (file.family, file.level, Reverse(file.sequence)));
        Ok(files)
    }

    /// Shows key and value of these entries of one file, beginning at `from`, while `visit` returns
    /// true. Of a key, only the newest entry counts. Returns the file's properties, as
    /// `name=value; …`.
    ///
    /// # Errors
    /// The store has no such file, or it cannot be read.
    pub fn read_sst(
        &self,
        name: &str,
        entries: Entries,
        from: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<String> {
        const FAMILY: &str = "file";
        let missing =
            || EngineError::Invalid { detail: format!("the store has no file named {name}") };
        let mut files = self.0.db.raw().live_files()?.into_iter();
        let file =
            files.find(|file| file.name.trim_start_matches('/') == name).ok_or_else(missing)?;
        let failed = |error| EngineError::from_io(&std::env::temp_dir(), error);
        // Its manifest will name keys, so other users may not read it.
        let scratch = tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir();
        let scratch = scratch.map_err(failed)?;
        // The import moves the link, and removes it in the end. The file itself is only read.
        let path = std::path::absolute(Path::new(&file.directory).join(name)).map_err(failed)?;
        symlink(path, scratch.path().join(name)).map_err(failed)?;
        let directory = scratch.path().to_string_lossy().into_owned();
        let mut imported = ExportImportFilesMetaData::default();
        imported.set_db_comparator_name("leveldb.BytewiseComparator");
        imported.set_files(&[LiveFile { level: 0, directory, ..file }])?;

        let mut options = rocksdb::Options::default();
        options.create_if_missing(true);
        options.set_disable_auto_compactions(true);
        let mut db = DB::open(&options, scratch.path().join("db"))?;
        let mut import = ImportColumnFamilyOptions::default();
        import.set_move_files(true);
        db.create_column_family_with_import(&options, FAMILY, &import, &imported)?;

        let family = db.cf_handle(FAMILY).ok_or_else(missing)?;
        let properties = db.property_value_cf(family, properties::AGGREGATED_TABLE_PROPERTIES)?;
        let properties = properties.unwrap_or_default();
        match entries {
            Entries::Rows => walk(db.raw_iterator_cf(family), from, visit)?,
            // Without this, the whole file would be read in vain.
            Entries::Tombstones if properties.contains("# deletions=0;") => {}
            Entries::Tombstones => {
                // With a lower bound on timestamps, RocksDB stops at tombstones too, and gives each
                // key with its trailer. Our keys have no timestamps, so the bound excludes nothing.
                let mut with_trailers = ReadOptions::default();
                with_trailers.set_iter_start_ts([0]);
                let all = db.raw_iterator_cf_opt(family, with_trailers);
                walk(all, from, &mut |key, _| deleted_key(key).is_none_or(|key| visit(key, &[])))?;
            }
        }
        Ok(properties)
    }
}

fn walk(
    mut entries: DBRawIterator<'_>,
    from: &[u8],
    visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
) -> Result<()> {
    entries.seek(from);
    while entries.item().is_some_and(|(key, value)| visit(key, value)) {
        entries.next();
    }
    Ok(entries.status()?)
}

/// The key without its trailer, if that is a tombstone's. A trailer is one byte for the type of the
/// entry, and seven for its sequence number.
fn deleted_key(with_trailer: &[u8]) -> Option<&[u8]> {
    const DELETION: u8 = 0;
    const SINGLE_DELETION: u8 = 7;
    let (key, [kind, ..]) = with_trailer.split_last_chunk::<8>()?;
    matches!(*kind, DELETION | SINGLE_DELETION).then_some(key)
}
