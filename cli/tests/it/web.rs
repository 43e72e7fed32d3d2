//! The web console's server over real HTTP: its guards, and each kind of source.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use neoctl::playground::{Playground, until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::real::{Real, TIMEOUT, column};
use crate::stores;

/// A `neoctl` that serves a console.
pub struct Web {
    child: Child,
    address: String,
    token: String,
}

pub fn neoctl(dir: &Path, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_neoctl"));
    command.arg("--dir").arg(dir).args(line.split(' '));
    command
}

/// Leaves out what the console escapes for a screen, and the command line to ASCII.
fn without_escaped(answer: &Value) -> Value {
    match answer {
        Value::Array(items) => items.iter().map(without_escaped).collect(),
        Value::Object(fields) => {
            let others = fields.iter().filter(|(name, _)| *name != "escaped");
            others.map(|(name, value)| (name.clone(), without_escaped(value))).collect()
        }
        other => other.clone(),
    }
}

impl Web {
    pub fn start(mut command: Command) -> Web {
        let mut child = command.env("NEOKV_OUTPUT", "json").stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        let printed: Value = serde_json::from_str(&line).unwrap();
        let url = printed["answer"]["console"].as_str().unwrap().strip_prefix("http://").unwrap();
        let (address, token) = url.split_once("/#token=").unwrap();
        assert!(address.starts_with("127.0.0.1:") && token.len() == 32, "{url}");
        Web { child, address: address.into(), token: token.into() }
    }

    /// The address to open in a browser.
    pub fn url(&self) -> String {
        format!("http://{}/#token={}", self.address, self.token)
    }

    /// Sends a request with exactly these headers. Returns the status, the head and the body.
    fn send(&self, request: &str, headers: &str, body: &str) -> (u16, String, String) {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let rest = format!("Connection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        stream.write_all(format!("{request} HTTP/1.1\r\n{headers}{rest}").as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse().unwrap(), head.into(), body.into())
    }

    /// The headers that the pages send.
    fn headers(&self) -> String {
        let Web { address, token, .. } = self;
        format!("Host: {address}\r\nOrigin: http://{address}\r\nAuthorization: Bearer {token}\r\n")
    }

    fn call(&self, request: &str, body: &Value) -> (u16, Value) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let (status, _, body) = self.send(request, &self.headers(), &body);
        (status, serde_json::from_str(&body).unwrap())
    }

    /// Repeats a request until it succeeds with an answer that `is_met` accepts.
    #[track_caller]
    fn until(&self, request: &str, body: &Value, is_met: impl Fn(&Value) -> bool) -> Value {
        let mut last = Value::Null;
        let met = until(request, || {
            let (status, answer) = self.call(request, body);
            last = answer;
            Ok((status == 200 && is_met(&last)).then_some(()))
        });
        assert!(met.is_ok(), "{request} {body}: {last}");
        last
    }

    #[track_caller]
    fn state(&self, is_met: impl Fn(&Value) -> bool) -> Value {
        self.until("GET /api/state", &Value::Null, is_met)
    }

    #[track_caller]
    fn answer(&self, path: &str, body: Value) -> Value {
        self.until(&format!("POST /api/{path}"), &body, |_| true)["answer"].take()
    }

    #[track_caller]
    fn refuses(&self, path: &str, body: Value, status: u16, words: &str) {
        let (found, answer) = self.call(&format!("POST /api/{path}"), &body);
        let says = answer["error"].to_string().contains(words);
        assert!(found == status && says, "{body}: {found} {answer}");
    }

    fn control(&self, action: &str, store: u64) -> Value {
        let body = json!({"action": action, "store": store});
        self.until("POST /api/playground", &body, |_| true)["stores"].take()
    }

    /// Stops it as Ctrl-C does. Returns whether it succeeded.
    pub fn stop(&mut self) -> bool {
        kill_process(Pid::from_child(&self.child), Signal::INT).unwrap();
        self.child.wait().unwrap().success()
    }
}

