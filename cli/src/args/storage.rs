//! Arguments of the commands about the files of a store.

use clap::Subcommand;
use neokv_encoding::family::Family;

use super::{TEMPLATE, bytes, family};
use crate::bytes_input::BytesArg;

/// Commands about the files of a store.
#[derive(Clone, Debug, Subcommand)]
pub enum Storage {
    /// Inspect SST files
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl sst list --key greeting    the files that may contain this key")]
    Sst(Sst),
    /// Inspect column families
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl cf stats")]
    Cf(Cf),
    /// List the most recent writes in a store's write-ahead log
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl wal --family raft_log --limit 3")]
    Wal {
        /// Only list writes to this column family
        #[arg(long, value_parser = family())]
        family: Option<Family>,
        /// Maximum number of writes to list; 0 lists all
        #[arg(long, default_value_t = 50, value_name = "N")]
        limit: usize,
    },
    /// Flush a store's in-memory rows to SST files
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl flush --dry-run")]
    Flush,
    /// Compact a store's SST files to reclaim space, and show what was merged and dropped
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl compact --family subkey --dry-run    use --write instead to compact")]
    Compact {
        /// Only include this column family
        #[arg(long, value_parser = family())]
        family: Option<Family>,
    },
}

/// Commands about sorted string tables.
#[derive(Clone, Debug, Subcommand)]
pub enum Sst {
    /// List SST files by column family, in lookup order
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl sst list --key greeting")]
    List {
        /// Only include this column family
        #[arg(long, value_parser = family())]
        family: Option<Family>,
        /// Only list files whose key range covers this key
        #[arg(long, value_parser = bytes())]
        key: Option<BytesArg>,
        /// Namespace id of --key
        #[arg(long, default_value_t = 0, requires = "key")]
        namespace: u32,
    },
    /// Show the files, rows and tombstones in each level of each column family
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl sst levels")]
    Levels,
    /// List the deleted keys whose tombstones are still in SST files
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl sst tombstones --family metadata")]
    Tombstones {
        /// Only include this column family
        #[arg(long, value_parser = family())]
        family: Option<Family>,
        /// Maximum number of tombstones to list; 0 lists all
        #[arg(long, default_value_t = 50, value_name = "N")]
        limit: usize,
    },
    /// Show the RocksDB table properties of an SST file
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl sst props 42")]
    Props {
        /// File name or number
        file: String,
    },
    /// List the rows of an SST file, including those shadowed by newer files
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl sst keys 42 --limit 5")]
    Keys {
        /// File name or number
        file: String,
        /// Start at this slot (data column families only)
        #[arg(long, value_parser = super::slot())]
        slot: Option<u16>,
        /// Maximum number of rows to list; 0 lists all
        #[arg(long, default_value_t = 50, value_name = "N")]
        limit: usize,
    },
}

/// Commands about column families.
#[derive(Clone, Copy, Debug, Subcommand)]
pub enum Cf {
    /// Show row counts, files per level and memory use for each column family
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl cf stats")]
    Stats,
}
