//! Reading the keyspace: the state of one Region's keys at one instant.
//!
//! A [`View`] is what every read command gets, and what a write command reads through before it
//! changes anything. It decides in one place what a client may see:
//!
//! * a record that has expired does not exist, whether or not the cleaner has removed it;
//! * nor does an expired field of a hash, or a hash that has no others;
//! * a record of another type than the command's is a WRONGTYPE error, never an absent key;
//! * a locked key is an error, after which the request runs again;
//! * a key without a record may still be a string in the older format.
//!
//! A `View` is small and copied freely. What it reads from is the caller's choice: the engine
//! itself for a single look-up, a snapshot for commands that read more than one row, the entry's
//! batch inside apply.

mod expiry;
mod locks;
mod parts;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::field_expiry::{Cause, Deadlines};
use neokv_encoding::key::{self, UserKey};
use neokv_encoding::metadata::{self, KeyRecord, KeyType, Weight};
use neokv_encoding::slot::{SLOTS, SlotRange};
use neokv_encoding::slot_stats::{SlotStats, Usage};
use neokv_encoding::{DecodeError, v1};
use neokv_engine::{Direction, KeyRange, Read, Slice};
use neokv_raftstore::SplitMix64;

pub(crate) use self::expiry::TimeUse;
use super::packed::Edit;
use super::ranks::{LONG_SCAN, RankDemand};
use super::work::{LOOKUP_STEPS, Work};
use super::{CursorTable, Lookups, OpenKey, ReplyLimit};
use crate::error::CommandError;

/// Whether this process has come across a string of the older format.
///
/// A read without a snapshot looks in two places, one after the other, and a write may move the
/// string from the second to the first in between. The write has seen the string before, so it has
/// set this flag before the string disappears; and the read that finds nothing in either place then
/// looks again. Where there are no such strings, nothing is paid.
static V1_SEEN: AtomicBool = AtomicBool::new(false);

/// The numbers of keys of the slots add up to more than there can be.
const TOO_MANY_KEYS: DecodeError =
    DecodeError::Invalid { what: "slot stats", why: "the total key count overflows" };

/// What a [`View`] is made from.
#[derive(Clone, Copy)]
pub struct ViewSource<'a> {
    /// Where rows come from.
    pub read: &'a dyn Read,
    /// The instant by which keys have expired or not: milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// The namespace of all keys.
    pub namespace: u32,
    /// The slots of the Region that the keys belong to.
    pub slots: SlotRange,
    /// Where random choices start from.
    pub seed: u64,
    /// The positions of cursors handed out earlier; `None` where no cursor can occur (apply).
    pub cursors: Option<&'a CursorTable>,
    /// Bytes that the command may gather before it answers: see [`View::reply_limit`].
    pub max_reply_bytes: u64,
}

/// The keyspace at one instant, for reading.
#[derive(Clone, Copy)]
pub struct View<'a> {
    source: ViewSource<'a>,
    /// Gets the latest deadline that has hidden a key.
    expired: Option<&'a AtomicU64>,
    time_use: Option<&'a TimeUse>,
    rank_demand: Option<&'a dyn RankDemand>,
    lookups: Option<&'a Lookups>,
    /// Set if other writes wait for its reader.
    work: Option<&'a Work>,
    /// The packed collections that its command has changed.
    edits: &'a [Edit],
    level: u32,
    ignores_expiry: bool,
}

/// What stands under a key in the store, whether or not a client may see it: all that a write must
/// know about the past.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Stored {
    /// There is a metadata record.
    pub record: bool,
    /// There is no metadata record, but a string in the older format.
    pub v1: bool,
    /// The time of the record's `expire` row; 0 if it has none.
    pub expire_ms: u64,
    /// The value of that row.
    pub cause: Cause,
    /// A client can see the key.
    pub live: bool,
    /// The bytes of the record's value, unless that is not counted yet.
    pub value_bytes: Option<u64>,
}

impl Stored {
    /// What its record adds to the counts of its slot, if it has one.
    #[inline]
    pub fn usage(&self, user: &UserKey) -> Option<Usage> {
        let expiry = (self.expire_ms != 0).then_some(self.cause);
        self.record.then(|| Usage::of_key(&user.key, self.value_bytes, expiry))
    }

    pub fn has_expiring_fields(&self) -> bool {
        self.cause != Cause::Key
    }
}

