//! What has happened to one Region on all its stores, in words, and why its leader changed.
//!
//! ```text
//!   store 2   follows store 1 ── sees that store 1 is gone ── asks for votes ──────── leads
//!   store 3   follows store 1 ── sees that store 1 is gone ────────── votes ───────── follows
//!
//!   why       the process of store 1 exited → store 2 requested votes in term 2 → store 3 voted
//!             for it → it leads
//! ```
//!
//! Events of different stores are in the order of their machines' clocks. The cause of an election
//! follows from the events of its winner; that of a hand-over, from those of the old leader.

use std::collections::BTreeMap;

use crate::online::{Event, EventKind};

/// Most events of a Region that are kept.
const KEPT: usize = 1000;

/// The events of one Region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Timeline {
    /// Each with its store, the oldest first.
    pub events: Vec<(u64, Event)>,
    /// The store of every peer that was seen.
    pub peers: BTreeMap<u64, u64>,
}

impl Timeline {
    /// Takes an event of a store in, unless it is there.
    pub fn add(&mut self, store: u64, event: Event) {
        let place = |(store, event): &(u64, Event)| (event.at_us, *store, event.number);
        let new = (store, event);
        if let Err(at) = self.events.binary_search_by_key(&place(&new), place) {
            self.events.insert(at, new);
            self.events.drain(..self.events.len().saturating_sub(KEPT));
        }
    }

    /// What the replica has done, as it follows "store 2".
    #[must_use]
    pub fn sentence(&self, event: &Event) -> String {
        let (position, other) = (event.position, self.name(event.peer));
        match event.kind() {
            EventKind::Started if position == 0 => "starts with an empty log".into(),
            EventKind::Started => format!("starts with the log applied up to {position}"),
            EventKind::Stopped => "stops".into(),
            EventKind::Campaigns => format!("requests votes in term {position}"),
            EventKind::Votes => format!("votes for {other} in term {position}"),
            EventKind::Leads => format!("becomes leader in term {position}"),
            EventKind::Follows => format!("follows {other} in term {position}"),
            EventKind::LeaderGone => format!("detects that the process of {other} has exited"),
            EventKind::AskedToLead => format!("receives a leader transfer request from {other}"),
            // The event is recorded before the request is sent, and the transfer may fail.
            EventKind::HandsOver if event.reason.is_empty() => {
                format!("starts a leader transfer → {other}")
            }
            EventKind::HandsOver => format!("starts a leader transfer → {other}: {}", event.reason),
            EventKind::Truncated => {
                format!("truncates its log from entry {position}: conflict with the leader")
            }
            EventKind::SnapshotSent => format!("sends a snapshot → {other}"),
            EventKind::SnapshotInstalled => format!("installs a snapshot up to entry {position}"),
            EventKind::Membership => format!("applies a membership change: conf_ver {position}"),
            EventKind::Split => {
                format!("splits at slot {position}, creating Region {}", event.peer)
            }
            EventKind::Frozen => format!("freezes for a merge into Region {}", event.peer),
            EventKind::Merged => {
                format!("absorbs Region {} in a merge: version {position}", event.peer)
            }
            EventKind::Thawed => {
                format!("resumes serving after an aborted merge: version {position}")
            }
            EventKind::Appended => "appends the entry to its log".into(),
            EventKind::Stored => {
                "writes the entry to its write-ahead log (synced according to --sync)".into()
            }
            EventKind::Acknowledged => format!("learns that {other} has persisted the entry"),
            EventKind::Committed => "commits the entry: a quorum has it".into(),
            EventKind::Applied => "applies the entry to the row cache".into(),
            EventKind::Unknown => "reports an event unknown to this release".into(),
        }
    }

    /// The last step of a split or a merge that a store remembers, as it follows "it".
    #[must_use]
    pub fn last_reshape(&self) -> Option<String> {
        use EventKind::{Frozen, Merged, Split, Thawed};
        let mut events = self.events.iter().map(|(_, event)| event);
        let last =
            events.rfind(|event| matches!(event.kind(), Split | Frozen | Merged | Thawed))?;
        Some(self.sentence(last))
    }

    /// One event for each election, split and merge, although every replica records them. The
    /// winner's record of an election counts, and otherwise the earliest.
    pub fn milestones(&self) -> impl Iterator<Item = &Event> {
        let mut distinct = BTreeMap::new();
        for (_, event) in &self.events {
            let identity = match event.kind() {
                EventKind::Leads | EventKind::Follows => (EventKind::Leads, event.position),
                kind @ (EventKind::Split | EventKind::Merged) => (kind, event.peer),
                _ => continue,
            };
            let known = distinct.entry(identity).or_insert(event);
            if event.kind() == EventKind::Leads && known.kind() == EventKind::Follows {
                *known = event;
            }
        }
        distinct.into_values()
    }

