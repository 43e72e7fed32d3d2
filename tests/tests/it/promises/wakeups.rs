//! Which writes break a WATCH and which end a blocking command, compared with Redis.

use neokv_resp::inline::split_args;
use neokv_tests::client::Connection;
use neokv_tests::process::Server;

use crate::support::{WRONGTYPE, ask, check, info, neokv, number, one_of_each, send, show, until};

/// Besides one key of each type. Entry 1 is pending, and entry 2 is unread.
const SETUP: &str = "XADD x 1 f v; XADD x 2 f v; XGROUP CREATE x g 0; \
    XREADGROUP GROUP g c COUNT 1 STREAMS x >; SET volatile v EX 1000; PFADD hll a; \
    GEOADD geo 1 1 a; SADD other a";

/// The watched key, and commands of which each runs alone between WATCH and EXEC.
const WATCHED: &[(&str, &str)] = &[
    (
        "x",
        "XREADGROUP GROUP g c STREAMS x >; XREADGROUP GROUP g c STREAMS x 0; \
         XREADGROUP GROUP g new NOACK STREAMS x >; XACK x g 1; XACK x g 9; XCLAIM x g d 0 1; \
         XAUTOCLAIM x g d 0 -; XGROUP CREATE x h $; XGROUP CREATE x h $ MKSTREAM; \
         XGROUP SETID x g 2; XGROUP DESTROY x g; XGROUP CREATECONSUMER x g d; \
         XGROUP DELCONSUMER x g c; XSETID x 9; XADD x 3 f v; XADD x 1 f v; XDEL x 1; XDEL x 9; \
         XTRIM x MAXLEN 1; XTRIM x MAXLEN 9; DEL x; EXPIRE x 100",
    ),
    (
        "none",
        "XGROUP CREATE none g $ MKSTREAM; XADD none NOMKSTREAM * f v; DEL none; SET none v XX; \
         LPUSHX none a; SINTERSTORE none set no; ZADD none XX 1 a; SORT no STORE none; \
         BITOP AND none no; SETRANGE none 0 ''; ZRANGESTORE none zset 5 6; EXPIRE none 9; \
         SET none v PXAT 1; APPEND none ''; PFADD none",
    ),
    (
        "string",
        "SET string text; SET string v NX; SETNX string v; MSETNX string v; APPEND string ''; \
         SETRANGE string 0 ''; SETRANGE string 0 t; SETBIT string 0 0; SETBIT string 0 1; \
         BITFIELD string SET u1 0 0; BITFIELD string GET u1 0; BITFIELD string INCRBY u1 0 0; \
         BITFIELD string OVERFLOW FAIL INCRBY u1 0 5; GETEX string; GETEX string PERSIST; \
         PERSIST string; EXPIRE string 9 XX; INCR string; RENAME string string; \
         RENAMENX string hash; COPY string copy; COPY hash string",
    ),
    ("volatile", "PERSIST volatile; EXPIRE volatile 9 NX; EXPIRE volatile 9 GT; GETEX volatile"),
    ("hash", "HSET hash f1 v1; HSETNX hash f1 v; HDEL hash no; HINCRBY hash f1 1"),
    (
        "list",
        "LPOP list 0; LREM list 0 no; LINSERT list BEFORE no v; LSET list 0 a; LTRIM list 0 -1; \
         LMOVE list list LEFT LEFT; LMOVE no list LEFT LEFT; SORT list ALPHA STORE list",
    ),
    (
        "set",
        "SADD set a; SREM set no; SPOP set 0; SMOVE set set a; SMOVE set other no; \
         SMOVE other set a; SUNIONSTORE set set",
    ),
    (
        "zset",
        "ZADD zset 1 a; ZADD zset NX 5 a; ZADD zset GT 0 a; ZINCRBY zset 0 a; ZREM zset no; \
         ZPOPMIN zset 0; ZREMRANGEBYSCORE zset 8 9; ZREMRANGEBYRANK zset 8 9; \
         ZUNIONSTORE zset 1 zset",
    ),
    ("hll", "PFADD hll a; PFADD hll; PFADD hll b; PFMERGE hll hll"),
    ("geo", "GEOADD geo 1 1 a; GEOADD geo NX 2 2 a"),
];