/// The row that holds a key's header.
pub(super) enum HeaderRow<'a> {
    Record(Slice<'a>),
    V1(Slice<'a>),
}

impl HeaderRow<'_> {
    /// Type and deadlines.
    #[inline]
    pub fn header(&self) -> Result<(KeyType, Deadlines), DecodeError> {
        match self {
            HeaderRow::Record(bytes) => metadata::decode_deadlines(bytes),
            HeaderRow::V1(bytes) => {
                Ok((KeyType::String, Deadlines::of_key(v1::decode_value(bytes)?.0)))
            }
        }
    }

    /// Everything that stands in the row; copies a string's value.
    pub fn metadata(&self) -> Result<KeyRecord, DecodeError> {
        match self {
            HeaderRow::Record(bytes) => KeyRecord::decode(bytes).map(KeyRecord::into_owned),
            HeaderRow::V1(bytes) => {
                let (expire_ms, value) = v1::decode_value(bytes)?;
                Ok(KeyRecord::inline(KeyType::String, expire_ms, Bytes::copy_from_slice(value)))
            }
        }
    }

    /// What a write must know.
    #[inline]
    pub fn stored(&self, deadlines: Deadlines, live: bool) -> Stored {
        let stored = Stored { cause: deadlines.cause(), live, ..Stored::default() };
        match self {
            HeaderRow::Record(bytes) => {
                let value_bytes = Weight::bytes_of(bytes);
                Stored { record: true, expire_ms: deadlines.purge_ms(), value_bytes, ..stored }
            }
            HeaderRow::V1(_) => Stored { v1: true, ..stored },
        }
    }
}

impl<'a> View<'a> {
    /// A view over `source`.
    #[inline]
    pub fn new(source: ViewSource<'a>) -> View<'a> {
        let level = neokv_encoding::level::MAX;
        let ignores_expiry = false;
        let (expired, time_use, rank_demand, lookups) = (None, None, None, None);
        View {
            source,
            expired,
            time_use,
            rank_demand,
            lookups,
            work: None,
            edits: &[],
            level,
            ignores_expiry,
        }
    }

    /// The same view at this format level, which decides how elements are sampled and which
    /// form cursors have. In apply it is that of the entry.
    #[must_use]
    #[inline]
    pub fn at_level(self, level: u32) -> View<'a> {
        View { level, ..self }
    }

    /// See [`View::at_level`].
    pub(crate) fn level(&self) -> u32 {
        self.level
    }

    /// The same view, which sees these changes.
    #[inline]
    pub(super) fn seeing(self, edits: &'a [Edit]) -> View<'a> {
        View { edits, ..self }
    }

    /// The same view, which notes the latest deadline that has hidden a key.
    #[must_use]
    pub fn noting(self, expired: &'a AtomicU64) -> View<'a> {
        View { expired: Some(expired), ..self }
    }

    /// The same view, which notes how its readers depend on its time.
    pub(crate) fn noting_time(self, time_use: Option<&'a TimeUse>) -> View<'a> {
        View { time_use, ..self }
    }

    /// The same view, which reports the collections that need a rank index.
    #[must_use]
    #[inline]
    pub fn reporting(self, demand: &'a dyn RankDemand) -> View<'a> {
        View { rank_demand: Some(demand), ..self }
    }

    /// The same view, which counts the keys that it finds and misses.
    #[must_use]
    #[inline]
    pub fn counting(self, lookups: &'a Lookups) -> View<'a> {
        View { lookups: Some(lookups), ..self }
    }

    /// The same view, for another look at a key that has been counted.
    pub(crate) fn uncounted(self) -> View<'a> {
        View { lookups: None, ..self }
    }

    /// The same view, whose reads count as this work.
    #[inline]
    pub(crate) fn charging(self, work: Option<&'a Work>) -> View<'a> {
        View { work, ..self }
    }

    /// The work that its reads count as.
    pub(crate) fn work(&self) -> Option<&'a Work> {
        self.work
    }

    /// Counts a computation that takes as long as a scan of this many rows.
    #[inline]
    pub(crate) fn charge(&self, steps: u64) -> Result<(), CommandError> {
        self.work.map_or(Ok(()), |work| work.charge(steps, 0))
    }

    /// Counts a lookup that has read this many bytes.
    #[inline]
    fn charge_lookup(&self, bytes: usize) -> Result<(), CommandError> {
        self.work.map_or(Ok(()), |work| work.charge(LOOKUP_STEPS, bytes))
    }

    /// Looks up a row of family `subkey`.
    #[inline]
    pub(super) fn subkey_row(&self, row: &[u8]) -> Result<Option<Slice<'a>>, CommandError> {
        let value = self.source.read.get(Family::Subkey, row)?;
        self.charge_lookup(row.len() + value.as_ref().map_or(0, |value| value.len()))?;
        Ok(value)
    }

    /// Notes that a query has scanned this many rows of a collection only to count them.
    pub(crate) fn note_counted(&self, c: &OpenKey, rows: u64) {
        if let Some(demand) = self.rank_demand.filter(|_| rows > LONG_SCAN) {
            demand.report(&c.key, rows);
        }
    }

    /// The same view of another namespace.
    #[must_use]
    pub fn in_namespace(self, namespace: u32) -> View<'a> {
        View { source: ViewSource { namespace, ..self.source }, ..self }
    }

    /// The instant by which keys have expired or not: milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> u64 {
        self.time_use.inspect(|it| it.note_read());
        self.source.now_ms
    }

    /// The namespace of all keys.
    pub fn namespace(&self) -> u32 {
        self.source.namespace
    }

    /// The slots that this view covers.
    pub fn slots(&self) -> SlotRange {
        self.source.slots
    }

    /// The first slot of the next Region, if there is one: where SCAN goes on.
    pub fn next_slot(&self) -> Option<u16> {
        let end = self.source.slots.end;
        (end < SLOTS).then_some(end)
    }

    /// A fresh random number generator. Two calls on one view return equal generators.
    pub fn random(&self) -> SplitMix64 {
        SplitMix64::new(self.source.seed)
    }

    /// The positions of cursors handed out earlier.
    pub fn cursors(&self) -> Option<&'a CursorTable> {
        self.source.cursors
    }

