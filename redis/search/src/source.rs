//! Where an index finds its rows and its documents, and the writes that it asks for.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use neokv_encoding::key::prefix_end;
use neokv_encoding::slot::slot_of;

use crate::error::{Result, invalid};

/// Receives rows in order, and returns whether it wants more.
pub type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<bool>;

/// One state of an ordered key-value store that holds index rows.
pub trait Rows {
    /// The value of a row.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>>;

    /// Visits the rows from `start` to before `end`.
    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<()>;
}

impl dyn Rows + '_ {
    pub(crate) fn scan_prefix(&self, prefix: &[u8], visit: Visit<'_>) -> Result<()> {
        self.scan(prefix, &prefix_end(prefix), visit)
    }
}

impl Rows for BTreeMap<Vec<u8>, Vec<u8>> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(BTreeMap::get(self, key).cloned())
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<()> {
        for (key, value) in self.range(start.to_vec()..).take_while(|(key, _)| key[..] < *end) {
            if !visit(key, value)? {
                break;
            }
        }
        Ok(())
    }
}

/// The type of the keys that an index covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyType {
    /// A path is the name of a field.
    Hash,
    /// A path is a JSONPath. Each line of a value is one match, in JSON without whitespace.
    Json,
}

/// Some values of a key. Times are milliseconds since 1970, where 0 is never.
#[derive(Clone, Debug, Default)]
pub struct Document {
    pub(crate) expire_ms: u64,
    pub(crate) values: Vec<Value>,
}

#[derive(Clone, Debug)]
pub(crate) struct Value {
    pub(crate) path: Bytes,
    pub(crate) bytes: Bytes,
    pub(crate) expire_ms: u64,
    /// It was too large to read, and `bytes` is empty.
    pub(crate) is_unread: bool,
}

impl Document {
    /// A document without values, which expires at this time.
    pub fn new(expire_ms: u64) -> Document {
        Document { expire_ms, values: Vec::new() }
    }

    /// Adds a value that was found at a path.
    pub fn push(&mut self, path: impl Into<Bytes>, value: impl Into<Bytes>, expire_ms: u64) {
        self.values.push(Value {
            path: path.into(),
            bytes: value.into(),
            expire_ms,
            is_unread: false,
        });
    }

    /// Notes that the value at a path is too large to read for indexing. The document is indexed
    /// without it, and a search whose result depends on it fails.
    pub fn push_unread(&mut self, path: impl Into<Bytes>, expire_ms: u64) {
        self.values.push(Value {
            path: path.into(),
            bytes: Bytes::new(),
            expire_ms,
            is_unread: true,
        });
    }

    /// The same document with one more value, which never expires. A number is written as text.
    #[must_use]
    pub fn with(mut self, path: impl Into<Bytes>, value: impl Into<Bytes>) -> Document {
        self.push(path, value, 0);
        self
    }

    /// The same for a vector.
    #[must_use]
    pub fn with_vector(self, path: impl Into<Bytes>, vector: &[f32]) -> Document {
        self.with(path, vector_bytes(vector))
    }

    /// What is left of it at a time.
    pub(crate) fn remainder(&self, time_ms: u64) -> Cow<'_, Document> {
        let has_expired = |value: &Value| (1..=time_ms).contains(&value.expire_ms);
        let mut rest = Cow::Borrowed(self);
        if self.values.iter().any(has_expired) {
            rest.to_mut().values.retain(|value| !has_expired(value));
        }
        rest
    }

    pub(crate) fn at<'d>(&'d self, path: &'d str) -> impl Iterator<Item = &'d Value> {
        self.values.iter().filter(move |value| value.path == path)
    }
}

pub(crate) fn vector_bytes(vector: &[f32]) -> Bytes {
    vector.iter().flat_map(|it| it.to_le_bytes()).collect()
}

/// One state of the keys of a namespace. It includes what has expired.
pub trait Documents {
    /// Reads the values at these paths, or all fields of a hash. `None` if no key of this type has
    /// this name.
    ///
    /// # Errors
    /// [`Error::Invalid`](crate::Error::Invalid) concerns only this document.
    fn read(&self, key: &[u8], kind: KeyType, paths: Option<&[&str]>) -> Result<Option<Document>>;

