//! Reads of every kind on a store that is cut off, after a write on the others.
//!
//! The clients of other workloads also send writes there. Those never commit, and a script waits
//! behind them instead of showing what it has read.

use super::{Checked, numbers, violation};
use crate::scenario::{Scenario, pick};
use crate::session::{Call, Request, Session};
use crate::{liveness, pace};

/// Enough for every Region to have one.
const KEYS: u8 = 24;

pub async fn run(scenario: &Scenario) -> Checked {
    let mut session = Session::new(scenario);
    session.timeout_ms = 60;
    while pace::next_turn(40).await {
        let (key, host) =
            (format!("d{}", session.rng.u8(..KEYS)), session.rng.usize(scenario.stores()));
        let Some(cut_off) = liveness::faulty().first().copied().filter(|it| *it != host) else {
            continue;
        };
        let write = session.call_on(host, Request::plain(format!("INCR {key}"))).await;
        if write.is_done() {
            let get = [format!("GET {key}")];
            let atomic = Request::atomic(&mut session.rng, &key, &get, true);
            let reads = [Request::plain(get.concat()), Request::script(&key, &get), atomic];
            let read = pick(&mut session.rng, reads);
            check(&write, &session.call_on(cut_off, read).await)?;
        }
    }
    Ok(())
}

fn check(write: &Call, read: &Call) -> Checked {
    if read.is_done() && numbers(read)? < numbers(write)? {
        return violation("a store that is cut off has served an old value", [write, read]);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workloads::testing::{assert_violates, call};

    #[test]
    fn a_read_sees_the_write_before_it_or_fails() {
        let checked = |reply| check(&call(0..1, "2"), &call(2..3, reply));
        for reply in ["2", "[3]", "?", "refused"] {
            assert_eq!(checked(reply), Ok(()));
        }
        for reply in ["1", "[null]"] {
            assert_violates(checked(reply), "a store that is cut off", 2);
        }
    }
}
