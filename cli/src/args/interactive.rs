//! Arguments of the commands that go on until the user ends them.

use std::ffi::OsString;

use clap::{Args, Subcommand, value_parser};

use super::TEMPLATE;

/// Commands that go on until the user ends them.
#[derive(Clone, Debug, Subcommand)]
pub enum Interactive {
    /// Start neotui, a live dashboard for a cluster, server or data directory
    #[command(disable_help_flag = true)]
    Tui {
        /// Options to pass to neotui; --help lists them
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        options: Vec<OsString>,
    },
    /// Learn how NeoKV works, with interactive lessons on temporary servers
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl learn         list the lessons
  neoctl learn keys    start a lesson, by name or number")]
    Learn {
        /// Name or number of the lesson
        lesson: Option<String>,
    },
    /// Take a quiz about the keys and Regions of your own store or cluster
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl quiz --seed 7")]
    Quiz {
        /// Random seed; the same seed and data give the same questions
        #[arg(long, value_name = "N")]
        seed: Option<u64>,
    },
    /// Run a local cluster of three meta servers and three stores, until Ctrl-C
    ///
    /// Data and logs are kept in ./neokv-cluster (or --dir) and reused by the next run. If you kill
    /// a server, it is restarted after 20 seconds. It also serves the web console, on a free port.
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl playground --port 9001 --dry-run
  neoctl playground --regions 2 --dry-run -- --proxy --cluster-mode no")]
    Playground(PlaygroundArgs),
}

/// Arguments of `playground`.
#[derive(Clone, Debug, Args)]
pub struct PlaygroundArgs {
    /// Redis port of the first store; the cluster uses up to 5 consecutive ports starting at each
    /// of PORT, PORT+100, PORT+200 and PORT+300
    #[arg(long, default_value_t = 7001, value_parser = value_parser!(u16).range(1..=65_000))]
    pub port: u16,
    /// Minimum number of stores, from 3 to 5; those of an earlier run start too
    #[arg(long, default_value_t = 3, value_name = "N")]
    #[arg(value_parser = value_parser!(u16).range(3..=5))]
    pub stores: u16,
    /// Number of Regions that a new cluster starts with
    #[arg(long, default_value_t = 1, value_name = "N")]
    #[arg(value_parser = value_parser!(u16).range(1..=1024))]
    pub regions: u16,
    /// Options for every store, as neostore --help lists them; with --proxy --cluster-mode no,
    /// transactions can span Regions
    #[arg(last = true, value_name = "STORE_OPTION")]
    pub store_options: Vec<String>,
}
