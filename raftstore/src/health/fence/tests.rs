//! Which directories are admitted, and when they may vote.

use std::path::Path;

use neokv_encoding::family::Family;
use neokv_encoding::key::{self, RegionKind};
use neokv_encoding::raft::{Peer, PeerRole};
use neokv_encoding::slot::SlotRange;
use neokv_engine::{Durability, Options};

use super::*;

fn start(dir: &Path, accept_stale: bool) -> (Engine, Result<Arc<Fence>, FenceError>) {
    let engine = Engine::open(dir, &Options::default()).unwrap();
    let fence = Fence::open(&engine, accept_stale);
    (engine, fence)
}

/// The store syncs a write and tells the witness.
fn promise(engine: &Engine, fence: &Fence, witness: &Fence) {
    let connection = witness.admit(3, &fence.introduction()).unwrap();
    assert!(fence.may_vote(std::iter::empty()));
    let mut batch = engine.log_batch();
    batch.put(Family::RaftLog, b"entry", b"");
    engine.write_log(batch, Durability::Synced).unwrap();
    connection.advance(fence.sequence());
}

#[test]
fn a_copy_from_before_a_promise_is_stale_until_it_is_accepted() {
    let [store, copy, other] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let (other_engine, witness) = start(other.path(), false);
    let witness = witness.unwrap();
    let (engine, fence) = start(store.path(), false);
    let fence = fence.unwrap();
    promise(&engine, &fence, &witness);
    // Taken while the store runs: the copy has the same incarnation.
    for file in std::fs::read_dir(store.path()).unwrap().flatten() {
        let _is_directory = std::fs::copy(file.path(), copy.path().join(file.file_name()));
    }
    promise(&engine, &fence, &witness);
    witness.save().unwrap();
    drop((engine, other_engine));

    let witness = start(other.path(), false).1.unwrap();
    let restored = start(copy.path(), false).1.unwrap();
    let Err(Rejection::Stale(why)) = witness.admit(3, &restored.introduction()) else {
        panic!("the copy was admitted");
    };
    let original = start(store.path(), false).1.unwrap();
    assert!(witness.admit(3, &original.introduction()).is_ok());

    restored.mark_stale(&why);
    assert!(!restored.may_vote(std::iter::empty()));
    restored.save().unwrap();
    assert!(matches!(start(copy.path(), false).1, Err(FenceError::Stale(it)) if it == why));
    let accepted = start(copy.path(), true).1.unwrap();
    assert!(witness.admit(3, &accepted.introduction()).is_ok());
}

#[test]
fn an_unconfirmed_copy_leaves_no_mark_against_the_real_directory() {
    let [store, copy, other] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let witness = start(other.path(), false).1.unwrap();
    let (engine, restored) = start(copy.path(), false);
    let mut batch = engine.log_batch();
    batch.put(Family::RaftLog, b"entry", b"");
    engine.write_log(batch, Durability::Synced).unwrap();
    let restored = restored.unwrap();
    let connection = witness.admit(3, &restored.introduction()).unwrap();
    assert!(!restored.may_vote([1].into_iter()));
    connection.advance(restored.sequence());
    drop(connection);
    assert!(witness.admit(3, &start(store.path(), false).1.unwrap().introduction()).is_ok());
}

#[test]
fn a_second_process_is_refused_while_the_first_is_connected() {
    let [store, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let witness = start(other.path(), false).1.unwrap();
    let [first, second] = [(); 2].map(|()| start(store.path(), false).1.unwrap());
    let connection = witness.admit(3, &first.introduction()).unwrap();
    assert!(matches!(witness.admit(3, &second.introduction()), Err(Rejection::Refused(_))));
    drop(connection);
    assert!(witness.admit(3, &second.introduction()).is_ok());
}

#[test]
fn a_store_votes_once_meta_or_all_other_voters_have_vouched() {
    let dir = tempfile::tempdir().unwrap();
    let fence = start(dir.path(), false).1.unwrap();
    fence.vouched_by(2);
    assert!(fence.may_vote([2].into_iter()) && !fence.may_vote([1, 2].into_iter()));
    fence.trust();
    assert!(fence.may_vote([1, 2].into_iter()));
}

#[test]
fn meta_does_not_vouch_in_place_of_a_witness_that_it_had_not_heard() {
    let dir = tempfile::tempdir().unwrap();
    let restart = |accept_stale| {
        let fence = start(dir.path(), accept_stale).1.unwrap();
        fence.trust();
        fence
    };
    let outlive_meta = |fence: Arc<Fence>| {
        assert!(fence.may_vote([2].into_iter()) && fence.add_unreported([1]));
        assert!(!fence.add_unreported([]), "a witness that falls silent stays");
        fence.save().unwrap();
        *fence.unreported.lock().since.as_mut().unwrap() -= LONG_OUTAGE;
        fence.save().unwrap();
    };
    outlive_meta(restart(false));
    // A second restart does not forget it.
    for _ in 0..2 {
        let fence = restart(false);
        assert!(fence.may_vote([2].into_iter()) && !fence.may_vote([1, 2].into_iter()));
        fence.save().unwrap();
    }
    let releases: [fn(&Fence); 2] = [|it| it.vouched_by(1), |it| it.retain_awaited(|_| false)];
    for release in releases {
        let fence = restart(false);
        assert!(!fence.may_vote([1, 2].into_iter()));
        release(&fence);
        assert!(fence.may_vote([1, 2].into_iter()));
        outlive_meta(fence);
    }
    assert!(restart(true).may_vote([1, 2].into_iter()));
}

#[test]
fn a_release_without_lineages_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let fence = start(dir.path(), false).1.unwrap();
    assert!(fence.admit(3, b"").is_err());
}