/// A blocking command, the commands that follow it, and its reply. Stream `s` has the group `g`.
const WAITS: &[(&str, &str, &str)] = &[
    ("BLPOP a b 0", "SET a x; RPUSH b x", r#"["b" "x"]"#),
    ("BRPOP a b 0", "SADD a x; RPUSH b x y", r#"["b" "y"]"#),
    ("BLMPOP 0 2 a b LEFT COUNT 2", "SET a x; RPUSH b x y z", r#"["b" ["x" "y"]]"#),
    ("BZPOPMIN a b 0", "RPUSH a x; ZADD b 1 x", r#"["b" "x" "1"]"#),
    ("BZPOPMAX a b 0", "SET a x; ZADD b 1 x 2 y", r#"["b" "y" "2"]"#),
    ("BZMPOP 0 2 a b MIN", "SET a x; ZADD b 1 x", r#"["b" [["x" "1"]]]"#),
    ("BLMOVE a b LEFT LEFT 0", "SET a x; DEL a; RPUSH a x", r#""x""#),
    ("BRPOPLPUSH a b 0", "SET b x; RPUSH a x", WRONGTYPE),
    ("XREAD BLOCK 0 STREAMS a b 5 0", "SET a x; XADD b 1 f v", r#"[["b" [["1-0" ["f" "v"]]]]]"#),
    ("XREAD BLOCK 0 STREAMS s b $ $", "SET s x; XADD b 1 f v", r#"[["b" [["1-0" ["f" "v"]]]]]"#),
    (CONSUMER, "XADD s 2 f v", r#"[["s" [["2-0" ["f" "v"]]]]]"#),
];

const CONSUMER: &str = "XREADGROUP GROUP g c BLOCK 0 STREAMS s >";

fn run_all(connection: &mut Connection, lines: &str) {
    for line in lines.split("; ") {
        assert!(!send(connection, line).is_error(), "{line}");
    }
}

fn breaks_watch(watcher: &mut Connection, writer: &mut Connection, key: &str, line: &str) -> bool {
    run_all(writer, "FLUSHALL");
    one_of_each(writer);
    run_all(writer, SETUP);
    run_all(watcher, &format!("WATCH {key}"));
    send(writer, line);
    run_all(watcher, "MULTI; PING");
    ask(watcher, "EXEC") == "nil array"
}

#[test]
fn a_watch_breaks_only_if_it_does_in_redis() {
    let servers = [neokv(&[]), Server::redis(&[]).unwrap()];
    let mut pairs = servers.each_ref().map(|it| (it.connect().unwrap(), it.connect().unwrap()));
    let mut differences = Vec::new();
    for (key, lines) in WATCHED {
        for line in lines.split("; ") {
            let [ours, theirs] =
                pairs.each_mut().map(|(watcher, writer)| breaks_watch(watcher, writer, key, line));
            if ours != theirs {
                differences.push((line, ours));
            }
        }
    }
    // These change nothing, so the transaction has read what is still there.
    let harmless =
        ["SET none v PXAT 1", "LTRIM list 0 -1", "LMOVE list list LEFT LEFT", "PFMERGE hll hll"];
    assert_eq!(differences, harmless.map(|line| (line, false)));
}

/// The reply to a blocking command that waits while other commands run.
fn reply_after(server: &Server, blocking: &str, lines: &str) -> String {
    let (mut waiter, mut writer) = (server.connect().unwrap(), server.connect().unwrap());
    run_all(&mut writer, "FLUSHALL; XADD s 1 f v; XGROUP CREATE s g $");
    waiter.queue(&split_args(blocking.as_bytes()).unwrap());
    waiter.flush().unwrap();
    until("the client blocks", || info(&mut writer, "clients", "blocked_clients") == 1);
    run_all(&mut writer, lines);
    let reply = waiter.receive().unwrap_or_else(|error| panic!("{blocking}; {lines}: {error}"));
    show(&reply)
}

#[test]
fn a_waiter_is_served_from_the_key_that_became_ready() {
    for server in [Server::redis(&[]).unwrap(), neokv(&[])] {
        for (blocking, lines, expected) in WAITS {
            assert_eq!(reply_after(&server, blocking, lines), *expected, "{blocking}; {lines}");
        }
    }
}

/// As in later versions of Redis. Version 7.0 looks only at the key that was written first.
#[test]
fn a_waiter_sees_all_keys_that_a_transaction_has_fed() {
    let server = neokv(&[]);
    let reply = reply_after(&server, "BLPOP a b 0", "MULTI; RPUSH b x; RPUSH a y; EXEC");
    assert_eq!(reply, r#"["a" "y"]"#);
    let (read, adds) = ("XREAD BLOCK 0 STREAMS a b $ $", "MULTI; XADD b 1 f v; XADD a 2 f v; EXEC");
    let both = r#"[["a" [["2-0" ["f" "v"]]]] ["b" [["1-0" ["f" "v"]]]]]"#;
    assert_eq!(reply_after(&server, read, adds), both);
}

/// Redis 7.0 has other texts for these errors than later versions, whose codes are used here.
#[test]
fn a_consumer_fails_when_its_stream_or_group_is_gone() {
    let (server, redis) = (neokv(&[]), Server::redis(&[]).unwrap());
    for (lines, code) in [
        ("DEL s", "-NOGROUP"),
        ("XGROUP DESTROY s g", "-NOGROUP"),
        ("SET s x", "-WRONGTYPE"),
        ("FLUSHALL", "-NOGROUP"),
        ("PEXPIRE s 20", "-NOGROUP"),
    ] {
        assert!(reply_after(&redis, CONSUMER, lines).starts_with('-'), "{lines}");
        let reply = reply_after(&server, CONSUMER, lines);
        assert!(reply.starts_with(code), "{lines}: {reply}");
    }
}

#[test]
fn removing_a_key_that_had_expired_before_the_watch_breaks_nothing() {
    let server = neokv(&[]);
    let (mut watcher, mut writer) = (server.connect().unwrap(), server.connect().unwrap());
    run_all(&mut writer, "SET k v PX 1");
    until("the key expires", || number(&mut writer, "EXISTS k") == 0);
    run_all(&mut watcher, "WATCH k");
    check(&mut writer, &[("DEL k", "0")]);
    check(&mut watcher, &[("MULTI", "OK"), ("PING", "QUEUED"), ("EXEC", "[PONG]")]);
}
