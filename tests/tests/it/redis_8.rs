//! The commands and options of Redis 8.2 and 8.4, compared with Redis 8.8.
//!
//! Random commands run alone, in watched transactions and in scripts. After each one, the replies,
//! the keyspace events and the stored values must be equal.

use std::path::Path;
use std::time::UNIX_EPOCH;

use fastrand::Rng;
use neokv_resp::client::Value;
use neokv_tests::client::Connection;
use neokv_tests::process::Server;

use crate::length::short_or_long;
use crate::scenario::Scenario;
use crate::support::{ask, check, info, neokv, send, show, text, until};

/// Each word lists its alternatives, in which a comma stands for a space. `@` is the digest of `a`.
const STRINGS: &[&str] = &[
    "SET a|b|c v|w|10|'' ||EXAT,4102444800",
    "SETRANGE a|b|c 0|1|8190|16383|16385|40000 abc|xyz|7",
    "DIGEST a|b|c|x|none",
    "SET a|a|b|list v|w |GET IFEQ|IFNE|ifne v|w|10|'' ||KEEPTTL|EXAT,4102444801|EX,0",
    "SET a|a|b|list v|w |GET IFDEQ|IFDNE @|@|0123456789abcdeZ |KEEPTTL",
    // With GET, Redis sends two replies if a digest has the wrong length.
    "SET a|b v |||NX|XX|IFEQ,v IFDEQ|IFDNE|IFNE |abc",
    "DELEX a|a|b|list IFEQ|IFNE|IFDEQ|ifdne|NX v|w|@|@|0123456789abcdef| |||||more",
    "DELEX a|b|c",
    "BITOP DIFF|DIFF1|ANDOR|one a|b|c a|b|c|none |a|b|c |a|b|c|none ||||b|c|list",
    "BITOP AND|OR|XOR|NOT|ONE|TWO a|b|c a|b|c |a|b|c |c",
];

/// `#` is a recent id, `!` the next id, and `%` a policy or none.
const STREAMS: &[&str] = &[
    "XADD x ! f v",
    "XADD x % ! f v",
    "XADD x|x|x|list % MAXLEN,6|MINID,#|MAXLEN,=,9 |||||ACKED ! f v",
    "XADD x ACKED|DELREF MAXLEN ~ 7 ! f v",
    "XTRIM x|x|list|none MAXLEN,4|MINID,#|MAXLEN,-1|MAXLEN,1,LIMIT,1| % |||||DELREF",
    "XTRIM x ACKED|DELREF MAXLEN,~,5|MINID,~,#",
    "XDELEX x % IDS 1,#|2,#,#",
    "XACKDEL x g|h % IDS 1,#|3,#,#,#",
    "XDELEX x|list|none % IDS|IDS|ID 1|1|2|0|z #|z|+ ||#|ACKED|IDS|IDS,1,#",
    "XACKDEL x|x|list|none g|no % IDS|ids| 1|1|2|-1 #|z ||#|DELREF",
    "XACK x g|h # # #",
    "XGROUP CREATE,x,g,0|CREATE,x,h,#|SETID,x,g,#|DESTROY,x,h",
    "XREADGROUP GROUP g|h c|d |COUNT,2 ||NOACK STREAMS x >",
    "XREADGROUP GROUP g|h c|d|e CLAIM 0|9500000|99500000 |COUNT,1|COUNT,3 ||NOACK STREAMS x >|>|0",
    "XREADGROUP GROUP g c CLAIM -1|z|0,CLAIM,5500000 STREAMS x|list|none >",
    "XREAD CLAIM 0 STREAMS x 0",
];

/// Delivery times are this far apart, and idle times are compared in this unit.
const TICK_MS: i64 = 1_000_000;

/// NeoKV and Redis, each with a client and a subscriber to its events.
struct Pair {
    clients: [Connection; 2],
    subscribers: [Connection; 2],
    random: Rng,
    last_id: u64,
    /// The random commands since the last reset, for the message of a failure.
    history: Vec<String>,
    _servers: [Server; 2],
}

impl Pair {
    fn start(protocol: u64) -> Pair {
        let home = std::env::var("HOME").unwrap();
        let program = Path::new(&home).join(".cache/neokv/redis8/bin/redis-server");
        let servers = [neokv(&[]), Server::valkey_at(&program, &[]).unwrap()];
        let connect = |line: &str| {
            servers.each_ref().map(|server| {
                let mut connection = server.connect().unwrap();
                send(&mut connection, line);
                connection
            })
        };
        Pair {
            clients: connect(&format!("HELLO {protocol}")),
            subscribers: connect("PSUBSCRIBE *"),
            random: Rng::with_seed(protocol),
            last_id: 0,
            history: Vec::new(),
            _servers: servers,
        }
    }

