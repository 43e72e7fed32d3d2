//! A whole row of a table of commands, and the macro that reads such a table.

use std::ops::{Deref, Range};

use bytes::Bytes;
use neokv_resp::{Protocol, Reply};

use super::{Command, CommandGroup, Events, KeyFlag, ReadRule};
use crate::command::{Args, CommandResult};
use crate::keyspace::View;
use crate::keyspace::journal::Rule;

/// A way in which the server treats a command, beyond its handler and its flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Opens a transaction.
    BeginsTransaction,
    /// Runs the open transaction, and ends it even if the command is refused.
    RunsTransaction,
    /// Drops the open transaction.
    DiscardsTransaction,
    /// Guards the next transaction by its keys.
    Watches,
    /// Not allowed in a transaction, because it changes what the commands after it mean.
    NotQueued,
    /// Ends whatever the connection has begun, so it is never queued or refused because of that.
    Resets,
    /// Changes the database of the commands after it, also in a transaction or script.
    Selects,
    /// Lets the next command be served by a follower.
    Asks,
    /// Allowed while a RESP2 client has subscriptions.
    ForSubscribers,
    /// Allowed on the Sentinel port with all its subcommands, like those about the connection.
    ForSentinels,
    /// Sends a message. In a transaction or script the leader does, after commit.
    Publishes,
    /// Subscribes to the channels or patterns that its arguments name.
    Subscribes,
    /// Has changes of keys reported to the client, with `BCAST` also of those that it has not read.
    Tracks,
    /// Makes or shows the choice of CLIENT CACHING, so it does not use that choice up.
    Caching,
    /// Shows the commands of other clients, so its user must be allowed every key and channel.
    ShowsTraffic,
    /// Concerns only the client's namespace, so tenants may run it although it is administrative.
    ForTenants,
    /// Concerns patterns instead of channels.
    Patterns,
    /// Concerns shard channels.
    Sharded,
    /// Adds its last argument to the script cache.
    LoadsScript,
    /// Empties the script cache.
    FlushesScripts,
    /// Takes the name of a library's function in place of a script.
    CallsFunction,
    /// The connection loads its libraries, if it has any, and changes the catalog.
    ChangesLibraries,
    /// Runs beyond a namespace's quota, like all commands about the connection.
    Essential,
    /// Writes only rows that serve reads, so it passes a write fence.
    BuildsIndex,
    /// Runs during CLIENT PAUSE.
    EndsPause,
    /// The connection waits for followers instead of calling the handler.
    AwaitsFollowers,
    /// Besides that, the connection has this node's log synced.
    AwaitsSync,
    /// The connection stops all others and exchanges two databases.
    SwapsDatabases,
    /// The connection streams an RDB file.
    SendsRdb,
    /// The connection has an RDB file written into the data directory.
    SavesRdb,
    /// Besides that, the reply does not wait for the file.
    InBackground,
    /// It stops the node, and may first have an RDB file written.
    ShutsDown,
    /// Its reply may count keys, which a proxy collects from all Regions.
    CountsKeys,
    /// The connection reports on the memory of the process, which this crate cannot see.
    DiagnosesMemory,
    /// Describes the node. In a script that is the node which runs it.
    DescribesNode,
    /// Walks the slots by a cursor, whose form depends on the format level.
    ScansSlots,
    /// Lists the keys of all Regions as of one instant.
    ListsKeys,
    /// Draws a key in each Region. The connection draws one of these by their numbers of keys.
    DrawsKey,
    /// Concerns every database of the namespace.
    AllDatabases,
    /// Refused in cluster mode, whichever database it names.
    NotInCluster,
    /// Runs the writes that its words hold, on any key and in any database.
    Imports,
    /// Maintains the change journal, and touches no key.
    KeepsJournal,
    /// Leaves its Region's clock as it is: moving that would expire keys and void evaluations.
    KeepsClock,
    /// Reads the change feed if it names that stream.
    ReadsFeed,
    /// Takes a step of a transaction that spans Regions.
    Coordinates,
    /// May store more than it frees, although it lacks the flag `DenyOom`.
    MayGrow,
    /// The connection runs it on search indexes, and checks its user against their prefixes.
    UsesIndexes,
    /// Reads the documents of a search index. In a transaction, no write may follow it.
    Searches,
    /// Deletes a search index, and with DD its documents.
    DropsIndex,
}

