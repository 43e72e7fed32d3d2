//! The keys of a cut as writes of bounded size.
//!
//! They are the commands that effects use. RESTORE takes a value only as a whole, and Redis and
//! Valkey do not read each other's hashes with expiring fields.

use std::io::{self, BufWriter, Read as _, Seek as _, Write as _};

use bytes::{Bytes, BytesMut};
use neokv_encoding::journal::Position;
use neokv_encoding::opaque::Opaque;
use neokv_rdb::{DumpBuilder, Element, Id, KeyHead, StreamInfo, ValueType};
use neokv_resp::client::Decoder;
use neokv_resp::format_double;
use tempfile::SpooledTempFile;

use super::halt::{Halt, Result};
use super::origin::Elements;
use super::record::Record;
use super::sink::{Idle, Retry as _, Target, WORD_BYTES, Write};
use crate::compare::sides::bytes;
use crate::error::MigrateError;
use crate::redis;
use crate::redis::items;

const BATCH_BYTES: usize = 1 << 20;
const COMMAND_BYTES: usize = 128 << 10;

/// Sends keys to an empty target.
pub(super) struct Copier<'t, 'a> {
    target: &'t mut Target<'a>,
    /// Its position counts the writes, so that a batch can be sent again.
    record: Record,
    batch: Vec<Write>,
    bytes: usize,
    /// The database and the name of the current key.
    key: (u64, Bytes),
}

fn text(value: impl ToString) -> Bytes {
    value.to_string().into()
}

fn id_text(id: Id) -> Bytes {
    format!("{}-{}", id.ms, id.seq).into()
}

impl<'t, 'a> Copier<'t, 'a> {
    pub(super) fn new(target: &'t mut Target<'a>, record: Record) -> Copier<'t, 'a> {
        Copier { target, record, batch: Vec::new(), bytes: 0, key: Default::default() }
    }

    /// Adds a key, after `count` others.
    pub(super) fn key(&mut self, key: &KeyHead, elements: &mut Elements, count: u64) -> Result<()> {
        self.target.status.show(|| format!("copying: {count} keys"));
        self.key = (key.database, key.name.clone().into());
        match key.kind {
            ValueType::List => self.collection("rpush", elements),
            ValueType::Set => self.collection("sadd", elements),
            ValueType::Zset => self.collection("zadd", elements),
            ValueType::Hash => self.collection("hset", elements),
            ValueType::Stream => self.stream(elements),
            ValueType::Opaque(id) => self.opaque(id, elements),
            kind => self.blob(kind, elements),
        }?;
        key.expire_ms.map_or(Ok(()), |ms| self.push("pexpireat", [text(ms)]))
    }

    /// Sends what has been added.
    pub(super) fn flush(&mut self) -> Result<()> {
        self.target.retry(|target| target.apply(&self.batch, self.record, Idle::None))?;
        self.batch.clear();
        self.bytes = 0;
        Ok(())
    }

    fn push(&mut self, name: &'static str, rest: impl IntoIterator<Item = Bytes>) -> Result<()> {
        self.record = self.record.at(Position::before(self.record.position().timestamp + 1));
        let write = Write::new(self.record.position(), self.key.clone(), name, rest);
        self.bytes += write.weight();
        self.batch.push(write);
        if self.bytes >= BATCH_BYTES { self.flush() } else { Ok(()) }
    }

    fn blob(&mut self, kind: ValueType, elements: &mut Elements) -> Result<()> {
        let mut name = "set";
        elements.elements(|element| {
            let Element::Bytes(part) = element else { return Ok(()) };
            let part = Bytes::copy_from_slice(part);
            match kind {
                ValueType::Json => self.push("json.set", ["$".into(), part]),
                _ => self.push(std::mem::replace(&mut name, "append"), [part]),
            }
        })
    }

