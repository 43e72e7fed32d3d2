//! The header tells the health on every screen, and is green only if all is well.

use std::time::Duration;

use neoctl::playground::{Playground, until};
use neoctl::redis::{Connection, Credentials};
use neoctl::survey::{SourceKind, Survey};
use neokv_inspect::online::Bucket;
use neotui::export::Format;
use neotui::poll::{Poller, Sample};
use neotui::update::Message;
use neotui::view::cells;
use ratatui::style::Color;

use crate::busy::{self, HEALTHY};
use crate::golden::Program;

/// Checks the header of every screen, at three widths.
#[track_caller]
fn assert_health(program: &mut Program, health: &str, reason: &str) {
    for width in [40, 80, 160] {
        program.0.send(Message::Resized((width, 24).into()));
        for screen in 1..=9 {
            program.0.press(&screen.to_string());
            let header = program.export(Format::Text).lines().nth(1).unwrap().to_owned();
            assert!(header.split(' ').any(|word| word == health), "{header}");
            assert!(width < 160 || header.contains(reason), "{header}");
            let cells = cells(&program.0.model);
            let is_green = (0..width).any(|x| cells[(x, 1)].fg == Color::Green);
            assert_eq!(is_green, health == "HEALTHY", "{header}");
        }
    }
}

/// A healthy poll, and then one with this change.
fn after(change: impl FnOnce(&mut Survey, &mut Sample)) -> Program {
    let mut program = Program::new();
    program.busy([HEALTHY - 1].into_iter());
    let (mut survey, mut sample) = busy::poll(HEALTHY);
    change(&mut survey, &mut sample);
    program.0.polled(survey.at_ms, Ok((survey, sample)));
    program
}

fn lose(survey: &mut Survey, store: u64) {
    survey.stores.insert(store, None);
    survey.regions.values_mut().for_each(|region| drop(region.replicas.remove(&store)));
}

/// Region 3's leader reaches this many fewer followers, although their stores answer the poll.
fn cut_off(survey: &Survey, sample: &mut Sample, followers: usize) {
    let (region, leader) = (&survey.regions[&3], survey.regions[&3].leader().unwrap());
    let peers = region.descriptor.peers.iter().filter(|peer| peer.store != leader);
    let silent = peers.map(|peer| peer.id).take(followers).collect();
    sample.metrics.get_mut(&leader).unwrap().silent_peers = silent;
}

#[test]
fn every_failure_shows_on_every_screen() {
    type Change = fn(&mut Survey, &mut Sample);
    let cases: [(Change, &str, &str); 13] = [
        (|_, _| {}, "HEALTHY", "LIVE"),
        (
            |_, it| it.signs.stores.entry(2).or_default().flow.cause = "expiry".into(),
            "HEALTHY",
            "expiry limits writes on store 2",
        ),
        (
            |_, it| it.signs.stores.entry(2).or_default().flow.expiry_lag_ms = 61_000,
            "DEGRADED",
            "store 2 has an expiry backlog",
        ),
        (|it, _| drop(it.stores.insert(4, None)), "DEGRADED", "store 4 is unreachable"),
        (|it, _| lose(it, 2), "UNAVAILABLE", "Region 2 has no leader"),
        (
            |it, _| it.regions.get_mut(&3).unwrap().replicas.retain(|store, _| *store == 3),
            "UNAVAILABLE",
            "Region 3 has no quorum",
        ),
        (|it, sample| cut_off(it, sample, 1), "DEGRADED", "a voter that the leader cannot reach"),
        (|it, sample| cut_off(it, sample, 2), "UNAVAILABLE", "Region 3 has no quorum"),
        (|it, _| drop(it.regions.remove(&1)), "UNAVAILABLE", "4096 slots have no Region"),
        (|it, _| it.problem = Some("no meta server".into()), "UNKNOWN", "WAITING"),
        (|_, it| it.warnings.push("meta server m:1 is gone".into()), "DEGRADED", "m:1 is gone"),
        (
            |_, it| {
                let usage = it.metrics.get_mut(&2).unwrap().usage.as_mut().unwrap();
                usage.disk.as_mut().unwrap().low = true;
            },
            "DEGRADED",
            "store 2 is out of disk space",
        ),
        (
            |it, _| {
                [2, 3].into_iter().for_each(|store| lose(it, store));
                it.stores.retain(|store, _| *store == 1);
                it.kind = SourceKind::Server;
            },
            "UNKNOWN",
            "use --meta",
        ),
    ];
    for (change, health, reason) in cases {
        assert_health(&mut after(change), health, reason);
    }
}

