//! `import --follow`: the stream of writes, kills on either side, expiry, and what stops it.

mod preflight;
mod propagation;
mod resume;

use std::sync::atomic::{AtomicBool, Ordering};

use neokv_tests::migration::Tool;
use neokv_tests::oracle::Oracle;

use super::*;
use crate::support::{info, number};

const BACKLOG: &[&str] = &["--repl-backlog-size", "256mb"];

/// Writes that a source replicates in another form, or that are more than one write.
pub(super) const REWRITTEN: &[&str] = &[
    "INCRBYFLOAT float 1.5",
    "SETEX lease 9999 v",
    "SADD {s}a 1 2 3 4 5",
    "SPOP {s}a 2",
    "SUNIONSTORE {s}b {s}a",
    "RENAME {s}b {s}c",
    "BLPOP list 1",
    "PFADD sketch d",
    // Only Redis stores the count in the value.
    "PFADD counted a",
    "PFCOUNT counted",
    "DEL counted",
    "PUBLISH channel message",
    "MSETNX x 1 y 2 z 3",
    "UNLINK x y int8",
    "EVAL \"redis.call('hset', 'again', 'a', 1) redis.call('del', 'again') \
        redis.call('hset', 'again', 'b', 2)\" 0",
    "COPY hash hash DB 5",
    "MOVE int16 6",
    "MULTI",
    "SELECT 7",
    "SET flushed 1",
    "FLUSHDB",
    "SET after 1",
    "SELECT 0",
    "EXEC",
];

pub(super) fn url(source: &Server) -> String {
    format!("redis://127.0.0.1:{}", source.port())
}

fn start(target: &Server, source: &Server, extra: &[&str]) -> Tool {
    let from = url(source);
    let words = [&["import", "--from", &from, "--follow", "-w"], extra].concat();
    Tool::start(&mut neoctl(target, &words)).unwrap()
}

/// Waits until the target has every write of this source, which is when the tool acknowledges it.
fn catch_up(tool: &mut Tool, source: &Server) {
    let mut connection = source.connect().unwrap();
    until("the stream", || {
        assert!(!tool.has_succeeded().unwrap());
        tool.output().contains(&format!("following 127.0.0.1:{}", source.port()))
    });
    // WAIT counts from the last write of its connection.
    run_all(&mut connection, &["SET {b}mark 1"]);
    until("the acknowledgement", || {
        assert!(!tool.has_succeeded().unwrap());
        ask(&mut connection, "WAIT 1 200") == "1"
    });
}

/// The message of a tool that must fail.
pub(super) fn failure(mut tool: Tool) -> String {
    let mut outcome = Ok(false);
    until("the failure", || {
        outcome = tool.has_succeeded();
        !matches!(outcome, Ok(false))
    });
    outcome.unwrap_err().to_string()
}

/// A Redis that has loaded what `export` writes, without the position keys.
pub(super) fn copy_of(export: impl FnOnce(&str)) -> Server {
    let dir = tempfile::tempdir().unwrap();
    export(dir.path().join("dump.rdb").to_str().unwrap());
    let strip = "EVAL \"for _, key in ipairs(redis.call('keys', 'neoctl:follow:*')) do \
                 redis.call('del', key) end\" 0";
    redis_with(&["--dir", dir.path().to_str().unwrap()], &[&[strip]])
}

pub(super) fn digest(redis: &Server) -> String {
    ask(&mut redis.connect().unwrap(), "DEBUG DIGEST")
}

fn assert_equal(target: &Server, source: &Server) {
    let copy = copy_of(|file| drop(succeed(target, &["export", file])));
    let facts = |redis: &Server| {
        let lines = ["PEXPIRETIME lease", "XPENDING stream readers", "FUNCTION LIST WITHCODE"];
        lines.map(|line| ask(&mut redis.connect().unwrap(), line))
    };
    assert_eq!((digest(&copy), facts(&copy)), (digest(source), facts(source)));
}

/// Runs `during` while a client writes what must not be applied twice, to keys with these tags.
pub(super) fn under_load(source: &Server, tags: &[&str], during: impl FnOnce()) {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let (stops, mut client) = (AtomicBool::new(false), source.connect().unwrap());
    std::thread::scope(|scope| {
        let _stop = Stop(&stops);
        scope.spawn(|| {
            for tag in tags.iter().cycle().take_while(|_| !stops.load(Ordering::Relaxed)) {
                let [count, push] = ["INCR {#}n", "LPUSH {#}l x"].map(|it| it.replace('#', tag));
                run_all(&mut client, &[&count, "MULTI", &count, &push, "EXEC"]);
                std::thread::sleep(std::time::Duration::from_millis(2));
            }
        });
        during();
    });
}

