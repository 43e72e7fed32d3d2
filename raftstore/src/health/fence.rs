//! Keeps stale and cloned data directories out of the Raft groups.
//!
//! A directory that was restored from a copy has forgotten votes and acknowledged entries. If it
//! voted, a leader without those entries could be elected. So stores witness each other:
//!
//! ```text
//!   handshake     each end shows its lineage; the other checks it against the newest mark it knows
//!   every frame   carries the sender's synced sequence number, which advances that mark
//! ```
//!
//! A frame leaves after the sync of whatever it acknowledges. So a store that relies on a promise
//! holds a mark that covers it. Marks reach the disk every few seconds and at a clean stop, and the
//! meta servers collect them.
//!
//! A store that a witness rejects is *stale*: it records that and stops. Where the meta servers can
//! vouch, a restarted store also neither votes, campaigns nor answers a leader until they have, or
//! until every other voter of the Region has: one of those has seen each of its promises. Until
//! then its frames carry no sequence number, so a copy that one witness admits leaves no mark
//! there.
//!
//! The meta servers know only the marks that have reached them. So in two cases they cannot vouch,
//! and a restarted store *awaits* its witnesses:
//!
//! * Its files are a copy. It cannot know what its original went on to promise, so it awaits every
//!   other voter. One that has crashed since may have lost the very marks that matter, and the copy
//!   then counts as stale.
//! * It had run for over a minute without the meta servers, and has recorded which stores it worked
//!   with. A snapshot of a whole disk looks like the original, so only the time is evidence there.
//!
//! Anything else is taken for a power failure, in which machines go dark seconds apart. Waiting
//! then would turn the loss of one machine into an outage.
//!
//! A store without meta servers has a fence of its own, and exchanges the same facts in a
//! `greeting` and in the `marks` of its messages.

mod greeting;
mod neighbours;
#[cfg(test)]
mod tests;
mod waiver;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use neokv_encoding::lineage::FILE_NAME as FILE;
use neokv_encoding::meta::proto::{Lineage, LineageFile, Mark, StoreMark};
use neokv_engine::{Engine, SyncedSequence, identity};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::watch;

pub(crate) use self::greeting::Greeting;
use self::waiver::Waiver;
use crate::base::clock::Clock;
use crate::base::random::SplitMix64;
use crate::base::state_file::StateFile;

/// A store that outlives the meta servers by more than this has not lost power together with them.
const LONG_OUTAGE: Duration = Duration::from_secs(60);

/// Why a store does not start on its directory.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FenceError {
    /// An earlier start found the directory stale.
    #[error("{0}")]
    Stale(String),
    /// The lineage cannot be read or written.
    #[error("failed to update the file `{FILE}`: {0}")]
    Io(#[from] io::Error),
}

/// Why another store's connection is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejection {
    /// Its directory is stale. It must stop.
    #[error("{0}")]
    Stale(String),
    /// It may try again.
    #[error("{0}")]
    Refused(String),
}

/// The lineage of this store's directory, and what it has witnessed of others.
#[derive(Debug)]
pub struct Fence {
    own: Lineage,
    sequence: SyncedSequence,
    stale: watch::Sender<Option<String>>,
    witnessed: Mutex<BTreeMap<u64, Arc<Witnessed>>>,
    /// The stores that have accepted this one's lineage.
    vouchers: Mutex<BTreeSet<u64>>,
    /// The stores that may hold marks of an earlier run which the meta servers lack.
    awaited: Mutex<BTreeSet<u64>>,
    unreported: Mutex<Unreported>,
    is_trusted: AtomicBool,
    /// Whether this run has started on a copy, for which only the other voters can vouch.
    is_copy: bool,
    /// Whether the store has stopped, so that it relies on no further promise.
    is_closed: AtomicBool,
    /// Whether this run has taken part in a Region.
    has_voted: AtomicBool,
    file: StateFile,
    /// What the file holds, and the witnesses that it waives; locked while it is written.
    saved: Mutex<(LineageFile, Waiver)>,
}