/// Everything that is declared about a command. Unlike [`Command`], it can get more fields.
pub struct CommandSpec {
    /// The fields that do not begin with `+`.
    pub command: Command,
    /// The rows of a container's subcommands.
    pub children: &'static [CommandSpec],
    /// How the server treats it.
    pub roles: Option<&'static [Role]>,
    /// Of a write: adds the keyspace events of a call that has succeeded.
    pub events: Option<fn(&mut Events<'_>)>,
    /// Of a write: how the change journal spells it, if not by its rows.
    pub effects: Option<Rule>,
    /// Of a write that may create a part of a value on the way: whether the key has that part.
    pub has_part: Option<fn(&View<'_>, &Bytes, &Args) -> bool>,
    /// Reads the rows that it needs of a key, if the key's flags do not tell which.
    pub reads: Option<ReadRule>,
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

/// Returns the indexes of the keys among the words, and the distance between two of them. It gets
/// unchecked words, and returns `None` for those that the handler refuses.
pub type KeyFinder = fn(&Args) -> Option<(Range<usize>, usize)>;

impl CommandSpec {
    /// A row that declares nothing.
    pub const EMPTY: CommandSpec = CommandSpec {
        command: Command::of(CommandGroup::Generic),
        children: &[],
        roles: None,
        events: None,
        effects: None,
        has_part: None,
        reads: None,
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
    };

    /// Whether the command has this role.
    #[inline]
    pub fn is(&self, role: Role) -> bool {
        self.roles.is_some_and(|roles| roles.contains(&role))
    }

    /// The reply in the shape that this protocol has, if that is another one.
    #[inline]
    pub fn reshape(&self, reply: &Reply, protocol: Protocol) -> Option<Reply> {
        let in_resp3 = self.in_resp3?;
        (protocol == Protocol::Resp3 && !matches!(reply, Reply::Error(_))).then(|| in_resp3(reply))
    }

    /// The name of its group in the documentation. [`CommandGroup`] lacks the later ones.
    pub fn group_name(&self) -> &'static str {
        self.name.split_once('.').map_or(self.group.name(), |(family, _)| family)
    }

    /// If `Command` were `Clone`, cloning a reference to one would change its meaning.
    pub(crate) const fn copy(&self) -> CommandSpec {
        CommandSpec { command: Command { ..self.command }, ..*self }
    }

    /// The released part of the first `N` rows.
    pub const fn commands<const N: usize>(mut rows: &[CommandSpec]) -> [Command; N] {
        let mut commands = [const { CommandSpec::EMPTY.command }; N];
        let mut places = commands.as_mut_slice();
        while let ([row, more_rows @ ..], [place, more_places @ ..]) = (rows, places) {
            *place = row.copy().command;
            (rows, places) = (more_rows, more_places);
        }
        commands
    }
}

impl Deref for CommandSpec {
    type Target = Command;

    fn deref(&self) -> &Command {
        &self.command
    }
}

/// Makes a `&[CommandSpec]` of the rows of a table.
#[doc(hidden)]
#[macro_export]
macro_rules! specs {
    (@commands $rows:expr) => {{
        const ROWS: &[$crate::command::CommandSpec] = $rows;
        const { &$crate::command::CommandSpec::commands::<{ ROWS.len() }>(ROWS) }
    }};
    // Subcommands go into two fields: whole into the row, and their released part into its own.
    (@field subcommands, $rows:expr) => { $crate::specs!(@commands $rows) };
    (@field $other:ident, $value:expr) => { $value };
    (@children) => { &[] };
    (@children subcommands $rows:expr, $($rest:tt)*) => { $rows };
    (@children $other:ident $value:expr, $($rest:tt)*) => { $crate::specs!(@children $($rest)*) };
    ($group:ident $(, level: $level:expr)?; $(
        $name:literal, $arity:literal, $handler:expr, [$($flag:ident)*],
        $since:literal, $complexity:expr, $summary:literal $(, $field:ident: $value:expr)*
        $($(, +$extra:ident: $extra_value:expr)+)?;
    )*) => {{
        use $crate::command::declare as __declare;
        use __declare::words::*;
        const DEFAULTS: __declare::Command = __declare::Command {
            $(level: $level,)?
            ..__declare::Command::of(__declare::CommandGroup::$group)
        };
        &[$(__declare::CommandSpec {
            command: __declare::Command {
                name: $name,
                arity: $arity,
                handler: $handler,
                flags: &[$(__declare::Flag::$flag),*],
                since: $since,
                complexity: $complexity,
                summary: $summary,
                $($field: $crate::specs!(@field $field, $value),)*
                ..DEFAULTS
            },
            children: $crate::specs!(@children $($field $value,)*),
            $($($extra: {
                #[allow(unused_imports)]
                use {__declare::Role::*, $crate::keyspace::journal::Rule};
                Some($extra_value)
            },)+)?
            ..__declare::CommandSpec::EMPTY
        }),*]
    }};
}
