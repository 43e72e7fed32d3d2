//! Files from hexadecimal digits, and their content as text.

use neokv_rdb::{Element, Error, Item, Reader};

pub const LIMIT: usize = 1 << 20;

pub fn bytes(digits: &str) -> Vec<u8> {
    hex::decode(digits.replace(' ', "")).unwrap()
}

/// A file of Redis 7.4 with these records and without a checksum.
pub fn file(records: &str) -> Vec<u8> {
    [&b"REDIS0012"[..], &bytes(records), b"\xff\0\0\0\0\0\0\0\0"].concat()
}

pub fn show(element: Element<'_>) -> String {
    let text = |bytes: &[u8]| bytes.escape_ascii().to_string();
    match element {
        Element::Bytes(bytes) | Element::Member(bytes) => text(bytes),
        Element::Scored(member, score) => format!("{}={score}", text(member)),
        Element::Field(field, value) => format!("{}={}", text(field), text(value)),
        Element::Entry(id, words) => format!("{}-{}:{}", id.ms, id.seq, text(&words.join(&b','))),
        Element::Stream(info) => {
            let (last, deleted) = (info.last_id.ms, info.max_deleted.ms);
            format!("last={last} deleted={deleted} added={}", info.entries_added)
        }
        Element::Group(group) => {
            let pending = group.pending.iter().map(|it| {
                let owner = text(&group.consumers[it.consumer].name);
                format!(" {owner}:{}@{}x{}", it.id.ms, it.delivered_ms, it.deliveries)
            });
            let (name, last) = (text(&group.name), group.last_delivered.ms);
            format!("{name}>{last} read={:?}{}", group.entries_read, pending.collect::<String>())
        }
    }
}

/// One line for each record.
pub fn read(file: &[u8]) -> Result<Vec<String>, Error> {
    let (mut reader, mut lines) = (Reader::new(file, LIMIT)?, Vec::new());
    while let Some(record) = reader.next_item()? {
        let mut line = match record {
            Item::Key(key) => {
                let expiry = key.expire_ms.map(|ms| format!("@{ms}")).unwrap_or_default();
                format!("{}/{}{expiry} {:?}", key.database, key.name.escape_ascii(), key.kind)
            }
            Item::Unsupported { what, key: None } => what.to_string(),
            Item::Unsupported { what, key: Some((database, name)) } => {
                format!("{database}/{} {what}", name.escape_ascii())
            }
            other => panic!("{other:?}"),
        };
        let differences = reader.elements_lossy(|element| {
            line = format!("{line} {}", show(element));
            Ok::<(), Error>(())
        })?;
        lines.push(differences.iter().fold(line, |line, it| format!("{line} ({it})")));
    }
    reader.expect_end().map(|()| lines)
}
