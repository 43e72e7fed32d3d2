//! Format levels: what a cluster may write, whichever releases its processes run.
//!
//! A release that changes what apply does, or what is stored, adds a level. A process reads every
//! level from [`BASE`] to [`MAX`], and writes the one that is active in its cluster. An operator
//! raises that one after every process has been upgraded. Until then nothing new is written, so a
//! process can go back to its earlier release.
//!
//! Clients are served only from [`FLOOR`] on, to which older clusters raise themselves. So a lower
//! level matters only where stored data is read: apply follows the level of each entry, because a
//! log may still hold entries of any level.
//!
//! | level | adds |
//! | --- | --- |
//! | 2 | the first format with a cluster |
//! | 3 | the level in log entries, clock rewinds, store marks in the meta records |
//! | 4 | split and merge by the meta servers, hibernation, consecutive store ids |
//! | | transactions, evaluated entries, databases, streams and the commands that go with them |
//! | | restoring a backup into a cluster, shorter runs of rows for SPOP |
//! | 5 | corrections to what apply does |
//! | | side rows, the rank index of sorted sets, and the expiry of hash fields |
//! | 6 | more forms of imported writes, renewed store records, stamps of function libraries |
//! | | JSON documents, the change journal, and calls between stores in protobuf |
//! | 7 | commands of Redis 8, random counters in the journal, and stopping a namespace's writes |
//! | | the backlog of followers, partitioned files of write-behind, and commands across Regions |
//! | 8 | packed collections, Region locks, and search indexes |
//! | 9 | rank indexes of sets and hashes, and uniform random draws |
//! | | changes of the catalog and of namespaces wait for the leases of the stores |
//! | | aliases of search indexes, FT.ALTER and FT.TAGVALS |
//! | | partial results of aggregations |
//! | | reads and messages among forwarded writes; an entry of an old epoch has no effect at all |
//! | | Bloom filters, limits on stored bytes, and eviction |
//! | 10 | typed forms of the requests of tools, and of the conflict of a search |
//! | | a limit on the work of writes that only read, and the payloads of Redis 8.10 |
//! | | exact counts of bytes and deadlines, on which limits and eviction depend |

/// The level of a new directory, and of every message that names none.
pub const BASE: u32 = 2;

/// The lowest level at which this release serves clients: the highest of the previous release.
pub const FLOOR: u32 = 9;

/// The highest level that this release supports.
pub const MAX: u32 = 10;

/// From this level on, the clock of a Region can be rewound ([`crate::hlc`]).
pub const CLOCK_REWIND: u32 = 3;

/// From this level on, the meta servers split and merge Regions.
pub const SPLIT_AND_MERGE: u32 = 4;

/// From this level on, a new store takes the next store number instead of an id from the sequence
/// that Regions and peers share.
pub const STORE_NUMBERS: u32 = 4;

/// From this level on, there are transactions, evaluated entries, databases and streams.
pub const APPLICATIONS: u32 = 4;

/// From this level on, SPOP reads fewer rows of a large set, and so draws other members.
pub const SHORT_RUNS: u32 = 4;

/// From this level on, apply gives the corrected results of release 0.1.3. Below it, replicas of
/// earlier releases may apply the same entry, and all must agree.
pub const CORRECTIONS: u32 = 5;

/// From this level on, collections may have side rows, and sorted sets get rank indexes in them.
pub const RANK_INDEX: u32 = 5;

/// From this level on, the fields of a hash may expire.
pub const FIELD_EXPIRY: u32 = 5;

/// From this level on, a write-ahead log may end in zeros that later writes overwrite.
pub const PADDED_WAL: u32 = 5;

/// From this level on, apply takes more of the forms in which Redis and Valkey replicate writes.
pub const IMPORT_FORMS: u32 = 6;

/// From this level on, every meta leader renews the records of the stores that it hears.
pub const STORE_RENEWAL: u32 = 6;

/// From this level on, there are JSON documents.
pub const JSON: u32 = 6;

/// From this level on, Regions can keep a change journal.
pub const JOURNAL: u32 = 6;

/// From this level on, there are the write commands and options that Redis 8.2 and 8.4 added.
pub const REDIS_8: u32 = 7;

/// From this level on, RESTORE takes the payloads of Redis 8.10.
pub const REDIS_8_10_PAYLOADS: u32 = 10;

/// From this level on, the timestamp of a journal record has a random counter.
pub const JOURNAL_HISTORY: u32 = 7;

/// From this level on, write-behind may leave several files of `metadata` to ingest after a crash.
pub const PARTITIONED_FILES: u32 = 7;

/// From this level on, every store takes part in reads and transactions whose keys span Regions.
pub const SPANNING: u32 = 7;

/// From this level on, small collections are packed into their records.
pub const PACKED: u32 = 8;

/// From this level on, a cluster without a split size has the automatic one.
pub const AUTOMATIC_SPLIT_SIZE: u32 = 8;

/// From this level on, sets and hashes may have rank indexes, and SPOP draws by rank.
pub const UNIFORM_DRAWS: u32 = 9;

/// From this level on, no command takes effect in an entry that was made for another epoch.
pub const WHOLE_EPOCHS: u32 = 9;

/// From this level on, there are Bloom filters.
pub const BLOOM: u32 = 9;

/// From this level on, leaders evict keys.
pub const EVICTION: u32 = 9;

/// From this level on, apply limits the work of a request that reads much and writes little.
pub const WORK_LIMIT: u32 = 10;

/// From this level on, slots and collections count their bytes ([`crate::count`]).
pub const EXACT_COUNTS: u32 = 10;

/// From this level on, requests of tools, their refusals and the conflict of a search travel as
/// types. Before it they are known by a name or a text.
pub const TYPED_OUTCOMES: u32 = 10;

/// What `--version` prints after a program's name.
pub fn version() -> String {
    format!("{} (format levels {BASE} to {MAX})", env!("CARGO_PKG_VERSION"))
}

/// Whether this release reads and writes a level.
pub fn is_supported(level: u32) -> bool {
    (BASE..=MAX).contains(&level)
}

/// The level in a protobuf field, where absent means [`BASE`].
pub fn of_field(field: u32) -> u32 {
    if field == 0 { BASE } else { field }
}

/// The protobuf field for a level. [`BASE`] is left out, so its bytes are those of level 2.
pub fn to_field(level: u32) -> u32 {
    if level == BASE { 0 } else { level }
}