/// What has happened since the meta servers last answered.
#[derive(Clone, Debug, Default)]
struct Unreported {
    /// The stores that this one has worked with.
    stores: BTreeSet<u64>,
    /// When this run began to do that.
    since: Option<Instant>,
}

/// One run of another store. Each connection to it holds a reference.
#[derive(Debug)]
pub(crate) struct Witnessed {
    run: Mark,
    /// 0 until the run has promised anything.
    sequence: AtomicU64,
    /// The mark that counts until then.
    previous: Option<Mark>,
    /// Whether a greeting has brought a mark of this run to the disk.
    is_saved: AtomicBool,
}

impl Witnessed {
    fn new(run: Mark, previous: Option<Mark>) -> Arc<Witnessed> {
        let sequence = AtomicU64::new(run.sequence);
        Arc::new(Witnessed { sequence, run, previous, is_saved: AtomicBool::new(false) })
    }

    /// A frame with this sequence number has arrived.
    pub(crate) fn advance(&self, sequence: u64) {
        self.sequence.fetch_max(sequence, Ordering::AcqRel);
    }

    fn mark(&self) -> Option<Mark> {
        match self.sequence.load(Ordering::Acquire) {
            0 => self.previous,
            sequence => Some(Mark { sequence, ..self.run }),
        }
    }
}

