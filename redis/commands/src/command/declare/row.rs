//! A row of a table of commands, and the macro that reads such a table.

use std::ops::Range;

use bytes::Bytes;
use neokv_engine::reserve::Shortage;
use neokv_resp::{Protocol, Reply};

use super::{
    Answers, Argument, Blocks, Change, CommandGroup, Events, FindArgument, Flag, Handler, KeyFlag,
    KeySpec, Role, Scope, WriteHandler,
};
use crate::command::{Args, CommandResult};
use crate::error::CommandError;
use crate::keyspace::View;
use crate::keyspace::journal::Rule;

/// Returns the indexes of the keys among the words, and the distance between two of them. It gets
/// unchecked words, and returns `None` for those that the handler refuses.
pub type KeyFinder = fn(&Args) -> Option<(Range<usize>, usize)>;

/// One command, declared.
pub struct Command {
    /// Its name in lower case; of a subcommand, container and subcommand: `config|get`.
    pub name: &'static str,
    /// Number of words including the name; negative: at least that many.
    pub arity: i32,
    /// Its code.
    pub handler: Handler,
    /// Its properties.
    pub flags: &'static [Flag],
    /// The version of Redis that introduced it.
    pub since: &'static str,
    /// What it costs.
    pub complexity: &'static str,
    /// What it does, in one sentence.
    pub summary: &'static str,
    /// The documentation's group.
    pub group: CommandGroup,
    /// Where its keys are.
    pub keys: &'static [KeySpec],
    /// Which Regions it concerns, where that does not follow from keys and handler.
    pub scope: Option<Scope>,
    /// Of a write: what it answers with.
    pub answers: Answers,
    /// The format level from which it may be used ([`neokv_encoding::level`]). A command that
    /// another store may have to run has the level of the release that adds it.
    pub level: u32,
    /// How it waits for data, if it does.
    pub blocks: Option<Blocks>,
    /// Finds the argument that names another database. The server checks and translates it.
    pub database: Option<FindArgument>,
    /// The grammar of its words.
    pub arguments: &'static [Argument],
    /// What later versions of Redis changed.
    pub history: &'static [Change],
    /// The version of Redis that deprecated it, and what to use instead.
    pub deprecated: Option<(&'static str, &'static str)>,
    /// Hints for clients and proxies.
    pub tips: &'static [&'static str],
    /// ACL categories that do not follow from flags and group.
    pub categories: &'static [&'static str],
    /// The commands of a container.
    pub subcommands: &'static [Command],
    /// Of a subcommand: its lines in its container's HELP.
    pub help: &'static [&'static str],
    /// How the server treats it.
    pub roles: &'static [Role],
    /// Of a write: adds the keyspace events of a call that has succeeded.
    pub events: Option<fn(&mut Events<'_>)>,
    /// Of a write: how the change journal spells it, if not by its rows.
    pub effects: Option<Rule>,
    /// Of a write that may create a part of a value on the way: whether the key has that part.
    pub has_part: Option<fn(&View<'_>, &Bytes, &Args) -> bool>,
    /// Finds the keys of an `unknown` key specification.
    pub find_keys: Option<KeyFinder>,
    /// If a call reads keys that only the data names: the error for a user who may not read all.
    pub unnamed_keys: Option<fn(&Args) -> Option<&'static str>>,
    /// What one call does with its keys, if their flags are `Variable`.
    pub key_flags: Option<fn(&Args) -> &'static [KeyFlag]>,
    /// Whether a call that succeeds leaves its keys the same whatever they were before.
    pub overwrites: Option<fn(&Args) -> bool>,
    /// Whether a write must not run in apply. Its handler says what is logged in its place.
    pub is_leader_only: Option<fn(&Args) -> bool>,
    /// Reshapes a reply that is no error for a RESP3 client.
    pub in_resp3: Option<fn(&Reply) -> Reply>,
    /// Whether the word at an index is a secret, which SLOWLOG and MONITOR hide.
    pub is_secret: Option<fn(&Args, usize) -> bool>,
    /// Of a session command: its code in a script, given the entry's Unix time in milliseconds.
    pub in_script: Option<fn(u64, &Args) -> CommandResult>,
    /// Of a command that takes a script's digest or a function's name, for which the server puts
    /// the source: the command that it counts as when it is forwarded.
    pub with_source: Option<&'static str>,
    /// Of a container: the error for a subcommand that it lacks, instead of the usual one.
    pub unsupported: Option<&'static str>,
}

impl Command {
    /// What a row leaves out.
    pub const fn of(group: CommandGroup) -> Command {
        Command {
            name: "",
            arity: 0,
            handler: Handler::Container,
            flags: &[],
            since: "",
            complexity: "",
            summary: "",
            group,
            keys: &[],
            scope: None,
            answers: Answers::Status,
            level: neokv_encoding::level::BASE,
            blocks: None,
            database: None,
            arguments: &[],
            history: &[],
            deprecated: None,
            tips: &[],
            categories: &[],
            subcommands: &[],
            help: &[],
            roles: &[],
            events: None,
            effects: None,
            has_part: None,
            find_keys: None,
            unnamed_keys: None,
            key_flags: None,
            overwrites: None,
            is_leader_only: None,
            in_resp3: None,
            is_secret: None,
            in_script: None,
            with_source: None,
            unsupported: None,
        }
    }

    /// Whether the command has this role.
    #[inline]
    pub fn is(&self, role: Role) -> bool {
        self.roles.contains(&role)
    }

    /// The reply in the shape that this protocol has, if that is another one.
    #[inline]
    pub fn reshape(&self, reply: &Reply, protocol: Protocol) -> Option<Reply> {
        let in_resp3 = self.in_resp3?;
        (protocol == Protocol::Resp3 && !matches!(reply, Reply::Error(_))).then(|| in_resp3(reply))
    }

    /// The name of its group in the documentation. A module of Redis, such as `json`, is one.
    pub fn group_name(&self) -> &'static str {
        self.name.split_once('.').map_or(self.group.name(), |(family, _)| family)
    }

    /// The least shortage of disk space that refuses the command, if any does.
    pub fn refused_from(&self) -> Option<Shortage> {
        if self.has(Flag::DenyOom) {
            return Some(Shortage::Low);
        }
        self.is(Role::MayGrow).then_some(Shortage::Critical)
    }

    /// Checks that the command may be used at a format level.
    ///
    /// # Errors
    /// The reply that refuses it.
    pub fn check_level(&self, active: u32) -> Result<(), CommandError> {
        if self.level <= active {
            return Ok(());
        }
        Err(CommandError::below_level(self.name, self.level, active))
    }

    /// Whether the command has the property `flag`.
    #[must_use]
    pub fn has(&self, flag: Flag) -> bool {
        self.flags.contains(&flag)
    }

    /// Whether it is one of the commands of a container.
    #[must_use]
    pub fn is_subcommand(&self) -> bool {
        self.name.contains('|')
    }

    /// Of a subcommand, the word that calls it; the name otherwise.
    #[must_use]
    pub fn word(&self) -> &'static str {
        self.name.split_once('|').map_or(self.name, |(_, word)| word)
    }

    /// The first word of a call: its name, or that of its container.
    #[must_use]
    pub fn first_word(&self) -> &'static str {
        self.name.split_once('|').map_or(self.name, |(container, _)| container)
    }

    /// Checks the number of words against the arity.
    ///
    /// # Errors
    /// [`CommandError::WrongArity`].
    pub fn check_arity(&self, args: &Args) -> Result<(), CommandError> {
        let least = usize::try_from(self.arity.unsigned_abs()).unwrap_or(usize::MAX);
        let fits = if self.arity < 0 { args.len() >= least } else { args.len() == least };
        if fits { Ok(()) } else { Err(CommandError::WrongArity(self.name)) }
    }

    /// The code of a write; `None` for everything else.
    #[must_use]
    pub fn write_handler(&self) -> Option<WriteHandler> {
        match self.handler {
            Handler::Write(handler) | Handler::WriteAlone(handler) => Some(handler),
            Handler::Read(..) | Handler::Session(_) | Handler::Container | Handler::Evaluated => {
                None
            }
        }
    }

    /// Whether the command changes the keyspace and therefore goes through the log.
    #[must_use]
    pub fn is_write(&self) -> bool {
        self.write_handler().is_some()
    }

    /// Whether the command must be the only one of its log entry.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        matches!(self.handler, Handler::WriteAlone(_))
    }

    /// Whether the reply of a write with these arguments may be as large as what is stored.
    #[must_use]
    pub fn answers_stored(&self, args: &Args) -> bool {
        match self.answers {
            Answers::Status => false,
            Answers::Stored => true,
            // A key or a value that is this word only makes the write wait for room.
            Answers::StoredWith(word) => {
                args.iter().skip(1).any(|arg| arg.eq_ignore_ascii_case(word.as_bytes()))
            }
        }
    }

    /// Which Regions the command concerns.
    #[must_use]
    pub fn scope(&self) -> Scope {
        match (self.scope, self.handler) {
            (Some(scope), _) => scope,
            (None, Handler::Session(_) | Handler::Container) => Scope::Server,
            (None, _) => Scope::Keys,
        }
    }
}

/// Makes a `&[Command]` of the rows of a table.
#[macro_export]
macro_rules! commands {
    ($group:ident $(, level: $level:expr)?; $(
        $name:literal, $arity:literal, $handler:expr, [$($flag:ident)*],
        $since:literal, $complexity:expr, $summary:literal $(, $field:ident: $value:expr)*;
    )*) => {{
        use $crate::command::declare as __declare;
        use __declare::words::*;
        const DEFAULTS: __declare::Command = __declare::Command {
            $(level: $level,)?
            ..__declare::Command::of(__declare::CommandGroup::$group)
        };
        &[$(__declare::Command {
            name: $name,
            arity: $arity,
            handler: $handler,
            flags: &[$(__declare::Flag::$flag),*],
            since: $since,
            complexity: $complexity,
            summary: $summary,
            $($field: $value,)*
            ..DEFAULTS
        }),*]
    }};
}