impl Drop for Web {
    fn drop(&mut self) {
        let _gone_already = (self.child.kill(), self.child.wait());
    }
}

fn trace(line: &str) -> Value {
    json!({"action": "trace", "line": line})
}

#[test]
fn only_its_own_pages_with_the_token_get_data() {
    let dir = tempfile::tempdir().unwrap();
    drop(stores::small(dir.path()));
    let [mut web, other] = [(); 2].map(|()| Web::start(neoctl(dir.path(), "web")));
    let (own, address, token) = (web.headers(), &web.address, &web.token);
    let (host, origin) = (format!("Host: {address}"), format!("http://{address}"));
    let tunnel = own.replace(address, "localhost:9");
    for (headers, status) in [
        (own.clone(), 200),
        (tunnel, 200),
        (format!("{host}\r\n"), 401),
        (own.replace(token, &other.token), 401),
        (own.replace(token, &token[1..]), 401),
        (own.replace(address, "console.invalid"), 403),
        (own.replace(address, "127.0.0.1.console.invalid:80"), 403),
        (own.replace(&format!("{host}\r\n"), ""), 403),
        (own.replace(&origin, "null"), 403),
        (own.replace(&origin, &format!("http://{}", other.address)), 403),
    ] {
        let (found, head, body) = web.send("GET /api/state", &headers, "");
        assert_eq!((found, body.contains("regions")), (status, status == 200), "{headers}{body}");
        assert!(head.contains("content-security-policy: default-src 'none';"), "{head}");
        assert!(!head.contains("access-control") && !(head + &body).contains(token));
    }
    let anonymous = |request: &str| web.send(request, &format!("{host}\r\n"), "");
    for path in ["query", "action", "playground"] {
        assert_eq!(anonymous(&format!("POST /api/{path}")).0, 401);
    }
    assert_eq!(anonymous(&format!("GET /api/state?token={token}")).0, 401);
    assert!(anonymous("GET /").1.contains("text/html"));
    assert_eq!(anonymous("GET /../Cargo.toml").0, 404);
    assert_eq!(web.send("GET /", "Host: console.invalid\r\n", "").0, 403);
    assert_eq!(web.send("POST /api/query", &own, &" ".repeat((1 << 20) + 1)).0, 413);
    assert_eq!(web.send("POST /api/query", &own, "{").0, 400);
    web.refuses("query", json!({"query": "compact"}), 400, "unknown variant");
    web.refuses("query", json!({"query": "keys", "dir": "."}), 400, "unknown field");
    web.refuses("query", json!({"query": "dump-key", "key": "00 --help"}), 400, "invalid bytes");
    web.refuses("query", json!({"query": "explain", "bytes": "", "family": "-w"}), 400, "family");
    web.refuses("playground", json!({"action": "heal"}), 404, "not a playground");

    let taken = format!("web --port {}", address.rsplit(':').next().unwrap());
    for (mut command, words) in [
        (neoctl(dir.path(), &taken), "choose another --port"),
        (neoctl(&dir.path().join("missing"), "web"), "missing"),
    ] {
        let output = command.output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && stderr.contains(words), "{stderr}");
    }
    assert!(web.stop());
}

