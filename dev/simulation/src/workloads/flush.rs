//! Clients that fill databases of their own across all Regions, and flush them.

use parking_lot::Mutex;

use super::{Checked, IN_DOUBT_MS, leaves, numbers, violation};
use crate::pace;
use crate::scenario::Scenario;
use crate::session::{Call, Request, Session, show};

const KEYS: usize = 6;

pub async fn run(scenario: &Scenario) -> Checked {
    tokio::try_join!(fill(scenario), chase(scenario)).map(drop)
}

/// Looks for an element that another client keeps moving between two keys, and flushes it.
async fn chase(scenario: &Scenario) -> Checked {
    let ([mut session, mut mover], round) =
        ([(); 2].map(|()| Session::new(scenario)), Mutex::new(0));
    [&mut session, &mut mover].into_iter().for_each(|it| it.greeting.push("SELECT 2"));
    let moving = async {
        let mut ends = ["a", "b"];
        while scenario.data_path.spans && pace::next_turn(60).await {
            let [from, to] = ends.map(|end| format!("m{}{end}", round.lock()));
            mover.call("", Request::plain(format!("RPOPLPUSH {from} {to}"))).await;
            ends.reverse();
        }
    };
    let checking = async {
        let mut in_doubt_until = 0;
        while scenario.data_path.spans && pace::next_turn(3000).await {
            *round.lock() += 1;
            let name = format!("m{}", round.lock());
            let push = session.call("", Request::plain(format!("RPUSH {name}a 1"))).await;
            let look = session.call("", Request::transaction(&[format!("KEYS {name}[ab]")])).await;
            let alone = session.call("", Request::plain(format!("KEYS {name}[ab]"))).await;
            let flush = session.call("", Request::plain("FLUSHDB".into())).await;
            let after = session.call("", Request::plain(format!("EXISTS {name}a {name}b"))).await;
            for look in [&look, &alone] {
                check_moving([&push, look, &flush, &after], push.called < in_doubt_until)?;
            }
            if !flush.is_done() {
                in_doubt_until = flush.ended + IN_DOUBT_MS;
            }
        }
        Ok(())
    };
    tokio::join!(moving, checking).1
}

fn check_moving([push, look, flush, after]: [&Call; 4], may_be_flushed: bool) -> Checked {
    let found = look.value().map(|keys| show(keys).matches('m').count());
    if !push.is_done() {
        Ok(())
    } else if found.is_some_and(|count| count > 1 || count == 0 && !may_be_flushed) {
        violation("KEYS has seen half of a move", [push, look])
    } else if flush.is_done() && numbers(after)?.iter().any(|count| *count > 0) {
        violation("a moving element has survived a flush", [push, flush, after])
    } else {
        Ok(())
    }
}

async fn fill(scenario: &Scenario) -> Checked {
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
