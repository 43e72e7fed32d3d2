//! What the other stores report, and whether this one may lead.
//!
//! Every store probes every other one once a second, and the leaders of its sleeping replicas
//! twice. An answer has the other's clock, format levels and health. From the answers follow two
//! reasons not to lead:
//!
//! * **A wrong clock.** A leader's stamps decide which keys expire, for good. A clock is right if
//!   it is within the maximum offset of a majority of the clocks that answered lately, its own
//!   included. The meta servers' clock counts as one, and breaks a tie. With nothing to compare,
//!   the last verdict stands.
//! * **A stalled disk.** Raft does not notice it, because heartbeats need no disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use neokv_encoding::level;
use neokv_encoding::raft::PeerRole;
use neokv_encoding::region::Descriptor;
use neokv_engine::reserve::Shortage;
use parking_lot::Mutex;

use crate::base::clock::Clock;

/// How long an answer counts.
const FRESH: Duration = Duration::from_secs(4);

/// How long a disk counts as stalled after it last was, so that leadership does not flap.
const STALL_HOLD: Duration = Duration::from_secs(10);

/// How long a store that is back still counts as absent: its replicas start and find their leaders.
const RETURN_GRACE: Duration = Duration::from_secs(30);

/// Why a store must not lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ineligible {
    /// Its clock is beyond the maximum offset.
    WrongClock,
    /// A write or sync of its log does not return.
    StalledDisk,
}

impl Ineligible {
    /// The reason, for error messages.
    pub fn why(self) -> &'static str {
        match self {
            Ineligible::WrongClock => "this store's clock differs too much from the cluster's",
            Ineligible::StalledDisk => "this store's disk has stalled",
        }
    }
}

/// What a store says of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerStatus {
    /// The highest format level that its release supports.
    pub max_level: u32,
    /// The format level of its directory.
    pub level: u32,
    /// Whether it may lead.
    pub is_eligible: bool,
    /// Whether its own last probe of the store that asks was answered.
    pub reaches_asker: bool,
    /// Where its application serves clients; empty if it does not say.
    pub address: String,
    /// How much of its disk's reserve is used.
    pub(crate) shortage: Shortage,
}

impl Default for PeerStatus {
    /// The status of a release that does not answer probes.
    fn default() -> PeerStatus {
        let (max_level, level) = (level::BASE, level::BASE);
        PeerStatus {
            max_level,
            level,
            is_eligible: true,
            reaches_asker: true,
            address: String::new(),
            shortage: Shortage::None,
        }
    }
}

/// The probes of one store. Shared by the store and its application.
#[derive(Debug)]
pub struct Monitor {
    clock: Clock,
    max_offset_ms: u64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    peers: BTreeMap<u64, Peer>,
    /// Stores to probe although they share no Region with this one.
    watched: BTreeSet<u64>,
    meta: Option<Sample>,
    /// Whether the clock was right at the last comparison; `None` before the first.
    is_clock_right: Option<bool>,
    stalled_at: Option<Instant>,
    address: String,
}

#[derive(Debug, Default)]
struct Peer {
    /// Its last answer, and when that came.
    status: Option<(Instant, PeerStatus)>,
    sample: Option<Sample>,
    /// Since when probes fail, if they do.
    absent_since: Option<Instant>,
    failed_at: Option<Instant>,
}

/// One comparison of two clocks.
#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Instant,
    /// How far this store's clock is ahead, at least; negative: behind.
    offset_ms: i64,
}

impl Monitor {
    /// A monitor for the store with this clock. A `max_offset` of zero accepts every clock.
    pub fn new(clock: Clock, max_offset: Duration) -> Arc<Monitor> {
        let max_offset_ms = u64::try_from(max_offset.as_millis()).ok().filter(|ms| *ms > 0);
        let max_offset_ms = max_offset_ms.unwrap_or(u64::MAX);
        Arc::new(Monitor { clock, max_offset_ms, state: Mutex::default() })
    }

    /// The store's clock.
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Probes these stores too, in place of those of the last call.
    pub fn watch(&self, stores: impl IntoIterator<Item = u64>) {
        self.state.lock().watched = stores.into_iter().collect();
    }

