//! The keys that change a cluster do so only with `--write`, and only after `y`.

use neoctl::playground::{Playground, until};
use neoctl::survey::{Survey, Surveyor};
use neotui::export::Format;

use crate::busy::{self, HEALTHY};
use crate::golden::Program;
use crate::tmux::Terminal;

/// Waits until the cluster itself, not the screen, is in a state.
#[track_caller]
fn reaches(cluster: &Playground, what: &str, is_so: impl Fn(&Survey) -> bool) -> Survey {
    let mut surveyor = Surveyor::new(&cluster.target()).unwrap();
    let is_led = |it: &Survey| it.regions.values().all(|region| region.leader().is_some());
    until(what, || Ok(surveyor.survey(0).ok().filter(|it| is_led(it) && is_so(it)))).unwrap()
}

/// Presses a key and confirms. The meta servers refuse a change until they have heard of the last.
#[track_caller]
fn confirm(terminal: &Terminal, key: &str, command: &str) {
    until(command, || {
        terminal.press(key);
        terminal.shows(&format!("neoctl {command}"));
        terminal.shows("y confirms");
        terminal.press("y");
        let screen = terminal.shows_any(&["started: ", "failed (", "the cluster has changed"]);
        Ok(screen.contains("started: ").then_some(()))
    })
    .unwrap();
}

#[test]
fn keys_transfer_split_merge_and_drain() {
    let (terminal, mut cluster) = (Terminal::new(), Playground::temporary().unwrap());
    cluster.start_cluster(1, 1).unwrap();
    let meta = cluster.target().cluster.meta[0].clone();
    let survey = reaches(&cluster, "a leader", |it| it.regions.len() == 1);
    let (&id, region) = survey.regions.first_key_value().unwrap();
    let leader = region.leader().unwrap();

    terminal.start(&format!("neotui --meta {meta}"));
    terminal.shows("HEALTHY");
    for (key, verb) in [("T", "transfer"), ("S", "split"), ("M", "merge"), ("D", "drain")] {
        terminal.press(key);
        terminal.shows(&format!("cannot {verb}: neotui is read-only; restart it with --write"));
    }
    terminal.press("q");
    terminal.shows("exit=0");

    terminal.start(&format!("neotui --meta {meta} --write --interval 200ms"));
    terminal.shows("HEALTHY");
    terminal.press("M");
    terminal.shows(&format!("cannot merge: Region {id} is the only Region"));
    terminal.press("S");
    terminal.shows(&format!("neoctl region split {id} --write"));
    terminal.press("Enter");
    terminal.shows("cancelled; nothing was changed");

    // The selected row is the new leader.
    let (row, store) = if leader == 3 { ("Home", 1) } else { ("G", 3) };
    terminal.press(row);
    confirm(&terminal, "T", &format!("region transfer {id} {store} --write"));
    let survey = reaches(&cluster, "a transfer", |it| it.regions[&id].leader() == Some(store));
    assert_eq!(survey.regions.len(), 1, "the split was cancelled");
    terminal.shows(&format!("election  Region {id} → store {store}"));

    terminal.press("6 g 5000 Enter");
    confirm(&terminal, "S", &format!("region split {id} --at 5000 --write"));
    let survey = reaches(&cluster, "a split", |it| it.regions.len() == 2);
    let other = survey.region_of(5000).unwrap().descriptor.id;
    assert_eq!(survey.regions[&id].descriptor.slots.end, 5000);
    terminal.press("1");
    terminal.shows(&format!("Region {id} → {id} + {other} at slot 5000"));

    // The child of a split can appear one poll after the event.
    terminal.press("2 Home");
    terminal.shows("5000-16383");
    confirm(&terminal, "M", &format!("region merge {id} {other} --write"));
    reaches(&cluster, "a merge", |it| it.regions.len() == 1);
    terminal.press("1");
    terminal.shows(&format!("Regions {id} + {other} → {id}"));

    // With three stores there is no place for the replicas.
    terminal.press("D");
    terminal.shows("y confirms");
    terminal.press("y");
    terminal.shows("failed (7 shows details): draining store");

    cluster.add_store(4).unwrap();
    let survey = reaches(&cluster, "a fourth store", |it| it.answering().count() == 4);
    terminal.shows(&format!("│ {:<5}  up", survey.stores.keys().last().unwrap()));
    terminal.press("Home");
    confirm(&terminal, "D", "store drain 1 --write");
    let is_on_1 = |it: &Survey| it.regions[&id].descriptor.peers.iter().any(|it| it.store == 1);
    reaches(&cluster, "a drained store", |it| !is_on_1(it));
    terminal.shows("drained");
    terminal.press("7");
    terminal.shows("neoctl store drain 1 --write");
}

#[test]
fn the_header_follows_a_real_failure() {
    let (terminal, mut cluster) = (Terminal::new(), Playground::temporary().unwrap());
    cluster.start_cluster(3, 1).unwrap();
    terminal.start(&format!("neotui --meta {}", cluster.target().cluster.meta.join(",")));
    terminal.shows("HEALTHY");
    for (name, finding) in [("store-2", "store 2 is unreachable"), ("meta-3", "meta server 127.")] {
        cluster.process(name).unwrap().kill();
        terminal.shows(&format!("warning  {finding}"));
        assert!(!terminal.shows("DEGRADED").contains("No problems found"));
        cluster.process(name).unwrap().start().unwrap();
        terminal.shows("HEALTHY");
    }
}

/// The footer after these keys.
fn footer(program: &mut Program, keys: &str) -> String {
    keys.split(' ').for_each(|key| program.0.press(key));
    program.export(Format::Text).lines().last().unwrap().to_owned()
}

#[test]
fn a_change_is_only_made_as_it_was_shown() {
    let mut program = Program::writable();
    program.busy([HEALTHY - 2].into_iter());
    assert!(footer(&mut program, "M y").starts_with("started: merge Region 1"));
    let (mut survey, sample) = busy::poll(HEALTHY - 1);
    survey.at_ms += 20_000;
    program.0.polled(survey.at_ms, Ok((survey.clone(), sample.clone())));
    assert!(program.export(Format::Text).contains("? help"), "the notice has expired");

    // The neighbour absorbs another Region while the question is open.
    program.0.press("M");
    let absorbed = survey.regions.remove(&3).unwrap();
    survey.regions.get_mut(&2).unwrap().descriptor.slots.end = absorbed.descriptor.slots.end;
    program.0.polled(survey.at_ms, Ok((survey, sample)));
    assert!(footer(&mut program, "y").starts_with("cancelled: the cluster has changed"));
    assert!(footer(&mut program, "/ 'zzz enter D").contains("the filter hides every row"));
}

#[test]
fn a_merge_is_refused_until_an_adjacent_region_is_known() {
    let mut program = Program::writable();
    let (mut survey, sample) = busy::poll(HEALTHY);
    survey.regions.retain(|id, _| *id == 1);
    program.0.polled(survey.at_ms, Ok((survey, sample)));
    let refusal = "cannot merge: no store has reported a Region next to Region 1 yet";
    assert!(footer(&mut program, "M").starts_with(refusal));
}