    fn collection(&mut self, name: &'static str, elements: &mut Elements) -> Result<()> {
        let (own, mut words, mut bytes) = (Bytes::copy_from_slice, Vec::new(), 0);
        elements.elements_with_expiry(|element, expire_ms| {
            let known = words.len();
            match (element, expire_ms) {
                (Element::Field(field, value), Some(ms)) => {
                    self.push(name, [own(field), own(value)])?;
                    self.push("hpexpireat", [text(ms), "fields".into(), text(1), own(field)])?;
                }
                (Element::Field(field, value), None) => words.extend([own(field), own(value)]),
                (Element::Scored(member, score), _) => {
                    words.extend([format_double(score).into(), own(member)]);
                }
                (Element::Member(member), _) => words.push(own(member)),
                _ => {}
            }
            // NeoKV stores the key's name with each element.
            let weight = |word: &Bytes| WORD_BYTES + word.len() + self.key.1.len();
            bytes += words.iter().skip(known).map(weight).sum::<usize>();
            if bytes < COMMAND_BYTES {
                return Ok(());
            }
            bytes = 0;
            self.push(name, words.drain(..))
        })?;
        if words.is_empty() { Ok(()) } else { self.push(name, words) }
    }

    /// An opaque value has no elements to add, so its rows are restored in pieces.
    fn opaque(&mut self, id: u64, elements: &mut Elements) -> Result<()> {
        let opaque = Opaque::of_module(id).expect("this program has written the value");
        let mut piece = DumpBuilder::of(ValueType::Opaque(id));
        // NeoKV stores the key's name with each row.
        let most_rows = COMMAND_BYTES.div_ceil(opaque.max_row_bytes + self.key.1.len()) as u64;
        elements.elements(|row| -> Result<()> {
            if piece.size() >= most_rows {
                self.restore(&mut piece)?;
            }
            Ok(piece.push(row)?)
        })?;
        self.restore(&mut piece)
    }

    /// Adds what `piece` has gathered, and empties it.
    fn restore(&mut self, piece: &mut DumpBuilder) -> Result<()> {
        let offset = piece.offset();
        let mut words = vec![text(0), piece.cut()?.into()];
        if offset > 0 {
            words.extend(["append".into(), text(offset)]);
        }
        self.push("restore", words)
    }

    /// Only RESTORE can make a deleted entry pending. So the groups are restored in an empty
    /// stream, while the entries, which are read before them, wait in a temporary file.
    fn stream(&mut self, elements: &mut Elements) -> Result<()> {
        let failed = |why: io::Error| Halt::from(MigrateError::local("spool a stream", why));
        let mut spool = BufWriter::new(SpooledTempFile::new(BATCH_BYTES));
        let (mut groups, mut info) = (DumpBuilder::of(ValueType::Stream), StreamInfo::default());
        let mut length = 0_u64;
        elements.elements(|element| match element {
            Element::Entry(id, words) => {
                length += 1;
                let entry = redis::encode(&[&[&id_text(id)[..]], words].concat());
                spool.write_all(&entry).map_err(failed)
            }
            Element::Stream(found) if length > 0 => {
                info = found;
                let (last_id, max_deleted) = Default::default();
                Ok(groups.push(Element::Stream(StreamInfo { last_id, max_deleted, ..info }))?)
            }
            element => Ok(groups.push(element)?),
        })?;
        self.push("restore", [text(0), groups.finish()?.into()])?;
        if length == 0 {
            return Ok(());
        }
        spool.rewind().map_err(failed)?;
        let (mut decoder, mut input, mut piece) = (Decoder::default(), BytesMut::new(), [0; 8192]);
        while let read @ 1.. = spool.get_mut().read(&mut piece).map_err(failed)? {
            input.extend_from_slice(piece.split_at(read).0);
            while let Some(entry) =
                decoder.next(&mut input).map_err(io::Error::other).map_err(failed)?
            {
                let words = items(&entry).iter().filter_map(bytes);
                self.push("xadd", words.map(Bytes::copy_from_slice))?;
            }
        }
        let added = text(i64::try_from(info.entries_added.max(length)).unwrap_or(i64::MAX));
        let [last, deleted] = [info.last_id, info.max_deleted.min(info.last_id)].map(id_text);
        self.push("xsetid", [last, "entriesadded".into(), added, "maxdeletedid".into(), deleted])
    }
}
