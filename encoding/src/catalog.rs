//! The catalog: what applications configure with commands, and every store must know.
//!
//! It is one protobuf message. Its entries map a section and a name to bytes, and belong to the
//! whole deployment ([`SETTINGS`]) or to one namespace ([`USERS`], [`LIBRARIES`]). Readers keep the
//! entries of sections that they do not know, so a new section changes nothing that stores,
//! distributes or backs up the catalog.
//!
//! The same bytes are in a record of the meta servers ([`RECORD`]), in a file of every data
//! directory ([`FILE`]), and in the manifest of a backup.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use prost::Message;

use crate::audit::{Record, SHARE_BYTES, Trail};
use crate::error::DecodeError;
use crate::journal::Id;
use crate::level;
use crate::meta::Name;
use crate::meta::proto::{self, record::Kind};

/// The format level from which there is a catalog.
pub const LEVEL: u32 = level::CORRECTIONS;

/// The name of the file in a data directory.
pub const FILE: &str = "catalog";

/// The name of its meta record. The kinds of records are a closed set, so the catalog takes the
/// place of the descriptor of Region 0, an id that no Region has.
pub const RECORD: Name = Name::Region(0);

/// Maximum encoded size, without the audit trail. The catalog travels whole, in one gRPC message.
pub const MAX_BYTES: usize = 8 << 20;

/// Maximum encoded size of the entries of one namespace.
const NAMESPACE_BYTES: usize = 1 << 20;

/// The same for namespace 0, which is the operator's and often the only one.
const DEFAULT_NAMESPACE_BYTES: usize = 4 << 20;

/// The last part of [`MAX_BYTES`], into which only small namespaces may grow. So a few large
/// tenants cannot keep the others from adding a user.
const RESERVED_BYTES: usize = 2 << 20;

/// Maximum size of a small namespace.
const SMALL_BYTES: usize = 16 << 10;

/// The section of `CONFIG SET`: values as text, by the parameter's name in Redis.
pub const SETTINGS: &str = "setting";

/// A namespace's section of ACL users.
pub const USERS: &str = "user";

/// A namespace's section of function libraries.
pub const LIBRARIES: &str = "library";

/// A namespace's section of search indexes: the arguments of FT.CREATE, by the index's name.
pub const INDEXES: &str = "index";

/// A namespace's section of the indexes' other names: the name of an index, by its alias.
pub const ALIASES: &str = "index-alias";

/// A namespace's section of what [`INDEXES`] had before FT.ALTER, until the backfill is complete.
pub const FORMER_INDEXES: &str = "index-former";

/// The entry of [`Catalog::history`].
const HISTORY: &str = "backup/history";

/// How the entries of [`Catalog::feed_start`] begin. The id of a namespace follows.
const FEED_START: &str = "feed-start/";

/// How the entries begin that hold the time of the newest audit record that a start accounts for.
const FEED_AUDITED: &str = "feed-start/audited/";

/// The entry that [`Catalog::pin_feed_starts`] leaves.
const FEED_PINNED: &str = "feed-start/pinned";

/// How long after its removal a namespace may still get changes. Covers the heartbeat that tells
/// the stores, and twice the default `--max-clock-offset`.
pub const REMOVAL_MARGIN_MS: u64 = 15_000;

/// A namespace's section for the write fence of an export's cut-over.
pub const EXPORT: &str = "export";

/// The entry of [`Catalog::has_split_request`].
const SPLIT_REQUEST: &str = "scheduler/split";

/// The section and the name of the entry that puts a namespace in import mode.
const IMPORT: &str = "import";
const MODE: &str = "mode";

type Entries = BTreeMap<String, Bytes>;

/// All entries. Clones share the values.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct Catalog {
    /// By `section/name`.
    #[prost(btree_map = "string, bytes", tag = "1")]
    global: Entries,
    /// None of them is empty.
    #[prost(btree_map = "uint32, message", tag = "2")]
    namespaces: BTreeMap<u32, Part>,
    /// Grows with every change; 0 before the first.
    #[prost(uint64, tag = "3")]
    pub version: u64,
    /// The timestamp oracle must not issue a timestamp before this millisecond after a restart or a
    /// restore. A standalone server keeps its high-water mark here.
    #[prost(uint64, tag = "4")]
    pub oracle_ms: u64,
    /// The Unix millisecond that the last backup is as of; 0 if none was recorded. A backup does
    /// not hold it, so what was restored counts as never backed up.
    #[prost(uint64, tag = "5")]
    pub last_backup_ms: u64,
    /// The audit trail; absent before its first record.
    #[prost(message, optional, tag = "6")]
    pub trail: Option<Trail>,
    /// The Unix millisecond up to which the change journal is archived; 0 if it is not. A backup
    /// does not hold it either.
    #[prost(uint64, tag = "7")]
    pub archived_ms: u64,
}

