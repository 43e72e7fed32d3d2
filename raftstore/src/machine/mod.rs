//! The state machine seam: what a log entry *does* is behind [`StateMachine`].
//!
//! This crate orders commands, makes them durable and hands them back in the same order on every
//! replica. It does not know what they mean. The implementer (`neokv-redis`, later `neokv-meta`)
//! does three things:
//!
//! ```text
//!   leader, proposer task:  commands ──encode(stamp)──▶ bytes        (once per log entry)
//!   every replica, apply:   bytes ──apply(cx)──▶ effects in cx.batch, an outcome per command
//!   connection on the leader:      outcomes ◀── split back to the submissions they came from
//! ```

pub(crate) mod attachments;
pub(crate) mod changes;
pub(crate) mod check;
pub(crate) mod evaluator;
pub mod loader;

use std::sync::Arc;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::region::{Descriptor, Epoch, RegionState};
use neokv_encoding::slot::SlotRange;
use neokv_engine::{Batch, Engine, EngineError, KeyRange, RowKeys, RowWrites};

use crate::machine::changes::DataChange;

/// What the leader adds to an entry, because apply may neither read a clock nor draw a random
/// number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    /// Hybrid logical clock: 5 bit era, 43 bit milliseconds, 16 bit counter. Grows strictly within
    /// one leadership.
    pub hlc: u64,
    /// Seed of the random numbers that the commands of this entry may need.
    pub seed: u64,
}

/// What has become of one command of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome<R> {
    /// It was carried out; its answer.
    Reply(R),
    /// The Region no longer owns its slots, so it had no effect. The caller routes it again.
    Misrouted,
    /// It has turned out to need a slot of another Region, and so has had no effect. This is for a
    /// slot that the caller has not routed by, so a retry would not help. A `{tag}` in their names
    /// keeps keys in one slot.
    Needs {
        /// That slot.
        slot: u16,
    },
}

impl<R> Outcome<R> {
    /// The answer, if the command was carried out.
    pub fn into_reply(self) -> Option<R> {
        match self {
            Outcome::Reply(reply) => Some(reply),
            Outcome::Misrouted | Outcome::Needs { .. } => None,
        }
    }
}

/// A replica's part in its group changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leadership {
    /// It leads and has applied an entry of its own term: it serves.
    Gained {
        /// The term that it leads.
        term: u64,
    },
    /// It no longer leads, or has stopped.
    Lost,
}

/// What has happened to a Region, for [`StateMachine::adapt`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RegionEvent {
    /// It has kept the first range, and a new Region has the second.
    Split(SlotRange, SlotRange),
    /// It had the first range, and has taken over the Region with the second.
    Merge(SlotRange, SlotRange),
    /// Its clock was rewound, or it was recovered without a quorum and may have lost entries.
    Reset(SlotRange),
}

