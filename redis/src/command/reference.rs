//! Generates `docs/commands.md` from the command table and the differences from Redis.
//!
//! A test compares the page with the file; `UPDATE_GOLDENFILES=1` rewrites the file. A command that
//! behaves differently from Redis 7.0 gets a row in [`DIFFERENCES`].

use std::path::Path;

use super::declare::CommandGroup;
use super::{Command, table};

/// The sections of the page.
const GROUPS: &[(CommandGroup, &str)] = &[
    (CommandGroup::Generic, "Keys"),
    (CommandGroup::String, "Strings"),
    (CommandGroup::Hash, "Hashes"),
    (CommandGroup::List, "Lists"),
    (CommandGroup::Set, "Sets"),
    (CommandGroup::SortedSet, "Sorted sets"),
    (CommandGroup::Stream, "Streams"),
    (CommandGroup::Bitmap, "Bitmaps"),
    (CommandGroup::HyperLogLog, "HyperLogLog"),
    (CommandGroup::Geo, "Geospatial indexes"),
    (CommandGroup::Transactions, "Transactions"),
    (CommandGroup::Scripting, "Scripts"),
    (CommandGroup::PubSub, "Pub/sub"),
    (CommandGroup::Connection, "Connection"),
    (CommandGroup::Server, "Server"),
    (CommandGroup::Cluster, "Cluster"),
];

