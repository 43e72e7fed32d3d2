//! Lessons on a leader that is cut off from its followers: the election, writes and reads.

use std::ops::RangeInclusive;

use neokv_inspect::online::EventKind;
use neokv_inspect::timeline::Timeline;
use neokv_resp::client::Value;

use super::class::{Class, Result};
use super::cluster::{address, begin, heal, observe, settled, term};
use crate::environment::now_ms;
use crate::playground::network::Network;
use crate::playground::{Playground, until};
use crate::redis;
use crate::survey::Region;

/// Announces the partition, and waits until the other two stores have a leader. Returns the Region
/// and that leader.
fn await_successor(class: &mut Class<'_>, old: u64) -> Result<(Region, u64)> {
    class.typed(&format!("(store {old} is cut off from the other stores)"), "")?;
    until("another store leads", || Ok(Some(settled(class, 2)?).filter(|(_, new)| *new != old)))
}

/// The stores that have an event of this kind in a term.
fn stores_with(timeline: &Timeline, kind: EventKind, term: u64) -> impl Iterator<Item = u64> {
    let events = timeline.events.iter();
    events.filter(move |(_, it)| (it.kind(), it.position) == (kind, term)).map(|(store, _)| *store)
}

/// The first of these terms in which several stores were candidates.
fn contested_term(timeline: &Timeline, mut terms: RangeInclusive<u64>) -> Option<u64> {
    terms.find(|term| stores_with(timeline, EventKind::Campaigns, *term).count() > 1)
}

pub(super) fn partition(class: &mut Class<'_>, playground: &mut Playground) -> Result {
    let text = "In a network partition, no process exits and no connection is refused: messages \
                just stop arriving. A follower that gets no heartbeat for an election timeout \
                becomes a candidate. In this lesson the stores talk through relays that can drop \
                and delay their messages.";
    let network = Network::new(playground)?;
    let id = begin(class, playground, text)?;
    let old = split_vote(class, &network)?;

    let leaders = class.predict(
        &format!("Store {old} is still running. How many stores now consider themselves leader?"),
        &[0, 1, 2],
    )?;
    let region = observe(class, "all stores respond", |survey| {
        survey.regions.into_values().find(|it| it.replicas.len() == 3 && it.leader().is_some())
    })?;
    class.neoctl(&format!("region peers {id}"))?;
    let why = format!(
        "No message has told store {old} about the new term. Raft allows one leader per term, not \
         one leader at a time."
    );
    class.reveal(
        leaders,
        region.replicas.values().filter(|it| it.role == "leader").count(),
        &why,
    )?;

    let choices = ["neither", "only the new leader", "only the old leader", "both"];
    let acknowledged = class.predict("We send a SET to each. Which replies OK?", &choices)?;
    let by_old = !class.redis_at(old, &address(playground, old), "SET colour blue")?.is_error();
    let new = settled(class, 2)?.1;
    let by_new = !class.redis_at(new, &address(playground, new), "SET colour green")?.is_error();
    let why = "A write needs a quorum: two of the three replicas. Only one side of a partition \
               can have one, so the two leaders cannot both commit.";
    let seen = match (by_old, by_new) {
        (false, false) => choices[0],
        (false, true) => choices[1],
        (true, false) => choices[2],
        (true, true) => choices[3],
    };
    class.reveal(acknowledged, seen, why)?;

    let choices = ["the old leader follows the new one", "there is another election"];
    let outcome = class.predict("The partition heals. What happens?", &choices)?;
    let before = term(&settled(class, 2)?.0);
    heal(class, &network)?;
    let (after, _) = settled(class, 3)?;
    class.neoctl(&format!("region peers {id}"))?;
    class.redis("GET colour")?;
    let why = "A replica that sees a higher term adopts it and becomes a follower. The newer term \
               always wins, so the old leader cannot disturb the new one.";
    class.reveal(outcome, if term(&after) == before { choices[0] } else { choices[1] }, why)
}

/// Isolates the leader, and lets its followers tie. Returns the isolated store.
fn split_vote(class: &mut Class<'_>, network: &Network) -> Result<u64> {
    let choices = ["the one that timed out first", "the one with the higher id", "neither"];
    let question = "We cut the leader off, and delay messages so that both followers become \
                    candidates in the same term. Which one wins that term?";
    let winner = class.predict(question, &choices)?;
    let (before, old) = settled(class, 3)?;
    network.isolate_and_split_vote(old);
    let cut_ms = now_ms();
    let (region, new) = await_successor(class, old)?;
    network.isolate(old);
    class.neoctl("raft timeline")?;
    let mut events = region.timeline.events.iter().map(|(_, event)| event);
    let first = events.find(|it| it.kind() == EventKind::Campaigns && it.position > term(&before));
    if let Some(first) = first {
        let silence_ms = (first.at_us / 1000).saturating_sub(cut_ms);
        class.say(&format!(
            "The first candidate appeared {silence_ms} ms after the cut. Silence is the only sign \
             of a partition, and a follower must wait long enough not to mistake a slow leader \
             for a lost one."
        ))?;
    }
    if region.timeline.events.iter().any(|(at, it)| (*at, it.kind()) == (old, EventKind::HandsOver))
    {
        class.say(&format!(
            "Store {old} noticed that its quorum was gone and tried to transfer its leadership, \
             but those messages were dropped too."
        ))?;
    }
    let Some(contested) = contested_term(&region.timeline, term(&before) + 1..=term(&region))
    else {
        let why = format!(
            "The split vote did not occur on this run: no term had two candidates, and store \
             {new} won term {}. Run the lesson again to see one.",
            term(&region)
        );
        return class.withdraw(winner, &why).map(|()| old);
    };
    let seen = stores_with(&region.timeline, EventKind::Leads, contested).next();
    let seen = seen.map_or_else(|| choices[2].into(), |store| format!("store {store}"));
    let why = format!(
        "This is a split vote. In term {contested}, each candidate voted for itself and so had to \
         reject the other: one vote of three is no quorum. Both waited for a new, random timeout, \
         and store {new} won term {}. The randomness is what makes split votes rare and short.",
        term(&region)
    );
    class.reveal(winner, seen, &why).map(|()| old)
}