#[test]
fn every_write_is_applied_once_through_kills_of_the_tool_the_link_and_the_target() {
    // Notifications make the leader evaluate every write before it is logged.
    for (diskless, extra) in [("yes", "--initial-regions=4"), ("no", "--notify-keyspace-events=KA")]
    {
        let arguments = [BACKLOG, &["--repl-diskless-sync", diskless]].concat();
        let source = redis_with(&arguments, &[SMALL, DATABASE_3, &[LIBRARY]]);
        let (mut target, mut client) = (neokv(&[extra]), source.connect().unwrap());
        let mut tool = start(&target, &source, &[]);
        catch_up(&mut tool, &source);
        assert_equal(&target, &source);

        let changes = ["FLUSHALL", "FUNCTION DELETE shop", &LIBRARY.replace("'f'", "'g'")];
        run_all(&mut client, &[&changes, SMALL, DATABASE_3, REWRITTEN].concat());
        under_load(&source, &["a", "b", "c", "d"], || {
            for _ in 0..2 {
                catch_up(&mut tool, &source);
                // This kills the old one.
                tool = start(&target, &source, &[]);
            }
            catch_up(&mut tool, &source);
            run_all(&mut client, &["CLIENT KILL TYPE replica"]);
            catch_up(&mut tool, &source);
            target.kill().unwrap();
            target.restart().unwrap();
            tool = start(&target, &source, &[]);
            catch_up(&mut tool, &source);
        });

        // A resumed stream does not say again which database it has selected.
        run_all(&mut client, &["SELECT 3", "INCR {b}n"]);
        until("the write", || ask(&mut client, "WAIT 1 200") == "1");
        drop(tool);
        run_all(&mut client, &["INCR {b}n"]);
        let mut tool = start(&target, &source, &[]);
        catch_up(&mut tool, &source);
        assert_equal(&target, &source);
        assert_eq!(info(&mut client, "stats", "sync_full"), 1);
        succeed(&target, &["verify"]);
    }
}

