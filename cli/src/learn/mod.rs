//! Lessons and the quiz: predict, then see.
//!
//! ```text
//!   lesson ─▶ Class ─▶ throw-away servers ─▶ pages of neoctl ─▶ Student: a terminal, or neotui
//! ```
//!
//! A lesson is a function. It asks before it shows, and it takes the right answer from what the
//! servers have really done: none is written down here.
//!
//! | file | what it is |
//! | --- | --- |
//! | `class` | what a lesson can do |
//! | `rows` | lessons on one server |
//! | `cluster` | what the lessons on a cluster share |
//! | `raft` | lessons on stores that come and go |
//! | `partition` | lessons on a leader that is cut off |
//! | `expiry` | the lesson on expiry |
//! | `regions` | the lesson on many Regions |
//! | `writers` | clients that keep writing |
//! | `split` | the lesson on a split and a merge |
//! | `compaction` | the lesson on compaction |
//! | `transaction` | the lesson on a transaction across Regions |
//! | `quiz` | questions about the user's own store |
//! | [`console`] | the student at standard input and output |

mod class;
mod cluster;
mod compaction;
pub mod console;
mod expiry;
mod partition;
mod quiz;
mod raft;
mod regions;
mod rows;
mod split;
mod transaction;
mod writers;

use serde::Serialize;

use self::class::Class;
pub use self::quiz::quiz;
use crate::error::CliError;
use crate::playground::Playground;

/// Who takes a lesson. An error ends it.
pub trait Student {
    /// Columns that pages keep to.
    fn columns(&self) -> usize;

    /// Sees a painted page.
    ///
    /// # Errors
    /// The student is gone.
    fn see(&mut self, page: &str) -> Result<(), CliError>;

    /// Takes one of so many choices, counted from 0, or none.
    ///
    /// # Errors
    /// The student is gone.
    fn choose(&mut self, choices: usize) -> Result<Option<usize>, CliError>;
}

/// One lesson.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Lesson {
    /// Its place in the course, from 1.
    pub number: usize,
    /// As `neoctl learn` takes it.
    pub name: &'static str,
    /// What it is about.
    pub title: &'static str,
    /// Where the code is.
    pub code: &'static str,
    /// Its chapter of the book, as a path in the repository.
    pub chapter: &'static str,
    #[serde(skip)]
    play: Play,
}

type Play = fn(&mut Class<'_>, &mut Playground) -> Result<(), CliError>;

/// All lessons, in order.
pub const COURSE: &[Lesson] = &[
    Lesson {
        number: 1,
        name: "keys",
        title: "Keys and their order",
        code: "encoding/src/key",
        chapter: "docs/book/encoding.md",
        play: rows::keys,
    },
    Lesson {
        number: 2,
        name: "versions",
        title: "Metadata and versions",
        code: "encoding/src/metadata.rs",
        chapter: "docs/book/encoding.md",
        play: rows::versions,
    },
    Lesson {
        number: 3,
        name: "deletion",
        title: "Lazy deletion",
        code: "engine/src/engine/orphans.rs",
        chapter: "docs/book/encoding.md",
        play: rows::deletion,
    },
    Lesson {
        number: 4,
        name: "zset",
        title: "The two indexes of a sorted set",
        code: "redis/commands/src/command/zset",
        chapter: "docs/book/sorted-sets.md",
        play: rows::zset,
    },
    Lesson {
        number: 5,
        name: "set",
        title: "One SET, from RESP to SST",
        code: "ARCHITECTURE.md",
        chapter: "docs/book/one-set.md",
        play: rows::set,
    },
    Lesson {
        number: 6,
        name: "election",
        title: "An election",
        code: "raftstore/src/operation/takeover.rs",
        chapter: "docs/book/raft.md",
        play: raft::election,
    },
    Lesson {
        number: 7,
        name: "repair",
        title: "Log repair",
        code: "raftstore/src/log/group.rs",
        chapter: "docs/book/raft.md",
        play: raft::repair,
    },
    Lesson {
        number: 8,
        name: "snapshot",
        title: "Adding a replica with a snapshot",
        code: "raftstore/src/snapshot",
        chapter: "docs/book/membership.md",
        play: raft::snapshot,
    },
    Lesson {
        number: 9,
        name: "regions",
        title: "Many Raft groups, and MOVED",
        code: "redis/src/cluster/routes.rs",
        chapter: "docs/book/regions.md",
        play: regions::regions,
    },
    Lesson {
        number: 10,
        name: "partition",
        title: "A partition and a split vote",
        code: "raftstore/src/group",
        chapter: "docs/book/raft.md",
        play: partition::partition,
    },
    Lesson {
        number: 11,
        name: "stale-read",
        title: "Why a deposed leader cannot serve a read",
        code: "raftstore/src/group/read.rs",
        chapter: "docs/book/reads.md",
        play: partition::stale_read,
    },
    Lesson {
        number: 12,
        name: "split",
        title: "A split and a merge under load",
        code: "raftstore/src/operation/split.rs",
        chapter: "docs/book/split-merge.md",
        play: split::split,
    },
    Lesson {
        number: 13,
        name: "expiry",
        title: "Expiry through the log",
        code: "redis/src/node/cleaner.rs",
        chapter: "docs/book/expiry.md",
        play: expiry::expiry,
    },
    Lesson {
        number: 14,
        name: "list",
        title: "A list as numbered rows",
        code: "redis/commands/src/command/list.rs",
        chapter: "docs/book/lists.md",
        play: rows::list,
    },
    Lesson {
        number: 15,
        name: "compaction",
        title: "Tombstones and compaction",
        code: "engine/src/engine/compactor",
        chapter: "docs/book/lsm.md",
        play: compaction::compaction,
    },
    Lesson {
        number: 16,
        name: "transaction",
        title: "A transaction across Regions",
        code: "redis/src/server/spanning",
        chapter: "docs/book/spanning.md",
        play: transaction::transaction,
    },
];

impl Lesson {
    /// Plays it, on servers that are gone afterwards.
    ///
    /// # Errors
    /// The servers do not start, or the student is gone.
    pub fn play(&self, student: &mut dyn Student) -> Result<(), CliError> {
        let mut playground = Playground::temporary()?;
        let mut class = Class::new(student, playground.target());
        class.show(|page| page.heading(&format!("Lesson {}: {}", self.number, self.title)))?;
        (self.play)(&mut class, &mut playground)?;
        let Lesson { code, chapter, .. } = self;
        class.finish(&format!("For the implementation, see {code}. Read on in {chapter}."))
    }
}
