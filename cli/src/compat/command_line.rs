//! The released command line, whose types cannot grow. They parse through the current tree.
#![expect(deprecated, reason = "it serves the released types")]

use std::ffi::OsString;
use std::time::Duration;

use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use neokv_encoding::metadata::KeyType;

use crate::args::{
    Action, Backup, Bench, Decode, DumpKey, Encode, Explain, Export, Get, GetArgs, Globals, Import,
    Interactive, Invocation, KeyFilter, KeysAction, Meta, Migration, NamespaceAction, OneBackup,
    PutArgs, PutNamespace, Raft, Recover, Region, RestoreArgs, Slot, Storage, Store, StoreAction,
    Time, TimeArgs, Trace,
};
use crate::input::SecretFile;
use crate::target::Target;
use crate::{guard, output};

/// A command line.
#[derive(Clone, Debug)]
#[deprecated(note = "pass the words of the command line to `neoctl::run`")]
pub struct Args {
    /// Who is asked.
    pub target: Target,
    /// The profile with default options.
    pub profile: Option<String>,
    /// The interval at which the command is rerun.
    pub watch: Option<Duration>,
    /// Whether each server request is logged.
    pub verbose: bool,
    /// What may be changed.
    pub guard: guard::Options,
    /// How the answer is printed.
    pub output: output::Options,
    /// What to do.
    pub command: Command,
}

/// The commands.
#[derive(Clone, Debug)]
#[deprecated(note = "pass the words of the command line to `neoctl::run`")]
pub enum Command {
    /// `explain`.
    Explain(Explain),
    /// `decode`.
    Decode(Decode),
    /// `encode`.
    Encode(Encode),
    /// `get`.
    Get(Get),
    /// `dump-key`.
    DumpKey(DumpKey),
    /// `time`.
    Time(Time),
    /// `trace`.
    Trace(Trace),
    /// `keys`.
    Keys(Keys),
    /// `raft`.
    Raft(Raft),
    /// `region`.
    Region(Region),
    /// `store`.
    Store(Store),
    /// `meta`.
    Meta(Meta),
    /// `slot`.
    Slot(Slot),
    /// `namespace`.
    Namespace(Namespace),
    /// `doctor`.
    Doctor,
    /// `verify`.
    Verify,
    /// Commands about the files of a store.
    Storage(Storage),
    /// `bench`.
    Bench(Bench),
    /// `backup`.
    Backup(Backup),
    /// `restore`.
    Restore(OneBackup),
    /// `import`, `export`, and every later command.
    Transfer(Transfer),
    /// `recover`.
    Recover(Recover),
    /// Commands that go on until the user ends them.
    Interactive(Interactive),
    /// `completions`.
    Completions {
        /// The shell to generate the script for.
        shell: Shell,
    },
    /// `man`.
    Man {
        /// The command to print the page for.
        words: Vec<String>,
    },
}

/// Commands that move keys in from Redis, or out to it.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[expect(clippy::large_enum_variant, reason = "its variants are released")]
pub enum Transfer {
    /// `import`.
    Import(Box<Import>),
    /// `export`.
    Export(Export),
    /// Any command that the released enums cannot name.
    #[doc(hidden)]
    Later(Later),
}

/// A command that can only be run.
#[derive(Clone, Debug)]
pub struct Later(Box<Action>);

/// Commands about user keys.
#[derive(Clone, Debug)]
pub enum Keys {
    /// `keys list`.
    List {
        /// Which keys.
        filter: KeyFilter,
        /// Maximum number of keys; 0 lists all.
        limit: usize,
    },
    /// `keys count`.
    Count(KeyFilter),
    /// `keys sizes`.
    Sizes(KeyFilter),
    /// `keys big`.
    Big {
        /// Which keys.
        filter: KeyFilter,
        /// Maximum number of keys per type; 0 lists all.
        limit: usize,
    },
}

/// Commands about namespaces.
#[derive(Clone, Debug)]
pub enum Namespace {
    /// `namespace list`.
    List,
    /// `namespace put`.
    Put(PutNamespace),
    /// `namespace remove`.
    Remove {
        /// Namespace id.
        id: u32,
    },
}

/// Flags that the released structs cannot hold, on their way from parsing [`Args`] to running it.
#[derive(Clone, Debug, Default)]
pub struct Carried {
    full: bool,
    token_file: Option<SecretFile>,
    pub(super) key_type: Option<KeyType>,
}

impl Args {
    /// The command line with its environment variables.
    #[must_use]
    pub fn with_variables() -> clap::Command {
        Invocation::with_variables()
    }

