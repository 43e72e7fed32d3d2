//! The command line.
//!
//! This module declares arguments and help texts; [`crate::bytes_input`] reads the bytes in them.
//! Help begins with examples, because most readers look for one line to copy.

mod backup;
mod diagnose;
mod directory;
mod encode;
mod health;
mod interactive;
mod live;
mod storage;
mod traffic;
mod transfer;
mod web;

use std::ffi::OsString;
use std::time::Duration;

use clap::builder::{OsStringValueParser, PossibleValuesParser, TypedValueParser};
use clap::{Args as ClapArgs, CommandFactory as _, Parser, Subcommand};
use clap_complete::Shell;
use neokv_encoding::family::Family;
use neokv_encoding::key::{RaftStateKind, RegionKind, UserKey};
use neokv_encoding::metadata::KeyType;
use neokv_encoding::slot::SLOTS;

pub use self::backup::{Backup, BackupLocation, CreateBackup, OneBackup, PruneBackups};
pub use self::diagnose::{Audit, Debugging, Diagnose};
pub(crate) use self::directory::FilterArgs;
pub use self::directory::{Annotate, DumpKey, EntryAt, Get, KeyFilter, Keys, Raft, RaftLog, Time};
pub use self::encode::{
    CollectionArgs, CollectionValue, DataKey, Encode, EncodedValue, StringValue, SystemKey,
};
#[doc(hidden)]
pub use self::health::{Health, StoreWait};
pub use self::interactive::Interactive;
pub use self::live::{
    Meta, Namespace, OnStore, PutNamespace, Recover, Region, RegionChange, Scheduling, Store,
};
pub use self::storage::{Cf, Sst, Storage};
pub use self::traffic::{Bench, RedisCommand, Top, Trace};
pub use self::transfer::{Export, Import, ImportUsers, Transfer};
#[doc(hidden)]
pub use self::web::Web;
use crate::bytes_input::BytesArg;
pub use crate::compat::args::*;
use crate::environment::Environment;
use crate::error::CliError;
use crate::target::Target;
use crate::{cluster, guard, input, output, variables};

/// Examples before usage.
const TEMPLATE: &str = "{about}\n\n{before-help}{usage-heading} {usage}\n\n{all-args}{after-help}";

const EXAMPLES: &str = "\
Examples:
  neoctl status                           show whether the servers are healthy
  neoctl doctor                           find problems and suggest fixes
  neoctl keys list                        list keys with type, size and expiry
  neoctl dump-key greeting                show a key's Region, store and bytes
  neoctl time greeting                    list the log entries that wrote it
  neoctl raft timeline                    show elections and their causes
  neoctl explain hex:2f9600000000666f6f   explain an encoded key, byte by byte
  neoctl --dir /var/lib/neokv raft log    show another directory's Raft log
  neoctl --meta 10.0.0.1:8010 store list  list the stores of a live cluster
  neoctl tui                              open the live dashboard
  neoctl learn                            take interactive lessons";

const AFTER: &str = "\
Byte arguments accept hex:2f96…, b64:L5Y=, esc:a\\x00b, utf8:text, plain text
(treated as esc:), or - for stdin. Results go to stdout, messages to stderr.

Commands read from one store (--dir: its server if running, otherwise its files)
or from a live cluster (--meta). Flags take precedence over NEOKV_META, which
takes precedence over the directory. Nothing is modified without --write.
Log positions are written TERM-INDEX: applied 4-10 means entry 10 in term 4.

Exit codes: 0 success, 1 not found, different or unhealthy, 2 usage error,
3 cannot open the store or reach the cluster, 4 change rejected, 5 corrupt or
undecodable data (the readable part is printed), 6 no leader or timeout,
130 interrupted. Run neoctl explain NEO- to list the error codes.";

/// Ends the help of every subcommand.
const GLOBAL_OPTIONS: &str = "\
Global options (run neoctl --help for the full list):
  Source:   --dir, --offline, --replay, --meta, --store, --server, --profile
  Output:   -o/--output, --watch, -v/--verbose
  Changes:  -w/--write, --dry-run, --yes";

