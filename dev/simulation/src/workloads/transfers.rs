//! Transfers between accounts. Most read the balances under WATCH and set new ones, so a watch that
//! misses a change makes or destroys money.
//!
//! Watches of the accounts are soon broken by some write. So a quiet key is watched too, for long,
//! and written exactly once.

use futures_util::future::join_all;

use super::{Checked, leaves, numbers, violation};
use crate::cut::Cut;
use crate::scenario::{Scenario, pick};
use crate::session::{Call, Request, Session, back_off, without_tags};
use crate::{clock, pace, trace};

const ACCOUNTS: [&str; 4] = ["{t}0", "{t}1", "{t}2", "{t}3"];
const BANK: &str = "{t}";
const TOTAL: i64 = 1000;

/// The writes of the quiet key. Without tags, `r` starts out in its Region and `n` before it.
const TOUCHES: [&str; 4] =
    ["SET {t}q 1", "INCR {t}q", "MSET {t}n 1 {t}q 1", "COPY {t}0 {t}q REPLACE"];

pub async fn run(scenario: &Scenario) -> Checked {
    let mut session = Session::new(scenario);
    session.insist(BANK, Request::plain(format!("SETNX {BANK}0 {TOTAL}"))).await?;
    let clients = join_all((0..3).map(|_| transfer(Session::new(scenario))));
    let auditor = audit(Session::new(scenario));
    let (transfers, mut audits, quiet, cuts) =
        tokio::join!(clients, auditor, watch_quiet_key(scenario), audit_cuts(scenario));
    audits.push(session.insist(BANK, read_all()).await?);
    quiet.and(check(&audits, &transfers.concat())).and(cuts)
}

/// Checks the total in the cuts that a backup would copy.
async fn audit_cuts(scenario: &Scenario) -> Checked {
    while scenario.data_path.spans && pace::next_turn(6000).await {
        let Some(balances) = balances_in_cut(scenario).await else { continue };
        if balances.iter().sum::<i64>() != TOTAL {
            return Err(format!(
                "a cut divides a transfer: {balances:?} at {} ms",
                clock::now_ms()
            ));
        }
        trace::note("backup", "a cut is whole".into());
    }
    Ok(())
}

async fn balances_in_cut(scenario: &Scenario) -> Option<Vec<i64>> {
    let (mut cut, mut balances) = (Cut::take(scenario).await?, Vec::new());
    for account in ACCOUNTS {
        balances.push(cut.number(&without_tags(account)).await?);
    }
    Some(balances)
}

async fn watch_quiet_key(scenario: &Scenario) -> Checked {
    let [mut watcher, mut writer] = [(); 2].map(|()| Session::new(scenario));
    // A write across Regions is acknowledged just before it reaches the key.
    let haste = if scenario.data_path.spans { 1000 } else { 1 };
    loop {
        let is_touched = pace::next_turn(200).await;
        let watch = watcher.insist(BANK, Request::plain("WATCH {t}q".into())).await?;
        let mut touch = Call::default();
        if is_touched {
            pace::sleep_until(watch.ended + writer.rng.u64(..2500) / haste).await;
            let command = pick(&mut writer.rng, TOUCHES);
            touch = writer.call(BANK, Request::plain(command.into())).await;
            pace::sleep_until(touch.ended + writer.rng.u64(..3000) / haste).await;
        }
        let exec = Request::transaction(&[pick(
            &mut watcher.rng,
            ["INCR {t}r", "INCR {t}n", "STRLEN {t}r"],
        )
        .into()]);
        let exec = watcher.continue_on(watch.host, &[exec]).await.pop().unwrap_or_default();
        watcher.disconnect(watch.host);
        // In the end a watch must also hold.
        if has_held(&watch, &touch, &exec)? && !is_touched {
            return Ok(());
        }
        back_off(&exec).await?;
    }
}

/// Whether the transaction has run. After an acknowledged write, that is a violation.
fn has_held(watch: &Call, touch: &Call, exec: &Call) -> Checked<bool> {
    let has_run = matches!(leaves(exec)?.as_slice(), [Some(_)]);
    if has_run && touch.is_done() {
        return violation("a watch has missed a write", [watch, touch, exec]);
    }
    Ok(has_run)
}

