//! The change feed, replayed into other servers, gives an equal keyspace after every write command.

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use neokv_resp::client::Value;
use neokv_tests::client::Connection;
use neokv_tests::oracle::compare::{same_but_for_scores, sorted, sorted_pairs};
use neokv_tests::oracle::{Oracle, PACK_LIMITS};
use neokv_tests::process::Server;

use crate::length::short_or_long;

type Words = Vec<Vec<u8>>;

/// Writes that random ones seldom or never reach. `#` repeats the rest of its line 5,000 times.
const RARE: &str = "
    SETRANGE s 3000000 x; APPEND s y; COPY s t; BITOP NOT u s; EXPIRE u 9000; RENAME u s; SET s v
    HSET h # f# v; EXPIRE h 9000; HSET h a b; COPY h h2; HDEL h # f#; RENAME h2 s
    RPUSH l # e#; EXPIRE l 9000; LPOP l 4998; LMOVE l l LEFT RIGHT; RPOPLPUSH l l; RPOP l
    ZADD z # # m#; ZRANGESTORE z2 z 10 -1; ZPOPMIN z 4900; ZADD z inf a -inf b 1e-300 c
    XADD x 1 a b; XADD x 2 a b; XADD x 3 a b; XADD x 4 a b; XGROUP CREATE x g 0
    XREADGROUP GROUP g c STREAMS x >; XDEL x 3; XTRIM x MAXLEN 2; COPY x x2; XCLAIM x g d 0 2
    XAUTOCLAIM x g e 0 0; XACK x g 2; XGROUP CREATECONSUMER x g f; XGROUP DELCONSUMER x g e
    XGROUP SETID x g 1 ENTRIESREAD 1; XSETID x 9 ENTRIESADDED 20; XTRIM x2 MAXLEN 0; COPY x2 x3
    XGROUP DESTROY x g; XTRIM x MAXLEN 0; RENAME x x4; XADD x MAXLEN 0 5 a b
    RPUSH m a b a c d e; LINSERT m AFTER b x; LREM m -1 a; LTRIM m 1 3; BLMOVE m l RIGHT LEFT 1
    SADD v a b c; SMOVE v w a; SREM v b; ZREMRANGEBYSCORE z2 (20 4000; RPUSH m # e#; LTRIM m 2 9
    SET n a IFNE b EX 9000; SET n b IFDEQ e6c632b61e964e1f KEEPTTL; BITOP ONE u n t; DELEX n IFEQ b
    XADD y 1 a b; XADD y 2 a b; XADD y 3 a b; XADD y 4 a b; XADD y 5 a b; XGROUP CREATE y g 0
    XREADGROUP GROUP g c COUNT 4 STREAMS y >; XREADGROUP GROUP g d CLAIM 0 STREAMS y >; XACK y g 2
    XTRIM y MAXLEN 0 ACKED; XACK y g 3; XADD y ACKED MINID 9 6 a b; XACKDEL y g ACKED IDS 1 5
    XDELEX y IDS 1 1; XDELEX y DELREF IDS 1 1; XADD y DELREF MAXLEN 0 7 a b
    IMPORTAPPLY p  1 16384 0 3 RPUSH i a 1 3 SET i b 0 5 LINSERT i BEFORE a c
    HSET ph a 1; HSET ph # f# v; SADD ps a; SADD ps # m#; ZADD pz 1 a; ZADD pz # # m#
    RPUSH pl a; LPUSH pl # e#
    MOVE i 2; FLUSHDB; FLUSHALL";

/// Redis 7.0 lacks these.
const FIELDS: &str = "
    HSET f a 1 b 2 c 3 d 4; HGETEX f EX 9000 FIELDS 3 a b c; HINCRBY f a 1; HSET f b 3; COPY f f2
    HGETEX f PERSIST FIELDS 1 a; HGETDEL f FIELDS 1 c; HSETEX f2 KEEPTTL FIELDS 2 a 5 e 6";

/// Neither Redis nor Valkey is at hand with JSON.
const JSON: &str = r#"
    JSON.SET j $ {"a":[1],"n":1,"s":"x","b":true,"d":0,"e":0}; EXPIRE j 9000; JSON.ARRAPPEND j $.a 2
    JSON.ARRINSERT j $.a 0 3; JSON.ARRPOP j $.a; JSON.ARRTRIM j $.a 0 0; JSON.NUMINCRBY j $.n 2
    JSON.NUMMULTBY j $.n 2; JSON.STRAPPEND j $.s "y"; JSON.TOGGLE j $.b; JSON.DEL j $.d
    JSON.FORGET j $.e; JSON.MERGE j $ {"m":1}; JSON.MSET j $.n 7 j2 $ []; JSON.ARRAPPEND j $.a # 1#
    JSON.SET j $.n 8; COPY j j3; SET j4 v; RENAME j3 j4; JSON.CLEAR j $.a; RENAME j2 j"#;

/// Only NeoKV restores its Bloom filters.
const BLOOM: &str = "
    BF.RESERVE bf 0.01 2; EXPIRE bf 9000; BF.ADD bf a; BF.MADD bf a b c; BF.INSERT bf2 ITEMS d
    COPY bf bf3; SET bf4 v; RENAME bf3 bf4; RENAME bf2 bf; BF.ADD bf4 e";

struct Replay {
    source: Connection,
    /// Reads the feed, and the source's keys.
    reader: Connection,
    targets: Vec<Connection>,
    cursor: Vec<u8>,
    /// The commands that have had an effect.
    covered: BTreeSet<String>,
    _servers: [Server; 3],
}

fn items(value: &Value) -> &[Value] {
    let Value::Array(items) = value else { panic!("{value:?}") };
    items
}

fn bytes(value: &Value) -> Vec<u8> {
    let Value::Bulk(bytes) = value else { panic!("{value:?}") };
    bytes.to_vec()
}

fn shown(words: &[Vec<u8>]) -> String {
    format!("{:.300}", words.join(&b' ').escape_ascii().to_string())
}

impl Replay {
    fn new(oracle: Oracle, pack_limit: &str) -> Replay {
        let servers = [
            Server::neokv(&["--journal-retention", "1h", pack_limit]).unwrap(),
            Server::neokv(&["--sync", "no"]).unwrap(),
            oracle.start(&[]).unwrap(),
        ];
        let [source, reader, ours, theirs] = [0, 0, 1, 2].map(|at| servers[at].connect().unwrap());
        let targets = vec![ours, theirs];
        Replay {
            source,
            reader,
            targets,
            cursor: b"0".into(),
            covered: BTreeSet::new(),
            _servers: servers,
        }
    }

    /// Runs a command, replays its effects, and compares the keys that they name.
    fn run(&mut self, command: &Words, settle: bool) {
        self.source.call(command).unwrap();
        let mut touched = BTreeSet::new();
        while let Value::Array(streams) =
            self.reader.call(&[&b"XREAD"[..], b"STREAMS", b"__changes__", &self.cursor]).unwrap()
        {
            for entry in items(&items(&streams[0])[1]) {
                self.cursor = bytes(&items(entry)[0]);
                let fields: Words = items(&items(entry)[1]).iter().map(bytes).collect();
                if !fields.iter().step_by(2).any(|name| name == b"expired") {
                    let names = [&command[..1], &command[..command.len().min(2)]];
                    self.covered.extend(names.map(|it| shown(it).replace(' ', "|").to_lowercase()));
                }
                self.apply(&fields, command);
                touched.insert((fields[1].clone(), fields[3].clone()));
            }
        }
        if settle {
            // A key that was to live for a millisecond has expired everywhere after this.
            std::thread::sleep(Duration::from_millis(5));
        }
        touched.iter().for_each(|(database, key)| self.compare(database, key, &shown(command)));
    }

    fn apply(&mut self, fields: &Words, cause: &Words) {
        let mut effect: Words = fields[5].split(|byte| *byte == b' ').map(Vec::from).collect();
        effect.push(fields[3].clone());
        effect.extend(
            fields.chunks(2).filter(|it| it[0][0].is_ascii_digit()).map(|it| it[1].clone()),
        );
        if effect[0] == b"flush" {
            assert_eq!(shown(&effect), "flush  0 16384");
            effect = vec![b"flushdb".into()];
        }
        for target in &mut self.targets {
            target.call(&[&b"SELECT"[..], &fields[1]]).unwrap();
            let reply = target.call(&effect).unwrap();
            assert!(
                !matches!(reply, Value::Error(_)),
                "{}: {}: {reply:?}",
                shown(cause),
                shown(&effect)
            );
        }
    }

    fn compare(&mut self, database: &[u8], key: &[u8], cause: &str) {
        let expected = contents(&mut self.reader, database, key);
        let is_zset = items(&expected)[0].as_text() == Some("zset");
        let same = |a: &str, b: &str| is_zset && a.parse::<f64>().is_ok_and(|a| b.parse() == Ok(a));
        for (index, target) in self.targets.iter_mut().enumerate() {
            let found = contents(target, database, key);
            let both =
                || format!("{:.2000}\n{:.2000}", format!("{expected:?}"), format!("{found:?}"));
            assert!(
                same_but_for_scores(&expected, &found, &same),
                "{cause}, target {index}\n{}",
                both()
            );
        }
    }

    /// Compares every key of every server, which finds the changes that had no effect.
    fn sweep(&mut self) {
        for database in (0..16).map(|database| database.to_string()) {
            let mut keys = BTreeSet::new();
            for server in self.targets.iter_mut().chain([&mut self.reader]) {
                server.call(&["SELECT", &database]).unwrap();
                keys.extend(items(&server.words("KEYS *").unwrap()).iter().map(bytes));
            }
            for key in keys {
                self.compare(database.as_bytes(), &key, &format!("key {}", key.escape_ascii()));
            }
        }
    }

    fn script(&mut self, lines: &str) {
        for line in lines.split([';', '\n']).map(str::trim).filter(|line| !line.is_empty()) {
            let line = line.split_once(" # ").map_or(line.to_owned(), |(start, each)| {
                (0..5000).fold(start.into(), |all: String, n| {
                    all + " " + &each.replace('#', &n.to_string())
                })
            });
            let before = self.cursor.clone();
            self.run(&line.split(' ').map(Vec::from).collect(), false);
            assert_ne!(self.cursor, before, "{line:.80} had no effect");
        }
        self.sweep();
    }

    fn random(&mut self, oracle: Oracle, writes: &BTreeSet<String>) {
        let now_ms = UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap();
        let mut generator = oracle.generator(20_267, now_ms).unwrap();
        let is_write = |name: &str| writes.contains(name) || ["select", "xgroup"].contains(&name);
        for number in 1..=short_or_long(10_000, 100_000) {
            let next = generator.next_command();
            if is_write(&shown(&next.args[..1]).to_lowercase()) {
                self.run(&next.args, next.settle);
            }
            if number % 250 == 0 {
                self.sweep();
            }
        }
    }
}

/// The type, the deadline and the value of a key.
fn contents(server: &mut Connection, database: &[u8], key: &[u8]) -> Value {
    server.call(&[&b"SELECT"[..], database]).unwrap();
    let mut ask = |line: &str, last: Option<&Value>| {
        let words =
            line.split(' ').map(|word| if word == "_" { key.to_vec() } else { word.into() });
        server.call(&words.chain(last.map(bytes)).collect::<Words>()).unwrap()
    };
    let kind = ask("TYPE _", None);
    let mut all = vec![kind.clone(), ask("PEXPIRETIME _", None)];
    let value = match kind.as_text().unwrap() {
        "none" => Value::Nil,
        "string" => ask("GET _", None),
        "list" => ask("LRANGE _ 0 -1", None),
        "set" => sorted(&ask("SMEMBERS _", None)),
        "zset" => ask("ZRANGE _ 0 -1 WITHSCORES", None),
        "stream" => replicated(&ask("XINFO STREAM _ FULL COUNT 0", None)),
        "ReJSON-RL" => ask("JSON.GET _", None),
        "MBbloom--" => ask("DUMP _", None),
        "hash" => {
            let pairs = sorted_pairs(&ask("HGETALL _", None));
            for field in items(&pairs).iter().step_by(2).take(50) {
                let reply = ask("HPEXPIRETIME _ FIELDS 1", Some(field));
                // In a server that lacks the command, no field expires.
                all.push(if let Value::Array(it) = reply {
                    it[0].clone()
                } else {
                    Value::Integer(-1)
                });
            }
            pairs
        }
        other => panic!("{other}"),
    };
    all.push(value);
    Value::Array(all)
}

/// XINFO without what each server derives or keeps for itself.
fn replicated(reply: &Value) -> Value {
    const LOCAL: [&str; 5] =
        ["radix-tree-keys", "radix-tree-nodes", "seen-time", "active-time", "lag"];
    let Value::Array(values) = reply else { return reply.clone() };
    let kept =
        values.chunks(2).filter(|pair| !pair[0].as_text().is_some_and(|it| LOCAL.contains(&it)));
    Value::Array(kept.flatten().map(replicated).collect())
}

#[test]
fn an_imported_trim_that_leaves_a_gap_is_replayed_exactly() {
    Replay::new(Oracle::Redis, PACK_LIMITS[0]).script(
        "XADD x 1 a b; XADD x 2 a b; XADD x 3 a b; XGROUP CREATE x g 0
        XREADGROUP GROUP g c STREAMS x >; XACK x g 2
        IMPORTAPPLY p  1 16384 0 5 XTRIM x MAXLEN 0 ACKED; FLUSHALL",
    );
}

#[test]
fn the_feed_of_every_write_command_rebuilds_the_keyspace_elsewhere() {
    let writes = neokv_redis::command::table::all().filter(|command| command.is_write());
    let writes: BTreeSet<String> = writes.map(|command| command.name.to_owned()).collect();
    let mut covered = BTreeSet::new();
    for (oracle, limit) in
        [Oracle::Redis, Oracle::Valkey, Oracle::Valkey].into_iter().zip(PACK_LIMITS)
    {
        let mut replay = Replay::new(oracle, limit);
        replay.script(RARE);
        if oracle == Oracle::Valkey {
            replay.script(FIELDS);
        }
        replay.script("SADD d a b");
        let payload = bytes(&replay.source.words("DUMP d").unwrap());
        replay.run(&vec![b"RESTORE".into(), b"e".into(), b"9000000".into(), payload], false);
        replay.random(oracle, &writes);
        replay.targets.truncate(1);
        replay.script(JSON);
        replay.script(BLOOM);
        covered.extend(replay.covered);
    }
    let missing: Vec<_> = writes.difference(&covered).collect();
    assert!(missing.is_empty(), "no call of {missing:?} had an effect; add one to RARE");
}
