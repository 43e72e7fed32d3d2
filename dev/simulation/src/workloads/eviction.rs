//! A cache that overflows all the time, and owners that take their keys out of it.

use futures_util::future::try_join_all;

use super::{Checked, leaves, numbers, violation};
use crate::pace;
use crate::scenario::{MAXMEMORY, Scenario};
use crate::session::{Call, Request, Session, back_off};

/// Bytes of a cached value, and the keys that have one: ten times what fits.
const VALUE_BYTES: usize = 2000;
const CACHED_KEYS: usize = 500;

const OWNERS: usize = 6;

pub async fn run(scenario: &Scenario) -> Checked {
    let owners = try_join_all((0..OWNERS).map(|owner| own(scenario, owner)));
    tokio::try_join!(overflow(scenario), owners)?;
    fits(scenario).await
}

async fn overflow(scenario: &Scenario) -> Checked {
    let mut session = Session::new(scenario);
    let value = "v".repeat(VALUE_BYTES);
    while pace::next_turn(150).await {
        let tag = format!("e{}", session.rng.usize(..CACHED_KEYS / 5));
        let set = |number| Request::plain(format!("SET {{{tag}}}{number} {value} EX 90000"));
        for call in session.pipeline(&tag, &Vec::from_iter((0..5).map(set))).await {
            leaves(&call)?;
        }
    }
    Ok(())
}

/// Gives a key a deadline, removes that by a write, and checks that the key then stays.
async fn own(scenario: &Scenario, owner: usize) -> Checked {
    let mut session = Session::new(scenario);
    let mut generation = 0;
    while pace::next_turn(300).await {
        let key = format!("owned{owner}:{generation}");
        // The nearest deadline, so that `volatile-ttl` wants this key too.
        let cache = session.call(&key, Request::plain(format!("SET {key} old EX 80000"))).await;
        pace::next_turn(1500).await;
        let rewrite = session.rng.choice([format!("SET {key} new"), format!("PERSIST {key}")]);
        let keep = session.call(&key, Request::plain(rewrite.unwrap_or_default())).await;
        pace::next_turn(1000).await;
        let look = session.call(&key, Request::plain(format!("EXISTS {key}"))).await;
        if cache.is_done() {
            check([&keep, &look])?;
        }
        // A write with an unknown outcome may still give the key a deadline.
        if !cache.is_done() && !cache.is_refused() {
            generation += 1;
        }
    }
    Ok(())
}

fn check([keep, look]: [&Call; 2]) -> Checked {
    let is_kept = leaves(keep)?.into_iter().flatten().any(|reply| reply != "0");
    if is_kept && numbers(look)? == [0] {
        return violation("a key without a deadline was evicted", [keep, look]);
    }
    Ok(())
}

/// Waits until the cache fits into its limit.
async fn fits(scenario: &Scenario) -> Checked {
    let mut session = Session::new(scenario);
    loop {
        let mut cached = 0;
        let mut last = Call::default();
        for tag in (0..CACHED_KEYS / 5).map(|number| format!("e{number}")) {
            let keys = Vec::from_iter((0..5).map(|number| format!("{{{tag}}}{number}")));
            last =
                session.insist(&tag, Request::plain(format!("EXISTS {}", keys.join(" ")))).await?;
            cached += numbers(&last)?.iter().sum::<i64>().unsigned_abs() * VALUE_BYTES as u64;
        }
        if cached <= MAXMEMORY {
            return Ok(());
        }
        back_off(&last)
            .await
            .map_err(|_| format!("the cache exceeds its limit: {cached} bytes"))?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workloads::testing::{assert_violates, call};

    #[test]
    fn a_key_stays_once_its_deadline_is_removed() {
        let checked = |replies: [&str; 2]| check(replies.map(|it| call(0..1, it)).each_ref());
        for replies in [["\"OK\"", "1"], ["0", "0"], ["?", "0"], ["1", "?"]] {
            assert_eq!(checked(replies), Ok(()));
        }
        assert_violates(checked(["\"OK\"", "0"]), "a key without a deadline", 2);
        assert_violates(checked(["1", "0"]), "a key without a deadline", 2);
    }
}
