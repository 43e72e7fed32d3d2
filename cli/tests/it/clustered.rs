//! A real cluster: leaders and replicas move as they are asked to, and a lost majority is
//! recovered.

use neoctl::capture::Capture;
use neoctl::playground::until;
use neoctl::survey::Surveyor;
use neoctl::target::About;
use neokv_encoding::slot::SlotRange;

use crate::real::{Real, column};

impl Real {
    /// Lets a store lead Region 4.
    pub fn transfer(&self, store: u64) {
        self.until(&format!("region transfer 4 {store} -w"), "Started an operator");
        self.until("meta operators", "No operators are in progress");
        self.until("slot map", &format!("{store}(leader)"));
    }

    /// Waits for a message, as `FROM TO KIND OUTCOME` or a part of that.
    #[track_caller]
    fn has_sent(&self, message: &str) {
        let found = until(message, || {
            let all = self.json("raft messages")["messages"].take();
            let fields = ["from_store", "to_store", "kind", "outcome"];
            let mut all = all
                .as_array()
                .unwrap()
                .iter()
                .map(|it| fields.map(|field| it[field].to_string()).join(" ").replace('"', ""));
            Ok(all.find(|line| line.contains(message)))
        });
        assert!(found.is_ok(), "no {message} in\n{}", self.run("raft messages").1);
    }

    pub fn write(&self, line: &str) {
        until(line, || Ok((self.redis(line) == "OK").then_some(()))).unwrap();
    }

    /// The option that names the directory of a process.
    fn dir(&mut self, process: &str) -> String {
        format!("--dir {}", self.0.process(process).unwrap().data().display())
    }

    pub fn kill(&mut self, store: u16) {
        self.0.process(&format!("store-{store}")).unwrap().kill();
    }

    fn start(&mut self, store: u16) {
        self.0.process(&format!("store-{store}")).unwrap().start().unwrap();
    }
}

#[test]
fn keys_come_from_the_leaders_of_all_regions() {
    let real = Real::cluster(3);
    ["a", "b", "c"].iter().for_each(|key| real.write(&format!("SET {key} 1")));
    assert_eq!(column(&real.json("keys list")["keys"], "/key/decoded"), ["b", "c", "a"]);
    let first = real.json("keys list --limit 2");
    let rest = real.json(&format!("keys list --from {}", first["cursor"]));
    assert_eq!((&first["more"], &rest["more"]), (&true.into(), &false.into()));
    assert_eq!(column(&rest["keys"], "/key/decoded"), ["a"]);
    assert_eq!(column(&real.json("region sibling 4")["ranges"], "/region"), ["4", "8"]);
    assert_eq!(real.json("keys count")["keys"], 3);
    assert_eq!(column(&real.json("region size")["rows"], "/keys"), ["1", "1", "1"]);
    real.says("raft log", 2, "a Region id is required");
    real.says("cf stats", 2, "a store id is required");
    real.says("cf stats --store 77", 1, "known ids: 1, 2, 3");
    real.says(
        &format!("--server {} raft log --limit 0", real.0.target().cluster.meta[0]),
        0,
        "put {meta}cluster",
    );
}

#[test]
fn the_history_of_a_key_follows_splits_and_merges() {
    let real = Real::cluster(1);
    real.says("meta settings --split off --merge off -w", 0, "");
    let reshape = |line: &str, regions: usize| {
        real.until(&format!("region {line} -w"), "Started an operator");
        real.until("meta operators", "No operators are in progress");
        let listed = || column(&real.json("region list")["regions"], "/region").len();
        until(line, || Ok((listed() == regions).then_some(()))).unwrap();
    };
    // A command that is refused while its Region changes has no effect.
    let write = |line: &str, reply: &str| {
        until(line, || Ok((real.redis(line) == reply).then_some(()))).unwrap();
    };
    let history = |key: &str| {
        let answer = real.json(&format!("time {key}"));
        let values = column(&answer["entries"], "/value/elements/0/value/decoded");
        real.says(&format!("time {key}"), 0, "Log entries in Region 4 that write to");
        (answer["region"].to_string(), values, answer["merged_from"].to_string())
    };
    // "b" is in slot 3300, and "a" in slot 15495.
    write("INCR a", "1");
    write("INCR b", "1");
    reshape("split 4 --at 8000", 2);
    write("INCR a", "2");
    let (child, values, _) = history("a");
    assert_eq!(values, ["1", "2"]);
    reshape(&format!("split {child} --at 12000"), 3);
    write("EVAL return(redis.call('INCR','a')) 1 a", "3");
    write("INCR a", "4");
    let (grandchild, values, _) = history("a");
    assert_eq!(values, ["1", "2", "3", "4"]);
    let entries = real.json("time a")["entries"].take();
    assert_eq!(column(&entries, "/region"), ["4", &child, &grandchild, &grandchild]);
    real.says(&format!("raft replay {} --region 4", entries[0]["index"]), 0, "→ \"1\"");

    reshape(&format!("merge {child} {grandchild}"), 2);
    reshape(&format!("merge 4 {child}"), 1);
    for (line, reply) in [("INCR a", "5"), ("INCR a", "6"), ("INCR b", "2"), ("INCR b", "3")] {
        write(line, reply);
    }
    let (_, values, merged_from) = history("a");
    assert_eq!(values, ["1", "null", "6"]);
    assert_eq!(merged_from, child);
    assert_eq!(history("b").1, ["1", "2", "3"]);
}

