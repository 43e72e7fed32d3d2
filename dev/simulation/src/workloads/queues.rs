//! Jobs that go through a list, a sorted set or a consumer group to blocked consumers.

use std::collections::BTreeMap;

use futures_util::future::{join_all, try_join_all};

use super::{Checked, IN_DOUBT_MS, leaves, violation};
use crate::scenario::{Scenario, pick};
use crate::session::{Call, Reply, Request, Session};
use crate::{clock, pace};

/// How long a job may be promised to a proxy's waiter, while another one sleeps.
const PROMISED_MS: u64 = 1000;

/// The commands of one kind of queue. `Q` is its key and `JOB` a job.
struct Kind {
    setup: &'static str,
    put: &'static str,
    /// With a timeout in `SECONDS` or `MILLIS`.
    take: &'static str,
    /// Reads the jobs that are left.
    left: &'static str,
    /// Reads the jobs that were taken. Without it, a lost reply may lose a job.
    taken: Option<&'static str>,
}

const KINDS: [Kind; 4] = [
    Kind {
        setup: "EXISTS Q",
        put: "RPUSH Q JOB",
        take: "BLPOP Q:empty Q SECONDS",
        left: "LRANGE Q 0 -1",
        taken: None,
    },
    Kind {
        setup: "EXISTS Q",
        put: "ZADD Q 0 JOB",
        take: "BZPOPMIN Q SECONDS",
        left: "ZRANGE Q 0 -1",
        taken: None,
    },
    Kind {
        setup: "EXISTS Q",
        put: "LPUSH Q JOB",
        take: "BLMOVE Q Q:taken RIGHT LEFT SECONDS",
        left: "LRANGE Q 0 -1",
        taken: Some("LRANGE Q:taken 0 -1"),
    },
    Kind {
        setup: "XGROUP CREATE Q g 0 MKSTREAM",
        put: "XADD Q * f JOB",
        take: "XREADGROUP GROUP g c COUNT 1 BLOCK MILLIS STREAMS Q >",
        left: "XREADGROUP GROUP g c STREAMS Q >",
        taken: Some("XREADGROUP GROUP g c STREAMS Q 0"),
    },
];

#[derive(Default)]
struct History {
    puts: BTreeMap<String, Call>,
    /// Each with its timeout.
    takes: Vec<(Call, u64)>,
    /// The jobs that are stored at the end: those left, and those taken if the queue `keeps` them.
    stored: Call,
    keeps: bool,
}

pub async fn run(scenario: &Scenario) -> Checked {
    let mut running = Vec::new();
    for (number, kind) in clock::draw(|rng| rng.choose_multiple(KINDS.into_iter().enumerate(), 2)) {
        running.push(run_one(scenario, format!("{{q{number}}}"), kind));
    }
    try_join_all(running).await.map(drop)
}

async fn run_one(scenario: &Scenario, key: String, kind: Kind) -> Checked {
    let mut session = Session::new(scenario);
    // A repetition finds that the group exists.
    session.insist(&key, Request::plain(kind.setup.replace('Q', &key))).await?;
    let consumers = (0..pick(&mut session.rng, [1, 1, 2, 3]))
        .map(|_| consume(Session::new(scenario), &key, &kind));
    let (takes, puts) = tokio::join!(join_all(consumers), produce(&mut session, &key, &kind));
    let reads =
        Vec::from_iter(kind.taken.iter().chain([&kind.left]).map(|it| it.replace('Q', &key)));
    let stored = session.insist(&key, Request::transaction(&reads)).await?;
    check(&History { puts, takes: takes.concat(), stored, keeps: kind.taken.is_some() })
}

async fn produce(session: &mut Session, key: &str, kind: &Kind) -> BTreeMap<String, Call> {
    let (mut puts, pause_ms) = (BTreeMap::new(), pick(&mut session.rng, [300, 1000, 3000]));
    let is_plain = session.rng.bool();
    while pace::next_turn(pause_ms).await {
        let jobs = Vec::from_iter((0..session.depth()).map(|it| format!("job{}", puts.len() + it)));
        let mut requests = Vec::new();
        for job in &jobs {
            let put = kind.put.replace('Q', key).replace("JOB", job);
            requests.push(if is_plain {
                Request::plain(put)
            } else {
                Request::atomic(&mut session.rng, key, &[put], false)
            });
        }
        puts.extend(jobs.into_iter().zip(session.pipeline(key, &requests).await));
    }
    puts
}

