//! What COMMAND tells about every command and subcommand that is served, compared with what
//! `redis-server` tells, field by field. Where the two differ on purpose, [`DIFFERENCES`] says why.
//! The facts must be equal; the prose must not be. A command that Redis 7.0 lacks is left to its
//! own tests.

use std::collections::{BTreeMap, BTreeSet};

use neokv_resp::client::Value;
use neokv_tests::client::Connection;
use neokv_tests::process::{Server, free_port};

use crate::support::{Both, array, ask, neokv, send, show, text};

/// The fields of COMMAND INFO in their order. The last one, the subcommands, are commands of their
/// own here.
const INFO_FIELDS: [&str; 9] = [
    "name",
    "arity",
    "flags",
    "first key",
    "last key",
    "step",
    "categories",
    "tips",
    "key specifications",
];

/// Long strings are rows of a fixed size: a part of one is read or written with its rows.
const CHUNKS: &str = "of a long string, the chunks that a command concerns are read or written";
/// A flush deletes ranges, whatever they hold.
const RANGES: &str = "dropping a keyspace takes constant time";
/// Every row contains its key.
const REWRITES: &str = "a value is written again under its new name";
/// Random elements are drawn by seeks in byte order.
const SEEKS: &str = "each element is found by a seek";
/// Lists are rows with an index, not linked nodes.
const INDEXED: &str = "elements of a list are found by their index";

/// As in Redis 7.2, scripts may call it, and it does not wait then.
const SCRIPTED: &str = "scripts may call it";
/// It has options or fields that came after Redis 7.0.
const NEWER: &str = "follows a later release of Redis or Valkey";

/// Commands that differ on purpose: the command, the fields, the reason.
const DIFFERENCES: &[(&str, &[&str], &str)] = &[
    ("append", &["complexity"], CHUNKS),
    ("setrange", &["complexity"], CHUNKS),
    ("set", &["arguments", "history"], NEWER),
    ("blpop", &["flags"], SCRIPTED),
    ("brpop", &["flags"], SCRIPTED),
    ("blmove", &["flags"], SCRIPTED),
    ("brpoplpush", &["flags"], SCRIPTED),
    ("bzpopmin", &["flags"], SCRIPTED),
    ("bzpopmax", &["flags"], SCRIPTED),
    ("wait", &["flags"], SCRIPTED),
    ("zrank", &["arity", "arguments", "history"], NEWER),
    ("zrevrank", &["arity", "arguments", "history"], NEWER),
    ("hscan", &["arguments", "history"], NEWER),
    ("zscan", &["arguments", "history"], NEWER),
    ("bitcount", &["arguments", "history"], NEWER),
    ("geosearch", &["arguments", "history"], NEWER),
    ("geosearchstore", &["arguments", "history"], NEWER),
    ("bitop", &["arguments"], NEWER),
    ("xadd", &["arguments", "history"], NEWER),
    ("xtrim", &["arguments", "history"], NEWER),
    ("xread", &["history"], NEWER),
    ("xreadgroup", &["arguments"], NEWER),
    ("client|kill", &["arguments"], NEWER),
    ("client|list", &["arguments"], NEWER),
    ("xinfo|stream", &["history"], NEWER),
    ("xinfo|consumers", &["history"], NEWER),
    ("flushdb", &["complexity"], RANGES),
    ("flushall", &["complexity"], RANGES),
    ("rename", &["complexity"], REWRITES),
    ("renamenx", &["complexity"], REWRITES),
    ("move", &["complexity"], REWRITES),
    ("dump", &["complexity"], "the key is not counted apart from its value"),
    ("restore", &["arguments", "complexity"], "takes APPEND, for large keys in pieces"),
    ("sync", &["flags", "complexity"], "sends a file, and there is no asynchronous loading"),
    ("save", &["flags"], "there is no asynchronous loading"),
    ("bgsave", &["flags"], "there is no asynchronous loading"),
    ("replconf", &["doc_flags"], "it is for redis-cli, and not internal to replication"),
    ("sort", &["key specifications"], "the key after STORE is found, because it is routed"),
    ("hrandfield", &["complexity"], SEEKS),
    ("randomkey", &["complexity"], "keys are counted per slot, so one slot is scanned"),
    ("spop", &["complexity"], SEEKS),
    ("srandmember", &["complexity"], SEEKS),
    ("lindex", &["complexity"], INDEXED),
    ("linsert", &["complexity"], INDEXED),
    ("lrange", &["complexity"], INDEXED),
    ("lset", &["complexity"], INDEXED),
    ("zrandmember", &["complexity"], SEEKS),
    ("zdiff", &["complexity"], "each member of the first input is looked up in the others"),
    ("zdiffstore", &["complexity"], "each member of the first input is looked up in the others"),
    ("cluster|getkeysinslot", &["complexity"], "each key in the reply is one row to read"),
    ("client|unblock", &["complexity"], "no client is ever blocked, so none is looked up"),
    ("module|list", &["complexity"], "the list is constant"),
    ("function|delete", &["complexity"], "the catalog is written as a whole"),
    ("function|load", &["complexity"], "the catalog is written as a whole"),
    ("function|stats", &["complexity"], "the functions are counted"),
    ("acl|cat", &["complexity"], "the commands are searched"),
    ("acl|deluser", &["complexity"], "the catalog is written as a whole"),
    ("acl|dryrun", &["complexity"], "the rules are searched"),
    ("acl|load", &["complexity"], "there is no ACL file"),
    ("acl|save", &["complexity"], "there is no ACL file"),
    ("monitor", &["complexity"], "Redis states none"),
    ("shutdown", &["complexity"], "it saves only if it is told to"),
];

