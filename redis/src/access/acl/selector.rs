//! One set of command, key and channel rules, and the calls that it allows.

use bytes::Bytes;
use neokv_commands::command::declare::{Command, CommandGroup, CommandTable, Flag, KeyFlag, Role};
use neokv_commands::command::import::inner_commands;
use neokv_commands::command::{Args, args};

use super::categories;
use super::rule::{Invalid, check_name, is_word};
use crate::keyspace::glob::Pattern;

/// The rights to a key, a bit each. A command that needs neither, such as EXISTS, takes either.
const READ: u8 = 1;
const WRITE: u8 = 2;

/// The names in the rules that match every call of SELECT, whose declaration is in a later module.
pub(super) const SELECT: [&str; 3] = ["select", "@connection", "@fast"];

/// Which commands of other clients a user may see with their arguments.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Visibility {
    Nothing,
    /// Those that only concern keys. Others may hold a message for a channel.
    DataCommands,
    Everything,
}

/// Allows nothing by default.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Selector {
    /// What holds for a command that no rule matches: `+@all` or `-@all`.
    allows_others: bool,
    /// Whether each rule allows, and what it names. The last one that matches decides.
    commands: Vec<(bool, String)>,
    keys: Vec<(u8, Glob)>,
    channels: Vec<Glob>,
}

#[derive(Clone)]
struct Glob {
    text: Bytes,
    pattern: Pattern,
}