pub(super) fn stale_read(class: &mut Class<'_>, playground: &mut Playground) -> Result {
    let text = "A read must see every write that was acknowledged before it began. The leader has \
                all of those writes, but only as long as it really is the leader. In this lesson \
                the stores talk through relays that can drop their messages.";
    let network = Network::new(playground)?;
    let id = begin(class, playground, text)?;
    read_index(class, id)?;

    class.say("Now we cut the leader off, wait for a new one, and overwrite the key there.")?;
    let (_, old) = settled(class, 3)?;
    network.isolate(old);
    await_successor(class, old)?;
    class.redis("SET colour green")?;
    class.neoctl(&format!("region peers {id}"))?;
    class.say(&format!(
        "Store {old} has been deposed, and does not know it. neoctl bypasses Raft, so it can show \
         the stale row on that store:"
    ))?;
    class.neoctl(&format!("get colour --store {old}"))?;
    let choices = ["\"red\"", "\"green\"", "an error"];
    let question = format!("A client sends GET colour to store {old}. What is the reply?");
    let value = class.predict(&question, &choices)?;
    let reply = class.redis_at(old, &address(playground, old), "GET colour")?;
    let why = format!(
        "Store {old} asks for a quorum to confirm its leadership, and gets no answer. It cannot \
         tell whether another leader has accepted writes, so it refuses the read. Replying from \
         its own rows would have returned \"red\" after \"green\" was acknowledged: a stale read."
    );
    class.reveal(value, value_or_error(&reply), &why)?;

    let question = format!(
        "The partition heals. A client sends READONLY, which allows follower reads, and GET colour \
         to store {old}. What is the first value that it gets?"
    );
    let value = class.predict(&question, &choices[..2])?;
    // The read does not wait for the replica to catch up: that is the store's job.
    heal(class, &network)?;
    let reply = class.follower_read(old, &address(playground, old), "GET colour")?;
    let why = "A follower asks the leader for its commit index, which the leader confirms with a \
               quorum. The follower replies only after it has applied the log up to that index, \
               so a follower read is never stale either.";
    class.reveal(value, value_or_error(&reply), why)
}

/// Shows that a read on a healthy cluster leaves nothing in the log.
fn read_index(class: &mut Class<'_>, id: u64) -> Result {
    let entries = class.predict("How many entries does a GET add to the Raft log?", &[0, 1, 2])?;
    let added = until("a read completes within one term", || {
        let (before, _) = settled(class, 3)?;
        class.redis("GET colour")?;
        let (after, _) = settled(class, 3)?;
        let added = after.most(|it| it.last).saturating_sub(before.most(|it| it.last));
        // A new leader adds an entry of its own.
        Ok((term(&before) == term(&after)).then_some(added))
    })?;
    class.neoctl(&format!("region peers {id}"))?;
    let why = "A read writes nothing, but it is not local either. The leader notes its commit \
               index, confirms its leadership with a quorum, and replies once it has applied that \
               index. This is ReadIndex. Next we see why it is needed.";
    class.reveal(entries, added, why)
}

fn value_or_error(reply: &Value) -> String {
    if reply.is_error() { "an error".into() } else { redis::in_words(reply) }
}

#[cfg(test)]
mod tests {
    use neokv_inspect::online::Event;

    use super::*;

    /// These stores have campaigned in these terms.
    fn timeline(campaigns: &[(u64, u64)]) -> Timeline {
        let kind = EventKind::Campaigns.into();
        let event = |&(store, position)| (store, Event { kind, position, ..Event::default() });
        Timeline { events: campaigns.iter().map(event).collect(), ..Timeline::default() }
    }

    #[test]
    fn only_two_candidates_in_one_new_term_are_a_split_vote() {
        assert_eq!(contested_term(&timeline(&[(2, 2), (2, 3), (3, 3), (3, 4)]), 2..=4), Some(3));
        assert_eq!(contested_term(&timeline(&[(1, 1), (2, 1), (2, 2), (3, 3)]), 2..=3), None);
    }
}