#[test]
fn after_a_short_outage_of_meta_only_a_copy_waits_for_its_witnesses() {
    let dir = tempfile::tempdir().unwrap();
    let (path, copy) = (dir.path().join(FILE), dir.path().join("copy"));
    let votes_with_store_1 = || {
        let fence = start(dir.path(), false).1.unwrap();
        fence.trust();
        fence.vouched_by(2);
        assert!(fence.may_vote([2].into_iter()));
        fence.add_unreported([1]);
        fence.save().unwrap();
        fence.may_vote([1, 2].into_iter())
    };
    assert!(votes_with_store_1() && votes_with_store_1());
    // A start that gets no further neither loses the waiver nor forgets the witness.
    drop(start(dir.path(), false));
    assert!(votes_with_store_1());
    start(dir.path(), false).1.unwrap().save().unwrap();
    let earlier_release: LineageFile = StateFile::new(dir.path(), FILE).read().unwrap().unwrap();
    assert_eq!(earlier_release.witnessed, [StoreMark { store: 1, mark: None }]);

    std::fs::copy(&path, &copy).unwrap();
    std::fs::rename(&copy, &path).unwrap();
    assert!(!votes_with_store_1());
    assert!(!votes_with_store_1(), "writing the file again does not make it an original");
}

#[test]
fn hard_links_are_a_copy_and_a_renamed_directory_is_not() {
    let folder = tempfile::tempdir().unwrap();
    let [original, linked, renamed] = ["a", "b", "c"].map(|name| folder.path().join(name));
    drop(start(&original, false));
    std::fs::create_dir(&linked).unwrap();
    std::fs::hard_link(original.join(FILE), linked.join(FILE)).unwrap();
    std::fs::rename(&original, &renamed).unwrap();
    let is_copy = |dir: &Path| waiver::read(&StateFile::new(dir, FILE)).is_copy;
    // Only birth times show it, and not every file system records them.
    let birth = |dir: &Path| dir.metadata().unwrap().created().ok();
    assert_eq!(is_copy(&linked), birth(&linked) != birth(&renamed));
    assert!(!is_copy(&renamed));
}

/// A run of store 1, whose directory has at least one write.
fn start_witness(dir: &Path) -> Arc<Fence> {
    let (engine, fence) = start(dir, false);
    identity::establish(&engine, 7, 1).unwrap();
    fence.unwrap()
}

/// A stopped directory of store 3, which shares a Region with stores 1 and 2, and is then copied.
fn copied_store(witness: &Fence) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let (engine, fence) = start(dir.path(), false);
    let fence = fence.unwrap();
    identity::establish(&engine, 7, 3).unwrap();
    let mut descriptor = crate::state::records::unknown(1);
    descriptor.slots = SlotRange::ALL;
    descriptor.peers = [1, 2, 3].map(|id| Peer { id, store: id, role: PeerRole::Voter }).into();
    let mut batch = engine.log_batch();
    batch.put(Family::Region, key::region(1, RegionKind::Descriptor), descriptor.encode());
    let replica = crate::testing::member(3);
    batch.put(Family::Region, key::region(1, RegionKind::Replica), replica.encode());
    engine.write_log(batch, Durability::Synced).unwrap();
    fence.admit(1, &witness.introduction()).unwrap().advance(1);
    fence.save().unwrap();
    std::fs::copy(dir.path().join(FILE), dir.path().join("copy")).unwrap();
    std::fs::rename(dir.path().join("copy"), dir.path().join(FILE)).unwrap();
    dir
}

#[test]
fn only_the_other_voters_or_the_operator_can_vouch_for_a_copy() {
    let other = tempfile::tempdir().unwrap();
    let witness = start_witness(other.path());
    let votes = |dir: &Path, accept_stale, vouchers: &[u64]| {
        let fence = start(dir, accept_stale).1.unwrap();
        fence.trust();
        vouchers.iter().for_each(|store| fence.vouched_by(*store));
        fence.save().unwrap();
        fence.may_vote([1, 2].into_iter())
    };
    let copy = copied_store(&witness);
    assert!(!votes(copy.path(), false, &[2]));
    assert!(!votes(copy.path(), false, &[]), "a restart does not make it an original");
    assert!(votes(copy.path(), false, &[1, 2]) && votes(copy.path(), false, &[]));
    let copy = copied_store(&witness);
    assert!(votes(copy.path(), true, &[]) && votes(copy.path(), false, &[]));
}

#[test]
fn a_witness_that_has_crashed_since_cannot_check_a_copy() {
    for has_crashed in [false, true] {
        let other = tempfile::tempdir().unwrap();
        let witness = start_witness(other.path());
        let copy = copied_store(&witness);
        if !has_crashed {
            witness.close();
        }
        witness.save().unwrap();
        let witness = start_witness(other.path());
        let fence = start(copy.path(), false).1.unwrap();
        fence.admit(1, &witness.introduction()).unwrap();
        assert_eq!(fence.stale().is_some(), has_crashed);
    }
}
