//! One client that fills a database of its own across all Regions, and flushes it.

use super::{Checked, IN_DOUBT_MS, leaves, numbers, violation};
use crate::pace;
use crate::scenario::Scenario;
use crate::session::{Call, Request, Session};

const KEYS: usize = 6;

pub async fn run(scenario: &Scenario) -> Checked {
    let mut session = Session::new(scenario);
    session.greeting.push("SELECT 1");
    // A flush that has failed may still reach some Regions.
    let (mut round, mut in_doubt_until) = (0, 0);
    while pace::next_turn(1500).await {
        round += 1;
        let each = |name| Vec::from_iter((0..KEYS).map(|key| format!("{name} f{key} {round}")));
        let [adds, looks] = ["SADD", "SISMEMBER"]
            .map(|name| Vec::from_iter(each(name).into_iter().map(Request::plain)));
        let added = session.pipeline("", &adds).await;
        pace::next_turn(500).await;
        let before = session.pipeline("", &looks).await;
        if scenario.data_path.spans {
            // Its writes reach most Regions after its reply, and so race the flush.
            let again = Request::transaction(&[each("SREM"), each("SADD")].concat());
            if !session.call("", again).await.is_done() {
                continue;
            }
        }
        let flush = session.call("", Request::plain("FLUSHDB".into())).await;
        let after = session.pipeline("", &looks).await;
        for ((add, before), after) in added.iter().zip(&before).zip(&after) {
            check([add, before, &flush, after], add.called < in_doubt_until)?;
        }
        if !flush.is_done() {
            in_doubt_until = flush.ended + IN_DOUBT_MS;
        }
    }
    Ok(())
}

fn check([add, before, flush, after]: [&Call; 4], may_be_flushed: bool) -> Checked {
    if leaves(add)?.is_empty() {
        Ok(())
    } else if numbers(before)? == [0] && !may_be_flushed {
        violation("a write after a flush is lost", [add, before])
    } else if !leaves(flush)?.is_empty() && numbers(after)? == [1] {
        violation("a key has survived a flush", [add, flush, after])
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workloads::testing::{assert_violates, call};

    #[test]
    fn a_key_lives_from_its_write_to_the_flush() {
        let checked =
            |replies: [&str; 4]| check(replies.map(|it| call(0..1, it)).each_ref(), false);
        assert_eq!(checked(["1", "1", "1", "0"]), Ok(()));
        assert_eq!(checked(["1", "1", "?", "1"]), Ok(()));
        assert_violates(checked(["1", "0", "1", "0"]), "a write after a flush is lost", 2);
        assert_violates(checked(["1", "1", "1", "1"]), "a key has survived", 3);
    }
}
