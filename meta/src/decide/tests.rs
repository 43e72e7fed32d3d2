//! Decisions as tables: records, a wish, and what becomes of it.

mod reshaping;
mod safety;
mod store_ids;

use neokv_encoding::epoch::Epoch;
use neokv_encoding::meta::proto::{self, record::Kind};
use neokv_encoding::meta::{Name, Stored};
use neokv_encoding::raft::{Peer, PeerRole};
use neokv_encoding::region::{Descriptor, RegionState};
use neokv_encoding::slot::SlotRange;

use super::stores::Wish;
use super::{cluster, namespaces, operators, regions, restore, servers, stores};
use crate::operator::{Operator, Step};
use crate::records::{Draft, Records};

/// Records of these kinds, each with a revision of its own.
fn records(kinds: impl IntoIterator<Item = (Name, Kind)>) -> Records {
    let mut records = Records::default();
    for (revision, (name, kind)) in (1..).zip(kinds) {
        set(&mut records, name, kind, revision);
    }
    records
}

fn set(records: &mut Records, name: Name, kind: Kind, revision: u64) {
    let record = proto::Record { kind: Some(kind) };
    records.set(name, Some(Stored { revision, record }));
}

/// Carries out a decision as a log entry would.
fn decide<T>(
    records: &mut Records,
    decision: impl FnOnce(&mut Draft<'_>) -> Result<T, String>,
) -> Result<T, String> {
    let mut draft = Draft::new(records);
    let decided = decision(&mut draft)?;
    let write = draft.into_write();
    let named = |text: &str| text.parse::<Name>().unwrap();
    let seen = |name: &str| records.revision(named(name));
    assert!(write.expects.iter().all(|expect| seen(&expect.name) == expect.revision));
    for change in write.changes {
        let stored = change.record.map(|record| Stored { revision: 99, record });
        records.set(named(&change.name), stored);
    }
    Ok(decided)
}

fn wished(replicas: u32, initial_regions: u32) -> proto::Cluster {
    proto::Cluster { id: 7, replicas, initial_regions, labels: Vec::new(), ..Default::default() }
}

fn store(host: &str) -> proto::Store {
    proto::Store {
        client_address: format!("{host}:1"),
        store_address: format!("{host}:2"),
        ..Default::default()
    }
}

fn region(id: u64, slots: (u16, u16), epoch: (u64, u64), stores: &[u64]) -> Descriptor {
    let peer = |store: &u64| Peer { id: id * 100 + store, store: *store, role: PeerRole::Voter };
    Descriptor {
        id,
        slots: SlotRange { start: slots.0, end: slots.1 },
        epoch: Epoch { version: epoch.0, conf_ver: epoch.1 },
        peers: stores.iter().map(peer).collect(),
        state: RegionState::Normal,
    }
}

fn stored(region: &Descriptor) -> (Name, Kind) {
    let record = proto::Region { descriptor: region.encode().into() };
    (Name::Region(region.id), Kind::Region(record))
}

/// A cluster of `count` stores a, b, c, … with three replicas of everything.
fn furnished(count: u8) -> Records {
    let stores = (0..count).map(|n| {
        (Name::Store(u64::from(n) + 1), Kind::Store(store(&char::from(b'a' + n).to_string())))
    });
    let cluster = (Name::Cluster, Kind::Cluster(wished(3, 1)));
    records(std::iter::once(cluster).chain(stores))
}

#[test]
fn a_cluster_is_made_once_and_within_limits() {
    let mut empty = Records::default();
    for (wish, why) in [
        (proto::Cluster { id: 0, ..wished(3, 1) }, "the cluster id must not be 0"),
        (wished(0, 1), "the replica count must be 1 to 7, not 0"),
        (wished(8, 1), "the replica count must be 1 to 7, not 8"),
        (wished(3, 0), "the initial Region count must be 1 to 16384, not 0"),
        (wished(3, 16385), "the initial Region count must be 1 to 16384, not 16385"),
    ] {
        assert_eq!(decide(&mut empty, |draft| cluster::make(draft, wish)).unwrap_err(), why);
    }
    decide(&mut empty, |draft| cluster::make(draft, wished(3, 4))).unwrap();
    let again = decide(&mut empty, |draft| cluster::make(draft, wished(3, 4)));
    assert_eq!(again.unwrap_err(), "the cluster is already bootstrapped, with id 0000000000000007");
}

#[test]
fn the_first_regions_share_all_slots_and_the_stores_in_turn() {
    let wish = wished(3, 3);
    assert_eq!(cluster::ids_needed(&wish), 12);
    assert_eq!(cluster::first_regions(&wish, &[1, 2], 5..17), None, "too few stores");
    let first = cluster::first_regions(&wish, &[1, 2, 3, 4], 5..17).unwrap();
    let shown: Vec<String> = first
        .iter()
        .map(|region| {
            let SlotRange { start, end } = region.slots;
            let peers = region.peers.iter().map(|peer| format!("{}@{}", peer.id, peer.store));
            format!("{} {start}-{end} {}", region.id, peers.collect::<Vec<_>>().join(" "))
        })
        .collect();
    assert_eq!(
        shown,
        ["5 0-5461 6@1 7@2 8@3", "9 5461-10922 10@2 11@3 12@4", "13 10922-16384 14@3 15@4 16@1"]
    );
    let mut made = records([(Name::Cluster, Kind::Cluster(wish))]);
    decide(&mut made, |draft| cluster::begin(draft, &first)).unwrap();
    assert_eq!(made.regions().collect::<Vec<_>>(), first);
    let again = decide(&mut made, |draft| cluster::begin(draft, &first));
    assert_eq!(again.unwrap_err(), "the cluster already has Regions");
}

/// All stores of these tests.
const UP: [u64; 5] = [1, 2, 3, 4, 5];

#[test]
fn a_store_keeps_its_wishes_and_its_address() {
    let mut known = furnished(3);
    let again = decide(&mut known, |draft| stores::announce(draft, 1, store("a"), &UP));
    assert_eq!(again, Ok(false), "nothing is new");
    decide(&mut known, |draft| stores::wish(draft, 1, Wish::EvictLeaders)).unwrap();
    let moved = decide(&mut known, |draft| stores::announce(draft, 1, store("z"), &UP));
    assert_eq!(moved, Ok(true));
    assert_eq!(known.store(1), Some(&proto::Store { evict_leaders: true, ..store("z") }));
    let taken = decide(&mut known, |draft| stores::announce(draft, 9, store("b"), &UP));
    assert_eq!(
        taken.unwrap_err(),
        "address b:1 or b:2 is already used by store 2; each store needs its own"
    );
    let replaced = decide(&mut known, |draft| stores::announce(draft, 9, store("b"), &[1, 3]));
    assert_eq!(replaced, Ok(true), "store 2 is silent, and this one takes its place");
}

#[test]
fn a_store_leaves_when_it_is_empty() {
    let mut known = furnished(3);
    let drain =
        |known: &mut Records, id| decide(known, |draft| stores::wish(draft, id, Wish::Drain));
    let leave = |known: &mut Records, id| decide(known, |draft| stores::leave(draft, id));
    let too_few = "draining store 2 would leave 2 stores for 3 replicas; add a store first";
    assert_eq!(drain(&mut known, 2).unwrap_err(), too_few);
    assert_eq!(drain(&mut known, 8).unwrap_err(), "store 8 is not a member of the cluster");
    set(&mut known, Name::Store(4), Kind::Store(store("d")), 50);
    let (name, kind) = stored(&region(7, (0, 16384), (1, 1), &[1, 2, 3]));
    set(&mut known, name, kind, 51);
    assert_eq!(leave(&mut known, 2).unwrap_err(), "drain store 2 first");
    drain(&mut known, 2).unwrap();
    assert_eq!(
        leave(&mut known, 2).unwrap_err(),
        "store 2 still holds replicas (1), including one of Region 7"
    );
    let (name, kind) = stored(&region(7, (0, 16384), (1, 5), &[1, 4, 3]));
    set(&mut known, name, kind, 52);
    leave(&mut known, 2).unwrap();
    assert!(known.store(2).unwrap().left);
    let back = decide(&mut known, |draft| stores::announce(draft, 2, store("b"), &UP));
    assert!(back.unwrap_err().starts_with("store 2 has left the cluster; "));
    // Its address is free for another store.
    assert_eq!(decide(&mut known, |draft| stores::announce(draft, 5, store("b"), &UP)), Ok(true));
}

#[test]
fn a_report_counts_if_it_is_newer() {
    let old = region(7, (0, 100), (3, 5), &[1, 2, 3]);
    for (version, conf_ver, expected) in [
        (3, 5, Ok(false)),
        (4, 5, Ok(true)),
        (3, 6, Ok(true)),
        (4, 6, Ok(true)),
        (2, 5, Ok(false)),
        (3, 4, Ok(false)),
        (2, 4, Ok(false)),
        (2, 6, Err("Region 7: invalid change from epoch 3-5 to 2-6".to_owned())),
        (4, 4, Err("Region 7: invalid change from epoch 3-5 to 4-4".to_owned())),
    ] {
        let mut known = records([stored(&old)]);
        let new = region(7, (0, 100), (version, conf_ver), &[1, 2, 3]);
        let reported = decide(&mut known, |draft| regions::report(draft, &new));
        let kept = if reported == Ok(true) { new } else { old.clone() };
        assert_eq!(reported, expected);
        assert_eq!(known.region(7), Some(kept));
    }
    // Other peers, and the same epoch.
    let mut known = records([stored(&old)]);
    let other = region(7, (0, 100), (3, 5), &[1, 2, 4]);
    assert!(decide(&mut known, |draft| regions::report(draft, &other)).is_err());
}

#[test]
fn every_slot_belongs_to_the_region_of_the_greatest_version() {
    let parent = region(1, (0, 16384), (1, 1), &[1]);
    let child = region(2, (100, 16384), (2, 1), &[1]);
    let grandchild = region(3, (200, 300), (3, 1), &[1]);
    let owners = |regions: &[&Descriptor]| -> Vec<(u64, u16, u16)> {
        let regions: Vec<Descriptor> = regions.iter().copied().cloned().collect();
        let owners = regions::owners(&regions).into_iter();
        owners.map(|(slots, region)| (region.id, slots.start, slots.end)).collect()
    };
    assert_eq!(owners(&[]), []);
    assert_eq!(owners(&[&parent]), [(1, 0, 16384)]);
    // The child reports before its parent.
    assert_eq!(owners(&[&parent, &child]), [(1, 0, 100), (2, 100, 16384)]);
    assert_eq!(
        owners(&[&parent, &child, &grandchild]),
        [(1, 0, 100), (2, 100, 200), (3, 200, 300), (2, 300, 16384)]
    );
    // Nobody has reported what lies between.
    let far = region(4, (500, 600), (1, 1), &[1]);
    assert_eq!(owners(&[&grandchild, &far]), [(3, 200, 300), (4, 500, 600)]);
}

#[test]
fn an_operator_is_recorded_as_it_was_made() {
    let shape = region(7, (0, 16384), (4, 9), &[1, 2, 3]);
    let mut known = records([stored(&shape)]);
    let operator = Operator {
        region: 7,
        epoch: shape.epoch,
        peers: shape.peers.clone(),
        steps: vec![
            Step::AddLearner { store: 4 },
            Step::Promote { store: 4 },
            Step::TransferLeader { store: 1 },
            Step::Remove { peer: 703, store: 3 },
        ],
        deadline: std::time::Duration::from_millis(1234),
        reason: "store 3 is down".into(),
    };
    decide(&mut known, |draft| operators::begin(draft, &operator)).unwrap();
    assert_eq!(operators::running(&known), std::slice::from_ref(&operator));
    let second = decide(&mut known, |draft| operators::begin(draft, &operator));
    assert_eq!(
        second.unwrap_err(),
        "Region 7 already has an operator in progress: store 3 is down"
    );
    assert_eq!(decide(&mut known, |draft| operators::end(draft, 7)), Ok(true));
    assert_eq!(decide(&mut known, |draft| operators::end(draft, 7)), Ok(false));
    // The Region has changed since the steps were chosen.
    let (name, kind) = stored(&region(7, (0, 16384), (4, 10), &[1, 2, 4]));
    set(&mut known, name, kind, 60);
    let late = decide(&mut known, |draft| operators::begin(draft, &operator));
    assert_eq!(late.unwrap_err(), "stale operator: Region 7 is at epoch 4-10, not 4-9");
    let unknown = Operator { region: 8, ..operator };
    let unknown = decide(&mut known, |draft| operators::begin(draft, &unknown));
    assert_eq!(unknown.unwrap_err(), "Region 8 does not exist");
}

/// The members of the meta servers, as `1 2 4l`: 4 is a learner.
fn members(text: &str) -> Vec<Peer> {
    let member = |word: &str| {
        let id = word.trim_end_matches('l').parse().unwrap();
        let role = if word.ends_with('l') { PeerRole::Learner } else { PeerRole::Voter };
        Peer { id, store: id, role }
    };
    text.split_whitespace().map(member).collect()
}

/// Server `new` asks for the place of `old`.
fn replace(
    known: &mut Records,
    peers: &str,
    (new, old): (u64, u64),
    reaches: &[u64],
) -> Result<(), String> {
    let server = proto::Server { address: format!("host{new}:1"), replaces: old };
    decide(known, |draft| servers::replace(draft, &members(peers), new, server, reaches))
}

#[test]
fn a_meta_server_is_replaced_by_a_new_one() {
    let mut known = Records::default();
    let not_new = "meta server id 3 cannot be reused; choose an id above 3";
    for (asked, reaches, why) in [
        // It has lost its directory.
        ((3, 3), &[1, 2, 3][..], not_new),
        ((4, 5), &[1, 2, 4], "server 5 is not a member of the meta group"),
        ((4, 3), &[1, 4], "server 4 needs the address of server 2; add --member 2=HOST:PORT"),
    ] {
        assert_eq!(replace(&mut known, "1 2 3", asked, reaches).unwrap_err(), why);
    }
    assert_eq!(servers::next(&known, &members("1 2 3")), None);
    replace(&mut known, "1 2 3", (4, 3), &[1, 2, 4]).unwrap();
    let again = replace(&mut known, "1 2 3", (4, 3), &[1, 2, 4]).unwrap_err();
    assert!(again.starts_with("meta server id 4 cannot be reused"), "{again}");
    for (peers, next) in [
        ("1 2 3", Some(servers::Step::Add(4))),
        ("1 2 3 4l", Some(servers::Step::Swap { new: 4, old: 3 })),
        // Half a change: the group ends it by itself.
        ("1 2 3 4", None),
        ("1 2 4", None),
    ] {
        assert_eq!(servers::next(&known, &members(peers)), next, "{peers}");
    }
    // Server 4 is lost before it votes. The next one need not know where it was.
    replace(&mut known, "1 2 3 4l", (5, 3), &[1, 2, 5]).unwrap();
    for (peers, next) in [
        ("1 2 3 4l", Some(servers::Step::GiveUp(4))),
        ("1 2 3", Some(servers::Step::Add(5))),
        ("1 2 5", None),
    ] {
        assert_eq!(servers::next(&known, &members(peers)), next, "{peers}");
    }
    assert!(replace(&mut known, "1 2 5", (3, 5), &[1, 2, 3]).unwrap_err().contains("above 5"));
}

#[test]
fn a_new_namespace_cannot_take_the_id_of_a_database() {
    let put = |known: &mut Records, id: u32| {
        let (name, token_sha256) = (id.to_string(), id.to_be_bytes().repeat(8).into());
        let namespace = proto::Namespace { name, token_sha256, ..Default::default() };
        decide(known, |draft| namespaces::put(draft, id, namespace))
    };
    let (mut known, old) = (Records::default(), 3 << 24);
    // As an earlier release has allowed.
    set(&mut known, Name::Namespace(old), Kind::Namespace(proto::Namespace::default()), 70);
    for id in [1 << 24, (1 << 28) - 1] {
        assert!(put(&mut known, id).unwrap_err().contains("reserved for databases"), "{id}");
    }
    for id in [old, (1 << 24) - 1, 1 << 28] {
        put(&mut known, id).unwrap();
    }
}

#[test]
fn namespaces_differ_in_name_and_token() {
    let namespace = |name: &str, token: u8| proto::Namespace {
        name: name.into(),
        token_sha256: vec![token; 32].into(),
        ..Default::default()
    };
    let mut known = Records::default();
    let put = |known: &mut Records, id, namespace| {
        decide(known, |draft| namespaces::put(draft, id, namespace))
    };
    put(&mut known, 1, namespace("shop", 1)).unwrap();
    put(&mut known, 1, namespace("shop", 2)).unwrap();
    for (id, asked, why) in [
        (2, namespace("shop", 3), "namespace 1 is already named \"shop\""),
        (2, namespace("blog", 2), "namespace 1 already uses this token"),
        (2, namespace("", 3), "a namespace name must be 1 to 64 printable bytes"),
        (2, namespace("a\nb", 3), "a namespace name must be 1 to 64 printable bytes"),
        (
            2,
            proto::Namespace { token_sha256: Default::default(), ..namespace("blog", 3) },
            "the token's SHA-256 must be 32 bytes, not 0",
        ),
    ] {
        assert_eq!(put(&mut known, id, asked).unwrap_err(), why);
    }
    // Who changes a quota need not know the token.
    let limited = proto::Namespace {
        commands_per_second: 5,
        token_sha256: Default::default(),
        ..namespace("shop", 2)
    };
    put(&mut known, 1, limited).unwrap();
    let kept = known.namespaces().next().unwrap().1;
    assert_eq!((kept.commands_per_second, &kept.token_sha256[..]), (5, &[2; 32][..]));
    // The one without a token may have a quota.
    let open =
        proto::Namespace { name: "default".into(), bytes_per_second: 1, ..Default::default() };
    put(&mut known, 0, open).unwrap();
    decide(&mut known, |draft| namespaces::remove(draft, 1)).unwrap();
    let again = decide(&mut known, |draft| namespaces::remove(draft, 1));
    assert_eq!(again.unwrap_err(), "namespace 1 does not exist");
}

#[test]
fn labels_that_people_have_set_outlast_a_restart() {
    let mut known = furnished(3);
    let labels = [proto::Label { name: "zone".into(), value: "z".into() }];
    for (set, expected) in [(&labels[..], labels.to_vec()), (&[], store("a").labels)] {
        decide(&mut known, |draft| stores::label(draft, 1, set)).unwrap();
        decide(&mut known, |draft| stores::announce(draft, 1, store("a"), &UP)).unwrap();
        assert_eq!(known.store(1).unwrap().labels, expected);
    }
}

#[test]
fn a_restore_that_is_loading_is_neither_given_up_nor_replaced() {
    let cluster = proto::Cluster { level: 4, target_level: 4, ..wished(3, 1) };
    let mut records = Records::default();
    let state = |backup: &str, is_loading| proto::Restore { backup: backup.into(), is_loading };
    decide(&mut records, |draft| cluster::make(draft, cluster.clone())).unwrap();
    type Step = fn(&mut Draft<'_>, &proto::Restore) -> Result<(), String>;
    let (advance, end): (Step, Step) = (restore::advance, restore::end);
    for (step, asked, is_accepted, after) in [
        (advance, state("a", true), false, None),
        (advance, state("b", false), true, Some(state("b", false))),
        (advance, state("a", false), true, Some(state("a", false))),
        (end, state("a", true), false, Some(state("a", false))),
        (advance, state("a", true), true, Some(state("a", true))),
        (advance, state("a", false), true, Some(state("a", true))),
        (advance, state("b", false), false, Some(state("a", true))),
        (end, state("a", false), false, Some(state("a", true))),
        (advance, state("a++", true), false, Some(state("a", true))),
        (advance, state("a+", true), true, Some(state("a+", true))),
        (advance, state("a", true), false, Some(state("a+", true))),
        (end, state("a+", true), true, None),
    ] {
        assert_eq!(
            decide(&mut records, |draft| step(draft, &asked)).is_ok(),
            is_accepted,
            "{asked:?}"
        );
        assert_eq!(restore::current(&records), after.as_ref(), "{asked:?}");
    }
}
