//! The simulator as a program: a seed repeats, and the cluster survives the first seeds.

#![cfg(test)]

use std::process::{Command, Output};

use serde_json::Value;

fn simulate(arguments: &str) -> Output {
    Command::new(env!("CARGO_BIN_EXE_simulate")).args(arguments.split(' ')).output().unwrap()
}

#[test]
fn a_seed_gives_the_same_trace_in_two_processes() {
    let run = || serde_json::from_slice::<Value>(&simulate("--seed 3 --json").stdout).unwrap();
    let (first, second) = (run(), run());
    let events = |outcome: &Value| outcome["events"].as_array().unwrap().clone();
    for (first, second) in events(&first).iter().zip(events(&second)) {
        assert_eq!(*first, second);
    }
    assert_eq!(first["digest"], second["digest"]);
    assert_eq!(first["violation"], Value::Null);
    assert!(first["commands"].as_u64() > Some(100));
    assert!(events(&first).iter().filter(|event| event["level"] == "fault").count() > 1);
}

/// Runs a seed that must pass, and whose trace must mention this.
fn pass(seed: u64, text: &str) {
    // Without a trace, a seed that fails is shrunk, which takes minutes.
    let output = simulate(&format!("--seed {seed} --trace"));
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}");
    assert!(printed.contains(text), "{printed}");
}

#[test]
fn the_first_seeds_pass() {
    let output = simulate("0..3");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && printed.starts_with("3 seeds, 0 failed"), "{printed}");
}

#[test]
fn a_restored_directory_loses_no_write() {
    pass(5, "restore the copy");
}

/// The meta servers die after a heartbeat, while the store fetches the catalog.
#[test]
fn a_copy_from_the_first_seconds_without_meta_servers_loses_no_write() {
    let output = simulate("--spanning --seed 894 --trace");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && printed.contains("restore the copy"), "{printed}");
}

#[test]
fn a_dead_store_is_replaced_although_the_meta_leader_keeps_changing() {
    pass(39, "RestlessMeta");
}

#[test]
fn a_region_is_repaired_after_recover() {
    pass(55, "LostQuorum");
}

#[test]
fn requests_across_regions_are_serializable_while_those_split_and_merge() {
    pass(31, "untagged");
}

#[test]
fn transfers_across_regions_are_whole_although_coordinators_die() {
    let [first, second] = [(); 2].map(|()| simulate("--spanning --seed 1 --trace"));
    let printed = String::from_utf8_lossy(&first.stdout);
    assert!(first.status.success() && first.stdout == second.stdout, "{printed}");
    assert!(
        printed.contains("LostCoordinators") && printed.contains("a cut is whole"),
        "{printed}"
    );
}

#[test]
fn the_change_feed_survives_trims_and_merges_and_repeats() {
    let [first, second] = [(); 2].map(|()| simulate("--feed --seed 15 --trace"));
    let printed = String::from_utf8_lossy(&first.stdout);
    assert!(first.status.success() && first.stdout == second.stdout, "{printed}");
    for text in ["TrimmedPages", "MERGED", "acknowledged calls"] {
        assert!(printed.contains(text), "{printed}");
    }
}

#[test]
fn an_empty_range_is_a_usage_error() {
    let output = simulate("7..7");
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("a range such as 0..1000"));
}

#[test]
fn eviction_spares_keys_without_a_deadline_and_repeats() {
    let [first, second] = [(); 2].map(|()| simulate("--eviction --seed 1 --trace"));
    let printed = String::from_utf8_lossy(&first.stdout);
    assert!(first.status.success() && first.stdout == second.stdout, "{printed}");
    assert!(printed.contains("--maxmemory-policy volatile-"), "{printed}");
}

#[test]
fn eviction_takes_nothing_below_the_limit() {
    let output = simulate("--eviction --seed 7 --trace");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && printed.contains("headroom"), "{printed}");
}