/// Inspect NeoKV data down to the byte, and operate a live cluster
#[derive(Clone, Debug, Parser)]
#[command(
    name = "neoctl",
    version,
    long_version = neokv_encoding::level::version(),
    before_help = EXAMPLES,
    after_help = AFTER,
    help_template = TEMPLATE,
    term_width = 80,
    arg_required_else_help = true,
    propagate_version = true
)]
pub struct Args {
    /// Who is asked
    #[command(flatten)]
    pub target: Target,
    /// Load default options from this profile in ~/.config/neokv/neoctl.toml
    #[arg(long, global = true, value_name = "NAME", display_order = output::GLOBAL + 4)]
    pub profile: Option<String>,
    /// Rerun the command at this interval (2s, 500ms); prints JSON Lines when piped
    #[arg(
        long,
        global = true,
        value_name = "TIME",
        display_order = output::GLOBAL + 5,
        value_parser = cluster::duration
    )]
    pub watch: Option<Duration>,
    /// Log each server request to stderr
    #[arg(short, long, global = true, display_order = output::GLOBAL + 6)]
    pub verbose: bool,
    /// What may be changed
    #[command(flatten)]
    pub guard: guard::Options,
    /// How the answer is printed
    #[command(flatten)]
    pub output: output::Options,
    /// What to do
    #[command(subcommand)]
    pub command: Command,
}

impl Args {
    /// The command line with its environment variables.
    #[must_use]
    pub fn with_variables() -> clap::Command {
        variables::declare(Args::command())
    }

    /// Reads a command line, which begins with the program's name. `command` is that of this type,
    /// perhaps with the defaults of a profile.
    ///
    /// # Errors
    /// It is wrong, or asks for help.
    pub fn read(command: clap::Command, line: &[OsString]) -> Result<Args, clap::Error> {
        let matches = with_short_help(command).try_get_matches_from(line);
        let matches = matches.map_err(|error| input::without_secret(error, line))?;
        let mut args = health::read(&matches)?;
        args.target.note_given(&matches);
        Ok(args)
    }
}

/// Replaces the global options in the help of every subcommand with a short list.
///
/// clap passes a global option down unless the subcommand has one with the same id. So each
/// subcommand gets hidden copies, which parse as the originals do.
fn with_short_help(program: clap::Command) -> clap::Command {
    let globals = program.get_arguments().filter(|arg| arg.is_global_set());
    let hidden: Vec<clap::Arg> = globals.map(|arg| arg.clone().hide(true)).collect();
    program.mut_subcommands(|mut command| {
        for arg in &hidden {
            let is_declared = command.get_arguments().any(|own| own.get_id() == arg.get_id());
            if !is_declared {
                command = command.arg(arg.clone());
            }
        }
        with_global_options_note(command)
    })
}

fn with_global_options_note(command: clap::Command) -> clap::Command {
    command.after_help(GLOBAL_OPTIONS).mut_subcommands(with_global_options_note)
}