/// Differences that are not specific to one command: a topic and the behavior of NeoKV.
const GENERAL: &[(&str, &str)] = &[
    (
        "Multi-key commands",
        "With `--cluster-mode`, the default in a cluster, all keys must be in one hash slot, as in \
         Redis Cluster. Otherwise they must be in one Region; a standalone server has one by \
         default. The same holds for [transactions and scripts](applications.md).",
    ),
    (
        "Unknown outcomes",
        "A write can fail with `ERR outcome unknown`, for example when its Region loses quorum. \
         It may or may not have been applied.",
    ),
    (
        "Retryable errors",
        "`TRYAGAIN`, `CLUSTERDOWN`, `BUSY` (too many queued writes, or a slow script), `OOM` (the \
         disk is nearly full) and `THROTTLED` (a namespace quota) mean that the command was not \
         executed.",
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
         [Blocking commands](applications.md#blocking-commands).",
    ),
    ("Eviction", "Keys are never evicted."),
    (
        "Namespaces",
        "Commands see only the keys of the client's namespace. Commands with the `admin` flag \
         fail with `NOPERM` outside the default namespace.",
    ),
];

/// Differences from Redis 7.0: the commands, named as in the command table and separated by
/// spaces, and the behavior of NeoKV. A row is shown in the section of each of its commands.
const DIFFERENCES: &[(&str, &str)] = &[
    (
        "del unlink",
        "`DEL` and `UNLINK` take constant time per key, regardless of its size. Compaction frees \
         the disk space later.",
    ),
    ("touch", "Same as `EXISTS`: access times are not tracked."),
    (
        "rename renamenx move copy",
        "The value is written again, so the cost grows with its size. A value larger than one \
         command may write is refused.",
    ),
    ("dump", "Payloads have RDB version 10 and are not compressed, so their bytes differ."),
    (
        "restore",
        "Accepts RDB versions up to 14 (12 below format level 5) and Valkey's 80, but no \
         [unsupported data](migrate.md#unsupported-and-converted-data). \
         `IDLETIME` and `FREQ` have no effect. `APPEND offset` adds the payload to an existing \
         value of that size, and does nothing if the value is already larger.",
    ),
    (
        "sort sort_ro",
        "`ALPHA` compares bytes, whatever the locale. The keys of `BY` and `GET` must be in the \
         Region of the sorted key, or the command fails with `CROSSSLOT`. All elements being \
         sorted count against the size limit of a reply, even with `LIMIT`.",
    ),
    (
        "object",
        "`ENCODING` names what Redis would choose by default for the current value, whatever its \
         history. `REFCOUNT` is always 1 and `IDLETIME` always 0.",
    ),
    (
        "memory",
        "`USAGE` estimates the bytes of the key's rows before compression. The only other \
         subcommand is `HELP`.",
    ),
    (
        "keys scan randomkey dbsize flushdb flushall",
        "In a cluster, the command covers the slots that this store leads, or all slots with \
         `--proxy` or `--whole-keyspace`. It fails with `CLUSTERDOWN` if a Region stays without a \
         leader.",
    ),
    ("randomkey", "With more than 64 keys, the random selection is not uniformly distributed."),
    (
        "scan hscan sscan zscan",
        "Cursors have at most 14 digits (19 below format level 5) and refer to positions cached by \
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
        "set delifeq",
        "`SET key value IFEQ old` and `DELIFEQ` work as in Valkey 9. Redis 7.0 has neither.",
    ),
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
         different number than Redis.",
    ),
    ("xsetid", "Refuses an id below that of a deleted entry, as Redis 7.4 does."),
    (
        "xtrim xgroup",
        "Trimming, `DESTROY` and `DELCONSUMER` delete row by row, and fail if that exceeds the \
         write limit of one command. Trim or acknowledge in several steps then.",
    ),
    ("xinfo", "`radix-tree-keys` and `radix-tree-nodes` are estimated from the length."),
    (
        "hgetall hkeys hvals",
        "Fields are returned in byte order. Redis returns those of a small hash in insertion \
         order, but does not guarantee it.",
    ),
    (
        "hrandfield spop srandmember zrandmember",
        "Each element costs O(log N). With more than 512 elements the choice is only \
         approximately uniform, and can be skewed when many names share a prefix.",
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
         `_RO` form.",
    ),
    (
        "auth hello",
        "There are no ACL users. The password is either that of the user `default` or a namespace \
         token, which works with any user name.",
    ),
    ("hello info", "The server reports itself as Redis 7.0.15. `INFO` adds `neokv_version`."),
    (
        "select",
        "Each namespace has 16 databases. After a failed `SELECT`, key commands fail until one \
         succeeds, so that pipelined commands cannot reach the wrong database.",
    ),
    ("client|tracking client|caching", "Client-side caching cannot be enabled."),
    (
        "client|list client|kill client|unblock",
        "Cover the clients of [all stores](applications.md#clients-of-other-stores) with \
         `--proxy`, and otherwise those of this node.",
    ),
    ("client|unblock", "Returns 0 for a client that is blocked in `WAIT`, and leaves it blocked."),
    ("client|no-evict client|no-touch", "Only sets a flag in `CLIENT LIST`."),
    (
        "client|setinfo client|no-touch",
        "From Redis 7.2; supported because client libraries send it when they connect.",
    ),
    (
        "client|list client|info",
        "Fields that do not apply are constant, such as `fd=-1` and `user=default`. `multi` is -1 \
         even in a transaction. `lib-name` and `lib-ver` are added.",
    ),
    ("dbsize", "Includes expired keys until they are deleted in the background."),
    (
        "flushdb flushall",
        "Affects only the client's namespace, and is refused in transactions and scripts. `ASYNC` \
         and `SYNC` behave the same. A flush is atomic per Region; if only some Regions were \
         flushed, the reply is `ERR outcome unknown`.",
    ),
    (
        "info",
        "Adds the sections `neokv`, `raft` and `rocksdb`. Fields that do not apply, such as fork \
         times and the replication backlog, are omitted.",
    ),
    (
        "role info",
        "Every node reports itself as a master without replicas, except that `ROLE` on a proxy \
         [names the leader](clients.md#sentinel).",
    ),
    ("sentinel", "Every store answers it, for [discovery only](clients.md#sentinel)."),
    (
        "sync replconf",
        "Only for [`redis-cli --rdb`](migrate.md#moving-out) on a standalone server. No writes \
         follow the file, and replicas are refused.",
    ),
    ("config|get", "Returns NeoKV's options and a subset of Redis's parameters."),
    (
        "config|set",
        "`notify-keyspace-events` (without the class `m`) and Redis's tuning parameters are \
         [kept for all stores](applications.md#settings). Most tuning parameters have no effect. \
         An option can only be set to its current value.",
    ),
    (
        "slowlog",
        "Records the default namespace's commands on this node, at most 16,384. The time of a \
         write includes its wait for the Raft log (fsync and replication); time spent blocked or \
         paused does not count. Pipelined writes that are proposed together, and the commands of a \
         transaction, share one entry that shows the first of them.",
    ),
    (
        "monitor",
        "Shows the default namespace's commands on this node as they arrive, even if they are \
         then queued or redirected, but not those that scripts call. A line is cut off after about \
         1 MiB of arguments. A monitor with 32 MiB of unread lines is disconnected.",
    ),
    (
        "client|pause client|unpause",
        "Affects only the clients of this node. Commands under way finish, and keys still expire. \
         `CLIENT UNPAUSE`, `AUTH`, `HELLO`, `RESET` and `QUIT` are never held back.",
    ),
    ("acl", "Only `WHOAMI` and `HELP` exist, and the user is always `default`."),
    ("shutdown", "Stops this node as SIGTERM does. The options have no effect; `ABORT` fails."),
    (
        "swapdb",
        "Only on a standalone server, and not in transactions or scripts. Waits up to 3 seconds \
         for the commands under way, then fails with `TRYAGAIN`. Breaks every `WATCH`, in all \
         databases.",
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
        "A node leads some Regions and follows others, so `CLUSTER NODES` lists every node as a \
         master. Its replicas are the followers of the Regions that it leads.",
    ),
    ("cluster|slots", "Lists replicas only after `READONLY`."),
    (
        "cluster|slots cluster|shards cluster|nodes",
        "During an election, one of the Region's voters is shown as the master.",
    ),
    (
        "cluster|countkeysinslot cluster|getkeysinslot",
        "Can be sent to any node, which forwards the command to the slot's leader.",
    ),
    ("cluster|links", "Lists Raft connections; there is no cluster bus."),
    ("multi", "Flushes, subscriptions, `AUTH`, `HELLO` and `CLIENT REPLY` cannot be queued."),
    (
        "exec",
        "Commands about the connection or the server, such as `PUBLISH`, run after the others have \
         committed. A transaction that exceeds the write limit of one command is undone.",
    ),
    ("watch", "`EXEC` also returns nil after a change of leader, a split or a merge."),
    (
        "eval evalsha eval_ro evalsha_ro",
        "A script delays only the writes of its Region. At a [limit](applications.md#limits) on \
         time or memory it is ended and its writes are discarded. \
         [Scripts](applications.md#scripts) lists the differences in Lua.",
    ),
    ("eval_ro evalsha_ro", "Runs on the leader, even after `READONLY`."),
    (
        "script|load script|flush",
        "Goes to all reachable stores. Each evicts the oldest scripts when its \
         [cache is full](applications.md#limits).",
    ),
    ("script|kill", "Also ends a script that has written, and discards its writes."),
    (
        "publish spublish pubsub",
        "Messages reach every store. The counts cover [all stores](applications.md#pubsub) with \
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

/// What Redis 7.0 has and NeoKV lacks: a family, and its commands or the best known of them.
const MISSING: &[(&str, &str)] = &[
    ("Functions and script debugging", "fcall fcall_ro function script|debug"),
    ("Moving keys to another server (use `DUMP` and `RESTORE`)", "migrate"),
    ("Persistence (use [`neoctl backup`](backup.md))", "save bgsave bgrewriteaof lastsave"),
    ("Redis replication (see [Migration](migrate.md))", "replicaof psync failover"),
    ("ACL users", "acl|setuser acl|deluser acl|load acl|save"),
    ("Administration", "debug latency memory|doctor memory|stats module"),
    (
        "Manual cluster changes (use `neoctl`)",
        "cluster|meet cluster|addslots cluster|setslot cluster|failover",
    ),
];

const INTRODUCTION: &str = "\
# Commands

NeoKV supports the commands below in RESP2 and RESP3. Their options, replies and error messages
are those of Redis 7.0, except for the differences listed here. `COMMAND DOCS name` shows the
syntax and complexity of a command. This page is generated from the command table.
";

/// Command names as a user types them: `config|get` is `CONFIG GET`.
fn spelled<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let spell = |name: &str| format!("`{}`", name.replace('|', " ").to_uppercase());
    names.map(spell).collect::<Vec<String>>().join(", ")
}

fn heading(left: &str, right: &str) -> String {
    format!("\n| {left} | {right} |\n| --- | --- |\n")
}

fn row(left: &str, right: &str) -> String {
    format!("| {left} | {} |\n", right.replace('|', "\\|"))
}

/// The commands of a group, sorted by name, and their differences from Redis.
fn section(group: CommandGroup, title: &str) -> String {
    let mut commands: Vec<&Command> = table::all().filter(|it| it.group == group).collect();
    commands.sort_by_key(|command| command.name);
    let mut text = format!("\n## {title}\n");
    text.push_str(&heading("command", "summary"));
    for command in &commands {
        text.push_str(&row(&spelled(std::iter::once(command.name)), command.summary));
    }
    let mut differences = String::new();
    for (names, difference) in DIFFERENCES {
        let here = names.split(' ').filter(|name| commands.iter().any(|it| it.name == *name));
        let here = spelled(here);
        if !here.is_empty() {
            differences.push_str(&row(&here, difference));
        }
    }
    if !differences.is_empty() {
        text.push_str(&heading("command", "difference from Redis 7.0"));
        text.push_str(&differences);
    }
    text
}

fn page() -> String {
    let mut page = String::from(INTRODUCTION);
    page.push_str("\n## General differences\n");
    page.push_str(&heading("topic", "in NeoKV"));
    for (topic, difference) in GENERAL {
        page.push_str(&row(topic, difference));
    }
    for (group, title) in GROUPS {
        page.push_str(&section(*group, title));
    }
    page.push_str("\n## Not supported\n");
    page.push_str(&heading("family", "commands include"));
    for (family, names) in MISSING {
        page.push_str(&row(family, &spelled(names.split(' '))));
    }
    page
}

#[test]
fn differences_name_existing_commands() {
    for name in DIFFERENCES.iter().flat_map(|(names, _)| names.split(' ')) {
        assert_eq!(table::lookup(name.as_bytes()).map(|command| command.name), Some(name));
    }
}

#[test]
fn commands_listed_as_missing_do_not_exist() {
    for name in MISSING.iter().flat_map(|(_, names)| names.split(' ')) {
        assert!(table::lookup(name.as_bytes()).is_none(), "{name} is supported");
    }
}

#[test]
fn every_command_has_a_section() {
    for command in table::all() {
        assert!(GROUPS.iter().any(|(group, _)| *group == command.group), "{}", command.name);
    }
}

#[test]
fn the_documentation_lists_every_command() {
    let page = page();
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/commands.md");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(&path, &page).expect("write the page");
    }
    let written = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(page, written, "docs/commands.md is out of date; UPDATE_GOLDENFILES=1 rewrites it");
}