    pub(crate) fn watched(&self) -> BTreeSet<u64> {
        self.state.lock().watched.clone()
    }

    /// Sets the address that other stores see as [`PeerStatus::address`].
    pub fn advertise(&self, address: String) {
        self.state.lock().address = address;
    }

    /// The address that this store advertises.
    pub fn address(&self) -> String {
        self.state.lock().address.clone()
    }

    /// The meta servers have answered with their time. `sent_ms` is this store's time when it
    /// asked.
    pub fn compare_with_meta(&self, sent_ms: u64, their_ms: u64) {
        let mut state = self.state.lock();
        state.meta = Some(self.sample(sent_ms, their_ms));
        self.update_verdict(&mut state);
    }

    /// A store has answered a probe. `times` are this store's when it asked, and the other's.
    pub(crate) fn answered(&self, store: u64, status: PeerStatus, times: Option<(u64, u64)>) {
        let mut state = self.state.lock();
        let peer = state.peers.entry(store).or_default();
        peer.status = Some((Instant::now(), status));
        peer.sample = times.map(|(sent_ms, their_ms)| self.sample(sent_ms, their_ms));
        peer.absent_since = None;
        self.update_verdict(&mut state);
    }

    /// A probe has failed.
    pub(crate) fn failed(&self, store: u64) {
        let (mut state, now) = (self.state.lock(), Instant::now());
        let peer = state.peers.entry(store).or_default();
        peer.absent_since.get_or_insert(now);
        peer.failed_at = Some(now);
    }

    /// The log writer has been waiting for the disk too long.
    pub(crate) fn disk_stalled(&self) {
        let last = self.state.lock().stalled_at.replace(Instant::now());
        if last.is_none_or(|last| last.elapsed() >= STALL_HOLD) {
            tracing::error!(
                "disk stalled; moving leadership of this store's Regions to other stores"
            );
        }
    }

    /// Why this store must not lead, if so.
    pub fn ineligible(&self) -> Option<Ineligible> {
        let state = self.state.lock();
        if state.is_clock_right == Some(false) {
            return Some(Ineligible::WrongClock);
        }
        state.stalled_at.filter(|at| at.elapsed() < STALL_HOLD).map(|_| Ineligible::StalledDisk)
    }

    /// How far this store's clock is ahead of the meta servers'; negative: behind.
    pub fn offset_from_meta_ms(&self) -> i64 {
        self.state.lock().meta.map_or(0, |sample| sample.offset_ms)
    }

    /// How far this store's clock is ahead of the clocks that answered lately; negative: behind.
    /// It is their median, and of two the nearer one, so one wrong clock accuses no other.
    pub fn median_offset_ms(&self) -> i64 {
        let mut offsets: Vec<i64> = self.state.lock().samples().map(|it| it.offset_ms).collect();
        offsets.sort_unstable_by_key(|offset| offset.unsigned_abs());
        offsets.get(offsets.len().saturating_sub(1) / 2).copied().unwrap_or(0)
    }

    /// Whether the offset from the meta servers is beyond the maximum.
    pub fn differs_from_meta(&self) -> bool {
        self.offset_from_meta_ms().unsigned_abs() > self.max_offset_ms
    }

    /// What a store has said of itself, if it answers.
    pub fn status(&self, store: u64) -> Option<PeerStatus> {
        let state = self.state.lock();
        let peer = state.peers.get(&store).filter(|peer| peer.absent_since.is_none())?;
        peer.status.as_ref().filter(|(at, _)| at.elapsed() < FRESH).map(|(_, it)| it.clone())
    }

    /// The address that a store has advertised last, whether or not it still answers.
    pub fn address_of(&self, store: u64) -> Option<String> {
        let state = self.state.lock();
        let (_, status) = state.peers.get(&store)?.status.as_ref()?;
        Some(status.address.clone()).filter(|address| !address.is_empty())
    }

    /// Whether a store has answered a probe within this time, may lead, and reaches this one.
    pub(crate) fn is_fit_to_lead(&self, store: u64, within: Duration) -> bool {
        let state = self.state.lock();
        let last = state.peers.get(&store).and_then(|peer| peer.status.as_ref());
        last.is_some_and(|(at, status)| {
            at.elapsed() < within && status.is_eligible && status.reaches_asker
        })
    }

