//! Any bytes as a value of every format: no panic, no allocation beyond the input's size, and what
//! decodes encodes to the same.
#![no_main]

use libfuzzer_sys::fuzz_target;
use neokv_encoding::{
    backup, double, explain,
    identity::Identity,
    journal::{Effect, Head, Page, Piece},
    marker::{self, Marker},
    metadata::{self, KeyRecord},
    raft::{LogId, Membership, Vote},
    region::{Applied, Descriptor, Replica},
    slot_stats::SlotRecord,
    snapshot::Manifest,
    stream,
    synced::SyncedNote,
    v1,
};
use sha2::{Digest as _, Sha256};

fuzz_target!(|bytes: &[u8]| {
    if let Ok(metadata) = KeyRecord::decode(bytes) {
        assert_eq!(metadata.encode(), bytes);
        assert_eq!(metadata::decode_deadlines(bytes), Ok((metadata.kind(), metadata.deadlines())));
        if let KeyRecord::Packed(packed) = &metadata {
            let elements: Vec<_> = packed.elements().collect();
            assert!(elements.iter().all(|it| packed.get(it.subkey()) == Some(it.value())));
            let mut scan = packed.scan_subkeys((None, None), false);
            assert!(elements.iter().all(|it| scan.next_row() == Some((it.subkey(), it.value()))));
            packed.scan_scores((None, None), true).seek(bytes);
        }
    }
    if let Ok((expire_ms, payload)) = v1::decode_value(bytes) {
        assert_eq!(v1::encode_value(expire_ms, payload), bytes);
    }
    if let Ok(score) = double::decode_value(bytes) {
        assert_eq!(double::encode_value(score), bytes);
    }
    if let Ok(value) = LogId::decode(bytes) {
        assert_eq!(value.encode(), bytes);
    }
    if let Ok(value) = Vote::decode(bytes) {
        assert_eq!(value.encode(), bytes);
    }
    if let Ok(value) = Membership::decode(bytes) {
        assert_eq!(value.encode(), bytes);
    }
    if let Ok(value) = Descriptor::decode(bytes) {
        assert_eq!(value.encode(), bytes);
    }
    if let Ok(value) = Applied::decode(bytes) {
        assert_eq!(value.encode(), bytes);
    }
    if let Ok(value) = Replica::decode(bytes) {
        assert_eq!(value.encode(), bytes);
    }
    if let Ok(value) = SlotRecord::decode(bytes) {
        assert_eq!(value.encode(), bytes);
    }
    if let Ok(value) = Manifest::decode(bytes) {
        assert_eq!(value.encode(), bytes);
    }
    if let Ok(value) = SyncedNote::decode(bytes) {
        assert_eq!(value.encode(), bytes);
    }
    if let Ok(Marker::Current { tag }) = Marker::decode(bytes) {
        assert_eq!(marker::encode(tag).as_bytes(), bytes);
    }
    if let Ok(value) = Identity::decode(bytes) {
        assert_eq!(value.encode(), bytes);
    }
    stream_rows(bytes);
    journal(bytes);
    backup_files(bytes);
});

fn stream_rows(bytes: &[u8]) {
    if let Ok(subkey) = stream::Subkey::decode(bytes) {
        assert_eq!(subkey.encode(), bytes);
    }
    if let Ok(fields) = stream::decode_fields(bytes) {
        assert_eq!(stream::encode_fields(&fields), bytes);
    }
    if let Ok(value) = stream::Group::decode(bytes) {
        assert_eq!(value.encode(), bytes);
    }
    if let Ok(value) = stream::ConsumerRow::decode(bytes) {
        assert_eq!(value.encode(), bytes);
    }
    if let Ok(value) = stream::Pending::decode(bytes) {
        assert_eq!(value.encode(), bytes);
    }
    if let Ok(value) = stream::State::decode(bytes) {
        assert_eq!(value.encode(), bytes);
    }
}

fn journal(bytes: &[u8]) {
    if let Ok(head) = Head::decode(bytes) {
        assert_eq!(head.encode(), bytes);
    }
    if let Ok(piece) = Piece::decode(bytes) {
        assert_eq!(piece.encode(), bytes);
        assert!(piece.end() > piece.offset);
    }
    if let Ok(page) = Page::decode(bytes.to_vec().into()) {
        assert_eq!(page.encode(), bytes);
    }
    if let Ok(effect) = Effect::take(&mut bytes.to_vec().into()) {
        assert!(bytes.starts_with(effect.bytes()));
        assert!(effect.command().len() >= if effect.flushed().is_some() { 4 } else { 2 });
    }
}

fn backup_files(bytes: &[u8]) {
    let mut run = Vec::new();
    for row in backup::rows::iter(bytes).flatten() {
        backup::rows::push(&mut run, row.key, row.value);
    }
    assert!(bytes.starts_with(&run));
    // No fuzzer finds a checksum, but `explain` runs the decoder of a data file without one.
    explain::backup_file(&[b"NEOKVROW\x01\x06subkey", bytes].concat());
    let file = [b"NEOKVSEG\x01", &Sha256::digest(bytes)[..], bytes].concat();
    if let Ok(segment) = backup::segment::Segment::from_file(&file) {
        assert_eq!(backup::segment::Segment::from_file(&segment.clone().into_file()), Ok(segment));
    }
}