    /// Returns the reply, which must be the same from both.
    fn same(&mut self, line: &str) -> Value {
        let [ours, theirs] = self.clients.each_mut().map(|it| in_ticks(send(it, line)));
        let (history, shown) = (&self.history, [&ours, &theirs]);
        assert!(
            ours == theirs,
            "{history:#?}\n{line}: {:.2000}",
            shown.map(show).join("\nRedis: ")
        );
        ours
    }

    fn same_events(&mut self) {
        self.same("PUBLISH end end");
        let [ours, theirs] = self.subscribers.each_mut().map(|it| {
            let messages = std::iter::repeat_with(|| show(&it.receive().unwrap()));
            Vec::from_iter(messages.take_while(|it| !it.ends_with("\"end\"]")))
        });
        assert_eq!(ours, theirs, "{:#?}", self.history);
    }

    fn draw(&mut self, shapes: &[&str]) -> String {
        let shape = self.random.choice(shapes).unwrap().replace('%', "|KEEPREF|DELREF|ACKED|acked");
        let mut words = Vec::new();
        for choices in shape.split(' ') {
            for word in self.random.choice(Vec::from_iter(choices.split('|'))).unwrap().split(',') {
                self.last_id += u64::from(word == "!");
                words.push(match word {
                    "!" => self.last_id.to_string(),
                    "#" => (self.last_id + 1).saturating_sub(self.random.u64(..9)).to_string(),
                    "@" => {
                        self.same("DIGEST a").as_text().unwrap_or("0123456789abcdef").to_uppercase()
                    }
                    word => word.to_owned(),
                });
            }
        }
        words.join(" ")
    }

    /// Gives the pending entries distinct delivery times, so that the order of claims does not
    /// depend on the speed of a server. XCLAIM would drop those whose entries are deleted.
    fn shuffle_deliveries(&mut self) {
        let Value::Array(mut entries) = self.same("XRANGE x - +") else { panic!("no stream") };
        self.random.shuffle(&mut entries);
        let now_ms = i64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
        for (ticks, entry) in (3..).step_by(3).zip(entries) {
            let Value::Array(entry) = entry else { panic!("{entry:?}") };
            let (id, time) = (text(&entry[0]), now_ms - ticks * TICK_MS);
            self.same(&format!("XCLAIM x g c 0 {id} TIME {time} JUSTID"));
            self.same(&format!("XCLAIM x h d 0 {id} TIME {time} JUSTID"));
        }
    }

    fn run(&mut self, line: &str) {
        self.history.push(line.to_owned());
        let script = format!("EVAL 'return redis.pcall(unpack(ARGV))' 0 {line}");
        let lines: &[&str] = match self.random.u8(..5) {
            0 => &["MULTI", line, "EXEC"],
            1 => &["WATCH a x", line, "MULTI", "EXEC"],
            2 => &[&script],
            _ => &[line],
        };
        for line in lines {
            self.same(line);
        }
    }

    /// Runs random commands, each followed by the `reads`.
    fn compare(&mut self, shapes: &[&str], reads: &[&str]) {
        for round in 0..short_or_long(16, 400) {
            // With events, the leader evaluates a write; without, it runs only in apply.
            self.same(&format!("CONFIG SET notify-keyspace-events {}", ["KAn", "''"][round % 2]));
            for line in ["DEL a b c x list", "RPUSH list a", "XGROUP CREATE x g 0 MKSTREAM"] {
                self.same(line);
            }
            self.history.clear();
            for _ in 0..80 {
                let line = self.draw(shapes);
                if line.starts_with("XREADGROUP") && line.contains("CLAIM") {
                    self.shuffle_deliveries();
                }
                self.run(&line);
                self.same_events();
                for line in reads {
                    self.same(line);
                }
            }
        }
    }
}

/// Rounds the idle times in the replies of XPENDING and XREADGROUP to ticks.
fn in_ticks(value: Value) -> Value {
    match value {
        Value::Array(mut items) => {
            if let [Value::Bulk(_), _, Value::Integer(idle), Value::Integer(_)] = &mut items[..] {
                *idle = (*idle + TICK_MS / 2) / TICK_MS;
            }
            Value::Array(items.into_iter().map(in_ticks).collect())
        }
        Value::Map(pairs) => {
            Value::Map(pairs.into_iter().map(|(key, it)| (key, in_ticks(it))).collect())
        }
        other => other,
    }
}

#[test]
fn random_string_commands_agree_with_redis_8() {
    for protocol in [2, 3] {
        Pair::start(protocol).compare(STRINGS, &["MGET a b c", "EXPIRETIME a"]);
    }
}

#[test]
fn random_stream_commands_agree_with_redis_8() {
    let reads =
        ["XRANGE x - +", "XLEN x", "XPENDING x g", "XPENDING x g - + 99", "XPENDING x h - + 99"];
    for protocol in [2, 3] {
        Pair::start(protocol).compare(STREAMS, &reads);
    }
}