    /// Whether any store has said that its disk is nearly full.
    pub(crate) fn knows_of_shortage(&self) -> bool {
        let state = self.state.lock();
        let mut statuses = state.peers.values().filter_map(|peer| peer.status.as_ref());
        statuses.any(|(_, status)| status.shortage > Shortage::None)
    }

    /// The worst shortage in the best quorum that a leader on this store can reach.
    pub(crate) fn quorum_shortage(&self, region: &Descriptor, leader: u64) -> Shortage {
        let voters = region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        let needed = voters.clone().count() / 2;
        let followers = voters.filter(|peer| peer.store != leader);
        let mut shortages: Vec<Shortage> =
            followers.filter_map(|peer| Some(self.status(peer.store)?.shortage)).collect();
        shortages.sort_unstable();
        shortages.into_iter().take(needed).max().unwrap_or_default()
    }

    /// Whether the last probe of a store has failed.
    pub fn is_unreachable(&self, store: u64) -> bool {
        self.state.lock().peers.get(&store).is_some_and(|peer| peer.absent_since.is_some())
    }

    /// Whether any probe of a store has failed since then.
    pub(crate) fn has_failed_since(&self, store: u64, since: Instant) -> bool {
        self.state.lock().peers.get(&store).is_some_and(|peer| peer.failed_at >= Some(since))
    }

    /// Whether a store has been unreachable for less than `limit`, or has only just returned.
    pub(crate) fn is_briefly_absent(&self, store: u64, limit: Duration) -> bool {
        self.state.lock().peers.get(&store).is_some_and(|peer| match peer.absent_since {
            Some(since) => since.elapsed() < limit,
            None => peer.failed_at.is_some_and(|at| at.elapsed() < RETURN_GRACE.min(limit)),
        })
    }

    /// The other clock was read between `sent_ms` and now. Only what lies outside that interval is
    /// an offset, so a slow answer accuses nobody.
    fn sample(&self, sent_ms: u64, their_ms: u64) -> Sample {
        let now_ms = self.clock.now_ms();
        let nearest = their_ms.clamp(sent_ms.min(now_ms), sent_ms.max(now_ms));
        let offset = i128::from(nearest) - i128::from(their_ms);
        Sample { at: Instant::now(), offset_ms: i64::try_from(offset).unwrap_or(i64::MIN) }
    }

    fn update_verdict(&self, state: &mut State) {
        let drift_ms = self.clock.offset_ms();
        let is_steady = drift_ms.unsigned_abs() <= self.max_offset_ms;
        let mut is_right = self.verdict(state, 0).unwrap_or_else(|| {
            // Without a majority, a clock that was right stays so unless its own wall has jumped.
            let is_alone = state.samples().next().is_none();
            state.is_clock_right.unwrap_or(is_alone) && (is_steady || is_alone)
        });
        // The wall clock has been corrected. The store's clock would take as long to follow as it
        // was wrong, and nothing relies on it meanwhile.
        if state.is_clock_right == Some(false) && self.verdict(state, drift_ms) == Some(true) {
            self.clock.reset_to_wall();
            let peers = state.peers.values_mut().filter_map(|peer| peer.sample.as_mut());
            for sample in peers.chain(&mut state.meta) {
                sample.offset_ms = sample.offset_ms.saturating_add(drift_ms);
            }
            is_right = true;
        }
        if state.samples().next().is_some() {
            report(state.is_clock_right.replace(is_right), is_right, self.max_offset_ms);
        }
    }

    /// Whether the clock, moved by `shift_ms`, is with the majority; `None` if there is none.
    fn verdict(&self, state: &State, shift_ms: i64) -> Option<bool> {
        let agrees = |sample: Sample| {
            sample.offset_ms.saturating_add(shift_ms).unsigned_abs() <= self.max_offset_ms
        };
        let others = state.samples().count();
        let against = state.samples().filter(|sample| !agrees(*sample)).count();
        match (others + 1).cmp(&(2 * against)) {
            _ if others == 0 => None,
            std::cmp::Ordering::Equal => state.meta.filter(Sample::is_fresh).map(agrees),
            order => Some(order.is_gt()),
        }
    }
}