/// A description as fields with text, in which the order of sets does not count.
type Fields = BTreeMap<String, String>;

/// A value as text; sets and maps are sorted.
fn canonical(value: &Value) -> String {
    match value {
        Value::Array(items) => items.iter().map(canonical).collect::<Vec<_>>().join(" "),
        Value::Set(items) => {
            let items: BTreeSet<String> = items.iter().map(canonical).collect();
            format!("<{}>", items.into_iter().collect::<Vec<_>>().join(" "))
        }
        Value::Map(pairs) => {
            let pair = |(name, value): &(Value, Value)| (canonical(name), facts(name, value));
            format!("{:?}", pairs.iter().map(pair).collect::<BTreeMap<_, _>>())
        }
        other => show(other),
    }
}

/// The value of a field as text, without its prose: the first formula of a cost, the versions of a
/// history, the command that replaces a deprecated one.
fn facts(field: &Value, value: &Value) -> String {
    match (field.as_text(), value) {
        (Some("summary" | "notes"), _) => String::new(),
        (Some("complexity"), _) => {
            let cost = text(value).replace("O(log N)", "O(log(N))");
            let formula = cost.split_whitespace().find(|word| word.starts_with("O("));
            formula.unwrap_or_default().trim_end_matches(['.', ',', ';']).to_owned()
        }
        (Some("replaced_by"), _) => {
            let words = text(value).split('`').nth(1).unwrap_or_default().split(' ');
            // CLUSTER is the only container with deprecated subcommands.
            let length = if text(value).starts_with("`CLUSTER ") { 2 } else { 1 };
            words.take(length).collect::<Vec<_>>().join(" ")
        }
        (Some("history"), Value::Set(changes) | Value::Array(changes)) => {
            let version = |change: &Value| match change {
                Value::Array(parts) => canonical(&parts[0]),
                other => panic!("expected a version and a note, got {other:?}"),
            };
            changes.iter().map(version).collect::<Vec<_>>().join(" ")
        }
        _ => canonical(value),
    }
}