fn read_all() -> Request {
    Request::plain(format!("MGET {}", ACCOUNTS.join(" "))).reading(true)
}

async fn audit(mut session: Session) -> Vec<Call> {
    let (mut calls, gets) = (Vec::new(), ACCOUNTS.map(|account| format!("GET {account}")));
    while pace::next_turn(400).await {
        let atomic = Request::atomic(&mut session.rng, BANK, &gets, true);
        let request = pick(&mut session.rng, [atomic, read_all()]);
        calls.push(session.call(BANK, request).await);
    }
    calls
}

async fn transfer(mut session: Session) -> Vec<Call> {
    let mut calls = Vec::new();
    // A long thought lets the leader change, and change back, under a watch.
    let thinks_ms = pick(&mut session.rng, [10, 200, 5000]);
    while pace::next_turn(600).await {
        let (mut accounts, amount) = (ACCOUNTS, session.rng.i64(1..1000));
        session.rng.shuffle(&mut accounts);
        let [from, to, ..] = accounts;
        if session.rng.u8(..3) == 0 {
            let blind = [format!("DECRBY {from} {amount}"), format!("INCRBY {to} {amount}")];
            let requests =
                vec![Request::atomic(&mut session.rng, BANK, &blind, false); session.depth()];
            calls.extend(session.pipeline(BANK, &requests).await);
            continue;
        }
        let look = ["WATCH", "MGET"].map(|name| Request::plain(format!("{name} {from} {to}")));
        let looked = session.pipeline(BANK, &look).await;
        let [watch, read] = looked.as_slice() else { continue };
        let mut is_unwatched = false;
        if let (true, Ok(&[payer, payee])) = (watch.is_done(), numbers(read).as_deref()) {
            pace::sleep_until(read.ended + session.rng.u64(..thinks_ms)).await;
            let sets =
                [format!("SET {from} {}", payer - amount), format!("SET {to} {}", payee + amount)];
            calls.extend(session.continue_on(watch.host, &[Request::transaction(&sets)]).await);
            is_unwatched = calls.last().is_some_and(Call::is_done);
        }
        if !is_unwatched {
            session.disconnect(watch.host);
        }
        calls.extend(looked);
    }
    calls
}

/// The audits are in order. A wrong one is shown with the calls since the last right one.
fn check(audits: &[Call], transfers: &[Call]) -> Checked {
    transfers.iter().try_for_each(|call| leaves(call).map(drop))?;
    let mut right: Option<&Call> = None;
    for audit in audits.iter().filter(|audit| audit.is_done()) {
        if numbers(audit)?.iter().sum::<i64>() != TOTAL {
            let is_between = |it: &&Call| {
                !it.is_refused()
                    && !audit.precedes(it)
                    && right.is_none_or(|right| it.ended > right.called)
            };
            let between = transfers.iter().filter(is_between).take(8);
            return violation(
                "the total has changed",
                right.into_iter().chain(between).chain([audit]),
            );
        }
        right = Some(audit);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workloads::testing::{assert_violates, call};

    #[test]
    fn a_transaction_must_not_run_after_an_acknowledged_write() {
        let held =
            |touch, exec| has_held(&call(0..1, "\"OK\""), &call(2..3, touch), &call(4..5, exec));
        assert_eq!(held("1", "null"), Ok(false));
        assert_eq!(held("?", "[1]"), Ok(true));
        assert_violates(held("1", "[1]").map(drop), "a watch has missed a write", 3);
    }

    #[test]
    fn a_wrong_total_is_shown_with_the_transfers_before_it() {
        let audits =
            [call(10..20, "[1005,-5,null]"), call(20..30, "?"), call(40..50, "[1005,-7,3]")];
        let transfers = [call(0..5, "[]"), call(25..35, "[]"), call(60..70, "[]")];
        assert_eq!(check(&audits[..2], &transfers), Ok(()));
        assert_violates(check(&audits, &transfers), "the total has changed", 3);
    }
}
