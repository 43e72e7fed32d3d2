//! Decisions that keep an upgrade, a wrong report or a recovery from losing data.

use super::super::{levels, recovery};
use super::*;

fn with_region(stores: u8) -> Records {
    let mut records = furnished(stores);
    let (name, kind) = stored(&region(4, (0, 16384), (1, 1), &[1, 2, 3]));
    set(&mut records, name, kind, 50);
    records
}

#[test]
fn the_raise_to_the_floor_waits_for_every_server_and_keeps_the_split_size() {
    let mut records = furnished(3);
    let mut raise = |obstacles: &[String], size| {
        decide(&mut records, |draft| levels::raise_to_floor(draft, obstacles, size))
    };
    assert!(raise(&["store 2 is down".into()], 1 << 20).is_err());
    raise(&[], 1 << 30).unwrap();
    raise(&[], 1 << 20).unwrap();
    assert_eq!(levels::target(&records), 9);
    assert_eq!(records.cluster().unwrap().split_size, 1 << 30);
    assert!(levels::check_floor(&records).is_err(), "no store has confirmed it");
    decide(&mut records, |draft| Ok(levels::activate(draft, |_| 9))).unwrap();
    levels::check_floor(&records).unwrap();
}

#[test]
fn a_cluster_of_level_8_keeps_the_automatic_split_size() {
    let mut records = furnished(3);
    decide(&mut records, |draft| levels::raise(draft, 8, &[])).unwrap();
    decide(&mut records, |draft| Ok(levels::activate(draft, |_| 8))).unwrap();
    let settings = crate::cluster::Settings::default().of(records.cluster().unwrap());
    assert_eq!(settings.reshaping.split_size, 0);
    decide(&mut records, |draft| levels::raise_to_floor(draft, &[], 1 << 30)).unwrap();
    assert_eq!(levels::target(&records), 9);
    assert_eq!(records.cluster().unwrap().split_size, 0);
}

#[test]
fn a_level_is_active_only_when_every_directory_has_it() {
    let mut records = furnished(3);
    let mut raise = |to, obstacles: &[String]| {
        decide(&mut records, |draft| levels::raise(draft, to, obstacles))
    };
    assert!(raise(3, &["store 2 is old".into()]).unwrap_err().ends_with("store 2 is old"));
    assert!(raise(99, &[]).unwrap_err().contains("up to 10"));
    raise(3, &[]).unwrap();
    assert!(raise(2, &[]).unwrap_err().contains("cannot be lowered"));
    for (lagging, active) in [(2, 2), (0, 3)] {
        let level_of = |store| if store == lagging { 2 } else { 3 };
        decide(&mut records, |draft| Ok(levels::activate(draft, level_of))).unwrap();
        assert_eq!((levels::target(&records), levels::active(&records)), (3, active));
    }
}

#[test]
fn a_descriptor_that_no_leader_can_have_is_refused() {
    let records = with_region(4);
    let all = (0, 16384);
    for (reported, why) in [
        (region(4, all, (1, 2), &[1, 2, 9]), "store 9 does not exist"),
        (region(4, all, (1, 2), &[1, 2, 3, 3]), "listed twice"),
        (region(4, all, (1, 2), &[]), "no voter"),
        (region(4, (0, 5), (1, 2), &[1, 2, 3]), "invalid change from epoch"),
        (region(4, all, (1, u64::MAX), &[1, 2, 3]), "invalid change from epoch"),
        (region(4, all, (1, 2), &[4]), "is missing from the descriptor"),
        (region(5, (0, 5), (1, 1), &[4]), "the slot range overlaps Region 4"),
    ] {
        let refusal = regions::check(&records, &reported, |_| true).unwrap_err();
        assert!(refusal.contains(why), "{refusal}");
    }
    regions::check(&records, &region(4, all, (1, 2), &[1, 2, 3, 4]), |_| true).unwrap();
    let recovered = region(4, all, (1, 17), &[1]);
    regions::check(&records, &recovered, |peer| peer.store == 1).unwrap();
}

#[test]
fn a_lost_store_never_joins_again() {
    let mut records = with_region(4);
    let refusal = decide(&mut records, |draft| recovery::declare_lost(draft, &[2, 3], &[1, 3]));
    assert_eq!(refusal.unwrap_err(), "store 3 is not lost: it is still sending heartbeats");
    decide(&mut records, |draft| recovery::declare_lost(draft, &[2, 3], &[1])).unwrap();
    assert!(decide(&mut records, |draft| stores::announce(draft, 2, store("b"), &[])).is_err());
}

#[test]
fn only_a_region_without_any_replica_is_recreated() {
    let mut records = with_region(4);
    let mut recreate = |lost: &[u64]| {
        decide(&mut records, |draft| recovery::recreate(draft, 4, lost, &[4], &mut (10..12)))
    };
    assert_eq!(recreate(&[1, 2]).unwrap_err(), "Region 4 still has a replica on store 3");
    recreate(&[1, 2, 3]).unwrap();
    let found: Vec<_> = records.regions().map(|it| (it.id, it.slots, it.peers.len())).collect();
    assert_eq!(found, [(10, SlotRange::ALL, 1)]);
}

#[test]
fn a_rebuild_gives_out_no_id_twice() {
    let (source, mut new) = (with_region(2), furnished(0));
    decide(&mut new, |draft| recovery::rebuild(draft, &source)).unwrap();
    assert_eq!((new.stores().count(), new.regions().count()), (3, 1));
    assert!(recovery::is_lost(new.store(3).unwrap()), "only a descriptor names it");
    assert!(new.next_id() >= 1_000_403, "the lost servers may have given out more than 403");
    let again = decide(&mut new, |draft| recovery::rebuild(draft, &source));
    assert!(again.unwrap_err().contains("already have stores"));
}
