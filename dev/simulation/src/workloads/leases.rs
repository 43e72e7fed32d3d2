//! Locks and hash fields that are renewed, often just before they expire, while others read them.
//!
//! A lease has a name of its own and is created once. Its holder may end with a guarded write: a
//! transaction that leaves a mark, under a WATCH of the lease.

use fastrand::Rng;
use futures_util::future::{join_all, try_join, try_join_all};
use parking_lot::Mutex;

use super::{Checked, leaves, numbers, violation};
use crate::clock::{self, EPOCH_MS};
use crate::scenario::{FAULTS, Scenario, pick};
use crate::session::{Call, Request, Session};
use crate::{pace, places};

/// How late a lease may end if an evaluation is repeated: the time of reads stands still
/// meanwhile, up to the limit of a script.
const LATE_MS: u64 = 5000;

/// How long before and after a deadline the readers look closely.
const CLOSE_MS: u64 = 250;

struct Lease {
    holder: u8,
    number: i64,
    is_field: bool,
    ttl_ms: u64,
    /// The last deadline that was acknowledged.
    deadline: Mutex<u64>,
    history: Mutex<Vec<(Fact, Call)>>,
}

/// What a call says about a lease.
#[derive(Clone, Copy, PartialEq)]
enum Fact {
    /// It was created or found alive, and got this deadline.
    Granted(u64),
    /// The same, perhaps.
    Asked(u64),
    Alive,
    Gone,
    /// It was gone, and there was no mark.
    GoneUnmarked,
    /// The guarded write has succeeded.
    Marked,
}

pub async fn run(scenario: &Scenario) -> Checked {
    // The long leases outlast an election.
    let holders = [(0, 400), (1, 1000), (2, 4500)];
    let holders = holders.map(|(holder, ttl_ms)| hold_many(scenario, holder, ttl_ms));
    let stampers = try_join_all([(); 2].map(|()| stamp_time(scenario)));
    let others = try_join(count_fields(scenario), read_own_writes(scenario));
    tokio::try_join!(biased; try_join_all(holders), others, stampers).map(drop)
}

/// Reads a counter right after increasing it. A write across Regions is acknowledged before it
/// reaches all its keys, so the read has to wait for the lock.
async fn read_own_writes(scenario: &Scenario) -> Checked {
    if !scenario.data_path.spans {
        return Ok(());
    }
    let mut session = Session::new(scenario);
    while pace::next_turn(1000).await {
        let mut keys = ["a", "b", "c"];
        session.rng.shuffle(&mut keys);
        let increments = keys.map(|key| format!("INCR {key}"));
        let write = session.call(keys[0], Request::transaction(&increments)).await;
        let Some(&written) = numbers(&write)?.first() else { continue };
        let read = session.call(keys[0], Request::plain(format!("GET {}", keys[0]))).await;
        if numbers(&read)?.iter().any(|found| *found < written) {
            return violation("a read has missed an acknowledged write", [&write, &read]);
        }
    }
    Ok(())
}

/// Stores the time in an undeclared key, as a rate limiter does. It must never go back.
async fn stamp_time(scenario: &Scenario) -> Checked {
    if !scenario.data_path.spans {
        return Ok(());
    }
    let mut session = Session::new(scenario);
    let script = "return(function(t)return(t-(redis.call('getset','stamp',t)or(0)))end)\
        (redis.call('time')[1]*1000+redis.call('time')[2]/1000)";
    while pace::next_turn(400).await {
        let declared = format!("other{}", session.rng.u8(..));
        let request = Request::plain(format!("EVAL {script} 1 {declared}"));
        let call = session.call(&declared, request).await;
        if numbers(&call)?.iter().any(|passed_ms| *passed_ms < 0) {
            return violation("a script's time has gone back", [&call]);
        }
    }
    Ok(())
}

/// Keeps a hash locked while its fields expire. Its length must stay that of its fields.
async fn count_fields(scenario: &Scenario) -> Checked {
    if !scenario.data_path.spans {
        return Ok(());
    }
    let mut session = Session::new(scenario);
    while pace::next_turn(400).await {
        let now = clock::now_ms();
        let commands = format!(
            "EXISTS other{now},HSET fields lasting 1,HSETEX fields PX 300 FIELDS 1 {now} 1,\
             HLEN fields,HVALS fields"
        );
        let request = Request::transaction(&Vec::from_iter(commands.split(',').map(String::from)));
        let call = session.call("fields", request).await;
        if let [_, _, _, length, ones @ ..] = numbers(&call)?.as_slice()
            && *length != ones.iter().sum::<i64>()
        {
            return violation("a hash has a wrong length", [&call]);
        }
    }
    Ok(())
}

