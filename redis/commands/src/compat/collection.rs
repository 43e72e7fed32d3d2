//! Open collections of the first six types. A key of a later type is a WRONGTYPE error.

use bytes::Bytes;
use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::{self, DataType, KeyRecord, KeyType, Metadata};
use neokv_engine::Direction;

use crate::command::scan::page::{self, Emit, ScanOptions};
use crate::command::{Args, CommandResult, hash};
use crate::error::CommandError;
use crate::keyspace::{OpenKey, ScoreSpan, Scores, Subkeys, Survivors, Tx, View};

const PACKED: &str = "ERR the collection is packed and has no subkey rows; use View::record, or \
                      View::open and View::parts";

/// An [`OpenKey`] with the released form of its header.
#[deprecated(note = "use `OpenKey`")]
#[derive(Clone, Debug)]
pub struct Collection {
    /// The user key.
    pub key: UserKey,
    /// The header. Handlers change `size`, lists and streams also `head` and `tail`; nothing else.
    pub meta: metadata::Collection,
    opened: Box<OpenKey>,
}

impl Collection {
    pub(super) fn of(opened: OpenKey) -> Result<Collection, CommandError> {
        let meta = metadata::Collection::of(&opened.meta).ok_or(CommandError::WrongType)?;
        Ok(Collection { key: opened.key.clone(), meta, opened: Box::new(opened) })
    }

    /// Its successor, with the caller's changes to the public fields.
    pub(super) fn open(&self) -> OpenKey {
        self.opened.with(&self.key, self.meta.header())
    }

    fn change<T>(
        &mut self,
        work: impl FnOnce(&mut OpenKey) -> Result<T, CommandError>,
    ) -> Result<T, CommandError> {
        let mut open = self.open();
        let result = work(&mut open);
        *self = Collection::of(open)?;
        result
    }

    /// See [`OpenKey::size`].
    pub fn size(&self) -> u64 {
        self.open().size()
    }

    /// See [`OpenKey::is_empty`].
    pub fn is_empty(&self) -> bool {
        self.open().is_empty()
    }

    /// See [`OpenKey::is_packed`].
    pub(super) fn is_packed(&self) -> bool {
        self.opened.is_packed()
    }

    /// See [`OpenKey::behind`].
    pub fn behind(&self, index: u64) -> Result<u64, CommandError> {
        self.open().behind(index)
    }

    /// See [`OpenKey::prefix`].
    pub fn prefix(&self) -> &[u8] {
        self.opened.prefix()
    }

    /// See [`OpenKey::key_prefix`].
    pub fn key_prefix(&self) -> &[u8] {
        self.opened.key_prefix()
    }

    /// See [`OpenKey::prefix_len`].
    pub fn prefix_len(&self) -> usize {
        self.opened.prefix_len()
    }

    /// See [`OpenKey::grow`].
    pub fn grow(&mut self) -> Result<(), CommandError> {
        self.change(OpenKey::grow)
    }

    /// See [`OpenKey::shrink`].
    pub fn shrink(&mut self) -> Result<(), CommandError> {
        self.change(OpenKey::shrink)
    }
}

impl<'a> View<'a> {
    /// [`View::record`] for the released types. A packed collection is an error: its header would
    /// name rows that do not exist.
    #[deprecated(note = "use `record`")]
    pub fn lookup(&self, key: &Bytes) -> Result<Option<Metadata>, CommandError> {
        let released = match self.record(key)? {
            None => return Ok(None),
            Some(KeyRecord::Inline { kind, expire_ms, value, .. }) => {
                (kind == KeyType::String).then_some(Metadata::String { expire_ms, value })
            }
            Some(KeyRecord::Parts(header)) => {
                metadata::Collection::of(&header).map(Metadata::Collection)
            }
            Some(KeyRecord::Packed(_)) => return Err(CommandError::Custom(PACKED.into())),
            Some(_) => None,
        };
        released.ok_or(CommandError::WrongType).map(Some)
    }

    /// [`View::type_and_expiry`] for the released types.
    #[deprecated(note = "use `type_and_expiry`")]
    pub fn header(&self, key: &Bytes) -> Result<Option<(DataType, u64)>, CommandError> {
        let Some((kind, expire_ms)) = self.type_and_expiry(key)? else { return Ok(None) };
        Ok(Some((DataType::of(kind).ok_or(CommandError::WrongType)?, expire_ms)))
    }

    /// [`View::open`] for the released types.
    #[deprecated(note = "use `open`")]
    pub fn collection(
        &self,
        key: &Bytes,
        kind: DataType,
    ) -> Result<Option<Collection>, CommandError> {
        self.open(key, kind.key_type())?.map(Collection::of).transpose()
    }