/// What COMMAND INFO and COMMAND DOCS tell about a command; `None` if it is not known.
fn describe(connection: &mut Connection, name: &str) -> Option<Fields> {
    let Value::Array(mut described) = send(connection, &format!("COMMAND INFO {name}")) else {
        panic!("COMMAND INFO {name} is no array")
    };
    let Value::Array(info) = described.remove(0) else { return None };
    assert_eq!(info.len(), INFO_FIELDS.len() + 1, "{name}");
    let info = INFO_FIELDS.iter().map(|field| (*field).to_owned()).zip(info.iter().map(canonical));
    let Value::Map(mut documents) = send(connection, &format!("COMMAND DOCS {name}")) else {
        panic!("COMMAND DOCS {name} is no map")
    };
    let Value::Map(document) = documents.remove(0).1 else { panic!("{name} has no document") };
    let document = document
        .iter()
        .map(|(field, value)| (text(field).to_owned(), facts(field, value)))
        .filter(|(field, _)| field != "subcommands");
    Some(info.chain(document).collect())
}

/// The names of all commands and subcommands.
fn names(connection: &mut Connection) -> BTreeSet<String> {
    let Value::Array(names) = send(connection, "COMMAND LIST") else { panic!("no list") };
    // Redis describes SENTINEL only in a process that serves no data.
    let names = names.iter().map(|name| text(name).to_owned());
    names.filter(|name| !name.starts_with("sentinel")).collect()
}