#[test]
fn a_dead_directory_gives_the_answers_of_neoctl() {
    let dir = tempfile::tempdir().unwrap();
    drop(stores::small(dir.path()));
    let web = Web::start(neoctl(dir.path(), "web -w"));
    let state = web.state(|_| true);
    assert_eq!((&state["kind"], &state["load"]), (&json!("directory"), &Value::Null));
    assert_eq!(state["regions"][0]["slots"], json!({"start": 0, "end": 16384}));
    assert_eq!(column(&state["regions"][0]["peers"], "/status/role"), ["on disk"]);
    for (query, line) in [
        (json!({"query": "entry", "region": 1, "store": 1, "index": 3}), "raft entry 3"),
        (
            json!({"query": "dump-key", "key": hex::encode("user:{42}")}),
            "dump-key user:{42} --annotate all",
        ),
        (
            json!({"query": "explain", "bytes": "810000000000000000", "family": "metadata",
                   "value": true}),
            "explain hex:810000000000000000 --family metadata --value",
        ),
    ] {
        let printed = neoctl(dir.path(), &format!("-o json {line}")).output().unwrap().stdout;
        let printed: Value = serde_json::from_slice(&printed).unwrap();
        let shown = web.answer("query", query);
        assert_eq!(without_escaped(&shown), without_escaped(&printed["answer"]), "{line}");
    }
    assert_eq!(state["health"]["level"], "offline");
    let listed = neoctl(dir.path(), "-o json keys list --prefix user:").output().unwrap().stdout;
    let listed: Value = serde_json::from_slice(&listed).unwrap();
    let found = web.answer("query", json!({"query": "keys", "pattern": hex::encode("user:*")}));
    assert_eq!(column(&found["keys"], "/hex"), column(&listed["answer"]["keys"], "/key/hex"));
    web.refuses("query", json!({"query": "keys", "from": "00"}), 400, "bad cursor");
    web.refuses("query", json!({"query": "keys", "type": "tree"}), 400, "bad type");
    let logs = web.answer("query", json!({"query": "logs", "region": 1, "to": 3}));
    assert_eq!(column(&logs["replicas"][0]["entries"], "/index").last().unwrap(), "3");
    web.refuses("query", json!({"query": "logs", "region": 9}), 404, "Region");
    web.refuses("query", json!({"query": "messages", "region": 1}), 404, "running server");
    web.refuses("action", trace("SET a 1"), 503, "no server is running");
    web.refuses("action", json!({"action": "split", "region": 1}), 400, "--meta");
}

#[test]
fn a_server_is_changed_only_with_write() {
    let real = Real::alone(&[]);
    let [reader, writer] =
        ["web --timeout 300s", "web -w --timeout 300s"].map(|line| Web::start(real.command(line)));
    let state = reader.state(|_| true);
    assert_eq!((&state["kind"], &state["writable"]), (&json!("server"), &json!(false)));
    let script = "EVAL \"return redis.call('SET', KEYS[1], 1)\" 1 scripted";
    for line in ["SET a 1", "SET a 1 --write", "GETDEL a", script] {
        reader.refuses("action", trace(line), 403, "read-only");
    }
    reader.refuses("action", json!({"action": "trace", "line": "SET a 1", "write": true}), 400, "");
    reader.refuses("action", trace("FLUSHALL"), 400, "takes a key");
    reader.refuses("action", trace("GET \"a"), 400, "unbalanced quotes");
    let dry =
        reader.answer("action", json!({"action": "trace", "line": "SET a 1", "dry_run": true}));
    assert_eq!((&dry["slot"], &dry["reply"]), (&json!(15495), &Value::Null));
    assert_eq!(real.redis("DBSIZE"), "0");

    let key = "<img src=x onerror=alert(1)>";
    let written = writer.answer("action", trace(&format!("SET \"{key}\" -")));
    assert_eq!(written["write"]["rows"][0]["key"]["decoded"]["user_key"]["escaped"], key);
    assert_eq!(reader.answer("action", trace(&format!("GET '{key}'")))["reply"]["text"], "\"-\"");
    assert_eq!(writer.answer("action", trace(script))["reply"]["text"], "OK");
    real.says(&format!("trace {script}"), 4, "requires --write");
    real.says(&format!("trace -w {script}"), 0, "not logged as it was sent");
}

