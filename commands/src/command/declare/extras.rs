//! The fields of a row that begin with `+`.
//!
//! [`Command`] is released with public fields only, so it cannot get another. The macro therefore
//! registers these fields under the command's name, and [`Command::extras`] finds them. That takes
//! a hash of the name: keep it off the path of plain reads and writes.

use std::ops::Range;
use std::sync::LazyLock;

use bytes::Bytes;
pub use inventory::submit;
use neokv_resp::{Protocol, Reply};

use super::{Command, Events, KeyFlag};
use crate::command::table::name_hash;
use crate::command::{Args, CommandResult};
use crate::keyspace::View;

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
    /// Its reply may count keys, which a proxy collects from all Regions.
    CountsKeys,
    /// Describes the node. In a script that is the node which runs it.
    DescribesNode,
    /// Walks the slots by a cursor, whose form depends on the format level.
    ScansSlots,
    /// Concerns every database of the namespace.
    AllDatabases,
    /// Refused in cluster mode, whichever database it names.
    NotInCluster,
    /// Runs the writes that its words hold, on any key and in any database.
    Imports,
}

/// What a row declares besides its [`Command`].
pub struct Extras {
    /// The command's name.
    pub name: &'static str,
    /// How the server treats it.
    pub roles: Option<&'static [Role]>,
    /// Of a write: adds the keyspace events of a call that has succeeded.
    pub events: Option<fn(&mut Events<'_>)>,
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

/// Returns the indexes of the keys among the words, and the distance between two of them. It gets
/// unchecked words, and returns `None` for those that the handler refuses.
pub type KeyFinder = fn(&Args) -> Option<(Range<usize>, usize)>;

inventory::collect!(Extras);

const BUCKETS: usize = 1024;

static BY_NAME: LazyLock<Vec<Vec<&Extras>>> = LazyLock::new(|| {
    let mut buckets = vec![Vec::new(); BUCKETS];
    for extras in inventory::iter::<Extras> {
        buckets.get_mut(bucket(extras.name)).into_iter().for_each(|it| it.push(extras));
    }
    buckets
});

fn bucket(name: impl AsRef<[u8]>) -> usize {
    name_hash(name.as_ref()) % BUCKETS
}

impl Extras {
    /// Those of a row without any.
    pub const NONE: Extras = Extras {
        name: "",
        roles: None,
        events: None,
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
    };

    /// Those of the command of this name, in any case.
    pub fn of(name: &[u8]) -> &'static Extras {
        let mut candidates = BY_NAME.get(bucket(name)).into_iter().flatten().copied();
        candidates.find(|it| name.eq_ignore_ascii_case(it.name.as_bytes())).unwrap_or(&Extras::NONE)
    }

    /// Those of the command or subcommand that these words call.
    pub fn of_call(words: &Args) -> &'static Extras {
        let [name, rest @ ..] = words else { return &Extras::NONE };
        // No subcommand has a long name, and a long word is not worth a copy.
        let word = rest.first().filter(|word| word.len() < 32);
        let subcommand = word.map(|word| Extras::of(&[name, &b"|"[..], word].concat()));
        subcommand.filter(|it| !it.name.is_empty()).unwrap_or_else(|| Extras::of(name))
    }

    /// Whether the command has this role.
    pub fn is(&self, role: Role) -> bool {
        self.roles.is_some_and(|roles| roles.contains(&role))
    }
}

impl Command {
    /// The fields of its row that begin with `+`.
    #[doc(hidden)]
    pub fn extras(&self) -> &'static Extras {
        Extras::of(self.name.as_bytes())
    }

    /// For the fields that every call asks for. A row with one of them must name an ACL category,
    /// which spares most commands the hash.
    #[inline]
    fn rare_extras(&self) -> Option<&'static Extras> {
        (!self.categories.is_empty()).then(|| self.extras())
    }

    /// Whether the leader must evaluate this write, and log its result.
    #[doc(hidden)]
    #[inline]
    pub fn is_leader_only(&self, args: &Args) -> bool {
        self.rare_extras().and_then(|it| it.is_leader_only).is_some_and(|is_it| is_it(args))
    }

    /// The reply in the shape that this protocol has, if that is another one.
    #[doc(hidden)]
    #[inline]
    pub fn reshape(&self, reply: &Reply, protocol: Protocol) -> Option<Reply> {
        if protocol == Protocol::Resp2 || matches!(reply, Reply::Error(_)) {
            return None;
        }
        Some(self.rare_extras()?.in_resp3?(reply))
    }

    /// The name of its group in the documentation. [`super::CommandGroup`] lacks the later ones.
    #[doc(hidden)]
    pub fn group_name(&self) -> &'static str {
        self.name.split_once('.').map_or(self.group.name(), |(family, _)| family)
    }

    /// Whether it has this role.
    #[doc(hidden)]
    pub fn is(&self, role: Role) -> bool {
        self.extras().is(role)
    }
}
