//! The benchmark at a tiny scale: not what it measures, but that everything is there.

use std::process::Command;

use neokv_resp::client::Value;
use neokv_tests::bench::sweep;
use neokv_tests::process::{Server, built_binary};

/// What the benchmark prints with these arguments.
fn bench(arguments: &[&str]) -> String {
    let output = Command::new(built_binary("bench").unwrap()).args(arguments).output().unwrap();
    let (text, errors) =
        (String::from_utf8(output.stdout).unwrap(), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{text}{errors}");
    text
}

#[test]
fn peers_are_measured_where_installed_and_skipped_otherwise() {
    let text = bench(&["--peers", "--rounds", "1", "--scale", "0.01", "--", "--sync", "no"]);
    let lines: Vec<&str> = text.lines().collect();
    let titles = lines.iter().position(|line| line.starts_with("test ")).unwrap();
    assert_eq!(lines.len(), titles + 1 + 13, "{text}");
    assert!(text.starts_with("Redis: Redis server v="), "{text}");
    for line in &lines[titles + 1..] {
        let cells: Vec<&str> = line.split_whitespace().collect();
        assert_eq!(cells.len(), 13, "{line}");
        for (name, at) in [("NeoKV", 3), ("Redis", 4), ("Valkey", 5), ("Kvrocks", 6)] {
            if text.contains(&format!("{name}: skipped, ")) {
                assert_eq!(cells[at], "-", "{line}");
            } else {
                assert!(cells[at].parse::<f64>().unwrap() > 0.0, "{line}");
            }
        }
    }
}

/// The commands of a `COMMAND` reply that read or write data, subcommands as two words.
fn data_commands(commands: &Value, found: &mut Vec<String>) {
    let Value::Array(commands) = commands else { panic!("{commands:?}") };
    for command in commands {
        let Value::Array(fields) = command else { panic!("{command:?}") };
        let text = format!("{:?} {:?}", fields[2], fields[6]);
        let name = fields[0].as_text().unwrap();
        let has_data = ["\"write\"", "\"readonly\""].iter().any(|it| text.contains(it));
        // `make bench-search` has search. The others load libraries, or are sent only by neoctl.
        let is_other = ["ft.", "function|", "importapply"].iter().any(|it| name.starts_with(it));
        if (has_data || ["eval", "evalsha", "fcall"].contains(&name)) && !is_other {
            found.push(name.replace('|', " ").to_uppercase());
        }
        data_commands(&fields[9], found);
    }
}

#[test]
fn the_sweep_has_a_row_for_every_data_command() {
    let server = Server::neokv(&[]).unwrap();
    let mut missing = Vec::new();
    data_commands(&server.connect().unwrap().words("COMMAND").unwrap(), &mut missing);
    assert!(missing.len() > 200, "{missing:?}");
    for command in sweep::rows::all().flat_map(|request| request.commands()) {
        missing.retain(|name| !format!("{command} ").starts_with(&format!("{name} ")));
    }
    assert!(missing.is_empty(), "add these to tests/src/bench/sweep/rows.txt: {missing:?}");
}

#[test]
fn every_row_of_the_sweep_runs() {
    let text = bench(&["--only", "sweep", "--rounds", "1", "--scale", "0.01"]);
    let rows = text.lines().filter(|line| line.contains("  small  ") || line.contains("  large  "));
    assert_eq!(rows.count(), sweep::rows::all().count(), "{text}");
}

#[test]
fn every_tool_has_a_time() {
    let text = bench(&["--only", "tools", "--scale", "0.001"]);
    for row in text.lines().skip(2) {
        assert!(!numbers(&row[42..]).is_empty(), "{text}");
    }
}

#[test]
fn a_shared_connection_has_six_rates() {
    let text = bench(&["--only", "shared", "--rounds", "1", "--scale", "0.02"]);
    let rows = Vec::from_iter(text.lines().skip_while(|line| !line.starts_with("test ")).skip(1));
    assert_eq!(rows.len(), 6, "{text}");
    assert!(rows.iter().all(|row| numbers(&row[25..])[0] > 0.0), "{text}");
}

#[test]
fn every_application_has_two_rates_and_a_target() {
    let text = bench(&["--rounds", "1", "--scale", "0.01", "--only", "applications"]);
    let rows: Vec<&str> = text.trim().lines().skip(2).collect();
    assert_eq!(rows.len(), 5, "{text}");
    for row in rows {
        let cells: Vec<&str> = row.split_whitespace().rev().collect();
        for at in [1, 3, 4] {
            assert!(cells[at].parse::<f64>().unwrap() > 0.0, "{row}");
        }
    }
}

#[test]
fn collections_and_bullmq_have_a_rate_and_a_target() {
    let text = bench(&["--rounds", "1", "--scale", "0.01", "--only", "collections"]);
    let rows = text.lines().skip_while(|line| !line.starts_with("test ")).skip(1);
    let rows: Vec<_> = rows.filter(|row| !row.contains("skipped")).collect();
    assert_eq!(rows.len(), 12, "{text}");
    for row in rows {
        let cells: Vec<&str> = row.split_whitespace().rev().collect();
        assert!([1, 6].iter().all(|at| cells[*at].parse::<f64>().unwrap() > 0.0), "{row}");
    }
}

#[test]
fn writes_over_many_keys_have_rates_memory_and_disk() {
    let text = bench(&["--scale", "0.002", "--only", "keys"]);
    let rows = text.lines().skip_while(|line| !line.starts_with("test ")).skip(1);
    let rows: Vec<_> = rows.filter(|row| !row.contains("(target: ")).collect();
    assert_eq!(rows.len(), 5 * (4 - text.matches(": skipped, ").count()), "{text}");
    for row in rows {
        // The ratio, disk, memory and both rates. The CPU time can be less than a clock tick.
        let cells: Vec<&str> = row.split_whitespace().rev().collect();
        let values = [2, 3, 4, 7, 8].map(|at| cells[at].parse::<f64>().unwrap());
        assert!(values.iter().all(|it| *it >= 0.0) && values[1] > 0.0, "{row}");
    }
    // A key and its ten members are 176 random bytes.
    let disk = text.lines().last().unwrap().strip_prefix("disk per key, ZADD of 10").unwrap();
    assert!((176.0..1000.0).contains(&numbers(disk)[0]), "{text}");
}

#[test]
fn another_build_takes_turns_in_the_tables_of_many_keys() {
    let own = built_binary("neokv").unwrap();
    let directory = own.parent().unwrap().to_str().unwrap();
    let size = ["--rounds", "1", "--scale", "0.001"];
    let text = bench(&[&size[..], &["--only", "million,misses", "--against", directory]].concat());
    let rows = text.lines().filter(|line| line.starts_with(['G', 'H', 'M', 'S', 'l']));
    let ratios = Vec::from_iter(rows.map(|row| row.rsplit(' ').next().unwrap().parse::<f64>()));
    assert_eq!(ratios.len(), 12, "{text}");
    assert!(ratios.into_iter().all(|ratio| ratio.unwrap() > 0.0), "{text}");
    assert_eq!(text.matches(" of 6 rows below 0.9").count(), 2, "{text}");
}

#[test]
fn a_slow_disk_has_seven_rates_and_the_memory() {
    let text = bench(&["--rounds", "1", "--scale", "0.001", "--only", "disk"]);
    let mut lines = text.lines().skip_while(|line| !line.starts_with("test ")).skip(1);
    for row in lines.by_ref().take(7) {
        assert!(row.split_whitespace().nth_back(8).unwrap().parse::<f64>().unwrap() > 0.0, "{row}");
    }
    assert!(lines.next().unwrap().ends_with("MiB resident"), "{text}");
}

#[test]
fn every_step_of_a_backup_has_two_times_and_its_memory() {
    let text = bench(&["--scale", "0.001", "--only", "backup"]);
    let lines: Vec<&str> = text.trim().lines().collect();
    assert_eq!(lines.len(), 10, "{text}");
    for line in &lines[3..9] {
        let numbers = line.split_whitespace().filter(|cell| cell.parse::<f64>().is_ok());
        assert_eq!(numbers.count(), 4, "{line}");
    }
}

/// The numbers among the words of a line.
fn numbers(line: &str) -> Vec<f64> {
    line.split([' ', '[', ']', '(', ',', ':']).filter_map(|word| word.parse().ok()).collect()
}

#[test]
fn queues_have_a_rate_for_each_step_and_times_to_drain_and_to_wake() {
    let arguments = "--only queue,drain,waiters --minutes 2 --rounds 1 --scale 0.01 -- --sync no";
    let text = bench(&arguments.split(' ').collect::<Vec<_>>());
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(lines.len(), 6, "{text}");
    for (line, name) in lines.iter().zip(["sorted set", "list", "stream"]) {
        let [first, last, ratio, _target] = numbers(line)[..] else { panic!("{line}") };
        assert!(line.starts_with(name) && first > 0.0 && (last > 0.0) == (ratio > 0.0), "{line}");
    }
    assert!(lines[3].starts_with("80 ZPOPMINs against 8 ") && numbers(lines[3])[4] > 0.0, "{text}");
    for (line, count) in lines[4..].iter().zip([1.0, 10.0]) {
        let numbers = numbers(line);
        assert!(numbers[..3] == [10.0, 5.0, count] && numbers[5] > 0.0, "{line}");
    }
}

#[test]
fn ranks_are_timed_on_two_sizes_and_against_zscore() {
    let text = bench(&["--only", "ranks", "--rounds", "1", "--scale", "0.002"]);
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!((lines[0], lines.len()), ("sorted sets of 200 and 2000 members", 7), "{text}");
    for (line, name) in lines[3..].iter().zip(["ZRANK", "ZCOUNT", "ZLEXCOUNT", "ZRANGE"]) {
        assert!(line.starts_with(name) && numbers(line)[..7].iter().all(|it| *it > 0.0), "{line}");
    }
}

#[test]
fn a_load_has_a_rate_bytes_written_and_peak_memory() {
    let text = bench(&["--only", "load", "--rounds", "1", "--scale", "0.001"]);
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines[0].starts_with("loading 4000 values of 500 bytes"), "{text}");
    // Random bytes reach the disk at least once.
    let [rate, written, resident] = numbers(lines[1])[..] else { panic!("{text}") };
    assert!(rate > 0.0 && written >= 1.0 && resident > 10.0, "{text}");
    assert!(text.contains("Kvrocks: skipped, ") != text.contains("rate against Kvrocks"), "{text}");
}

