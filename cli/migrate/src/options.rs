//! The options of an import.

use std::path::PathBuf;
use std::time::Duration;

/// Why an index cannot move to or from another database.
pub(crate) const NOT_IN_0: &str = "NeoKV has indexes only in database 0";

/// What to import, and how. The fields are named after the flags of `neoctl import`.
#[derive(Clone, Debug)]
pub struct Options {
    /// An RDB or append-only file, or `-` for standard input.
    pub file: Option<PathBuf>,
    /// Keep the keys, function libraries and search indexes that the target already has.
    pub keep_existing: bool,
    /// Replace them.
    pub replace: bool,
    /// Leave out and list what NeoKV cannot store or apply, such as module data.
    pub skip_unsupported: bool,
    /// Accept a source that may lack writes.
    pub allow_stale: bool,
    /// Accept a server or an append-only file that takes writes during its copy.
    pub allow_busy: bool,
    /// Import only this database of the source.
    pub database: Option<u64>,
    /// Database to write the one selected database to.
    pub into_database: Option<u64>,
    /// Build large keys under their own names.
    pub in_place: bool,
    /// Maximum size of one field, member, stream entry or consumer group.
    pub max_element_size: usize,
    /// CA certificates of the source (PEM).
    pub from_ca: Option<PathBuf>,
    /// Accept any certificate that --from-ca has signed, whichever host it names.
    pub from_skip_hostname_check: bool,
    /// Client certificate, for a source that requires one (PEM).
    pub from_cert: Option<PathBuf>,
    /// Private key of that certificate (PEM).
    pub from_key: Option<PathBuf>,
    /// Copy with SCAN and DUMP, even if the source can send a snapshot.
    pub scan: bool,
    /// After the snapshot, keep applying the source's writes.
    pub follow: bool,
    /// Delete the target's keys, functions and indexes, and copy the source from the start.
    pub full_copy: bool,
    /// Directory for what the source has sent and the target not yet taken.
    pub spool_dir: Option<PathBuf>,
    /// Maximum size of that data, for each master.
    pub max_spool_size: usize,
    /// Compare both sides while --follow runs.
    pub cut_over: bool,
    /// Maximum time for which --cut-over pauses the source's writes.
    pub max_pause: Duration,
    /// Let the source take writes after --cut-over.
    pub keep_source_writable: bool,
    /// Cut over although the source has run commands to which the target would answer CROSSSLOT.
    pub allow_cross_slot: bool,
    /// Cut over although the target lacks keyspace events or search settings of the source.
    pub allow_other_settings: bool,
    /// Cut over although the last writes come too fast to be compared.
    pub allow_uncompared: bool,
    /// Only check, and change neither side.
    pub is_dry_run: bool,
    /// Whether commands follow the RDB data. It is set when the input is opened.
    pub is_aof: bool,
}

impl Options {
    /// Whether a key is written over one that exists. Without an option the target has none of the
    /// same name at first, but a client may create it meanwhile.
    pub(crate) fn overwrites(&self) -> bool {
        self.replace || self.in_place
    }

    /// Whether the search indexes are selected. They belong to database 0.
    pub(crate) fn takes_indexes(&self) -> bool {
        self.database.is_none_or(|selected| selected == 0)
    }

    /// Fails if the keys that the indexes cover go to a database that cannot have any.
    pub(crate) fn check_index_database(&self) -> Result<(), String> {
        if self.into_database.is_none_or(|it| it == 0) { Ok(()) } else { Err(NOT_IN_0.to_owned()) }
    }

    /// Whether a flush of one database of the source, or of all, empties database 0 of the target.
    pub(crate) fn flushes_database_0(&self, flushed: Option<u64>) -> bool {
        match self.database {
            Some(selected) => {
                flushed.is_none_or(|it| it == selected)
                    && self.into_database.unwrap_or(selected) == 0
            }
            None => flushed.is_none_or(|it| it == 0),
        }
    }
}
