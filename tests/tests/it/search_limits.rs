//! Searches that ask a server under a memory cap for more than it has, alone and together.

mod random;

use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::time::Duration;

use neokv_resp::client::Value;
use neokv_tests::client::Connection;
use neokv_tests::process::{Server, free_port, neokv_binary};

use crate::scenario::Scenario;
use crate::support::{array, ask, check, http, send, show, until};

const MIB: usize = 1 << 20;

/// For a search that must succeed, however slow the machine is.
const PATIENT: &str = "TIMEOUT 600000";

/// What an error that names its cause starts with.
const REFUSALS: [&str; 5] = ["ERR ", "Syntax error", "OOM ", "TRYAGAIN ", "BUSY "];

/// A server with 2 GiB of address space, and the default limits.
struct Capped {
    server: Server,
    metrics_port: u16,
}

impl Capped {
    fn start() -> Capped {
        let program = OsString::from(neokv_binary().unwrap());
        let command = vec!["prlimit".into(), "--as=2147483648".into(), program];
        let metrics_port = free_port().unwrap();
        // The number of threads, and so of stacks, must not depend on the machine.
        let threads = "--threads=2 --apply-threads=2 --background-jobs=2";
        let line = format!("--port=0 {threads} --metrics-bind=127.0.0.1:{metrics_port}");
        let server = Server::member(command, &[], &Vec::from_iter(line.split(' ')), None).unwrap();
        Capped { server, metrics_port }
    }

    /// With an index `i` of hashes whose `n` counts up, and whose `g` is its last digit.
    fn with_hashes(count: usize) -> Capped {
        let capped = Capped::start();
        let client = &mut capped.connect();
        check(client, &[("FT.CREATE i PREFIX 1 d: SCHEMA g TAG n NUMERIC", "OK")]);
        for batch in Vec::from_iter(0..count).chunks(500) {
            let line = |n: &usize| format!("HSET d:{n} g {} n {n}", n % 10);
            let lines = Vec::from_iter(batch.iter().map(line));
            client.send_lines(&Vec::from_iter(lines.iter().map(String::as_str))).unwrap();
            let replies = Vec::from_iter(lines.iter().map(|_| client.receive().unwrap()));
            for (line, _) in lines.iter().zip(replies).filter(|it| it.1 != Value::Integer(2)) {
                until("a write", || !is_refused(&send(client, line)));
            }
        }
        check(client, &[(&format!("FT.SEARCH i * LIMIT 0 0 {PATIENT}"), &format!("[{count}]"))]);
        capped
    }

    fn connect(&self) -> Connection {
        let address = (Ipv4Addr::LOCALHOST, self.server.port()).into();
        Connection::open_at(address, Duration::from_secs(660)).unwrap()
    }

    /// Runs this many clients at once. Each gets its number.
    fn clients(&self, count: u64, run: impl Fn(u64, &mut Connection) + Sync) {
        std::thread::scope(|scope| {
            for (number, mut client) in Vec::from_iter((0..count).map(|it| (it, self.connect()))) {
                let run = &run;
                scope.spawn(move || run(number, &mut client));
            }
        });
    }

    /// What searches and cursors hold.
    fn search_bytes(&self) -> usize {
        let page = http(self.metrics_port, "/metrics");
        let value = page.lines().find_map(|it| it.strip_prefix("neokv_search_memory_bytes "));
        value.unwrap().parse().unwrap()
    }

    /// It answers a search, also after a kill.
    fn assert_survives(&mut self, index: &str) {
        let line = format!("FT.SEARCH {index} * LIMIT 0 0 {PATIENT}");
        let count = array(&mut self.connect(), &line);
        self.server.restart().unwrap();
        assert_eq!(array(&mut self.connect(), &line), count);
    }
}

/// Whether a reply is an error. If so, it must be a clear refusal.
fn is_refused(reply: &Value) -> bool {
    let Value::Error(text) = reply else { return false };
    let is_fault = text.contains("internal error") || text.contains("corrupt");
    assert!(REFUSALS.iter().any(|start| text.starts_with(start)) && !is_fault, "{text}");
    true
}