#[test]
fn command_info_and_docs_are_those_of_redis() {
    let mut both = Both::start();
    for connection in [&mut both.neokv, &mut both.redis] {
        send(connection, "HELLO 3");
    }
    let mut wrong = Vec::new();
    let mut differing = BTreeSet::new();
    for name in names(&mut both.neokv) {
        let mine = describe(&mut both.neokv, &name).unwrap();
        let Some(theirs) = describe(&mut both.redis, &name) else { continue };
        let fields: BTreeSet<&String> = mine.keys().chain(theirs.keys()).collect();
        for field in fields {
            let (mine, theirs) = (mine.get(field), theirs.get(field));
            if mine == theirs {
                continue;
            }
            let row = DIFFERENCES.iter().find(|(command, _, _)| *command == name);
            let known = row.and_then(|(_, known, _)| known.iter().find(|known| *known == field));
            match known {
                Some(known) => {
                    differing.insert((name.clone(), *known));
                }
                None => {
                    wrong.push(format!("{name}: {field}\n  is    {mine:?}\n  redis {theirs:?}"))
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    let listed: BTreeSet<(String, &str)> = DIFFERENCES
        .iter()
        .flat_map(|(command, fields, _)| fields.iter().map(|field| ((*command).to_owned(), *field)))
        .collect();
    assert_eq!(differing, listed, "left: what differs; right: what DIFFERENCES lists");
}

/// The words of a text, without case and punctuation.
fn normalized(text: &str) -> String {
    let words = text.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join(" ").to_lowercase()
}

/// Collects the prose in a reply of COMMAND INFO or COMMAND DOCS, normalized. A text without lower
/// case letters is no prose: it is a version, a bare formula or the name of a command.
fn collect_prose(value: &Value, is_prose: bool, found: &mut BTreeSet<String>) {
    match value {
        Value::Array(items) | Value::Set(items) => {
            for item in items {
                collect_prose(item, is_prose, found);
            }
        }
        Value::Map(pairs) => {
            let fields = ["summary", "complexity", "history", "replaced_by", "notes"];
            for (field, value) in pairs {
                collect_prose(value, fields.contains(&text(field)), found);
            }
        }
        _ if is_prose && text(value).contains(char::is_lowercase) => {
            found.insert(normalized(text(value)));
        }
        _ => {}
    }
}

#[test]
fn summaries_and_notes_are_not_those_of_redis() {
    let mut both = Both::start();
    for connection in [&mut both.neokv, &mut both.redis] {
        send(connection, "HELLO 3");
    }
    let (mut mine, mut theirs) = (BTreeSet::new(), BTreeSet::new());
    for name in names(&mut both.neokv) {
        let line = format!("COMMAND DOCS {name}");
        let Value::Map(documents) = send(&mut both.neokv, &line) else { panic!("{line}: no map") };
        let Value::Map(document) = &documents[0].1 else { panic!("{name} has no document") };
        let summary = document.iter().find(|(field, _)| text(field) == "summary");
        let summary = summary.map_or("", |(_, summary)| text(summary));
        assert!(summary.contains(char::is_lowercase), "{name} has no summary");
        for line in [line, format!("COMMAND INFO {name}")] {
            collect_prose(&send(&mut both.neokv, &line), false, &mut mine);
            collect_prose(&send(&mut both.redis, &line), false, &mut theirs);
        }
    }
    assert!(mine.len() > 150 && theirs.len() > 150, "{} and {} texts", mine.len(), theirs.len());
    let copied: Vec<&String> = mine.intersection(&theirs).collect();
    assert!(copied.is_empty(), "Redis has the same texts: {copied:#?}");
}

/// The heading and the descriptions in the HELP of every container, normalized. The other lines
/// are syntax: a subcommand at the margin, or an option after a `*`.
fn help_prose(server: &Server) -> BTreeSet<String> {
    let mut connection = server.connect().unwrap();
    let mut found = BTreeSet::new();
    for container in ["CLIENT", "CLUSTER", "COMMAND", "CONFIG"] {
        let lines = array(&mut connection, &format!("{container} HELP"));
        assert!(lines.len() > 3, "{container}: {lines:?}");
        for (at, line) in lines.iter().map(text).enumerate() {
            if at == 0 || (line.starts_with(' ') && !line.trim_start().starts_with('*')) {
                found.insert(normalized(line));
            }
        }
    }
    found
}

#[test]
fn help_descriptions_are_not_those_of_redis() {
    // Redis answers CLUSTER HELP only in cluster mode. Its default bus port, 10000 above the port
    // for clients, may be taken.
    let bus_port = free_port().unwrap().to_string();
    let redis = Server::redis(&["--cluster-enabled", "yes", "--cluster-port", &bus_port]).unwrap();
    let (mine, theirs) = (help_prose(&neokv(&[])), help_prose(&redis));
    let copied: Vec<&String> = mine.intersection(&theirs).collect();
    assert!(copied.is_empty(), "Redis has the same lines: {copied:#?}");
}

/// One valid call of every command with keys, and more where the place of a key varies.
const CALLS: &[&str] = &[
    "APPEND a 1",
    "DECR a",
    "DECRBY a 1",
    "DEL a b",
    "EXISTS a b",
    "EXPIRE a 1",
    "EXPIREAT a 1",
    "EXPIRETIME a",
    "GET a",
    "GETDEL a",
    "GETEX a EX 1",
    "GETRANGE a 0 1",
    "GETSET a 1",
    "HDEL h f",
    "HEXISTS h f",
    "HGET h f",
    "HGETALL h",
    "HINCRBY h f 1",
    "HINCRBYFLOAT h f 1",
    "HKEYS h",
    "HLEN h",
    "HMGET h f g",
    "HMSET h f v",
    "HRANDFIELD h 1",
    "HSCAN h 0",
    "HSET h f v",
    "HSETNX h f v",
    "HSTRLEN h f",
    "HVALS h",
    "INCR a",
    "INCRBY a 1",
    "INCRBYFLOAT a 1",
    "LINDEX l 0",
    "LINSERT l BEFORE p v",
    "LLEN l",
    "LMOVE l m LEFT RIGHT",
    "LMPOP 2 l m LEFT",
    "LPOP l",
    "LPOS l v",
    "LPUSH l v",
    "LPUSHX l v",
    "LRANGE l 0 1",
    "LREM l 0 v",
    "LSET l 0 v",
    "LTRIM l 0 1",
    "MGET a b c",
    "MSET a 1 b 2",
    "MSETNX a 1 b 2",
    "PERSIST a",
    "PEXPIRE a 1",
    "PEXPIREAT a 1",
    "PEXPIRETIME a",
    "PSETEX a 1 v",
    "PTTL a",
    "RPOP l",
    "RPOPLPUSH l m",
    "RPUSH l v",
    "RPUSHX l v",
    "SADD s a",
    "SCARD s",
    "SDIFF s t",
    "SDIFFSTORE d s t",
    "SET a 1",
    "SET a 1 GET",
    "SETEX a 1 v",
    "SETNX a 1",
    "SETRANGE a 0 v",
    "SINTER s t",
    "SINTERCARD 2 s t LIMIT 1",
    "SINTERSTORE d s t",
    "SISMEMBER s a",
    "SMEMBERS s",
    "SMISMEMBER s a b",
    "SMOVE s t a",
    "SPOP s",
    "SRANDMEMBER s",
    "SREM s a",
    "SSCAN s 0",
    "STRLEN a",
    "SUBSTR a 0 1",
    "SUNION s t",
    "SUNIONSTORE d s t",
    "TOUCH a b",
    "TTL a",
    "TYPE a",
    "UNLINK a b",
    "ZADD z 1 m",
    "ZCARD z",
    "ZCOUNT z 0 1",
    "ZINCRBY z 1 m",
    "ZLEXCOUNT z - +",
    "ZMSCORE z m n",
    "ZPOPMAX z",
    "ZPOPMIN z",
    "ZRANGE z 0 1",
    "ZRANGEBYLEX z - +",
    "ZRANGEBYSCORE z 0 1",
    "ZRANK z m",
    "ZREM z m",
    "ZREMRANGEBYLEX z - +",
    "ZREMRANGEBYRANK z 0 1",
    "ZREMRANGEBYSCORE z 0 1",
    "ZREVRANGE z 0 1",
    "ZREVRANGEBYLEX z + -",
    "ZREVRANGEBYSCORE z 1 0",
    "ZREVRANK z m",
    "ZSCAN z 0",
    "ZSCORE z m",
    "BITCOUNT k",
    "BITFIELD k GET u1 0",
    "BITFIELD k SET u1 0 1",
    "BITFIELD_RO k GET u1 0",
    "BITOP OR d a b",
    "BITPOS k 1",
    "BLMOVE a b LEFT LEFT 0",
    "BLMPOP 0 2 a b LEFT",
    "BLPOP a b 0",
    "BRPOP a 0",
    "BRPOPLPUSH a b 0",
    "BZMPOP 0 1 z MIN",
    "BZPOPMAX a b 0",
    "BZPOPMIN a 0",
    "COPY a b",
    "EVAL s 2 a b c",
    "EVAL_RO s 1 a",
    "FCALL f 2 a b c",
    "FCALL_RO f 1 a",
    "EVALSHA s 1 a",
    "EVALSHA_RO s 1 a",
    "GEOADD k 1 1 m",
    "GEODIST k a b",
    "GEOHASH k m",
    "GEOPOS k m",
    "GEORADIUS k 1 1 1 m STORE d",
    "GEORADIUS_RO k 1 1 1 m",
    "GEORADIUSBYMEMBER k m 1 m STOREDIST d",
    "GEORADIUSBYMEMBER_RO k m 1 m",
    "GEOSEARCH k FROMMEMBER m BYRADIUS 1 m",
    "GEOSEARCHSTORE d k FROMMEMBER m BYRADIUS 1 m",
    "GETBIT k 0",
    "LCS a b",
    "MEMORY USAGE k",
    "MOVE k 1",
    "OBJECT ENCODING k",
    "OBJECT FREQ k",
    "OBJECT IDLETIME k",
    "OBJECT REFCOUNT k",
    "PFADD k a",
    "PFCOUNT a b",
    "PFMERGE d a b",
    "RENAME a b",
    "RENAMENX a b",
    "DUMP k",
    "RESTORE k 0 payload",
    "SETBIT k 0 1",
    "SORT k STORE d",
    "SORT_RO k",
    "SPUBLISH c m",
    "SSUBSCRIBE c",
    "SUNSUBSCRIBE c",
    "WATCH a b",
    "XACK k g 1",
    "XADD k * f v",
    "XAUTOCLAIM k g c 0 0",
    "XCLAIM k g c 0 1",
    "XDEL k 1",
    "XGROUP CREATE k g $",
    "XGROUP CREATECONSUMER k g c",
    "XGROUP DELCONSUMER k g c",
    "XGROUP DESTROY k g",
    "XGROUP SETID k g $",
    "XINFO CONSUMERS k g",
    "XINFO GROUPS k",
    "XINFO STREAM k",
    "XLEN k",
    "XPENDING k g",
    "XRANGE k - +",
    "XREAD COUNT 1 STREAMS a b 0 0",
    "XREADGROUP GROUP g c STREAMS a >",
    "XREVRANGE k + -",
    "XSETID k 1",
    "XTRIM k MAXLEN 1",
    "ZDIFF 2 a b",
    "ZDIFFSTORE d 2 a b",
    "ZINTER 2 a b",
    "ZINTERCARD 2 a b",
    "ZINTERSTORE d 2 a b",
    "ZMPOP 1 z MIN",
    "ZRANDMEMBER z",
    "ZRANGESTORE d z 0 1",
    "ZUNION 2 a b",
    "ZUNIONSTORE d 2 a b",
];

#[test]
fn keys_of_calls_are_those_of_redis() {
    let mut both = Both::start();
    let mut called = BTreeSet::new();
    for call in CALLS {
        both.ask(&format!("COMMAND GETKEYS {call}"));
        both.ask(&format!("COMMAND GETKEYSANDFLAGS {call}"));
        let words: Vec<String> = call.split(' ').map(str::to_ascii_lowercase).collect();
        called.extend([words[0].clone(), words[..2].join("|")]);
    }
    // Redis 7.0 lacks it.
    assert_eq!(
        ask(&mut both.neokv, "COMMAND GETKEYS DELIFEQ k v"),
        ask(&mut both.neokv, "COMMAND GETKEYS GET k")
    );
    for call in ["GET", "PING a", "NOSUCH a", "LMPOP 9 l LEFT", "MSET a", "COMMAND GETKEYS GET a"] {
        both.ask(&format!("COMMAND GETKEYS {call}"));
    }
    let mut missing = Vec::new();
    for name in &names(&mut both.neokv) & &names(&mut both.redis) {
        let info = ask(&mut both.neokv, &format!("COMMAND INFO {name}"));
        let has_keys = !info.contains("] 0 0 0 [") || info.contains("movablekeys");
        if has_keys && !called.contains(&name) {
            missing.push(name);
        }
    }
    assert!(missing.is_empty(), "no call in CALLS: {missing:?}");
}

/// What COMMAND LIST with a filter names is what Redis names, of those that are served.
#[test]
fn lists_by_category_and_pattern_are_those_of_redis() {
    let mut both = Both::start();
    let served = names(&mut both.neokv);
    let known = names(&mut both.redis);
    let list = |connection: &mut Connection, filter: &str| -> BTreeSet<String> {
        let reply = send(connection, &format!("COMMAND LIST FILTERBY {filter}"));
        let Value::Array(names) = reply else { panic!("{filter}: {reply:?}") };
        names.iter().map(|name| text(name).to_owned()).collect()
    };
    let categories = [
        "keyspace",
        "read",
        "write",
        "set",
        "sortedset",
        "list",
        "hash",
        "string",
        "admin",
        "fast",
        "slow",
        "dangerous",
        "connection",
        "transaction",
        "scripting",
        "pubsub",
        "blocking",
    ];
    let mut filters: Vec<String> =
        categories.iter().map(|category| format!("ACLCAT {category}")).collect();
    filters.extend(["PATTERN z*", "PATTERN Config|*", "PATTERN *", "MODULE x"].map(str::to_owned));
    for filter in filters {
        let mut mine = list(&mut both.neokv, &filter);
        mine.retain(|name| served.contains(name) && known.contains(name));
        let mut theirs = list(&mut both.redis, &filter);
        theirs.retain(|name| served.contains(name));
        assert_eq!(mine, theirs, "{filter}");
    }
}
