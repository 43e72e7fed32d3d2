//! Changing the keyspace: one command's reads and writes over the batch of the log entry that it is
//! part of.
//!
//! Invariants that [`Tx`] keeps for every metadata record of the Region, whatever a handler does:
//!
//! * a record that expires, or whose fields do, has exactly one row in family `expire`, with the
//!   earliest such time; others have none. Only [`Tx::clear`] may leave rows without a record;
//! * the counts of each slot are exactly those of its records, and the count of a collection is
//!   that of its rows ([`counting`]);
//! * a rank index counts exactly the stored members of its collection;
//! * a string of the older format is gone once its key has been written;
//! * a command that writes too much fails when it does, and whatever it wrote is undone;
//! * a collection or a string in chunks that replaces something else gets the version of this
//!   command, which none ever had, so no row of its predecessor belongs to it, and deleting costs
//!   one row whatever the size. (A command may store a string twice: see [`super::string_value`].)
//!   So does one of which most is deleted at once ([`super::rewrite`]).
//!
//! Every method reads the record as it stands in the batch, so a command that names a key twice
//! (`DEL k k`, `MSET k 1 k 2`) sees its own first change.

mod changes;
mod clear;
mod counting;
mod import;
mod indexes;
mod packing;
mod parts;
pub(super) mod purge;
mod spanning;

use bytes::Bytes;
use neokv_encoding::count::Signed;
use neokv_encoding::double;
use neokv_encoding::family::Family;
use neokv_encoding::field_expiry::Cause;
use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::{Header, KeyRecord, KeyType, PackLimit, Packed, Weight};
use neokv_encoding::slot::SlotRange;
use neokv_encoding::slot_stats::Usage;
use neokv_raftstore::{DataChange, SplitMix64};

use self::counting::Resize;
use super::packed::Edit;
use super::ranks::Editor;
use super::view::Stored;
use super::write_batch::WriteBatch;
use super::{OpenKey, View, ViewSource};
use crate::error::CommandError;

/// What a [`Tx`] is made from.
pub struct TxSource<'a> {
    /// The batch of the entry.
    pub batch: &'a mut dyn WriteBatch,
    /// The instant by which keys have expired or not, the same for all commands of the entry:
    /// milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// The version of collections that this command creates.
    pub version: u64,
    /// Where random choices start from.
    pub seed: u64,
    /// The namespace of all keys.
    pub namespace: u32,
    /// The slots of the Region that the keys belong to.
    pub slots: SlotRange,
    /// Bytes that the command may write. It may gather half as many for its reply. A command that
    /// exceeds either fails.
    pub max_bytes: u64,
}

/// One command's transaction over the batch of its entry.
pub struct Tx<'a> {
    source: TxSource<'a>,
    random: SplitMix64,
    level: u32,
    /// `None` outside the state machine.
    pack_limit: Option<PackLimit>,
    /// The packed collections that it has changed.
    edits: Vec<Edit>,
    /// The collections in rows whose records lack a change of their bytes.
    resizes: Vec<Resize>,
    /// Whether it has written the record of a collection that a handler may have open.
    has_recounted: bool,
    /// Whether anything has been written, and therefore a savepoint set.
    dirty: bool,
    /// Whether its changes leave watches intact.
    spares_watches: bool,
    spares_waiters: bool,
    /// Whether it runs the commands of an import, for which nothing has expired.
    ignores_expiry: bool,
    /// Whether a string has been stored in chunks.
    pub(super) has_chunks: bool,
    /// What the batch's meter may show.
    full_at: u64,
    /// For building row keys without an allocation each.
    scratch: Vec<u8>,
    /// Changes to a rank index, until its collection is saved.
    pub(super) ranks: Option<Box<Editor>>,
    /// Learns how it depends on its time.
    pub(crate) time_use: Option<&'a super::TimeUse>,
    /// Counts what it reads, if that is limited.
    pub(crate) work: Option<&'a super::Work>,
    /// Gets what it changes.
    pub(crate) changes: Option<&'a mut Vec<DataChange>>,
    /// Of a write that only the leader runs: the command that is logged in its place.
    pub(crate) replacement: Option<Vec<Bytes>>,
}