#[test]
fn a_leader_and_a_replica_move_and_the_timeline_tells_why() {
    let mut real = Real::cluster(1);
    real.transfer(1);
    real.transfer(2);
    real.says("raft timeline", 0, "store 1 transferred leadership (requested by a user)");
    let traced = real.json("trace -w SET a 1");
    assert!(traced["write"].is_object(), "{traced}");
    let steps = column(&traced["write"]["steps"], "/kind");
    let place = |kind| steps.iter().position(|step| step == kind).unwrap();
    assert!(
        place("acknowledged") < place("committed") && place("committed") < place("applied"),
        "{steps:?}"
    );
    let followed = real.json("trace -w --store 3 INCR n");
    assert!(
        followed["redirects"][0].as_str().unwrap().starts_with("store 3 replied (error) MOVED")
    );
    assert_eq!((&followed["store"], real.redis("GET n")), (&2.into(), "1".into()));
    real.has_sent("1 2 transfer_leader");
    real.has_sent("2 1 append accepted");
    real.has_sent("2 3 heartbeat accepted");
    real.has_sent("2 3 confirm accepted");
    real.until("raft messages", "vote granted");
    real.until("wal --store 2 --family raft_state --limit 0", "vote");

    real.says("region remove-peer 4 3 -w", 4, "not confirmed");
    real.until("region remove-peer 4 3 -w --yes", "Started an operator");
    real.until("raft timeline", "store 3 installs a snapshot");
    real.has_sent("2 3 snapshot accepted");
    real.until("region list", " 1-4 ");
    real.until("region check", "No problems found");
    real.says("get a --store 3", 0, "\"1\"");

    real.kill(2);
    real.until("raft timeline", "the process of store 2 exited");
    real.says("raft timeline", 0, "store 2 is unreachable and was skipped");
    real.says("region check", 1, "the replica on store 2 is unreachable");
    real.says("get a --store 2", 3, "NEO-C-0006");
    real.has_sent(" 2 vote no_answer");

    // Whoever leads now has no majority after this.
    let peers = real.json("region peers 4")["rows"].take();
    let leads = |store| {
        peers.as_array().unwrap().iter().any(|it| it["store"] == store && it["role"] == "leader")
    };
    let (leader, follower) = if leads(1) { (1, 3) } else { (3, 1) };
    real.kill(follower);
    let line = format!("trace --store {leader} GET a");
    until("exit code 6", || Ok((real.run(&line).0 == 6).then_some(()))).unwrap();
}

#[test]
fn after_a_survey_questions_go_to_a_leader_that_the_meta_servers_do_not_know() {
    let mut real = Real::cluster(1);
    real.transfer(1);
    let mut target = real.0.target();
    // Each survey waits so long for the meta server that is gone.
    target.cluster.timeout = std::time::Duration::from_secs(2);
    let mut surveyor = Surveyor::new(&target).unwrap();
    until("a survey", || Ok(surveyor.survey(0).ok())).unwrap();
    real.0.process("meta-1").unwrap().kill();
    real.kill(1);
    let leader = until("a new leader", || Ok(surveyor.survey(0)?.region(4)?.leader())).unwrap();
    let (source, _) = until("its answer", || Ok(target.open(About::Slot(0), 0).ok())).unwrap();
    assert_eq!(source.identity.unwrap().store_id, leader);
}

