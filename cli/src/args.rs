//! The command line.
//!
//! This module declares arguments and help texts; [`crate::bytes_input`] reads the bytes in them.
//! Help begins with examples, because most readers look for one line to copy.

mod action;
mod backup;
mod changes;
mod diagnose;
mod directory;
mod encode;
mod help;
mod interactive;
mod live;
mod storage;
mod traffic;
mod transfer;
mod web;

use std::ffi::OsString;
use std::time::Duration;

use clap::builder::{OsStringValueParser, PossibleValuesParser, TypedValueParser};
use clap::{Args as ClapArgs, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use neokv_encoding::family::Family;
use neokv_encoding::key::{RaftStateKind, RegionKind, UserKey};
use neokv_encoding::metadata::KeyType;
use neokv_encoding::slot::SLOTS;

pub(crate) use self::action::Action;
pub use self::backup::FollowJournal;
pub(crate) use self::backup::RestoreArgs;
pub use self::backup::{Backup, BackupLocation, CreateBackup, OneBackup, PruneBackups};
pub(crate) use self::changes::ChangesArgs;
pub use self::diagnose::{Audit, Debugging, Diagnose};
pub(crate) use self::directory::KeysAction;
pub use self::directory::{Annotate, DumpKey, EntryAt, Get, Raft, RaftLog, Time};
pub use self::encode::{
    CollectionArgs, CollectionValue, DataKey, Encode, EncodedValue, StringValue, SystemKey,
};
pub use self::interactive::{Interactive, PlaygroundArgs};
pub use self::live::{
    Meta, OnStore, PutNamespace, Recover, Region, RegionChange, Scheduling, Store,
};
pub(crate) use self::live::{NamespaceAction, StoreAction};
pub use self::storage::{Cf, Sst, Storage};
pub use self::traffic::{Bench, RedisCommand, Top, Trace};
pub(crate) use self::traffic::{Culprits, Sampling};
pub(crate) use self::transfer::Migration;
pub use self::transfer::{Export, Import, ImportUsers};
pub use self::web::Web;
use crate::bytes_input::BytesArg;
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

/// The options that every command has.
#[derive(Clone, Debug, ClapArgs)]
pub(crate) struct Globals {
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
}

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
pub(crate) struct Invocation {
    /// The global options
    #[command(flatten)]
    pub args: Globals,
    /// What to do
    #[command(subcommand)]
    pub action: Action,
}

/// The declaration of the command line, with its environment variables.
#[must_use]
pub fn declaration() -> clap::Command {
    Invocation::with_variables()
}

impl Invocation {
    /// The command line with its environment variables.
    #[must_use]
    pub fn with_variables() -> clap::Command {
        variables::declare(Invocation::command())
    }

    /// Reads a command line, which begins with the program's name. `command` is that of this type,
    /// perhaps with the defaults of a profile.
    ///
    /// # Errors
    /// It is wrong, or asks for help.
    pub fn read(command: clap::Command, line: &[OsString]) -> Result<Invocation, clap::Error> {
        let matches = help::grouped(with_short_help(command)).try_get_matches_from(line);
        let matches = matches.map_err(|error| input::without_secret(error, line))?;
        let mut read = Invocation::from_arg_matches(&matches)?;
        read.args.target.note_given(&matches);
        Ok(read)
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
mod tests;