/// Why a selector refuses a call. Of several selectors, the greatest one is reported: it got
/// furthest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Denial {
    Command,
    /// An import holds this command.
    Imported(&'static str),
    /// The call reaches a database that the user may not select.
    Database(u8),
    /// The key at this index among the words.
    Key(usize),
    /// The command concerns every key.
    AllKeys,
    /// The call reads keys that only the data names. This is its error.
    UnnamedKeys(&'static str),
    /// The channel at this index among the words.
    Channel(usize),
    /// The command shows the messages of every channel.
    AllChannels,
}

impl PartialEq for Glob {
    fn eq(&self, other: &Glob) -> bool {
        self.text == other.text
    }
}

impl Glob {
    fn new(text: &[u8]) -> Glob {
        let text = Bytes::copy_from_slice(text);
        Glob { pattern: Pattern::new(text.clone()), text }
    }

    fn is_all(&self) -> bool {
        self.text == "*"
    }

    fn matches(&self, name: &[u8]) -> bool {
        self.is_all() || self.pattern.matches(name)
    }

    /// Whether it certainly matches every name that begins with `prefix`.
    fn covers(&self, prefix: &[u8]) -> bool {
        // After a backslash or in a class, the last star might stand for itself.
        let is_plain = !self.text.iter().any(|byte| b"\\[".contains(byte));
        is_plain && self.text.ends_with(b"*") && self.matches(prefix)
    }
}

impl Selector {
    /// Applies one rule. Names are checked against `known`, if it is given.
    pub(super) fn apply(
        &mut self,
        rule: &[u8],
        known: Option<&dyn CommandTable>,
    ) -> Result<(), Invalid> {
        if !is_word(rule) {
            return Err(Invalid::Syntax);
        }
        let lower = rule.to_ascii_lowercase();
        match (&lower[..], rule) {
            (b"allkeys", _) => self.add_keys(READ | WRITE, b"*")?,
            (b"resetkeys", _) => self.keys.clear(),
            (b"allchannels" | b"&*", _) => self.channels = vec![Glob::new(b"*")],
            (b"resetchannels", _) => self.channels.clear(),
            (b"allcommands" | b"+@all", _) => (self.allows_others, self.commands) = (true, vec![]),
            (b"nocommands" | b"-@all", _) => (self.allows_others, self.commands) = (false, vec![]),
            // Valkey writes it into every line of its file.
            (b"alldbs", _) => {}
            (b"resetdbs" | [b'd', b'b', b'=', ..], _) => return Err(Invalid::Databases),
            ([sign @ (b'+' | b'-'), name @ ..], _) => {
                self.add_command(*sign == b'+', name, known)?
            }
            (_, [b'~', pattern @ ..]) => self.add_keys(READ | WRITE, pattern)?,
            (_, [b'%', rest @ ..]) => {
                let mut parts = rest.splitn(2, |byte| *byte == b'~');
                let rights = parse_rights(parts.next().unwrap_or_default())?;
                self.add_keys(rights, parts.next().unwrap_or_default())?;
            }
            (_, [b'&', ..]) if self.has_all_channels() => return Err(Invalid::AfterAllChannels),
            (_, [b'&', pattern @ ..]) if self.allows_channel(pattern, true) => {}
            (_, [b'&', pattern @ ..]) => self.channels.push(Glob::new(pattern)),
            _ => return Err(Invalid::Syntax),
        }
        Ok(())
    }

    fn add_command(
        &mut self,
        allows: bool,
        name: &[u8],
        known: Option<&dyn CommandTable>,
    ) -> Result<(), Invalid> {
        let name = std::str::from_utf8(name).map_err(|_| Invalid::UnknownName)?;
        known.map_or(Ok(()), |known| check_name(name, allows, known))?;
        // It overrides the earlier rules about the same name, and about its subcommands.
        let is_overridden = |earlier: &str| {
            earlier.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
        };
        self.commands.retain(|(_, earlier)| !is_overridden(earlier));
        self.commands.push((allows, name.to_owned()));
        Ok(())
    }

    fn add_keys(&mut self, rights: u8, pattern: &[u8]) -> Result<(), Invalid> {
        if self.has_all_keys(READ | WRITE) && pattern != b"*" {
            return Err(Invalid::AfterAllKeys);
        }
        match self.keys.iter_mut().find(|(_, glob)| glob.text == pattern) {
            Some((known, _)) => *known |= rights,
            None => self.keys.push((rights, Glob::new(pattern))),
        }
        // Otherwise its description would have a pattern after `~*`, and could not be read back.
        if self.has_all_keys(READ | WRITE) {
            self.keys.retain(|(_, glob)| glob.is_all());
        }
        Ok(())
    }

    /// The key rules.
    pub(crate) fn key_rules(&self) -> Vec<Vec<u8>> {
        let sign = |rights| match rights {
            READ => &b"%R~"[..],
            WRITE => b"%W~",
            _ => b"~",
        };
        self.keys.iter().map(|(rights, glob)| [sign(*rights), &glob.text].concat()).collect()
    }

    /// The channel rules.
    pub(crate) fn channel_rules(&self) -> Vec<Vec<u8>> {
        self.channels.iter().map(|glob| [&b"&"[..], &glob.text].concat()).collect()
    }

    /// The command rules, of which the first is about `@all`.
    pub(crate) fn command_rules(&self) -> Vec<Vec<u8>> {
        let rule = |allows: bool, name: &str| format!("{}{name}", if allows { '+' } else { '-' });
        let others = self.commands.iter().map(|(allows, name)| rule(*allows, name));
        std::iter::once(rule(self.allows_others, "@all")).chain(others).map(Vec::from).collect()
    }

    /// The rules that make an equal selector.
    pub(super) fn rules(&self) -> Vec<Vec<u8>> {
        let reset = Vec::from_iter((!self.has_all_channels()).then(|| b"resetchannels".to_vec()));
        [self.key_rules(), reset, self.channel_rules(), self.command_rules()].concat()
    }

    pub(super) fn allows_everything(&self) -> bool {
        self.has_all_commands() && self.has_all_keys(READ | WRITE) && self.has_all_channels()
    }

    /// Checks a call whose number of words is right.
    pub(super) fn check(&self, command: &Command, args: &Args) -> Result<(), Denial> {
        if !self.allows_command(command, args) {
            return Err(Denial::Command);
        }
        if command.is_import() && !self.has_all_commands() {
            self.check_imported(args)?;
        }
        if !self.has_all_keys(READ | WRITE) {
            self.check_named_keys(command, args)?;
            self.check_other_keys(command, args)?;
        }
        if self.has_all_channels() { Ok(()) } else { self.check_channels(command, args) }
    }

    fn allows_command(&self, command: &Command, args: &Args) -> bool {
        let has_argument = |name: &str| {
            let argument = name.strip_prefix(command.name).and_then(|it| it.strip_prefix('|'));
            argument.zip(args.get(1)).is_some_and(|(wanted, given)| args::is(given, wanted))
        };
        let matches = |name: &str| match name.starts_with('@') {
            true => categories(command).any(|category| category == name),
            false => name == command.name || name == command.first_word() || has_argument(name),
        };
        // A client must always be able to log in and to leave.
        self.last_match_allows(matches) || command.has(Flag::NoAuth)
    }

    fn last_match_allows(&self, matches: impl Fn(&str) -> bool) -> bool {
        let last = self.commands.iter().rfind(|(_, name)| matches(name));
        last.map_or(self.allows_others, |(allows, _)| *allows)
    }

    /// Whether it has `-select` or `+select|N`, with which Redis users confine a client.
    pub(super) fn limits_databases(&self) -> bool {
        let mut rules = self.commands.iter();
        rules.any(|(allows, name)| name.starts_with("select|") || !allows && name == "select")
    }

    pub(super) fn allows_select(&self, database: u8) -> bool {
        let call = format!("select|{database}");
        self.last_match_allows(|name| name == call || SELECT.contains(&name))
    }

    pub(super) fn visibility(&self) -> Visibility {
        match (self.has_all_keys(READ), self.has_all_channels()) {
            (false, _) => Visibility::Nothing,
            (true, false) => Visibility::DataCommands,
            (true, true) => Visibility::Everything,
        }
    }

    /// Checks the commands inside an import. Their keys need no check: an import needs all keys.
    fn check_imported(&self, args: &Args) -> Result<(), Denial> {
        // A leader of a later release might run what this node cannot read.
        for inner in inner_commands(args).map_err(|_| Denial::Command)? {
            if !self.allows_command(inner.command, args.get(inner.words).unwrap_or_default()) {
                return Err(Denial::Imported(inner.command.name));
            }
        }
        Ok(())
    }

    fn check_named_keys(&self, command: &Command, args: &Args) -> Result<(), Denial> {
        // Keys are declared as in Redis, which overlooks that XREADGROUP changes its keys and that
        // XCLAIM returns their entries.
        let declared = command.keys.iter().fold(0, |all, spec| all | needed_rights(spec.flags));
        let writes = if command.has(Flag::Write) { WRITE } else { 0 };
        let undeclared = (writes | if command.answers_stored(args) { READ } else { 0 }) & !declared;
        for spec in command.keys.iter().filter(|spec| !spec.flags.contains(&KeyFlag::NotKey)) {
            let in_call = command.key_flags;
            let flags = in_call.map_or(spec.flags, |in_call| in_call(args));
            let needed = needed_rights(flags) | undeclared;
            let is_allowed = |key: &Bytes| self.keys_with(needed).any(|glob| glob.matches(key));
            if let Some(at) = spec.indexes(args).find(|at| !args.get(*at).is_some_and(is_allowed)) {
                return Err(Denial::Key(at));
            }
        }
        Ok(())
    }

    /// Checks the calls that reach keys without naming them.
    fn check_other_keys(&self, command: &Command, args: &Args) -> Result<(), Denial> {
        // Function libraries are written without any key.
        let writes_all = command.has(Flag::Write)
            && command.keys.is_empty()
            && command.group != CommandGroup::Scripting
            && !command.is(Role::UsesIndexes);
        if writes_all && !self.has_all_keys(WRITE) {
            return Err(Denial::AllKeys);
        }
        if command.is_import() && !(self.has_all_keys(READ) && self.has_all_keys(WRITE)) {
            return Err(Denial::AllKeys);
        }
        match command {
            _ if self.has_all_keys(READ) => Ok(()),
            it if it.is(Role::SendsRdb) || it.is(Role::ShowsTraffic) => Err(Denial::AllKeys),
            it if it.is(Role::Tracks) => self.check_broadcast(args),
            it => match it.unnamed_keys.and_then(|error| error(args)) {
                Some(error) => Err(Denial::UnnamedKeys(error)),
                None => Ok(()),
            },
        }
    }

    /// Tracking with BCAST reports every key that has one of its prefixes, or every key at all.
    fn check_broadcast(&self, args: &Args) -> Result<(), Denial> {
        let (mut is_broadcast, mut has_prefix) = (false, false);
        let mut options = args.iter().enumerate().skip(3);
        while let Some((_, option)) = options.next() {
            is_broadcast |= args::is(option, "BCAST");
            if args::is(option, "PREFIX")
                && let Some((at, prefix)) = options.next()
            {
                if !self.keys_with(READ).any(|glob| glob.covers(prefix)) {
                    return Err(Denial::Key(at));
                }
                has_prefix = true;
            }
        }
        if is_broadcast && !has_prefix { Err(Denial::AllKeys) } else { Ok(()) }
    }

    /// Whether it allows a call, and to read or also write every key with one of these prefixes.
    pub(super) fn allows_prefixes(
        &self,
        call: (&Command, &Args),
        prefixes: &[Bytes],
        writes: bool,
    ) -> bool {
        let is_covered =
            |needed, prefix: &Bytes| self.keys_with(needed).any(|glob| glob.covers(prefix));
        self.allows_command(call.0, call.1)
            && prefixes.iter().all(|it| is_covered(READ, it) && (!writes || is_covered(WRITE, it)))
    }

    fn check_channels(&self, command: &Command, args: &Args) -> Result<(), Denial> {
        let count = match command {
            it if it.is(Role::ShowsTraffic) => return Err(Denial::AllChannels),
            it if it.is(Role::Publishes) => 1,
            it if it.is(Role::Subscribes) => args.len(),
            _ => return Ok(()),
        };
        let mut channels = args.iter().enumerate().skip(1).take(count);
        match channels.find(|(_, name)| !self.allows_channel(name, command.is(Role::Patterns))) {
            Some((at, _)) => Err(Denial::Channel(at)),
            None => Ok(()),
        }
    }

    /// A pattern is allowed only by a rule that is spelled the same.
    pub(super) fn allows_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        self.channels.iter().any(|glob| match is_pattern {
            true => glob.is_all() || glob.text == name,
            false => glob.matches(name),
        })
    }

    fn keys_with(&self, needed: u8) -> impl Iterator<Item = &Glob> {
        self.keys.iter().filter(move |(rights, _)| rights & needed == needed).map(|(_, glob)| glob)
    }

    fn has_all_commands(&self) -> bool {
        self.allows_others && self.commands.is_empty()
    }

    fn has_all_keys(&self, needed: u8) -> bool {
        self.keys_with(needed).any(Glob::is_all)
    }

    fn has_all_channels(&self) -> bool {
        self.channels.iter().any(Glob::is_all)
    }
}

/// The letters between `%` and `~`.
fn parse_rights(letters: &[u8]) -> Result<u8, Invalid> {
    let rights = letters.iter().try_fold(0, |rights, letter| match letter.to_ascii_uppercase() {
        b'R' => Some(rights | READ),
        b'W' => Some(rights | WRITE),
        _ => None,
    });
    rights.filter(|rights| *rights != 0).ok_or(Invalid::Syntax)
}

fn needed_rights(flags: &[KeyFlag]) -> u8 {
    flags.iter().fold(0, |rights, flag| match flag {
        KeyFlag::Access => rights | READ,
        KeyFlag::Insert | KeyFlag::Update | KeyFlag::Delete => rights | WRITE,
        _ => rights,
    })
}