#[test]
fn without_a_recent_answer_nothing_is_healthy() {
    assert_health(&mut Program::new(), "UNKNOWN", "");
    let (mut program, at_ms) = (after(|_, _| {}), busy::poll(HEALTHY).0.at_ms);
    let left = program.0.model.set_time(at_ms + 1000);
    assert_health(&mut program, "HEALTHY", "LIVE");
    program.0.model.set_time(at_ms + 1000 + u64::try_from(left.as_millis()).unwrap());
    assert_health(&mut program, "UNKNOWN", "STALE");
    program.0.press("1");
    let screen = program.export(Format::Text);
    assert!(!screen.contains("No problems found") && !screen.contains(" up "), "{screen}");
    program.0.polled(at_ms + 9000, Err("connection refused".into()));
    assert_health(&mut program, "UNREACHABLE", "connection refused");
}

#[test]
fn at_80_by_24_the_reason_is_whole_and_the_focus_stays() {
    type Change = fn(&mut Survey, &mut Sample);
    const LONG: &str = "failed to reach the meta servers at 10.0.0.1:8010, 10.0.0.2:8010 and \
                        10.0.0.3:8010: connection refused";
    let header = |program: &Program| {
        let screen = program.export(Format::Text);
        let lines = screen.lines().skip(1).take_while(|line| !line.starts_with('┌'));
        lines.collect::<Vec<_>>().join(" ")
    };
    let cases: [(Change, &str); 3] = [
        (|it, sample| cut_off(it, sample, 1), "Region 3 has a voter that the leader cannot reach"),
        (|_, it| it.warnings.push(LONG.into()), LONG),
        (|it, _| it.problem = Some(LONG.into()), LONG),
    ];
    for (change, reason) in cases {
        let mut program = after(change);
        program.0.send(Message::Resized((80, 24).into()));
        for screen in 1..=9 {
            program.0.press(&screen.to_string());
            let header = header(&program);
            assert_eq!(header.matches(reason).count(), 1, "{header}");
            assert!(header.starts_with("slot 0 › Region 1 › store"), "{header}");
        }
    }
    // An endless reason leaves the screen to the panes.
    let mut program = after(|_, it| it.warnings.push(LONG.repeat(100)));
    program.0.send(Message::Resized((80, 24).into()));
    let header = header(&program);
    assert!(header.ends_with('…') && header.chars().count() < 4 * 81, "{header}");
}

#[test]
fn a_pause_hides_no_failure() {
    let mut program = after(|_, _| {});
    program.0.press("space");
    assert_health(&mut program, "HEALTHY", "PAUSED");
    program.busy([HEALTHY + 1].into_iter());
    assert_health(&mut program, "DEGRADED", "store 1 is unreachable");
}

#[test]
fn findings_have_the_colour_of_their_severity() {
    let colour_of = |program: &Program, words: &str| {
        let (screen, cells) = (program.export(Format::Text), cells(&program.0.model));
        let mut lines = (0..).zip(screen.lines());
        let found =
            lines.find_map(|(y, line)| Some((line[..line.find(words)?].chars().count(), y)));
        let (x, y) = found.unwrap_or_else(|| panic!("no {words:?} in\n{screen}"));
        cells[(u16::try_from(x).unwrap(), y)].fg
    };
    let mut program = Program::new();
    program.store("damaged");
    program.0.press("z");
    assert_eq!(colour_of(&program, "error  Region 1"), Color::LightRed);
    assert_eq!(colour_of(&program, "read it with that release"), Color::LightRed);
    assert_eq!(colour_of(&program, "keep a copy"), Color::Reset);
    assert_eq!(colour_of(&program, "note  the server"), Color::Cyan);
    let mut program = Program::new();
    program.store("small");
    program.0.press("z");
    assert_eq!(colour_of(&program, "No problems found"), Color::Green);
    let program = after(|survey, _| drop(survey.stores.insert(4, None)));
    assert_eq!(colour_of(&program, "warning  store 4"), Color::Yellow);
    assert!(!program.export(Format::Text).contains("No problems found"));
}

