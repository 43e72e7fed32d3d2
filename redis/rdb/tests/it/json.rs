//! Values of the module type `ReJSON-RL`.

use neokv_rdb::{Element, Error, Item, KeyHead, Reader, ValueType, Writer};

/// A file without a checksum, whose key `k` has these fields in this version of the encoding.
fn file(version: u8, fields: &[u8]) -> Vec<u8> {
    let head = b"REDIS0010\xfe\x00\x07\x01k\x81\x45\xe2\x52\x38\xdf\x91\x2c";
    [&head[..], &[version], fields, b"\x00\xff", &[0; 8]].concat()
}

fn read(file: &[u8]) -> Result<String, Error> {
    let mut reader = Reader::new(file, 100)?;
    let mut shown = match reader.next_item()?.unwrap() {
        Item::Key(key) => format!("{:?} ", key.kind),
        Item::Unsupported { what, .. } => what.to_string(),
        other => panic!("{other:?}"),
    };
    reader.elements(|element| {
        let Element::Bytes(text) = element else { panic!("{element:?}") };
        shown += str::from_utf8(text).unwrap();
        Ok::<(), Error>(())
    })?;
    assert_eq!(reader.next_item()?, None);
    Ok(shown)
}

#[test]
fn text_versions_are_read_and_binary_ones_are_named() {
    assert_eq!(read(&file(3, b"\x05\x02[]")).unwrap(), "Json []");
    assert_eq!(read(&file(3, b"\x05\xc0\x07")).unwrap(), "Json 7");
    assert_eq!(read(&file(2, b"\x05\x02[]\x02\x01\x05\x01k\x05\x01i")).unwrap(), "Json []");
    let binary = "a value of module type ReJSON-RL in encoding version 4";
    assert_eq!(read(&file(4, b"\x05\x02[]")).unwrap(), binary);
    assert!(matches!(read(&file(3, b"\x02\x01")), Err(Error::Corrupt(_))));
}

#[test]
fn version_3_is_written_and_the_released_reader_skips_it() {
    let mut writer = Writer::new(Vec::new());
    writer.begin_key(&KeyHead::new(0, b"k".into(), None, ValueType::Json), 2).unwrap();
    [b"[", b"]"].into_iter().for_each(|part| writer.push(Element::Bytes(part)).unwrap());
    let written = writer.finish().unwrap();
    assert_eq!([&written[..written.len() - 8], &[0; 8]].concat(), file(3, b"\x05\x02[]"));
}
