//! The rows of one value as RDB elements, for DUMP and for exports.
//!
//! Only family `subkey` is needed: it has the scores of a sorted set too. The groups of a stream
//! are held in memory until its last row, because RDB orders their parts differently.

use std::collections::BTreeMap;

use neokv_encoding::metadata::Header;
use neokv_encoding::stream::{self, State, Subkey};
use neokv_encoding::{DecodeError, chunk};
use neokv_rdb::{Consumer, Element, Group, Id, Pending, StreamInfo};

pub(super) const INCONSISTENT: DecodeError =
    DecodeError::Invalid { what: "collection", why: "its record and its rows do not agree" };

/// The receiver of elements.
pub(crate) type Emit<'e, E> = &'e mut dyn FnMut(Element<'_>) -> Result<(), E>;

/// What the rows of a type hold.
#[derive(Clone, Copy)]
pub(super) enum Rows {
    /// Chunks of one run of bytes. A missing chunk is zeros.
    Chunks,
    /// One element each, which this function makes of a subkey and its value.
    Elements(for<'r> fn(&'r [u8], &'r [u8]) -> Result<Element<'r>, DecodeError>),
    /// The entries and consumer groups of a stream.
    Stream,
}

/// Turns the rows of a collection or a chunked string, in their order, into elements.
pub(crate) struct RowDecoder {
    meta: Header,
    rows: Rows,
    /// Elements so far; of a string, bytes.
    size: u64,
    state: State,
    groups: BTreeMap<Vec<u8>, Group>,
}

impl RowDecoder {
    pub(super) fn new(meta: Header, rows: Rows) -> RowDecoder {
        RowDecoder { meta, rows, size: 0, state: State::default(), groups: BTreeMap::new() }
    }

    /// The size that the record states.
    pub(crate) fn size(&self) -> u64 {
        self.meta.size
    }

    pub(crate) fn row<E: From<DecodeError>>(
        &mut self,
        subkey: &[u8],
        value: &[u8],
        emit: Emit<'_, E>,
    ) -> Result<(), E> {
        let element = match self.rows {
            Rows::Elements(element) => element(subkey, value)?,
            Rows::Stream => {
                return match Subkey::decode(subkey)? {
                    Subkey::Entry(id) => {
                        let words = stream::decode_fields(value)?;
                        self.count(Element::Entry(rdb_id(id), &words), emit)
                    }
                    other => self.note(other, value).map_err(E::from),
                };
            }
            Rows::Chunks => {
                let start = chunk::end(chunk::decode(subkey, value)?, &[]);
                self.zeros_until(start.ok_or(INCONSISTENT)?, emit)?;
                Element::Bytes(value)
            }
        };
        self.count(element, emit)
    }

    /// Emits what follows the last row.
    pub(crate) fn finish<E: From<DecodeError>>(mut self, emit: Emit<'_, E>) -> Result<(), E> {
        if matches!(self.rows, Rows::Chunks) {
            let length = self.meta.size;
            self.zeros_until(length, emit)?;
        }
        if self.size != self.meta.size {
            return Err(INCONSISTENT.into());
        }
        if matches!(self.rows, Rows::Stream) {
            emit(Element::Stream(StreamInfo {
                last_id: rdb_id(self.meta.last_id()),
                max_deleted: rdb_id(self.state.max_deleted),
                entries_added: self.state.removed.wrapping_add(self.size),
                groups: self.groups.len() as u64,
            }))?;
        }
        self.groups.values().try_for_each(|group| emit(Element::Group(group)))
    }

    fn count<E: From<DecodeError>>(
        &mut self,
        element: Element<'_>,
        emit: Emit<'_, E>,
    ) -> Result<(), E> {
        let most = self.meta.size;
        let size = self.size.checked_add(element.size()).filter(|size| *size <= most);
        self.size = size.ok_or(INCONSISTENT)?;
        emit(element)
    }

    /// Emits the part of a string that no chunk holds.
    fn zeros_until<E: From<DecodeError>>(&mut self, end: u64, emit: Emit<'_, E>) -> Result<(), E> {
        static ZEROS: [u8; 8192] = [0; 8192];
        while self.size < end {
            let missing = usize::try_from(end - self.size).unwrap_or(usize::MAX);
            self.count(Element::Bytes(ZEROS.get(..missing).unwrap_or(ZEROS.as_slice())), emit)?;
        }
        Ok(())
    }

    /// Keeps a row of a stream that is not an entry. Groups come first, then consumers by name.
    fn note(&mut self, subkey: Subkey<'_>, value: &[u8]) -> Result<(), DecodeError> {
        match subkey {
            Subkey::Group(name) => {
                let row = stream::Group::decode(value)?;
                let group = Group {
                    name: name.to_vec(),
                    last_delivered: rdb_id(row.last_delivered),
                    entries_read: row.entries_read,
                    ..Group::default()
                };
                self.groups.insert(name.to_vec(), group);
            }
            Subkey::Consumer(group, name) => {
                let seen_ms = stream::Consumer::decode(value)?.seen_ms;
                let group = self.groups.get_mut(group).ok_or(INCONSISTENT)?;
                group.consumers.push(Consumer { name: name.to_vec(), seen_ms });
            }
            Subkey::Pending(group, id) => {
                let row = stream::Pending::decode(value)?;
                let group = self.groups.get_mut(group).ok_or(INCONSISTENT)?;
                let owner = group.consumers.binary_search_by(|it| it.name.cmp(&row.consumer));
                group.pending.push(Pending {
                    id: rdb_id(id),
                    delivered_ms: row.delivered_ms,
                    deliveries: row.deliveries,
                    consumer: owner.map_err(|_| INCONSISTENT)?,
                });
            }
            Subkey::State => self.state = State::decode(value)?,
            Subkey::Entry(_) | Subkey::Owned(..) => {}
        }
        Ok(())
    }
}

fn rdb_id(id: stream::Id) -> Id {
    Id { ms: id.ms, seq: id.seq }
}
