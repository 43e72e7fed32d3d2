//! `export --follow` and `export --cut-over`: every kind of target, kills, expiry and refusals.

mod cutover;

use neokv_tests::cluster::machine::Machine;
use neokv_tests::cluster::sandbox;
use neokv_tests::migration::Tool;
use neokv_tests::oracle::Oracle;

use super::follow::{REWRITTEN, copy_of, digest, failure, under_load, url};
use super::*;
use crate::backup::histories;
use crate::support::number;

pub(super) const JOURNAL: &str = "CONFIG SET journal-retention 1h";
const UNMARK: &str = "DEL neoctl:follow:cut-over";
const CUT_OVER: &[&str] = &["--cut-over", "--quiet-period=50ms"];

/// Changes to the keys of [`SMALL`].
const EDITS: &[&str] = &[
    "RPOP nodes 3",
    "LPOP nodes 2",
    "LSET nodes 4 x",
    "APPEND sparse more",
    "ZPOPMIN skiplist 5",
    "XACK stream readers 1-599",
    "XREADGROUP GROUP readers eve COUNT 2 STREAMS stream >",
    "XADD stream MAXLEN 590 * f v",
    "SET far 1 PXAT 9000000000000000",
];

fn source_with(extra: &[&str], lines: &[&[&str]]) -> (Server, Connection) {
    let source = Server::neokv(extra).unwrap();
    let mut client = source.connect().unwrap();
    run_all(&mut client, &[&lines.concat()[..], &[JOURNAL]].concat());
    (source, client)
}

pub(super) fn redis_release(name: &str, extra: &[&str]) -> Server {
    let program =
        format!("{}/.cache/neokv/{name}/bin/redis-server", std::env::var("HOME").unwrap());
    Server::valkey_at(Path::new(&program), extra).unwrap()
}

pub(super) fn start(source: &Server, target: &Server, words: &[&str]) -> Tool {
    Tool::start(neoctl(source, &["export", "-w", "--to", &url(target)]).args(words)).unwrap()
}

fn wait_for(tool: &mut Tool, what: &str, mut is_so: impl FnMut(&Tool) -> bool) {
    until(what, || {
        assert!(!tool.has_succeeded().unwrap(), "{}", tool.output());
        is_so(tool)
    });
}

fn following(mut tool: Tool) -> Tool {
    wait_for(&mut tool, "the copy", |tool| tool.output().contains("following"));
    tool
}

pub(super) fn follow(source: &Server, target: &Server) -> Tool {
    following(start(source, target, &["--follow"]))
}

/// Waits until the target has a write that is sent now.
fn catch_up(tool: &mut Tool, source: &Server, target: &Server) {
    let mark = format!("\"{}\"", number(&mut source.connect().unwrap(), "INCR {b}mark"));
    let mut theirs = target.connect().unwrap();
    wait_for(tool, "the mark", |_| ask(&mut theirs, "GET {b}mark") == mark);
}

pub(super) fn finish(mut tool: Tool) -> String {
    until("the end", || tool.has_succeeded().unwrap());
    tool.output()
}

pub(super) fn assert_fails(tool: Tool, cause: &str) {
    let said = failure(tool);
    assert!(said.contains(cause), "{said}");
}

/// A Redis with the keys of a NeoKV.
fn as_redis(server: &Server) -> Server {
    copy_of(|file| drop(succeed(server, &["export", file])))
}

/// A NeoKV with the keys of any release of Redis, or of a whole cluster.
fn imported(redis: &Server) -> Server {
    let server = neokv(&[]);
    succeed(&server, &["import", "--from", &url(redis), "--scan", "-w"]);
    server
}

/// The digest of a Redis, and what that leaves out.
fn facts(redis: &Server) -> Vec<String> {
    let mut client = redis.connect().unwrap();
    let mut facts =
        vec![digest(redis), ask(&mut client, "FCALL g 0"), ask(&mut client, "FCALL f 0")];
    for key in ["expiring", "hash", "lease", "far", "large:list"] {
        facts.push(ask(&mut client, &format!("PEXPIRETIME {key}")));
    }
    for key in ["stream", "large:stream", "vacant"] {
        facts.push(ask(&mut client, &format!("XPENDING {key} readers")));
    }
    facts
}

