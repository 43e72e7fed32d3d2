//! Arguments of the commands that read keys and logs.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use neokv_encoding::metadata::DataType;

use super::{TEMPLATE, User, bytes, data_type, number, slot};
use crate::bytes_input::BytesArg;

/// Arguments of `get`.
#[derive(Clone, Debug, Args)]
pub struct Get {
    /// The key
    #[command(flatten)]
    pub user: User,
    /// Most elements to show; 0 shows all
    #[arg(long, default_value_t = 100, value_name = "N")]
    pub limit: usize,
}

/// Arguments of `dump-key`.
#[derive(Clone, Debug, Args)]
pub struct DumpKey {
    /// The key
    #[command(flatten)]
    pub user: User,
    /// Most rows of each group to show; 0 shows all
    #[arg(long, default_value_t = 20, value_name = "N")]
    pub limit: usize,
    /// Rows to show byte by byte: the first of each group, all, or none
    #[arg(long, value_enum, default_value_t = Annotate::First)]
    pub annotate: Annotate,
}

/// Arguments of `time`.
#[derive(Clone, Debug, Args)]
pub struct Time {
    /// The key
    #[command(flatten)]
    pub user: User,
    /// Show its value as of this entry of its Region's log
    #[arg(long, value_name = "INDEX", value_parser = number)]
    pub at: Option<u64>,
    /// Most entries to list, the last ones; 0 lists all
    #[arg(long, default_value_t = 20, value_name = "N")]
    pub limit: usize,
}

/// Which rows are shown byte by byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Annotate {
    /// The first of each group
    First,
    /// All
    All,
    /// None
    None,
}

/// Commands about the log.
#[derive(Clone, Debug, Subcommand)]
pub enum Raft {
    /// List entries of the log: what every replica applies, in order
    ///
    /// Commands that did not fit into the bounds of their entry were left out of it. They appear
    /// again in a later entry.
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl raft log                          the last entries
  neoctl raft log --from 100 --to 120
  neoctl raft log --region 7 --limit 0     all that the store has")]
    Log(RaftLog),
    /// Show one entry byte by byte
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl raft entry 3")]
    Entry(EntryAt),
    /// Show the rows that one entry has written, and the values that they make
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl raft replay 3")]
    Replay(EntryAt),
    /// Draw the messages between the replicas of a Region, with their answers
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 raft messages --region 4")]
    Messages {
        /// The Region; needed if there are several
        #[arg(long, value_parser = number)]
        region: Option<u64>,
        /// Leave out later terms
        #[arg(long, value_parser = number)]
        term: Option<u64>,
    },
    /// Tell why each leader leads; of one Region also its votes, snapshots and repairs
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 raft timeline --region 4")]
    Timeline {
        /// Only this Region, with all its events
        #[arg(long, value_parser = number)]
        region: Option<u64>,
    },
    /// Show votes and log positions
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl raft state
  neoctl raft state --region 1")]
    State {
        /// Only this Region
        #[arg(long, value_parser = number)]
        region: Option<u64>,
    },
    /// Compare the log of a Region with that of another replica
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl raft diff /var/lib/neokv --region 1
  neoctl --meta 10.0.0.1:8010 raft diff 2 --region 4    the leader and store 2")]
    Diff {
        /// The other store: its data directory, or with --meta its id
        #[arg(value_name = "OTHER")]
        other: PathBuf,
        /// The Region; needed if the store has several
        #[arg(long, value_parser = number)]
        region: Option<u64>,
    },
}

/// One entry of a log.
#[derive(Clone, Copy, Debug, Args)]
pub struct EntryAt {
    /// Its index
    #[arg(value_parser = number)]
    pub index: u64,
    /// The Region; needed if there are several
    #[arg(long, value_parser = number)]
    pub region: Option<u64>,
}

/// Arguments of `raft log`.
#[derive(Clone, Debug, Args)]
pub struct RaftLog {
    /// Only entries of this kind
    #[arg(long, alias = "type", value_parser = ["command", "blank", "membership", "admin"])]
    pub kind: Option<String>,
    /// Go on to print entries as they are committed, until Ctrl-C
    #[arg(short, long, conflicts_with_all = ["to", "watch", "replay"])]
    pub follow: bool,
    /// The Region; needed if the store has several
    #[arg(long, value_parser = number)]
    pub region: Option<u64>,
    /// First index [default: so that the last entries are shown]
    #[arg(long, value_parser = number)]
    pub from: Option<u64>,
    /// Last index, included
    #[arg(long, value_parser = number)]
    pub to: Option<u64>,
    /// Most entries to show; 0 shows all
    #[arg(long, default_value_t = 50, value_name = "N")]
    pub limit: usize,
}

/// Commands about user keys.
#[derive(Clone, Debug, Subcommand)]
pub enum Keys {
    /// List keys by slot, namespace and name, with type, size and expiry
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
        filter: KeyFilter,
        /// Most keys to list; 0 lists all
        #[arg(long, default_value_t = 50, value_name = "N")]
        limit: usize,
    },
    /// Count the keys of each type
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl keys count --prefix user:")]
    Count(KeyFilter),
    /// Show how many keys of each type have which size
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl keys sizes")]
    Sizes(KeyFilter),
    /// List the largest keys of each type
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl keys big --limit 3")]
    Big {
        /// Which keys
        #[command(flatten)]
        filter: KeyFilter,
        /// Most keys of each type; 0 lists all
        #[arg(long, default_value_t = 5, value_name = "N")]
        limit: usize,
    },
}

/// Some of the keys of a store.
#[derive(Clone, Debug, Args)]
pub struct KeyFilter {
    /// Only keys of this slot
    #[arg(long, value_parser = slot())]
    pub slot: Option<u16>,
    /// Only keys of this namespace
    #[arg(long)]
    pub namespace: Option<u32>,
    /// Only keys that begin with these bytes
    #[arg(long, value_name = "BYTES", value_parser = bytes())]
    pub prefix: Option<BytesArg>,
    /// Only keys of this type
    #[arg(long = "type", value_name = "TYPE", value_parser = data_type())]
    pub kind: Option<DataType>,
    /// Go on where the limit or Ctrl-C has ended an answer, which names the cursor
    #[arg(long, value_name = "CURSOR", value_parser = bytes())]
    pub from: Option<BytesArg>,
}