    /// [`View::part`] for the released types.
    #[deprecated(note = "use `part`")]
    pub fn subkey(&self, c: &Collection, subkey: &[u8]) -> Result<Option<Bytes>, CommandError> {
        self.part(&c.open(), subkey)
    }

    /// [`View::has_part`] for the released types.
    #[deprecated(note = "use `has_part`")]
    pub fn has_subkey(&self, c: &Collection, subkey: &[u8]) -> Result<bool, CommandError> {
        self.has_part(&c.open(), subkey)
    }

    /// [`View::parts`] for the released types.
    #[deprecated(note = "use `parts`")]
    pub fn subkeys(
        &self,
        c: &Collection,
        direction: Direction,
    ) -> Result<Subkeys<'a>, CommandError> {
        self.parts(&c.open(), direction)
    }

    /// [`View::parts_from`] for the released types.
    #[deprecated(note = "use `parts_from`")]
    pub fn subkeys_from(
        &self,
        c: &Collection,
        start: &[u8],
        direction: Direction,
    ) -> Result<Subkeys<'a>, CommandError> {
        self.parts_from(&c.open(), start, direction)
    }

    /// [`View::parts_between`] for the released types.
    #[deprecated(note = "use `parts_between`")]
    pub fn subkeys_between(
        &self,
        c: &Collection,
        start: &[u8],
        end: &[u8],
        direction: Direction,
    ) -> Result<Subkeys<'a>, CommandError> {
        self.parts_between(&c.open(), start, end, direction)
    }

    /// [`View::by_score`] for the released types.
    #[deprecated(note = "use `by_score`")]
    pub fn scores(
        &self,
        c: &Collection,
        span: &ScoreSpan,
        direction: Direction,
    ) -> Result<Scores<'a>, CommandError> {
        self.by_score(&c.open(), span, direction)
    }
}

#[allow(clippy::needless_lifetimes, reason = "the released signatures name it")]
impl<'a> Tx<'a> {
    /// [`Tx::open_or_create`] for the released types.
    #[deprecated(note = "use `open_or_create`")]
    pub fn open(&mut self, key: &Bytes, kind: DataType) -> Result<Collection, CommandError> {
        self.open_or_create(key, kind.key_type()).and_then(Collection::of)
    }

    /// [`Tx::create`] for the released types.
    #[deprecated(note = "use `create`")]
    pub fn open_fresh(&mut self, key: &Bytes, kind: DataType) -> Result<Collection, CommandError> {
        self.create(key, kind.key_type()).and_then(Collection::of)
    }

    /// [`Tx::open_existing`] for the released types.
    #[deprecated(note = "use `open_existing`")]
    pub fn existing(
        &mut self,
        key: &Bytes,
        kind: DataType,
    ) -> Result<Option<Collection>, CommandError> {
        self.open_existing(key, kind.key_type())?.map(Collection::of).transpose()
    }

    /// [`Tx::put_part`] for the released types.
    #[deprecated(note = "use `put_part`")]
    pub fn put_subkey(
        &mut self,
        c: &Collection,
        subkey: &[u8],
        value: &[u8],
    ) -> Result<(), CommandError> {
        self.put_part(&c.open(), subkey, value)
    }

    /// [`Tx::delete_part`] for the released types.
    #[deprecated(note = "use `delete_part`")]
    pub fn delete_subkey(&mut self, c: &Collection, subkey: &[u8]) -> Result<(), CommandError> {
        self.delete_part(&c.open(), subkey)
    }

    /// [`Tx::index_score`] for the released types.
    #[deprecated(note = "use `index_score`")]
    pub fn put_score(
        &mut self,
        c: &Collection,
        score: f64,
        member: &[u8],
    ) -> Result<(), CommandError> {
        self.index_score(&c.open(), score, member)
    }

    /// [`Tx::unindex_score`] for the released types.
    #[deprecated(note = "use `unindex_score`")]
    pub fn delete_score(
        &mut self,
        c: &Collection,
        score: f64,
        member: &[u8],
    ) -> Result<(), CommandError> {
        self.unindex_score(&c.open(), score, member)
    }

    /// [`Tx::store`] for the released types.
    #[deprecated(note = "use `store`")]
    pub fn save(&mut self, c: Collection) -> Result<(), CommandError> {
        self.store(c.open())
    }
}

impl Tx<'_> {
    /// [`Tx::plan_rewrite`] for the released types.
    #[deprecated(note = "use `plan_rewrite`")]
    pub fn survivors(&self, c: &Collection, removed: u64) -> Option<Survivors> {
        self.plan_rewrite(&c.open(), removed)
    }

    /// [`Tx::rewrite_as`] for the released types.
    #[deprecated(note = "use `rewrite_as`")]
    pub fn rewrite(
        &mut self,
        c: &mut Collection,
        survivors: Survivors,
    ) -> Result<(), CommandError> {
        c.change(|open| self.rewrite_as(open, survivors))
    }

    /// [`Tx::remove_by_rewrite`] for the released types.
    #[deprecated(note = "use `remove_by_rewrite`")]
    pub fn remove_most(
        &mut self,
        c: &mut Collection,
        subkeys: &[Bytes],
    ) -> Result<Option<u64>, CommandError> {
        c.change(|open| self.remove_by_rewrite(open, subkeys))
    }
}

