//! Which keys an export has, and how many scans it takes.

use std::cell::Cell;

use neokv_rdb::{Item, Reader};

use super::*;
use crate::testing::{Bench, START_MS};

/// Counts scans, each of which may be several round trips.
struct Counted<'a>(Snapshot<'a>, Cell<usize>);

impl RowSource for Counted<'_> {
    fn scan(
        &self,
        family: Family,
        range: KeyRange,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), SourceError> {
        self.1.set(self.1.get() + 1);
        RowSource::scan(&self.0, family, range, visit)
    }
}

/// The keys of namespace 0 and of its database 1, exported as 5, with their sizes; and the scans.
fn export(bench: &Bench) -> Result<(Vec<String>, usize), ExportError> {
    let (source, mut file) = (Counted(bench.engine.snapshot(), Cell::new(0)), Vec::<u8>::new());
    let mut export = Export::new(&mut file, BTreeMap::from([(0, 0), (1 << 24, 5)]));
    export.add(&source, SlotRange::ALL, bench.now_ms)?;
    let counts = export.finish()?;
    let (mut reader, mut keys) = (Reader::new(file.as_slice(), 1 << 20)?, Vec::new());
    while let Some(Item::Key(key)) = reader.next_item()? {
        let mut size = 0_u64;
        reader.elements(|element| {
            size += element.size();
            Ok::<(), ExportError>(())
        })?;
        keys.push(format!("{}/{}:{size}", key.database, key.name.escape_ascii()));
    }
    assert_eq!(counts.keys, keys.len() as u64);
    keys.sort();
    Ok((keys, source.1.get()))
}

#[test]
fn only_what_clients_of_the_namespace_see_is_exported() {
    let mut bench = Bench::new();
    for line in [
        "HSET again old 1 older 2",
        "DEL again",
        "HSET again new 1",
        "SETRANGE {a}sparse 400000 x",
        &format!("SET {{a}}orphan {}", "x".repeat(400_000)),
        "DEL {a}orphan",
        "RPUSH {a}lengthy a b",
        "XGROUP CREATE empty g $ MKSTREAM",
        "XGROUP DESTROY empty g",
        "SET gone v PX 1",
        "SET hidden new",
        "SET moved v",
        "MOVE moved 1",
    ] {
        assert!(!bench.run(line).starts_with("ERR"), "{line}");
    }
    bench.namespace = 7;
    bench.run("SADD other a");
    for (name, expire_ms) in [("legacy", 0), ("hidden", 0), ("stale", START_MS)] {
        let row = UserKey::new(0, Bytes::from(name)).v1_string();
        bench.put(Family::Subkey, &row, v1::encode_value(expire_ms, b"older"));
    }
    bench.advance(5);
    let expected =
        "0/again:1 0/empty:0 0/hidden:3 0/legacy:5 0/{a}lengthy:2 0/{a}sparse:400001 5/moved:1";
    assert_eq!(export(&bench).unwrap().0.join(" "), expected);
}

#[test]
fn small_collections_share_their_scans() {
    let mut bench = Bench::with_rows();
    for number in 0..200 {
        bench.run(&format!("HSET {{tag}}{number} f v"));
        bench.run(&format!("ZADD {number} 1 a 2 b"));
    }
    let (keys, scans) = export(&bench).unwrap();
    assert_eq!((keys.len(), scans), (400, 5));
}

#[test]
fn a_wrong_size_fails_the_export() {
    let mut bench = Bench::with_rows();
    bench.run("SADD k a b");
    for size in [1, 3] {
        bench.miscount("k", size);
        assert!(matches!(export(&bench), Err(ExportError::Corrupt(_))));
    }
    bench.miscount("k", 2);
}