    /// Visits the keys that have one of these prefixes, by hash slot and name. In the first slot
    /// it begins at the name `from`. The prefixes are sorted, and none extends another.
    ///
    /// Only a backfill and a check of an index need this.
    fn keys(
        &self,
        _prefixes: &[Bytes],
        _slots: Range<u16>,
        _from: &[u8],
        _visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<()> {
        invalid("these documents cannot be listed; implement Documents::keys")
    }
}

/// Documents in memory, for examples and tests. They have every type, and their paths are literal.
impl Documents for BTreeMap<Vec<u8>, Document> {
    fn read(&self, key: &[u8], _: KeyType, paths: Option<&[&str]>) -> Result<Option<Document>> {
        let Some(mut document) = self.get(key).cloned() else { return Ok(None) };
        document
            .values
            .retain(|it| paths.is_none_or(|all| all.iter().any(|path| it.path == *path)));
        Ok(Some(document))
    }

    fn keys(
        &self,
        prefixes: &[Bytes],
        slots: Range<u16>,
        from: &[u8],
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<()> {
        let covered = self.keys().filter(|key| prefixes.iter().any(|it| key.starts_with(it)));
        let mut keys = Vec::from_iter(covered.map(|key| (slot_of(key), &key[..])));
        keys.sort_unstable();
        keys.retain(|key| *key >= (slots.start, from) && key.0 < slots.end);
        _ = keys.into_iter().all(|(_, key)| visit(key));
        Ok(())
    }
}

/// Writes of index rows that are not stored yet. They must be stored atomically and in order.
pub struct Batch<'a> {
    rows: &'a dyn Rows,
    writes: RefCell<BTreeMap<Vec<u8>, Option<Vec<u8>>>>,
    bytes: Cell<usize>,
}

impl<'a> Batch<'a> {
    /// An empty batch over the newest state of the rows.
    pub fn new(rows: &'a dyn Rows) -> Batch<'a> {
        Batch { rows, writes: RefCell::default(), bytes: Cell::new(0) }
    }

    /// About how many bytes it holds.
    pub fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Takes out the rows to write, in order. One without a value is to be deleted.
    pub fn take(&self) -> impl Iterator<Item = (Vec<u8>, Option<Vec<u8>>)> + use<> {
        self.bytes.set(0);
        self.writes.take().into_iter()
    }

    pub(crate) fn set(&self, key: Vec<u8>, value: Option<Vec<u8>>) {
        let (length, size) = (key.len(), value.as_ref().map_or(0, Vec::len));
        let old = self.writes.borrow_mut().insert(key, value);
        let freed = old.map_or(0, |old| length + old.map_or(0, |it| it.len()));
        self.bytes.update(|bytes| (bytes + length + size).saturating_sub(freed));
    }

    /// Changes a row in place. An absent row is empty, and an empty one is deleted.
    pub(crate) fn edit(&self, key: Vec<u8>, change: impl FnOnce(&mut Vec<u8>)) -> Result<()> {
        let written = self.writes.borrow_mut().get_mut(&key).map(Option::take);
        let mut value = match written {
            Some(value) => {
                let value = value.unwrap_or_default();
                self.bytes.update(|bytes| bytes.saturating_sub(value.len()));
                value
            }
            None => self.rows.get(&key)?.unwrap_or_default(),
        };
        change(&mut value);
        self.set(key, Some(value).filter(|value| !value.is_empty()));
        Ok(())
    }

    /// The key of any row with this prefix.
    pub(crate) fn any_with(&self, prefix: &[u8]) -> Result<Option<Vec<u8>>> {
        let writes = self.writes.borrow();
        let mut written = writes.range(prefix.to_vec()..prefix_end(prefix));
        let mut found = written.find(|(_, value)| value.is_some()).map(|(key, _)| key.clone());
        if found.is_none() {
            self.rows.scan_prefix(prefix, &mut |key, _| {
                found = (!writes.contains_key(key)).then(|| key.to_vec());
                Ok(found.is_none())
            })?;
        }
        Ok(found)
    }

    /// The value of a row, with the batch's own writes.
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let written = self.writes.borrow().get(key).cloned();
        written.map_or_else(|| self.rows.get(key), Ok)
    }
}