#[test]
fn only_the_source_expires_keys_and_fields() {
    let arguments = ["--repl-diskless-sync-delay", "0", "--enable-debug-command", "yes"];
    let source = Oracle::Valkey.start(&arguments).unwrap();
    let mut target = Server::neokv(&["--initial-regions=2", "--expire-interval=10ms"]).unwrap();
    let mut client = source.connect().unwrap();
    run_all(&mut client, &["HSETEX early PXAT 4102444800000 FIELDS 1 f 1"]);
    let mut tool = start(&target, &source, &[]);
    catch_up(&mut tool, &source);

    // The tool is down while these deadlines pass, after it has applied them, and while the source
    // extends them. A loaded machine may be too slow for the source to do that in time.
    let keys = ["count", "other", "kept"];
    let mut ours = target.connect().unwrap();
    for ttl in (1..).map(|attempt| 1000 * attempt) {
        run_all(&mut client, &["DEL hash", &format!("HSETEX hash PX {ttl} FIELDS 1 f 5")]);
        keys.iter().for_each(|key| run_all(&mut client, &[&format!("SET {key} 5 PX {ttl}")]));
        catch_up(&mut tool, &source);
        drop(tool);
        let is_extended = ask(&mut client, "HPERSIST hash FIELDS 1 f") == "[1]"
            && ask(&mut client, "PERSIST count") == "1";
        if is_extended {
            break;
        }
        tool = start(&target, &source, &[]);
    }
    run_all(&mut client, &["INCR count", "HINCRBY hash f 1"]);
    run_all(&mut client, &["MULTI", "SET brief 1 PX 300", "INCR brief", "PERSIST brief", "EXEC"]);
    until("the expiry", || ask(&mut client, "EXISTS other") == "0");
    run_all(&mut client, &["INCR other", "SET late 1 PX 1"]);
    for key in ["count", "other", "kept", "hash"] {
        until("the deadline", || ask(&mut ours, &format!("EXISTS {key}")) == "0");
    }
    target.kill().unwrap();
    target.restart().unwrap();
    let mut ours = target.connect().unwrap();
    let stored = number(&mut ours, "DBSIZE");
    assert_eq!((ask(&mut ours, "GET count"), stored), ("nil".into(), 8));

    let mut tool = start(&target, &source, &[]);
    catch_up(&mut tool, &source);
    check(&mut ours, &[("GET count", r#""6""#), ("GET other", r#""1""#), ("GET brief", r#""2""#)]);
    check(&mut ours, &[("HGET hash f", r#""6""#), ("TTL count", "-1")]);
    check(&mut ours, &[("HPEXPIRETIME early FIELDS 1 f", "[4102444800000]")]);

    // Without its positions the tool ends, and without the mode the target expires keys again.
    run_all(&mut ours, &["FLUSHALL", "SET own 1 PX 1"]);
    until("the end", || tool.has_succeeded().unwrap());
    check(&mut ours, &[("IMPORTMODE", "1"), ("DBSIZE", "1"), ("IMPORTMODE OFF", "OK")]);
    until("the removal", || ask(&mut ours, "DBSIZE") == "0");
}

#[test]
fn what_cannot_be_applied_exactly_once_stops_it() {
    let mut source = redis_with(&["--repl-backlog-size", "16kb"], &[&["MSET a 1 b 2"]]);
    let target = neokv(&["--initial-regions=4"]);
    let (mut client, mut ours) = (source.connect().unwrap(), target.connect().unwrap());
    run_all(&mut ours, &["SELECT 2", "SET own 1", "SELECT 0"]);
    assert!(failure(start(&target, &source, &[])).contains("database 2 has keys"));
    check(&mut ours, &[("DBSIZE", "0"), ("IMPORTMODE", "0")]);

    for (line, cause) in [
        ("SWAPDB 0 1", "SWAPDB: an import cannot apply it"),
        ("RENAME a b", "RENAME: the keys of 'rename' are in different Regions"),
        ("LPUSH foreign x", "LPUSH: ERR 'lpush' failed: WRONGTYPE"),
        ("EVAL \"redis.call('set', 'c', ('x'):rep(9000))\" 0", "--max-element-size"),
    ] {
        run_all(&mut client, &["FLUSHALL", "MSET a 1 b 2"]);
        let mut tool = start(&target, &source, &["--full-copy", "--max-element-size=8kb"]);
        catch_up(&mut tool, &source);
        assert_equal(&target, &source);
        run_all(&mut ours, &["SET foreign 1"]);
        run_all(&mut client, &["INCR before", line, "INCR after"]);
        let said = failure(tool);
        assert!(said.contains(cause), "{said}");
        check(&mut ours, &[("GET before", r#""1""#), ("GET after", "nil")]);
    }

    // That value was only too large for the option. A second run fences the first.
    let mut first = start(&target, &source, &[]);
    catch_up(&mut first, &source);
    let mut second = start(&target, &source, &[]);
    assert!(failure(first).contains("another import has taken over"));
    catch_up(&mut second, &source);
    check(&mut ours, &[("GET before", r#""1""#), ("GET after", r#""1""#)]);
    drop(second);
    assert!(failure(start(&target, &source, &["--database=0"])).contains("another --database"));

    let fill = "EVAL \"redis.call('set', 'c', ('x'):rep(50000))\" 0";
    until("the closed link", || info(&mut client, "replication", "connected_slaves") == 0);
    run_all(&mut client, &[fill; 9]);
    let said = failure(start(&target, &source, &[]));
    assert!(said.contains("a full copy is needed") && said.contains("backlog"), "{said}");
    source.kill().unwrap();
    source.restart().unwrap();
    until("the start", || ask(&mut source.connect().unwrap(), "PING") == "PONG");
    let said = failure(start(&target, &source, &[]));
    assert!(said.contains("has restarted") && said.contains("--full-copy"), "{said}");
}

#[test]
fn one_database_is_followed_through_a_failover_of_the_source() {
    let (master, standby) = (redis_with(&[], &[DATABASE_3]), redis_with(&[], &[]));
    let (mut old, mut new) = (master.connect().unwrap(), standby.connect().unwrap());
    run_all(&mut new, &[&format!("REPLICAOF 127.0.0.1 {}", master.port())]);
    until("the link", || ask(&mut new, "INFO replication").contains("link_status:up"));
    let (target, options) = (neokv(&[]), ["--database=3", "--into-database=1"]);
    let mut ours = target.connect().unwrap();
    run_all(&mut ours, &["SET own 1", "SELECT 1"]);
    assert!(failure(start(&target, &standby, &options)).contains("only a master"));

    let tool = start(&target, &master, &options);
    until("the stream", || tool.output().contains("following"));
    ours.send_lines(&["BLPOP queue 0"]).unwrap();
    until("the waiter", || info(&mut target.connect().unwrap(), "clients", "blocked_clients") == 1);
    run_all(&mut old, &["SET n 9", "SELECT 3", "FLUSHALL", "INCR n", "RPUSH queue job"]);
    assert_eq!(show(&ours.receive().unwrap()), r#"["queue" "job"]"#);
    drop(tool);
    run_all(&mut old, &["INCR n", "SELECT 0", "INCR n", "FLUSHDB", "SELECT 3", "SET last 1"]);
    run_all(&mut new, &["SELECT 3"]);
    until("the standby", || ask(&mut new, "EXISTS last") == "1");
    run_all(&mut new, &["REPLICAOF NO ONE", "INCR n"]);
    let mut tool = start(&target, &standby, &options);
    catch_up(&mut tool, &standby);
    check(&mut ours, &[("GET n", r#""3""#), ("DBSIZE", "2"), ("SELECT 0", "OK")]);
    check(&mut ours, &[("MGET own n", r#"["1" nil]"#)]);

    // The command reaches keys that it does not name.
    run_all(&mut ours, &["ACL SETUSER app on nopass ~p +@all", "AUTH app any"]);
    assert!(ask(&mut ours, "IMPORTAPPLY p '' a 0 0 2 DEL own").starts_with("-NOPERM"));
}

#[test]
fn a_cluster_follows_a_cluster_through_a_split_and_the_loss_of_a_leader() {
    let buses = [(); 2].map(|()| free_port().unwrap().to_string());
    let [first, second] = [(&buses[0], "0 7999"), (&buses[1], "8000 16383")].map(|(bus, slots)| {
        let extra = [BACKLOG, &["--cluster-enabled", "yes", "--cluster-port", bus]].concat();
        redis_with(&extra, &[&[format!("CLUSTER ADDSLOTSRANGE {slots}").as_str()]])
    });
    let meet = format!("CLUSTER MEET 127.0.0.1 {} {}", second.port(), buses[1]);
    let (mut low, mut high) = (first.connect().unwrap(), second.connect().unwrap());
    run_all(&mut low, &[&meet]);
    until("the cluster", || ask(&mut low, "SET b 1") == "OK" && ask(&mut high, "SET a 2") == "OK");
    let meta_arguments = vec!["--initial-regions=3".to_owned()];
    let mut cluster = Cluster::start(Options { meta_arguments, ..Options::default() }).unwrap();
    cluster.wait_until_whole().unwrap();
    let mut command = Command::new(built_binary("neoctl").unwrap());
    command.args([
        "--meta",
        &cluster.meta_addresses(),
        "--timeout=60s",
        "import",
        "--follow",
        "-w",
    ]);
    let mut tool = Tool::start(command.args(["--from", &url(&first)])).unwrap();
    catch_up(&mut tool, &first);

    under_load(&first, &["b", "c", "f"], || {
        let region = cluster.descriptors().unwrap()[0].id;
        until("the split", || cluster.meta().split(region, Some(3200)).is_ok());
        cluster.wait_for_regions(4).unwrap();
        catch_up(&mut tool, &first);
        cluster.kill(cluster.busiest().unwrap()).unwrap();
        catch_up(&mut tool, &first);
    });
    // A master flushes only its own slots, also in a Region that it shares with another.
    run_all(&mut high, &["SET d 1", "FLUSHALL", "SET e 1"]);
    until("the flush", || ask(&mut high, "WAIT 1 200") == "1");
    catch_up(&mut tool, &first);
    let export =
        |file: &str| until("an export", || cluster.neoctl(&format!("export {file}")).is_ok());
    let copy = copy_of(export);
    check(&mut copy.connect().unwrap(), &[("DEL e", "1")]);
    assert_eq!(digest(&copy), digest(&first));

    let id = ask(&mut high, "CLUSTER MYID");
    let import = format!("CLUSTER SETSLOT 15495 IMPORTING {id}");
    run_all(&mut low, &[&import, "ASKING", "SET a 3"]);
    assert!(failure(tool).contains("SET \"a\": its key is in a slot that has moved"));
}
