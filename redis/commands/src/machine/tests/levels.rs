//! Entries carry the leader's format level, and apply follows it.

use neokv_encoding::level;
use neokv_encoding::proto::RedisWriteRequest;
use neokv_raftstore::{ApplyError, Stamp, StateMachine};
use prost::Message;

use crate::command::declare::CommandGroup;
use crate::command::{Command, table};
use crate::machine::{LogCommand, RedisMachine};
use crate::testing::{Bench, show, words};

fn set_at(level: u32) -> bytes::Bytes {
    let args = ["set", "k", "v"].map(bytes::Bytes::from).to_vec();
    let command =
        LogCommand::Client { namespace: 0, command: table::lookup(b"set").unwrap(), args };
    RedisMachine::default().encode_at(level, Stamp { hlc: 1 << 16, seed: 1 }, &[command])
}

#[test]
fn only_a_level_above_the_base_is_written() {
    assert_eq!(set_at(3), [&set_at(level::BASE)[..], b"\x30\x03"].concat());
    assert_eq!(RedisWriteRequest::decode(set_at(level::BASE)).unwrap().level, 0);
}

#[test]
fn an_entry_of_an_unknown_level_is_not_applied() {
    let mut bench = Bench::new();
    assert!(bench.apply_entry(&set_at(level::MAX)).is_ok());
    let refused = bench.apply_entry(&set_at(level::MAX + 1));
    assert!(matches!(refused, Err(ApplyError::Undecodable(why)) if why.contains("format level")));
}

#[test]
fn a_command_is_refused_below_its_level() {
    let new = Command { name: "new", level: 3, ..Command::of(CommandGroup::String) };
    assert!(new.check_level(3).is_ok());
    assert!(new.check_level(2).unwrap_err().to_string().contains("needs format level 3"));
    assert!(table::all().all(|command| level::is_supported(command.level)));
}

/// During an upgrade, replicas of the previous release apply the same entry.
#[test]
fn spop_draws_other_members_only_from_its_level_on() {
    let popped = |level| {
        let mut bench = Bench::new();
        let members: Vec<String> = (0..5000).map(|number| number.to_string()).collect();
        bench.run(&format!("SADD set {}", members.join(" ")));
        let (command, args) = (table::lookup(b"spop").unwrap(), words("spop set 4"));
        let (spop, stamp) =
            (LogCommand::Client { namespace: 0, command, args }, Stamp { hlc: 1, seed: 1 });
        show(
            &bench.apply_entry(&RedisMachine::default().encode_at(level, stamp, &[spop])).unwrap()
                [0],
        )
    };
    assert_eq!(popped(level::BASE), r#"<"1038", "2140", "456", "639">"#);
    assert_eq!(popped(level::SHORT_RUNS - 1), popped(level::BASE));
    assert_eq!(popped(level::SHORT_RUNS), r#"<"13", "2152", "3073", "823">"#);
}

/// A write that has failed must fail again when its entry is applied by a later release.
#[test]
fn options_are_refused_in_entries_below_their_level() {
    let mut bench = Bench::new();
    bench.level = level::REDIS_8 - 1;
    for line in ["SET a v", "XADD x 1 f v", "XGROUP CREATE x g 0"] {
        bench.run(line);
    }
    let before = ["DUMP a", "DUMP x"].map(|line| bench.run(line));
    let lines = "SET a w IFNE u; SET a w IFDEQ 0; SET a w IFDNE 0; BITOP DIFF a a a; \
        BITOP DIFF1 a a a; BITOP ANDOR a a b; BITOP ONE a a a; XADD x KEEPREF 2 f v; \
        XTRIM x MAXLEN 0 DELREF; XREADGROUP GROUP g c CLAIM 0 STREAMS x >";
    for line in lines.split("; ") {
        let reply = bench.run(line);
        assert!(reply.contains("needs format level 7"), "{line}: {reply}");
    }
    assert_eq!(["DUMP a", "DUMP x"].map(|line| bench.run(line)), before);
    // An import has had policies since level 6, and trims exactly with any of them.
    bench.run("XADD x 2 f v");
    bench.run(r#"IMPORTAPPLY p "" 1 16384 0 7 XTRIM x ACKED KEEPREF MAXLEN ~ 1"#);
    assert_eq!(bench.run("XLEN x"), "1");
    bench.level = level::APPLICATIONS - 1;
    assert!(bench.run("SET a w IFEQ v").contains("syntax error"));
}