#[test]
fn fifty_clients_group_100_000_hashes_at_once() {
    let capped = Capped::with_hashes(100_000);
    let group = |g: u64| format!(r#"["g" "{g}" "s" "{}"]"#, 499_950_000 + 10_000 * g);
    let expected = format!("[10 {}]", Vec::from_iter((0..10).map(group)).join(" "));
    let line = format!("FT.AGGREGATE i * GROUPBY 1 @g REDUCE SUM 1 @n AS s {PATIENT}");
    capped.clients(50, |_, client| assert_eq!(ask(client, &line), expected));
    until("the return of all memory", || capped.search_bytes() == 0);
}

#[test]
fn cursors_keep_only_their_rows_and_leave_memory_for_searches() {
    let capped = Capped::with_hashes(50_000);
    let client = &mut capped.connect();
    let line = format!("FT.AGGREGATE i * SORTBY 2 @n DESC MAX 20 WITHCURSOR COUNT 10 {PATIENT}");
    let opened = Vec::from_iter((0..30).map(|_| array(client, &line)));
    assert!(capped.search_bytes() <= 30 * 8192, "{}", capped.search_bytes());
    for reply in opened {
        let rest = ask(client, &format!("FT.CURSOR READ i {}", show(&reply[1])));
        assert!(rest.starts_with(r#"[[50000 ["n" "49989"]"#) && rest.ends_with("] 0]"), "{rest}");
    }

    let line = format!("FT.AGGREGATE i * LOAD 1 @n WITHCURSOR COUNT 1 {PATIENT}");
    let refusal = (0..100).map(|_| send(client, &line)).find(is_refused).unwrap();
    assert!(show(&refusal).starts_with("-OOM cursors have used up"), "{refusal:?}");
    assert!((32 * MIB..=64 * MIB).contains(&capped.search_bytes()), "{}", capped.search_bytes());
    assert_eq!(array(client, &format!("FT.SEARCH i * LIMIT 0 10000 {PATIENT}")).len(), 20_001);
}

#[test]
fn large_searches_take_turns_and_one_that_can_never_fit_is_refused() {
    let capped = Capped::with_hashes(50_000);
    // Each keeps about 45 MB, of the 96 MiB that large searches share.
    let line = format!("FT.SEARCH i * LIMIT 0 50000 {PATIENT}");
    capped.clients(8, |_, client| assert_eq!(array(client, &line).len(), 100_001));

    let columns = String::from_iter((0..100).map(|it| format!(" @n AS n{it}")));
    let reply =
        ask(&mut capped.connect(), &format!("FT.AGGREGATE i * LOAD 300{columns} {PATIENT}"));
    assert!(reply.starts_with("-ERR the search needs more than"), "{reply:.200}");
    until("the return of all memory", || capped.search_bytes() == 0);
}

#[test]
fn stores_that_share_the_regions_give_one_result_at_both_format_levels() {
    for level in ["--format-level=9", "--format-level=10"] {
        let cluster = Scenario::with_meta(&["--initial-regions=6", "--replicas=1", level], &[]);
        until("the index", || {
            let reply = cluster.reply(0, "FT.CREATE i SCHEMA g TAG SORTABLE n NUMERIC");
            ["OK", "-Index already exists"].contains(&reply.as_str())
        });
        for (n, g) in (0..60).zip(["Oslo", "oslo", "Rome"].iter().cycle()) {
            cluster.call(&format!("HSET d:{n} g {g} n {n}"));
        }
        for (steps, expected) in [
            (
                "GROUPBY 1 @g REDUCE AVG 1 @n AS a REDUCE FIRST_VALUE 4 @n BY @n DESC AS f",
                r#"[2 ["g" "oslo" "a" "29" "f" "58"] ["g" "rome" "a" "30.5" "f" "59"]]"#,
            ),
            ("LIMIT 1 2 SORTBY 2 @n DESC", r#"[60 ["n" "58"] ["n" "57"]]"#),
        ] {
            for store in cluster.running() {
                until("a result", || {
                    let reply = cluster.reply(store, &format!("FT.AGGREGATE i * {steps}"));
                    let is_early = reply.contains("TRYAGAIN") || reply.contains("Unknown index");
                    assert!(reply == expected || is_early, "{level}: {reply}");
                    !is_early
                });
            }
        }
    }
}

#[test]
fn a_query_cannot_multiply_a_large_parameter() {
    let mut capped = Capped::start();
    let client = &mut capped.connect();
    check(client, &[("FT.CREATE i SCHEMA t TEXT", "OK"), ("HSET a t word", "1")]);
    let query = "w'$p' ".repeat(4000);
    let parameter = "x".repeat(MIB);
    let search = ["FT.SEARCH", "i", &query, "PARAMS", "2", "p", &parameter, "DIALECT", "2"];
    assert!(is_refused(&client.call(&search).unwrap()));
    capped.assert_survives("i");
}

#[test]
fn an_array_of_16_mb_of_nested_objects_is_stored_and_not_indexed() {
    let mut capped = Capped::start();
    let client = &mut capped.connect();
    check(client, &[("FT.CREATE i ON JSON SCHEMA $.a AS a TAG", "OK")]);
    let item = format!("{}0{}", r#"{"":"#.repeat(100), "}".repeat(100));
    let document = format!(r#"{{"a":[{}]}}"#, vec![item.as_str(); 16_000_000 / 502].join(","));
    until("the write", || !is_refused(&client.call(&["JSON.SET", "k", "$", &document]).unwrap()));
    check(client, &[(&format!("FT.SEARCH i * {PATIENT}"), "[0]")]);
    capped.assert_survives("i");
}

#[test]
fn random_requests_at_and_past_every_limit_get_a_reply_or_a_refusal() {
    let seed = std::env::var("NEOKV_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut capped = Capped::start();
    let writer = &mut capped.connect();
    check(writer, &random::INDEXES.map(|line| (line, "OK")));
    let mut requests = random::Requests::new(seed);
    let mut write = |command: &[Vec<u8>]| is_refused(&call(writer, command));
    (0..200).for_each(|number| _ = write(&requests.ordinary_document(number)));
    for round in 0..random::DOCUMENT_KINDS {
        write(&requests.definition());
        write(&requests.extreme_document(round));
        // Otherwise most searches would only wait for the indexer.
        for index in ["h", "j"] {
            array(&mut capped.connect(), &format!("FT.SEARCH {index} * LIMIT 0 0 {PATIENT}"));
        }
        capped.clients(6, |number, client| {
            let mut requests = random::Requests::new(seed << 16 | round << 8 | number);
            (0..10).for_each(|_| _ = is_refused(&call(client, &requests.search())));
        });
    }
    until("the return of all memory", || capped.search_bytes() == 0);
    capped.assert_survives("h");
}

fn call(client: &mut Connection, command: &[Vec<u8>]) -> Value {
    client.call(command).unwrap_or_else(|error| {
        let start = |word: &Vec<u8>| word[..word.len().min(60)].escape_ascii().to_string();
        panic!("{:?}: {error}", Vec::from_iter(command.iter().take(30).map(start)))
    })
}
