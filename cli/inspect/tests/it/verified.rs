//! One wrong row at a time: each is found, and nothing else is blamed.

use std::num::Wrapping;

use neokv_encoding::count::Count;
use neokv_encoding::family::Family::{
    self, Expire, Metadata, RaftLog, RaftState, SlotStats, Subkey, ZsetScore,
};
use neokv_encoding::field_expiry::{Cause, Row, Summary, encode_time};
use neokv_encoding::journal::{EffectWriter, Head, PIECE_BYTES};
use neokv_encoding::key::{self, RaftStateKind};
use neokv_encoding::meta::proto::{self, record::Kind};
use neokv_encoding::meta::{Name, Stored};
use neokv_encoding::metadata::{Header, KeyType, LIST_MIDDLE, encode_string};
use neokv_encoding::raft::{Entry, LogId, Payload};
use neokv_encoding::rank::{self, Root, Separator, Shape};
use neokv_encoding::region::{Descriptor, Epoch, RegionState};
use neokv_encoding::side;
use neokv_encoding::slot::SlotRange;
use neokv_encoding::slot_stats::{SlotRecord, Usage};
use neokv_encoding::stream::{self, Consumer, Group, Id, Pending, State};
use neokv_engine::{Batch, Durability, Engine, Options};
use neokv_inspect::log_diff::{Relation, compare};
use neokv_inspect::verify::{Verified, verify};
use neokv_inspect::{Source, key_dump, value};
use tempfile::TempDir;

use crate::stores::{self, NOW_MS, user, version};

/// The small store after a change.
fn changed(change: impl FnOnce(&mut Batch<'_>)) -> (Source, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let engine = stores::small(dir.path());
    let mut batch = engine.batch();
    change(&mut batch);
    engine.write(batch, Durability::Synced).unwrap();
    drop(engine);
    (Source::open(dir.path(), NOW_MS).unwrap(), dir)
}

#[track_caller]
fn finds(expected: &str, change: impl FnOnce(&mut Batch<'_>)) {
    let problems = verify(&changed(change).0, &mut |_| {}).problems;
    assert!(matches!(&problems[..], [only] if only.contains(expected)), "{problems:#?}");
}

fn without(family: Family, key: impl AsRef<[u8]>) -> impl FnOnce(&mut Batch<'_>) {
    move |batch| batch.delete(family, key.as_ref())
}

fn blank(batch: &mut Batch<'_>, term: u64, index: u64) {
    let entry = Entry { log_id: LogId { term, index }, payload: Payload::Blank };
    batch.put(RaftLog, key::raft_log(1, index), entry.encode());
}

fn purge(batch: &mut Batch<'_>, term: u64, index: u64) {
    batch.put(RaftState, key::raft_state(1, RaftStateKind::Purged), LogId { term, index }.encode());
    (1..=index).for_each(|index| batch.delete(RaftLog, key::raft_log(1, index)));
}

#[test]
fn what_deleting_leaves_behind_is_counted_and_no_problem() {
    let expected = Verified {
        entries: 7,
        keys: 7,
        parts: 10,
        scores: 3,
        expiries: 2,
        older_strings: 2,
        orphans: 2,
        stale_expiries: 1,
        ..Verified::default()
    };
    assert_eq!(verify(&changed(|_| {}).0, &mut |_| {}), expected);
}

#[test]
fn keys_that_disagree_with_their_rows_are_found() {
    let (board, list) = (user("board"), user("todo"));
    finds(
        "counts 2 elements, but 1 are stored",
        without(Subkey, user("colours").subkey(version(), b"blue")),
    );
    finds("counts 2 elements, but 3 are stored", |batch| {
        batch.put(Subkey, user("colours").subkey(version(), b"revived"), b"")
    });
    finds(
        "\"bob\": the member is missing from the score index",
        without(ZsetScore, board.score(version(), 10.0, b"bob")),
    );
    finds("3 members, but 4 in the score index", |batch| {
        batch.put(ZsetScore, board.score(version(), 11.0, b"bob"), b"")
    });
    finds("outside the list's head-to-tail range", |batch| {
        batch.delete(Subkey, list.subkey(version() + 1, &key::list_subkey(LIST_MIDDLE + 1)));
        batch.put(Subkey, list.subkey(version() + 1, &key::list_subkey(LIST_MIDDLE + 3)), b"x");
    });
    finds("missing from the expiry index", without(Expire, user("soon").expire(NOW_MS + 60_000)));
    finds("key count is 1, but 0 keys exist", without(Metadata, user("greeting").metadata()));
    finds("key count is 0, but 1 keys exist", without(SlotStats, key::slot_stats(board.slot, 0)));
    finds("so lookups will not find it", |batch| {
        batch.delete(Metadata, user("greeting").metadata());
        let misplaced = key::UserKey { key: "other".into(), ..user("greeting") };
        batch.put(Metadata, misplaced.metadata(), encode_string(0, b"x"));
    });
}

#[test]
fn wrong_counts_of_bytes_and_deadlines_are_found() {
    finds("counts 99 bytes, but 8 are stored", |batch| {
        let mut record = Header::new(KeyType::Set, version()).with_size(2);
        record.bytes = Count::Exact(Wrapping(99));
        batch.put(Metadata, user("colours").metadata(), record.encode());
    });
    let counted = |bytes, expiring| {
        move |batch: &mut Batch<'_>| {
            batch.put(Metadata, user("greeting").metadata(), encode_string(0, b"hi"));
            let usage =
                Usage { bytes: Wrapping(bytes), expiring: Wrapping(expiring), ..Usage::default() };
            let record = SlotRecord { keys: 1, usage: Count::Exact(usage) };
            batch.put(SlotStats, key::slot_stats(user("greeting").slot, 0), record.encode());
        }
    };
    assert!(verify(&changed(counted(10, 0)).0, &mut |_| {}).problems.is_empty());
    finds("number of bytes is 11, but the keys have 10", counted(11, 0));
    finds("number of keys with a deadline is 1, but the keys have 0", counted(10, 1));
}

#[test]
fn a_string_whose_length_is_wrong_is_found_and_not_put_together() {
    let long = |size| {
        move |batch: &mut Batch<'_>| {
            let record = Header::new(KeyType::String, 5).with_size(size);
            batch.put(Metadata, user("greeting").metadata(), record.encode());
            batch.put(Subkey, user("greeting").subkey(5, &9_u64.to_be_bytes()), b"x");
        }
    };
    finds("extends past the end of the string", long(20_000));
    for size in [20_000, u64::MAX] {
        let found = value::read(&changed(long(size)).0, user("greeting"), 1).unwrap();
        assert!(found.value.is_none() && !found.problems.is_empty(), "{found:?}");
    }
}

