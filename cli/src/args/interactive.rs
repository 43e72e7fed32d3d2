//! Arguments of the commands that go on until the user ends them.

use std::ffi::OsString;

use clap::{Subcommand, value_parser};

use super::TEMPLATE;

/// Commands that go on until the user ends them.
#[derive(Clone, Debug, Subcommand)]
pub enum Interactive {
    /// Watch a cluster, a server or a directory on one screen: starts neotui
    #[command(disable_help_flag = true)]
    Tui {
        /// The options of neotui; --help lists them
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        options: Vec<OsString>,
    },
    /// Learn how the store works, on servers that each lesson starts for itself
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl learn         lists the lessons
  neoctl learn keys    plays one; its number does as well")]
    Learn {
        /// Name or number of the lesson
        lesson: Option<String>,
    },
    /// Answer questions about the keys and Regions of your own store or cluster
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl quiz --seed 7")]
    Quiz {
        /// The same number asks the same questions of the same state
        #[arg(long, value_name = "N")]
        seed: Option<u64>,
    },
    /// Run three meta servers and three stores on this machine, until Ctrl-C
    ///
    /// Data and logs are in ./neokv-cluster, or in --dir. The next start goes on with them. A
    /// server that you kill starts again after 20 seconds.
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl playground --port 9001 --dry-run")]
    Playground {
        /// Redis port of the first store; others follow it, and 100, 200 and 300 above
        #[arg(long, default_value_t = 7001, value_parser = value_parser!(u16).range(1..=65_000))]
        port: u16,
    },
}