/// The entries of one namespace.
#[derive(Clone, PartialEq, Eq, Message)]
struct Part {
    /// None of them is empty.
    #[prost(btree_map = "string, message", tag = "1")]
    sections: BTreeMap<String, Section>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct Section {
    #[prost(btree_map = "string, bytes", tag = "1")]
    entries: Entries,
}

/// Shows no values: they include the hashes of passwords.
impl fmt::Debug for Catalog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Catalog(version {}, {} bytes)", self.version, self.encoded_len())
    }
}

impl Catalog {
    /// Decodes a catalog.
    ///
    /// # Errors
    /// The bytes are corrupt.
    pub fn from_bytes(bytes: &[u8]) -> Result<Catalog, DecodeError> {
        let why = "the protobuf message is corrupt";
        Catalog::decode(bytes).map_err(|_| DecodeError::Invalid { what: "catalog", why })
    }

    /// Its encoding.
    pub fn to_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    /// The catalog in the record named [`RECORD`]; empty if there is no record.
    ///
    /// # Errors
    /// The record is corrupt.
    pub fn from_record(record: Option<&Kind>) -> Result<Catalog, DecodeError> {
        match record {
            None => Ok(Catalog::default()),
            Some(Kind::Region(record)) => Catalog::from_bytes(&record.descriptor),
            Some(_) => Err(DecodeError::Invalid { what: "catalog", why: "wrong kind of record" }),
        }
    }

    /// The record to be named [`RECORD`].
    pub fn to_record(&self) -> Kind {
        Kind::Region(proto::Region { descriptor: self.to_bytes() })
    }

    /// Whether it holds nothing but a version.
    pub fn is_empty(&self) -> bool {
        let has_entries = !self.global.is_empty() || !self.namespaces.is_empty();
        !has_entries && self.oracle_ms == 0 && self.trail.is_none()
    }

    /// Adds a record to the audit trail.
    pub fn audit(&mut self, record: Record) {
        self.trail.get_or_insert_default().push(record);
    }

    /// Whether both have equal entries.
    pub fn has_same_entries(&self, other: &Catalog) -> bool {
        self.global == other.global && self.namespaces == other.namespaces
    }

    /// Adds or replaces an entry of the whole deployment.
    pub fn put(&mut self, section: &str, name: &str, value: impl Into<Vec<u8>>) {
        self.global.insert(format!("{section}/{name}"), value.into().into());
    }

    /// Removes an entry of the whole deployment.
    pub fn unset(&mut self, section: &str, name: &str) {
        self.global.remove(&format!("{section}/{name}"));
    }