#[test]
fn a_poll_of_a_log_is_bounded_whatever_the_regions_and_entries() {
    let real = Real::alone(&["--initial-regions=16"]);
    let calls = tempfile::NamedTempFile::new().unwrap();
    let mut command = real.command("-v web --timeout 300s");
    command.stderr(calls.reopen().unwrap());
    let web = Web::start(command);
    // The key is in slot 0.
    let first = web.state(|_| true)["regions"][0]["id"].clone();
    let entries = |to: u64| {
        let logs = web.answer("query", json!({"query": "logs", "region": first, "to": to}));
        logs["replicas"][0]["entries"].clone()
    };
    real.redis("-r 40 INCR {06S}n");
    let (polled, printed) =
        (entries(35), real.json(&format!("raft log --region {first} --limit 0")));
    assert_eq!(column(&polled, "/index"), Vec::from_iter((6..=35).map(|it| it.to_string())));
    for field in ["/term", "/state"] {
        assert_eq!(column(&polled, field), column(&printed["entries"], field)[..30], "{field}");
    }
    assert_eq!(polled[29]["summary"], "INCR {06S}n");
    let calls = std::fs::read_to_string(calls.path()).unwrap();
    assert_eq!(calls.matches(" raft_log from ").count(), 1, "{calls}");

    let (mut client, large) = (real.connect(), "x".repeat(200_000));
    (0..5).for_each(|_| drop(client.call(&["SET", "{06S}large", &large]).unwrap()));
    assert_eq!(column(&entries(1000), "/index").len(), 2);
}

/// Waits until the first Region has a leader other than `not`, and returns its store.
fn leader(web: &Web, not: u64) -> u64 {
    let leader = |state: &Value| state["regions"][0]["leader"].as_u64().filter(|it| *it != not);
    leader(&web.state(|state| leader(state).is_some())).unwrap()
}

/// Waits until all three replicas of the first Region are in one term, and returns their leader.
fn recovered(web: &Web) -> u64 {
    let state = web.state(|state| {
        let region = &state["regions"][0];
        let term = region["term"].to_string();
        region["leader"].is_u64() && column(&region["peers"], "/status/term") == [&*term; 3]
    });
    state["regions"][0]["leader"].as_u64().unwrap()
}

/// Many tabs get no more polls than one. A slow machine only makes them fewer.
fn tabs_share_polls(web: &Web) {
    let began = Instant::now();
    let polls: BTreeSet<u64> = std::thread::scope(|scope| {
        let poll = || web.state(|_| true)["at_ms"].as_u64().unwrap();
        let tabs: Vec<_> = (0..30).map(|_| scope.spawn(poll)).collect();
        tabs.into_iter().map(|tab| tab.join().unwrap()).collect()
    });
    assert!(polls.len() as u128 <= 2 + began.elapsed().as_millis() / 900, "{polls:?}");
}