async fn consume(mut session: Session, key: &str, kind: &Kind) -> Vec<(Call, u64)> {
    let (mut takes, patience_ms) = (Vec::new(), session.timeout_ms);
    while pace::next_turn(100).await {
        // Short timeouts race with the hand-over.
        let ms = pick(&mut session.rng, [10, 20, 50, 100, 2500]);
        let take = kind.take.replace('Q', key).replace("MILLIS", &ms.to_string());
        let take = take.replace("SECONDS", &(ms as f64 / 1000.0).to_string());
        session.timeout_ms = ms + patience_ms;
        takes.push((session.call(key, Request::plain(take)).await, ms));
    }
    takes
}

/// By job: the one call that has returned it.
fn returned<'a>(
    history: &History,
    calls: impl IntoIterator<Item = &'a Call>,
) -> Checked<BTreeMap<String, &'a Call>> {
    let mut returned = BTreeMap::new();
    for call in calls {
        for job in leaves(call)?.into_iter().flatten().filter(|it| it.starts_with("job")) {
            let put = history.puts.get(&job);
            if put.is_none_or(Call::is_refused) {
                return violation(
                    "a job that was never accepted exists",
                    put.into_iter().chain([call]),
                );
            } else if let Some(first) = returned.insert(job.clone(), call) {
                return violation(&format!("a job is there twice: {job}"), [first, call]);
            }
        }
    }
    Ok(returned)
}

fn check(history: &History) -> Checked {
    let History { puts, takes, stored, keeps } = history;
    let calls = || takes.iter().map(|(call, _)| call);
    let given = returned(history, calls())?;
    let known = returned(history, calls().filter(|_| !keeps).chain([stored]))?;
    // A pop without a reply may have taken one job, and may have put it back later.
    let doubtful = Vec::from_iter(calls().filter(|it| !keeps && it.reply == Reply::Unknown));
    let mut lost = Vec::new();
    for (job, put) in puts {
        if !leaves(put)?.is_empty() && !known.contains_key(job) {
            lost.push(put);
        }
    }
    if lost.len() > doubtful.len() {
        let what =
            format!("jobs are lost: {}, with {} unanswered pops", lost.len(), doubtful.len());
        return violation(&what, lost.into_iter().take(3).chain([stored]));
    }
    for (waiter, timeout_ms) in takes {
        let may_hold_job =
            |it: &&Call| it.called < waiter.ended && waiter.called < it.ended + IN_DOUBT_MS;
        if leaves(waiter)? != [None] || doubtful.iter().any(may_hold_job) {
            continue;
        }
        for (job, taker) in given.iter().filter(|(_, taker)| waiter.precedes(taker)) {
            let Some(put) = puts.get(job).filter(|put| put.is_done()) else { continue };
            if put.precedes(waiter) || put.ended + PROMISED_MS < waiter.called + timeout_ms {
                return violation("a waiter has slept beside a job", [put, waiter, taker]);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workloads::testing::{assert_violates, call};

    const JOB: &str = r#"["job0"]"#;

    /// One job, which is put during the first take.
    fn checked(put: &str, takes: &[&str], stored: &str, keeps: bool) -> Checked {
        let take = |(at, reply): (u64, &&str)| (call(at..at + 2500, reply), 2500);
        let takes = (0..).step_by(3000).zip(takes).map(take).collect();
        let puts = [("job0".into(), call(10..20, put))].into();
        check(&History { puts, takes, stored: call(9000..9010, stored), keeps })
    }

    #[test]
    fn a_job_is_given_once() {
        assert_eq!(checked("1", &[JOB, "null"], "[]", false), Ok(()));
        assert_eq!(checked("?", &[JOB], JOB, true), Ok(()));
        assert_violates(checked("1", &[JOB, JOB], JOB, true), "a job is there twice", 2);
        assert_violates(checked("1", &[JOB], JOB, false), "a job is there twice", 2);
        assert_violates(checked("refused", &[JOB], "[]", false), "a job that was never", 2);
    }

    #[test]
    fn only_an_unanswered_pop_may_lose_a_job() {
        assert_eq!(checked("1", &["?"], "[]", false), Ok(()));
        assert_violates(checked("1", &["?"], "[]", true), "jobs are lost", 2);
        assert_violates(checked("1", &["null"], "[]", false), "jobs are lost", 2);
    }

    #[test]
    fn a_missed_wake_up_is_found() {
        assert_violates(checked("1", &["null", JOB], "[]", false), "a waiter has slept", 3);
    }
}
