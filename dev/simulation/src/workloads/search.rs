//! Clients that change documents in many ways, and search them through every store.
//!
//! Each client has an index and keys of its own, so it knows what a search must return. Every write
//! gives a document the client's next number, and a search sorts by that: an index that has missed
//! a write returns another order. A key whose write had no answer is never used or checked again.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;

use super::{Checked, leaves, unexpected, violation};
use crate::scenario::{FAULTS, Kind, Scenario};
use crate::session::{Call, Request, Session, back_off, show};
use crate::{clock, pace};

const DOCUMENTS: usize = 12;
const TTL_MS: u64 = 200;

/// How long after its deadline a document may still be found.
const LATE_MS: u64 = 500;

/// How long a store may not know a new index: the lease of the catalog, and some more.
const UNKNOWN_MS: u64 = 15_000;

struct Owner<'a> {
    scenario: &'a Scenario,
    session: Session,
    name: u8,
    number: u64,
    /// The number of each document that a search must find.
    documents: BTreeMap<String, u64>,
    /// Keys that may or may not be found, until a time.
    in_doubt: BTreeMap<String, u64>,
    /// From when every store knows the index; `None` before it is created.
    known_at: Option<u64>,
    last_write: Call,
}

pub async fn run(scenario: &Scenario) -> Checked {
    let owners = try_join_all((0..3).map(|name| own(scenario, name)));
    tokio::try_join!(biased; owners, watch_pair(scenario)).map(drop)
}

async fn own(scenario: &Scenario, name: u8) -> Checked {
    let (session, (documents, in_doubt, last_write)) = (Session::new(scenario), Default::default());
    let mut owner = Owner {
        scenario,
        session,
        name,
        number: 0,
        documents,
        in_doubt,
        known_at: None,
        last_write,
    };
    // The later indexes need a backfill.
    let create_at = FAULTS.start + u64::from(name) * 12_000 - 1000;
    while pace::next_turn(400).await {
        if owner.known_at.is_none() && clock::now_ms() >= create_at {
            owner.known_at = create(&mut owner.session, &name.to_string()).await;
        }
        owner.write().await?;
        if owner.known_at.is_some() && owner.session.rng.u8(..3) > 0 {
            let host = owner.session.rng.usize(scenario.stores());
            owner.search(host).await?;
        }
    }
    // Every store that runs must answer in the end.
    let losses = scenario.faults.iter().filter(|fault| fault.during.end == u64::MAX);
    let lost = Vec::from_iter(losses.flat_map(|fault| fault.hosts.clone()));
    let has_index = owner.known_at.is_some();
    for host in scenario.stores().filter(|host| has_index && !lost.contains(host)) {
        while let Some(call) = owner.search(host).await? {
            // A drained store has left.
            if call.reply == crate::session::Reply::Refused("no connection".into()) {
                break;
            }
            back_off(&call).await?;
        }
    }
    Ok(())
}

/// Tries to create an index. Returns from when every store knows it.
async fn create(session: &mut Session, name: &str) -> Option<u64> {
    let vector = "v VECTOR FLAT 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2";
    let command = format!("FT.CREATE i{name} PREFIX 1 d{name}: SCHEMA n NUMERIC t TEXT {vector}");
    let call = session.call("", Request::plain(command)).await;
    match call.value().map(show)? {
        text if text.contains("OK") => Some(call.ended + UNKNOWN_MS),
        // An earlier attempt has reached an unknown number of stores.
        text if text.contains("already exists") => Some(FAULTS.end + UNKNOWN_MS),
        _ => None,
    }
}

/// Whether requests may span Regions.
fn may_span(scenario: &Scenario) -> bool {
    scenario.data_path.percent.contains_key(&neokv_engine::simulation::Place::Step)
}

/// A vector of two letters, which follows from a document's number.
fn vector(number: u64) -> [u8; 2] {
    [number * 7, number * 11 / 3].map(|it| b'a' + u8::try_from(it % 26).unwrap_or(0))
}

fn set(key: &str, number: u64) -> String {
    format!("HSET {key} n {number} t word{} v {}", number % 3, vector(number).escape_ascii())
}