/// What a Region's log entries do to the data.
///
/// Four methods are required: [`encode`](Self::encode), [`decode`](Self::decode),
/// [`apply`](Self::apply) and [`ranges`](Self::ranges). The [crate's example](crate) has them, and
/// [`check_machine`](crate::check_machine) tests them. One value serves all Regions of a store.
///
/// # The laws of `apply`
///
/// 1. It is a pure function of (state, entry): no clock, no random number, no iteration over an
///    unordered map, no local identity. The leader puts what it needs into the entry: the
///    [`Stamp`].
/// 2. Effects go into [`ApplyContext::batch`]; what the machine keeps in memory about the data
///    goes into [`ApplyContext::pending`]. The batch is written together with the applied index
///    and the clock in one write, or not at all. After the write the machine gets `pending` back
///    ([`StateMachine::committed`]); after a crash, or while the disk is full, the same entry is
///    applied again to the same state.
/// 3. A machine that needs the time, or unique numbers, moves [`ApplyContext::clock`]:
///    `base = max(stamp.hlc, clock)`, command number `i` owns `base + i`, and afterwards
///    `clock = base + number of commands`. So the clock grows strictly within a Region. Any other
///    machine ignores both stamp and clock.
/// 4. A command that fails is still applied: its effect is its error reply. Only bytes that cannot
///    be understood, or an engine that cannot be read, are an [`ApplyError`], and that stops the
///    Region loudly.
/// 5. The Region may have another shape than when the entry was proposed. A command whose slots the
///    Region does not own *now* ([`ApplyContext::owns`]) has no effect and is
///    [`Outcome::Misrouted`]. So is one that was meant for all of the Region, if the Region had
///    another range when the caller looked ([`ApplyContext::is_as_routed`]).
///
/// # Machines with memory
///
/// A machine may mirror a part of the data in memory. It loads it when a Region starts or its data
/// is replaced ([`StateMachine::loaded`]), changes it in [`StateMachine::committed`] and forgets it
/// in [`StateMachine::removed`]. It keeps what it knows by slot or by key, not by Region: when a
/// Region is split or merged, no data moves and the machine is only told that a child starts. One
/// that acts only where it leads watches [`StateMachine::leadership`].
pub trait StateMachine: Send + Sync + 'static {
    /// One write command, as the front end hands it in.
    type Command: Send + 'static;
    /// What applying one command answers.
    type Reply: Send + 'static;
    /// What the machine has to change in its memory once a batch is written. `()` without memory.
    type Pending: Default + Send;

    /// The payload of the entry that carries these commands, in order. Called on the leader only.
    /// If `apply` needs the time or a seed, write the stamp into it too:
    /// [`neokv_encoding::hlc::ms`] gives its milliseconds.
    fn encode(&self, stamp: Stamp, commands: &[Self::Command]) -> Bytes;

    /// The commands of an entry, in order: the inverse of [`encode`](Self::encode). Called on the
    /// leader for commands that go back to their callers, and on followers to prefetch their rows.
    ///
    /// # Errors
    ///
    /// [`ApplyError::Undecodable`].
    fn decode(&self, payload: &Bytes) -> Result<Vec<Self::Command>, ApplyError>;

    /// Applies one entry: an outcome for each command, in order. Runs on an apply thread and may
    /// block on the engine.
    ///
    /// The machine may leave the last commands of an entry out, if those before them did much: it
    /// then returns fewer outcomes, at least one. That is a decision like any other: a pure
    /// function of state and entry (law 1), the same on every replica. The leader proposes the
    /// commands again that were left out.
    ///
    /// # Errors
    ///
    /// [`ApplyError`] when the payload cannot be understood or the engine fails. Nothing of the
    /// entry is kept then.
    fn apply(
        &self,
        cx: &mut ApplyContext<'_, Self::Pending>,
        payload: &Bytes,
    ) -> Result<Vec<Outcome<Self::Reply>>, ApplyError>;

    /// The key ranges that hold the data of a Region of this shape, in every family of the machine.
    /// Regions whose slots do not overlap must have ranges that do not overlap. So keys
    /// begin with their slot, and this is [`KeyRange::of_slots`] in `Family::Metadata`.
    ///
    /// Snapshots, splits and removals go by these ranges. A store refuses to open with other rows.
    fn ranges(&self, descriptor: &Descriptor) -> Vec<(Family, KeyRange)>;

    /// Approximate size of the command in its entry, in bytes. Bounds queues and entries. By
    /// default it is encoded once more to find out.
    fn weight(&self, command: &Self::Command) -> usize {
        self.encode(Stamp { hlc: 0, seed: 0 }, std::slice::from_ref(command)).len()
    }

    /// Whether the command must be the only one of its entry (a command that deletes ranges, say,
    /// because range deletions are not visible to reads of the same batch).
    fn alone(&self, _command: &Self::Command) -> bool {
        false
    }

    /// As [`encode`](Self::encode), with the active format level. This is what the proposer calls.
    /// A machine whose entries mean more at a higher level records it, and applies by it.
    fn encode_at(&self, level: u32, stamp: Stamp, commands: &[Self::Command]) -> Bytes {
        let _ = level;
        self.encode(stamp, commands)
    }

    /// Adds the rows that applying this command will probably read. They may be loaded into memory
    /// on other threads while its entry is being synced. It is a hint: [`apply`](Self::apply) must
    /// not depend on it.
    fn prefetch(&self, command: &Self::Command, keys: &mut RowKeys) {
        let _ = (command, keys);
    }

    /// Adds the loads that bring this command's rows into memory. Apply waits for them while the
    /// disk is slow, but must not depend on them.
    fn add_loads(&self, command: &Self::Command, plan: &mut crate::machine::loader::Plan<'_>) {
        let _ = command;
        plan.add_hit();
    }

    /// Adapts the rows that the machine keeps per Region, in the write of an entry that changes the
    /// Region itself. The laws of apply hold.
    fn adapt(&self, _batch: &mut Batch<'_>, _to: RegionEvent) -> Result<(), ApplyError> {
        Ok(())
    }

    /// About how many bytes of memory a reply takes. Implement it if short commands can have large
    /// replies: the store then proposes nothing while callers have many to take.
    fn reply_weight(&self, _reply: &Self::Reply) -> usize {
        0
    }

    /// Whether a full queue takes this command all the same, because others wait for it.
    fn is_urgent(&self, _command: &Self::Command) -> bool {
        false
    }

    /// Whether a Region in this state may be part of a cut: it owes no writes to other Regions.
    fn is_settled(&self, _state: &dyn neokv_engine::Read, _slots: SlotRange) -> bool {
        true
    }

    /// Entries of a Region were written: `pending` is what [`apply`](Self::apply) gathered. Runs on
    /// the apply thread, after the write and before replies leave and readers see the new index.
    fn committed(&self, region: u64, pending: Self::Pending) {
        let _ = (region, pending);
    }

    /// A Region starts on this store, perhaps again after a panic, or a snapshot has replaced its
    /// data: read from the engine what the machine keeps in memory about it, in place of what it
    /// has. Nothing is applied to the Region meanwhile.
    ///
    /// # Errors
    ///
    /// The engine failed, or a record is damaged: the Region does not start.
    fn loaded(&self, engine: &Engine, descriptor: &Descriptor) -> Result<(), EngineError> {
        let _ = (engine, descriptor);
        Ok(())
    }

    /// The data of these ranges has left this store: forget what is in memory about it.
    fn removed(&self, region: u64, ranges: &[(Family, KeyRange)]) {
        let _ = (region, ranges);
    }

    /// A replica gained or lost leadership. Called in order, from any thread, while a lock of the
    /// Region is held: it must not block or call the Region, but leave that to a thread of its own.
    fn leadership(&self, region: u64, change: Leadership) {
        let _ = (region, change);
    }
}

