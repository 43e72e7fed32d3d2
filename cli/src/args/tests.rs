//! The grammar that all arguments of a kind share.

use std::ffi::OsString;
use std::time::Duration;

use clap::CommandFactory as _;

use super::{Action, Invocation, Meta, NamespaceAction};

fn parse(line: &str) -> Result<Invocation, clap::Error> {
    let words: Vec<OsString> = format!("neoctl {line}").split(' ').map(OsString::from).collect();
    Invocation::read(Invocation::command(), &words)
}

#[test]
fn every_duration_has_the_same_grammar() {
    for (text, seconds) in [("30", 30), ("30s", 30), ("5min", 300), ("1.5h", 5400), ("1h30m", 5400)]
    {
        let expected = Duration::from_secs(seconds);
        let read = parse(&format!("bench --time {text} --timeout {text} --watch {text}")).unwrap();
        assert_eq!((read.args.target.cluster.timeout, read.args.watch), (expected, Some(expected)));
        assert!(matches!(read.action, Action::Bench(bench) if bench.time == expected));
    }
    for text in ["0", "25h", "soon"] {
        assert!(parse(&format!("doctor --timeout {text}")).is_err(), "{text}");
    }
}

#[test]
fn every_size_has_the_same_grammar() {
    let size = |line: &str| match parse(line).unwrap().action {
        Action::Meta(Meta::Settings { scheduling, .. }) => scheduling.split_size.unwrap(),
        Action::Namespace(NamespaceAction::Put(put)) => put.bytes_per_second.unwrap(),
        Action::Bench(bench) => u64::from(bench.size),
        other => panic!("{other:?}"),
    };
    assert_eq!(size("meta settings --split-size 1GiB"), 1 << 30);
    assert_eq!(size("meta settings --split-size 1.5gb"), 3 << 29);
    assert_eq!(size("namespace put 7 --name shop --bytes-per-second 10mb"), 10 << 20);
    assert_eq!(size("bench --size 4kb"), 4096);
    assert!(parse("bench --size 1mb").unwrap_err().to_string().contains("at most 65535 bytes"));
}

#[test]
fn the_command_line_makes_sense_to_clap() {
    Invocation::with_variables().debug_assert();
}

#[test]
fn the_help_of_a_subcommand_is_short_and_global_options_still_work() {
    let help = |line: &str| parse(line).unwrap_err().to_string();
    assert!(help("--help").contains("--tls-ca"));
    for line in ["learn --help", "help learn", "keys list --help", "keys --help"] {
        let help = help(line);
        assert!(help.lines().count() <= 45 && !help.contains("--tls-ca"), "{help}");
        assert!(help.contains("Global options"), "{help}");
    }
    let list = help("keys list --help");
    assert!(list.find("--limit <N>").unwrap() < list.find("--dir").unwrap(), "{list}");
    for line in ["--store 2 -w keys list", "keys --store 2 -w list", "keys list --store 2 -w"] {
        let read = parse(line).unwrap();
        assert_eq!(
            (read.args.target.cluster.store, read.args.guard.write),
            (Some(2), true),
            "{line}"
        );
    }
}

#[test]
fn the_help_has_every_command_in_one_group_and_its_short_form_fits_a_screen() {
    let program = Invocation::command();
    let mut declared = Vec::from_iter(program.get_subcommands().map(clap::Command::get_name));
    let mut grouped = super::help::GROUPS.map(|(_, names)| names).concat();
    declared.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(grouped, declared);
    let short = parse("-h").unwrap_err().to_string();
    assert!(short.lines().count() <= 24 && short.lines().all(|it| it.len() <= 80), "{short}");
    let typo = parse("dumpkey").unwrap_err().to_string();
    assert!(typo.contains("'dump-key'"), "{typo}");
}
