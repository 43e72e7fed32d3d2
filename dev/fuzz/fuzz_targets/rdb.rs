//! Any bytes as the records of an RDB file: no panic, bounded memory, and every value that decodes
//! is the same after it has been encoded and decoded again.
#![no_main]

use libfuzzer_sys::fuzz_target;
use neokv_rdb::{Dump, DumpBuilder, Error, Item, Reader};

const LIMIT: usize = 1 << 20;

fn read(file: &[u8]) -> Result<(), Error> {
    let mut reader = Reader::new(file, LIMIT)?;
    while let Some(record) = reader.next_item()? {
        let Item::Key(key) = record else { continue };
        let mut first = DumpBuilder::of(key.kind);
        reader.elements_with_expiry(|element, expire_ms| {
            first.push_with_expiry(element, expire_ms).expect("a decoded element can be encoded");
            Ok::<(), Error>(())
        })?;
        // An empty collection has no payload.
        let Ok(payload) = first.finish() else { continue };
        let mut second = DumpBuilder::of(key.kind);
        let dump = Dump::open(&payload, usize::MAX).expect("a new payload is valid");
        dump.elements_with_expiry(|element, expire_ms| second.push_with_expiry(element, expire_ms))
            .expect("a new payload decodes");
        assert_eq!(second.finish().expect("it has the same elements"), payload);
    }
    reader.expect_end()
}

fuzz_target!(|bytes: &[u8]| {
    for header in [b"REDIS0014", b"VALKEY080"] {
        let _refused = read(&[header, bytes].concat());
    }
});