fn report(was_right: Option<bool>, is_right: bool, max_offset_ms: u64) {
    match (was_right, is_right) {
        (None | Some(true), false) => tracing::error!(
            max_offset_ms,
            "this machine's clock is out of sync with the cluster; this store will not lead any \
             Region until the clock is corrected"
        ),
        (Some(false), true) => tracing::info!("this machine's clock is in sync with the cluster"),
        _ => {}
    }
}

impl State {
    fn samples(&self) -> impl Iterator<Item = Sample> {
        let peers = self.peers.values().filter_map(|peer| peer.sample);
        peers.chain(self.meta).filter(Sample::is_fresh)
    }
}

impl Sample {
    fn is_fresh(&self) -> bool {
        self.at.elapsed() < FRESH
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;
    use crate::base::clock::TimeSource;

    const NOW: u64 = 1_800_000_000_000;
    const YEAR: u64 = 365 * 86_400_000;

    #[derive(Clone)]
    struct Wall(Arc<AtomicU64>);

    impl TimeSource for Wall {
        fn wall_ms(&self) -> u64 {
            self.0.load(Ordering::Relaxed)
        }

        fn monotonic(&self) -> Duration {
            Duration::ZERO
        }
    }

    fn started_at(ms: u64) -> (Arc<Monitor>, Wall) {
        let wall = Wall(Arc::new(AtomicU64::new(ms)));
        (Monitor::new(Clock::new(wall.clone()), Duration::from_secs(5)), wall)
    }

    fn is_wrong(own: u64, peers: &[u64], meta: Option<u64>) -> bool {
        let (monitor, _) = started_at(own);
        meta.inspect(|theirs| monitor.compare_with_meta(own, *theirs));
        for (store, theirs) in (1..).zip(peers) {
            monitor.answered(store, PeerStatus::default(), Some((own, *theirs)));
        }
        monitor.ineligible() == Some(Ineligible::WrongClock)
    }

    #[test]
    fn the_majority_decides_and_meta_breaks_a_tie() {
        let wrong = NOW + YEAR;
        assert!(!is_wrong(wrong, &[], None), "nothing to compare");
        assert!(
            !is_wrong(NOW + 5000, &[NOW, NOW], None) && is_wrong(NOW + 5001, &[NOW, NOW], None)
        );
        assert!(is_wrong(NOW - YEAR, &[NOW, NOW], Some(NOW)));
        assert!(!is_wrong(NOW, &[wrong, NOW], None));
        assert!(!is_wrong(NOW, &[NOW, NOW], Some(wrong)));
        assert!(is_wrong(wrong, &[wrong, NOW], Some(NOW)));
        assert!(!is_wrong(NOW, &[wrong, wrong], Some(NOW)));
        assert!(is_wrong(wrong, &[NOW], None), "a tie confirms no clock");
    }

    #[test]
    fn a_corrected_wall_clock_is_adopted_at_once() {
        let (monitor, wall) = started_at(NOW + YEAR);
        monitor.compare_with_meta(NOW + YEAR, NOW);
        assert_eq!(monitor.ineligible(), Some(Ineligible::WrongClock));
        wall.0.store(NOW, Ordering::Relaxed);
        monitor.compare_with_meta(monitor.clock().now_ms(), NOW);
        assert_eq!((monitor.ineligible(), monitor.clock().now_ms()), (None, NOW));
        assert_eq!(monitor.offset_from_meta_ms(), 0);
    }

    #[test]
    fn only_the_wrong_clock_has_an_offset() {
        let offset = |own: u64, peers: &[u64]| {
            let (monitor, _) = started_at(own);
            for (store, theirs) in (1..).zip(peers) {
                monitor.answered(store, PeerStatus::default(), Some((own, *theirs)));
            }
            monitor.median_offset_ms()
        };
        assert_eq!((offset(NOW, &[]), offset(NOW, &[NOW + 900, NOW])), (0, 0));
        assert_eq!(offset(NOW - 900, &[NOW, NOW - 900, NOW]), -900);
    }

    #[test]
    fn a_slow_answer_is_no_offset() {
        let (monitor, _) = started_at(NOW);
        monitor.compare_with_meta(NOW - 60_000, NOW - 59_000);
        assert_eq!(monitor.ineligible(), None);
    }
}