impl Owner<'_> {
    async fn write(&mut self) -> Checked {
        self.number += 1;
        let (number, rng) = (self.number, &mut self.session.rng);
        let old = rng.choice(self.documents.keys()).cloned();
        let new = format!("d{}:{{{number}}}", self.name);
        let Some(old) = old.filter(|_| self.documents.len() >= DOCUMENTS || rng.bool()) else {
            // A long field keeps it in rows, whose updates do not touch its record.
            let padding = "x".repeat(if rng.bool() { 1 } else { 1100 });
            let request = Request::plain(format!("{} p {padding}", set(&new, number)));
            return self.send(request, [(new, Some(number))]).await;
        };
        let other = if may_span(self.scenario) { new } else { format!("{old}.{number}") };
        let (kept, update) = (self.documents.get(&old).copied(), set(&old, number));
        match rng.u8(..10) {
            0..=2 => self.send(Request::plain(update), [(old, Some(number))]).await,
            3 | 4 => {
                let keys = format!("{old} {other}");
                let request = Request::atomic(rng, &keys, &[update, set(&other, number)], false);
                self.send(request, [(old, Some(number)), (other, Some(number))]).await
            }
            5 => {
                self.send(
                    Request::plain(format!("RENAME {old} {other}")),
                    [(old, None), (other, kept)],
                )
                .await
            }
            6 => self.send(Request::plain(format!("DEL {old}")), [(old, None)]).await,
            7 => self.send(Request::plain(format!("HDEL {old} n")), [(old, None)]).await,
            8 => self.expire(format!("PEXPIRE {old} {TTL_MS}"), old).await,
            _ => self.expire(format!("HPEXPIRE {old} {TTL_MS} FIELDS 1 n"), old).await,
        }
    }

    /// Sends a write that gives keys these numbers, or takes them out of the results.
    async fn send<const N: usize>(
        &mut self,
        request: Request,
        effects: [(String, Option<u64>); N],
    ) -> Checked {
        let first = effects.first().map_or("", |(key, _)| key);
        let call = self.session.call(first, request).await;
        leaves(&call)?;
        for (key, number) in effects.into_iter().filter(|_| !call.is_refused()) {
            self.documents.remove(&key);
            match number {
                _ if !call.is_done() => drop(self.in_doubt.insert(key, u64::MAX)),
                Some(number) => drop(self.documents.insert(key, number)),
                None => {}
            }
        }
        self.last_write = call;
        Ok(())
    }

    async fn expire(&mut self, command: String, key: String) -> Checked {
        self.send(Request::plain(command), [(key.clone(), None)]).await?;
        if self.last_write.is_done() {
            let is_skewed =
                self.scenario.faults.iter().any(|it| matches!(it.kind, Kind::ClockOffset(_)));
            self.in_doubt
                .insert(key, if is_skewed { u64::MAX } else { clock::now_ms() + TTL_MS + LATE_MS });
        }
        Ok(())
    }

    /// Checks a search on one store. Returns the call if it had no result.
    async fn search(&mut self, host: usize) -> Checked<Option<Call>> {
        let (kind, target) = (self.session.rng.u8(..4), vector(self.session.rng.u64(..100)));
        let query = match kind {
            0 => format!("@n:[0,inf]=>[KNN3@v$q] PARAMS 2 q {}", target.escape_ascii()),
            1 => "(word1)@n:[0,inf] SORTBY n".into(),
            _ => "@n:[0,inf] SORTBY n".into(),
        };
        let command = format!("FT.SEARCH i{} {query} NOCONTENT LIMIT 0 1000", self.name);
        let call = self.session.call_on(host, Request::plain(command)).await;
        if !call.is_done() || is_unknown(&call) && Some(call.called) < self.known_at {
            return Ok(Some(call));
        }
        let distance = |number| -> u64 {
            vector(number).iter().zip(target).map(|(a, b)| u64::from(a.abs_diff(b)).pow(2)).sum()
        };
        let matching = self.documents.iter().filter(|(_, number)| kind != 1 || *number % 3 == 1);
        let ranked =
            matching.map(|(key, it)| (if kind == 0 { distance(*it) } else { *it }, key.as_str()));
        let expected = Vec::from_iter(BTreeSet::from_iter(ranked).into_iter().map(|it| it.1));
        let is_certain =
            |key: &str| self.in_doubt.get(key).is_none_or(|until| call.called >= *until);
        match agrees(&keys(&call)?, &expected, is_certain, if kind == 0 { 3 } else { usize::MAX }) {
            true => Ok(None),
            false => violation(
                &format!("a search is wrong: expected {expected:?}"),
                [&self.last_write, &call],
            ),
        }
    }
}

/// Whether the keys that are certain are the first of those expected, and all if there is room.
fn agrees(
    found: &[String],
    expected: &[&str],
    is_certain: impl Fn(&str) -> bool,
    room: usize,
) -> bool {
    let certain = Vec::from_iter(found.iter().map(String::as_str).filter(|key| is_certain(key)));
    BTreeSet::from_iter(found).len() == found.len()
        && if found.len() == room { expected.starts_with(&certain) } else { expected == certain }
}

fn is_unknown(call: &Call) -> bool {
    call.value().is_some_and(|value| show(value).contains("Unknown index name"))
}

/// The keys of a reply, which must be as many as its total.
fn keys(call: &Call) -> Checked<Vec<String>> {
    let mut keys = Vec::from_iter(leaves(call)?.into_iter().flatten());
    match keys.first() {
        Some(total) if *total == (keys.len() - 1).to_string() => Ok(keys.split_off(1)),
        _ => unexpected(call),
    }
}

/// One client flips two documents in transactions. Another must find both or neither.
async fn watch_pair(scenario: &Scenario) -> Checked {
    let [mut writer, mut reader] = [(); 2].map(|()| Session::new(scenario));
    // The tags `b` and `a` are at opposite ends of the slots.
    let pair = if may_span(scenario) { ["dp:{b}a", "dp:{a}b"] } else { ["dp:{b}a", "dp:{b}b"] };
    let writing = async {
        while pace::next_turn(300).await {
            let number = writer.rng.u64(..2);
            let commands = pair.map(|key| set(key, number));
            writer.call("{b}", Request::transaction(&commands)).await;
        }
        Ok(())
    };
    let reading = async {
        while pace::next_turn(400).await {
            let host = reader.rng.usize(scenario.stores());
            let call =
                reader.call_on(host, Request::plain("FT.SEARCH ip @n:[1] NOCONTENT".into())).await;
            if is_unknown(&call) {
                create(&mut reader, "p").await;
            } else if call.is_done() && keys(&call)?.len() == 1 {
                return violation("a search has seen half of a transaction", [&call]);
            }
        }
        Ok(())
    };
    tokio::try_join!(biased; writing, reading).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keys_in_doubt_may_be_missing_or_extra() {
        let check = |found: &str, room| {
            let found = Vec::from_iter(found.split(' ').map(String::from));
            agrees(&found, &["a", "b", "c"], |key| key != "?", room)
        };
        assert!(check("a ? b c", 9) && check("a b c", 9) && check("? a", 2));
        assert!(!check("a c", 9) && !check("a c b", 9) && !check("a b c d", 9));
        assert!(!check("a b c ? ?", 9) && !check("? b", 2));
    }
}
