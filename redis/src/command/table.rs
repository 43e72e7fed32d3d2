//! All commands, and how to find one by its words.
//!
//! A command's position in this table is the number under which it is counted.

use std::sync::LazyLock;

use neokv_commands::command::table::{self as data, Index};

use super::declare::{CommandTable, NotFound};
use super::{Args, Command};

/// The tables of the commands that apply never runs.
const TABLES: &[&[Command]] = &[
    super::connection::COMMANDS,
    super::connection::client::COMMANDS,
    super::cluster::COMMANDS,
    super::info::COMMANDS,
    super::info::config::COMMANDS,
    super::introspection::COMMANDS,
    super::replication::COMMANDS,
    super::transaction::COMMANDS,
    super::script::COMMANDS,
    super::function::COMMANDS,
    super::pubsub::COMMANDS,
    super::admin::COMMANDS,
    super::acl::COMMANDS,
    super::sentinel::COMMANDS,
    super::latency::COMMANDS,
    super::module::COMMANDS,
    super::timestamp::COMMANDS,
    super::import::COMMANDS,
    super::save::COMMANDS,
    super::search::COMMANDS,
];

static INDEX: LazyLock<Index> =
    LazyLock::new(|| Index::of(data::rows_of(TABLES).chain(data::for_clients())));

/// All commands, for those that tell about commands.
pub fn table() -> &'static dyn CommandTable {
    &*INDEX
}

/// See [`CommandTable::all`].
pub fn all() -> impl ExactSizeIterator<Item = &'static Command> {
    INDEX.all().iter().copied()
}

/// See [`CommandTable::find`].
pub fn find(args: &Args) -> Result<(usize, &'static Command), NotFound> {
    INDEX.find(args)
}

/// The command that these words of a log entry or a forwarded write call. Unlike [`find`], it also
/// knows those that only the server proposes.
pub fn find_logged(args: &Args) -> Option<&'static Command> {
    find(args).or_else(|_| data::find(args)).ok().map(|(_, command)| command)
}

