//! The roles by which the server knows a command, so that no code asks for its name.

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
    /// Depends on no earlier write, and changes nothing that one depends on. So it runs without
    /// waiting for their commit.
    IgnoresWrites,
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
    /// Writes only an index or a count, so it passes a write fence.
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
    /// Walks the slots by a cursor.
    ScansSlots,
    /// Walks a key by a cursor, whose position the place that runs it remembers.
    IssuesCursors,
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
    /// Only asks about its keys, which is no use of them for eviction.
    NoTouch,
    /// Uses its keys even after CLIENT NO-TOUCH.
    Touches,
    /// May say when or how often its key was used.
    RestoresUse,
    /// May store more than it frees, although it lacks the flag `DenyOom`.
    MayGrow,
    /// The connection runs it on search indexes, and checks its user against their prefixes.
    UsesIndexes,
    /// Reads the documents of a search index. In a transaction, no write may follow it.
    Searches,
    /// Deletes a search index, and with DD its documents.
    DropsIndex,
}