impl Fence {
    /// Records a new run in the directory of an engine. With `accept_stale` the directory starts a
    /// new generation, which voids what others have witnessed of it. Blocks on disk.
    ///
    /// # Errors
    ///
    /// [`FenceError`].
    pub fn open(engine: &Engine, accept_stale: bool) -> Result<Arc<Fence>, FenceError> {
        let file = StateFile::new(engine.dir(), FILE);
        let mut saved: LineageFile = match file.read() {
            // Losing the lineage is safe: witnesses then judge by the sequence number alone.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                tracing::warn!(%error, file = FILE, "ignoring corrupt lineage file");
                LineageFile::default()
            }
            read => read?.unwrap_or_default(),
        };
        let mut waiver = waiver::read(&file);
        let mut own = saved.own.take().unwrap_or_default();
        if accept_stale {
            // The time, because a restored copy does not know the generations that came after it.
            own.generation = own.generation.saturating_add(1).max(Clock::default().now_ms());
            own.stale.clear();
            saved.witnessed.clear();
            waiver = Waiver::default();
            tracing::warn!("skipping the stale data directory check; writes may be lost");
        } else if !own.stale.is_empty() {
            return Err(FenceError::Stale(own.stale));
        }
        if waiver.is_copy {
            let stores = neighbours::read(engine).map_err(io::Error::other)?;
            tracing::warn!(
                ?stores,
                "the data directory is a copy, and votes only after these servers have checked it; \
                 see docs/recovery.md"
            );
            saved.witnessed.extend(stores.into_iter().map(|store| StoreMark { store, mark: None }));
        }
        let sequence = identity::synced_sequence(engine);
        own.start(SplitMix64::from_entropy().next_u64().max(1), sequence.get());
        saved.own = Some(own.clone());
        waiver::write(&file, &saved, &waiver)?;
        let waived = &waiver.stores;
        let marks = saved.witnessed.iter();
        let awaited = marks.clone().filter(|one| one.mark.is_none()).map(|one| one.store);
        let witnessed = marks.filter_map(|one| Some((one.store, Witnessed::new(one.mark?, None))));
        Ok(Arc::new(Fence {
            own,
            sequence,
            stale: watch::Sender::new(None),
            witnessed: Mutex::new(witnessed.collect()),
            vouchers: Mutex::default(),
            awaited: Mutex::new(awaited.filter(|store| !waived.contains(store)).collect()),
            // A copy that is taken from now on must still wait for them.
            unreported: Mutex::new(Unreported { stores: waived.clone(), since: None }),
            is_trusted: AtomicBool::new(accept_stale),
            is_copy: waiver.is_copy,
            is_closed: AtomicBool::new(false),
            has_voted: AtomicBool::new(false),
            file,
            saved: Mutex::new((saved, waiver)),
        }))
    }

    /// The history of this store's directory.
    pub fn lineage(&self) -> &Lineage {
        &self.own
    }

    /// The state of this store's directory as of now.
    pub fn mark(&self) -> Mark {
        self.own.mark(self.sequence.get())
    }

    /// The sequence number for a frame.
    pub(crate) fn sequence(&self) -> u64 {
        if self.has_voted.load(Ordering::Acquire) { self.sequence.get() } else { 0 }
    }

    /// The newest marks that this store has seen of others.
    pub fn witnessed(&self) -> Vec<StoreMark> {
        let witnessed = self.witnessed.lock();
        let marks =
            witnessed.iter().map(|(store, run)| StoreMark { store: *store, mark: run.mark() });
        marks.filter(|one| one.mark.is_some()).collect()
    }

    /// The witnesses without which this store does not vote in their Regions, as entries without a
    /// mark.
    pub fn awaited(&self) -> Vec<StoreMark> {
        self.awaited.lock().iter().map(|store| StoreMark { store: *store, mark: None }).collect()
    }

    /// Stops waiting for witnesses that have left the cluster.
    pub fn retain_awaited(&self, is_member: impl Fn(u64) -> bool) {
        self.awaited.lock().retain(|store| is_member(*store));
    }

    /// Adds stores that this one works with while the meta servers do not answer. They stay when
    /// they fall silent, because they may return after a copy is taken. Returns whether any is new;
    /// then [`save`](Self::save) soon.
    pub fn add_unreported(&self, stores: impl IntoIterator<Item = u64>) -> bool {
        let mut unreported = self.unreported.lock();
        let before = unreported.stores.len();
        if self.has_voted.load(Ordering::Acquire) {
            unreported.stores.extend(stores);
            unreported.since.get_or_insert_with(Instant::now);
        }
        unreported.stores.len() > before
    }

    /// The meta servers have answered. Returns whether they had not; then save soon.
    pub fn clear_unreported(&self) -> bool {
        !std::mem::take(&mut *self.unreported.lock()).stores.is_empty()
    }

    /// Lets this store vote without waiting for the other voters: the meta servers have accepted
    /// its lineage, or nobody could ever stand in for a voter that is down. A copy still waits.
    pub fn trust(&self) {
        self.is_trusted.store(true, Ordering::Release);
    }

    /// Another store has accepted this one's lineage.
    pub(crate) fn vouched_by(&self, store: u64) {
        self.vouchers.lock().insert(store);
        self.awaited.lock().remove(&store);
    }

    /// Whether this store may vote in a Region whose other voters are on these stores.
    pub(crate) fn may_vote(&self, others: impl Iterator<Item = u64>) -> bool {
        let may_vote = self.is_confirmed(others);
        if may_vote && !self.has_voted.load(Ordering::Acquire) {
            self.has_voted.store(true, Ordering::Release);
        }
        may_vote
    }

    /// The answer of [`may_vote`](Self::may_vote), without counting as a vote.
    #[inline]
    pub(crate) fn is_confirmed(&self, mut others: impl Iterator<Item = u64>) -> bool {
        // Once all its witnesses have checked a copy, it is a directory like any other.
        let is_unchecked_copy = self.is_copy && !self.awaited.lock().is_empty();
        let is_confirmed = if self.is_trusted.load(Ordering::Acquire) && !is_unchecked_copy {
            let awaited = self.awaited.lock();
            awaited.is_empty() || others.all(|store| !awaited.contains(&store))
        } else {
            others.all(|store| self.vouchers.lock().contains(&store))
        };
        is_confirmed && self.stale.borrow().is_none()
    }

    /// A witness has found this directory stale. The store never votes again.
    pub fn mark_stale(&self, why: &str) {
        self.stale.send_modify(|stale| *stale = stale.take().or_else(|| Some(why.to_owned())));
    }

    /// Why this directory is stale, if it has been found to be.
    pub fn stale(&self) -> Option<String> {
        self.stale.borrow().clone()
    }

    /// Waits until this directory is found stale, and returns why. The process should stop then.
    pub async fn found_stale(&self) -> String {
        let mut stale = self.stale.subscribe();
        let why = stale.wait_for(Option::is_some).await;
        why.ok().and_then(|why| why.clone()).unwrap_or_default()
    }

    /// The store has stopped. The next [`save`](Self::save) records that no mark was lost.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
    }

    /// Writes the file, if anything has changed. Blocks on disk.
    ///
    /// # Errors
    ///
    /// The write failed.
    pub fn save(&self) -> io::Result<()> {
        let mut saved = self.saved.lock();
        let stale = self.stale().unwrap_or_default();
        let mut own = Lineage { stale, ..self.own.clone() };
        if self.is_closed.load(Ordering::Acquire) {
            own.finish();
        }
        let (mut witnessed, unreported) = (self.witnessed(), self.unreported.lock().clone());
        let awaited = self.awaited.lock().clone();
        let unmarked = awaited.union(&unreported.stores);
        witnessed.extend(unmarked.map(|store| StoreMark { store: *store, mark: None }));
        let is_long = unreported.since.is_some_and(|since| since.elapsed() > LONG_OUTAGE);
        let stores = if is_long { BTreeSet::new() } else { &unreported.stores - &awaited };
        let waiver = Waiver { is_copy: self.is_copy && !awaited.is_empty(), stores };
        let new = (LineageFile { own: Some(own), witnessed }, waiver);
        if *saved != new {
            waiver::write(&self.file, &new.0, &new.1)?;
            *saved = new;
        }
        Ok(())
    }

    /// What this store shows in a handshake.
    pub(crate) fn introduction(&self) -> Bytes {
        self.own.encode_to_vec().into()
    }

    /// Checks what another store shows in a handshake. The connection keeps the result, and tells
    /// it the sequence number of every frame.
    pub(crate) fn admit(
        &self,
        store: u64,
        introduction: &[u8],
    ) -> Result<Arc<Witnessed>, Rejection> {
        let refused = |why: &str| Rejection::Refused(format!("store {store} {why}"));
        if introduction.is_empty() {
            return Err(refused("runs a release that is too old; upgrade it"));
        }
        let lineage = Lineage::decode(introduction)
            .map_err(|_| refused("sent an invalid data directory history (lineage)"))?;
        let run = lineage.mark(0);
        let mut witnessed = self.witnessed.lock();
        let previous = witnessed.get(&store).and_then(|known| known.mark());
        self.check_witness(store, &lineage, previous);
        match witnessed.get(&store) {
            Some(known) if known.run.is_same_run(&run) => return Ok(Arc::clone(known)),
            _ if let Some(missing) = previous.filter(|mark| !lineage.contains(mark)) => {
                // What it had witnessed is gone with its directory.
                self.awaited.lock().remove(&store);
                return Err(Rejection::Stale(stale_reason(store, &missing)));
            }
            Some(known) if Arc::strong_count(known) > 1 => {
                return Err(refused("already has a connection open from another process"));
            }
            _ => {}
        }
        let new = Witnessed::new(run, previous);
        witnessed.insert(store, Arc::clone(&new));
        Ok(new)
    }

    /// Marks a copy as stale if a witness that it awaits can no longer check it. `known` is the
    /// newest mark that the copy has of that witness.
    fn check_witness(&self, store: u64, lineage: &Lineage, known: Option<Mark>) {
        let is_awaited = self.is_copy && self.awaited.lock().contains(&store);
        // A stale directory is no evidence against another.
        let is_current = known.is_none_or(|mark| lineage.contains(&mark));
        if is_awaited && is_current && lineage.may_have_forgotten(known) {
            self.mark_stale(&format!(
                "the directory is a copy that counts as stale: store {store} has crashed since, \
                 and can no longer confirm that the copy has every acknowledged write"
            ));
        }
    }
}

/// The cause to give for a directory whose lineage lacks a mark.
pub fn stale_reason(store: u64, missing: &Mark) -> String {
    let Mark { incarnation, sequence, .. } = missing;
    format!(
        "the directory of store {store} is stale: it lacks write {sequence} of incarnation \
         {incarnation:016x}. The cluster has already seen that write, so the directory is an old \
         copy or a clone, or was emptied"
    )
}
