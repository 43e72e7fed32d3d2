//! Arguments of `import`, `import-users` and `export`.

use std::convert::Infallible;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use neokv_migrate::options::Options;
use neokv_migrate::redis::tls;

use super::TEMPLATE;
use crate::input::{self, SecretFile};

/// Title of the options of `--from` in help.
const LIVE: &str = "Copying a running server";

/// Title of the options of `--follow` in help.
const FOLLOW: &str = "Following a running server";

/// Title of the options of `export --to` in help.
const TO: &str = "Exporting into a running server";

/// Commands that move keys in from Redis, or out to it.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum Migration {
    /// Import keys from an RDB or append-only file, or from a running Redis or Valkey
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl import dump.rdb --dry-run    check the file; write nothing
  neoctl import dump.rdb -w
  zstdcat dump.rdb.zst | neoctl import - -w")]
    Import(Box<Import>),
    /// Export the keys of a namespace as an RDB file, or into a running server
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl export dump.rdb")]
    Export(Box<Export>),
    /// Create the users of a Redis or Valkey ACL file
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl import-users users.acl --dry-run    check the file; write nothing
  neoctl import-users users.acl -w")]
    ImportUsers(ImportUsers),
}

/// Arguments of `import`.
#[derive(Clone, Debug, clap::Args)]
pub struct Import {
    /// RDB file, plain or gzip; - for stdin; or an append-only file, its manifest or its directory
    #[arg(value_name = "FILE", value_parser = input::path())]
    #[arg(required_unless_present = "from", conflicts_with = "from")]
    pub(crate) file: Option<PathBuf>,
    /// Keep keys, function libraries and search indexes that the target already has
    #[arg(long)]
    pub(crate) keep_existing: bool,
    /// Replace keys, function libraries and search indexes that the target already has
    #[arg(long, conflicts_with = "keep_existing")]
    pub(crate) replace: bool,
    /// Leave out and list what NeoKV cannot store or apply, such as module data; do not stop
    #[arg(long)]
    pub(crate) skip_unsupported: bool,
    /// Accept a source that may lack writes: a replica without its master, or a part of an AOF
    #[arg(long)]
    pub(crate) allow_stale: bool,
    /// Accept that a server or an AOF takes writes during the copy, which may lack them
    #[arg(long, conflicts_with_all = ["follow", "cut_over", "preflight"])]
    pub(crate) allow_busy: bool,
    /// Import only this database of the source
    #[arg(long, value_name = "N")]
    pub(crate) database: Option<u64>,
    /// Database to write the one selected database to [default: the same number]
    #[arg(long, value_name = "N")]
    pub(crate) into_database: Option<u64>,
    /// Build large keys under their own names: no size limit, but clients can see partial values
    #[arg(long, conflicts_with = "keep_existing")]
    pub(crate) in_place: bool,
    /// Maximum size of one field, member, stream entry or consumer group; bounds memory
    #[arg(long, default_value = "32mb", value_name = "SIZE", value_parser = size)]
    pub(crate) max_element_size: usize,
    /// Server or cluster node to copy, as `redis://USER:PASSWORD@HOST:PORT`; rediss uses TLS
    #[arg(long, value_name = "URL", value_parser = secret_url, help_heading = LIVE)]
    pub(crate) from: Option<SecretUrl>,
    /// File that contains the password of the source; overrides the one in the URL
    #[arg(long, value_name = "FILE", value_parser = input::secret_file())]
    #[arg(requires = "from", help_heading = LIVE)]
    pub(crate) from_password_file: Option<SecretFile>,
    /// CA certificates of the source (PEM) [default: those of the system]
    #[arg(long, value_name = "FILE", value_parser = input::path())]
    #[arg(requires = "from", help_heading = LIVE)]
    pub(crate) from_ca: Option<PathBuf>,
    /// Accept any certificate that --from-ca has signed, whichever host it names
    #[arg(long, requires = "from_ca", help_heading = LIVE)]
    pub(crate) from_skip_hostname_check: bool,
    /// Client certificate, for a source that requires one (PEM)
    #[arg(long, value_name = "FILE", value_parser = input::path())]
    #[arg(requires_all = ["from", "from_key"], help_heading = LIVE)]
    pub(crate) from_cert: Option<PathBuf>,
    /// Private key of that certificate (PEM)
    #[arg(long, value_name = "FILE", value_parser = input::path())]
    #[arg(requires = "from_cert", help_heading = LIVE)]
    pub(crate) from_key: Option<PathBuf>,
    /// Copy with SCAN and DUMP, even if the source can send a snapshot
    #[arg(long, requires = "from", help_heading = LIVE)]
    pub(crate) scan: bool,
    /// Check both sides for --follow and --cut-over, and list what would stop them; changes nothing
    #[arg(long, requires = "from", group = "checks_cut_over", help_heading = FOLLOW)]
    #[arg(conflicts_with_all = ["scan", "keep_existing", "allow_stale"])]
    pub(crate) preflight: bool,
    /// After the snapshot, keep applying the source's writes; resumes where an earlier run stopped
    #[arg(long, requires = "from", help_heading = FOLLOW)]
    #[arg(conflicts_with_all = ["scan", "keep_existing", "allow_stale"])]
    pub(crate) follow: bool,
    /// Delete the target's keys, functions and indexes, and copy the source from the start
    #[arg(long, conflicts_with = "keep_existing", help_heading = FOLLOW)]
    pub(crate) full_copy: bool,
    /// Directory for what the source has sent and the target not yet taken [default: $TMPDIR]
    #[arg(long, value_name = "DIR", value_parser = input::path())]
    #[arg(requires = "follow", help_heading = FOLLOW)]
    pub(crate) spool_dir: Option<PathBuf>,
    /// Maximum size of that data, for each master; the source buffers the rest
    #[arg(long, default_value = "8gb", value_name = "SIZE", value_parser = size)]
    #[arg(help_heading = FOLLOW)]
    pub(crate) max_spool_size: usize,
    /// Compare both sides while --follow runs; if equal, end it and make the source refuse writes
    #[arg(long, requires = "from", group = "checks_cut_over", help_heading = FOLLOW)]
    #[arg(conflicts_with_all = ["follow", "full_copy", "scan", "keep_existing", "allow_stale"])]
    pub(crate) cut_over: bool,
    /// Maximum time for which --cut-over pauses the source's writes
    #[arg(long, default_value = "1500ms", value_name = "TIME")]
    #[arg(value_parser = crate::cluster::duration, requires = "cut_over", help_heading = FOLLOW)]
    pub(crate) max_pause: Duration,
    /// Cut over although the last writes come too fast to be compared within --max-pause
    #[arg(long, requires = "cut_over", help_heading = FOLLOW)]
    pub(crate) allow_uncompared: bool,
    /// Let the source take writes after --cut-over; they are not copied, so stop the writers first
    #[arg(long, requires = "checks_cut_over", help_heading = FOLLOW)]
    pub(crate) keep_source_writable: bool,
    /// Cut over although the source has run commands to which the target would answer CROSSSLOT
    #[arg(long, requires = "checks_cut_over", help_heading = FOLLOW)]
    pub(crate) allow_cross_slot: bool,
    /// Cut over although the target lacks keyspace events or search settings of the source
    #[arg(long, requires = "checks_cut_over", help_heading = FOLLOW)]
    pub(crate) allow_other_settings: bool,
}

