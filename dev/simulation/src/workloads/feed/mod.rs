//! Writers whose commands are all distinct, and consumers of the change feed that crash and resume
//! on any store.
//!
//! One consumer follows the feed from the first write to the last. Another keeps going back, so
//! that its pages meet trims, merged lanes and new leaders. A third asks for `$`, which tells
//! [`check`] where in the feed each write belongs. [`effects`] covers the other kinds of entry.

mod check;
mod consumer;
mod effects;

use std::sync::OnceLock;

use futures_util::future::join_all;

use self::check::{History, Look, Write};
use self::consumer::Consumer;
use super::{Checked, leaves};
use crate::scenario::{FAULTS, Plot, Scenario, pick};
use crate::session::{Request, Session, back_off};
use crate::{clock, pace, trace};

/// Each has a string and a list. Their slots are spread over the whole range.
const TAGS: [&str; 6] = ["feed{b}", "feed{c}", "feed{d}", "feed{a}", "feed{g}", "feed{h}"];

/// Those that start out in the first two of three Regions.
const LOW_TAGS: [&str; 2] = ["feed{b}", "feed{c}"];

pub async fn run(scenario: &Scenario) -> Checked {
    let mut session = Session::new(scenario);
    let [mut marker, mut follower, mut roamer] = [(); 3].map(|()| Consumer::new(scenario));
    if scenario.data_path.journal.is_switched {
        set_retention(scenario, scenario.data_path.journal.retention_ms).await?;
    }
    let (start, end) = (marker.insist_on_now().await?, OnceLock::new());
    let writing = async {
        let writers = async { Ok(join_all((0..2).map(|id| write(id, scenario))).await.concat()) };
        let others = async {
            tokio::try_join!(biased; switch(scenario), marker.mark(), effects::write(scenario))
        };
        let (writes, mut looks, (.., samples)) =
            tokio::try_join!(biased; writers, audit(scenario), others)?;
        for (key, request) in TAGS.into_iter().flat_map(looks_at) {
            looks.push(Look { call: session.insist(&key, request).await?, key });
        }
        let last = marker.insist_on_now().await?;
        end.get_or_init(|| (last, clock::now_ms()));
        Ok((writes, looks, samples))
    };
    let ((writes, looks, samples), (), ()) =
        tokio::try_join!(biased; writing, follower.follow(start, &end), roamer.roam(start))?;
    let reads = [marker, follower, roamer].into_iter().flat_map(|it| it.reads).collect();
    let history = History { start, reads, writes, looks, has_groups: scenario.is_proxy };
    let summary = history.check()?;
    let replayed = effects::replay(&mut session, &history, &samples).await?;
    trace::note("feed", format!("{summary}; {replayed} samples of effects are replayed"));
    Ok(())
}

async fn write(id: usize, scenario: &Scenario) -> Vec<Write> {
    let (mut session, mut writes, mut number) = (Session::new(scenario), Vec::new(), 0);
    let is_skewed = scenario.plot == Some(Plot::SkewedFeed);
    while pace::next_turn(700).await {
        let tag = pick(&mut session.rng, TAGS);
        let (mut units, mut requests) = (Vec::new(), Vec::new());
        for _ in 0..session.depth() {
            let rng = &mut session.rng;
            let count = pick(rng, [1, 1, 2, 4]);
            let commands = Vec::from_iter((0..count).map(|_| {
                number += 1;
                let tag = match scenario.data_path.spans {
                    true if is_skewed && count > 1 => pick(rng, LOW_TAGS),
                    true => pick(rng, TAGS),
                    false => tag,
                };
                let (op, key) = pick(rng, [("set", 's'), ("append", 's'), ("rpush", 'l')]);
                format!("{op} {tag}{key} {id}.{number};")
            }));
            requests.push(match commands.as_slice() {
                [only] => Request::plain(only.clone()),
                _ if is_skewed || scenario.data_path.avoids_evaluation => {
                    Request::transaction(&commands)
                }
                // It is undone if that key is out of its reach.
                _ if rng.u8(..8) == 0 => {
                    Request::script(tag, &[&commands[..], &["EXISTS elsewhere".into()]].concat())
                }
                _ => Request::atomic(rng, tag, &commands, false),
            });
            units.push(commands);
        }
        let calls = session.pipeline(tag, &requests).await;
        writes
            .extend(units.into_iter().zip(calls).map(|(commands, call)| Write { commands, call }));
    }
    writes
}

/// The keys of a tag, each with the request that reads it.
fn looks_at(tag: &str) -> [(String, Request); 2] {
    [('s', format!("GET {tag}s")), ('l', format!("LRANGE {tag}l 0 -1"))]
        .map(|(key, command)| (format!("{tag}{key}"), Request::plain(command).reading(true)))
}

/// Reads the keys, and flushes them now and then.
async fn audit(scenario: &Scenario) -> Checked<Vec<Look>> {
    let (mut session, mut looks) = (Session::new(scenario), Vec::new());
    while pace::next_turn(1000).await {
        let keys = looks_at(pick(&mut session.rng, TAGS));
        let (key, request) = pick(&mut session.rng, keys);
        if scenario.data_path.journal.has_flushes && session.rng.u8(..16) == 0 {
            leaves(&session.call(&key, Request::plain("FLUSHALL".into())).await)?;
        }
        looks.push(Look { call: session.call(&key, request).await, key });
    }
    Ok(looks)
}

/// Disables and enables the journal. Its turns come with the bursts, at splits and merges.
async fn switch(scenario: &Scenario) -> Checked {
    let journal = scenario.data_path.journal;
    while journal.is_switched && clock::now_ms() < FAULTS.end - 15_000 {
        for (rest_ms, retention_ms) in [(8000, 0), (400, journal.retention_ms)] {
            pace::sleep_until(clock::now_ms() + clock::draw(|rng| rng.u64(..rest_ms))).await;
            pace::next_turn(5000).await;
            set_retention(scenario, retention_ms).await?;
        }
    }
    Ok(())
}

async fn set_retention(scenario: &Scenario, ms: u64) -> Checked {
    loop {
        let mut session = Session::new(scenario);
        // A change that was given up could take effect after the next one.
        session.timeout_ms = 20_000;
        let request = Request::plain(format!("CONFIG SET journal-retention {}", ms / 1000));
        let call = session.call("", request).await;
        trace::note("feed", call.to_string());
        if call.value().is_some_and(|reply| !reply.is_error()) {
            return Ok(());
        }
        back_off(&call).await?;
    }
}