/// The commands.
#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    /// Explain encoded bytes field by field, or describe an error code
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl explain hex:2f9600000000666f6f                    guess the format
  neoctl explain hex:2f9600000000666f6f --family metadata  decode a metadata key
  neoctl explain hex:810000000000000000 --family metadata --value
  neoctl explain --resp '*1\\r\\n$4\\r\\nPING\\r\\n'             the Redis protocol
  neoctl explain - --all < record.bin                      all interpretations
  neoctl explain NEO-D-0001                                an error code")]
    Explain(Explain),
    /// List the possible interpretations of some bytes, most likely first
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl decode hex:2f9600000000666f6f
  neoctl decode -o json - < record.bin")]
    Decode(Decode),
    /// Encode a key or a value: the inverse of explain
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl encode metadata-key user:{42}
  neoctl encode subkey user:{42} 7 name
  neoctl encode score-key board 7 -- -1.5 ada
  neoctl encode raft-log-key 1 42
  neoctl encode resp GET greeting
  neoctl encode entry --index 42 SET greeting hello
  neoctl encode hash --version 7 --size 2")]
    Encode(Encode),
    /// Show the value of a key, formatted as in redis-cli
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl get greeting
  neoctl get user:{42} --limit 0 -o csv
  neoctl --replay get greeting -o raw    raw bytes, from a stopped server")]
    #[command(arg = input::CommandFlags::full_arg(
        "Show the full value; otherwise table output stops after 1 MiB"
    ))]
    Get(Get),
    /// Show all rows stored for a key, across column families
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl dump-key greeting
  neoctl dump-key user:{42} --limit 5 --annotate all
  neoctl dump-key hex:00ff -o json")]
    DumpKey(DumpKey),
    /// Show a key's history: the log entries that wrote it, and its value after each
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl time greeting
  neoctl time greeting --at 3    the value and rows written at entry 3")]
    #[command(arg = input::CommandFlags::full_arg(
        "Show whole commands and values instead of the first 4 KiB (1 MiB for --at)"
    ))]
    Time(Time),

    /// Send a Redis command and trace it from RESP through the Raft log to storage
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl trace --dry-run SET a 1    show the routing; send nothing
  neoctl --meta 10.0.0.1:8010 trace --write --flush SET greeting hello
  neoctl --meta 10.0.0.1:8010 trace GET greeting")]
    Trace(Trace),

    /// List, count and measure keys
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl keys list
  neoctl keys count --prefix user:
  neoctl keys sizes
  neoctl keys big --limit 3")]
    Keys(Keys),
    /// Inspect Raft logs, state and elections
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl raft log                 the last entries
  neoctl raft log --from 1        starting at index 1
  neoctl raft state               votes and log positions
  neoctl raft timeline            elections and their causes")]
    Raft(Raft),
    /// Inspect Regions, and move their leaders and replicas
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl region list
  neoctl region show 1
  neoctl --meta 10.0.0.1:8010 region list")]
    Region(Region),
    /// Inspect, drain, label and remove stores
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl store show                           the store in this directory
  neoctl --meta 10.0.0.1:8010 store list      the stores of a live cluster
  neoctl --meta 10.0.0.1:8010 store drain 4 --write")]
    #[command(subcommands = [health::store_wait()])]
    Store(Store),
    /// Inspect and configure the meta servers and their scheduler
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010,10.0.0.2:8010 meta members
  neoctl --meta 10.0.0.1:8010 meta operators
  neoctl --meta 10.0.0.1:8010 meta schedulers
  neoctl --meta 10.0.0.1:8010 meta tso")]
    Meta(Meta),
    /// Compute hash slots, and show which Region owns each slot
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl slot of greeting
  neoctl --meta 10.0.0.1:8010 slot of greeting
  neoctl --meta 10.0.0.1:8010 slot map
  neoctl --meta 10.0.0.1:8010 slot heat --by writes")]
    Slot(Slot),
    /// Manage namespaces: isolated keyspaces within a cluster
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 namespace list
  neoctl --meta 10.0.0.1:8010 namespace put 7 --name shop --write")]
    Namespace(Namespace),
    /// Diagnose a data directory or a live cluster, and suggest fixes
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --dir /var/lib/neokv doctor
  neoctl --meta 10.0.0.1:8010 doctor")]
    Doctor,
    /// Check every row of a data directory for consistency
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --dir /var/lib/neokv verify")]
    Verify,
    /// Commands about the files of a store.
    #[command(flatten)]
    Storage(Storage),

    /// Measure SET and GET throughput and latency
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 bench --clients 4 --time 1s --write")]
    Bench(Bench),

    /// Create, list, verify and prune backups
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --dir /var/lib/neokv backup create /backups/neokv
  neoctl backup list /backups/neokv")]
    Backup(Backup),
    /// Restore a backup into an empty directory (--dir) or a new cluster (--meta)
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --dir /var/lib/restored restore /backups/neokv --write
  neoctl --meta 10.0.0.1:8010 restore /backups/neokv --backup 1 --write")]
    Restore(OneBackup),
    /// Commands about RDB files.
    #[command(flatten)]
    Transfer(Transfer),

    /// Recover Regions that have permanently lost their quorum
    #[command(subcommand, help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 recover plan --lost 2,3")]
    Recover(Recover),

    /// Commands that go on until the user ends them.
    #[command(flatten)]
    Interactive(Interactive),

    /// Print a shell completion script
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl completions bash    in ~/.bashrc: source <(neoctl completions bash)")]
    Completions {
        /// Shell to generate the script for
        shell: Shell,
    },
    /// Print a man page (view it with man -l -)
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl man
  neoctl man raft log")]
    Man {
        /// Command to print the page for
        #[arg(value_name = "COMMAND")]
        words: Vec<String>,
    },
}

