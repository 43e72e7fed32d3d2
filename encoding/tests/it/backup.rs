//! Golden bytes of a backup, and what its decoders refuse.

use neokv_encoding::audit::{Actor, Record, Trail};
use neokv_encoding::backup::file::DataFile;
use neokv_encoding::backup::proto::{
    BackupFile, BackupNamespace, BackupRegion, JournalClock, JournalCut, JournalSchema, Manifest,
};
use neokv_encoding::backup::rows;
use neokv_encoding::backup::segment::Segment;
use neokv_encoding::catalog::{self, Catalog};
use neokv_encoding::explain;
use neokv_encoding::family::Family;
use neokv_encoding::journal::{Change, Effect, EffectWriter, Position};
use neokv_encoding::key::{self, UserKey};
use neokv_encoding::meta::proto::{Cluster, Namespace};
use neokv_encoding::proto::RestoreRows;
use proptest::prelude::*;
use prost::Message as _;

/// `SET foo v`, as a run of rows.
const ROWS: &str = "000000092f9600000000666f6f0000000a81000000000000000076";

/// A data file with those rows. Its LZ4 block is one literal; any valid block must be read.
const DATA_FILE: &str = "\
    4e454f4b56524f5701086d657461646174610000001bf00c000000092f9600000000666f6f0000000a810000\
    00000000000076";

/// The manifest of [`sample`].
const MANIFEST: &str = "\
    4e454f4b5642414b01fb453127c89c6e413127580c19c44221609ea19b2e8987112f86fa0778e00d6d080511\
    0700000000000000180422410804188080012109000000000000002801322e0a205b0a5d66ec2f1a75dce75c\
    1304a9232ba7d0ff101ef03b50dc7a01c77c58dcdd10331a086d657461646174612a021003320a080712060a\
    0473686f70392130547698badcfe";

fn entry() -> BackupFile {
    let sha256 = "5b0a5d66ec2f1a75dce75c1304a9232ba7d0ff101ef03b50dc7a01c77c58dcdd";
    BackupFile { sha256: hex::decode(sha256).unwrap().into(), size: 51, family: "metadata".into() }
}

pub fn sample() -> Manifest {
    let files = vec![entry()];
    let namespace = Some(Namespace { name: "shop".into(), ..Namespace::default() });
    let mut manifest = Manifest::default();
    manifest.time_ms = 5;
    manifest.source = 7;
    manifest.level = 4;
    manifest.regions = vec![BackupRegion { id: 4, start: 0, end: 16384, clock: 9, keys: 1, files }];
    manifest.cluster = Some(Cluster { replicas: 3, ..Cluster::default() });
    manifest.namespaces = vec![BackupNamespace { id: 7, namespace }];
    manifest.database_order = 0xfedc_ba98_7654_3021;
    manifest
}

/// The sample, with every field of a catalog.
fn with_catalog() -> Manifest {
    let mut catalog = Catalog::default();
    catalog.put(catalog::SETTINGS, "timeout", "5");
    catalog.insert(7, catalog::USERS, "ada", "on");
    (catalog.version, catalog.oracle_ms, catalog.last_backup_ms) = (11, 12, 13);
    catalog.archived_ms = 16;
    let [name, address, certificate] = ["ada", "a:1", "ff"].map(String::from);
    let actor = Actor { namespace: Some(7), name, address, certificate };
    let records = vec![Record::new(14, &actor, "acl setuser", "bob")];
    catalog.trail = Some(Trail { records, evicted: 15 });
    let mut manifest = sample();
    manifest.catalog = Some(catalog);
    let clocks = vec![JournalClock { start: 0, clock: 8 }, JournalClock { start: 9, clock: 7 }];
    manifest.journal = Some(JournalCut { generation: 17, clocks });
    manifest
}

#[test]
fn a_segment_is_explained_and_refused_after_any_damage() {
    let Manifest { journal, catalog, cluster, namespaces, .. } = with_catalog();
    let (mut segment, mut writer) = (Segment::default(), EffectWriter::default());
    (segment.head.source, segment.head.level, segment.head.previous) = (7, 6, "one".into());
    segment.head.cuts.extend(journal);
    segment.head.schemas.push(JournalSchema { timestamp: 3, catalog, cluster, namespaces });
    writer.begin(7, "rpush", b"list").word("a");
    let effect = Effect::take(&mut writer.bytes().to_vec().into()).unwrap();
    segment.page.end = Position { timestamp: 9, lane: 0, index: 1 };
    segment.page.changes.push(Change { position: segment.page.end, effect });
    let mut bytes = segment.clone().into_file();
    assert!(bytes.starts_with(b"NEOKVSEG\x01"));
    assert_eq!(Segment::from_file(&bytes), Ok(segment));
    let best = &explain::guess(&bytes)[0];
    assert!(best.what == "journal segment" && best.is_clean(), "{best:?}");
    for at in 0..bytes.len() {
        bytes[at] ^= 1;
        assert!(Segment::from_file(&bytes).is_err() && Segment::from_file(&bytes[..at]).is_err());
        bytes[at] ^= 1;
    }
}