/// Gives the sorted set an index whose two runs have these counts. The right ones are 1 and 2.
fn index(counts: [u64; 2], batch: &mut Batch<'_>) {
    let record = Header::new(KeyType::Zset, version()).with_size(3);
    batch.put(Metadata, user("board").metadata(), record.with_rank_index(true).encode());
    let mut root = Root::new(Shape::DEFAULT, counts[0]);
    let separator = Separator::new(&neokv_encoding::double::encode_key(10.0), None);
    root.node.entries.push(rank::Entry::new(separator, counts[1], 0));
    batch.put(Subkey, side_row(side::Subkey::RankRoot), root.encode());
}

fn side_row(subkey: side::Subkey) -> Vec<u8> {
    user("board").subkey(side::version_of(version()), &subkey.encode())
}

fn expiry_row(row: Row<'_>) -> Vec<u8> {
    user("user:{42}").subkey(side::version_of(version()), &row.encode())
}

/// Lets the field `born` of the hash expire now.
fn expire_field(batch: &mut Batch<'_>) {
    let record = Header::new(KeyType::Hash, version()).with_size(2).with_field_expiry(Summary {
        count: 1,
        first_ms: NOW_MS,
        last_ms: 0,
    });
    batch.put(Metadata, user("user:{42}").metadata(), record.encode());
    batch.put(Expire, user("user:{42}").expire(NOW_MS), Cause::Fields.encode());
    batch.put(Subkey, expiry_row(Row::ByField(b"born")), encode_time(NOW_MS));
    batch.put(Subkey, expiry_row(Row::ByTime(NOW_MS, b"born")), b"");
}

#[test]
fn field_expiry_is_shown_and_checked() {
    let (source, _dir) = changed(expire_field);
    assert_eq!(verify(&source, &mut |_| {}).problems, Vec::<String>::new());
    let dump = key_dump::read(&source, user("user:{42}"), 9).unwrap();
    let side = dump.groups.iter().find(|group| group.is_side()).unwrap();
    assert_eq!(side.rows[0].explained_value().what, "field expiry");
    assert!(dump.problems.is_empty(), "{dump:?}");
    let seen = value::Contents::Hash(vec![("name".into(), "Ada".into())]);
    assert_eq!(value::read(&source, user("user:{42}"), 9).unwrap().value, Some(seen));
    let (ours, other) = (Row::ByField(b"born"), Row::ByField(b"other"));
    for (expected, family, row, value) in [
        ("missing from the index", Subkey, expiry_row(Row::ByTime(NOW_MS, b"born")), None),
        ("but the metadata record says", Subkey, expiry_row(ours), None),
        ("is not stored", Subkey, expiry_row(other), Some(encode_time(5))),
        ("has 3 side rows", Subkey, expiry_row(Row::ByTime(5, b"born")), Some(Vec::new())),
        ("whether fields expire", Expire, user("user:{42}").expire(NOW_MS), Some(Vec::new())),
    ] {
        finds(expected, |batch| {
            expire_field(batch);
            match value {
                Some(value) => batch.put(family, row, value),
                None => batch.delete(family, row),
            }
        });
    }
}