/// Arguments of `explain`.
#[derive(Clone, Debug, ClapArgs)]
pub struct Explain {
    /// Input bytes: hex:…, b64:…, esc:…, utf8:…, plain text, or - for stdin
    /// (at most 1 MiB)
    #[arg(value_name = "BYTES", value_parser = bytes())]
    pub bytes: BytesArg,
    /// Column family that the bytes come from [default: try all]
    #[arg(long, value_parser = family())]
    pub family: Option<Family>,
    /// Interpret the bytes as a value instead of a key
    #[arg(long, requires = "family")]
    pub value: bool,
    /// Key that the value is stored under, if the value's format depends on it
    #[arg(long, requires = "value", value_name = "BYTES", value_parser = bytes())]
    pub key: Option<BytesArg>,
    /// Interpret the bytes as Redis protocol (RESP) commands or replies
    #[arg(long, conflicts_with = "family")]
    pub resp: bool,
    /// Show all interpretations in full, not just the most likely one
    #[arg(long, conflicts_with = "family")]
    pub all: bool,
}

/// Arguments of `decode`.
#[derive(Clone, Debug, ClapArgs)]
pub struct Decode {
    /// Input bytes: hex:…, b64:…, esc:…, utf8:…, plain text, or - for stdin
    /// (at most 1 MiB)
    #[arg(value_name = "BYTES", value_parser = bytes())]
    pub bytes: BytesArg,
}

/// A user key.
#[derive(Clone, Debug, ClapArgs)]
pub struct User {
    /// Redis key
    #[arg(value_name = "KEY", value_parser = bytes())]
    pub key: BytesArg,
    /// Namespace id
    #[arg(long, default_value_t = 0)]
    pub namespace: u32,
}

impl User {
    /// The key with its slot.
    ///
    /// # Errors
    /// Bytes that are not written as they should be.
    pub fn read(&self, environment: &mut Environment<'_>) -> Result<UserKey, CliError> {
        Ok(UserKey::new(self.namespace, self.key.read("KEY", environment)?))
    }
}

/// Commands about slots.
#[derive(Clone, Debug, Subcommand)]
pub enum Slot {
    /// Compute the hash slots of keys; with --dir or --meta, also show their Regions
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl slot of greeting
  neoctl slot of user:{42}:name user:{42}:cart
  neoctl --meta 10.0.0.1:8010 slot of greeting")]
    Of {
        /// Redis keys
        #[arg(value_name = "KEY", required = true, value_parser = bytes())]
        keys: Vec<BytesArg>,
    },
    /// List slot ranges with their Regions, including unassigned slots
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 slot map")]
    Map,
    /// List the busiest slots
    #[command(help_template = TEMPLATE, before_help = "\
Examples:
  neoctl --meta 10.0.0.1:8010 slot heat --by writes")]
    Heat(Top),
}

fn bytes() -> impl TypedValueParser<Value = BytesArg> {
    OsStringValueParser::new().map(BytesArg::from)
}

/// A slot that exists.
fn slot() -> impl TypedValueParser<Value = u16> {
    clap::value_parser!(u16).range(..i64::from(SLOTS))
}

fn family() -> impl TypedValueParser<Value = Family> {
    PossibleValuesParser::new(Family::ALL.map(Family::name))
        .try_map(|name| Family::from_name(&name).ok_or("unknown column family"))
}

fn data_type() -> impl TypedValueParser<Value = KeyType> {
    let types = || KeyType::ALL.iter().copied();
    let value = |it: KeyType| {
        let alias = Some(it.name()).filter(|name| *name != it.short_name());
        clap::builder::PossibleValue::new(it.short_name()).aliases(alias)
    };
    PossibleValuesParser::new(types().map(value)).try_map(move |name| {
        types().find(|it| value(*it).matches(&name, false)).ok_or("unknown type")
    })
}

fn raft_state_kind() -> impl TypedValueParser<Value = RaftStateKind> {
    PossibleValuesParser::new(RaftStateKind::ALL.map(RaftStateKind::name)).try_map(|name| {
        RaftStateKind::ALL.into_iter().find(|kind| kind.name() == name).ok_or("unknown record")
    })
}

fn region_kind() -> impl TypedValueParser<Value = RegionKind> {
    PossibleValuesParser::new(RegionKind::ALL.map(RegionKind::name)).try_map(|name| {
        RegionKind::ALL.into_iter().find(|kind| kind.name() == name).ok_or("unknown record")
    })
}

/// A number, decimal or 0x….
fn number(text: &str) -> Result<u64, std::num::ParseIntError> {
    match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => text.parse(),
    }
}

/// A score: any number but NaN.
fn score(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(score) if score.is_nan() => Err("a score cannot be NaN".into()),
        Ok(score) => Ok(score),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_command_line_makes_sense_to_clap() {
        super::Args::with_variables().debug_assert();
    }
}