#[test]
fn the_catalog_of_a_manifest_is_explained() {
    let bytes = with_catalog().to_file();
    assert_eq!(Manifest::from_file(&bytes), Ok(with_catalog()));
    let best = &explain::guess(&bytes)[0];
    assert!(best.what == "backup manifest" && best.is_clean(), "{best:?}");
    for (field, value) in
        [("oracle_ms", "12"), ("generation", "17"), ("evicted", "15"), ("detail", "\"bob\"")]
    {
        assert_eq!(best.find(field).unwrap().value, value);
    }
}

#[test]
fn the_bytes_of_a_manifest() {
    let bytes = hex::decode(MANIFEST).unwrap();
    assert_eq!(hex::encode(sample().to_file()), MANIFEST);
    assert_eq!(Manifest::from_file(&bytes), Ok(sample()));
    assert_eq!(sample().database_indexes().unwrap()[..4], [2, 0, 1, 3]);
    let best = &explain::guess(&bytes)[0];
    assert!(best.what == "backup manifest" && best.is_clean(), "{best:?}");
}

#[test]
fn the_bytes_of_a_data_file_and_of_restored_rows() {
    let (bytes, mut run) = (hex::decode(DATA_FILE).unwrap(), Vec::new());
    rows::push(&mut run, &UserKey::new(0, "foo".into()).metadata(), b"\x81\0\0\0\0\0\0\0\0v");
    assert_eq!(hex::encode(&run), ROWS);
    let file = DataFile { family: Family::Metadata, rows: run.clone() };
    assert_eq!(DataFile::decode(&bytes, &entry()).as_ref(), Ok(&file));
    // Up to the compressed block, whose bytes are the compressor's choice.
    assert_eq!(file.encode().0[..22], bytes[..22]);
    let best = &explain::guess(&bytes)[0];
    assert!(best.what == "backup data file" && best.is_clean(), "{best:?}");
    let logged = RestoreRows { family: "expire".into(), rows: run.into(), clock: 9 };
    let expected = format!("0a06657870697265121b{ROWS}190900000000000000");
    assert_eq!(hex::encode(logged.encode_to_vec()), expected);
}

#[test]
fn every_truncation_and_flipped_bit_is_refused() {
    let [manifest, file] = [MANIFEST, DATA_FILE].map(|golden| hex::decode(golden).unwrap());
    let damaged = |whole: &[u8]| -> Vec<Vec<u8>> {
        let flip = |bit: usize| {
            let mut bytes = whole.to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            bytes
        };
        (0..whole.len() * 8)
            .map(flip)
            .chain((0..whole.len()).map(|at| whole[..at].into()))
            .collect()
    };
    assert!(damaged(&manifest).iter().all(|bytes| Manifest::from_file(bytes).is_err()));
    assert!(damaged(&file).iter().all(|bytes| DataFile::decode(bytes, &entry()).is_err()));
    // Without a manifest, a false length must still not be allocated.
    let huge = [&file[..18], &[0xff; 4], &file[22..]].concat();
    assert!(!explain::backup_file(&huge).is_clean());
}

#[test]
fn a_manifest_must_describe_one_whole_keyspace_of_a_known_level() {
    let refusal = |change: fn(&mut Manifest)| {
        let mut manifest = sample();
        change(&mut manifest);
        Manifest::from_file(&manifest.to_file()).unwrap_err().to_string()
    };
    for (refusal, words) in [
        (refusal(|it| it.regions.clear()), "every slot"),
        (refusal(|it| it.regions[0].start = 1), "every slot"),
        (refusal(|it| it.regions[0].end = 16383), "every slot"),
        (refusal(|it| it.regions.push(it.regions[0].clone())), "every slot"),
        (refusal(|it| it.regions[0].clock = u64::MAX), "clock"),
        (refusal(|it| it.regions[0].files[0].family = "region".into()), "user data"),
        (refusal(|it| it.database_order = 1), "database"),
        (refusal(|it| it.journal = Some(JournalCut::default())), "generation"),
        (refusal(|it| it.level = 99), "newer release"),
    ] {
        assert!(refusal.contains(words), "{refusal}");
    }
}

#[test]
fn the_database_is_where_each_family_has_its_namespace() {
    let user = UserKey::new(0x0b00_0007, "foo".into());
    let stats = key::slot_stats(user.slot, user.namespace).to_vec();
    let keys =
        [user.metadata(), user.subkey(1, b"a"), user.score(1, 0.0, b"a"), user.expire(1), stats];
    for (family, key) in Family::DATA.into_iter().zip(keys) {
        assert_eq!(key[rows::database_offset(family)], 0x0b, "{family}");
    }
}

proptest! {
    #[test]
    fn any_rows_come_back_from_their_file(
        rows in prop::collection::vec((0..16384u16, any::<Vec<u8>>(), 0..3000usize), 0..9),
    ) {
        let mut file = DataFile { family: Family::Subkey, rows: Vec::new() };
        for (slot, key, zeros) in &rows {
            rows::push(&mut file.rows, &[&slot.to_be_bytes(), &key[..]].concat(), &vec![0; *zeros]);
        }
        let (bytes, entry) = file.encode();
        prop_assert_eq!(rows::iter(&file.rows).flatten().count(), rows.len());
        prop_assert_eq!(DataFile::decode(&bytes, &entry), Ok(file));
    }
}