async fn hold_many(scenario: &Scenario, holder: u8, ttl_ms: u64) -> Checked {
    let [mut session, mut one, mut other] = [(); 3].map(|()| Session::new(scenario));
    (session.timeout_ms, one.timeout_ms) = (if ttl_ms > 1000 { 500 } else { 3000 }, 10_000);
    let (mut number, mut leases) = (0, Vec::new());
    while pace::next_turn(100).await {
        number += 1;
        let (is_field, deadline) = (session.rng.bool(), clock::now_ms() + ttl_ms);
        let lease = Lease {
            holder,
            number,
            is_field,
            ttl_ms,
            deadline: deadline.into(),
            history: Mutex::default(),
        };
        let created = session.call(&lease.key(), Request::plain(lease.create(deadline))).await;
        if leaves(&created)?.is_empty() {
            pace::next_turn(400).await;
            continue;
        }
        lease.note(Fact::Granted(deadline), created);
        let readers = join_all([lease.observe(&mut one), lease.observe(&mut other)]);
        let (held, observed) = tokio::join!(lease.hold(&mut session), readers);
        observed.into_iter().chain([held]).collect::<Checked>()?;
        lease.check(scenario)?;
        leases.push(lease);
    }
    for lease in leases {
        lease.note_read(one.insist(&lease.key(), Request::plain(lease.read())).await?)?;
        lease.check(scenario)?;
    }
    Ok(())
}

impl Lease {
    fn key(&self) -> String {
        let Lease { holder, number, .. } = self;
        if self.is_field { format!("{{l{holder}}}") } else { format!("{{l{holder}}}{number}") }
    }

    fn marks(&self) -> String {
        format!("{{l{}}}marks", self.holder)
    }

    fn create(&self, deadline: u64) -> String {
        let (key, at) = (self.key(), EPOCH_MS + deadline);
        match self.is_field {
            true => format!("HSETEX {key} PXAT {at} FIELDS 1 {} 1", self.number),
            false => format!("SET {key} 1 PXAT {at}"),
        }
    }

    /// With GT, a renewal that arrives late shortens nothing.
    fn renew(&self, deadline: u64) -> String {
        let (key, at) = (self.key(), EPOCH_MS + deadline);
        match self.is_field {
            true => format!("HPEXPIREAT {key} {at} GT FIELDS 1 {}", self.number),
            false => format!("PEXPIREAT {key} {at} GT"),
        }
    }

    fn read(&self) -> String {
        if self.is_field {
            format!("HGET {} {}", self.key(), self.number)
        } else {
            format!("GET {}", self.key())
        }
    }

    fn note(&self, fact: Fact, call: Call) {
        self.history.lock().push((fact, call));
    }

    fn check(&self, scenario: &Scenario) -> Checked {
        let history = self.history.lock();
        let may_be_held = history.first().is_some_and(|(_, it)| it.called <= places::repeated_ms());
        check(&history, scenario.skew_ms(clock::now_ms()), if may_be_held { LATE_MS } else { 0 })
    }

    fn note_read(&self, call: Call) -> Checked {
        match numbers(&call)?.as_slice() {
            [] => {}
            [0, 0] => self.note(Fact::GoneUnmarked, call),
            [0, ..] => self.note(Fact::Gone, call),
            _ => self.note(Fact::Alive, call),
        }
        Ok(())
    }

    fn deadline(&self) -> u64 {
        *self.deadline.lock()
    }

    fn last_moment(&self, rng: &mut Rng) -> u64 {
        let early_ms = pick(rng, [10, 40, 150]);
        self.deadline() - rng.u64(..early_ms)
    }

    async fn hold(&self, session: &mut Session) -> Checked {
        let is_long = self.ttl_ms > 1000;
        for _ in 0..if is_long { 100 } else { session.rng.u8(..3) } {
            let soon = clock::now_ms() + 250;
            pace::sleep_until(if is_long { soon } else { self.last_moment(&mut session.rng) })
                .await;
            pace::unless_quiet().await;
            if clock::now_ms() > FAULTS.end.min(self.deadline()) {
                return Ok(());
            }
            let deadline = clock::now_ms() + self.ttl_ms;
            // Without tags, that key makes the renewal span Regions.
            let other = format!("EXISTS {{l{}}}other{deadline}", self.holder);
            let commands = [other, self.read(), self.renew(deadline)];
            let atomic = Request::atomic(&mut session.rng, &self.key(), &commands, false);
            let request = pick(&mut session.rng, [atomic, Request::plain(self.renew(deadline))]);
            let call = session.call(&self.key(), request).await;
            match numbers(&call)?.last() {
                None if call.is_refused() => {}
                None => self.note(Fact::Asked(deadline), call),
                Some(1) => {
                    *self.deadline.lock() = deadline;
                    self.note(Fact::Granted(deadline), call);
                }
                // The new deadline had passed too, which has removed the field.
                Some(2) => self.note(Fact::Asked(deadline), call),
                Some(_) => self.note(Fact::Gone, call),
            }
        }
        self.write_guarded(session).await
    }

