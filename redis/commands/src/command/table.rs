//! The data commands, and how to find one by its words.
//!
//! [`find`] is on the path of every request: it hashes the name as it stands on the wire, folding
//! case on the way, and compares it with at most a few candidates. No allocation, no lower-case
//! copy.
//!
//! The index is a small open-addressing table, built once, four times as large as the number of
//! names:
//!
//! ```text
//! name ──fold case, hash──► bucket ──► position in the list ──► &'static Command
//!                           └─ taken by another name? the next bucket
//! ```
//!
//! The list has every command, and behind each container its subcommands. A position in it is the
//! number under which a command is counted.

use std::sync::LazyLock;

use super::declare::{CommandTable, NotFound};
use super::{Args, Command, CommandResult};
use crate::keyspace::Tx;

const FOR_CLIENTS: &[&[Command]] = &[
    super::keys::COMMANDS,
    super::expiry::COMMANDS,
    super::scan::COMMANDS,
    super::server::COMMANDS,
    super::string::COMMANDS,
    super::string::compare::COMMANDS,
    super::string::multi_set::COMMANDS,
    super::numeric::COMMANDS,
    super::hash::COMMANDS,
    super::set::COMMANDS,
    super::set_algebra::COMMANDS,
    super::list::COMMANDS,
    super::zset::COMMANDS,
    super::bitmap::COMMANDS,
    super::blocking::COMMANDS,
    super::dump::COMMANDS,
    super::geo::COMMANDS,
    super::hyperloglog::COMMANDS,
    super::lcs::COMMANDS,
    super::object::COMMANDS,
    super::rename::COMMANDS,
    super::sort::COMMANDS,
    super::stream::COMMANDS,
    super::zset_algebra::COMMANDS,
    super::hash_expiry::COMMANDS,
    super::import::COMMANDS,
    super::json::COMMANDS,
    super::bloom::COMMANDS,
];

/// The commands in the order of their tables, and the index over their names.
pub struct Index {
    /// Each container is followed by its subcommands.
    commands: Vec<&'static Command>,
    /// Positions in `commands`, of commands that are not subcommands; `EMPTY` where no name hashes
    /// to. The length is a power of two.
    buckets: Vec<u16>,
}

const EMPTY: u16 = u16::MAX;

/// Apply also knows the commands that only the server proposes. Clients' tables lack them.
const INTERNAL: &[&[Command]] = &[
    super::zset::index::COMMANDS,
    super::json::splice::COMMANDS,
    super::evict::COMMANDS,
    super::count::COMMANDS,
    super::journal::COMMANDS,
    super::spanning::COMMANDS,
];

static INDEX: LazyLock<Index> = LazyLock::new(|| Index::new(&[FOR_CLIENTS, INTERNAL].concat()));

/// The data commands that a client may send, each container followed by its subcommands.
pub fn for_clients() -> impl Iterator<Item = &'static Command> {
    let is_internal = |name| INTERNAL.iter().copied().flatten().any(|row| row.name == name);
    all().filter(move |row| !is_internal(row.name))
}

impl Command {
    /// Hands a call that has succeeded to the change journal. It fails if its effects are too long.
    #[inline]
    pub(crate) fn record(
        &self,
        tx: &mut Tx<'_>,
        args: &Args,
        result: CommandResult,
    ) -> CommandResult {
        let reply = result?;
        tx.record(self.effects.unwrap_or_default(), self.name, args).map(|()| reply)
    }

    /// Whether the leader must evaluate this write, and log its result.
    #[inline]
    pub fn is_leader_only(&self, args: &Args) -> bool {
        self.is_write() && self.is_leader_only.is_some_and(|is_it| is_it(args))
    }
}

/// See [`CommandTable::all`].
pub fn all() -> impl ExactSizeIterator<Item = &'static Command> {
    INDEX.commands.iter().copied()
}

/// See [`CommandTable::find`].
pub fn find(args: &Args) -> Result<(usize, &'static Command), NotFound> {
    INDEX.find(args)
}