#[test]
fn no_request_to_a_cluster_is_faster_than_its_round_trip() {
    let arguments =
        "cluster --rtt 10ms --no-etcd --regions 1 --clients 8 --rounds 1 --seconds 200ms";
    let text = bench(&arguments.split(' ').collect::<Vec<_>>());
    let rows: Vec<Vec<&str>> = text.lines().map(|it| it.split_whitespace().collect()).collect();
    assert_eq!(rows.len(), 8, "{text}");
    let floor: f64 = rows[7][1].parse().unwrap();
    for (row, test) in rows[3..].iter().zip(["set", "get", "evalsha", "watch"]) {
        assert_eq!(row[..4], [test, "8", "1", "-"], "{text}");
        let [p50, floors] = [8, 10].map(|at| row[at].parse::<f64>().unwrap());
        assert!(p50.min(floor) >= 10.0 && (p50 / floor - floors).abs() < 0.02, "{text}");
    }
}

#[test]
fn every_figure_of_the_journal_has_a_value_and_a_verdict() {
    let text = bench(&["--only", "journal", "--rounds", "1", "--scale", "0.003"]);
    assert_eq!(text.lines().count(), 11, "{text}");
    for line in text.lines() {
        let value = line.split_once(": ").unwrap().1.split(' ').next().unwrap();
        assert!(value.parse::<f64>().unwrap().is_finite(), "{line}");
        assert!(line.ends_with("reached") || line.ends_with("MISSED"), "{line}");
    }
}

