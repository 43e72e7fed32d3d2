//! Arguments of the commands that are Redis clients, or count what those send.

use std::time::Duration;

use bytes::Bytes;
use clap::{Args, value_parser};

use super::bytes;
use crate::bytes_input::BytesArg;
use crate::cluster::duration;
use crate::environment::Environment;
use crate::error::CliError;
use crate::load::Commands;

/// The words of a Redis command.
#[derive(Clone, Debug, Args)]
pub struct RedisCommand {
    /// The command and its arguments; after -- also those that begin with -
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
    /// Have the store bring its rows into files now, and follow them there
    #[arg(long)]
    pub flush: bool,
    /// The namespace that the token in NEOKV_PASSWORD leads to
    #[arg(long, default_value_t = 0)]
    pub namespace: u32,
}

/// Arguments of `bench`.
#[derive(Clone, Copy, Debug, Args)]
pub struct Bench {
    /// Clients, each of which waits for its reply before it sends again
    #[arg(long, default_value_t = 32, value_name = "N")]
    #[arg(value_parser = value_parser!(u16).range(1..=1024))]
    pub clients: u16,
    /// How long SET is measured, and then GET
    #[arg(long, default_value = "5s", value_name = "TIME", value_parser = duration)]
    pub time: Duration,
    /// Keys to choose from
    #[arg(long, default_value_t = 10_000, value_name = "N")]
    #[arg(value_parser = value_parser!(u32).range(1..))]
    pub keys: u32,
    /// Bytes of a value
    #[arg(long, default_value_t = 64, value_name = "N")]
    pub size: u16,
}

/// Arguments of `slot heat` and `region top`.
#[derive(Clone, Copy, Debug, Args)]
pub struct Top {
    /// The commands to sort by
    #[arg(long, value_enum, default_value_t = Commands::All)]
    pub by: Commands,
    /// How long they are counted
    #[arg(long, default_value = "1s", value_name = "TIME", value_parser = duration)]
    pub time: Duration,
    /// Most rows to list; 0 lists all
    #[arg(long, default_value_t = 10, value_name = "N")]
    pub limit: usize,
}
