//! Surveys of a cluster that loses a leader, written out: screens of a real one are never the same
//! twice. `tmux` has the real one.

use std::sync::Arc;

use neoctl::command::messages::Messages;
use neoctl::load::{Counted, Load};
use neoctl::output::Answer as _;
use neoctl::output::paint::Paint;
use neoctl::output::table::Page;
use neoctl::survey::{Region, SourceKind, Survey};
use neokv_encoding::raft::{Peer, PeerRole};
use neokv_encoding::region::{Descriptor, Epoch, RegionState};
use neokv_encoding::slot::SlotRange;
use neokv_inspect::online::EventKind::{Campaigns, Follows, LeaderGone, Leads, Started, Votes};
use neokv_inspect::online::{
    Clients, Event, Exchange, Outcome, ReplicaStatus, Request, SlotCounts,
};
use neokv_inspect::timeline::Timeline;
use neotui::query::{Answer, Query};

use crate::stores::NOW_MS;

/// Store n leads Region n. Store 1 is away from second 6 to 9, and then behind.
pub fn survey(second: u64) -> Survey {
    let clients = |store| Clients { commands: store * second * second * 100, ..Clients::default() };
    Survey {
        at_ms: NOW_MS + second * 1000,
        asked: "10.0.0.1:8010 (live cluster)".into(),
        kind: SourceKind::Cluster,
        problem: None,
        pids: Default::default(),
        stores: (1..=3)
            .map(|store| (store, is_up(store, second).then(|| clients(store))))
            .collect(),
        regions: [(1, 0, 4096), (2, 4096, 9000), (3, 9000, 16384)]
            .map(|(id, start, end)| (id, region(id, SlotRange { start, end }, second)))
            .into(),
    }
}

/// Answers about messages and load. Any other query is shown.
pub fn answers() -> impl FnMut(&Query) -> Answer {
    let mut second = 0;
    move |query| match query {
        Query::Page { line, columns } if line == "raft messages --region 1" => {
            let mut page = Page::new((*columns).into(), Paint::new(true));
            Messages::new(&survey(12).regions[&1], exchanges()).page(&mut page);
            Answer::Page(page.finish())
        }
        // Slot 100 was busy only before the first look. Two others stay so.
        Query::Load { .. } => {
            second += 1;
            let (mut reads, mut writes) = (vec![0; 16384], vec![0; 16384]);
            (reads[100], reads[8000], writes[12000]) = (9000, 400 * second, 150 * second);
            let counted = Counted {
                since_us: 0,
                until_us: second * 1_000_000,
                counts: SlotCounts { reads, writes },
            };
            Answer::Load(Load::new([(2, counted)].into()))
        }
        _ => Answer::Page(format!("{query:?}")),
    }
}

/// What store 2 sends when it takes Region 1 over.
fn exchanges() -> impl Iterator<Item = (u64, Exchange)> {
    let sent = [
        (5401, 11, Request::Vote, Outcome::NoAnswer, [0, 350], 1),
        (5401, 13, Request::Vote, Outcome::Accepted, [0, 350], 1),
        (5405, 13, Request::Append, Outcome::Accepted, [350, 701], 60),
        (5405, 11, Request::Append, Outcome::NoAnswer, [350, 351], 7),
        (9600, 11, Request::Append, Outcome::Conflict, [350, 351], 1),
        (9610, 11, Request::Snapshot, Outcome::Accepted, [0, 0], 1),
    ];
    sent.into_iter().map(|(ms, to, request, outcome, [after, last], count)| {
        let (request, outcome, sent_us) = (request.into(), outcome.into(), (NOW_MS + ms) * 1000);
        let (answered_us, last_sent_us) = (sent_us + 3000, sent_us + count * 100_000);
        (
            2,
            Exchange {
                to,
                request,
                term: 2,
                outcome,
                after,
                last,
                sent_us,
                answered_us,
                count,
                last_sent_us,
            },
        )
    })
}

fn is_up(store: u64, second: u64) -> bool {
    store != 1 || !(6..10).contains(&second)
}

fn region(id: u64, slots: SlotRange, second: u64) -> Region {
    let (leader, term) = if id == 1 && second >= 6 { (2, 2) } else { (id, 1) };
    let replica = |store| {
        let applied = 100 + id * 50 * if store == 1 { second.min(6) } else { second };
        let role = if store == leader { "leader" } else { "follower" }.into();
        ReplicaStatus {
            role,
            term,
            purged: 90,
            snapshot: 100.max(applied / 2),
            applied,
            committed: applied,
            last: applied + 1,
            ..ReplicaStatus::default()
        }
    };
    let mut timeline =
        Timeline { peers: (1..=3).map(|store| (10 + store, store)).collect(), events: Vec::new() };
    let events = [
        (0, 2, Follows, 1, 11),
        (5400, 2, LeaderGone, 0, 11),
        (5401, 2, Campaigns, 2, 12),
        (5403, 3, Votes, 2, 12),
        (5405, 2, Leads, 2, 12),
        (9500, 1, Started, 350, 0),
    ];
    for (ms, store, kind, position, peer) in
        events.into_iter().filter(|it| id == 1 && it.0 <= second * 1000)
    {
        timeline.add(
            store,
            Event {
                number: ms,
                at_us: (NOW_MS + ms) * 1000,
                region: id,
                kind: kind.into(),
                position,
                peer,
                reason: String::new(),
            },
        );
    }
    let peers =
        (1..=3).map(|store| Peer { id: 10 + store, store, role: PeerRole::Voter }).collect();
    Region {
        descriptor: Descriptor {
            id,
            slots,
            epoch: Epoch { version: 1, conf_ver: 1 },
            peers,
            state: RegionState::Normal,
        },
        replicas: (1..=3)
            .filter(|store| is_up(*store, second))
            .map(|store| (store, replica(store)))
            .collect(),
        timeline: Arc::new(timeline),
    }
}
