//! Kills and damage: what was acknowledged is there afterwards, or the server says what is wrong.

use std::time::Duration;

use neokv_resp::client::Value;
use neokv_tests::ledger::{Plan, run};

use crate::support::{neokv, number, until};

#[test]
fn nothing_acknowledged_is_lost_and_nothing_happens_by_halves() {
    let longest = Duration::from_millis(700);
    let plan = Plan { kills: 10, clients: 6, seed: 2_026, longest, arguments: Vec::new() };
    let summary = run(&plan, |_| {}).unwrap();
    assert!(summary.acknowledged > 0, "the load never got an answer: {summary}");
    assert!(summary.kills() >= 10 && summary.under_load > 0, "{summary}");
}

/// Commands that write much are spread over several log entries. A kill anywhere leaves the first
/// ones of the pipeline, each done once, and at least those that were answered or seen.
#[test]
fn a_kill_within_a_pipeline_of_large_effects_leaves_its_beginning() {
    const SETS: i64 = 16;
    const BYTES: usize = 4 << 20;
    // The pipeline fills the row cache, so its later entries wait for write-behind. With the
    // default timeout, flow control would answer them BUSY on a slow disk.
    let mut server = neokv(&["--write-timeout=1h"]);
    let mut c = server.connect().unwrap();
    assert_eq!(number(&mut c, &format!("SADD large {}", "m".repeat(BYTES))), 1);
    // Replies leave when the whole pipeline is done, so only a reader can tell how far it is.
    for (seen, awaited) in [(1, 0), (SETS / 2 + 1, 0), (SETS, 2 * SETS)] {
        let before = number(&mut c, "INCRBY n 0");
        let exists = |n| format!("EXISTS after-{seen}-{n}");
        let mut reader = server.connect().unwrap();
        for n in 0..SETS {
            c.queue(&["SUNIONSTORE", &format!("after-{seen}-{n}"), "large"]);
            c.queue(&["INCR", "n"]);
        }
        c.flush().unwrap();
        until("a set is stored", || number(&mut reader, &exists(seen - 1)) == 1);
        let mut replies = Vec::from_iter((0..awaited).map(|_| c.receive().unwrap()));
        server.kill().unwrap();
        replies.extend(std::iter::from_fn(|| c.receive().ok()));
        let right = (1..=SETS).flat_map(|n| [1, before + n]).map(Value::Integer);
        assert_eq!(replies, Vec::from_iter(right.take(replies.len())));

        server.restart().unwrap();
        c = server.connect().unwrap();
        let counted = number(&mut c, "INCRBY n 0") - before;
        let sets = Vec::from_iter((0..SETS).map(|n| number(&mut c, &exists(n))));
        let stored: i64 = sets.iter().sum();
        assert!(
            stored - counted == 0 || stored - counted == 1,
            "{stored} sets, {counted} increments"
        );
        assert!(stored >= seen, "{seen} sets were seen, {stored} are there");
        let answered = i64::try_from(replies.len()).unwrap();
        assert!(
            stored + counted >= answered,
            "{answered} were answered, {stored} + {counted} are there"
        );
        let first: Vec<i64> = (0..SETS).map(|n| i64::from(n < stored)).collect();
        assert_eq!(sets, first, "the first ones");
    }
}