#[test]
fn sparse_strings_of_several_windows_agree_with_redis_8() {
    let mut pair = Pair::start(2);
    for line in ["a 1048574 abcd", "a 9 a", "b 1048575 xyz", "b 2500000 b", "c 1048573 12345"] {
        pair.same(&format!("SETRANGE {line}"));
    }
    for operation in ["DIFF", "DIFF1", "ANDOR", "ONE"] {
        pair.same(&format!("BITOP {operation} d a b c"));
        let digest = pair.same("DIGEST d");
        assert_eq!(pair.same(&format!("DELEX d IFDEQ {}", text(&digest))), Value::Integer(1));
    }
}

#[test]
fn flags_categories_and_keys_agree_with_redis_8() {
    let mut pair = Pair::start(2);
    for name in ["delex", "digest", "xdelex", "xackdel"] {
        pair.same(&format!("COMMAND INFO {name}"));
    }
    for call in [
        "DELEX k",
        "DELEX k IFNE v",
        "SET k v IFDNE d",
        "SET k v IFNE w GET",
        "XREADGROUP GROUP g c CLAIM 5 STREAMS a b > >",
    ] {
        pair.same(&format!("COMMAND GETKEYSANDFLAGS {call}"));
    }
}

#[test]
fn an_approximate_trim_with_a_policy_keeps_to_its_limit() {
    let server = neokv(&[]);
    let lines = [
        ("EVAL \"for id = 1, 500 do redis.call('xadd', 'x', id, 'f', 'v') end\" 0", "nil"),
        ("XTRIM x MAXLEN ~ 350 KEEPREF", "100"),
        ("XGROUP CREATE x g 450", "OK"),
        ("XCLAIM x g c 0 101 FORCE JUSTID", "[\"101-0\"]"),
        ("XTRIM x MINID ~ 999 LIMIT 120 ACKED", "120"),
        ("XTRIM x MAXLEN ~ 0 LIMIT 0 ACKED", "229"),
        ("XTRIM x MAXLEN ~ 0 LIMIT 7 DELREF", "7"),
        ("XPENDING x g - + 9", "[]"),
    ];
    check(&mut server.connect().unwrap(), &lines);
}

/// Checks that a blocked XREADGROUP with CLAIM wakes when an entry is due, and for a new one.
fn waiters_claim(server: &Server) {
    let (client, rescuer) = (&mut server.connect().unwrap(), &mut server.connect().unwrap());
    let idle_ms = |reply: String| -> u64 {
        let rest = reply.strip_prefix(r#"[["s" [["1-0" ["f" "v"] "#).expect(&reply);
        rest.split(' ').next().unwrap().parse().unwrap()
    };
    check(client, &[("XGROUP CREATE s g $ MKSTREAM", "OK")]);
    // Nothing is pending when this wait begins, and another consumer gets the entry.
    rescuer.send_lines(&["XREADGROUP GROUP g bob BLOCK 0 CLAIM 150 STREAMS s >"]).unwrap();
    until("the wait", || info(client, "clients", "blocked_clients") == 1);
    for line in ["MULTI", "XADD s 1 f v", "XREADGROUP GROUP g ada STREAMS s >", "EXEC"] {
        send(client, line);
    }
    assert!(idle_ms(show(&rescuer.receive().unwrap())) >= 150);

    // The wait ends when the entry is due, not a whole hour after it began.
    let hourly = "XREADGROUP GROUP g eve BLOCK 0 CLAIM 3600000 STREAMS s >";
    send(client, "XCLAIM s g ada 0 1 IDLE 3599700");
    assert!(idle_ms(ask(client, hourly)) >= 3_600_000);
    let lines = [
        ("XPENDING s g", r#"[1 "1-0" "1-0" [["eve" "1"]]]"#),
        ("XDELEX s IDS 1 1", "[1]"),
        ("XREADGROUP GROUP g eve BLOCK 250 CLAIM 0 STREAMS s >", "nil array"),
    ];
    check(client, &lines);

    rescuer.send_lines(&[hourly]).unwrap();
    until("the wait", || info(client, "clients", "blocked_clients") == 1);
    send(client, "XADD s 2 f v");
    assert_eq!(show(&rescuer.receive().unwrap()), r#"[["s" [["2-0" ["f" "v"] 0 0]]]]"#);
    check(client, &[("XACKDEL s g ACKED IDS 2 2 3", "[1 -1]")]);
}

#[test]
fn a_waiting_consumer_claims_an_entry_when_it_is_due() {
    waiters_claim(&neokv(&[]));
}

#[test]
fn they_work_through_the_proxy_of_a_cluster() {
    let cluster = Scenario::start(1, &["--proxy", "--cluster-mode=no"]);
    let proxy = cluster.server(cluster.others(cluster.busiest().unwrap())[0]).unwrap();
    let lines = [
        ("SET k a IFNE b", "OK"),
        ("DIGEST k", "\"e6c632b61e964e1f\""),
        ("DELEX k IFDEQ e6c632b61e964e1f", "1"),
    ];
    check(&mut proxy.connect().unwrap(), &lines);
    waiters_claim(proxy);
}