    /// The names and values of a section of the whole deployment.
    pub fn section<'c>(&'c self, section: &'c str) -> impl Iterator<Item = (&'c str, &'c [u8])> {
        self.global.iter().filter_map(move |(key, value)| {
            Some((key.strip_prefix(section)?.strip_prefix('/')?, &**value))
        })
    }

    /// Whether an operator has ever switched automatic splits on, as opposed to leaving them on.
    pub fn has_split_request(&self) -> bool {
        self.global.contains_key(SPLIT_REQUEST)
    }

    /// Records that an operator has switched automatic splits on.
    pub fn request_splits(&mut self) {
        self.global.insert(SPLIT_REQUEST.into(), "on".into());
    }

    /// The id under which backups are filed since the data was found to have forked.
    pub fn history(&self) -> Option<u32> {
        u32::from_str_radix(str::from_utf8(self.global.get(HISTORY)?).ok()?, 16).ok()
    }

    /// Sets [`Catalog::history`].
    pub fn set_history(&mut self, history: u32) {
        self.global.insert(HISTORY.into(), format!("{history:08x}").into());
    }

    /// The oldest cursor of the change feed for a namespace whose id another tenant had before.
    pub fn feed_start(&self, namespace: u32) -> Option<Id> {
        str::from_utf8(self.global.get(&format!("{FEED_START}{namespace}"))?).ok()?.parse().ok()
    }

    /// Sets [`Catalog::feed_start`]. The entry outlives its namespace.
    pub fn set_feed_start(&mut self, namespace: u32, start: Id) {
        self.global.insert(format!("{FEED_START}{namespace}"), start.to_string().into());
        let records = self.trail.iter().flat_map(|trail| trail.tool_records());
        if let Some(time_ms) = records.map(|it| it.time_ms).max() {
            self.global.insert(format!("{FEED_AUDITED}{namespace}"), time_ms.to_string().into());
        }
    }

    /// [`Catalog::feed_start`], unless the namespace may have been removed since that was set.
    /// Release 0.1.4 sets no start, and leaves only an audit record.
    pub fn effective_feed_start(&self, namespace: u32) -> Option<Id> {
        self.feed_start_from_trail(namespace).or_else(|| self.feed_start(namespace))
    }

    fn feed_start_from_trail(&self, namespace: u32) -> Option<Id> {
        if namespace == 0 || self.global.contains_key(FEED_PINNED) {
            return None;
        }
        let removal_ms = self.trail.as_ref()?.latest_removal_ms(namespace)?;
        let audited = self.global.get(&format!("{FEED_AUDITED}{namespace}"));
        let audited_ms = audited.and_then(|it| str::from_utf8(it).ok()?.parse::<u64>().ok());
        let start = Id::before_ms(removal_ms.saturating_add(REMOVAL_MARGIN_MS));
        audited_ms.is_none_or(|it| it < removal_ms).then_some(start)
    }

    /// Stores the starts that the trail implies, once it is half full. Otherwise its evictions
    /// would move the start of every tenant. Each later removal must set a start.
    pub fn pin_feed_starts(&mut self, existing: impl Iterator<Item = u32>) {
        let is_half_full = |trail: &Trail| trail.tool_bytes() > SHARE_BYTES / 2;
        if self.global.contains_key(FEED_PINNED) || !self.trail.as_ref().is_some_and(is_half_full) {
            return;
        }
        let id_of = |name: &String| name.strip_prefix(FEED_START)?.parse::<u32>().ok();
        let namespaces: Vec<u32> = self.global.keys().filter_map(id_of).chain(existing).collect();
        for namespace in namespaces {
            if let Some(start) = self.feed_start_from_trail(namespace) {
                self.set_feed_start(namespace, start);
            }
        }
        self.global.insert(FEED_PINNED.into(), "on".into());
    }

    /// Leaves out what it says about backups, the journal and exports, which a restored copy does
    /// not share.
    #[must_use]
    pub fn for_backup(mut self) -> Catalog {
        (self.last_backup_ms, self.archived_ms) = (0, 0);
        self.global.retain(|name, _| name != HISTORY && !name.starts_with(FEED_START));
        for namespace in Vec::from_iter(self.namespaces()) {
            self.clear(namespace, EXPORT);
            // A restored index needs its backfill anyway.
            self.clear(namespace, FORMER_INDEXES);
        }
        self
    }

    /// The namespaces that have entries.
    pub fn namespaces(&self) -> impl Iterator<Item = u32> {
        self.namespaces.keys().copied()
    }

    /// An entry of a namespace.
    pub fn get(&self, namespace: u32, section: &str, name: &str) -> Option<&Bytes> {
        self.namespaces.get(&namespace)?.sections.get(section)?.entries.get(name)
    }

    /// The names and values of a namespace's section, sorted by name.
    pub fn entries<'c>(
        &'c self,
        namespace: u32,
        section: &str,
    ) -> impl Iterator<Item = (&'c str, &'c Bytes)> + use<'c> {
        let section = self.namespaces.get(&namespace).and_then(|part| part.sections.get(section));
        section.into_iter().flat_map(|it| &it.entries).map(|(name, value)| (name.as_str(), value))
    }

    /// Adds or replaces an entry of a namespace.
    pub fn insert(&mut self, namespace: u32, section: &str, name: &str, value: impl Into<Bytes>) {
        let sections = &mut self.namespaces.entry(namespace).or_default().sections;
        sections.entry(section.into()).or_default().entries.insert(name.into(), value.into());
    }

    /// Removes an entry of a namespace. Returns whether it was there.
    pub fn remove(&mut self, namespace: u32, section: &str, name: &str) -> bool {
        let part = self.namespaces.get_mut(&namespace);
        let Some(found) = part.and_then(|part| part.sections.get_mut(section)) else {
            return false;
        };
        let was_there = found.entries.remove(name).is_some();
        if found.entries.is_empty() {
            self.clear(namespace, section);
        }
        was_there
    }

    /// Removes all entries of a namespace's section.
    pub fn clear(&mut self, namespace: u32, section: &str) {
        let Some(part) = self.namespaces.get_mut(&namespace) else { return };
        part.sections.remove(section);
        if part.sections.is_empty() {
            self.namespaces.remove(&namespace);
        }
    }

    /// Whether a namespace is in import mode, in which its expired keys are kept.
    pub fn is_importing(&self, namespace: u32) -> bool {
        self.get(namespace, IMPORT, MODE).is_some()
    }

    /// The namespaces that are in import mode.
    pub fn importing(&self) -> Vec<u32> {
        self.namespaces().filter(|namespace| self.is_importing(*namespace)).collect()
    }

    /// Turns a namespace's import mode on or off.
    pub fn set_importing(&mut self, namespace: u32, is_on: bool) {
        if is_on {
            self.insert(namespace, IMPORT, MODE, "on");
        } else {
            self.remove(namespace, IMPORT, MODE);
        }
    }

    /// Removes all entries of the namespaces that `exists` rejects.
    pub fn retain_namespaces(&mut self, exists: impl Fn(u32) -> bool) {
        self.namespaces.retain(|namespace, _| exists(*namespace));
    }

    /// Adds what `other` holds. Its entries replace those of the same name.
    pub fn merge_from(&mut self, other: &Catalog) {
        self.global.extend(other.global.clone());
        for (namespace, part) in &other.namespaces {
            let sections = &mut self.namespaces.entry(*namespace).or_default().sections;
            for (name, section) in &part.sections {
                sections.entry(name.clone()).or_default().entries.extend(section.entries.clone());
            }
        }
        self.oracle_ms = self.oracle_ms.max(other.oracle_ms);
        if let Some(earlier) = &other.trail {
            self.trail.get_or_insert_default().prepend(earlier);
        }
    }

    /// Checks that this catalog is small enough to replace `old`. A namespace may always shrink.
    ///
    /// # Errors
    /// The limit that it exceeds.
    pub fn check_size(&self, old: &Catalog) -> Result<(), String> {
        let trail = self.trail.as_ref().map_or(0, Trail::encoded_len);
        let total = self.encoded_len().saturating_sub(trail);
        if total <= NAMESPACE_BYTES {
            return Ok(());
        }
        for (namespace, part) in &self.namespaces {
            let bytes = part.encoded_len();
            if bytes <= old.namespaces.get(namespace).map_or(0, Part::encoded_len) {
                continue;
            }
            let share = if *namespace == 0 { DEFAULT_NAMESPACE_BYTES } else { NAMESPACE_BYTES };
            if bytes > share {
                return Err(format!(
                    "the users and function libraries of this namespace may take at most {} MiB",
                    share >> 20
                ));
            }
            let limit = if bytes > SMALL_BYTES { MAX_BYTES - RESERVED_BYTES } else { MAX_BYTES };
            if total > limit {
                return Err(format!(
                    "the users and function libraries of all namespaces may take at most {} MiB",
                    limit >> 20
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_catalog_has_these_bytes() {
        let mut catalog = Catalog { version: 9, oracle_ms: 8, ..Catalog::default() };
        catalog.put(SETTINGS, "hz", "5");
        catalog.insert(7, USERS, "a", "on");
        let bytes = b"\x0a\x0f\x0a\x0asetting/hz\x12\x015\
            \x12\x17\x08\x07\x12\x13\x0a\x11\x0a\x04user\x12\x09\x0a\x07\x0a\x01a\x12\x02on\
            \x18\x09\x20\x08";
        assert_eq!(catalog.to_bytes(), &bytes[..]);
        assert_eq!(format!("{catalog:?}"), "Catalog(version 9, 46 bytes)");
        assert_eq!(Catalog::from_record(Some(&catalog.to_record())), Ok(catalog));
        assert!(Catalog::from_bytes(b"\x0a\x0f").is_err());
    }

    #[test]
    fn sections_and_namespaces_are_separate() {
        let mut catalog = Catalog::default();
        for (namespace, section) in [(1, USERS), (1, "users"), (2, USERS)] {
            catalog.insert(namespace, section, "a/b", section);
        }
        assert_eq!(Vec::from_iter(catalog.entries(1, USERS)), [("a/b", &Bytes::from(USERS))]);
        catalog.clear(1, USERS);
        assert!(!catalog.remove(1, USERS, "a/b") && catalog.remove(1, "users", "a/b"));
        assert_eq!(Vec::from_iter(catalog.namespaces()), [2]);
        assert!(catalog.get(2, USERS, "a/b").is_some());
        catalog.clear(2, USERS);
        assert_eq!(catalog, Catalog::default());
    }

    #[test]
    fn large_namespaces_leave_room_for_small_ones() {
        let mut catalog = Catalog::default();
        let mut resize = |namespace, bytes| {
            let mut new = catalog.clone();
            new.insert(namespace, LIBRARIES, "l", vec![0; bytes]);
            new.check_size(&catalog).map(|()| catalog = new)
        };
        assert!(resize(0, 4 << 20).unwrap_err().contains("this namespace may take at most 4 MiB"));
        assert!(resize(1, 1 << 20).unwrap_err().contains("this namespace may take at most 1 MiB"));
        let large = (0..10).filter(|id| resize(*id, NAMESPACE_BYTES - 100).is_ok()).count();
        let small = (10..200).filter(|id| resize(*id, SMALL_BYTES - 100).is_ok()).count();
        assert_eq!((large, small), (6, 128));
        assert_eq!(resize(0, NAMESPACE_BYTES / 2), Ok(()));
    }
}