#[test]
fn every_type_reaches_every_server_by_the_copy_and_by_the_feed() {
    let (source, mut client) =
        source_with(&[], &[SMALL, LARGE, DATABASE_3, &["SWAPDB 3 4", LIBRARY]]);
    let valkey = Oracle::Valkey.start(&[]).unwrap();
    let other = neokv(&["--initial-regions=3"]);
    let targets = [redis_with(&[], &[]), redis_release("redis8", &[]), valkey, other];
    let tools = targets.each_ref().map(|target| follow(&source, target));
    let library = ["FUNCTION FLUSH", &LIBRARY.replace("'f'", "'g'")];
    run_all(&mut client, &[EDITS, REWRITTEN, &library, &["SELECT 9"], SMALL, EDITS].concat());
    run_all(&mut client, &["SELECT 0", "COPY large:list copied"]);
    let expected = facts(&as_redis(&source));
    for (index, (target, mut tool)) in targets.iter().zip(tools).enumerate() {
        let mut theirs = target.connect().unwrap();
        wait_for(&mut tool, "the library", |_| ask(&mut theirs, "FCALL g 0") == "nil");
        finish(start(&source, target, CUT_OVER));
        finish(tool);
        assert_fails(start(&source, target, &["--follow", "--full-copy"]), "clients may be using");
        check(&mut theirs, &[(UNMARK, "1"), ("KEYS neoctl:*", "[]")]);
        // Digests differ between releases, which print scores differently.
        let found = if index == 3 { as_redis(target) } else { as_redis(&imported(target)) };
        assert_eq!(facts(&found), expected, "target {index}");
    }
}

#[test]
fn every_effect_is_applied_once_through_kills_a_flush_and_a_second_exporter() {
    for is_neokv in [false, true] {
        let (mut source, mut client) = source_with(&["--initial-regions=3"], &[DATABASE_3]);
        let target = if is_neokv { neokv(&["--initial-regions=2"]) } else { redis_with(&[], &[]) };
        let mut theirs = target.connect().unwrap();
        under_load(&source, &["a", "b", "c", "d"], || {
            let mut tool = start(&source, &target, &["--follow"]);
            wait_for(&mut tool, "the start", |tool| tool.output().contains("copying"));
            for round in 0..5 {
                drop(tool);
                if round == 1 {
                    run_all(&mut client, &["FLUSHALL", "SET {b}mark 100"]);
                }
                tool = follow(&source, &target);
                catch_up(&mut tool, &source, &target);
            }
            let mut second = follow(&source, &target);
            run_all(&mut theirs, &["CLIENT KILL TYPE normal"]);
            for _ in 0..5 {
                catch_up(&mut second, &source, &target);
            }
            let words =
                ["--cut-over", "--keep-source-writable", "--quiet-period=1h", "--max-wait=200ms"];
            assert_fails(start(&source, &target, &words), "still written to");
            catch_up(&mut tool, &source, &target);
        });
        let mut tool = follow(&source, &target);
        source.kill().unwrap();
        source.restart().unwrap();
        catch_up(&mut tool, &source, &target);
        finish(start(&source, &target, CUT_OVER));
        run_all(&mut theirs, &[UNMARK]);
        let found = if is_neokv { digest(&as_redis(&target)) } else { digest(&target) };
        assert_eq!(found, digest(&as_redis(&source)));
    }
}

#[test]
fn a_target_that_loses_writes_gets_them_again_in_whole_units() {
    let (source, mut client) = source_with(&[], &[&["RPUSH l a"]]);
    let mut target = redis_with(&[], &[]);
    let mut tool = follow(&source, &target);
    run_all(&mut target.connect().unwrap(), &["SAVE"]);
    // This unit takes several pages of the feed.
    let fill = "EVAL \"for i = 1, 50 do redis.call('rpush', 'l', ('x'):rep(100000)) end\" 1 l";
    run_all(&mut client, &[fill]);
    catch_up(&mut tool, &source, &target);
    target.kill().unwrap();
    target.restart().unwrap();
    catch_up(&mut tool, &source, &target);
    let mut theirs = target.connect().unwrap();
    check(&mut theirs, &[("LLEN l", "51"), ("ACL SETUSER default -sadd", "OK")]);

    run_all(&mut client, &["MULTI", fill, "SADD s a", "EXEC"]);
    assert_fails(tool, "SADD on key \"s\" of database 0: NOPERM");
    check(&mut theirs, &[("LLEN l", "51"), ("ACL SETUSER default +sadd", "OK")]);
    finish(start(&source, &target, CUT_OVER));
    check(&mut theirs, &[("LLEN l", "101"), ("SCARD s", "1")]);
}