/// See [`CommandTable::lookup`].
pub fn lookup(name: &[u8]) -> Option<&'static Command> {
    INDEX.lookup(name)
}

impl CommandTable for Index {
    fn all(&self) -> &[&'static Command] {
        &self.commands
    }

    fn find(&self, args: &Args) -> Result<(usize, &'static Command), NotFound> {
        let name = args.first().ok_or(NotFound::Command)?;
        let (position, command) = self.find_name(name).ok_or(NotFound::Command)?;
        let Some(word) = args.get(1).filter(|_| !command.subcommands.is_empty()) else {
            return Ok((position, command));
        };
        self.subcommands(position, command)
            .find(|(_, subcommand)| word.eq_ignore_ascii_case(subcommand.word().as_bytes()))
            .ok_or(NotFound::Subcommand { position, container: command.name })
    }

    fn lookup(&self, name: &[u8]) -> Option<&'static Command> {
        let container = name.split(|byte| *byte == b'|').next()?;
        let (position, command) = self.find_name(container)?;
        let is_named = |command: &&Command| name.eq_ignore_ascii_case(command.name.as_bytes());
        let subcommands = self.subcommands(position, command).map(|(_, subcommand)| subcommand);
        std::iter::once(command).chain(subcommands).find(is_named)
    }
}

impl Index {
    /// An index over these tables.
    #[must_use]
    pub fn new(tables: &[&'static [Command]]) -> Index {
        Index::of(rows_of(tables))
    }

    fn subcommands(
        &self,
        position: usize,
        of: &Command,
    ) -> impl Iterator<Item = (usize, &'static Command)> {
        self.commands.iter().copied().enumerate().skip(position + 1).take(of.subcommands.len())
    }

    /// An index over these commands. Each container must be followed by its subcommands.
    pub fn of(commands: impl IntoIterator<Item = &'static Command>) -> Index {
        let commands = Vec::from_iter(commands);
        let mut buckets = vec![EMPTY; (commands.len() * 4).next_power_of_two()];
        for (position, command) in (0u16..).zip(&commands) {
            if command.is_subcommand() {
                continue;
            }
            let free = probe(command.name.as_bytes(), buckets.len())
                .find(|at| buckets.get(*at) == Some(&EMPTY));
            if let Some(bucket) = free.and_then(|at| buckets.get_mut(at)) {
                *bucket = position;
            }
        }
        Index { commands, buckets }
    }

    fn find_name(&self, name: &[u8]) -> Option<(usize, &'static Command)> {
        for at in probe(name, self.buckets.len()) {
            let position = usize::from(*self.buckets.get(at)?);
            // An empty bucket holds a position that no command has, which ends the search.
            let command = *self.commands.get(position)?;
            if name.eq_ignore_ascii_case(command.name.as_bytes()) {
                return Some((position, command));
            }
        }
        None
    }
}

/// The rows of these tables, each container followed by its subcommands.
pub fn rows_of(tables: &[&'static [Command]]) -> impl Iterator<Item = &'static Command> {
    let rows = tables.iter().copied().flatten();
    rows.flat_map(|command| std::iter::once(command).chain(command.subcommands))
}

/// The buckets where `name` may be, each once, the likeliest first.
fn probe(name: &[u8], buckets: usize) -> impl Iterator<Item = usize> + use<> {
    let mask = buckets.wrapping_sub(1);
    let start = name_hash(name);
    (0..buckets).map(move |step| start.wrapping_add(step) & mask)
}

/// The hash of a name, in whatever case it is spelled.
fn name_hash(name: &[u8]) -> usize {
    // No command's name is longer than this: what comes after cannot make a wrong name right.
    let bytes = name.iter().take(32).map(|byte| usize::from(byte | 0x20));
    bytes.fold(0, |hash: usize, byte| hash.wrapping_mul(37).wrapping_add(byte))
}