    /// Reads a command line, which begins with the program's name. `command` is that of this type,
    /// perhaps with the defaults of a profile.
    ///
    /// # Errors
    /// It is wrong, or asks for help.
    pub fn read(command: clap::Command, line: &[OsString]) -> Result<Args, clap::Error> {
        Invocation::read(command, line).map(Args::of)
    }

    fn of(Invocation { args, action }: Invocation) -> Args {
        let Globals { mut target, profile, watch, verbose, guard, output } = args;
        let command = Command::of(action, &mut target.carried);
        Args { target, profile, watch, verbose, guard, output, command }
    }

    pub(super) fn current(&self) -> Invocation {
        let Args { target, profile, watch, verbose, guard, output, command } = self.clone();
        let action = command.current(&target.carried);
        Invocation { args: Globals { target, profile, watch, verbose, guard, output }, action }
    }
}

impl Command {
    fn of(action: Action, carried: &mut Carried) -> Command {
        match action {
            Action::Explain(it) => Command::Explain(it),
            Action::Decode(it) => Command::Decode(it),
            Action::Encode(it) => Command::Encode(it),
            Action::DumpKey(it) => Command::DumpKey(it),
            Action::Trace(it) => Command::Trace(it),
            Action::Raft(it) => Command::Raft(it),
            Action::Region(it) => Command::Region(it),
            Action::Meta(it) => Command::Meta(it),
            Action::Slot(it) => Command::Slot(it),
            Action::Doctor => Command::Doctor,
            Action::Verify => Command::Verify,
            Action::Storage(it) => Command::Storage(it),
            Action::Bench(it) => Command::Bench(it),
            Action::Backup(it) => Command::Backup(it),
            Action::Restore(RestoreArgs { from, to: None, .. }) => Command::Restore(from),
            Action::Recover(it) => Command::Recover(it),
            Action::Interactive(it) => Command::Interactive(it),
            Action::Completions { shell } => Command::Completions { shell },
            Action::Man { words } => Command::Man { words },
            Action::Get(GetArgs { get, full }) => {
                carried.full = full;
                Command::Get(get)
            }
            Action::Time(TimeArgs { time, full }) => {
                carried.full = full;
                Command::Time(time)
            }
            Action::Keys(it) => Command::Keys(Keys::of(it, carried)),
            Action::Store(StoreAction::Manage(it)) => Command::Store(it),
            Action::Namespace(it) => Command::Namespace(Namespace::of(it, carried)),
            other => Command::Transfer(Transfer::of(other, carried)),
        }
    }

    fn current(self, carried: &Carried) -> Action {
        match self {
            Command::Explain(it) => Action::Explain(it),
            Command::Decode(it) => Action::Decode(it),
            Command::Encode(it) => Action::Encode(it),
            Command::DumpKey(it) => Action::DumpKey(it),
            Command::Trace(it) => Action::Trace(it),
            Command::Raft(it) => Action::Raft(it),
            Command::Region(it) => Action::Region(it),
            Command::Meta(it) => Action::Meta(it),
            Command::Slot(it) => Action::Slot(it),
            Command::Doctor => Action::Doctor,
            Command::Verify => Action::Verify,
            Command::Storage(it) => Action::Storage(it),
            Command::Bench(it) => Action::Bench(it),
            Command::Backup(it) => Action::Backup(it),
            Command::Restore(from) => {
                Action::Restore(RestoreArgs { from, to: None, at_cut: false })
            }
            Command::Recover(it) => Action::Recover(it),
            Command::Interactive(it) => Action::Interactive(it),
            Command::Completions { shell } => Action::Completions { shell },
            Command::Man { words } => Action::Man { words },
            Command::Get(get) => Action::Get(GetArgs { get, full: carried.full }),
            Command::Time(time) => Action::Time(TimeArgs { time, full: carried.full }),
            Command::Keys(it) => Action::Keys(it.current(carried)),
            Command::Store(it) => Action::Store(StoreAction::Manage(it)),
            Command::Namespace(it) => Action::Namespace(it.current(carried)),
            Command::Transfer(it) => it.current(carried),
        }
    }
}

impl Transfer {
    fn of(action: Action, _: &mut Carried) -> Transfer {
        match action {
            Action::Migration(Migration::Import(it)) => Transfer::Import(it),
            Action::Migration(Migration::Export(it)) => Transfer::Export(*it),
            other => Transfer::Later(Later(Box::new(other))),
        }
    }