#[test]
fn a_rank_index_is_shown_and_its_counts_are_checked() {
    let (source, _dir) = changed(|batch| index([1, 2], batch));
    let verified = verify(&source, &mut |_| {});
    assert_eq!((verified.problems, verified.parts, verified.orphans), (Vec::new(), 11, 2));
    let dump = key_dump::read(&source, user("board"), 9).unwrap();
    let side = dump.groups.iter().find(|group| group.is_side()).unwrap();
    assert_eq!(side.rows[0].explained_value().what, "rank index root");
    assert!(dump.problems.is_empty(), "{dump:?}");
    assert!(dump.groups.iter().all(|group| group.role == key_dump::Role::Live));
    finds("a count differs from the number of members", |batch| index([2, 1], batch));
    finds("the root is missing", |batch| {
        index([1, 2], batch);
        batch.delete(Subkey, side_row(side::Subkey::RankRoot));
    });
    finds("has 1 side rows, but uses 0", |batch| {
        batch.put(Subkey, side_row(side::Subkey::RankNode(1)), b"");
    });
}

/// Replaces a string with a stream that has one entry, pending for one consumer.
fn stream_without(missing: Option<stream::Subkey<'_>>, batch: &mut Batch<'_>) {
    let (key, id) = (user("greeting"), Id { ms: 1, seq: 2 });
    let mut record = Header::new(KeyType::Stream, 5).with_size(1);
    record.set_last_id(id);
    batch.put(Metadata, key.metadata(), record.encode());
    let group = Group { consumers: 1, pending: 1, first_pending: id, ..Group::default() };
    let pending = Pending { delivered_ms: 1, deliveries: 1, consumer: b"c".to_vec() };
    let rows = [
        (stream::Subkey::Entry(id), stream::encode_fields(&["f", "v"])),
        (stream::Subkey::Group(b"g"), group.encode()),
        (stream::Subkey::Consumer(b"g", b"c"), Consumer { seen_ms: 1, pending: 1 }.encode()),
        (stream::Subkey::Pending(b"g", id), pending.encode()),
        (stream::Subkey::Owned(b"g", b"c", id), Vec::new()),
        (stream::Subkey::State, State { first: id, groups: 1, ..State::default() }.encode()),
    ];
    for (subkey, value) in rows.into_iter().filter(|(subkey, _)| Some(*subkey) != missing) {
        batch.put(Subkey, key.subkey(5, &subkey.encode()), value);
    }
}

#[test]
fn a_stream_is_read_and_its_counts_are_checked() {
    let id = Id { ms: 1, seq: 2 };
    let (source, _dir) = changed(|batch| stream_without(None, batch));
    assert_eq!(verify(&source, &mut |_| {}).problems, [""; 0]);
    assert_eq!(key_dump::read(&source, user("greeting"), 9).unwrap().problems, [""; 0]);
    let found = value::read(&source, user("greeting"), 1).unwrap();
    let entries = vec![(id, vec!["f".into(), "v".into()])];
    assert_eq!((found.value, found.more), (Some(value::Contents::Stream(entries)), false));
    let owned = stream::Subkey::Owned(b"g", b"c", id);
    finds("index should be 1, but is 0", |batch| stream_without(Some(owned), batch));
}

#[test]
fn regions_and_logs_that_cannot_be_are_found() {
    finds("Regions 1 and 2 overlap at slot 9", |batch| {
        stores::region(batch, 2, SlotRange { start: 9, end: 10 })
    });
    finds("no Region on this store covers it", |batch| {
        let slot = user("board").slot;
        stores::region(batch, 1, SlotRange { start: 0, end: slot });
        stores::region(batch, 2, SlotRange { start: slot + 1, end: 16384 });
    });
    finds("entry 2: log gap: the previous entry is 0", without(RaftLog, key::raft_log(1, 1)));
    finds("entry 8: term 1 is lower than the previous entry's term 2", |batch| blank(batch, 1, 8));
    finds("purged up to 2-6, but only applied up to 2-5", |batch| purge(batch, 2, 6));
}

#[test]
fn a_ruined_store_is_reported_on_the_way_and_in_few_sentences() {
    let (source, _dir) =
        changed(|batch| (0..70_000_u32).for_each(|row| batch.put(Expire, row.to_be_bytes(), b"")));
    let mut reports = Vec::new();
    let problems =
        verify(&source, &mut |scanned| reports.push((scanned.family, scanned.rows))).problems;
    assert_eq!(reports, [(Expire, 65_536)]);
    assert_eq!(problems[100..], ["69900 more problems are not shown"]);
}

