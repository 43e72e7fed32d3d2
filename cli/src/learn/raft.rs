//! Lessons on a cluster of three stores with one Region: what Raft does when stores come and go.

use neokv_inspect::online::EventKind;

use super::class::{Class, REPLY, Result};
use crate::environment::now_ms;
use crate::output::command_line::argument;
use crate::playground::{Playground, until};
use crate::redis::{Connection, Credentials};
use crate::survey::{Region, Surveyor};
use crate::target::About;

/// Starts the cluster and writes a key. Returns the id of the Region.
fn begin(class: &mut Class<'_>, playground: &mut Playground, text: &str) -> Result<u64> {
    class.say(text)?;
    class.say("A meta server and three stores start, with one Region. That takes some seconds.")?;
    playground.start_cluster(1, 1)?;
    class.target = playground.target();
    class.address = playground.address(1);
    class.redis("SET colour red")?;
    let id = settled(class, 3)?.0.descriptor.id;
    class.neoctl(&format!("region peers {id}")).map(|()| id)
}

/// Waits until so many voters have applied all of the log. Returns the Region and the store of its
/// leader, to which Redis commands go from now on.
fn settled(class: &mut Class<'_>, replicas: usize) -> Result<(Region, u64)> {
    let mut surveyor = Surveyor::new(&class.target)?;
    until("the replicas agree", || {
        let mut survey = surveyor.survey(now_ms())?;
        Ok(survey.regions.pop_first().and_then(|(_, region)| {
            let (leader, end) =
                (region.leader()?, (region.most(|it| it.term), region.most(|it| it.last)));
            class.address = survey.stores.remove(&leader)??.address;
            let level = region
                .replicas
                .values()
                .filter(|it| (it.term, it.applied) == end && it.role != "learner");
            (level.count() >= replicas).then_some((region, leader))
        }))
    })
}

fn kill(class: &mut Class<'_>, playground: &mut Playground, store: u64) -> Result {
    playground.process(&format!("store-{store}"))?.kill();
    class.typed(&format!("(store {store} is killed)"), "")
}

fn start(class: &mut Class<'_>, playground: &mut Playground, store: u64) -> Result {
    class.typed(&format!("(store {store} starts again)"), "")?;
    playground.process(&format!("store-{store}"))?.start()
}

pub(super) fn election(class: &mut Class<'_>, playground: &mut Playground) -> Result {
    let text = "One replica leads: it alone adds to the log. Time is counted in terms, and each \
         replica has one vote in a term.";
    let id = begin(class, playground, text)?;
    let choices = ["another store, in the same term", "another store, in a later term", "nobody"];
    let next = class.predict("We kill the leader. Who leads then?", &choices)?;
    let (before, old) = settled(class, 3)?;
    kill(class, playground, old)?;
    let (after, _) = settled(class, 2)?;
    class.neoctl("raft timeline")?;
    class.redis("GET colour")?;
    let is_later = after.most(|it| it.term) > before.most(|it| it.term);
    let why = "The votes of the old term are spent, so a candidate begins a new one. Two of three \
         are a majority. Nobody votes for a log that is older than its own, so the winner has \
         every acknowledged write.";
    class.reveal(next, if is_later { choices[1] } else { choices[0] }, why)?;

    let role = class.predict(
        &format!("Store {old} comes back. What is it then?"),
        &["follower", "leader", "learner"],
    )?;
    start(class, playground, old)?;
    let (region, _) = settled(class, 3)?;
    class.neoctl(&format!("region peers {id}"))?;
    let why = "It learns that a later term has a leader, so it follows. It is still a voter.";
    class.reveal(role, region.replicas.get(&old).map_or("gone", |replica| &replica.role), why)
}

pub(super) fn repair(class: &mut Class<'_>, playground: &mut Playground) -> Result {
    let text = "A leader writes an entry to its own disk before it knows that others have it. So \
         logs can differ at their ends. We make that happen.";
    let id = begin(class, playground, text)?;
    let (region, old) = settled(class, 3)?;
    let followers = || region.replicas.keys().copied().filter(|store| *store != old);
    // All of it at once: a leader that has not heard its majority for a while takes no write.
    let mut client = Connection::open(&class.address, &Credentials::default(), REPLY)?;
    followers()
        .try_for_each(|store| playground.process(&format!("store-{store}")).map(|it| it.kill()))?;
    client.send(&["SET", "colour", "green"])?;
    class.typed("(both followers are killed)", "")?;
    class.typed("redis> SET colour green", "(no reply: no majority has it)")?;
    until("the leader has stored the entry", || {
        let (source, _) = class.target.on_store(Some(old)).open(About::Store, now_ms())?;
        Ok(source.progress.get(&id).filter(|it| it.lag() > 0).map(drop))
    })?;
    class.neoctl(&format!("raft log --store {old}"))?;
    kill(class, playground, old)?;
    followers().try_for_each(|store| start(class, playground, store))?;
    settled(class, 2)?;
    class.redis("SET size large")?;
    let (_, new) = settled(class, 2)?;
    let dead = playground.process(&format!("store-{old}"))?.data();
    class.neoctl(&format!(
        "raft diff --store {new} {}",
        argument(dead.as_os_str().as_encoded_bytes())
    ))?;

    let question = format!("Store {old} comes back with green on its disk. Which colour counts?");
    let colour =
        class.predict(&question, &["\"green\"", "\"red\"", "that of the store that is asked"])?;
    start(class, playground, old)?;
    settled(class, 3)?;
    class.neoctl("raft timeline")?;
    class.neoctl(&format!("raft log --store {old}"))?;
    let reply = class.redis("GET colour")?;
    let why = "The leader finds the last entry that both logs share, and the follower removes all \
         behind it. No promise is broken: the client never got an OK for green, and no store \
         has applied it.";
    class.reveal(colour, reply, why)
}

pub(super) fn snapshot(class: &mut Class<'_>, playground: &mut Playground) -> Result {
    let text = "A replica moves to a new store while its Region serves. Look at the column purged \
         below: no log reaches back to entry 1.";
    let id = begin(class, playground, text)?;
    playground.add_store(4)?;
    let survey = Surveyor::new(&class.target)?.survey(now_ms())?;
    let new = survey.stores.into_keys().max().unwrap_or_default();
    let choices =
        ["the log, entry by entry", "the rows, as files", "the keys, as clients ask for them"];
    let way = class
        .predict(&format!("Store {new} has joined, and is empty. What does it get?"), &choices)?;
    let old = settled(class, 3)?.1 % 3 + 1;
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
    let why = "That is a snapshot: all rows of the Region as of one entry. The new replica follows \
         the log from the entry after it.";
    class.reveal(way, if by_snapshot { choices[1] } else { choices[0] }, why)?;

    let entries = class.predict("How many entries of the log did the move take?", &[1, 2, 5])?;
    class.neoctl(&format!("raft log --kind membership --store {leader}"))?;
    let why = "One adds a learner, which has no vote while it is empty. Two let it vote, and two \
         remove the old peer. Between such two, the old voters and the new ones must both \
         agree, so there are never two majorities.";
    class.reveal(entries, region.descriptor.epoch.conf_ver.saturating_sub(1), why)
}
