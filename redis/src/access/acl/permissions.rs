//! Everything that a user may do.

use bytes::Bytes;
use neokv_commands::command::Args;
use neokv_commands::command::declare::{Command, CommandTable, Role};
use neokv_commands::command::import::{Inner, inner_commands};

use super::rule::Invalid;
use super::{Denial, Selector, Visibility};
use crate::error::shown;
use crate::namespace::{DATABASES, parse_database};

/// A user's own rules, and those in parentheses. A call needs one selector that allows all of it.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Permissions {
    pub(crate) root: Selector,
    pub(crate) others: Vec<Selector>,
}

impl Permissions {
    /// Reads what [`Permissions::rules`] has returned, a rule per line.
    pub(crate) fn decode(lines: &[u8]) -> Option<Permissions> {
        let mut permissions = Permissions::default();
        let mut rules = lines.split(|byte| *byte == b'\n');
        rules.try_for_each(|rule| permissions.apply(rule, None)).ok().map(|()| permissions)
    }

    /// Applies one rule. Names are checked against `known`, if it is given.
    pub(super) fn apply(
        &mut self,
        rule: &[u8],
        known: Option<&dyn CommandTable>,
    ) -> Result<(), Invalid> {
        match rule {
            [b'(', inner @ .., b')'] => {
                let mut selector = Selector::default();
                let mut rules = inner.split(u8::is_ascii_whitespace).filter(|it| !it.is_empty());
                rules.try_for_each(|rule| selector.apply(rule, known))?;
                self.others.push(selector);
            }
            _ if rule.eq_ignore_ascii_case(b"clearselectors") => self.others.clear(),
            _ => self.root.apply(rule, known)?,
        }
        Ok(())
    }

    /// The rules that make equal permissions. A selector is one rule.
    pub(crate) fn rules(&self) -> Vec<Vec<u8>> {
        let enclosed =
            |selector: &Selector| [&b"("[..], &selector.rules().join(&b' '), b")"].concat();
        self.root.rules().into_iter().chain(self.others.iter().map(enclosed)).collect()
    }

    pub(crate) fn allow_everything(&self) -> bool {
        self.root.allows_everything()
    }

    /// Checks a call whose number of words is right.
    pub(crate) fn check(&self, command: &Command, args: &Args) -> Result<(), Denial> {
        self.check_selectors(command, args)?;
        if !self.limit_databases() {
            return Ok(());
        }
        let forbidden = reached_databases(command, args).into_iter().find(|it| !self.may_use(*it));
        forbidden.map_or(Ok(()), |database| Err(Denial::Database(database)))
    }

    fn check_selectors(&self, command: &Command, args: &Args) -> Result<(), Denial> {
        let Err(mut denial) = self.root.check(command, args) else { return Ok(()) };
        for selector in &self.others {
            let Err(other) = selector.check(command, args) else { return Ok(()) };
            denial = denial.max(other);
        }
        Err(denial)
    }

    /// Whether a call may use a search index with these prefixes, and if it `writes`, change it.
    pub(crate) fn allow_prefixes(
        &self,
        call: (&Command, &Args),
        prefixes: &[Bytes],
        writes: bool,
    ) -> bool {
        self.selectors().any(|selector| selector.allows_prefixes(call, prefixes, writes))
    }

    /// Whether a subscription may go on.
    pub(crate) fn allow_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        self.selectors().any(|selector| selector.allows_channel(name, is_pattern))
    }

    /// What this call, which reads a log of commands, may show.
    pub(crate) fn visibility(&self, command: &Command, args: &Args) -> Visibility {
        if self.limit_databases() && !(0..DATABASES).all(|it| self.may_use(it)) {
            return Visibility::Nothing;
        }
        let allowing = self.selectors().filter(|it| it.check(command, args).is_ok());
        allowing.map(Selector::visibility).max().unwrap_or(Visibility::Nothing)
    }

    fn selectors(&self) -> impl Iterator<Item = &Selector> {
        std::iter::once(&self.root).chain(&self.others)
    }

    /// Whether a command that reaches all databases may show this one.
    pub(crate) fn allow_database(&self, database: u8) -> bool {
        !self.limit_databases() || self.may_use(database)
    }

    fn limit_databases(&self) -> bool {
        self.selectors().any(Selector::limits_databases)
    }

    /// Every connection starts in database 0, so no rule can forbid that one.
    fn may_use(&self, database: u8) -> bool {
        database == 0 || self.selectors().any(|selector| selector.allows_select(database))
    }
}

/// The databases that a call reaches without SELECT. An invalid number is the handler's to refuse.
fn reached_databases(command: &Command, args: &Args) -> Vec<u8> {
    let indexes = match command {
        it if it.is(Role::AllDatabases) || it.is(Role::SendsRdb) || it.is(Role::ShowsTraffic) => {
            return (0..DATABASES).collect();
        }
        it if it.is(Role::SwapsDatabases) => vec![1, 2],
        it if it.is(Role::Imports) => {
            inner_commands(args).into_iter().flatten().flat_map(|it| imported(&it, args)).collect()
        }
        _ => Vec::from_iter(command.database.and_then(|find| find(args))),
    };
    indexes.into_iter().filter_map(|at| parse_database(args.get(at)?).ok()).collect()
}

/// The indexes of the words that name the databases of one command of an import.
fn imported(inner: &Inner, args: &Args) -> impl Iterator<Item = usize> + use<> {
    let other = inner.command.database.and_then(|find| find(args.get(inner.words.clone())?));
    std::iter::once(inner.database).chain(other.map(|at| inner.words.start + at))
}

impl Denial {
    /// The error, with its code.
    pub(crate) fn error(self, user: &str, command: &Command, args: &Args) -> String {
        match self {
            Denial::Key(_) => "NOPERM No permissions to access a key".to_owned(),
            Denial::Channel(_) => "NOPERM No permissions to access a channel".to_owned(),
            Denial::UnnamedKeys(error) => format!("ERR {error}"),
            _ => format!("NOPERM {}", self.explain(user, command, args)),
        }
    }

    /// A sentence that names the command, key or channel.
    pub(crate) fn explain(self, user: &str, command: &Command, args: &Args) -> String {
        let (name, object) = (command.name, shown(self.object(command, args)));
        let what = match self {
            Denial::Command | Denial::Imported(_) => format!("run the '{object}' command"),
            Denial::Database(it) => format!("access database {it}, as this '{name}' command would"),
            Denial::Key(_) => format!("access the '{object}' key"),
            Denial::Channel(_) => format!("access the '{object}' channel"),
            Denial::AllKeys => format!("access all keys, as this '{name}' command would"),
            Denial::AllChannels => format!("access all channels, as this '{name}' command would"),
            Denial::UnnamedKeys(error) => return error.to_owned(),
        };
        format!("User {user} has no permissions to {what}")
    }

    /// The command, key or channel that was refused.
    pub(crate) fn object<'a>(self, command: &Command, args: &'a Args) -> &'a [u8] {
        match self {
            Denial::Command | Denial::Database(_) => command.name.as_bytes(),
            Denial::Imported(name) => name.as_bytes(),
            Denial::Key(at) | Denial::Channel(at) => args.get(at).map_or(&[], |word| word),
            Denial::AllKeys | Denial::UnnamedKeys(_) | Denial::AllChannels => b"*",
        }
    }
}