impl Import {
    /// The options as `neokv_migrate` takes them.
    pub(crate) fn options(&self, is_dry_run: bool) -> Options {
        Options {
            file: self.file.clone(),
            keep_existing: self.keep_existing,
            replace: self.replace,
            skip_unsupported: self.skip_unsupported,
            allow_stale: self.allow_stale,
            allow_busy: self.allow_busy,
            database: self.database,
            into_database: self.into_database,
            in_place: self.in_place,
            max_element_size: self.max_element_size,
            from_ca: self.from_ca.clone(),
            from_skip_hostname_check: self.from_skip_hostname_check,
            from_cert: self.from_cert.clone(),
            from_key: self.from_key.clone(),
            scan: self.scan,
            follow: self.follow,
            full_copy: self.full_copy,
            spool_dir: self.spool_dir.clone(),
            max_spool_size: self.max_spool_size,
            cut_over: self.cut_over,
            max_pause: self.max_pause,
            keep_source_writable: self.keep_source_writable,
            allow_cross_slot: self.allow_cross_slot,
            allow_other_settings: self.allow_other_settings,
            allow_uncompared: self.allow_uncompared,
            is_dry_run,
            is_aof: false,
        }
    }
}

/// Arguments of `import-users`.
#[derive(Clone, Debug, clap::Args)]
pub struct ImportUsers {
    /// ACL file, or the output of ACL LIST, or - for stdin
    #[arg(value_name = "FILE", value_parser = input::path())]
    pub(crate) file: PathBuf,
    /// Keep users that the target already has
    #[arg(long)]
    pub(crate) keep_existing: bool,
    /// Replace users that the target already has
    #[arg(long, conflicts_with = "keep_existing")]
    pub(crate) replace: bool,
}

