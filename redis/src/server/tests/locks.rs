//! Transactions whose keys are in several Regions: `key:0`, `key:1` and `key:3` are in three.

use bytes::Bytes;
use neokv_commands::command::spanning::{Journaled, Step};
use neokv_commands::keyspace::journal;
use neokv_encoding::family::Family;
use neokv_encoding::hlc;
use neokv_encoding::journal::Head;
use neokv_encoding::key::UserKey;
use neokv_encoding::slot::slot_of;
use neokv_encoding::spanning::{Change, TransactionId, Writes};
use neokv_engine::reserve::Shortage;

use super::setups::{DEADLINE, divided, standalone, until};
use crate::peers::rpc::{Body, Response, TakeStep, Target};
use crate::server::connection::closing::SHORTEST_TIMEOUT;
use crate::server::spanning::participant::answer;
use crate::testing::client::Client;
use crate::testing::cluster::Cluster;

pub(super) async fn cluster(options: &[&str]) -> Cluster {
    divided(true, options).await
}

/// Stops a cluster once it has no lock or record.
pub(super) async fn stop(cluster: Cluster) {
    for node in 1..=3 {
        let is_free = |info: &str| info.contains("cross_region_locks:0");
        until(&mut cluster.client(node).await, "INFO neokv", is_free).await;
    }
    cluster.stop().await;
}

fn row(key: &'static str) -> Bytes {
    UserKey::new(0, key.into()).metadata().into()
}

/// The head of the journal of the Region that a node leads.
fn journal_of(cluster: &Cluster, node: u64) -> Head {
    let region = cluster.region(node, node);
    let point = region.read_applied(region.descriptor().epoch).unwrap();
    let head = region.read_snapshot(&point, |read, _| journal::head(read, point.descriptor.slots));
    head.unwrap().unwrap()
}

/// A transaction on `key:0` and `key:1` whose steps the test takes. It counts as running on node 3.
pub(super) struct Stalled<'a>(&'a Cluster, pub(super) TransactionId);

