//! Differences from Redis in the commands on keys and values.

/// Command names, separated by spaces, and the behavior of NeoKV.
pub(super) const DIFFERENCES: &[(&str, &str)] = &[
    (
        "del unlink",
        "`DEL` and `UNLINK` take constant time per key, regardless of its size. Compaction frees \
         the disk space later.",
    ),
    (
        "rename renamenx move copy",
        "The value is written again, so the cost grows with its size. A value larger than one \
         command may write is refused.",
    ),
    (
        "dump",
        "Payloads have RDB version 10 and are not compressed, so their bytes differ. A hash with \
         expiring fields has version 80, which Valkey 9 restores and Redis does not.",
    ),
    (
        "restore",
        "Accepts RDB versions up to 14, 15 from format level 10 on, and Valkey's 80, but no \
         [unsupported data](migrate.md#unsupported-and-converted-data). \
         There is no `rdb-version-check`. \
         `APPEND offset` adds the payload to an existing \
         value of that size, and does nothing if the value is already larger. Fields that expire \
         do not count, and a payload that may hold some is applied again.",
    ),
    (
        "sort sort_ro",
        "`ALPHA` compares bytes, whatever the locale. Unless requests can span Regions, \
         the keys of `BY` and `GET` must be in the \
         Region of the sorted key, or the command fails with `CROSSSLOT`. All elements being \
         sorted count against the size limit of a reply, even with `LIMIT`.",
    ),
    (
        "object",
        "`ENCODING` names what Redis would choose by default for the current value, whatever its \
         history. `REFCOUNT` is always 1. `IDLETIME` and `FREQ` fail, also with a policy.",
    ),
    (
        "memory",
        "`USAGE` estimates the bytes of the key's rows before compression. `DOCTOR` checks the \
         process against its limits, and scripts and tenants cannot call it.",
    ),
    (
        "keys scan randomkey dbsize flushdb flushall",
        "In a cluster, the command covers [the slots that this store \
         leads](clients.md#commands-without-keys), or all slots with `--proxy` or \
         `--whole-keyspace`. It fails with `CLUSTERDOWN` if a Region stays without a leader.",
    ),
    (
        "randomkey",
        "Reads the key count of every slot, and scans the slot that it draws. That takes long if \
         very many keys share a hash tag.",
    ),
    (
        "scan hscan sscan zscan",
        "Cursors have at most 14 digits and refer to positions cached by \
         the server. An evicted cursor, or one from before a restart, still works, but is slower \
         and may return duplicates.",
    ),
    (
        "wait",
        "Counts the Raft followers that have the connection's writes, and returns the minimum \
         over the Regions written to. A write is already on a quorum when it is acknowledged.",
    ),
    (
        "append setrange",
        "Strings over 16 KiB are stored in chunks, so the cost depends on the number of chunks \
         written.",
    ),
    (
        "set delifeq msetex",
        "`SET key value IFEQ old`, `DELIFEQ` and `MSETEX` work as in Valkey 9.1.",
    ),
    (
        "set delex digest",
        "`IFNE`, `IFDEQ`, `IFDNE`, `DELEX` and `DIGEST` work as in Redis 8.8. \
         As in Valkey, `SET` refuses a comparison beside another one, `NX` or `XX`.",
    ),
    ("bitop", "`DIFF`, `DIFF1`, `ANDOR` and `ONE` work as in Redis 8.8."),
    (
        "json.get json.set",
        "Redis 7.0 has no JSON commands. These follow Redis 8: see [JSON](json.md) for paths, \
         limits and differences.",
    ),
    (
        "bf.add bf.exists",
        "Redis 7.0 has no Bloom filters. These follow Redis 8: see [Bloom filters](bloom.md) for \
         sizes, limits and differences.",
    ),
    (
        "importapply",
        "Only in NeoKV, for [`neoctl import`](migrate.md#without-downtime). Its user must be \
         allowed every key, and each command that it holds. It is in `@admin`.",
    ),
    ("getex", "Answers nil for a missing key before it checks the expiry. Valkey checks first."),
    (
        "expire pexpire expireat pexpireat",
        "A time in the past deletes the key. Unlike in Valkey, that is not counted in \
         `expired_keys`, and there is no `import-mode` that suspends expiry.",
    ),
    ("keys", "A pattern with thousands of `*` still matches. Redis gives up on it."),
    (
        "waitaof",
        "From Redis 7.2. Syncs the Raft log, whatever `--sync` says: see \
         [WAIT](clients.md#wait).",
    ),
    (
        "blpop brpop blmove brpoplpush bzpopmin bzpopmax xread xreadgroup wait",
        "A script may call it, and it then does not wait, as in a transaction.",
    ),
    (
        "bitcount bitpos",
        "The end of the range is optional, and an invalid range is an error even if the key is \
         missing, as in Valkey.",
    ),
    ("lpos", "Refuses a `RANK` of -2^63, as Redis 7.2 does."),
    ("zrank zrevrank", "Takes the `WITHSCORE` of Redis 7.2."),
    ("hscan zscan", "`NOVALUES` and `NOSCORES` ask for the names only, as in Valkey."),
    (
        "geosearch geosearchstore",
        "Takes the `BYPOLYGON` of Valkey 9, with at most 1,024 vertices. \
         The error for a missing member has the text of Redis, not that of Valkey.",
    ),
    ("cluster|myshardid", "From Redis 7.2. Returns the node's ID."),
    (
        "setbit bitcount bitpos bitop",
        "The gaps in a sparse bitmap are not stored, and scans skip them. One `BITOP` \
         may read at most 2 GiB.",
    ),
    (
        "bitfield",
        "Refuses to write a field that ends beyond 512 MiB. Redis lets the string exceed that \
         limit by up to 8 bytes.",
    ),
    (
        "pfcount",
        "Never stores the count in the value's header, so after `PFCOUNT` those 8 bytes differ \
         from Redis's. The registers and the estimate are the same.",
    ),
    (
        "pfadd pfmerge",
        "A sparse value becomes dense above 3,000 bytes; there is no `hll-sparse-max-bytes`. A \
         `PFADD` that reports a corrupt value changes nothing.",
    ),
    (
        "incrbyfloat hincrbyfloat",
        "Uses 80-bit floating point on every platform, so results match Redis on x86.",
    ),
    (
        "xadd xtrim",
        "`~` removes 100 entries at a time, counted from the first entry, so it may keep a \
         different number than Redis. `stream-node-max-entries` has no effect.",
    ),
    (
        "xadd xtrim xdelex xackdel",
        "`KEEPREF`, `DELREF`, `ACKED`, `XDELEX` and `XACKDEL` work as in Redis 8.8. \
         With `DELREF` or `ACKED`, `~` trims exactly, up to `LIMIT` entries. If an \
         `ACKED` trim leaves a gap, a `max-deleted-entry-id` of `0-0` becomes `0-1`. Each such \
         trim examines the pending entries that it skips.",
    ),
    (
        "xreadgroup",
        "`CLAIM` works as in Redis 8.8. Entries that were delivered in the \
         same millisecond are claimed in the order of their ids. Each call scans all pending \
         entries of the group, so prefer `XAUTOCLAIM` if there are many thousands.",
    ),
    ("xsetid", "Refuses an id below that of a deleted entry, as Redis 7.2 does."),
    (
        "xread",
        "The id `+` asks for the last entry. A wait for it returns all new entries. The stream \
         `__changes__` is the [change feed](changes.md#read-the-feed), once that was enabled.",
    ),
    (
        "xreadgroup xclaim xautoclaim",
        "As in Redis 7.2, a call creates its consumer even if it finds nothing, and resets the \
         idle time (unless that is below 50 ms). `entries-read` and `lag` allow for trimmed and \
         deleted entries, as in Valkey.",
    ),
    (
        "xtrim xgroup",
        "Trimming, `DESTROY` and `DELCONSUMER` delete row by row, and fail if that exceeds the \
         write limit of one command. Trim or acknowledge in several steps then.",
    ),
    (
        "xinfo",
        "`radix-tree-keys` and `radix-tree-nodes` are estimated from the length. Consumers have \
         the `inactive` and `active-time` of Redis 7.2; `RESTORE` and imports take them from the \
         time last seen.",
    ),
    (
        "hexpire hpexpire hexpireat hpexpireat hpersist httl hpttl hexpiretime hpexpiretime hgetex \
         hsetex hgetdel",
        "These work as in Valkey 9. Redis 7.0 has none of them, and later \
         releases of Redis word some errors differently. The word `FIELDS` is always checked. An \
         expiring field takes three rows instead of one. `INFO keyspace` shows \
         `keys_with_volatile_items` only if it is not 0. There is no `import-mode`.",
    ),
    (
        "hlen",
        "An expired field is never counted, and a hash with no other fields does not exist. Valkey \
         counts it until it is purged.",
    ),
    (
        "hgetall hkeys hvals",
        "Fields are returned in byte order. Redis returns those of a small hash in insertion \
         order, but does not guarantee it.",
    ),
    (
        "hrandfield spop srandmember zrandmember",
        "Each element costs O(log N) once the key has a \
         [rank index](book/hashes-sets.md#what-they-make-hard). The first draws from more than 512 \
         elements start its build; until then they take linear time.",
    ),
    (
        "hrandfield srandmember zrandmember",
        "A negative count may return at most 1,048,576 elements or 512 MiB.",
    ),
    ("lindex lset lrange", "Access by index takes O(1) instead of O(N)."),
    ("linsert lrem", "Rewrites the elements between the change and the nearer end of the list."),
    (
        "smembers sinter sunion sdiff",
        "Members are returned in byte order. Redis returns a small set of integers in numeric \
         order, but does not guarantee it.",
    ),
    (
        "zrank zrevrank zcount zlexcount zrange zrevrange zrangestore zremrangebyrank",
        "Ranks, counts and offsets are O(log N) once the set has a \
         [rank index](book/sorted-sets.md#the-rank-index). The first query that scans more than \
         256 members starts its build; until then they take linear time.",
    ),
    (
        "zadd zincrby zunionstore zinterstore",
        "A score of -0 is stored as 0. Redis does that only in small sorted sets.",
    ),
    (
        "zrange zrangestore zrangebylex zrevrangebylex zlexcount zremrangebylex",
        "Redis leaves a lexicographic range unspecified when scores differ. In a set of more than \
         128 members, NeoKV selects by member name and ignores the scores.",
    ),
    (
        "geosearch geosearchstore georadius georadiusbymember georadius_ro georadiusbymember_ro",
        "Members at equal distances may come in another order than in Redis, which does not \
         specify it.",
    ),
    (
        "geosearchstore georadius georadiusbymember",
        "A distance stored by `STOREDIST` is the same on every platform. Its last digits may \
         differ from those of Redis, which depend on the C library.",
    ),
    (
        "georadius georadiusbymember",
        "Goes through the Raft log even without `STORE`. To only read, use `GEOSEARCH` or the \
         `_RO` form. With both `STORE` and `STOREDIST`, both keys count as written.",
    ),
];
