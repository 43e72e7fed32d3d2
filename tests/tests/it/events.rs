//! Keyspace notifications, compared with those of `redis-server`.

use neokv_tests::client::Connection;
use neokv_tests::process::Server;

use crate::support::{Both, ask, neokv, show};

/// Commands between semicolons. Each group begins with an empty keyspace.
const GROUPS: &[&str] = &[
    "SET a 1; SET a 1; SET a 2 EX 99; SET a 3 KEEPTTL; SET a 4 NX; SET b 1 XX; SETEX b 99 1; \
     PSETEX c 99999 1; SETNX a 1; SETNX d 1; GETSET e 1; MSET a 1 f 2 f 3; MSETNX a 1 g 1; \
     MSETNX g 1 h 1; GETDEL a; GETDEL a; DEL b none c b; UNLINK d; LPUSH e x; FLUSHDB",
    "INCR n; DECR n; INCRBY n 0; DECRBY n 2; INCRBYFLOAT n 1.5; APPEND s a; SETRANGE s 1 b; \
     SETRANGE s 1 ''; SETBIT b 1 1; BITFIELD b SET u8 0 7; BITFIELD b GET u8 0; BITOP OR d b s; \
     BITOP OR d none; BITOP OR d none; PFADD p a; PFADD p a; PFMERGE q p",
    "MSET a 1 b 1 c 1; EXPIRE a 99; EXPIRE a 9 NX; PERSIST a; PERSIST a; EXPIRE none 9; \
     PEXPIREAT a 1; GETEX b; GETEX b EX 99; GETEX b PERSIST; GETEX b PERSIST; GETEX b PXAT 1",
    "MSET a 1 b 2; RENAME a a; RENAME a c; RENAMENX c b; RENAME c b; COPY b d; COPY b d; \
     COPY b d REPLACE; COPY b b DB 2; MOVE b 2; MOVE d 2; SELECT 2; DEL d; SELECT 0",
    "LPUSHX l a; RPUSH l a b c d e f g h; LPUSH l z; RPUSHX l y; LPOP l; RPOP l 2; LPOP l 0; \
     LSET l 0 a; LINSERT l BEFORE b x; LINSERT l BEFORE none x; LREM l 0 x; LREM l 0 x; \
     LTRIM l 0 -1; LTRIM none 0 1; SORT l ALPHA STORE s; SORT l ALPHA; SORT none STORE s; \
     LMOVE l m LEFT RIGHT; LMOVE m m LEFT RIGHT; RPOPLPUSH m l; LMPOP 2 none l RIGHT; LTRIM l 1 0",
    "RPUSH l a b c d e; BLPOP none l 0; BRPOP l 0; BLMPOP 0 1 l LEFT; BLMOVE l m RIGHT LEFT 0; \
     BRPOPLPUSH l m 0; BLPOP l 0.01",
    "HSET h a 1; HSET h a 1; HMSET h b 1; HSETNX h a 1; HSETNX h c 1; HINCRBY h a 1; \
     HINCRBYFLOAT h a 1; HDEL h none; HDEL h a; HDEL h b c",
    "SADD s a b c; SADD s a; SREM s none; SREM s a; SMOVE s t b; SMOVE s s c; SMOVE s t none; \
     SUNIONSTORE u s t; SDIFFSTORE u u s; SINTERSTORE u s t; SINTERSTORE u s t; SADD t c; \
     SMOVE s t c; SPOP t; SPOP t 5",
    "ZADD z 1 a 2 b 3 c 4 d 5 e 6 f 7 incr; ZADD z 1 a; ZADD z 0 a; ZADD z XX INCR 1 a; \
     ZADD z NX INCR 1 a; ZINCRBY z 1 incr; ZREM z none; ZREM z a; ZPOPMIN z; ZPOPMAX z; \
     ZREMRANGEBYRANK z 0 0; ZREMRANGEBYSCORE z 4 4; ZREMRANGEBYSCORE z 4 4; ZREMRANGEBYLEX z - +",
    "ZADD z 1 a 2 b 3 c 4 d; ZUNIONSTORE u 1 z; ZINTERSTORE u 2 z u; ZDIFFSTORE v 1 z; \
     ZDIFFSTORE u 2 z z; ZRANGESTORE r z 0 1; ZRANGESTORE r z 8 9; ZMPOP 2 none z MIN; \
     BZMPOP 0 1 z MAX; BZPOPMIN z 0; BZPOPMAX z 0",
    "GEOADD g 13 38 a; GEOADD g 13 38 a; GEORADIUS g 13 38 9 km; GEORADIUS g 13 38 9 km STORE d; \
     GEORADIUSBYMEMBER g a 9 km STOREDIST d; GEOSEARCHSTORE e g FROMMEMBER a BYRADIUS 9 km; \
     GEORADIUS g 0 0 9 km STORE d",
    "XADD x NOMKSTREAM 1 f v; XADD x 1 f v; XADD x MAXLEN 5 2 f v; XADD x MAXLEN 2 3 f v; \
     XTRIM x MAXLEN 5; XTRIM x MAXLEN 1; XGROUP CREATE x g 0; XGROUP CREATECONSUMER x g c; \
     XGROUP CREATECONSUMER x g c; XREADGROUP GROUP g c STREAMS x >; XACK x g 3; XDEL x 3; \
     XDEL x 3; XSETID x 9; XGROUP SETID x g 0; XGROUP DELCONSUMER x g c; \
     XGROUP DELCONSUMER x g c; XGROUP DESTROY x g; XGROUP CREATE y g $ MKSTREAM",
    "RESTORE a 0 PAYLOAD; RESTORE a 0 PAYLOAD; RESTORE a 99999 PAYLOAD REPLACE; \
     RESTORE a 1 PAYLOAD REPLACE ABSTTL; RESTORE a 1 PAYLOAD ABSTTL",
    "MULTI; INCR n; LPOP n; DEL n; EXEC",
    "EVAL \"redis.call('select', 1) redis.call('incr', 'n')\" 0",
];