/// [`hash::remove_parts`] for the released types.
#[deprecated(note = "use `remove_parts`")]
pub fn remove_subkeys(
    tx: &mut Tx<'_>,
    from: &mut Collection,
    subkeys: &[Bytes],
) -> Result<u64, CommandError> {
    from.change(|open| hash::remove_parts(tx, open, subkeys))
}

/// [`page::scan_elements`] for the released types.
#[deprecated(note = "use `scan_elements`")]
pub fn scan_collection(
    view: &View<'_>,
    args: &Args,
    kind: DataType,
    emit: impl Emit,
) -> CommandResult {
    page::scan_elements(view, args, kind.key_type(), emit)
}

/// [`page::elements_page`] for the released types.
#[deprecated(note = "use `elements_page`")]
pub fn collection_page(
    view: &View<'_>,
    collection: &Collection,
    cursor: u64,
    options: &ScanOptions,
    emit: impl Emit,
) -> CommandResult {
    page::elements_page(view, &collection.open(), cursor, options, emit)
}

#[cfg(test)]
mod tests {
    use neokv_encoding::family::Family;
    use neokv_encoding::key::list_subkey;
    use neokv_encoding::slot::SlotRange;

    use super::*;
    use crate::keyspace::TxSource;
    use crate::testing::Bench;

    #[test]
    fn a_packed_key_does_not_look_empty() -> Result<(), CommandError> {
        let (mut bench, key) = (Bench::new(), Bytes::from("hash"));
        bench.run("HSET hash f 1");
        let view = bench.view();
        assert_eq!(view.lookup(&key).unwrap_err().to_string(), PACKED);
        let hash = view.collection(&key, DataType::Hash)?.unwrap();
        assert_eq!(view.subkey(&hash, b"f")?.unwrap(), "1");
        let row = [hash.prefix(), &b"f"[..]].concat();
        let mut batch = bench.engine.batch();
        // No write would update a cached row of a packed key.
        bench.view_over(&batch).keep_subkey(&hash, b"f", b"1");
        assert!(view.read().get(Family::Subkey, &row)?.is_none());
        // A transaction gives it the rows that its handler expects.
        let mut tx = Tx::new(TxSource {
            batch: &mut batch,
            now_ms: bench.now_ms,
            version: bench.clock,
            seed: 0,
            namespace: 0,
            slots: SlotRange::ALL,
            max_bytes: u64::MAX,
        });
        assert!(!tx.existing(&key, DataType::Hash)?.unwrap().is_packed());
        assert_eq!(tx.view().read().get(Family::Subkey, &row)?.as_deref(), Some(&b"1"[..]));
        assert!(matches!(tx.view().lookup(&key)?, Some(Metadata::Collection(_))));
        Ok(())
    }

    #[test]
    fn a_handler_of_an_earlier_release_changes_public_fields() -> Result<(), CommandError> {
        let mut bench = Bench::new();
        for line in ["RPUSH list b", "HSETEX hash EX 9 FIELDS 1 f 1", "SETRANGE long 20000 a"] {
            bench.run(line);
        }
        let mut batch = bench.engine.batch();
        let mut tx = Tx::new(TxSource {
            batch: &mut batch,
            now_ms: bench.now_ms,
            version: bench.clock,
            seed: 0,
            namespace: 0,
            slots: SlotRange::ALL,
            max_bytes: u64::MAX,
        });
        let mut list = tx.open(&"list".into(), DataType::List)?;
        list.meta.head -= 1;
        tx.put_subkey(&list, &list_subkey(list.meta.head), b"a")?;
        list.grow()?;
        tx.save(list)?;
        let mut hash = tx.open(&"hash".into(), DataType::Hash)?;
        tx.put_subkey(&hash, b"g", b"2")?;
        hash.meta.size += 1;
        tx.save(hash)?;
        let long = tx.string_entry(&"long".into())?;
        tx.write_into_string(long, 20_001, b"b")?;
        drop(tx);
        bench.engine.write_behind(vec![batch])?;
        bench.check(&[
            ("LRANGE list 0 -1", r#"["a", "b"]"#),
            ("HTTL hash FIELDS 2 f g", "[9, -1]"),
            ("GETRANGE long -2 -1", r#""ab""#),
        ]);
        Ok(())
    }
}
