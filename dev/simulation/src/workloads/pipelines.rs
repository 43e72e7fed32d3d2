//! Pipelines that mix writes, reads, transactions, scripts and messages.
//!
//! One writer stores growing numbers in a few keys, and reads them between its writes. Observers
//! read the keys in pipelines of their own. Whoever has seen a number must see all writes before
//! it, and the writer never sees one that it has sent later.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use futures_util::future::join_all;
use neokv_resp::client::Value;

use super::{Checked, numbers, unexpected, violation};
use crate::scenario::{Scenario, pick};
use crate::session::{Call, Request, Session};
use crate::{liveness, pace};

const KEYS: u8 = 8;

/// What a request of a pipeline does.
#[derive(Clone, Copy, Debug)]
enum Step {
    Write {
        key: u8,
        number: i64,
    },
    Read {
        key: u8,
    },
    /// It changes nothing, and its reply does not matter.
    Other,
}

/// The requests of one client, in the order sent.
type History = Vec<(Step, Call)>;

pub async fn run(scenario: &Scenario) -> Checked {
    let observers = join_all([observe(scenario), observe(scenario)]);
    let (written, observed) = tokio::join!(biased; write(scenario), observers);
    check(&written, &written)?;
    observed.iter().try_for_each(|reads| check(&written, reads))
}

fn name(key: u8) -> String {
    format!("{{p}}{key}")
}

async fn write(scenario: &Scenario) -> History {
    let mut session = Session::reading_followers(scenario, false);
    let mut history = History::new();
    let mut number = 0;
    while pace::next_turn(100).await {
        let length = pick(&mut session.rng, [2, 4, 8, 16]);
        // Any store answers these, so a pipeline with one follows no redirection.
        let has_local = scenario.is_proxy || session.rng.u8(..4) == 0;
        let draw = |_| draw(&mut session.rng, &mut number, has_local);
        let (steps, requests): (Vec<_>, Vec<_>) = (0..length).map(draw).unzip();
        history.extend(steps.into_iter().zip(session.pipeline(&name(0), &requests).await));
    }
    history
}

fn draw(rng: &mut Rng, last_number: &mut i64, has_local: bool) -> (Step, Request) {
    let key = rng.u8(..KEYS);
    let name = name(key);
    match rng.u8(..16) {
        0..8 => {
            *last_number += 1;
            let set = format!("SET {name} {last_number}");
            let request = match rng.u8(..4) {
                0 => Request::atomic(rng, &name, &[set], false),
                _ => Request::plain(set),
            };
            (Step::Write { key, number: *last_number }, request)
        }
        8 => (Step::Other, Request::plain(format!("SET {name} 0 NOSUCHOPTION"))),
        9 if has_local => (Step::Other, Request::plain(pick(rng, ["PING", "PUBLISH p m"]).into())),
        10 => (Step::Read { key }, Request::transaction(&[format!("GET {name}")])),
        _ => (Step::Read { key }, Request::plain(format!("GET {name}"))),
    }
}

async fn observe(scenario: &Scenario) -> History {
    let mut session = Session::new(scenario);
    session.timeout_ms = pick(&mut session.rng, [200, 2000]);
    let mut history = History::new();
    while pace::next_turn(60).await {
        let mut steps = Vec::new();
        let mut requests = Vec::new();
        let first = session.rng.u8(..KEYS);
        if session.rng.u8(..4) == 0 {
            // The reads join a write that changes nothing, so no entry vouches for them.
            steps.push(Step::Other);
            requests.push(Request::plain(format!("PERSIST {}", name(first))));
        }
        for key in (first..).take(session.rng.usize(1..=12)).map(|it| it % KEYS) {
            steps.push(Step::Read { key });
            requests.push(Request::plain(format!("GET {}", name(key))).reading(true));
        }
        let calls = match liveness::faulty().first().filter(|it| scenario.stores().contains(it)) {
            Some(cut_off) if session.rng.bool() => session.pipeline_on(*cut_off, &requests).await,
            _ => session.pipeline(&name(0), &requests).await,
        };
        history.extend(steps.into_iter().zip(calls));
    }
    history
}

/// Checks the reads of one client, which may be the writer.
fn check(written: &History, client: &History) -> Checked {
    let is_writer = std::ptr::eq(written, client);
    let mut writes = BTreeMap::new();
    for (step, call) in written {
        if let Step::Write { key, number } = step {
            if call.value().is_some_and(Value::is_error) {
                return unexpected(call);
            }
            writes.insert(*number, (*key, call));
        }
    }
    // The client knows that the writes up to this one were sent, and has seen these.
    let mut known = 0;
    let mut seen = BTreeSet::new();
    for (step, read) in client {
        let key = match *step {
            Step::Write { number, .. } => {
                known = number;
                continue;
            }
            Step::Read { key } if read.is_done() => key,
            Step::Read { .. } | Step::Other => continue,
        };
        let [value] = numbers(read)?[..] else { return unexpected(read) };
        let source = writes.get(&value).filter(|(of, call)| *of == key && !call.is_refused());
        match source {
            None if value != 0 => return violation("a value that nobody has written", [read]),
            Some((_, write)) if is_writer && value > known => {
                return violation("a read has seen a write that was sent after it", [read, *write]);
            }
            // A write without a reply may take effect at any later time.
            Some((_, write)) if !write.is_done() => {}
            _ => {
                let later = writes.range(value + 1..).take_while(|(number, (_, write))| {
                    **number <= known || write.called <= read.called
                });
                let mut of_key = later.filter(|(_, (of, _))| *of == key);
                let missed = of_key.find(|(number, (_, write))| {
                    let is_known = **number <= known && write.is_done();
                    is_known || seen.contains(*number) || write.precedes(read) && !is_writer
                });
                if let Some((_, (_, write))) = missed {
                    let what = format!("a read after write {known} has missed an earlier write");
                    return violation(&what, [*write, read]);
                }
            }
        }
        known = known.max(value);
        seen.insert(value);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workloads::testing::{assert_violates, call};

    fn write(key: u8, number: i64, reply: &str) -> (Step, Call) {
        (Step::Write { key, number }, call(0..9, reply))
    }

    fn read(key: u8, reply: &str) -> (Step, Call) {
        (Step::Read { key }, call(1..8, reply))
    }

    #[test]
    fn an_observer_sees_no_write_without_those_before_it() {
        let written = vec![write(0, 1, "1"), write(1, 2, "1")];
        assert_eq!(check(&written, &vec![read(0, "null"), read(1, "2"), read(0, "1")]), Ok(()));
        let reordered = vec![read(1, "2"), read(0, "null")];
        assert_violates(check(&written, &reordered), "a read after write 2", 2);
        assert_violates(check(&written, &vec![read(0, "2")]), "a value that nobody", 1);
    }

    #[test]
    fn the_writer_sees_its_earlier_writes_and_no_later_one() {
        let checked = |history: History| check(&history, &history);
        assert_eq!(checked(vec![write(0, 1, "?"), read(0, "null"), read(0, "1")]), Ok(()));
        assert_violates(checked(vec![read(0, "1"), write(0, 1, "?")]), "a read has seen", 2);
        assert_violates(checked(vec![write(0, 1, "1"), read(0, "null")]), "a read after", 2);
        let lost = vec![write(0, 1, "?"), read(0, "1"), read(0, "null")];
        assert_violates(checked(lost), "a read after", 2);
    }
}
