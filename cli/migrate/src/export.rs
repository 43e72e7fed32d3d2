//! `export`: the keys, function libraries and search indexes of one namespace as an RDB file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use neokv_encoding::catalog::Catalog;
use neokv_encoding::family::Family;
use neokv_engine::KeyRange;
use neokv_inspect::key_list::Part;
use neokv_inspect::show::Size;
use neokv_inspect::{InspectError, Source, scan};
use neokv_redis::keyspace::export::{Export, ExportError, OpaqueKey, RowSource, SourceError};

use crate::error::{ErrorKind, MigrateError};
use crate::status::{Progress, Status};

/// What an export has written.
pub struct Written {
    /// Keys in the file.
    pub keys: u64,
    /// Keys that were left out because they have expired.
    pub expired: u64,
    /// The size of the file.
    pub bytes: u64,
    /// The RDB version, which decides who loads the file.
    pub version: u16,
    /// Keys whose type only NeoKV reads, in the file or left out of it.
    pub opaque: u64,
    /// The first ones of those.
    pub opaque_keys: Vec<OpaqueKey>,
}

/// Writes a file under a temporary name, and renames it once it is complete and synced.
fn replace<T>(
    path: &Path,
    write: impl FnOnce(&mut File) -> Result<T, MigrateError>,
) -> Result<T, MigrateError> {
    let failed = |why: io::Error| MigrateError::local(format!("write {}", path.display()), why);
    // A rename would put a regular file in the place of a pipe, a device or a symbolic link.
    if path.metadata().is_ok_and(|metadata| !metadata.is_file()) {
        return write(&mut File::options().write(true).open(path).map_err(failed)?);
    }
    let target = path.canonicalize().or_else(|_| std::path::absolute(path)).map_err(failed)?;
    let dir = target.parent().unwrap_or(Path::new("/"));
    let mut file =
        tempfile::NamedTempFile::with_prefix_in(".neoctl-export-", dir).map_err(failed)?;
    let written = write(file.as_file_mut())?;
    file.as_file().sync_all().map_err(failed)?;
    file.persist(&target).map_err(|error| failed(error.error))?;
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(failed)?;
    Ok(written)
}

/// What to export.
pub struct Job<'a> {
    /// The name of the output.
    pub file: &'a Path,
    /// The source in words, for errors.
    pub place: String,
    /// The snapshots to read.
    pub parts: &'a [Part<'a>],
    /// The index by which clients know each stored database.
    pub databases: BTreeMap<u32, u8>,
    /// Where the function libraries and the search indexes are.
    pub catalog: &'a Catalog,
    /// The namespace whose libraries and indexes are written.
    pub namespace: u32,
    /// Whether keys and fields past their deadlines are written too. The change feed needs them: a
    /// request that began before a deadline may still extend it.
    pub keeps_expired: bool,
    /// Whether only this program reads the data, so that any RDB version will do.
    pub is_internal: bool,
    /// Whether types that only NeoKV reads are left out, so that other servers load the file.
    pub leaves_out_opaque: bool,
}

impl Job<'_> {
    /// Creates or replaces the file.
    pub fn write_file(&self, progress: &mut dyn Progress) -> Result<Written, MigrateError> {
        replace(self.file, |file| self.write(file, progress))
    }

    /// Writes the RDB data to `sink`.
    pub fn write(
        &self,
        sink: &mut dyn Write,
        progress: &mut dyn Progress,
    ) -> Result<Written, MigrateError> {
        let now_ms = |source: &Source| if self.keeps_expired { 0 } else { source.read_at_ms };
        let mut sink = Metered { sink, status: Status::new(progress), bytes: 0 };
        let mut export = Export::new(&mut sink, self.databases.clone());
        if self.leaves_out_opaque {
            export.leave_out_opaque();
        }
        if self.is_internal {
            export.require_redis_8_8().map_err(|error| self.failed(error))?;
        } else {
            for (source, slots) in self.parts {
                let surveyed = export.survey(&Rows(source), *slots, now_ms(source));
                surveyed.map_err(|error| self.failed(error))?;
            }
        }
        export.add_catalog(self.catalog, self.namespace).map_err(|error| self.failed(error))?;
        for (source, slots) in self.parts {
            let added = export.add(&Rows(source), *slots, now_ms(source));
            added.map_err(|error| self.failed(error))?;
        }
        let opaque_keys = export.opaque_keys().to_vec();
        let counts = export.finish().map_err(|error| self.failed(error))?;
        Ok(Written {
            keys: counts.keys,
            expired: counts.expired,
            bytes: sink.bytes,
            version: counts.version,
            opaque: counts.opaque,
            opaque_keys,
        })
    }

    fn failed(&self, error: ExportError) -> MigrateError {
        match error {
            ExportError::Source(error) => match error.downcast::<InspectError>() {
                Ok(error) => MigrateError::Inspect(*error),
                Err(other) => MigrateError::local("read the rows", other),
            },
            ExportError::Output(neokv_rdb::Error::Io(why)) => {
                MigrateError::local(format!("write {}", self.file.display()), why)
            }
            other => MigrateError::Failed {
                code: ErrorKind::Damaged,
                what: "failed to export a key",
                place: self.place.clone(),
                why: other.to_string(),
                hint: "neoctl verify names the corrupt keys",
            },
        }
    }
}

struct Rows<'a>(&'a Source);

impl RowSource for Rows<'_> {
    fn scan(
        &self,
        family: Family,
        range: KeyRange,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), SourceError> {
        Ok(scan::rows(self.0, family, range, visit)?)
    }
}

/// Counts bytes, and shows how many there are so far.
struct Metered<'w, 's> {
    sink: &'w mut dyn Write,
    status: Status<'s>,
    bytes: u64,
}

impl Write for Metered<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.sink.write(bytes)?;
        self.bytes += written as u64;
        let size = Size(self.bytes);
        self.status.show(|| format!("exporting: {size}"));
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.sink.flush()
    }
}
