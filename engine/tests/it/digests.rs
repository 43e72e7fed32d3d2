//! Digests: the same for states that mean the same, and for no others.

use neokv_encoding::family::Family;
use neokv_encoding::side;
use neokv_engine::transfer::Pace;
use neokv_engine::{Digest, Engine, FrozenEngine, KeyRange};

use crate::support::{del, flush_and_compact, open, put, put_hash, set_clock, user};

/// Of everything that users have.
fn digest(engine: &Engine) -> u128 {
    let (frozen, mut digest) = (FrozenEngine::new(engine), Digest::default());
    for family in Family::DATA {
        let all = (family, KeyRange::all());
        let ended = digest.rows(frozen.snapshot(), all, &Pace::new(None), &|| true).unwrap();
        assert!(ended);
    }
    digest.finish()
}

#[test]
fn what_a_compaction_drops_does_not_count() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    put_hash(&engine, &user("alive"), 13, &["a", "b"]);
    let without = digest(&engine);
    put_hash(&engine, &user("deleted"), 14, &["a", "b", "c"]);
    put(&engine, Family::ZsetScore, &user("deleted").score(14, 1.5, b"a"), b"");
    put(&engine, Family::Subkey, &user("deleted").subkey(side::version_of(14), b"\0"), b"");
    assert_ne!(digest(&engine), without);
    del(&engine, &user("deleted"));
    assert_eq!(digest(&engine), without, "they are there, and nobody finds them");
    set_clock(&engine, 20);
    flush_and_compact(&engine);
    assert_eq!(engine.stats().orphans.dropped_rows, 5);
    assert_eq!(digest(&engine), without);
}

#[test]
fn every_row_counts_and_so_does_its_place() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let key = user("alive");
    put_hash(&engine, &key, 13, &["a", "b"]);
    let mut seen = vec![digest(&engine)];
    for (family, key, value) in [
        (Family::Subkey, key.subkey(13, b"a"), &b"other"[..]),
        (Family::Subkey, key.subkey(13, b"c"), b""),
        (Family::Subkey, key.subkey(side::version_of(13), b"\0"), b""),
        (Family::Expire, key.expire(5), b""),
        (Family::ZsetScore, key.score(13, 1.5, b"a"), b""),
        (Family::Metadata, user("more").metadata(), b"unreadable"),
    ] {
        put(&engine, family, &key, value);
        let digest = digest(&engine);
        assert!(!seen.contains(&digest), "{family}");
        seen.push(digest);
    }
}

#[test]
fn a_frozen_state_stays_and_its_digest_may_be_given_up() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    put_hash(&engine, &user("k"), 13, &["a"]);
    let frozen = FrozenEngine::new(&engine);
    put_hash(&engine, &user("k"), 14, &["b"]);
    // Dropped elsewhere, and after every other handle.
    drop(engine);
    let digest = std::thread::spawn(move || {
        let rows = |goes_on: bool| {
            let mut digest = Digest::default();
            let range = (Family::Subkey, KeyRange::all());
            let ended = digest.rows(frozen.snapshot(), range, &Pace::new(None), &|| goes_on);
            (ended.unwrap(), digest.finish())
        };
        (rows(true), rows(false).0)
    });
    let ((ended, first), given_up) = digest.join().unwrap();
    assert!(ended && !given_up);
    let engine = open(dir.path());
    let mut now = Digest::default();
    let range = (Family::Subkey, KeyRange::all());
    now.rows(&engine.snapshot(), range, &Pace::new(None), &|| true).unwrap();
    assert_ne!(now.finish(), first);
}