/// Arguments of `export`.
#[derive(Clone, Debug, clap::Args)]
pub struct Export {
    /// File to create or replace, or - for stdout
    #[arg(value_name = "FILE", value_parser = input::path())]
    #[arg(required_unless_present_any = ["to", "resume_writes"])]
    #[arg(conflicts_with_all = NOT_FOR_FILES)]
    pub(crate) file: Option<PathBuf>,
    /// Namespace id; a token does not select it [default: 0]
    #[arg(long, value_name = "ID")]
    pub(crate) namespace: Option<u32>,
    /// Leave out and list Bloom filters; with --to, the search indexes that the target refuses
    #[arg(long, conflicts_with_all = ["cut_over", "resume_writes"])]
    pub(crate) skip_unsupported: bool,
    /// Redis, Valkey or NeoKV to write to, as `redis://USER:PASSWORD@HOST:PORT`; rediss uses TLS
    #[arg(long, value_name = "URL", value_parser = secret_url)]
    #[arg(requires = "stage", help_heading = TO)]
    pub(crate) to: Option<SecretUrl>,
    /// File that contains the password of the target; overrides the one in the URL
    #[arg(long, value_name = "FILE", value_parser = input::secret_file(), help_heading = TO)]
    pub(crate) to_password_file: Option<SecretFile>,
    /// CA certificates of the target (PEM) [default: those of the system]
    #[arg(long, value_name = "FILE", value_parser = input::path(), help_heading = TO)]
    pub(crate) to_ca: Option<PathBuf>,
    /// Accept any certificate that --to-ca has signed, whichever host it names
    #[arg(long, requires = "to_ca", help_heading = TO)]
    pub(crate) to_skip_hostname_check: bool,
    /// Client certificate, for a target that requires one (PEM)
    #[arg(long, value_name = "FILE", value_parser = input::path())]
    #[arg(requires = "to_key", help_heading = TO)]
    pub(crate) to_cert: Option<PathBuf>,
    /// Private key of that certificate (PEM)
    #[arg(long, value_name = "FILE", value_parser = input::path())]
    #[arg(requires = "to_cert", help_heading = TO)]
    pub(crate) to_key: Option<PathBuf>,
    /// Copy the keys, then keep applying their changes; resumes where an earlier run stopped
    #[arg(long, group = "stage", requires = "to", help_heading = TO)]
    pub(crate) follow: bool,
    /// Delete the target's keys, functions and indexes, and copy the source from the start
    #[arg(long, conflicts_with = "cut_over", help_heading = TO)]
    pub(crate) full_copy: bool,
    /// Compare both sides, make the source refuse writes, and end the export
    #[arg(long, group = "stage", requires = "to", help_heading = TO)]
    pub(crate) cut_over: bool,
    /// Maximum time for which --cut-over stops the source's writes to compare the last keys
    #[arg(long, default_value = "30s", value_name = "TIME")]
    #[arg(value_parser = crate::cluster::duration, conflicts_with = "follow", help_heading = TO)]
    pub(crate) max_pause: Duration,
    /// Let the source take writes after --cut-over; they are not copied, so stop the writers first
    #[arg(long, conflicts_with = "follow", help_heading = TO)]
    pub(crate) keep_source_writable: bool,
    /// Time without a write after which --keep-source-writable ends the export
    #[arg(long, default_value = "1s", value_name = "TIME")]
    #[arg(value_parser = crate::cluster::duration, conflicts_with = "follow", help_heading = TO)]
    pub(crate) quiet_period: Duration,
    /// Maximum time for which --keep-source-writable waits for the writes to stop
    #[arg(long, default_value = "1m", value_name = "TIME")]
    #[arg(value_parser = crate::cluster::duration, conflicts_with = "follow", help_heading = TO)]
    pub(crate) max_wait: Duration,
    /// Cut over although the target lacks keyspace events of the source
    #[arg(long, conflicts_with = "follow", help_heading = TO)]
    pub(crate) allow_other_settings: bool,
    /// Cut over with what the target has, because the source is lost
    #[arg(long, conflicts_with = "follow", help_heading = TO)]
    pub(crate) without_source: bool,
    /// Let the namespace take writes again after --cut-over; it lacks those of the target
    #[arg(long, conflicts_with = "file", conflicts_with_all = NOT_FOR_FILES, help_heading = TO)]
    pub(crate) resume_writes: bool,
}

/// The options of an export into a server.
const NOT_FOR_FILES: [&str; 15] = [
    "to",
    "to_password_file",
    "to_ca",
    "to_skip_hostname_check",
    "to_cert",
    "to_key",
    "follow",
    "full_copy",
    "cut_over",
    "keep_source_writable",
    "max_pause",
    "quiet_period",
    "max_wait",
    "allow_other_settings",
    "without_source",
];

impl Export {
    /// The certificates for the target.
    pub(crate) fn tls(&self) -> tls::Options {
        tls::Options {
            ca: self.to_ca.clone(),
            cert: self.to_cert.clone(),
            key: self.to_key.clone(),
            name: None,
            skips_hostname_check: self.to_skip_hostname_check,
        }
    }
}

/// A URL that may contain a password. It is parsed later, because clap's errors would quote it.
#[derive(Clone)]
pub(crate) struct SecretUrl(pub String);

impl fmt::Debug for SecretUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretUrl(..)")
    }
}

fn secret_url(text: &str) -> Result<SecretUrl, Infallible> {
    Ok(SecretUrl(text.to_owned()))
}

fn size(text: &str) -> Result<usize, String> {
    let size = neokv_options::parse_size(text).map_err(|error| error.to_string())?;
    Ok(usize::try_from(size).unwrap_or(usize::MAX))
}
