//! The records of splits and merges, and their settings.

use super::*;
use crate::api::ChangeSettings;

fn with_regions(regions: &[Descriptor]) -> Records {
    let mut records = furnished(3);
    for region in regions {
        let (name, kind) = stored(region);
        set(&mut records, name, kind, 50);
    }
    records
}

#[test]
fn only_a_merged_region_loses_its_record() {
    let removed = |regions: &[Descriptor]| {
        decide(&mut with_regions(regions), |draft| Ok(regions::remove_merged(draft))).unwrap()
    };
    let of = |id, slots, version| region(id, slots, (version, 1), &[1, 2, 3]);
    assert_eq!(removed(&[of(4, (0, 200), 5), of(8, (100, 200), 4)]), [8]);
    // The child of a split has reported before its parent.
    assert!(removed(&[of(4, (0, 200), 1), of(8, (100, 200), 2)]).is_empty());
    // The target has split again at the same slot.
    assert_eq!(removed(&[of(4, (0, 100), 6), of(8, (100, 200), 4), of(12, (100, 200), 6)]), [8]);
}

#[test]
fn settings_are_checked_and_need_their_format_level() {
    let asked =
        ChangeSettings { split_size: Some(2 << 20), merge: Some(false), ..Default::default() };
    let mut known = wished(3, 1);
    let refusal = decide(&mut furnished(3), |draft| cluster::configure(draft, &asked));
    assert!(refusal.unwrap_err().contains("must reach level 9"));
    cluster::tune(&mut known, &asked).unwrap();
    assert_eq!((known.split_size, known.no_split, known.no_merge), (2 << 20, false, true));
    let automatic = ChangeSettings { split_size: Some(0), ..Default::default() };
    cluster::tune(&mut known, &automatic).unwrap();
    assert_eq!(known.split_size, 0);
    for wrong in [
        ChangeSettings { split_size: Some(1000), ..Default::default() },
        ChangeSettings { min_regions: Some(0), ..Default::default() },
        ChangeSettings { store_limit: Some(0), ..Default::default() },
    ] {
        assert!(cluster::tune(&mut known.clone(), &wrong).is_err(), "{wrong:?}");
    }
}

#[test]
fn a_recreated_region_outlasts_an_old_replica_of_the_lost_one() {
    let lost = region(4, (0, 200), (3, 1), &[1, 2, 3]);
    let recreated = region(20, (0, 200), (1, 1), &[1, 2, 3]);
    let records = with_regions(std::slice::from_ref(&recreated));
    assert!(regions::check(&records, &lost, |_| true).unwrap_err().contains("overlaps Region 20"));
    assert!(!regions::is_merged(&regions::owners(&[lost]), &recreated));
}
