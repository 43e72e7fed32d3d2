//! What differs from Redis in all commands, and the commands that NeoKV lacks.

/// Differences that are not specific to one command: a topic and the behavior of NeoKV.
pub(super) const GENERAL: &[(&str, &str)] = &[
    (
        "Multi-key commands",
        "Unless the stores are proxies outside cluster mode, the keys of a command, transaction or \
         script in a cluster must [share a slot or a \
         Region](deployment.md#keys-that-can-be-used-together).",
    ),
    (
        "Unknown outcomes",
        "A write can fail with `ERR outcome unknown`, for example when its Region loses quorum. \
         It may or may not have been applied.",
    ),
    (
        "Retryable errors",
        "A command can be refused during a failover or under overload. [Errors and \
         retries](errors.md#safe-to-retry) lists the replies that are safe to retry.",
    ),
    (
        "Large commands",
        "One command may write between 16 MiB and 1 GiB, depending on the leader's memory, and a \
         read may return up to `--client-output-buffer-limit`. A larger command fails and has no \
         effect.",
    ),
    (
        "Blocking commands",
        "Waiters are served in order of arrival, except through a proxy. They keep waiting across \
         a failover, but a pop that was being committed may fail with `ERR outcome unknown`. See \
         [Blocking commands](messaging.md#blocking-commands).",
    ),
    (
        "Keyspace notifications",
        "An expiry time in the past sends `del`, as in Redis 7.0. Valkey sends `expired`.",
    ),
    (
        "Protocol",
        "As in Redis 7.0 and unlike in Valkey 9, a closing quote in an inline command must end its \
         word, and the two bytes after a bulk string are not checked. Input buffers are released \
         as soon as they are empty.",
    ),
    (
        "Patterns",
        "A glob pattern may have more than 1,000 stars. In Valkey it then matches nothing.",
    ),
    (
        "Eviction",
        "`maxmemory` limits the stored bytes of a namespace, and not the process. See \
         [Running a cache](cache.md).",
    ),
    (
        "Namespaces",
        "Commands see only the keys of the client's namespace. Commands with the `admin` flag \
         fail with `NOPERM` outside the default namespace.",
    ),
];

/// What Redis 7.0 has and NeoKV lacks: a family, and its commands or the best known of them.
pub(super) const MISSING: &[(&str, &str)] = &[
    ("Script debugging", "script|debug"),
    ("Debugging HyperLogLogs", "pfdebug pfselftest"),
    ("Moving keys to another server (use `DUMP` and `RESTORE`)", "migrate"),
    ("Rewriting the log, which is trimmed automatically", "bgrewriteaof"),
    ("Redis replication (see [Migration](migrate.md))", "replicaof psync failover"),
    (
        "Administration",
        "debug latency|graph memory|malloc-stats memory|purge memory|stats module|load",
    ),
    (
        "Manual cluster changes (use `neoctl`)",
        "cluster|meet cluster|addslots cluster|setslot cluster|failover",
    ),
];
