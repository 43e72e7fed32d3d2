//! Reading a stream and its consumer groups with XRANGE, XINFO and XPENDING.

use std::collections::BTreeMap;

use neokv_rdb::{Consumer, Element, Group, Id, Pending, StreamInfo};
use neokv_resp::client::Value;

use super::{Server, of_source};
use crate::error::MigrateError;
use crate::loader::{Failure, Visit};
use crate::now_ms;

/// Entries per XRANGE and XPENDING.
const PAGE: &[u8] = b"256";

impl Server<'_> {
    /// Visits the elements of a stream. Its counters are read last, so they cover all entries even
    /// if it is written meanwhile.
    pub(super) fn read_stream(&mut self, key: &[u8], visit: Visit<'_>) -> Result<(), Failure> {
        let listed = self.ask(key, &[b"XINFO", b"GROUPS", key])?;
        let groups = listed.iter().map(|described| self.read_group(key, described));
        let mut groups = groups.collect::<Result<Vec<Group>, MigrateError>>()?;
        let mut unread = vec![0_u64; groups.len()];
        let mut next = Some(Id::default());
        while let Some(from) = next.take() {
            for entry in self.ask(key, &[b"XRANGE", key, &text(from), b"+", b"COUNT", PAGE])? {
                let (id, words) = parse_entry(&entry).ok_or_else(|| self.unexpected(key))?;
                visit(Element::Entry(id, &words), None)?;
                for (group, unread) in groups.iter().zip(&mut unread) {
                    *unread += u64::from(id > group.last_delivered);
                }
                next = successor(id);
            }
        }
        let fields = self.ask(key, &[b"XINFO", b"STREAM", key])?;
        let info = parse_info(&fields, groups.len()).ok_or_else(|| self.unexpected(key))?;
        visit(Element::Stream(info), None)?;
        for (group, unread) in groups.iter_mut().zip(unread) {
            // The `entries-read` of Kvrocks is too low by one. It follows from the entries, unless
            // an unread one was deleted.
            let is_known = info.max_deleted <= group.last_delivered;
            group.entries_read = info.entries_added.checked_sub(unread).filter(|_| is_known);
            visit(Element::Group(group), None)?;
        }
        Ok(())
    }

    /// Reads the group that an item of XINFO GROUPS describes.
    fn read_group(&mut self, key: &[u8], described: &Value) -> Result<Group, MigrateError> {
        let (mut group, count) = parse_group(described).ok_or_else(|| self.unexpected(key))?;
        let listed = self.ask(key, &[b"XINFO", b"CONSUMERS", key, &group.name])?;
        // Kvrocks goes on to list the consumers of the following groups.
        let consumers: Option<Vec<_>> = listed.iter().take(count).map(parse_consumer).collect();
        group.consumers = consumers.ok_or_else(|| self.unexpected(key))?;
        let names = group.consumers.iter().map(|consumer| consumer.name.clone());
        let mut owners: BTreeMap<Vec<u8>, usize> = names.zip(0..).collect();
        let mut next = Some(Id::default());
        while let Some(from) = next.take() {
            for entry in self.ask(key, &[b"XPENDING", key, &group.name, &text(from), b"+", PAGE])? {
                let (pending, owner) = parse_pending(&entry).ok_or_else(|| self.unexpected(key))?;
                // A consumer may have joined since they were listed.
                let consumer = *owners.entry(owner.to_vec()).or_insert_with(|| {
                    group.consumers.push(Consumer { name: owner.to_vec(), seen_ms: now_ms() });
                    group.consumers.len() - 1
                });
                if pending.id < from {
                    return Err(self.unexpected(key));
                }
                group.pending.push(Pending { consumer, ..pending });
                next = successor(pending.id);
            }
        }
        Ok(group)
    }

    /// Runs a command on `key` whose reply is an array.
    fn ask(&mut self, key: &[u8], words: &[&[u8]]) -> Result<Vec<Value>, MigrateError> {
        self.connection.send(words).map_err(of_source)?;
        match self.reply_about(key)? {
            Value::Array(items) => Ok(items),
            _ => Err(self.unexpected(key)),
        }
    }

    fn unexpected(&self, key: &[u8]) -> MigrateError {
        self.failed_at(key, "unexpected reply to a stream command")
    }
}

fn parse_entry(entry: &Value) -> Option<(Id, Vec<&[u8]>)> {
    let [name, words] = items(entry)? else { return None };
    Some((id(name)?, items(words)?.iter().map(bytes).collect::<Option<_>>()?))
}

fn parse_info(fields: &[Value], groups: usize) -> Option<StreamInfo> {
    Some(StreamInfo {
        last_id: id(field(fields, "last-generated-id")?)?,
        max_deleted: id(field(fields, "max-deleted-entry-id")?)?,
        entries_added: number(field(fields, "entries-added")?)?,
        groups: groups as u64,
    })
}

/// A group without its members, and how many consumers it has.
fn parse_group(described: &Value) -> Option<(Group, usize)> {
    let fields = items(described)?;
    let name = bytes(field(fields, "name")?)?.to_vec();
    let last_delivered = id(field(fields, "last-delivered-id")?)?;
    let consumers = number(field(fields, "consumers")?)?.try_into().ok()?;
    Some((Group { name, last_delivered, ..Group::default() }, consumers))
}

fn parse_consumer(described: &Value) -> Option<Consumer> {
    let fields = items(described)?;
    let name = bytes(field(fields, "name")?)?.to_vec();
    Some(Consumer { name, seen_ms: ago(field(fields, "idle")?)? })
}

/// A pending entry, and the name of its consumer.
fn parse_pending(entry: &Value) -> Option<(Pending, &[u8])> {
    let [name, owner, idle, deliveries] = items(entry)? else { return None };
    let deliveries = number(deliveries)?;
    Some((
        Pending { id: id(name)?, delivered_ms: ago(idle)?, deliveries, consumer: 0 },
        bytes(owner)?,
    ))
}

/// The value after a name, in a reply that alternates between the two.
fn field<'v>(fields: &'v [Value], name: &str) -> Option<&'v Value> {
    let (pairs, _) = fields.as_chunks();
    pairs.iter().find_map(|[found, value]| (found.as_text() == Some(name)).then_some(value))
}

fn items(value: &Value) -> Option<&[Value]> {
    if let Value::Array(items) = value { Some(items) } else { None }
}

fn bytes(value: &Value) -> Option<&[u8]> {
    if let Value::Bulk(bytes) = value { Some(bytes) } else { None }
}

fn number(value: &Value) -> Option<u64> {
    if let Value::Integer(number) = value { u64::try_from(*number).ok() } else { None }
}

/// The time that was this many milliseconds ago.
fn ago(idle: &Value) -> Option<u64> {
    Some(now_ms().saturating_sub(number(idle)?))
}

fn id(value: &Value) -> Option<Id> {
    let (ms, seq) = value.as_text()?.split_once('-')?;
    Some(Id { ms: ms.parse().ok()?, seq: seq.parse().ok()? })
}

fn text(id: Id) -> Vec<u8> {
    format!("{}-{}", id.ms, id.seq).into_bytes()
}

/// The next possible id. The XPENDING of Kvrocks has no exclusive start.
fn successor(id: Id) -> Option<Id> {
    match id.seq.checked_add(1) {
        Some(seq) => Some(Id { seq, ..id }),
        None => Some(Id { ms: id.ms.checked_add(1)?, seq: 0 }),
    }
}