    /// Fails if a reply of so many bytes is too much.
    pub fn check_reply(&self, bytes: usize) -> Result<(), CommandError> {
        let fits = u64::try_from(bytes).is_ok_and(|bytes| bytes <= self.source.max_reply_bytes);
        if fits { Ok(()) } else { Err(CommandError::LimitExceeded) }
    }

    /// Counts what the command gathers, beginning with nothing.
    pub fn reply_limit(&self) -> ReplyLimit {
        ReplyLimit::new(self.source.max_reply_bytes)
    }

    /// Where rows come from.
    pub fn read(&self) -> &'a dyn Read {
        self.source.read
    }

    /// `key` with its slot and namespace.
    pub fn user_key(&self, key: &Bytes) -> UserKey {
        UserKey::new(self.source.namespace, key.clone())
    }

    /// The live record of `key`, of any type.
    pub fn record(&self, key: &Bytes) -> Result<Option<KeyRecord>, CommandError> {
        match self.live_row(&self.user_key(key))? {
            Some((row, ..)) => Ok(Some(row.metadata()?)),
            None => Ok(None),
        }
    }

    /// Type and expiry of the live record of `key`, without copying its value.
    pub fn type_and_expiry(&self, key: &Bytes) -> Result<Option<(KeyType, u64)>, CommandError> {
        Ok(self.live_row(&self.user_key(key))?.map(|(_, kind, it)| (kind, it.expire_ms)))
    }

    /// Whether `key` exists.
    pub fn exists(&self, key: &Bytes) -> Result<bool, CommandError> {
        Ok(self.type_and_expiry(key)?.is_some())
    }

    /// The collection under `key`; WRONGTYPE if there is something else than `kind`.
    pub fn open(&self, key: &Bytes, kind: KeyType) -> Result<Option<OpenKey>, CommandError> {
        let user = self.user_key(key);
        let Some((row, found, deadlines)) = self.live_row(&user)? else { return Ok(None) };
        if found != kind {
            return Err(CommandError::WrongType);
        }
        let opened = OpenKey::of_record(user, row.metadata()?, row.stored(deadlines, true));
        opened.ok_or(CommandError::WrongType).map(Some)
    }

    /// A hash, and the time at which it is gone or 0. `None` for a key of another type.
    pub(crate) fn open_if_hash(&self, key: &Bytes) -> Result<Option<(OpenKey, u64)>, CommandError> {
        let user = self.user_key(key);
        let Some((row, KeyType::Hash, deadlines)) = self.live_row(&user)? else { return Ok(None) };
        let hash = OpenKey::of_record(user, row.metadata()?, row.stored(deadlines, true));
        Ok(hash.map(|hash| (hash, deadlines.gone_ms())))
    }

    /// The key of any type, unless it is a short blob.
    pub(crate) fn open_any(&self, key: &Bytes) -> Result<Option<OpenKey>, CommandError> {
        let user = self.user_key(key);
        let Some((row, _, deadlines)) = self.live_row(&user)? else { return Ok(None) };
        Ok(OpenKey::of_record(user, row.metadata()?, row.stored(deadlines, true)))
    }

    /// Tells how many rows are going to be read: see [`Read::expect_rows`].
    pub fn expect_rows(&self, rows: u64) -> Result<(), CommandError> {
        Ok(self.source.read.expect_rows(rows)?)
    }

    /// The number of keys of a slot, including those that have expired but are not yet removed.
    pub fn slot_keys(&self, slot: u16) -> Result<u64, CommandError> {
        let row = key::slot_stats(slot, self.source.namespace);
        match self.source.read.get(Family::SlotStats, &row)? {
            Some(bytes) => Ok(SlotStats::decode(&bytes)?.keys),
            None => Ok(0),
        }
    }

    /// The number of keys of the Region, including those that have expired but are not yet
    /// removed. Reads a row for each slot that has keys.
    pub fn key_count(&self) -> Result<u64, CommandError> {
        self.count_by_slot(|_, _| {})
    }

    /// The same for some slots, if the engine has the number in memory. It may be of a later state.
    pub(crate) fn keys_in_memory(&self, slots: SlotRange) -> Option<u64> {
        self.source.read.latest_key_count(self.source.namespace, slots)
    }

    /// Like [`View::key_count`]. It calls `visit` with each slot that has keys, and their number.
    pub(crate) fn count_by_slot(
        &self,
        mut visit: impl FnMut(u16, u64),
    ) -> Result<u64, CommandError> {
        let (start, end) = key::slot_bounds(self.source.slots);
        let range = KeyRange::new(start, end);
        let mut rows = self.source.read.cursor(Family::SlotStats, range, Direction::Forward)?;
        let mut keys = 0;
        while let Some((row, value)) = rows.next()? {
            self.charge(1)?;
            let (slot, namespace) = key::decode_slot_stats(row)?;
            if namespace == self.source.namespace {
                let in_slot = SlotStats::decode(value)?.keys;
                keys = in_slot.checked_add(keys).ok_or(TOO_MANY_KEYS)?;
                visit(slot, in_slot);
            }
        }
        Ok(keys)
    }

    /// Calls `visit` with the rows of `range` in family `metadata` that are of this namespace,
    /// until it returns false. They come by slot and name. Other namespaces cost a seek in each
    /// slot.
    pub fn each_record(
        &self,
        range: KeyRange,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<bool, CommandError>,
    ) -> Result<(), CommandError> {
        let ours = self.source.namespace;
        let mut rows = self.source.read.cursor(Family::Metadata, range, Direction::Forward)?;
        while let Some((row, record)) = rows.next()? {
            self.work.map_or(Ok(()), |work| work.charge(1, row.len() + record.len()))?;
            let (slot, namespace) = key::decode_metadata_prefix(row)?;
            if namespace == ours {
                if !visit(row, record)? {
                    break;
                }
            } else {
                let slot = if namespace < ours { slot } else { slot + 1 };
                rows.seek(&key::metadata_slot_prefix(slot, ours))?;
            }
        }
        Ok(())
    }

    /// The row of a key's header, in the current or the older format, expired or not.
    pub(super) fn row(&self, user: &UserKey) -> Result<Option<HeaderRow<'a>>, CommandError> {
        // First, so that a read without a snapshot sees what the last holder has written.
        if self.source.read.may_be_locked(user.slot) {
            self.check_lock(user)?;
        }
        let record = user.metadata();
        if let Some(bytes) = self.source.read.get(Family::Metadata, &record)? {
            self.charge_lookup(bytes.len())?;
            return Ok(Some(HeaderRow::Record(bytes)));
        }
        // Once, because the number of further lookups differs between replicas.
        self.charge_lookup(0)?;
        if let Some(bytes) = self.source.read.get(Family::Subkey, &user.v1_string())? {
            V1_SEEN.store(true, Ordering::SeqCst);
            return Ok(Some(HeaderRow::V1(bytes)));
        }
        if V1_SEEN.load(Ordering::SeqCst) {
            return Ok(self.source.read.get(Family::Metadata, &record)?.map(HeaderRow::Record));
        }
        Ok(None)
    }

    /// The row of a key's header if a client may see it, with type and deadlines.
    pub(super) fn live_row(
        &self,
        user: &UserKey,
    ) -> Result<Option<(HeaderRow<'a>, KeyType, Deadlines)>, CommandError> {
        // The row is large, so it is moved only once.
        let row = self.row(user);
        let header = row.as_ref().ok().and_then(Option::as_ref).map(HeaderRow::header);
        let live = header.transpose()?.filter(|(_, it)| !self.is_expired(it.gone_ms()));
        if let Some(lookups) = self.lookups {
            lookups.count(live.is_some());
        }
        match (row, live) {
            (Ok(Some(row)), Some((kind, deadlines))) => Ok(Some((row, kind, deadlines))),
            (row, _) => row.map(|_| None),
        }
    }
}