/// See [`CommandTable::lookup`].
pub fn lookup(name: &[u8]) -> Option<&'static Command> {
    INDEX.lookup(name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::command::Handler;
    use crate::command::declare::{Answers, KeyFlag, ReadMode, Scope};
    use crate::command::declare::{Flag, Role};
    use crate::machine::LogCommand;
    use crate::testing::words;

    #[test]
    fn every_command_is_found_by_its_words_in_any_case() {
        for (position, command) in all().enumerate() {
            let line = command.name.replace('|', " ");
            for line in [line.clone(), line.to_uppercase()] {
                let found = find(&words(&line)).map(|(position, found)| (position, found.name));
                assert_eq!(found, Ok((position, command.name)), "{line}");
            }
            let name = command.name.to_uppercase();
            assert_eq!(lookup(name.as_bytes()).map(|found| found.name), Some(command.name));
        }
    }

    #[test]
    fn unknown_names_are_not_found() {
        for name in ["", "ge", "gett", "GET ", "no-such-command", "config|", "config|gett", "|get"]
        {
            assert!(lookup(name.as_bytes()).is_none(), "{name:?}");
        }
        assert!(lookup(&[b'g'; 100_000]).is_none());
        let error = |line: &str| find(&words(line)).map(|(_, command)| command.name);
        assert_eq!(error("nosuch get"), Err(NotFound::Command));
        assert!(matches!(
            error("config nosuch"),
            Err(NotFound::Subcommand { container: "config", .. })
        ));
        assert_eq!(error("config"), Ok("config"));
        assert_eq!(error("get config"), Ok("get"));
    }

    #[test]
    fn names_are_unique_and_in_lower_case() {
        let mut seen = BTreeSet::new();
        for command in all() {
            assert!(seen.insert(command.name), "{} is declared twice", command.name);
            assert_eq!(command.name, command.name.to_ascii_lowercase());
            assert!(!command.name.is_empty() && command.name.len() <= 32);
        }
    }

    #[test]
    fn flags_agree_with_handlers() {
        for command in all() {
            let name = command.name;
            assert_ne!(command.arity, 0, "{name}");
            let args = words(&format!("name {}", "x".repeat(1000)));
            let is_weighed = LogCommand::Client { namespace: 0, command, args }.weight() > 1000;
            assert_eq!(is_weighed, command.with_source.is_none(), "{name}");
            // One that sends none says `events: Some(|_| ())`. A flush is never evaluated.
            let is_evaluated = matches!(command.handler, Handler::Write(_));
            assert_eq!(command.events.is_some(), is_evaluated, "the events of {name}");
            assert!(!(command.has(Flag::Write) && command.has(Flag::ReadOnly)), "{name}");
            // These change what clients see without going through the log.
            let changes_catalog = name == "swapdb"
                || ["ft.create", "ft.alter", "ft.dropindex"].contains(&name)
                || ["ft.aliasadd", "ft.aliasupdate", "ft.aliasdel"].contains(&name);
            let changes_more = changes_catalog || command.is(Role::ChangesLibraries);
            assert_eq!(command.is_write() || changes_more, command.has(Flag::Write), "{name}");
            assert_eq!(
                matches!(command.handler, Handler::Container),
                !command.subcommands.is_empty() && name != "command",
                "{name}"
            );
        }
    }

    #[test]
    fn a_read_whose_words_the_client_counts_has_a_bound() {
        for command in all().filter(|command| command.arity < 0) {
            if let Handler::Read(_, mode) = command.handler {
                assert!(
                    matches!(mode, ReadMode::Budgeted | ReadMode::Blocking),
                    "the client decides how much {} reads on a thread that serves others",
                    command.name
                );
            }
        }
    }

    /// A write that returns user data may answer much, unless what it returns is a number.
    #[test]
    fn a_write_that_returns_what_was_stored_says_so() {
        let numbers = words(
            "incr decr incrby decrby incrbyfloat hincrby hincrbyfloat zincrby smove \
                setbit bitfield pfmerge",
        );
        for command in all().filter(|command| command.is_write()) {
            let mut keys = command.keys.iter();
            let returns = keys.any(|key| {
                [KeyFlag::Rw, KeyFlag::Access].iter().all(|flag| key.flags.contains(flag))
            });
            // These answer a status, and SORT returns the elements of a key that it only reads.
            let moves = ["rename", "renamenx", "move"].contains(&command.name);
            let returns = (returns && !moves) || command.name == "sort";
            // Redis gives the keys of these other flags.
            let returns = returns || ["xreadgroup", "xclaim", "xautoclaim"].contains(&command.name);
            // These write only with STORE, and return members of a key that they just read.
            let returns = returns || command.name.starts_with("georadius");
            let expected = returns && !numbers.iter().any(|name| name == command.name);
            assert_eq!(command.answers != Answers::Status, expected, "{}", command.name);
        }
        let answers = |line: &str| find(&words(line)).unwrap().1.answers_stored(&words(line));
        assert!(answers("LPOP k") && answers("SET k v GeT EX 10"));
        assert!(!answers("SET k v EX 10") && !answers("INCR k"));
    }

    #[test]
    fn every_command_about_the_keyspace_says_which_regions_it_concerns() {
        for command in all() {
            let named = command.keys.iter().any(|spec| spec.flags != [KeyFlag::NotKey]);
            let fits = match (command.scope(), command.handler) {
                (Scope::Server, Handler::Session(_) | Handler::Container) => !named,
                (Scope::Keys, Handler::Read(..) | Handler::Write(_) | Handler::Evaluated) => named,
                (_, Handler::Read(..) | Handler::Write(_) | Handler::WriteAlone(_)) => !named,
                _ => false,
            };
            assert!(fits, "{}", command.name);
        }
    }

    #[test]
    fn subcommands_stand_behind_their_container_and_show_in_its_help() {
        for command in all().filter(|command| !command.subcommands.is_empty()) {
            for subcommand in command.subcommands {
                let container = subcommand.name.split('|').next();
                assert_eq!(container, Some(command.name), "{}", subcommand.name);
                // Redis leaves out the old name of `CLUSTER REPLICAS`, too.
                let is_left_out = ["help", "slaves"].contains(&subcommand.word());
                assert_eq!(subcommand.help.is_empty(), is_left_out, "{}", subcommand.name);
                assert!(subcommand.arity.unsigned_abs() >= 2, "{}", subcommand.name);
            }
        }
    }
}