#[test]
fn a_playground_is_split_loaded_killed_paused_and_partitioned() {
    let reserved = Playground::temporary().unwrap();
    let (data, address) = (reserved.target().dir, reserved.address(1));
    let port: u16 = address.rsplit(':').next().unwrap().parse().unwrap();
    let dir = data.ancestors().nth(2).unwrap();
    let mut web = Web::start(neoctl(dir, &format!("playground --port {port}")));
    tabs_share_polls(&web);

    let split = json!({"action": "split", "region": 4, "at": 8192});
    let mut reader = Command::new(env!("CARGO_BIN_EXE_neoctl"));
    reader.args(["--meta", &format!("127.0.0.1:{}", port + 200), "web", "--timeout=300s"]);
    let reader = Web::start(reader);
    reader.refuses("action", split.clone(), 403, "read-only");
    reader.refuses("playground", json!({"action": "kill", "store": 1}), 404, "not a playground");
    drop(reader);

    web.answer("playground", json!({"action": "load", "on": true}));
    let is_busy = |rates: &Value| rates.as_array().is_some_and(|it| it.iter().any(|n| *n != 0));
    web.state(|state| is_busy(&state["load"]["writes"]) && state["regions"][0]["writes"] != 0);
    web.until("POST /api/query", &json!({"query": "logs", "region": 4}), |logs| {
        let replicas = logs["answer"]["replicas"].as_array().unwrap();
        replicas.iter().filter(|it| it.to_string().contains("SET load:")).count() == 3
    });
    web.until("POST /api/query", &json!({"query": "messages", "region": 4}), |messages| {
        column(&messages["answer"]["messages"], "/kind").contains(&"append".into())
    });

    let killed = recovered(&web);
    assert!(column(&web.control("kill", killed), "/process").contains(&"stopped".into()));
    leader(&web, killed);
    let state = web.state(|state| column(&state["stores"], "/reachable").contains(&"false".into()));
    assert!(state["regions"][0]["why"].as_str().unwrap().contains("term"), "{state}");
    web.control("start", killed);

    web.refuses("playground", json!({"action": "kill", "store": 4}), 404, "no store 4");
    web.refuses("playground", json!({"action": "partition", "store": 1}), 400, "not enabled");
    web.answer("playground", json!({"action": "relay"}));
    let isolated = recovered(&web);
    web.control("partition", isolated);
    leader(&web, isolated);
    // The console still reaches it, and sees that it falls behind.
    web.state(|state| {
        let peers = state["regions"][0]["peers"].as_array().unwrap();
        let applied = |peer: &Value| peer["status"]["applied"].as_u64();
        let own = peers.iter().find(|peer| peer["store"] == isolated).and_then(applied);
        own.is_some_and(|own| peers.iter().filter(|it| applied(it) > Some(own + 50)).count() == 2)
    });
    web.answer("playground", json!({"action": "heal"}));
    web.answer("playground", json!({"action": "load", "on": false}));

    let paused = recovered(&web);
    web.control("pause", paused);
    leader(&web, paused);
    web.control("resume", paused);
    recovered(&web);

    // The meta servers may refuse it for now, or give it up on a busy machine.
    web.state(|state| {
        web.call("POST /api/action", &split);
        column(&state["regions"], "/slots/start") == ["0", "8192"]
    });
    // A paused store must not hold up the shutdown.
    assert!(column(&web.control("pause", 1), "/process").contains(&"paused".into()));
    assert!(web.stop());
}

#[test]
fn a_store_is_opened_with_the_same_calls_whatever_its_regions() {
    let [few, many] = ["--initial-regions=2", "--initial-regions=100"].map(|regions| {
        let real = Real::alone(&[regions]);
        real.redis("SET a 1");
        let output = real.command("-v get a").output().unwrap();
        assert!(output.status.success());
        String::from_utf8(output.stderr).unwrap()
    });
    assert!(few.contains("get metadata"), "{few}");
    assert_eq!(few.lines().count(), many.lines().count(), "{many}");
}

#[test]
fn a_new_console_has_the_earlier_events_and_names_a_split_as_a_cause() {
    let real = Real::cluster(1);
    real.until("region split 4 --at 100 -w", "Started an operator");
    real.until("raft timeline", "split from Region 4");
    let events = Web::start(real.command("web")).answer("query", json!({"query": "events"}));
    for words in ["leads Region 4 in term", "Region 4 splits at slot 100", "split from Region 4 →"]
    {
        assert!(events.to_string().contains(words), "{events}");
    }
}

#[test]
fn a_request_without_a_quorum_names_its_region() {
    let mut real = Real::cluster(1);
    real.transfer(2);
    let web = Web::start(real.command("web"));
    real.kill(3);
    real.kill(2);
    for (path, body) in [("action", trace("GET a")), ("query", json!({"query": "keys"}))] {
        let (_, answer) = web.call(&format!("POST /api/{path}"), &body);
        assert_eq!(answer["error"]["message"], "Region 4 has no reachable leader", "{answer}");
        assert!(!answer.to_string().contains("--"), "{answer}");
    }
}

#[test]
fn the_slow_log_quotes_arguments() {
    let real = Real::alone(&[]);
    real.redis("CONFIG SET slowlog-log-slower-than 0");
    real.connect().call(&["SET", "k", "some value"]).unwrap();
    let log = Web::start(real.command("web")).answer("query", json!({"query": "slow-log"}));
    assert!(column(&log["rows"], "/command").contains(&r#"SET k "some value""#.into()), "{log}");
}