#[test]
fn a_region_goes_on_from_its_last_replica_although_that_missed_a_change_of_peers() {
    let mut real = Real::cluster(1);
    real.transfer(2);
    real.write("SET kept 1");
    real.until("get kept --store 1", "\"1\"");
    real.says("recover plan --lost 2,3", 4, "store 2 is not lost");
    // Without store 1 the others go on, and give the Region a peer in place of that on store 3.
    real.kill(1);
    real.until("trace -w SET gone 1", "OK");
    real.0.add_store(4).unwrap();
    let fourth = column(&real.json("store list")["stores"], "/id").pop().unwrap();
    real.until(&format!("region add-peer 4 {fourth} --replace 3 -w"), "Started an operator");
    real.until("region list", " 1-4 ");
    real.kill(2);
    real.kill(4);
    let (copy, dir) = (tempfile::tempdir().unwrap(), real.0.process("store-1").unwrap().data());
    std::process::Command::new("cp").arg("-rT").args([&dir, copy.path()]).status().unwrap();
    real.start(1);

    let lost = format!("--lost 2,{fourth}");
    let apply = format!("recover apply {} {lost}", dir.display());
    real.until(&format!("recover plan {lost}"), "Stop store 1");
    real.says(
        "recover plan --lost 2",
        4,
        &format!("store {fourth} is unreachable and may have a newer log"),
    );
    real.says(
        &format!("recover apply {} {lost} -w --yes", copy.path().display()),
        4,
        "appears to be a copy",
    );
    real.says(&format!("{apply} -w --yes"), 4, "in use");
    real.kill(1);
    real.says(
        &format!("recover plan {lost}"),
        4,
        "store 1 is unreachable and may have a newer log",
    );
    real.says(&apply, 4, "--write");
    real.says(&format!("{apply} -w"), 4, "not confirmed");
    real.says(&format!("{apply} --dry-run"), 0, "the only voter of Regions 4");
    real.says(&format!("{apply} -w --yes"), 0, "Start store 1");
    real.start(1);
    real.write("SET after 1");
    assert_eq!(real.redis("GET kept"), "1");
    real.says(&format!("recover plan {lost}"), 1, "No Regions need recovery");

    // The meta servers believe it, and add replicas again.
    real.0.add_store(5).unwrap();
    real.until("region consistency", "3 replicas");
    real.until("doctor", "No problems found");
    real.says("verify --store 1", 0, "All rows are consistent");
}

#[test]
fn keys_of_a_leader_that_is_gone_are_marked_and_the_others_are_listed() {
    let mut real = Real::cluster(3);
    ["a", "b", "c"].iter().for_each(|key| real.write(&format!("SET {key} 1")));
    // The target keeps the leaders of this survey, as meta servers do until they hear of others.
    let target = real.0.target();
    let mut surveyor = Surveyor::new(&target).unwrap();
    until("a leader on each store", || {
        let survey = surveyor.survey(0)?;
        let wrong =
            survey.regions.iter().zip(1..).find(|((_, it), store)| it.leader() != Some(*store));
        let moved =
            wrong.map(|((id, _), store)| real.run(&format!("region transfer {id} {store} -w")));
        Ok(moved.is_none().then_some(()))
    })
    .unwrap();
    real.kill(2);
    let capture = Capture { target, columns: 200, may_write: false, password: None };
    let page = capture.page("keys list", 0).unwrap();
    assert!(page.contains("Region 8 has no reachable leader"), "{page}");
    assert_eq!(["\"b\"", "\"c\"", "\"a\""].map(|key| page.contains(key)), [true, false, true]);
}

#[test]
fn keys_of_a_leader_that_is_deposed_or_has_no_quorum_are_marked() {
    let mut real = Real::cluster(1);
    real.transfer(1);
    // The target keeps the leader of its last survey.
    let target = real.0.target();
    let mut surveyor = Surveyor::new(&target).unwrap();
    let mut survey_until_led_by = |store: u64| {
        until("the leader", || {
            Ok(surveyor.survey(0)?.region(4)?.leader().filter(|it| *it == store))
        })
        .unwrap();
    };
    let until_marked = |expected: bool| {
        until("the expected marks", || {
            let headers =
                [target.open(About::Slot(0), 0)?.1, target.keyspace(SlotRange::ALL, 0)?.header];
            let marks = headers.map(|it| it.problems().concat().contains("may be out of date"));
            Ok((marks == [expected; 2]).then_some(()))
        })
        .unwrap();
    };
    survey_until_led_by(1);
    real.transfer(2);
    until_marked(true);
    survey_until_led_by(2);
    until_marked(false);
    real.kill(1);
    real.kill(3);
    until_marked(true);
}

