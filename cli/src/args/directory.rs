//! Arguments of the commands that read keys and logs.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use neokv_encoding::metadata::KeyType;

use super::{TEMPLATE, User, bytes, data_type, number, slot};
use crate::bytes_input::BytesArg;
use crate::input;

/// What `get` reads.
#[derive(Clone, Debug, Args)]
pub struct Get {
    /// The key
    #[command(flatten)]
    pub user: User,
    /// Maximum number of elements to show; 0 shows all
    #[arg(long, default_value_t = 100, value_name = "N")]
    pub limit: usize,
    /// Show the full value; otherwise table output stops after 1 MiB
    #[arg(long)]
    pub full: bool,
}

/// Arguments of `dump-key`.
#[derive(Clone, Debug, Args)]
pub struct DumpKey {
    /// The key
    #[command(flatten)]
    pub user: User,
    /// Maximum number of rows to show per group; 0 shows all
    #[arg(long, default_value_t = 20, value_name = "N")]
    pub limit: usize,
    /// Which rows to explain byte by byte
    #[arg(long, value_enum, default_value_t = Annotate::First)]
    pub annotate: Annotate,
}

/// What `time` reads.
#[derive(Clone, Debug, Args)]
pub struct Time {
    /// The key
    #[command(flatten)]
    pub user: User,
    /// Show the value as of this Raft log index
    #[arg(long, value_name = "INDEX", value_parser = number)]
    pub at: Option<u64>,
    /// Maximum number of entries to list, keeping the newest; 0 lists all
    #[arg(long, default_value_t = 20, value_name = "N")]
    pub limit: usize,
    /// Show whole commands and values instead of the first 4 KiB (1 MiB for --at)
    #[arg(long)]
    pub full: bool,
}

/// Which rows are shown byte by byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Annotate {
    /// The first row of each group
    First,
    /// All rows
    All,
    /// No rows
    None,
}

/// Commands about the log.
#[derive(Clone, Debug, Subcommand)]
pub enum Raft {
    /// List the entries of a Region's Raft log
    ///
    /// A command can appear twice: if it exceeds the limits of a log entry, it is skipped and then
    /// proposed again in a later entry.
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl raft log                          the last entries
  neoctl raft log --from 100 --to 120
  neoctl raft log --region 7 --limit 0     all entries on this store")]
    Log(RaftLog),
    /// Explain one log entry byte by byte
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl raft entry 3")]
    Entry(EntryAt),
    /// Show the rows that a log entry wrote, and the resulting values
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl raft replay 3")]
    Replay(EntryAt),
    /// Draw a sequence diagram of the Raft messages between a Region's replicas
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 raft messages --region 4")]
    Messages {
        /// Region id; required if there is more than one Region
        #[arg(long, value_parser = number)]
        region: Option<u64>,
        /// Only show messages up to this term
        #[arg(long, value_parser = number)]
        term: Option<u64>,
    },
    /// Show how each leader was elected; with --region, also votes, snapshots and log repairs
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 raft timeline --region 4")]
    Timeline {
        /// Show all events of this Region
        #[arg(long, value_parser = number)]
        region: Option<u64>,
    },
    /// Show votes and log positions
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl raft state
  neoctl raft state --region 1")]
    State {
        /// Only show this Region
        #[arg(long, value_parser = number)]
        region: Option<u64>,
    },
    /// Compare a Region's Raft log between two replicas
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl raft diff /var/lib/neokv --region 1
  neoctl --meta 10.0.0.1:8010 raft diff 2 --region 4    the leader and store 2")]
    Diff {
        /// Store to compare with: its data directory, or its id if --meta is given
        #[arg(value_name = "OTHER", value_parser = input::path())]
        other: PathBuf,
        /// Region id; required if the store has more than one Region
        #[arg(long, value_parser = number)]
        region: Option<u64>,
    },
}

/// One entry of a log.
#[derive(Clone, Copy, Debug, Args)]
pub struct EntryAt {
    /// Log index of the entry
    #[arg(value_parser = number)]
    pub index: u64,
    /// Region id; required if there is more than one Region
    #[arg(long, value_parser = number)]
    pub region: Option<u64>,
}

/// Arguments of `raft log`.
#[derive(Clone, Debug, Args)]
pub struct RaftLog {
    /// Only list entries of this kind
    #[arg(long, value_parser = ["command", "blank", "membership", "admin"])]
    pub kind: Option<String>,
    /// Keep printing entries as they are committed, until Ctrl-C
    #[arg(short, long, conflicts_with_all = ["to", "watch", "replay"])]
    pub follow: bool,
    /// Region id; required if the store has more than one Region
    #[arg(long, value_parser = number)]
    pub region: Option<u64>,
    /// First index to show [default: show the newest entries]
    #[arg(long, value_parser = number)]
    pub from: Option<u64>,
    /// Last index to show (inclusive)
    #[arg(long, value_parser = number)]
    pub to: Option<u64>,
    /// Maximum number of entries to show; 0 shows all
    #[arg(long, default_value_t = 50, value_name = "N")]
    pub limit: usize,
}

/// Commands about user keys.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum KeysAction {
    /// List keys with their type, size and expiry, ordered by slot, namespace and name
    #[command(visible_alias = "scan", help_template = TEMPLATE, before_help = "\
Examples:
  neoctl keys list
  neoctl keys list --prefix user: --limit 0
  neoctl keys list --slot 8000
  neoctl keys list --type string --limit 1
  neoctl keys list --from hex:31aa000000006772656574696e67")]
    List {
        /// Which keys
        #[command(flatten)]
        filter: FilterArgs,
        /// Maximum number of keys to list; 0 lists all
        #[arg(long, default_value_t = 50, value_name = "N")]
        limit: usize,
    },
    /// Count the keys of each type
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl keys count --prefix user:")]
    Count(FilterArgs),
    /// Show a histogram of key sizes for each type
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl keys sizes")]
    Sizes(FilterArgs),
    /// List the keys of each type that have the most bytes; this reads all their elements
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl keys big --limit 3")]
    Big {
        /// Which keys
        #[command(flatten)]
        filter: FilterArgs,
        /// Maximum number of keys per type; 0 lists all
        #[arg(long, default_value_t = 5, value_name = "N")]
        limit: usize,
    },
}

/// Some of the keys of a store.
#[derive(Clone, Debug, Args)]
pub(crate) struct FilterArgs {
    /// Only include keys in this slot
    #[arg(long, value_parser = slot())]
    pub slot: Option<u16>,
    /// Only include keys in this namespace
    #[arg(long)]
    pub namespace: Option<u32>,
    /// Only include keys with this prefix
    #[arg(long, value_name = "BYTES", value_parser = bytes())]
    pub prefix: Option<BytesArg>,
    /// Only include keys of this type
    #[arg(long = "type", value_name = "TYPE", value_parser = data_type())]
    pub kind: Option<KeyType>,
    /// Resume from the cursor printed by a truncated or interrupted run
    #[arg(long, value_name = "CURSOR", value_parser = bytes())]
    pub from: Option<BytesArg>,
}