#[test]
fn operations_are_timed_after_a_sustained_load() {
    let out = tempfile::tempdir().unwrap();
    let words = "sustained --servers neokv,cluster --only strings --data 2m --operations --out";
    let mut arguments: Vec<&str> = words.split(' ').collect();
    arguments.push(out.path().to_str().unwrap());
    let text = bench(&arguments);
    let count = |what: &str| text.lines().filter(|line| line.starts_with(what)).count();
    for what in ["restart after kill -9: ", "backup: ", "FLUSHALL: ", "restore: "] {
        assert_eq!(count(what), 2, "{text}");
    }
    for what in ["replacing a store: ", "consistency check: "] {
        assert_eq!(count(what), 1, "{text}");
    }
}

#[test]
fn a_wrong_option_is_named() {
    for (arguments, error) in [
        ("cluster --rtt fast", "'fast' for '--rtt <TIME>': expected a duration"),
        ("cluster --rtt 2ms --only idle", "the test idle does not support --rtt"),
        ("cluster --clients 8,0", "expected a number above 0"),
        ("cluster --only st", "expected some of set, get, evalsha"),
        ("--only st", "shared, sweep"),
        ("--scale inf", "'inf' for '--scale <X>'"),
        ("--programs missing", "the directory has neither neokv nor neostore"),
        ("--rounds", "a value is required for '--rounds <N>'"),
    ] {
        let mut command = Command::new(built_binary("bench").unwrap());
        let output = command.args(arguments.split(' ')).output().unwrap();
        assert_eq!(output.status.code(), Some(2));
        assert!(String::from_utf8_lossy(&output.stderr).contains(error), "{output:?}");
    }
}

#[test]
fn costs_are_counted_under_valgrind() {
    let text = bench(&["cost", "--only", "entry", "--scale", "0.01"]);
    let cells = text.lines().last().unwrap().strip_prefix("entry").unwrap().split_whitespace();
    let cells: Vec<f64> = cells.map(|cell| cell.parse().unwrap()).collect();
    let [_, _, instructions, allocations, system_calls, switches] = cells[..] else { panic!() };
    assert!(instructions > 10_000.0 && allocations > 1.0 && switches > 1.0, "{text}");
    // A read, a write to the log, a sync and a reply.
    assert!(system_calls >= 4.0, "{text}");
}
