//! Lessons on a cluster of three stores with one Region: what Raft does when stores come and go.

use neokv_inspect::online::EventKind;

use super::class::{Class, Result, connect};
use super::cluster::{begin, kill, next_store, restart, settled};
use crate::environment::now_ms;
use crate::output::command_line::argument;
use crate::playground::{Playground, until};
use crate::survey::Surveyor;

pub(super) fn election(class: &mut Class<'_>, playground: &mut Playground) -> Result {
    let text = "One replica is the leader, and only the leader adds entries to the log. Raft \
                divides time into terms, and each replica can vote once per term.";
    let id = begin(class, playground, text)?;
    let choices = ["another store, in the same term", "another store, in a later term", "nobody"];
    let next =
        class.predict("We kill the leader. Which store becomes the new leader?", &choices)?;
    let (before, old) = settled(class, 3)?;
    kill(class, playground, old)?;
    let (after, _) = settled(class, 2)?;
    class.neoctl("raft timeline")?;
    class.redis("GET colour")?;
    let is_later = after.most(|it| it.term) > before.most(|it| it.term);
    let why = "Each term has at most one leader, so a candidate must start a new term. Two of \
               three replicas form a quorum. No replica votes for a candidate whose log is behind \
               its own, so the winner has every acknowledged write.";
    class.reveal(next, if is_later { choices[1] } else { choices[0] }, why)?;

    let role = class.predict(
        &format!("Store {old} restarts. What is its role now?"),
        &["follower", "leader", "learner"],
    )?;
    restart(class, playground, old)?;
    let (region, _) = settled(class, 3)?;
    class.neoctl(&format!("region peers {id}"))?;
    let why = "The old leader sees that a later term has a leader, and becomes a follower. It is \
               still a voter.";
    class.reveal(role, region.replicas.get(&old).map_or("gone", |replica| &replica.role), why)
}

pub(super) fn repair(class: &mut Class<'_>, playground: &mut Playground) -> Result {
    let text = "A leader writes an entry to its own disk before it knows whether the followers \
                have it, so the tails of the logs can diverge. Let's make that happen.";
    let id = begin(class, playground, text)?;
    let (region, old) = settled(class, 3)?;
    let followers = || region.replicas.keys().copied().filter(|store| *store != old);
    // All of it at once: a leader that has not heard its majority for a while takes no write.
    let mut client = connect(&class.address)?;
    followers()
        .try_for_each(|store| playground.process(&format!("store-{store}")).map(|it| it.kill()))?;
    client.send(&["SET", "colour", "green"])?;
    class.typed("(both followers are killed)", "")?;
    class.typed("redis> SET colour green", "(no reply: the entry has not reached a quorum)")?;
    until("the leader has stored the entry", || {
        Ok(class.store(old)?.progress.get(&id).filter(|it| it.lag() > 0).map(drop))
    })?;
    class.neoctl(&format!("raft log --store {old}"))?;
    kill(class, playground, old)?;
    followers().try_for_each(|store| restart(class, playground, store))?;
    settled(class, 2)?;
    class.redis("SET size large")?;
    let (_, new) = settled(class, 2)?;
    let dead = playground.process(&format!("store-{old}"))?.data();
    class.neoctl(&format!(
        "raft diff --store {new} {}",
        argument(dead.as_os_str().as_encoded_bytes())
    ))?;

    let question = format!(
        "Store {old} restarts with the uncommitted SET colour green in its log. What does GET \
         colour return?"
    );
    let colour = class.predict(&question, &["\"green\"", "\"red\"", "it depends on the store"])?;
    restart(class, playground, old)?;
    settled(class, 3)?;
    class.neoctl("raft timeline")?;
    class.neoctl(&format!("raft log --store {old}"))?;
    let reply = class.redis("GET colour")?;
    let why = "The leader finds the last entry that both logs share, and the follower truncates \
               everything after it. No guarantee is broken: the client never got an OK for SET \
               colour green, and no store applied that entry.";
    class.reveal(colour, reply, why)
}

pub(super) fn snapshot(class: &mut Class<'_>, playground: &mut Playground) -> Result {
    let text = "A replica can move to a new store while its Region keeps serving. The purged \
                column below shows that no replica still has the start of the Raft log.";
    let id = begin(class, playground, text)?;
    playground.add_store(4)?;
    let survey = Surveyor::new(&class.target)?.survey(now_ms())?;
    let new = survey.stores.into_keys().max().unwrap_or_default();
    let choices = [
        "the log, entry by entry",
        "the rows, as SST files",
        "each key on demand, when a client requests it",
    ];
    let way = class.predict(
        &format!("Store {new} has joined and is empty. What does the leader send it?"),
        &choices,
    )?;
    let old = next_store(settled(class, 3)?.1);
    class.neoctl(&format!("region add-peer {id} {new} --replace {old} --write"))?;
    let (region, leader) = until("the replica has moved", || {
        Ok(Some(settled(class, 3)?)
            .filter(|(region, _)| region.descriptor.peers.iter().all(|peer| peer.store != old)))
    })?;
    class.neoctl("raft timeline")?;
    class.neoctl(&format!("get colour --store {new}"))?;
    let mut events = region.timeline.events.iter();
    let by_snapshot =
        events.any(|(store, event)| (*store, event.kind()) == (new, EventKind::SnapshotInstalled));
    let why = "The leader sends a snapshot: all rows of the Region as of one log entry. The new \
               replica then follows the log from the next entry.";
    class.reveal(way, if by_snapshot { choices[1] } else { choices[0] }, why)?;

    let entries =
        class.predict("How many Raft log entries were needed to move the replica?", &[1, 2, 3])?;
    class.neoctl(&format!("raft log --kind membership --store {leader}"))?;
    let why = "The first entry adds the new replica as a learner, which cannot vote while it \
               catches up. Swapping it for the old replica takes two entries: one to enter joint \
               consensus and one to leave it. During joint consensus, every decision needs a \
               majority of both the old and the new voters, so there are never two independent \
               quorums.";
    class.reveal(entries, region.descriptor.epoch.conf_ver.saturating_sub(1), why)
}
