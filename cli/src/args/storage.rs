//! Arguments of the commands about the files of a store.

use clap::Subcommand;
use neokv_encoding::family::Family;

use super::{TEMPLATE, bytes, family};
use crate::bytes_input::BytesArg;

/// Commands about the files of a store.
#[derive(Clone, Debug, Subcommand)]
pub enum Storage {
    /// Look into the files that hold the rows
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl sst list --key greeting    the files that a read of it asks")]
    Sst(Sst),
    /// Look at the column families
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl cf stats")]
    Cf(Cf),
    /// List the last writes in the write-ahead log of a store
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl wal --family raft_log --limit 3")]
    Wal {
        /// Only writes to this family
        #[arg(long, value_parser = family())]
        family: Option<Family>,
        /// Most writes to list; 0 lists all
        #[arg(long, default_value_t = 50, value_name = "N")]
        limit: usize,
    },
    /// Bring all rows of a store from memory into files
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl flush --dry-run")]
    Flush,
    /// Write the files of a store anew, without what is deleted
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl compact --family subkey --dry-run")]
    Compact {
        /// Only the files of this family
        #[arg(long, value_parser = family())]
        family: Option<Family>,
    },
}

/// Commands about sorted string tables.
#[derive(Clone, Debug, Subcommand)]
pub enum Sst {
    /// List the files by family, in the order in which reads ask them
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl sst list --key greeting")]
    List {
        /// Only the files of this family
        #[arg(long, value_parser = family())]
        family: Option<Family>,
        /// Only the files in whose range this user key is
        #[arg(long, value_parser = bytes())]
        key: Option<BytesArg>,
        /// The namespace of that key
        #[arg(long, default_value_t = 0, requires = "key")]
        namespace: u32,
    },
    /// Show what RocksDB has noted in a file about it
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl sst props 42")]
    Props {
        /// Its name, or its number
        file: String,
    },
    /// List the rows of a file, also those that newer files hide
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl sst keys 42 --limit 5")]
    Keys {
        /// Its name, or its number
        file: String,
        /// Begin at this slot, in a family of data
        #[arg(long, value_parser = super::slot())]
        slot: Option<u16>,
        /// Most rows to list; 0 lists all
        #[arg(long, default_value_t = 50, value_name = "N")]
        limit: usize,
    },
}

/// Commands about column families.
#[derive(Clone, Copy, Debug, Subcommand)]
pub enum Cf {
    /// Show rows, files by level, and memory of each
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl cf stats")]
    Stats,
}