    fn current(self, _: &Carried) -> Action {
        match self {
            Transfer::Import(it) => Action::Migration(Migration::Import(it)),
            Transfer::Export(it) => Action::Migration(Migration::Export(Box::new(it))),
            Transfer::Later(Later(action)) => *action,
        }
    }
}

impl Keys {
    fn of(action: KeysAction, carried: &mut Carried) -> Keys {
        match action {
            KeysAction::List { filter, limit } => {
                Keys::List { filter: KeyFilter::of(filter, carried), limit }
            }
            KeysAction::Big { filter, limit } => {
                Keys::Big { filter: KeyFilter::of(filter, carried), limit }
            }
            KeysAction::Count(filter) => Keys::Count(KeyFilter::of(filter, carried)),
            KeysAction::Sizes(filter) => Keys::Sizes(KeyFilter::of(filter, carried)),
        }
    }

    fn current(self, carried: &Carried) -> KeysAction {
        match self {
            Keys::List { filter, limit } => {
                KeysAction::List { filter: filter.current(carried), limit }
            }
            Keys::Big { filter, limit } => {
                KeysAction::Big { filter: filter.current(carried), limit }
            }
            Keys::Count(filter) => KeysAction::Count(filter.current(carried)),
            Keys::Sizes(filter) => KeysAction::Sizes(filter.current(carried)),
        }
    }
}

impl Namespace {
    fn of(action: NamespaceAction, carried: &mut Carried) -> Namespace {
        match action {
            NamespaceAction::List => Namespace::List,
            NamespaceAction::Put(PutArgs { put, token_file }) => {
                carried.token_file = token_file;
                Namespace::Put(put)
            }
            NamespaceAction::Remove { id } => Namespace::Remove { id },
        }
    }

    pub(super) fn current(self, carried: &Carried) -> NamespaceAction {
        match self {
            Namespace::List => NamespaceAction::List,
            Namespace::Put(put) => {
                NamespaceAction::Put(PutArgs { put, token_file: carried.token_file.clone() })
            }
            Namespace::Remove { id } => NamespaceAction::Remove { id },
        }
    }
}

/// Makes a released enum declare the subcommands of one current enum, and parse as another.
macro_rules! subcommands {
    ($released:ident declares $declared:ident, parses $current:ident) => {
        impl FromArgMatches for $released {
            fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
                Ok(Self::of($current::from_arg_matches(matches)?, &mut Carried::default()))
            }

            fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
                let mut current = self.clone().current(&Carried::default());
                current.update_from_arg_matches(matches)?;
                *self = Self::of(current, &mut Carried::default());
                Ok(())
            }
        }

        impl Subcommand for $released {
            fn augment_subcommands(command: clap::Command) -> clap::Command {
                $declared::augment_subcommands(command)
            }

            fn augment_subcommands_for_update(command: clap::Command) -> clap::Command {
                $declared::augment_subcommands_for_update(command)
            }

            fn has_subcommand(name: &str) -> bool {
                $declared::has_subcommand(name)
            }
        }
    };
}

subcommands!(Command declares Action, parses Action);
subcommands!(Transfer declares Migration, parses Action);
subcommands!(Keys declares KeysAction, parses KeysAction);
subcommands!(Namespace declares NamespaceAction, parses NamespaceAction);

impl Parser for Args {}

impl CommandFactory for Args {
    fn command() -> clap::Command {
        Invocation::command()
    }

    fn command_for_update() -> clap::Command {
        Invocation::command_for_update()
    }
}

impl FromArgMatches for Args {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Args, clap::Error> {
        Invocation::from_arg_matches(matches).map(Args::of)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let mut current = self.current();
        current.update_from_arg_matches(matches)?;
        *self = Args::of(current);
        Ok(())
    }
}

impl clap::Args for Args {
    fn group_id() -> Option<clap::Id> {
        Invocation::group_id()
    }

    fn augment_args(command: clap::Command) -> clap::Command {
        Invocation::augment_args(command)
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Invocation::augment_args_for_update(command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_types_lose_no_command_and_no_flag() {
        for line in [
            "neoctl get a --full",
            "neoctl time a --full",
            "neoctl keys list --type json",
            "neoctl keys count --type hash",
            "neoctl namespace put 7 --name shop --token-file token",
            "neoctl store wait --max-wait 3s",
            "neoctl export dump.rdb",
            "neoctl status",
        ] {
            let direct = Invocation::try_parse_from(line.split(' ')).unwrap().action;
            let converted = Args::try_parse_from(line.split(' ')).unwrap().current().action;
            assert_eq!(format!("{converted:?}"), format!("{direct:?}"));
        }
    }
}
