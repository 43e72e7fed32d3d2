//! What no entry may do to a Region's descriptor. It is asserted before the entry's batch is
//! written, so a defect stops the Region and leaves its data as it was.

use neokv_encoding::region::Descriptor;

use crate::apply::{AdminOutcome, Change};

/// Asserts that a change with this outcome may lead from `old` to `new`.
pub(super) fn assert_successor(
    old: &Descriptor,
    new: &Descriptor,
    change: &Change,
    outcome: &AdminOutcome,
) {
    if let Some(breach) = breach(old, new, change, outcome) {
        panic!("{breach}: {change:?} leads from {old:?} to {new:?}");
    }
}

fn breach(
    old: &Descriptor,
    new: &Descriptor,
    change: &Change,
    outcome: &AdminOutcome,
) -> Option<&'static str> {
    let is_reshaped = (old.slots, old.state) != (new.slots, new.state);
    let has_other_peers = old.peers != new.peers;
    let mut pairs = old.peers.iter().flat_map(|old| new.peers.iter().map(move |new| (old, new)));
    let rules = [
        (outcome.is_err() && old != new, "a refused command has an effect"),
        // Merges find their target, and the meta servers a merged Region, by the first slot.
        (
            (old.id, old.slots.start) != (new.id, new.slots.start),
            "the first slot or the id changes",
        ),
        (new.slots.is_empty() && is_reshaped, "no slot is left"),
        (
            new.epoch.version < old.epoch.version || new.epoch.conf_ver < old.epoch.conf_ver,
            "the epoch goes back",
        ),
        // Requests for the old shape would pass the epoch check.
        (is_reshaped && new.epoch.version == old.epoch.version, "the version is reused"),
        (has_other_peers && new.epoch.conf_ver == old.epoch.conf_ver, "conf_ver is reused"),
        match change {
            Change::Membership(_) => (is_reshaped, "a membership change moves slots"),
            Change::Admin { .. } => (has_other_peers, "an admin command changes the peers"),
        },
        // It would vote again, without the log that it has acknowledged. Store 0 is none:
        // openraft's test suite names no stores.
        (
            pairs.any(|(old, new)| old.id == new.id && ![0, old.store].contains(&new.store)),
            "a peer changes store",
        ),
    ];
    rules.into_iter().find_map(|(is_broken, what)| is_broken.then_some(what))
}

#[cfg(test)]
mod tests {
    use neokv_encoding::raft::{Membership, Peer, PeerRole};
    use neokv_encoding::region::{Epoch, RegionState};
    use neokv_encoding::slot::SlotRange;

    use super::*;
    use crate::apply::AdminRefusal;
    use crate::state::records;

    fn breach_of(
        change: &Change,
        outcome: &AdminOutcome,
        edit: fn(&mut Descriptor),
    ) -> &'static str {
        let old = Descriptor {
            slots: SlotRange { start: 100, end: 200 },
            epoch: Epoch { version: 3, conf_ver: 7 },
            peers: vec![Peer { id: 1, store: 11, role: PeerRole::Voter }],
            ..records::unknown(1)
        };
        let mut new = old.clone();
        edit(&mut new);
        breach(&old, &new, change, outcome).unwrap_or_default()
    }

    #[test]
    fn an_admin_command_changes_slots_only_with_a_new_version() {
        let change = Change::Admin { epoch: Epoch::default(), command: Default::default() };
        let of = |edit| breach_of(&change, &Ok(()), edit);
        assert_eq!(of(|it| (it.slots.end, it.epoch.version) = (150, 4)), "");
        assert_eq!(of(|it| it.slots.end = 150), "the version is reused");
        assert_eq!(of(|it| it.state = RegionState::Merging), "the version is reused");
        assert_eq!(of(|it| it.slots.start = 50), "the first slot or the id changes");
        assert_eq!(of(|it| it.slots.end = 100), "no slot is left");
        assert_eq!(of(|it| it.epoch.version = 2), "the epoch goes back");
        let refused = Err(AdminRefusal::Unfit(String::new()));
        let effect = breach_of(&change, &refused, |it| it.epoch.version = 4);
        assert_eq!(effect, "a refused command has an effect");
    }

    #[test]
    fn a_membership_change_replaces_peers_only_with_a_new_conf_ver() {
        let of = |edit| breach_of(&Change::Membership(Membership::default()), &Ok(()), edit);
        assert_eq!(of(|it| (it.peers[0].id, it.epoch.conf_ver) = (2, 8)), "");
        assert_eq!(of(|it| it.peers[0].id = 2), "conf_ver is reused");
        let moved = of(|it| (it.peers[0].store, it.epoch.conf_ver) = (12, 8));
        assert_eq!(moved, "a peer changes store");
        let cut = of(|it| (it.slots.end, it.epoch.version) = (150, 4));
        assert_eq!(cut, "a membership change moves slots");
    }
}