/// What PAYLOAD stands for: a hash, as DUMP returns it.
const PAYLOAD: &str = r#""\x04\x01\x01f\x01v\n\x00\xad\xf2CV\xb1\x86\x0e\xfc""#;

/// A client of a server that sends notifications, and a subscriber of all of them.
struct Observed {
    client: Connection,
    subscriber: Connection,
    server: Server,
}

impl Observed {
    fn start(server: Server, classes: &str) -> Observed {
        let (mut client, mut subscriber) = (server.connect().unwrap(), server.connect().unwrap());
        assert_eq!(ask(&mut client, &format!("CONFIG SET notify-keyspace-events {classes}")), "OK");
        ask(&mut subscriber, "PSUBSCRIBE *");
        Observed { client, subscriber, server }
    }

    /// Runs a command and returns its messages.
    fn events(&mut self, line: &str) -> Vec<String> {
        ask(&mut self.client, &line.replace("PAYLOAD", PAYLOAD));
        self.server.connect().unwrap().words("PUBLISH end end").unwrap();
        let messages = std::iter::repeat_with(|| self.next());
        messages.take_while(|message| !message.ends_with("\"end\" \"end\"]")).collect()
    }

    fn next(&mut self) -> String {
        show(&self.subscriber.receive().unwrap())
    }
}

fn both(classes: &str) -> [Observed; 2] {
    [neokv(&[]), Server::redis(&[]).unwrap()].map(|server| Observed::start(server, classes))
}

#[test]
fn commands_send_the_events_of_redis() {
    let mut differences = Vec::new();
    for classes in ["KEAn", "Kgl", "E$z"] {
        let [mut ours, mut theirs] = both(classes);
        for line in GROUPS.iter().flat_map(|group| group.split("; ").chain(["FLUSHALL"])) {
            let (ours, theirs) = (ours.events(line), theirs.events(line));
            if ours != theirs {
                differences.push(format!("{classes}, {line}: {ours:?}, in Redis {theirs:?}"));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn field_expiry_sends_the_events_of_valkey() {
    let lines = "HSETEX h EX 99 FIELDS 2 a 1 b 1; HSETEX h KEEPTTL FIELDS 1 a 2; \
        HSETEX h FNX FIELDS 1 a 3; HSETEX h FIELDS 3 c 1 d 1 e 1; HEXPIRE h 99 FIELDS 2 c none; \
        HEXPIRE h 99 NX FIELDS 1 c; HPEXPIREAT h 1 FIELDS 1 c; HPERSIST h FIELDS 1 a; \
        HPERSIST h FIELDS 1 a; HGETEX h FIELDS 1 a; HGETEX h EX 99 FIELDS 1 a; \
        HGETEX h PERSIST FIELDS 1 a; HGETEX h PXAT 1 FIELDS 1 a; HGETDEL h FIELDS 1 none; \
        HGETDEL h FIELDS 1 b; HSETEX h PX 0 FIELDS 1 d 1; HEXPIRE h 0 FIELDS 1 e; \
        HSETEX h PXAT 1 FIELDS 1 a 1; HSET h a 1; HGETDEL h FIELDS 1 a; HSET part stays 1";
    let servers = [neokv(&[]), neokv_tests::oracle::Oracle::Valkey.start(&[]).unwrap()];
    let [mut ours, mut theirs] = servers.map(|server| Observed::start(server, "KEAn"));
    for line in lines.split("; ") {
        assert_eq!(ours.events(line), theirs.events(line), "{line}");
    }
    let [ours, theirs] = [ours, theirs].map(|mut it| {
        ask(&mut it.client, "CONFIG SET notify-keyspace-events Exg");
        [("part", 1), ("whole", 2)].map(|(key, events)| {
            ask(&mut it.client, &format!("HSETEX {key} PX 20 FIELDS 2 a 1 b 1"));
            (0..events).map(|_| it.next()).collect::<Vec<_>>()
        })
    });
    assert_eq!(ours, theirs);
}

#[test]
fn a_key_expires_once_whether_it_is_purged_or_replaced() {
    let expired = r#"["pmessage" "*" "__keyevent@0__:expired" "k"]"#;
    for mut server in both("Ex") {
        ask(&mut server.client, "SET k v PX 50");
        assert_eq!(server.next(), expired);
        assert!(server.events("SET k v").is_empty());
    }
    let mut lazy = Observed::start(neokv(&["--expire-interval", "1h"]), "Ex");
    ask(&mut lazy.client, "SET k v PX 50");
    crate::support::until("the expiry", || ask(&mut lazy.client, "EXISTS k") == "0");
    assert_eq!(lazy.events("SET k v"), [expired]);
}

#[test]
fn the_setting_is_read_and_shown_as_in_redis() {
    let mut both = Both::start();
    for classes in ["KEA", "Exg", "nK$", "dtexzhsl$g", "Eq", "''"] {
        both.ask(&format!("CONFIG SET notify-keyspace-events {classes}"));
        both.ask("CONFIG GET notify-keyspace-events");
    }
}