#[test]
fn a_real_server_reports_its_latency_syncs_and_usage() {
    let mut alone = Playground::temporary().unwrap();
    alone.start_alone(&[]).unwrap();
    let (mut poller, mut program) = (Poller::new(&alone.target()).unwrap(), Program::new());
    program.0.ask = Box::new(busy::answer);
    let mut poll = |at_ms| {
        let poll = poller.poll(at_ms).unwrap();
        let metrics = poll.1.metrics[&1].clone();
        program.0.polled(at_ms, Ok(poll));
        (metrics, program.export(Format::Text))
    };
    let timeout = Duration::from_secs(60);
    let mut client = Connection::open(&alone.address(1), &Credentials::default(), timeout).unwrap();
    let (before, _) = poll(0);
    (0..25).for_each(|key| drop(client.call(&["SET", &format!("key:{key}"), "value"]).unwrap()));
    // Blocked time is not latency. The reply also shows that the writes have been counted.
    client.call(&["BLPOP", "empty", "2"]).unwrap();
    let (after, screen) = poll(20_000);
    let total = |buckets: &[Bucket]| buckets.iter().map(|bucket| bucket.count).sum::<u64>();
    assert!((25..=30).contains(&(total(&after.latency) - total(&before.latency))));
    assert!(total(&after.fsync) - total(&before.fsync) >= 25);
    assert!(after.latency.last().unwrap().upper_bound_ns < 2_000_000_000);
    let usage = after.usage.unwrap();
    assert!(usage.keys == Some(25) && usage.memory > Some(1 << 20) && usage.wal > 0, "{usage:?}");
    assert!(screen.contains("HEALTHY") && !screen.contains("nothing measured"), "{screen}");
    alone.process("store-1").unwrap().kill();
    until("the files are shown", || Ok(poll(40_000).1.find("OFFLINE"))).unwrap();
}

#[test]
fn a_real_leader_reports_the_peers_that_it_cannot_reach() {
    let mut cluster = Playground::temporary().unwrap();
    cluster.start_cluster(1, 1).unwrap();
    let mut poller = Poller::new(&cluster.target()).unwrap();
    let mut silent_is = |expected: &[u64]| {
        let mut poll = || {
            let (survey, sample) = poller.poll(0).ok()?;
            let region = survey.regions.into_values().next()?;
            (sample.metrics.get(&region.leader()?)?.silent_peers == expected).then_some(region)
        };
        until("the leader reports its silent peers", || Ok(poll())).unwrap()
    };
    let peer = silent_is(&[]).descriptor.peers.into_iter().find(|it| it.store == 3).unwrap();
    cluster.process("store-3").unwrap().kill();
    silent_is(&[peer.id]);
}

#[test]
fn the_events_of_a_merged_region_remain() {
    let mut program = after(|survey, _| drop(survey.regions.remove(&2)));
    program.0.send(Message::Resized((120, 60).into()));
    let screen = program.export(Format::Text);
    assert!(screen.contains("Region 2 → 2 + 3 at slot 9000"), "{screen}");
}

#[test]
fn an_outage_is_shown_while_it_lasts_although_the_leader_hangs() {
    let mut cluster = Playground::temporary().unwrap();
    cluster.start_cluster(1, 1).unwrap();
    let mut target = cluster.target();
    // No poll may wait for this.
    target.cluster.timeout = Duration::from_secs(3600);
    let mut poller = Poller::new(&target).unwrap();
    poller.keep_live();
    let mut program = Program::new();
    program.0.ask = Box::new(busy::answer);
    let mut await_health = |health: &str| {
        let mut poll = || {
            let poll = poller.poll(0).unwrap();
            let leader = poll.0.regions.values().next().unwrap().leader();
            program.0.polled(0, Ok(poll));
            let screen = program.export(Format::Text);
            screen.lines().nth(1).unwrap().contains(health).then_some(leader)
        };
        until(health, || Ok(poll())).unwrap()
    };
    let leader = await_health("HEALTHY").unwrap();
    // With a follower, so that the outage lasts until the test ends it.
    let [leader, follower] = [leader, leader % 3 + 1].map(|store| format!("store-{store}"));
    cluster.process(&leader).unwrap().set_paused(true);
    cluster.process(&follower).unwrap().set_paused(true);
    assert_eq!(await_health("UNAVAILABLE"), None);
    cluster.process(&follower).unwrap().set_paused(false);
    assert!(await_health("DEGRADED").is_some());
    cluster.process(&leader).unwrap().set_paused(false);
    await_health("HEALTHY");
}
