//! Which part has a row, and what walks find in it.

use super::super::row::{Made, Version};
use super::*;
use crate::base::range::KeyRange;
use std::collections::BTreeSet;
use std::ops::Bound;

#[test]
fn only_a_range_within_a_slot_spares_the_other_parts() {
    let shards = Shards::new(0);
    let parts =
        |family, start: &[u8], end: &[u8]| shards.of_ranges(&[(family, KeyRange::new(start, end))]);
    let own = shards.number(Family::Metadata, GroupOf::of(Family::Metadata, b"\0\x07key"));
    assert_eq!(parts(Family::Metadata, b"\0\x07a", b"\0\x07b"), BTreeSet::from([own]));
    let wider: [(_, &[u8], &[u8]); 4] = [
        (Family::Metadata, b"\0\x07a", b"\0\x08a"),
        (Family::Metadata, b"\0\x07a", b""),
        (Family::Metadata, b"\0", b"\0\x07"),
        (Family::Subkey, b"\0\x07a", b"\0\x07b"),
    ];
    for (family, start, end) in wider {
        assert_eq!(parts(family, start, end).len(), SHARDS.into());
    }
}

#[test]
fn rows_that_come_and_go_leave_nothing_for_walks() {
    const KEY: &[u8] = b"\0\x01key";
    let mut shard = Shard::new(SeedableRandomState::default(), Arc::default(), 0);
    let hasher = shard.hasher.clone();
    let row = |key: &[u8]| {
        let hash = short(hash_of(&hasher, Family::Metadata, key));
        Row::new(Family::Metadata, hash, Version::new(key, Some(b""), Made::by(1)))
    };
    let walked = |shard: &mut Shard| {
        let mut page = Page::default();
        let group = (Family::Metadata, GroupOf::of(Family::Metadata, KEY));
        let all = ((Bound::Unbounded, Bound::Unbounded), Direction::Forward);
        shard.page(group, all, Sight::Batch, 9, &mut page);
        let mut keys = Vec::new();
        while let Some((key, _)) = page.row() {
            keys.push(key.to_vec());
            page.step();
        }
        keys
    };
    for _ in 0..10_000 {
        let place = shard.insert(row(KEY));
        shard.show(place);
        shard.remove(place);
    }
    assert!(shard.arrived.len() < 200, "{}", shard.arrived.len());
    // Its place stands there already, more than once.
    let place = shard.insert(row(KEY));
    assert!(walked(&mut shard).is_empty(), "nobody has shown it");
    shard.show(place);
    assert_eq!(walked(&mut shard), [KEY]);
    shard.hide(place);
    assert!(walked(&mut shard).is_empty());
    shard.show(place);
    shard.show(place);
    assert_eq!(walked(&mut shard), [KEY]);
    // It leaves as one that has arrived, and the list is cleared before it comes again.
    shard.hide(place);
    shard.show(place);
    shard.hide(place);
    for _ in 0..10 {
        let other = shard.insert(row(b"\0\x01other"));
        shard.show(other);
        shard.remove(other);
    }
    shard.show(place);
    assert_eq!(walked(&mut shard), [KEY]);
}
