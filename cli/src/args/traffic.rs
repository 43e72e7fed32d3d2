//! Arguments of the commands that are Redis clients, or count what those send.

use std::time::Duration;

use bytes::Bytes;
use clap::{Args, Subcommand, value_parser};

use super::{TEMPLATE, bytes};
use crate::bytes_input::BytesArg;
use crate::cluster::duration;
use crate::environment::Environment;
use crate::error::CliError;
use crate::load::Commands;

/// The words of a Redis command.
#[derive(Clone, Debug, Args)]
pub struct RedisCommand {
    /// Redis command and arguments; put -- before arguments that start with -
    #[arg(value_name = "WORD", required = true, value_parser = bytes())]
    #[arg(allow_negative_numbers = true)]
    words: Vec<BytesArg>,
}

impl RedisCommand {
    /// The words as bytes.
    ///
    /// # Errors
    /// Bytes that are not written as they should be.
    pub fn read(&self, environment: &mut Environment<'_>) -> Result<Vec<Bytes>, CliError> {
        self.words.iter().map(|word| word.read("WORD", environment)).collect()
    }
}

/// Arguments of `trace`.
#[derive(Clone, Debug, Args)]
pub struct Trace {
    /// The command
    #[command(flatten)]
    pub command: RedisCommand,
    /// Flush the store, and show which SST files the rows end up in
    #[arg(long)]
    pub flush: bool,
    /// Id of the namespace that your token (--password-file or NEOKV_PASSWORD) belongs to
    #[arg(long, default_value_t = 0)]
    pub namespace: u32,
}

/// Arguments of `bench`.
#[derive(Clone, Copy, Debug, Args)]
pub struct Bench {
    /// Number of concurrent clients, each with one request in flight
    #[arg(long, default_value_t = 32, value_name = "N")]
    #[arg(value_parser = value_parser!(u16).range(1..=1024))]
    pub clients: u16,
    /// Duration of each phase (SET, then GET)
    #[arg(long, default_value = "5s", value_name = "TIME", value_parser = duration)]
    pub time: Duration,
    /// Number of distinct keys
    #[arg(long, default_value_t = 10_000, value_name = "N")]
    #[arg(value_parser = value_parser!(u32).range(1..))]
    pub keys: u32,
    /// Value size in bytes (64, 4kb), below 64 KiB
    #[arg(long, default_value_t = 64, value_name = "SIZE", value_parser = value_size)]
    pub size: u16,
}

/// Arguments of `slot heat` and `region top`.
#[derive(Clone, Copy, Debug, Args)]
pub struct Top {
    /// Type of traffic to rank by
    #[arg(long, value_enum, default_value_t = Commands::All)]
    pub by: Commands,
    /// Sampling duration
    #[arg(long, default_value = "1s", value_name = "TIME", value_parser = duration)]
    pub time: Duration,
    /// Maximum number of rows to list; 0 lists all
    #[arg(long, default_value_t = 10, value_name = "N")]
    pub limit: usize,
}

/// The commands of `top`.
#[derive(Clone, Copy, Debug, Subcommand)]
pub(crate) enum Culprits {
    /// List the keys that commands name most often, from a sample of MONITOR
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 top keys")]
    Keys(Sampling),
    /// List the connections that send the most commands
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 top clients")]
    Clients(Sampling),
    /// List the latest entries of the slow logs
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 top slow")]
    Slow {
        /// Maximum number of rows to list; 0 lists all
        #[arg(long, default_value_t = 10, value_name = "N")]
        limit: usize,
    },
}

/// Arguments of `top keys` and `top clients`.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Sampling {
    /// Sampling duration
    #[arg(long, default_value = "1s", value_name = "TIME", value_parser = duration)]
    pub time: Duration,
    /// Maximum number of rows to list; 0 lists all
    #[arg(long, default_value_t = 10, value_name = "N")]
    pub limit: usize,
}

fn value_size(text: &str) -> Result<u16, String> {
    let size = neokv_options::parse_size(text).map_err(|error| error.to_string())?;
    u16::try_from(size).map_err(|_| format!("must be at most {} bytes", u16::MAX))
}
