//! Failovers and shutdowns of the source, and merges of the target.

use rustix::process::Signal;

use super::*;
use crate::scenario::Scenario;

fn replicate(standby: &Server, master: &Server) {
    let mut connection = standby.connect().unwrap();
    run_all(&mut connection, &[&format!("REPLICAOF 127.0.0.1 {}", master.port())]);
    until("the link", || ask(&mut connection, "INFO replication").contains("link_status:up"));
}

fn fail_over(oracle: Oracle) {
    let arguments = ["--repl-diskless-sync-delay", "0"];
    let [master, standby] = [(); 2].map(|()| oracle.start(&arguments).unwrap());
    let (target, mut old) = (neokv(&[]), master.connect().unwrap());
    let mut tool = start(&target, &master, &[]);
    catch_up(&mut tool, &master);
    replicate(&standby, &master);

    // The tool is the first replica, and the first to have everything.
    standby.pause().unwrap();
    run_all(&mut old, &["INCR n"]);
    catch_up(&mut tool, &master);
    run_all(&mut old, &["FAILOVER"]);
    standby.resume().unwrap();
    until("the choice", || ask(&mut old, "INFO replication").contains("role:slave"));
    assert_eq!(info(&mut old, "replication", "master_port"), u64::from(standby.port()));

    let mut new = standby.connect().unwrap();
    until("the new master", || ask(&mut new, "INCR n") == "2");
    drop(tool);
    let (mut tool, mut ours) = (start(&target, &standby, &[]), target.connect().unwrap());
    until("the write", || !tool.has_succeeded().unwrap() && ask(&mut ours, "GET n") == r#""2""#);
}

#[test]
fn failover_picks_a_real_replica() {
    fail_over(Oracle::Redis);
}

#[test]
fn failover_picks_a_real_replica_with_valkey() {
    fail_over(Oracle::Valkey);
}

#[test]
fn a_source_shuts_down_once_the_target_has_everything() {
    let (mut source, target) = (redis_with(&["--shutdown-timeout", "9999"], &[]), neokv(&[]));
    let mut tool = start(&target, &source, &[]);
    catch_up(&mut tool, &source);
    run_all(&mut source.connect().unwrap(), &["INCR n"]);
    source.signal(Signal::TERM).unwrap();
    until("the shutdown", || source.exited().unwrap().is_some());
    check(&mut target.connect().unwrap(), &[("GET n", r#""1""#)]);
}

/// As with Sentinel, the old master stays one for a while after the promotion.
#[test]
fn it_resumes_after_a_failover_unless_the_old_master_took_a_write() {
    let hello = "PUBLISH __sentinel__:hello 127.0.0.1,26379";
    for last in [hello, "INCR n", "FLUSHDB", LIBRARY] {
        let (master, standby) = (redis_with(&[], &[]), redis_with(&[], &[]));
        let (mut old, mut new) = (master.connect().unwrap(), standby.connect().unwrap());
        let target = neokv(&["--initial-regions=2"]);
        let mut tool = start(&target, &master, &[]);
        catch_up(&mut tool, &master);
        replicate(&standby, &master);
        run_all(&mut old, &["SELECT 3", "INCR n"]);
        until("both replicas", || ask(&mut old, "WAIT 2 200") == "2");
        run_all(&mut new, &["REPLICAOF NO ONE", "SELECT 3", "INCR n"]);
        run_all(&mut old, &["SELECT 0", last, hello]);
        until("the message", || ask(&mut old, "WAIT 1 200") == "1");
        drop(tool);

        let mut tool = start(&target, &standby, &[]);
        if last == hello {
            catch_up(&mut tool, &standby);
            check(&mut target.connect().unwrap(), &[("SELECT 3", "OK"), ("GET n", r#""2""#)]);
            assert_equal(&target, &standby);
        } else {
            assert!(failure(tool).contains("the source lacks writes"), "{last}");
        }
        assert_eq!(info(&mut new, "stats", "sync_full"), 0);
    }
}

#[test]
fn it_resumes_after_the_merge_that_its_error_advises() {
    let cluster = Scenario::start(3, &["--proxy", "--cluster-mode=no"]);
    cluster.neoctl("meta settings --split off").unwrap();
    let source = redis_with(&[], &[&["RPUSH a 1 2 3"]]);
    let mut client = source.connect().unwrap();
    let follow = || Tool::follow(&cluster, &url(&source)).unwrap();
    let mut tool = follow();
    catch_up(&mut tool, &source);
    // The keys b, c and a are in the first, second and third Region.
    run_all(&mut client, &["INCR c", "MULTI", "INCR c", "RPOPLPUSH a b", "EXEC", "INCR c"]);
    for left in [2, 1] {
        let said = failure(tool);
        assert!(said.contains("are in different Regions"), "{said}");
        assert_eq!(cluster.call("GET c"), r#""1""#);
        let mut regions = cluster.descriptors().unwrap();
        regions.sort_by_key(|region| region.slots.start);
        until("the merge", || cluster.meta().merge(regions[0].id, regions[1].id).is_ok());
        cluster.wait_for_regions(left).unwrap();
        tool = follow();
    }
    catch_up(&mut tool, &source);
    assert_eq!(cluster.call("GET c"), r#""3""#);
    assert_eq!(cluster.call("LRANGE b 0 -1"), r#"["3"]"#);
    cluster.neoctl(&format!("import --cut-over --max-pause=60s --from={}", url(&source))).unwrap();
    assert_eq!(cluster.call("KEYS neoctl:*"), "[]");
    assert_eq!(info(&mut client, "stats", "sync_full"), 1);
}
