//! Arguments of `changes`.

use clap::{Args, value_parser};
use neokv_encoding::journal::Id;
use neokv_redis::namespace::DATABASES;

use super::bytes;
use crate::bytes_input::BytesArg;

/// Arguments of `changes`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ChangesArgs {
    /// Glob pattern of keys, as in SCAN; a flush matches every pattern
    #[arg(value_name = "PATTERN", value_parser = bytes())]
    pub pattern: Option<BytesArg>,
    /// Ops to show, such as set,del,flush; these are effects, so INCR is a set
    #[arg(long, value_name = "OP", value_delimiter = ',')]
    pub op: Vec<String>,
    /// Namespace to show [default: all]
    #[arg(long, value_name = "ID")]
    pub namespace: Option<u32>,
    /// Database to show [default: all]
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(..i64::from(DATABASES)))]
    pub db: Option<u8>,
    /// First time to show: 2026-12-31T14:05:00Z, "10 minutes ago" [default: the oldest change; with
    /// --follow, now]
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Last time to show [default: now]
    #[arg(long, value_name = "TIME", conflicts_with = "follow")]
    pub until: Option<String>,
    /// ID of the change to resume after; fails if later ones were trimmed
    #[arg(long, value_name = "ID", conflicts_with = "since")]
    pub after: Option<Id>,
    /// Maximum number of changes; 0 shows all [default: 100; with --follow, 0]
    #[arg(long, value_name = "N")]
    pub limit: Option<usize>,
    /// Print new changes as they happen, until Ctrl-C
    #[arg(short, long)]
    pub follow: bool,
    /// Do not truncate long changes in the table
    #[arg(long)]
    pub full: bool,
}