    /// Why the leader of this moment leads; `None` if no store remembers an election by then.
    #[must_use]
    pub fn why(&self, at_us: u64) -> Option<String> {
        let is_led = |event: &Event| matches!(event.kind(), EventKind::Leads | EventKind::Follows);
        let known = self.events.iter().filter(|(_, event)| event.at_us <= at_us && is_led(event));
        let (winner, won) =
            known.max_by_key(|(_, event)| (event.position, event.kind() == EventKind::Leads))?;
        let (term, name) = (won.position, self.name(won.peer));
        if won.kind() == EventKind::Follows {
            return Some(format!(
                "{name} won term {term}; the cause is unknown (the winner is unreachable or no \
                 longer has a record of the election)"
            ));
        }
        let before = || {
            self.events.iter().rev().filter(|(_, event)| event.at_us <= won.at_us && event != won)
        };
        let own = before().filter(|(store, _)| store == winner);
        let mut steps: Vec<String> =
            own.filter_map(|(_, event)| self.cause(won, event)).take(1).collect();
        steps.push(format!("{name} requested votes in term {term}"));
        let is_vote = |event: &Event| {
            (event.kind(), event.position, event.peer) == (EventKind::Votes, term, won.peer)
        };
        let voters =
            before().filter(|(_, event)| is_vote(event)).map(|(store, _)| format!("store {store}"));
        steps.extend(
            voters
                .reduce(|later, earlier| format!("{earlier} and {later}"))
                .map(|all| format!("{all} voted for it")),
        );
        Some(steps.join(" → ") + " → elected")
    }

    /// What has made a replica campaign, if this is the last such event before it did.
    fn cause(&self, won: &Event, event: &Event) -> Option<String> {
        let (name, other) = (self.name(won.peer), self.name(event.peer));
        Some(match event.kind() {
            EventKind::LeaderGone => format!("the process of {other} exited"),
            EventKind::AskedToLead => match self.reason_of_hand_over(won) {
                Some(reason) => format!("{other} transferred leadership ({reason})"),
                None => format!(
                    "{other} transferred leadership (reason unavailable, possibly a shutdown)"
                ),
            },
            EventKind::Follows => format!("{other} sent no heartbeat within the election timeout"),
            EventKind::Leads => format!("{name} stepped down and no other leader was elected"),
            EventKind::Started if !event.reason.is_empty() => event.reason.clone(),
            EventKind::Started => format!("{name} started and found no leader"),
            _ => return None,
        })
    }

    fn reason_of_hand_over(&self, won: &Event) -> Option<&str> {
        let is_about = |event: &Event| {
            (event.peer, event.position.saturating_add(1)) == (won.peer, won.position)
        };
        let mut events = self.events.iter().map(|(_, event)| event);
        let told = events.rfind(|event| event.kind() == EventKind::HandsOver && is_about(event))?;
        Some(told.reason.as_str()).filter(|reason| !reason.is_empty())
    }

    fn name(&self, peer: u64) -> String {
        self.peers
            .get(&peer)
            .map_or_else(|| format!("peer {peer}"), |store| format!("store {store}"))
    }
}

#[cfg(test)]
mod tests {
    use super::EventKind::*;
    use super::*;

    /// Store 2 wins term 2 after these events of its own. Store n has peer 10 + n.
    fn election(before: &[EventKind]) -> Timeline {
        let mut timeline = Timeline { peers: [(11, 1), (12, 2)].into(), ..Timeline::default() };
        let won =
            [(2, Campaigns, 2, 12), (3, Votes, 2, 12), (2, Leads, 2, 12), (3, Follows, 2, 12)];
        let events = before.iter().map(|kind| (2, *kind, 1, 11)).chain(won);
        for (at_us, (store, kind, position, peer)) in (1..).zip(events) {
            let (number, kind) = (at_us, kind.into());
            let event = Event { number, at_us, kind, position, peer, ..Event::default() };
            // A new session tells all events again.
            (0..2).for_each(|_| timeline.add(store, event.clone()));
        }
        timeline
    }

    #[test]
    fn the_last_cause_before_an_election_is_its_reason() {
        for (before, cause) in [
            (&[Follows, LeaderGone][..], "the process of store 1 exited"),
            (
                &[LeaderGone, Follows, Campaigns],
                "store 1 sent no heartbeat within the election timeout",
            ),
            (&[Follows, Started], "store 2 started and found no leader"),
            (
                &[Follows, AskedToLead],
                "store 1 transferred leadership (reason unavailable, possibly a shutdown)",
            ),
        ] {
            let rest = "store 2 requested votes in term 2 → store 3 voted for it → elected";
            assert_eq!(election(before).why(u64::MAX).unwrap(), format!("{cause} → {rest}"));
        }
    }

    #[test]
    fn the_old_leader_tells_why_it_handed_over() {
        for (position, reason, words) in [
            (1, "store 1 is drained", "store 1 transferred leadership (store 1 is drained) → "),
            (1, "", "reason unavailable"),
            (0, "of an earlier term", "reason unavailable"),
        ] {
            let mut timeline = election(&[Follows, AskedToLead]);
            let (kind, reason) = (HandsOver.into(), reason.into());
            timeline.add(1, Event { kind, position, peer: 12, reason, ..Event::default() });
            assert!(timeline.why(u64::MAX).unwrap().contains(words));
        }
    }

    #[test]
    fn nothing_is_made_up_about_a_winner_that_says_nothing() {
        let timeline = election(&[Started, Follows]);
        assert_eq!(timeline.why(1), None);
        assert_eq!(
            timeline.why(2).unwrap(),
            "store 1 won term 1; the cause is unknown (the winner is unreachable or no longer has \
             a record of the election)"
        );
    }
}
