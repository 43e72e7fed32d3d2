//! Running a command that was admitted and routed.
//!
//! | module | what it runs |
//! | --- | --- |
//! | [`reads`], [`immediate`], [`waiting`], [`region_read`] | reads |
//! | [`writes`], [`gathered`], [`round`] | writes |
//! | [`loads`] | waiting until rows are in memory |
//! | [`transaction`], [`statement`] | MULTI and WATCH; scripts |
//! | [`libraries`] | FUNCTION LOAD and the other changes of function libraries |
//! | [`read_only`] | transactions and scripts that only read, on a snapshot |
//! | [`blocking`], [`park`] | waiting for data: on the connection, and on the leader |
//! | [`local`], [`swap`] | commands about the connection or the process |
//! | [`messages`] | waiting until other stores have a client's messages |
//! | [`scan`], [`flush`], [`info`] | commands over all Regions |
//! | [`replicated`], [`sync`] | WAIT; SYNC, for `redis-cli --rdb` |
//! | [`restore`] | clearing a Region, and writing rows of a backup to it |
//! | [`indexer`] | building the rank indexes that queries need |

pub(crate) mod blocking;
pub(crate) mod flush;
pub(crate) mod gathered;
pub(crate) mod immediate;
pub(crate) mod indexer;
pub(crate) mod info;
pub(crate) mod libraries;
pub(crate) mod loads;
pub(crate) mod local;
pub(crate) mod messages;
pub(crate) mod park;
pub(crate) mod read_only;
pub mod reads;
pub(crate) mod region_read;
pub(crate) mod replicated;
#[doc(hidden)]
pub mod restore;
pub(crate) mod round;
pub(crate) mod scan;
pub(crate) mod statement;
pub(crate) mod swap;
pub(crate) mod sync;
pub(crate) mod transaction;
pub(crate) mod waiting;
pub mod writes;

use self::immediate::Immediate;
use crate::admin::words::Excerpt;
use crate::server::routing::scope::SlotSet;

/// What running commands remember on one connection.
#[derive(Default)]
pub(crate) struct State {
    immediate: Immediate,
    loaded: loads::Loaded,
    /// While a SCAN runs that does not cover the whole keyspace: its slots.
    scan_slots: Option<SlotSet>,
    /// The slots of the Regions that this connection has sent writes to, for WAIT.
    written: SlotSet,
    /// Rows read since the connection last yielded its thread.
    rows_read: u32,
    /// For the slow log: the first of the writes on their way, whose words go to the Region.
    pub(crate) first_write: Excerpt,
}

impl State {
    /// Forgets what holds for one batch of commands only.
    pub(crate) fn end_batch(&mut self) {
        self.immediate = Immediate::default();
        self.loaded = loads::Loaded::default();
    }
}