#[test]
fn trace_follows_a_redirect_without_any_meta_server() {
    let mut real = Real::cluster(1);
    // Store 4 has no replica.
    real.0.add_store(4).unwrap();
    let fourth = real.dir("store-4");
    real.until(&format!("{fourth} trace GET n"), "(nil)");
    let stores = real.json("store list")["stores"].take();
    real.0.process("meta-1").unwrap().kill();
    let mut sources: Vec<_> =
        column(&stores, "/store_address").iter().map(|it| format!("--server {it}")).collect();
    sources.push(fourth);
    let mut followed = 0;
    for (source, count) in sources.iter().zip(1..) {
        let traced = real.json(&format!("{source} trace -w INCR n"));
        assert_eq!(traced["reply"]["text"], format!("(integer) {count}"), "{traced}");
        assert!(traced["write"]["index"].is_u64(), "{traced}");
        followed += column(&traced["redirects"], "").len();
    }
    assert!(followed >= 4, "only one store leads");
}

#[test]
fn one_meta_server_tells_what_it_has_recorded_dead_or_alive() {
    let mut real = Real::cluster(2);
    real.says("store label 2 zone=b -w", 0, "zone=b");
    let mut put = real.command("namespace put 7 --name shop -w");
    assert!(put.env("NEOKV_TOKEN", "secret").output().unwrap().status.success());
    real.says("meta settings --labels zone -w", 0, "zone");
    let recorded = |real: &Real, source: &str| {
        let ask = |line| real.json(&format!("{source} {line}"));
        let (stores, map) = (ask("store list"), ask("slot map"));
        let fields = ["/id", "/wish", "/regions", "/client_address", "/labels"];
        (
            fields.map(|field| column(&stores["stores"], field)),
            ["/start", "/region", "/stores"].map(|field| column(&map["ranges"], field)),
            column(&ask("slot of a b")["keys"], "/region/id"),
            column(&ask("store show 2")["replicas"], "/peer"),
            column(&ask("meta members")["servers"], "/status/id"),
            ["meta settings", "meta schema"].map(ask),
        )
    };
    let (live, dir) = (recorded(&real, ""), real.dir("meta-1"));
    assert_eq!(recorded(&real, &format!("--server {}", real.0.target().cluster.meta[0])), live);
    real.0.process("meta-1").unwrap().kill();
    let replayed = format!("{dir} --replay");
    assert_eq!(recorded(&real, &replayed), live);

    let store = real.json(&format!("{replayed} store show 2"));
    assert!(store["state"] == "unknown" && store["leaders"].is_null(), "{store}");
    let last = real.json(&format!("{dir} meta members"))["servers"][0]["status"]["last"].take();
    for (line, exit, words) in [
        ("keys list", 0, "{meta}cluster"),
        ("keys count", 1, "meta server 1"),
        ("dump-key {meta}region/0000000000000004", 0, "Region 4, slots 0-8191"),
        (&format!("raft entry {last}"), 0, " WriteRequest"),
        ("get a", 2, "a meta server has no user keys"),
        ("store drain 2 -w", 2, "requires a live cluster"),
        ("meta tso", 2, "requires a live cluster"),
    ] {
        real.says(&format!("{replayed} {line}"), exit, words);
    }
}

#[test]
fn a_consistency_check_finds_a_leader_that_has_just_moved() {
    let mut real = Real::cluster(1);
    for store in [1, 2, 3] {
        let is_there = || real.run("slot map").1.contains(&format!("{store}(leader)"));
        real.until(&format!("region transfer 4 {store} -w"), "Started an operator");
        until("the leader has moved", || {
            real.says("region consistency", 0, "3 replicas");
            Ok(is_there().then_some(()))
        })
        .unwrap();
    }
    // The meta server still names store 3. Its successor compares the two replicas that are left.
    real.kill(3);
    let region = real.json("region consistency --timeout 60")["regions"][0].take();
    let digests = column(&region["replicas"], "/digest");
    assert_eq!(digests.iter().filter(|it| *it != "null").count(), 2, "{region}");
}

#[test]
fn the_vote_requests_that_a_lone_candidate_holds_back_are_shown() {
    let mut real = Real::cluster(1);
    real.transfer(2);
    real.kill(3);
    real.kill(2);
    real.has_sent("vote not_sent_unreachable");
    real.says("raft messages --width 200", 0, "; not sent: store unreachable");
}