    async fn write_guarded(&self, session: &mut Session) -> Checked {
        let look = [format!("WATCH {}", self.key()), self.read()].map(Request::plain);
        let looked = session.pipeline(&self.key(), &look).await;
        let [watch, read] = looked.as_slice() else { return Ok(()) };
        if !leaves(watch)?.is_empty() && numbers(read)? == [1] {
            pace::sleep_until(self.last_moment(&mut session.rng)).await;
            // Several commands, so that it takes time.
            let marks = vec![format!("SETBIT {} {} 1", self.marks(), self.number); 4];
            for call in session.continue_on(watch.host, &[Request::transaction(&marks)]).await {
                if leaves(&call)?.len() == marks.len() {
                    self.note(Fact::Marked, call);
                    return Ok(());
                }
            }
        }
        session.disconnect(watch.host);
        Ok(())
    }

    async fn observe(&self, session: &mut Session) -> Checked {
        let both = [self.read(), format!("GETBIT {} {}", self.marks(), self.number)];
        while clock::now_ms() < self.deadline() + CLOSE_MS {
            let left_ms = self.deadline().saturating_sub(clock::now_ms());
            if !pace::next_turn(left_ms.clamp(120, 1000)).await {
                break;
            }
            let mut requests = Vec::new();
            for _ in 0..session.depth() {
                let atomic = Request::atomic(&mut session.rng, &self.key(), &both, true);
                requests.push(pick(
                    &mut session.rng,
                    [atomic, Request::plain(self.read()).reading(true)],
                ));
            }
            for call in session.pipeline(&self.key(), &requests).await {
                self.note_read(call)?;
            }
        }
        Ok(())
    }
}

/// Checks what was seen of one lease after its creation. Where clocks have differed, it may end
/// early or late by their skew, and may come back.
fn check(history: &[(Fact, Call)], skew_ms: u64, late_ms: u64) -> Checked {
    let is_exact = skew_ms == 0;
    for (end, gone) in history.iter().filter(|it| matches!(it.0, Fact::Gone | Fact::GoneUnmarked)) {
        for (fact, call) in history {
            let what = match *fact {
                Fact::Granted(deadline)
                    if gone.ended + skew_ms < deadline && (is_exact || call.precedes(gone)) =>
                {
                    "a lease has ended before its deadline"
                }
                Fact::Alive | Fact::Granted(_) | Fact::Marked
                    if is_exact && gone.precedes(call) =>
                {
                    "a lease has come back"
                }
                Fact::Marked if is_exact && *end == Fact::GoneUnmarked => {
                    "a watch has missed an expiry"
                }
                _ => continue,
            };
            return violation(what, [gone, call]);
        }
    }
    let grants = history.iter().filter_map(|(fact, call)| match fact {
        Fact::Granted(deadline) | Fact::Asked(deadline) => Some((*deadline, call)),
        _ => None,
    });
    let Some((deadline, grant)) = grants.max_by_key(|it| it.0) else { return Ok(()) };
    match history
        .iter()
        .find(|it| it.0 == Fact::Alive && it.1.called > deadline + skew_ms + late_ms)
    {
        Some((_, late)) => violation("a lease has outlived its deadline", [grant, late]),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::Fact::{Alive, Asked, Gone, GoneUnmarked, Granted, Marked};
    use super::*;
    use crate::workloads::testing::{assert_violates, call};

    /// A lease until 100 ms, and calls that take 10 ms each.
    fn checked(facts: &[(u64, Fact)], skew_ms: u64) -> Checked {
        let all = [(0, Granted(100))].into_iter().chain(facts.iter().copied());
        check(&Vec::from_iter(all.map(|(at, fact)| (fact, call(at..at + 10, "1")))), skew_ms, 0)
    }

    #[test]
    fn a_lease_lasts_until_its_last_deadline() {
        assert_eq!(checked(&[(50, Alive), (80, Asked(200)), (95, Gone)], 0), Ok(()));
        assert_violates(checked(&[(50, Gone)], 0), "a lease has ended", 2);
        assert_violates(checked(&[(95, Granted(200)), (98, Gone)], 0), "a lease has ended", 2);
        assert_violates(checked(&[(101, Alive)], 0), "a lease has outlived", 2);
    }

    #[test]
    fn a_skew_excuses_no_more_than_itself() {
        assert_eq!(checked(&[(50, Gone), (70, Alive)], 40), Ok(()));
        assert_violates(checked(&[(50, Gone)], 39), "a lease has ended", 2);
    }

    #[test]
    fn what_is_gone_stays_gone() {
        assert_violates(checked(&[(100, Gone), (110, Alive)], 0), "a lease has come back", 2);
        assert_eq!(checked(&[(95, Marked), (100, Gone)], 0), Ok(()));
        assert_violates(checked(&[(95, Marked), (100, GoneUnmarked)], 0), "a watch has missed", 2);
    }
}