impl Stalled<'_> {
    pub(super) async fn lock(cluster: &Cluster, age_us: u64) -> Stalled<'_> {
        Stalled::lock_in(cluster, 0, age_us).await
    }

    pub(super) async fn lock_in(cluster: &Cluster, namespace: u32, age_us: u64) -> Stalled<'_> {
        let row = |key: &'static str| UserKey::new(namespace, key.into()).metadata().into();
        let id = TransactionId { age_us, coordinator: 3, number: age_us, home: slot_of(b"key:0") };
        cluster.context(3).evaluator.contention.running.lock().insert(id);
        let it = Stalled(cluster, id);
        assert!(it.take(1, Step::Begin(vec![row("key:0")])).await);
        assert!(it.take(2, Step::Lock(vec![row("key:1")])).await);
        it
    }

    pub(super) async fn take(&self, node: u64, step: Step) -> bool {
        let version = self.0.region(node, node).descriptor().epoch.version;
        let head = Target { region: node, version, ..Target::default() }.head();
        let call = TakeStep { words: step.words(self.1), ..TakeStep::default() };
        match answer(self.0.context(node), head, Body::TakeStep(call)).await {
            Ok(Response::StepResult(result)) => result.clock.is_some(),
            _ => panic!("{step:?} has no result"),
        }
    }

    /// Decides to delete both keys.
    pub(super) async fn commit(&self) -> bool {
        let delete = |key| {
            let rows = vec![(Family::Metadata, row(key), None)];
            Change { key: row(key), breaks_watches: true, rows }
        };
        let writes = Writes { clock: 0, changes: vec![delete("key:0"), delete("key:1")] };
        let generation = journal_of(self.0, 1).generation;
        let journaled = Journaled { generation, ..Journaled::default() };
        self.take(1, Step::Commit(writes, journaled)).await
    }

    pub(super) fn lose_coordinator(&self) {
        self.0.context(3).evaluator.contention.running.lock().remove(&self.1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_transactions_and_scripts_write_any_keys() {
    let cluster = cluster(&[]).await;
    let mut client = cluster.client(1).await;
    let undeclared = "EVAL \"return redis.call('incr', redis.call('getdel', KEYS[1]))\" 1 key:1";
    let lines = [
        ("MSET key:0 a key:1 key:3 key:3 5", "OK"),
        ("MSETNX new 1 key:3 1", "0"),
        (undeclared, "6"),
        ("MGET key:0 key:1 key:3 new", "[a nil 6 nil]"),
        ("RPUSH key:1 x y", "2"),
        ("EXPIRE key:1 9000", "1"),
        ("RENAME key:1 key:3", "OK"),
        ("LMOVE key:3 key:0 LEFT LEFT", "WRONGTYPE …"),
        ("LMOVE key:3 key:1 LEFT LEFT", "x"),
        ("PERSIST key:3", "1"),
        ("DBSIZE", "3"),
        ("TXNFORGET x", "ERR unknown command…"),
    ];
    client.check(&lines).await;
    client.pipeline(&["MULTI", "MOVE key:1 1", "DEL key:0 none", "INCR key:3"]).await;
    client.check(&[("EXEC", "[1 1 WRONGTYPE …"), ("KEYS *", "[key:3]")]).await;
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_guards_keys_of_other_regions() {
    let cluster = cluster(&[]).await;
    let (mut client, mut other) = (cluster.client(1).await, cluster.client(2).await);
    for (between, reply) in
        [("MSETNX a 1 b 1", "[1]"), ("SET key:3 1", "nil"), ("MSET key:1 1 b 1", "nil")]
    {
        client.pipeline(&["WATCH key:1 key:3", "MULTI", "INCR key:0"]).await;
        other.call(between).await;
        client.check(&[("EXEC", reply)]).await;
    }
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_client_is_served_from_any_region() {
    let cluster = cluster(&[]).await;
    let (mut client, mut other) = (cluster.client(1).await, cluster.client(1).await);
    client.check(&[("BLPOP key:0 key:1 0.01", "nil")]).await;
    for (take, put, reply) in [
        ("BLPOP key:0 key:1 key:3 0", "RPUSH key:3 a", "[key:3 a]"),
        ("BLMOVE key:0 key:1 LEFT LEFT 0", "RPUSH key:0 b", "b"),
        ("BLPOP key:3 0", "RENAME key:1 key:3", "[key:3 b]"),
        ("XREAD BLOCK 0 STREAMS key:0 key:1 $ $", "XADD key:1 7 f v", "[[key:1 [[7-0 [f v]]]]]"),
    ] {
        client.send(take).await;
        until(&mut other, "INFO clients", |info| info.contains("blocked_clients:1")).await;
        other.call(put).await;
        assert_eq!(client.receive().await, reply);
    }
    stop(cluster).await;
}

/// The orders are those of `redis-server` 7.0.15.
#[tokio::test(flavor = "multi_thread")]
async fn the_events_of_a_transaction_precede_those_of_the_waiters_that_it_serves() {
    let cluster = cluster(&["--notify-keyspace-events=KA"]).await;
    let script = "EVAL \"redis.call('rpush', KEYS[2], 1) \
        redis.call('publish', '__keyspace@0__:' .. KEYS[2], 'sent')\" 2 FROM TO";
    let cases = [
        ("RPUSH FROM x", "BLPOP", "LMOVE FROM TO LEFT RIGHT", "rpush lpop del"),
        ("RPUSH FROM x", "BLPOP", "BRPOPLPUSH FROM TO 0", "lpush lpop del"),
        ("RPUSH FROM x", "BLPOP", "RENAME FROM TO", "rename_to lpop del"),
        ("RPUSH FROM x", "BLPOP", "COPY FROM TO", "copy_to lpop del"),
        ("RPUSH FROM 1", "BLPOP", "SORT FROM STORE TO", "sortstore lpop del"),
        ("ZADD FROM 1 x", "BZPOPMIN", "ZUNIONSTORE TO 1 FROM", "zunionstore zpopmin del"),
        ("PING", "BLPOP", script, "rpush sent lpop del"),
    ];
    // The destination is at the home or not, and each store subscribes in turn.
    for (node, [from, to]) in
        (1..=3).flat_map(|it| [(it, ["key:1", "key:0"]), (it, ["key:0", "key:1"])])
    {
        // A waiter on the leader of its key is served by the entry that frees the key.
        let leader = if to == "key:0" { 1 } else { 2 };
        let (mut client, mut waiter) = (cluster.client(3).await, cluster.client(leader).await);
        let mut beside = cluster.client(leader).await;
        let (mut subscriber, channel) =
            (cluster.client(node).await, format!("__keyspace@0__:{to}"));
        subscriber.call(&format!("SUBSCRIBE {channel}")).await;
        for (fill, pop, write, expected) in cases {
            let named = |line: &str| line.replace("FROM", from).replace(" TO", &format!(" {to}"));
            client.call(&named(fill)).await;
            waiter.send(&format!("{pop} {to} 0")).await;
            until(&mut beside, "INFO clients", |info| info.contains("blocked_clients:1")).await;
            client.ask(&named(write)).await;
            waiter.receive().await;
            client.call(&format!("DEL {from}")).await;
            let mut events = Vec::new();
            for _ in expected.split(' ') {
                let message = subscriber.receive().await;
                events.extend(message.trim_end_matches(']').rsplit(' ').next().map(String::from));
            }
            assert_eq!(events.join(" "), expected, "{} on node {node}", named(write));
        }
    }
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn competing_pipelines_keep_their_order_and_lose_nothing() {
    let cluster = cluster(&["--write-timeout=60s"]).await;
    let work = async |node: u64, [own, other]: [&str; 2]| {
        let push = |key: &str, it: u32| format!("redis.call('rpush','{key}','{node}.{it}')");
        let line = |it| match it % 2 {
            0 => format!("EVAL {}{} 1 {own}", push(other, 99), push(own, it)),
            _ => format!("RPUSH {own} {node}.{it}"),
        };
        let mut client = cluster.client(node).await;
        client.pipeline(&Vec::from_iter((0..30).map(line))).await;
        let list = client.ask(&format!("LRANGE {own} 0 -1")).await;
        let numbers =
            list.split(['[', ' ', ']']).filter_map(|it| it.strip_prefix(&format!("{node}.")));
        assert!(numbers.map(|it| it.parse::<u32>().unwrap()).eq(0..30), "{list}");
    };
    tokio::join!(
        work(1, ["key:1", "key:3"]),
        work(2, ["key:3", "key:0"]),
        work(3, ["key:0", "key:1"])
    );
    cluster.client(1).await.check(&[("LLEN key:0", "45"), ("LLEN key:3", "45")]).await;
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_that_abort_each_other_all_commit() {
    let cluster = cluster(&["--write-timeout=60s"]).await;
    // Each takes the other's first key second.
    let work = async |node: u64, [first, second]: [&str; 2]| {
        let script = format!("redis.call('incr', KEYS[1]) redis.call('incr', '{second}')");
        let line = format!("EVAL \"{script}\" 2 {first} a{node}");
        cluster.client(node).await.check(&[(&line[..], "nil"); 20]).await;
    };
    tokio::join!(work(1, ["key:1", "key:3"]), work(2, ["key:3", "key:1"]));
    cluster.client(3).await.check(&[("MGET key:1 key:3", "[40 40]")]).await;
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_without_its_coordinator_ends_as_its_record_says() {
    let cluster = cluster(&["--write-timeout=60s"]).await;
    let mut client = cluster.client(1).await;
    client.pipeline(&["SET key:0 a", "SET key:1 b"]).await;
    let pending = Stalled::lock(&cluster, 1).await;
    pending.lose_coordinator();
    client.check(&[("GET key:1", "b"), ("GET key:0", "a")]).await;
    assert!(!pending.commit().await);

    let committed = Stalled::lock(&cluster, 2).await;
    assert!(committed.commit().await);
    committed.lose_coordinator();
    client.check(&[("DBSIZE", "0"), ("GET key:1", "nil")]).await;
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_transaction_aborts_a_younger_one() {
    let cluster = cluster(&[]).await;
    let younger = Stalled::lock(&cluster, u64::MAX).await;
    cluster.client(1).await.check(&[("MSET key:1 1 key:3 1", "OK")]).await;
    assert!(!younger.commit().await);
    younger.lose_coordinator();
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_waits_too_long_is_refused_and_changes_nothing() {
    let cluster = cluster(&[]).await;
    let older = Stalled::lock(&cluster, 1).await;
    let script = "EVAL \"redis.call('incr', KEYS[1]) redis.pcall('get', 'key:1')\" 1 {key:1}n";
    let lines = ["MSET key:1 1 key:3 1", "SET key:1 1", "GET key:1", "MGET key:1 key:3", script];
    let asking = lines.iter().flat_map(|line| [(1, line), (2, line)]).map(async |(node, line)| {
        let reply = cluster.client(node).await.ask(line).await;
        assert!(
            reply.starts_with("TRYAGAIN") && reply.contains("locked"),
            "{node}: {line}: {reply}"
        );
    });
    futures_util::future::join_all(asking).await;
    older.lose_coordinator();
    until(&mut cluster.client(1).await, "DBSIZE", |keys| keys == "0").await;
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_past_the_write_limit_changes_nothing() {
    let (node, port, _dir) = standalone(3, &["--memory=64mb"]).await;
    let mut client = Client::connect(port).await;
    let script = "EVAL \"for i = 1, 70 do redis.call('set', KEYS[i % 2 + 1] .. i, \
        string.rep('x', 1e6)) end\" 2 {key:0} {key:1}";
    client.check(&[(script, "ERR …"), ("DBSIZE", "0")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flush_aborts_a_transaction_that_takes_long() {
    let cluster = cluster(&["--write-timeout=20s"]).await;
    let mut client = cluster.client(3).await;
    client.pipeline(&["SET key:0 a", "SET key:1 b", "SET key:3 c"]).await;
    let slow = Stalled::lock(&cluster, 1).await;
    client.check(&[("FLUSHALL", "OK"), ("DBSIZE", "0")]).await;
    assert!(!slow.commit().await);
    slow.lose_coordinator();
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_requests_of_departed_clients_stop_waiting() {
    let cluster = cluster(&["--write-timeout=10m"]).await;
    let (older, contention) =
        (Stalled::lock(&cluster, 1).await, &cluster.context(1).evaluator.contention);
    let (mut first, mut second) = (cluster.client(1).await, cluster.client(1).await);
    let (mut other, id) = (cluster.client(1).await, second.ask("CLIENT ID").await);
    first.send("MSET key:1 1 key:3 1").await;
    until(&mut other, "PING", |_| !contention.running.lock().is_empty()).await;
    // The second waits behind the first, for a key that the older one does not hold.
    second.send("MSET {key:0}n 2 key:3 2").await;
    let is_waiting = || contention.contended().iter().any(|(key, _)| *key == row("key:3"));
    until(&mut other, "PING", |_| is_waiting()).await;
    other.check(&[(&format!("CLIENT KILL ID {id}"), "1")]).await;
    other.check(&[("MSET {key:0}n 3 {key:3}n 3", "OK")]).await;

    // A client that closes sooner has not timed out.
    for _ in 0..3 {
        tokio::time::sleep(SHORTEST_TIMEOUT).await;
    }
    drop(first);
    until(&mut other, "PING", |_| contention.running.lock().is_empty()).await;
    older.lose_coordinator();
    other.check(&[("MGET key:1 key:3 {key:0}n", "[nil nil 3]")]).await;
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_that_is_refused_gets_the_error() {
    let (node, port, _dir) = standalone(3, &["--memory=128mb"]).await;
    let (mut client, keys) = (Client::connect(port).await, " key:1".repeat(60_000));
    let reply = tokio::time::timeout(DEADLINE, client.ask(&format!("BLPOP key:0{keys} 0"))).await;
    assert!(reply.as_ref().is_ok_and(|it| it.starts_with("OOM")), "{reply:?}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_refuses_the_same_scripts_as_in_one_region() {
    let disk = rustix::fs::statvfs(std::env::temp_dir()).unwrap();
    let free = disk.f_bavail * disk.f_frsize;
    // More than half of the first reserve is free, and less of the second.
    for reserve in [free / 2 * 3, free * 4] {
        let option = format!("--disk-reserve={}", reserve.min(1 << 40));
        let (node, port, _dir) = standalone(3, &[&option]).await;
        let (mut client, set) = (Client::connect(port).await, "redis.call('set', KEYS[2], 1)");
        let shortage = node.context().disk.shortage();
        for (script, refused_from) in [
            (set.to_owned(), Shortage::Low),
            (format!("#!lua flags=allow-oom\\n{set}"), Shortage::Critical),
            (format!("redis.call('del', KEYS[1]) {set}"), Shortage::Critical),
            ("redis.call('expire', KEYS[2], 100)".to_owned(), Shortage::Critical),
        ] {
            for keys in ["key:0 {key:0}n", "key:0 key:1"] {
                let reply = client.ask(&format!("EVAL \"{script}\" 2 {keys}")).await;
                assert_eq!(reply == "nil", shortage < refused_from, "{script} {keys}: {reply}");
            }
        }
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_in_flight_does_not_undo_a_rewind() {
    let cluster = cluster(&["--journal-retention=1h"]).await;
    let mut client = cluster.client(1).await;
    let is_journaled = |_: &str| (1..=3).all(|node| journal_of(&cluster, node).is_on);
    until(&mut client, "PING", is_journaled).await;
    let tomorrow = hlc::from_ms(crate::process::clock::now_us() / 1000 + 86_400_000);
    let resolve = || {
        let rows = vec![(Family::Metadata, row("key:1"), None)];
        let changes = vec![Change { key: row("key:1"), breaks_watches: true, rows }];
        Step::Resolve(Writes { clock: tomorrow, changes }, tomorrow)
    };
    let early = Stalled::lock(&cluster, 1).await;
    assert!(early.commit().await && early.take(2, resolve()).await);
    early.lose_coordinator();

    client.check(&[("SET key:1 v", "OK")]).await;
    let (late, region) = (Stalled::lock(&cluster, 2).await, cluster.region(2, 2));
    assert!(late.commit().await);
    assert!(region.rewind_clock().await.unwrap().as_secs() > 80_000);
    until(&mut client, "PING", is_journaled).await;
    let newest = journal_of(&cluster, 2).newest;
    assert!(late.take(2, resolve()).await);
    assert!(region.clock_ahead().as_secs() < 60, "{:?}", region.clock_ahead());
    let head = journal_of(&cluster, 2);
    assert!(head.is_on && head.clock < tomorrow && head.newest == newest, "{head:?}");
    late.lose_coordinator();
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_script_does_not_run_again() {
    let (node, port, _dir) = standalone(3, &["--write-timeout=60s"]).await;
    let (mut client, mut other) = (Client::connect(port).await, Client::connect(port).await);
    let script = "\"while redis.call('get', KEYS[1]) do end return 1\" 2 key:0 key:1";
    // A write breaks the watch of a read, and a flush aborts a transaction.
    for (name, conflict) in [("EVAL_RO", "DEL key:0"), ("EVAL", "FLUSHALL")] {
        let line = format!("{name} {script}");
        for is_queued in [false, true] {
            other.check(&[("SET key:0 1", "OK"), ("CONFIG RESETSTAT", "OK")]).await;
            if is_queued {
                client.check(&[("MULTI", "OK"), (&line, "QUEUED")]).await;
            }
            client.send(if is_queued { "EXEC" } else { &line }).await;
            until(&mut other, "INFO commandstats", |it| it.contains("cmdstat_get:")).await;
            other.call(conflict).await;
            other.check(&[("SCRIPT KILL", "OK")]).await;
            let reply = client.receive().await;
            assert!(reply.contains("ERR Script killed"), "{line}: {reply}");
            assert_eq!(reply.starts_with("EXECABORT"), is_queued, "{line}: {reply}");
        }
    }

    // This transaction begins in one Region, and turns out to need another after the kill.
    let endless = "EVAL \"while true do end\" 1 key:0";
    let undeclared = "EVAL redis.call([[incr]],[[key:1]]) 0";
    client.check(&[("MULTI", "OK"), (endless, "QUEUED"), (undeclared, "QUEUED")]).await;
    client.send("EXEC").await;
    until(&mut other, "SCRIPT KILL", |reply| reply == "OK").await;
    let reply = client.receive().await;
    assert!(reply.starts_with("EXECABORT") && reply.contains("killed"), "{reply}");
    other.check(&[("DBSIZE", "0")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_may_name_more_records_than_its_coordinator_keeps() {
    let (node, port, _dir) = standalone(16, &["--write-timeout=60s", "--memory=1gb"]).await;
    let mut client = Client::connect(port).await;
    let (keys, value) = (Vec::from_iter((0..20_000).map(|it| format!("k{it}"))), "x".repeat(1000));
    for part in keys.chunks(2000) {
        let pairs = String::from_iter(part.iter().map(|key| format!(" {key} {value}")));
        assert_eq!(client.ask(&format!("MSET{pairs}")).await, "OK");
    }
    assert_eq!(client.ask(&format!("DEL {}", keys.join(" "))).await, "20000");
    client.check(&[("DBSIZE", "0")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_may_read_more_collections_than_its_coordinator_keeps() {
    let (node, port, _dir) = standalone(16, &["--memory=1gb"]).await;
    let mut client = Client::connect(port).await;
    let members = Vec::from_iter((0..70).map(|it| format!("{it:01000}")));
    let keys = Vec::from_iter((0..300).map(|it| format!("k{it}")));
    for key in &keys {
        assert_eq!(client.ask(&format!("SADD {key} {}", members.join(" "))).await, "70");
    }
    assert_eq!(client.ask(&format!("SREM k299 {} {}", members[3], members[68])).await, "2");
    assert_eq!(client.ask(&format!("SINTERCARD 300 {}", keys.join(" "))).await, "68");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_that_is_killed_while_it_waits_for_a_lock_does_not_run_again() {
    let cluster = cluster(&["--write-timeout=15s"]).await;
    let (mut client, mut other) = (cluster.client(1).await, cluster.client(1).await);
    let older = Stalled::lock(&cluster, 1).await;
    // The long names end both dry runs, so the third run waits for the lock itself.
    let script = "for i = 1, 80 do redis.call('get', string.rep('x', 6e4) .. '{key:3}' .. i) end \
        redis.call('incr', 'key:1')";
    let waiting = super::contention::waits(&cluster, 2, 1);
    client.send(&format!("EVAL \"{script}\" 2 {{key:0}}n key:3")).await;
    waiting.await;
    until(&mut other, "SCRIPT KILL", |reply| reply == "OK").await;
    let reply = client.receive().await;
    assert!(reply.starts_with("ERR Script killed"), "{reply}");
    older.lose_coordinator();
    stop(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_could_undo_the_next_rewind_is_refused() {
    let cluster = cluster(&[]).await;
    let tomorrow_ms = crate::process::clock::now_us() / 1000 + 86_400_000;
    let carry_ahead = async |age_us, clocks: [u64; 2]| {
        let it = Stalled::lock(&cluster, age_us).await;
        for (node, key, clock) in [(1, "key:0", clocks[0]), (2, "key:1", clocks[1])] {
            let changes = vec![Change { key: row(key), ..Change::default() }];
            assert!(it.take(node, Step::Resolve(Writes { clock, changes }, 0)).await);
        }
        it.lose_coordinator();
    };
    carry_ahead(1, [0, hlc::from_ms(tomorrow_ms)]).await;
    cluster.region(2, 2).rewind_clock().await.unwrap();
    carry_ahead(2, [hlc::from_ms(tomorrow_ms), hlc::rewind(0, tomorrow_ms).unwrap()]).await;
    let (mut client, write) = (cluster.client(3).await, "MSET key:0 a key:1 b");
    client.check(&[(write, "TRYAGAIN the clocks of these Regions are ahead…")]).await;
    for node in [1, 2] {
        cluster.region(node, node).rewind_clock().await.unwrap();
    }
    client.check(&[("EXISTS key:0 key:1", "0"), (write, "OK")]).await;
    stop(cluster).await;
}