impl<'a> Tx<'a> {
    /// A transaction that has written nothing.
    pub fn new(source: TxSource<'a>) -> Tx<'a> {
        let random = SplitMix64::new(source.seed);
        // The bound may be any number: it comes from the log entry.
        let full_at = source.batch.metered().saturating_add(source.max_bytes);
        Tx {
            source,
            random,
            level: neokv_encoding::level::MAX,
            pack_limit: None,
            edits: Vec::new(),
            resizes: Vec::new(),
            has_recounted: false,
            dirty: false,
            spares_watches: false,
            spares_waiters: false,
            ignores_expiry: false,
            has_chunks: false,
            full_at,
            scratch: Vec::new(),
            ranks: None,
            time_use: None,
            work: None,
            changes: None,
            replacement: None,
        }
    }

    /// The same transaction, in an entry of this format level.
    #[must_use]
    pub fn at_level(self, level: u32) -> Tx<'a> {
        Tx { level, ..self }
    }

    /// The format level of the entry. Below the level that adds an option or changes a result, a
    /// handler must behave as the earlier release does: a replica may run that one.
    pub fn level(&self) -> u32 {
        self.level
    }

    /// The keyspace as this command has left it so far.
    pub fn view(&self) -> View<'_> {
        View::new(ViewSource {
            read: self.source.batch.as_read(),
            now_ms: self.source.now_ms,
            namespace: self.source.namespace,
            slots: self.source.slots,
            seed: self.source.seed,
            cursors: None,
            max_reply_bytes: self.source.max_bytes / 2,
        })
        .at_level(self.level)
        .seeing(&self.edits)
        .noting_time(self.time_use)
        .charging(self.work)
        .ignoring_expiry(self.ignores_expiry)
    }

    /// The instant by which keys have expired or not: milliseconds since the Unix epoch, the same
    /// on every replica.
    pub fn now_ms(&self) -> u64 {
        self.time_use.inspect(|it| it.note_read());
        self.source.now_ms
    }

    /// Random numbers that are the same on every replica.
    pub fn random(&mut self) -> &mut SplitMix64 {
        &mut self.random
    }

    /// Adds words to the command that is logged in place of this one. In apply, that command must
    /// write the same rows.
    pub(crate) fn log_instead(
        &mut self,
        name: &'static str,
        words: impl IntoIterator<Item = Bytes>,
    ) {
        if let Some(replacement) = &mut self.replacement {
            replacement.extend(replacement.is_empty().then(|| name.into()));
            replacement.extend(words);
        }
    }

    /// Undoes the command's writes. Without it, they stay.
    pub fn rollback(self) -> Result<(), CommandError> {
        if self.dirty { self.source.batch.rollback() } else { Ok(()) }
    }

    /// Deletes `key`, of any type and size, in constant time. True if a client could see it.
    pub fn delete(&mut self, key: &Bytes) -> Result<bool, CommandError> {
        let user = self.view().user_key(key);
        let stored = self.stored(&user)?.0;
        self.drop_record(&user, stored)?;
        Ok(stored.live)
    }

    /// Gives the live record of `key` another expiry; 0: it never expires. False if there is no
    /// such key.
    pub fn set_expiry(&mut self, key: &Bytes, expire_ms: u64) -> Result<bool, CommandError> {
        let view = self.view();
        let user = view.user_key(key);
        let Some(row) = view.row(&user)? else { return Ok(false) };
        let (_, old) = row.header()?;
        if view.is_expired(old.gone_ms()) {
            return Ok(false);
        }
        let stored = row.stored(old, true);
        let record = row.metadata()?;
        drop(row);
        match record {
            KeyRecord::Inline { kind, value, .. } => {
                self.put_inline(&user, stored, (kind, &value), expire_ms)?;
            }
            KeyRecord::Parts(meta) => {
                self.put_header(&user, stored, &meta.with_expiry(expire_ms))?;
            }
            KeyRecord::Packed(packed) => {
                let version = packed.header().version;
                self.put_packed_record(&user, stored, &packed.with(expire_ms, version))?;
            }
            _ => return Err(KeyRecord::UNKNOWN.into()),
        }
        Ok(true)
    }

    /// The collection under `key`, or a fresh one of which nothing is written yet; WRONGTYPE if
    /// there is something else.
    pub fn open_or_create(&mut self, key: &Bytes, kind: KeyType) -> Result<OpenKey, CommandError> {
        let view = self.view();
        let user = view.user_key(key);
        let Some(row) = view.row(&user)? else {
            return Ok(self.fresh(user, Stored::default(), kind));
        };
        let (found, deadlines) = row.header()?;
        let stored = row.stored(deadlines, !view.is_expired(deadlines.gone_ms()));
        if !stored.live {
            return Ok(self.fresh(user, stored, kind));
        }
        if found != kind {
            return Err(CommandError::WrongType);
        }
        let record = row.metadata()?;
        drop(row);
        let mut c = OpenKey::of_record(user, record, stored).ok_or(CommandError::WrongType)?;
        self.ensure_rows(&mut c)?;
        Ok(c)
    }

    /// A fresh collection that replaces whatever is under `key` when it is saved.
    pub fn create(&mut self, key: &Bytes, kind: KeyType) -> Result<OpenKey, CommandError> {
        let user = self.view().user_key(key);
        let stored = self.stored(&user)?.0;
        Ok(self.fresh(user, stored, kind))
    }

    /// The collection under `key`, if there is one; WRONGTYPE if there is something else.
    pub fn open_existing(
        &mut self,
        key: &Bytes,
        kind: KeyType,
    ) -> Result<Option<OpenKey>, CommandError> {
        let mut opened = self.view().open(key, kind)?;
        opened.iter_mut().try_for_each(|c| self.ensure_rows(c))?;
        Ok(opened)
    }

    /// Writes the header of a collection; without elements, deletes the key, unless it is a stream.
    pub fn store(&mut self, mut c: OpenKey) -> Result<(), CommandError> {
        self.save_ranks(&c)?;
        self.summarize_fields(&mut c)?;
        if self.has_recounted {
            self.reload_count(&mut c)?;
        }
        if self.store_packed(&c)? {
            return Ok(());
        }
        if c.is_empty() && c.meta.kind != KeyType::Stream {
            self.drop_record(&c.key, c.stored)?;
        } else if c.saved.as_ref() != Some(&c.meta) {
            c.meta.bytes = c.meta.bytes.plus(self.take_resize(&c));
            self.put_header(&c.key, c.stored, &c.meta)?;
        }
        Ok(())
    }

    /// A collection without elements, of this command's version.
    pub(super) fn fresh(&self, user: UserKey, stored: Stored, kind: KeyType) -> OpenKey {
        let version = self.source.version;
        let is_packed =
            Packed::holds(kind) && self.pack_limit.is_some_and(|limit| limit.admits(1, 0));
        let packed = is_packed.then(|| Packed::empty(kind, version));
        let header = self.renewed(Header::new(kind, version));
        OpenKey { packed, ..OpenKey::new(user, header, stored, false) }
    }

    /// A header with this command's version, of which no row is written or counted yet.
    #[inline]
    pub(super) fn renewed(&self, header: Header) -> Header {
        let mut header = header.with_version(self.source.version);
        if !header.kind.is_blob() {
            header.bytes = self.new_count(Signed::default());
        }
        header
    }

    /// What stands under a key, and its type.
    pub(super) fn stored(&self, user: &UserKey) -> Result<(Stored, Option<KeyType>), CommandError> {
        let view = self.view();
        let Some(row) = view.row(user)? else { return Ok((Stored::default(), None)) };
        let (kind, deadlines) = row.header()?;
        Ok((row.stored(deadlines, !view.is_expired(deadlines.gone_ms())), Some(kind)))
    }

    /// Writes the record of a collection over what is stored.
    pub(super) fn put_header(
        &mut self,
        user: &UserKey,
        stored: Stored,
        meta: &Header,
    ) -> Result<(), CommandError> {
        let deadlines = meta.deadlines();
        self.put_any_record(user, stored, (deadlines.purge_ms(), deadlines.cause()), meta.encode())
    }

    /// Writes the record of a short blob over what is stored.
    pub(super) fn put_inline(
        &mut self,
        user: &UserKey,
        stored: Stored,
        (kind, value): (KeyType, &[u8]),
        expire_ms: u64,
    ) -> Result<(), CommandError> {
        let record = KeyRecord::inline(kind, expire_ms, value).encode();
        self.put_any_record(user, stored, (expire_ms, Cause::Key), record)
    }

    /// Writes a record with everything that follows from it, given its `expire` row.
    fn put_any_record(
        &mut self,
        user: &UserKey,
        stored: Stored,
        (expire_ms, cause): (u64, Cause),
        record: Vec<u8>,
    ) -> Result<(), CommandError> {
        if stored.v1 {
            self.delete_row(Family::Subkey, &user.v1_string());
        }
        let value_bytes = Weight::bytes_of(&record);
        let has_other_expiry = (stored.expire_ms, stored.cause) != (expire_ms, cause);
        if !stored.record || stored.value_bytes != value_bytes || has_other_expiry {
            let usage = Usage::of_key(&user.key, value_bytes, (expire_ms != 0).then_some(cause));
            self.count_key(user, stored.usage(user), Some(usage))?;
        }
        if has_other_expiry {
            if stored.expire_ms != 0 {
                self.delete_row(Family::Expire, &user.expire(stored.expire_ms));
            }
            if expire_ms != 0 {
                self.put_row(Family::Expire, &user.expire(expire_ms), cause.encode().to_vec());
            }
        }
        self.mark();
        self.note_change(user);
        self.source.batch.put(Family::Metadata, &user.metadata(), record);
        self.check()
    }

    /// Removes the record of a key, with everything that follows from it.
    pub(super) fn drop_record(
        &mut self,
        user: &UserKey,
        stored: Stored,
    ) -> Result<(), CommandError> {
        if stored.live {
            self.note_change(user);
        } else if stored.record {
            self.note_expiry(user);
        }
        if stored.v1 {
            self.delete_row(Family::Subkey, &user.v1_string());
        }
        if stored.record {
            self.count_key(user, stored.usage(user), None)?;
            self.delete_row(Family::Metadata, &user.metadata());
        }
        if stored.expire_ms != 0 {
            self.delete_row(Family::Expire, &user.expire(stored.expire_ms));
        }
        Ok(())
    }

    pub(super) fn put_row(&mut self, family: Family, row: &[u8], value: Vec<u8>) {
        self.mark();
        self.source.batch.put(family, row, value);
    }

    pub(super) fn delete_row(&mut self, family: Family, row: &[u8]) {
        self.mark();
        self.source.batch.delete(family, row);
    }

    /// The version of what this command creates.
    pub(super) fn version(&self) -> u64 {
        self.source.version
    }

    /// Bytes that the command may still write.
    pub(super) fn left(&self) -> u64 {
        self.full_at.saturating_sub(self.source.batch.metered())
    }

    /// Fails once the command has written too much.
    pub(super) fn check(&self) -> Result<(), CommandError> {
        if self.source.batch.metered() > self.full_at {
            Err(CommandError::LimitExceeded)
        } else {
            Ok(())
        }
    }

    /// Precedes each write, and sets the savepoint before the first. Commands that only find out
    /// that they must fail write nothing and need none.
    fn mark(&mut self) {
        self.work.inspect(|work| work.credit_write());
        if !self.dirty {
            self.dirty = true;
            self.source.batch.savepoint();
        }
    }

    /// Builds the key of a row of `c` in the scratch space.
    fn build_row(&mut self, c: &OpenKey, score: Option<f64>, subkey: &[u8]) {
        self.note_change(&c.key);
        self.scratch.clear();
        self.scratch.extend_from_slice(&c.prefix);
        if let Some(score) = score {
            self.scratch.extend_from_slice(&double::encode_key(score));
        }
        self.scratch.extend_from_slice(subkey);
    }
}

#[cfg(test)]
mod tests;