#[test]
fn only_the_source_expires_keys_until_a_cut_over_that_needs_no_source() {
    const LATER: &str = "4102444800000";
    let wide = "EVAL \"for i = 1, 900 do redis.call('hset', 'wide', i, i) end\" 1 wide";
    let copied = format!("HPEXPIREAT wide {LATER} FIELDS 1 7");
    let (mut source, mut client) = source_with(&["--expire-interval=10ms"], &[&[wide, &copied]]);
    let other = Server::neokv(&["--expire-interval=10ms"]).unwrap();
    let targets = [Oracle::Valkey.start(&[]).unwrap(), redis_release("redis8", &[]), other];
    targets.iter().for_each(|target| drop(follow(&source, target)));

    let brief = ["SET kept 5 PX 200", "HSETEX hash PX 200 FIELDS 1 f 5", "SET gone 1 PX 200"];
    let kept = ["PERSIST kept", "HPERSIST hash FIELDS 1 f", "EXEC"];
    let later =
        [format!("SET later 1 PXAT {LATER}"), format!("HSETEX hash PXAT {LATER} FIELDS 1 g 1")];
    run_all(&mut client, &[&["MULTI"][..], &brief, &kept, &[&later[0], &later[1]]].concat());
    until("the purge", || number(&mut client, "DBSIZE") == 4);
    for target in &targets {
        catch_up(&mut follow(&source, target), &source, target);
        finish(start(&source, target, &["--cut-over", "--dry-run"]));
    }
    source.kill().unwrap();

    // The first attempt stops after the fields, so the second sees both kinds of deadlines.
    let (alone, mut valkey) = (["--cut-over", "--without-source"], targets[0].connect().unwrap());
    check(&mut valkey, &[("PEXPIRETIME later", "21694630844416")]);
    run_all(&mut valkey, &["ACL SETUSER default -pexpireat"]);
    assert_fails(start(&source, &targets[0], &alone), "NOPERM");
    run_all(&mut valkey, &["ACL SETUSER default +pexpireat"]);
    for target in &targets {
        finish(start(&source, target, &alone));
        assert_fails(start(&source, target, &alone), "cut over already");
        let theirs = &mut target.connect().unwrap();
        check(theirs, &[("MGET kept gone", r#"["5" nil]"#), ("TTL kept", "-1"), ("DBSIZE", "6")]);
        check(theirs, &[("PEXPIRETIME later", LATER)]);
        for line in ["HPEXPIRETIME hash FIELDS 2 f g", "HPEXPIRETIME wide FIELDS 2 6 7"] {
            check(theirs, &[(line, &format!("[-1 {LATER}]"))]);
        }
    }
    check(&mut targets[2].connect().unwrap(), &[("IMPORTMODE", "0")]);
}

#[test]
fn an_unfit_target_is_refused_before_anything_is_deleted() {
    let (source, target) = (neokv(&[]), redis_with(&[], &[DATABASE_3]));
    let (mut client, mut theirs) = (source.connect().unwrap(), target.connect().unwrap());
    let (before, replace) = (digest(&target), ["--follow", "--full-copy"]);
    assert_fails(start(&source, &target, &replace), "the change journal is off");
    run_all(&mut client, &[JOURNAL, "SET own 1"]);
    assert_fails(start(&source, &target, &["--follow"]), "database 3 has keys");
    assert_fails(start(&source, &target, CUT_OVER), "no export has begun");
    fail(&source, &["export", "--to", &url(&target), "--follow", "--full-copy"], 4);
    finish(start(&source, &target, &["--follow", "--full-copy", "--dry-run"]));
    for (line, cause) in [
        ("CONFIG SET maxmemory-policy allkeys-lru", "maxmemory-policy is allkeys-lru"),
        ("CONFIG SET min-replicas-to-write 1000000", "the cut-over of an import"),
    ] {
        run_all(&mut theirs, &[line]);
        assert_fails(start(&source, &target, &replace), cause);
    }
    assert_eq!(digest(&target), before);
    assert_fails(start(&source, &redis_release("redis6", &[]), &replace), "Redis 7.0 or later");
    assert_fails(start(&source, &source, &replace), "the source itself");
    check(&mut client, &[("KEYS *", r#"["own"]"#), ("IMPORTMODE", "0")]);
    let said = fail(&source, &["export", "--follow", "--to", "redis://:sesame@"], 2);
    assert!(said.contains("invalid --to") && !said.contains("sesame"), "{said}");
}

#[test]
fn what_would_leave_the_sides_different_stops_it() {
    let (source, mut client) = source_with(&[], &[&["MSET a 1 b 2 c 3"]]);
    let target = redis_with(&["--databases", "2"], &[]);
    let mut theirs = target.connect().unwrap();
    let replace = || following(start(&source, &target, &["--follow", "--full-copy"]));

    let first = replace();
    run_all(&mut theirs, &["SET a 9", "DEL b", "EXPIRE c 9999", "SET extra 1"]);
    let said = failure(start(&source, &target, CUT_OVER));
    for how in ["value", "only_in_source", "expiry", "only_in_target"] {
        assert!(said.contains(&format!("\"{how}\"")), "{said}");
    }
    drop(replace());
    assert_fails(first, "another export has replaced");

    for (lines, cause) in [
        (&["HSETEX h EX 9999 FIELDS 1 f v"][..], "HPEXPIREAT on key \"h\""),
        (&["JSON.SET j $ 1"], "unknown command"),
        (&["SELECT 3", "SET h 1", "SELECT 0"], "database 3"),
        (&["LPUSH foreign x"], "EXEC"),
    ] {
        let tool = replace();
        run_all(&mut theirs, &["SET foreign 1"]);
        run_all(&mut client, lines);
        assert_fails(tool, cause);
        assert_fails(start(&source, &target, &["--follow"]), cause);
        assert_fails(start(&source, &target, CUT_OVER), cause);
        check(&mut theirs, &[("EXISTS h j extra", "0")]);
        run_all(&mut client, &["FLUSHALL"]);
    }

    let said = finish(start(&source, &target, &["--cut-over", "--without-source"]));
    assert!(said.replace(' ', "").contains(r#""is_broken":true"#), "{said}");
    run_all(&mut theirs, &[UNMARK]);

    drop(replace());
    run_all(&mut theirs, &["ACL SETUSER default -command"]);
    assert_fails(start(&source, &target, CUT_OVER), "NOPERM");
    assert_fails(start(&source, &target, &["--follow"]), "a cut-over has not finished");
    run_all(&mut theirs, &["ACL SETUSER default +command"]);
    assert!(ask(&mut client, "SET late 1").starts_with("-NOREPLICAS"));
    succeed(&source, &["export", "--resume-writes", "-w"]);
    run_all(&mut client, &["SET late 1"]);
    for _ in 0..2 {
        assert_fails(start(&source, &target, CUT_OVER), "written to while the export ended");
    }
    run_all(&mut theirs, &[UNMARK]);

    drop(replace());
    run_all(&mut client, &["CONFIG SET journal-retention 0"]);
    until("the stop", || ask(&mut client, "XREAD STREAMS __changes__ 0").contains("is off"));
    run_all(&mut client, &["SET missed 1", JOURNAL]);
    assert_fails(start(&source, &target, &["--follow"]), "CHANGESLOST");
    assert_fails(start(&source, &target, CUT_OVER), "CHANGESLOST");
}

#[test]
fn a_target_that_is_flushed_or_leaves_import_mode_needs_a_full_copy() {
    let ((source, _), target) = (source_with(&[], &[&["SET a 1"]]), neokv(&[]));
    for (line, cause) in [("FLUSHALL", "lost its data"), ("IMPORTMODE OFF", "left import mode")] {
        let tool = follow(&source, &target);
        run_all(&mut target.connect().unwrap(), &[line]);
        assert_fails(tool, cause);
        assert_fails(start(&source, &target, CUT_OVER), cause);
    }
}

#[test]
fn a_redis_cluster_takes_every_type_while_a_slot_moves() {
    let (source, mut client) = source_with(&[], &[&[LIBRARY, "SET flushed 1"]]);
    let [first, second] = two_masters();
    let (mut low, mut high) = (first.connect().unwrap(), second.connect().unwrap());
    drop(following(start(&source, &first, &["--follow", "--full-copy"])));
    run_all(&mut client, &[&["FLUSHALL"], SMALL, EDITS].concat());
    let mut tool = follow(&source, &first);
    under_load(&source, &["a", "b", "c"], || {
        catch_up(&mut tool, &source, &first);
        let slot = number(&mut low, "CLUSTER KEYSLOT c");
        let [from, to] = [&mut low, &mut high].map(|it| ask(it, "CLUSTER MYID"));
        run_all(&mut high, &[&format!("CLUSTER SETSLOT {slot} IMPORTING {from}")]);
        run_all(&mut low, &[&format!("CLUSTER SETSLOT {slot} MIGRATING {to}")]);
        for key in array(&mut low, &format!("CLUSTER GETKEYSINSLOT {slot} 100")) {
            let (port, key) = (second.port(), show(&key));
            run_all(&mut low, &[&format!("MIGRATE 127.0.0.1 {port} {key} 0 60000")]);
        }
        for master in [&mut high, &mut low] {
            run_all(master, &[&format!("CLUSTER SETSLOT {slot} NODE {to}")]);
        }
        catch_up(&mut tool, &source, &first);
    });
    finish(start(&source, &first, CUT_OVER));
    finish(tool);
    check(&mut high, &[("FCALL f 0", "nil"), ("KEYS neoctl:*:export", "[]")]);
    assert_eq!(facts(&as_redis(&imported(&first))), facts(&as_redis(&source)));
}

#[test]
fn a_replica_that_lacks_writes_takes_over_from_the_only_master() {
    let (source, mut client) = source_with(&[], &[&["RPUSH l a"]]);
    let buses = [(); 2].map(|()| free_port().unwrap().to_string());
    let node = |bus: &String| redis_with(&["--cluster-enabled", "yes", "--cluster-port", bus], &[]);
    let [mut master, replica] = buses.each_ref().map(node);
    let (mut old, mut new) = (master.connect().unwrap(), replica.connect().unwrap());
    let meet = format!("CLUSTER MEET 127.0.0.1 {} {}", replica.port(), buses[1]);
    run_all(&mut old, &["CLUSTER ADDSLOTSRANGE 0 16383", &meet]);
    let replicate = format!("CLUSTER REPLICATE {}", ask(&mut old, "CLUSTER MYID"));
    until("the meeting", || ask(&mut new, &replicate) == "OK");
    let id = ask(&mut new, "CLUSTER MYID");
    until("the replica", || {
        ask(&mut old, "SET k v") == "OK" && ask(&mut old, "CLUSTER SLOTS").contains(&id)
    });
    let mut tool = following(start(&source, &master, &["--follow", "--full-copy"]));
    run_all(&mut old, &["SET k v", "DEL k"]);
    until("the replication", || ask(&mut old, "WAIT 1 200") == "1");
    run_all(&mut old, &["ACL SETUSER default -psync -sync", "CLIENT KILL TYPE replica"]);
    run_all(&mut client, &["RPUSH l b"]);
    wait_for(&mut tool, "the write", |_| ask(&mut old, "LLEN l") == "2");
    master.kill().unwrap();
    run_all(&mut new, &["CLUSTER FAILOVER TAKEOVER"]);
    run_all(&mut client, &["RPUSH l c"]);
    wait_for(&mut tool, "both writes", |_| ask(&mut new, "LRANGE l 0 -1") == r#"["a" "b" "c"]"#);
}

/// The target is another namespace of the source, so both sides split and lose a leader.
#[test]
fn a_cluster_is_source_and_target_through_a_split_and_the_loss_of_a_leader() {
    let mut cluster = crate::scenario::Scenario::start(3, &[]);
    assert_eq!(cluster.reply(0, JOURNAL), "OK");
    let [mut client, mut theirs] = [(1, "first"), (2, "second")].map(|(id, token)| {
        cluster.put_namespace(id, token, token).unwrap();
        for store in cluster.running() {
            until("the token", || cluster.says(store, &format!("AUTH {token}"), "OK"));
        }
        cluster.client().with_token(token)
    });
    let victim = cluster.busiest().unwrap();
    let address = cluster.address(cluster.others(victim)[0]).unwrap();
    let export = format!("--timeout=60s export --namespace=1 --to=redis://second@{address}");
    let mut command = Command::new(built_binary("neoctl").unwrap());
    command.args(["--meta", &cluster.meta_addresses(), "-w"]).args(export.split(' '));
    let keys = ["a", "b", "c", "f"];
    let write = || {
        keys.iter().for_each(|key| drop(client.call(key, &["RPUSH", key, "x"])));
        std::thread::sleep(std::time::Duration::from_millis(10));
    };
    crate::scenario::repeating(write, || {
        let mut tool = following(Tool::start(command.arg("--follow")).unwrap());
        let region = cluster.descriptors().unwrap()[0].id;
        until("the split", || cluster.meta().split(region, Some(3200)).is_ok());
        cluster.wait_for_regions(4).unwrap();
        cluster.kill(victim).unwrap();
        for key in keys {
            let before = theirs.insist(&["LLEN", key]).unwrap();
            wait_for(&mut tool, "more", |_| theirs.insist(&["LLEN", key]).unwrap() != before);
        }
        // The dead store could come back as a leader that knows of no fence.
        let refusal = cluster.neoctl(&format!("{export} --cut-over")).unwrap_err().to_string();
        assert!(refusal.contains("failed to stop the source's writes"), "{refusal}");
        cluster.restart(victim).unwrap();
        cluster.wait_until_ok().unwrap();
        cluster.neoctl(&format!("{export} --cut-over")).unwrap();
    });
    let leader = cluster.busiest().unwrap();
    cluster.kill(leader).unwrap();
    for key in keys {
        until("the refusal", || {
            format!("{:?}", client.call(key, &["RPUSH", key, "x"])).contains("NOREPLICAS")
        });
        assert_eq!(theirs.insist(&["LLEN", key]).unwrap(), client.insist(&["LLEN", key]).unwrap());
        assert_eq!(show(&theirs.insist(&["SET", key, "1"]).unwrap()), "OK");
    }
    cluster.neoctl("export --namespace=1 --resume-writes").unwrap();
    assert_eq!(show(&client.insist(&["SET", "a", "1"]).unwrap()), "OK");
}

#[test]
fn an_export_does_not_go_on_from_a_copy_that_was_put_back() {
    let ((mut source, _), target) = (source_with(&[], &[&["RPUSH jobs a"]]), redis_with(&[], &[]));
    let copy = histories::copy_of(&mut source);
    let mut tool = follow(&source, &target);
    catch_up(&mut tool, &source, &target);
    histories::put_back(&mut source, &copy);
    run_all(&mut source.connect().unwrap(), &["RPUSH jobs b"]);
    assert_fails(tool, "--full-copy");
    assert_fails(start(&source, &target, &["--follow"]), "--full-copy");
    assert_eq!(ask(&mut target.connect().unwrap(), "LLEN jobs"), "1");
}

#[test]
fn a_clock_that_is_ahead_hides_no_difference() {
    if !sandbox::test("migration::mirror::a_clock_that_is_ahead_hides_no_difference") {
        return;
    }
    let ((source, _), target) = (source_with(&[], &[&["SET k v EX 3600"]]), redis_with(&[], &[]));
    let _tool = follow(&source, &target);
    run_all(&mut target.connect().unwrap(), &["DEL k"]);
    let machine = Machine::new("tool").unwrap();
    machine.set_clock(7_200_000).unwrap();
    let mut cut_over = neoctl(&source, &["export", "-w", "--to", &url(&target), "--cut-over"]);
    assert_fails(Tool::start(cut_over.envs(machine.environment())).unwrap(), "clock is ahead");
}