#[test]
fn logs_may_differ_only_behind_what_both_have_committed() {
    use Relation::{Behind, Conflict, Damaged, Purged, Same};
    let runs = |change: fn(&mut Batch<'_>)| {
        let runs = compare(&changed(|_| {}).0, &changed(change).0, None).unwrap().runs;
        runs.iter().map(|run| (run.from, run.to, run.relation)).collect::<Vec<_>>()
    };
    let other_leader = runs(|batch| {
        purge(batch, 1, 3);
        (6..=9).for_each(|index| blank(batch, 3, index));
    });
    assert_eq!(other_leader, [(1, 3, Purged), (4, 5, Same), (6, 7, Conflict), (8, 9, Behind)]);
    assert!(runs(|batch| blank(batch, 3, 5)).contains(&(5, 5, Damaged)), "committed on both");
    assert!(runs(|batch| blank(batch, 2, 7)).contains(&(7, 7, Damaged)), "of the same leader");
}

#[test]
fn the_regions_of_a_meta_server_have_each_slot_once() {
    let descriptor = |id, start, end| {
        let (slots, epoch) = (SlotRange { start, end }, Epoch { version: 1, conf_ver: 1 });
        Descriptor { id, slots, epoch, peers: Vec::new(), state: RegionState::Normal }.encode()
    };
    let gap = "no Region in the cluster metadata covers slots 100-16383";
    for (second, expected) in [
        (descriptor(8, 100, 16384), &[][..]),
        (descriptor(8, 101, 16384), &["no Region in the cluster metadata covers slots 100"]),
        (descriptor(8, 99, 16384), &["Regions 4 and 8 overlap at slot 99"]),
        (vec![1], &["metadata", gap]),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        let mut batch = engine.batch();
        let region = |bytes: Vec<u8>| Kind::Region(proto::Region { descriptor: bytes.into() });
        for (name, kind) in [
            (Name::Cluster, Kind::Cluster(proto::Cluster::default())),
            (Name::Region(4), region(descriptor(4, 0, 100))),
            (Name::Region(8), region(second)),
        ] {
            let record = proto::Record { kind: Some(kind) };
            batch.put(Metadata, name.key(), Stored { revision: 1, record }.encode());
        }
        engine.write(batch, Durability::Synced).unwrap();
        drop(engine);
        let found = verify(&Source::open(dir.path(), NOW_MS).unwrap(), &mut |_| {}).problems;
        let fits = found.iter().zip(expected).all(|(found, words)| found.contains(words));
        assert!(fits && found.len() == expected.len(), "{found:#?}");
    }
}

type Rows = Vec<(Vec<u8>, Vec<u8>)>;

/// Writes a journal after a change to its rows: the head, a record of two pieces, and three short
/// records.
fn journal(change: impl FnOnce(&mut Rows, Head)) -> impl FnOnce(&mut Batch<'_>) {
    let (mut head, mut rows) = (Head { generation: 1, is_on: true, ..Head::default() }, Vec::new());
    for length in [PIECE_BYTES, 1, 1, 1] {
        let mut effects = EffectWriter::default();
        effects.begin(0, "set", b"key").word(vec![7; length]).end_unit();
        head.append((0, NOW_MS), &effects, |key, value| rows.push((key, value)));
    }
    rows.insert(0, (Head::key(0).into(), head.encode()));
    change(&mut rows, head);
    move |batch| rows.into_iter().for_each(|(key, value)| batch.put(Expire, key, value))
}

#[test]
fn a_whole_or_trimmed_journal_changes_no_count() {
    let plain = verify(&changed(|_| {}).0, &mut |_| {});
    for trimmed in [1..1, 1..3] {
        let (source, _dir) = changed(journal(|rows, _| drop(rows.drain(trimmed))));
        assert_eq!(verify(&source, &mut |_| {}), plain);
    }
}

#[test]
fn journal_records_must_fit_each_other_and_their_head() {
    finds("invalid effect", journal(|rows, _| drop(rows.remove(1))));
    finds("invalid effect", journal(|rows, _| rows[3].1[12] = 0xff));
    finds("rows are missing before", journal(|rows, _| drop(rows.remove(4))));
    finds("does not end at its head", journal(|rows, _| rows.truncate(5)));
    finds("does not end at its head", journal(|rows, _| rows.truncate(1)));
    finds("has no head", journal(|rows, _| drop(rows.drain(..5))));
    finds("journal clock", journal(|rows, _| rows[0].1.truncate(5)));
    finds("no Region starts", journal(|rows, it| rows.push((Head::key(9).into(), it.encode()))));
    let earlier = |head: Head| Head { clock: head.clock - 1, ..head }.encode();
    finds("newer than its Region's head", journal(|rows, head| rows[0].1 = earlier(head)));
}
