//! Differences from Redis in the commands about connections, scripts and the server.

/// Command names, separated by spaces, and the behavior of NeoKV.
pub(super) const DIFFERENCES: &[(&str, &str)] = &[
    (
        "auth hello",
        "A namespace token works with any user name. A tenant's ACL user logs in as \
         `name@namespace`: see [Users](security.md#users).",
    ),
    (
        "hello info",
        "The server reports itself as Redis 7.2.4, or as `--redis-version` says. `INFO` adds \
         `neokv_version`.",
    ),
    (
        "select",
        "Each namespace has 16 databases. After a failed `SELECT`, key commands fail until one \
         succeeds, so that pipelined commands cannot reach the wrong database.",
    ),
    (
        "client|tracking",
        "`REDIRECT` must name a connection of the same user, and `AUTH` as another user closes a \
         connection that tracks. See [Client-side caching](clients.md#client-side-caching).",
    ),
    (
        "client|list client|kill client|unblock",
        "Cover the clients of [all stores](clients.md#clients-of-other-stores) with \
         `--proxy`, and otherwise those of this node.",
    ),
    (
        "client|unblock",
        "Returns 0 for a client that is blocked in `WAIT` or `WAITAOF`, and leaves it blocked. It \
         may answer before `INFO commandstats` counts the unblocked command.",
    ),
    ("client|no-evict", "Only sets a flag in `CLIENT LIST`."),
    (
        "client|setinfo client|no-touch",
        "From Redis 7.2; supported because client libraries send it when they connect.",
    ),
    (
        "client|list client|kill",
        "Take the filters of Valkey 9, each but `MAXAGE`, `IDLE` and `SKIPME` also with `NOT-` \
         before it. As in Redis 7.0, a second `ID` replaces the first in `KILL`, and `LIST` \
         ignores an ID below 1.",
    ),
    (
        "client|list client|info",
        "Has the fields of Valkey 9. Those that do not apply are constant, such as `fd=-1`. \
         `tot-cmds` leaves out a script's calls.",
    ),
    (
        "client|capa",
        "From Valkey 8. Only sets `capa` in `CLIENT LIST`: the server's mode decides on redirects.",
    ),
    ("dbsize", "Includes expired keys until they are deleted in the background."),
    (
        "flushdb flushall",
        "Affects only the client's namespace. `ASYNC` and `SYNC` behave the same. A flush is \
         atomic wherever any keys work together, and otherwise per Region. If only some Regions \
         were flushed, the reply is `ERR outcome unknown`. \
         Transactions and scripts can flush [within limits](deployment.md#databases).",
    ),
    (
        "info",
        "Adds the sections `neokv`, `raft` and `rocksdb`. A count of what never happens here, \
         such as forks, is 0. A field without a true value is omitted, such as those about the \
         build, the event loop, the memory of Lua, key sizes and latency percentiles. \
         `rdb_changes_since_last_save` counts write commands since \
         the last save or start; they are in the log already. \
         A tenant sees \
         [only its own counts](tenants.md#statistics). `keyspace_hits` and \
         `keyspace_misses` count the keys of read commands, on the node that reads them.",
    ),
    (
        "latency|histogram",
        "Calls of one command that follow each other in a pipeline count with their mean time.",
    ),
    (
        "role info",
        "A master lists no replicas. A store that only follows is a replica. On a proxy, `ROLE` \
         [names the leader](clients.md#sentinel), and so does `INFO` with `--sentinel-port`.",
    ),
    (
        "auth hello reset",
        "In a cluster, a failed login [logs the connection out](tenants.md#namespaces). `RESET` \
         does not lead from there, or from a tenant's namespace, into the default one.",
    ),
    ("importmode", "Only in NeoKV, for [`neoctl import`](migrate.md#without-downtime)."),
    ("timestamp", "Only in NeoKV: see [Timestamps](clients.md#timestamps)."),
    ("sentinel", "Every store answers it, for [discovery only](clients.md#sentinel)."),
    (
        "sync replconf",
        "Only for [`redis-cli --rdb`](migrate.md#moving-out) on a standalone server. No writes \
         follow the file, and replicas are refused.",
    ),
    (
        "save bgsave shutdown",
        "Only a standalone server [writes an RDB file](backup.md#bgsave), and only when it is told \
         to. `SAVE` holds up no other client, and a failure does not stop writes.",
    ),
    (
        "config|get",
        "Returns NeoKV's options and a subset of Redis's parameters. A password or secret that is \
         set appears as `(hidden)`.",
    ),
    (
        "config|set",
        "Only [some parameters](applications.md#settings) can be changed, and their values are \
         durable and apply to all stores. Valkey's own parameters, such as \
         `extended-redis-compatibility`, and those for tests are unknown.",
    ),
    (
        "slowlog",
        "Records the default namespace's commands on this node, at most 16,384. The time of a \
         write includes its wait for the Raft log (fsync and replication); time spent blocked or \
         paused does not count. Pipelined commands that share a commit, and the commands of a \
         transaction, share one entry that shows the first write. A script's calls have the \
         address `lua` and no name. A blocked command gets its entry when it is answered, which \
         may be before the write that served it.",
    ),
    (
        "commandlog",
        "From Valkey 8.1. `SLOW` is the slow log, and the other two logs work like it. They are \
         off until `commandlog-request-larger-than` or `commandlog-reply-larger-than` is set. A \
         request's size is that of its arguments.",
    ),
    (
        "latency",
        "The only event is `command`, with the time that the slow log shows. There is no \
         `expire-cycle`, because expiry holds up no command.",
    ),
    (
        "monitor",
        "Shows the commands of its namespace on this node as they arrive, even if they are \
         then queued or redirected, and the calls of scripts that run here. A line is cut off \
         after about 1 MiB of arguments. A monitor with 32 MiB of unread lines is disconnected.",
    ),
    (
        "client|pause client|unpause",
        "Affects the clients of this node; with `--proxy`, those of all stores. Commands under way \
         finish. Expired keys are hidden, also from `RANDOMKEY`, and removed in the background \
         after the pause. \
         `CLIENT UNBLOCK` returns 0 for a paused client until its command has begun to wait. \
         `CLIENT UNPAUSE`, `AUTH`, `HELLO`, `RESET` and `QUIT` are never held back.",
    ),
    (
        "acl",
        "Users belong to a namespace, are durable, and are the same on all stores. Some commands \
         need more rights than in Redis: see [Users](security.md#differences-from-redis).",
    ),
    ("shutdown", "Stops this node as SIGTERM does. Only `SAVE` and `FORCE` matter; `ABORT` fails."),
    (
        "swapdb",
        "Only on a standalone server, and not in transactions or scripts. Waits up to 3 seconds \
         for the commands under way, then fails with `TRYAGAIN`. Breaks every `WATCH`, in all \
         databases. Refused while the [change journal](changes.md) is on.",
    ),
    ("config|rewrite", "Always fails. `neokv --print-config` generates a configuration file."),
    (
        "command|docs",
        "Command summaries and time complexities describe NeoKV's implementation, not Redis's.",
    ),
    (
        "cluster readonly readwrite asking",
        "Also works on a standalone server, which appears as a cluster of one node.",
    ),
    (
        "readonly",
        "Follower reads are linearizable (ReadIndex), never stale. A connection name that ends \
         with `follower-reads` has the same effect.",
    ),
    (
        "cluster|nodes cluster|replicas",
        "A node leads some Regions and follows others, so `CLUSTER NODES` lists it as a master \
         unless it only follows. Its replicas are the followers of the Regions that it leads.",
    ),
    ("cluster|slots", "Lists replicas only after `READONLY`, or if there is one Region."),
    (
        "cluster|slots cluster|shards cluster|nodes",
        "During an election, one of the Region's voters is shown as the master.",
    ),
    (
        "cluster|countkeysinslot cluster|getkeysinslot",
        "Can be sent to any node, which forwards the command to the slot's leader.",
    ),
    ("cluster|links", "Lists Raft connections; there is no cluster bus."),
    (
        "multi",
        "Subscriptions, `SWAPDB`, `AUTH`, `HELLO` and `CLIENT REPLY` cannot be queued. A busy \
         script refuses only `EXEC`, not the queuing. As in Redis 7.0 and unlike in Valkey, a \
         nested `MULTI` or `WATCH` fails without aborting the transaction; the errors begin as \
         Valkey's do.",
    ),
    (
        "exec",
        "Commands about the connection or the server, such as `PUBLISH`, run after the others have \
         committed. A transaction that exceeds the write limit of one command is undone.",
    ),
    ("watch", "`EXEC` also returns nil after a change of leader, a split or a merge."),
    (
        "eval evalsha eval_ro evalsha_ro",
        "A script delays only the writes of its Region. At a \
         [limit](limits.md#transactions-scripts-and-messages) on time or memory it is ended and \
         its writes are discarded. [Scripts](applications.md#scripts) lists the differences in \
         Lua.",
    ),
    ("eval_ro evalsha_ro", "Runs on a snapshot; after `READONLY`, also on a follower."),
    (
        "script|load script|flush",
        "Goes to all reachable stores. Each evicts the oldest scripts when its \
         [cache is full](limits.md#transactions-scripts-and-messages).",
    ),
    (
        "eval fcall",
        "Errors have the wording of Redis 7.0, where Valkey's differs. A command that NeoKV lacks, \
         such as `CLUSTER RESET`, is unknown to scripts too. `allow-oom` concerns a full disk \
         too. `INFO` does not report the memory of Lua. One \
         `redis.call` takes fewer than 8,000 arguments. `min-replicas-to-write` must be 0.",
    ),
    (
        "fcall fcall_ro",
        "As `EVAL`. A library's local variables can be reset between calls; \
         [Functions](applications.md#functions) lists the other differences.",
    ),
    (
        "function|load function|restore function|delete function|flush",
        "Changes the libraries of all stores, within the size of the \
         [catalog](security.md#the-catalog). In a transaction, runs after the commit. \
         In cluster mode, [repeating a change](applications.md#functions) is no error.",
    ),
    ("function|stats", "Shows no `EVAL`, and shortens the arguments of a call."),
    ("script|kill function|kill", "Also ends a script that has written, and discards its writes."),
    (
        "publish spublish pubsub",
        "Messages reach every store. The counts cover [all stores](messaging.md#pubsub) with \
         `--proxy`, and otherwise this node, as in Redis Cluster.",
    ),
    (
        "spublish ssubscribe",
        "Every node accepts any shard channel, and its messages are sent to all stores.",
    ),
    (
        "subscribe psubscribe ssubscribe",
        "A store that has missed messages from another store disconnects its subscribers.",
    ),
];