/// Where one entry is applied. Several consecutive entries may share one batch; each sees the
/// effects of those before.
///
/// Reads of a batch do not see its range deletes, so an entry that deletes a range is the last of
/// its batch. A machine that needs a batch for one entry alone returns
/// [`ApplyError::NeedsFreshBatch`] before any effect unless [`is_fresh`](Self::is_fresh), and calls
/// [`seal`](Self::seal).
pub struct ApplyContext<'e, P = ()> {
    /// All effects. Reads of it see its own writes over the engine's state.
    pub batch: Batch<'e>,
    /// The Region as of this entry.
    pub descriptor: Arc<Descriptor>,
    /// The epoch that the Region had when the entry was proposed.
    pub proposed: Epoch,
    /// The Region's hybrid logical clock: the next unused value. See law 3 of [`StateMachine`].
    pub clock: u64,
    /// Bytes of memory that the replies so far take, about. The machine adds to it: they wait for
    /// the write, so that many of them end the batch as large effects do.
    pub answered: u64,
    /// What the machine has to change in its memory once the batch is written.
    pub pending: P,
    /// Where the machine lists what it changes, while the store has an observer. Nothing else that
    /// it does may depend on this.
    pub changes: Option<Vec<DataChange>>,
    /// The rows that this entry writes if it takes effect, if this replica has evaluated it.
    pub evaluated: Option<Arc<RowWrites>>,
    pub(crate) fresh: bool,
    sealed: bool,
}

impl<'e, P: Default> ApplyContext<'e, P> {
    /// A context over an empty batch. Public for the tests of state machines; the store makes its
    /// own.
    pub fn new(batch: Batch<'e>, descriptor: Arc<Descriptor>, clock: u64) -> ApplyContext<'e, P> {
        ApplyContext {
            batch,
            proposed: descriptor.epoch,
            descriptor,
            clock,
            answered: 0,
            pending: P::default(),
            changes: None,
            evaluated: None,
            fresh: true,
            sealed: false,
        }
    }
}

impl<P> ApplyContext<'_, P> {
    /// Whether the Region owns this slot as of this entry, and is not frozen by a merge.
    pub fn owns(&self, slot: u16) -> bool {
        self.descriptor.state == RegionState::Normal && self.descriptor.slots.contains(slot)
    }

    /// Whether the Region has the range, as of this entry, that it had when the entry was proposed,
    /// and is not frozen by a merge.
    pub fn is_as_routed(&self) -> bool {
        let now = &self.descriptor;
        now.state == RegionState::Normal && now.epoch.version == self.proposed.version
    }

    /// Whether no entry before this one shares the batch.
    pub fn is_fresh(&self) -> bool {
        self.fresh
    }

    /// No entry after this one may share the batch.
    pub fn seal(&mut self) {
        self.sealed = true;
    }

    /// Whether the next entry needs a new batch. It would not see a range delete in this one, and
    /// replicas that cut their batches elsewhere would then differ.
    pub(crate) fn is_sealed(&self) -> bool {
        self.sealed || self.batch.has_range_deletes()
    }
}

impl<P> std::fmt::Debug for ApplyContext<'_, P> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ApplyContext")
            .field("region", &self.descriptor.id)
            .field("clock", &self.clock)
            .finish_non_exhaustive()
    }
}

/// Why an entry could not be applied. Never a command's own failure: that is a reply.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ApplyError {
    /// The bytes of the entry cannot be understood by this version of the program. The Region
    /// stops.
    #[error("failed to decode a log entry: {0}; upgrade this store to a release that supports it")]
    Undecodable(String),
    /// The entry must be the first of its batch. Returned before any effect; the same entry comes
    /// again.
    #[error("the entry must be applied in a separate batch")]
    NeedsFreshBatch,
    /// The store is stopping while the disk is full.
    #[error("stopped while waiting for disk space: {0}")]
    Stopped(Arc<str>),
    /// A merge is committed, and this store lacks the Region that it takes over. The replica stops,
    /// and has to be replaced.
    #[error(
        "cannot apply the merge of Region {merged}: this store has no frozen replica of that Region"
    )]
    MissingSource {
        /// The source of the merge.
        merged: u64,
    },
    /// A write that was shared with other Regions failed.
    #[error("{0}")]
    NotWritten(String),
    /// The engine failed. [`EngineError::NoSpace`] is retried until space returns; anything else
    /// stops the Region.
    #[error(transparent)]
    Engine(#[from] EngineError),
}
