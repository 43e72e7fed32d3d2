//! What the simulated thread gets for the time and for entropy, and on which host it runs.
//!
//! The state is thread-local and has no destructor, because the C library's callers may ask at any
//! moment. RocksDB's threads never set it, and keep the real clock.

use std::cell::Cell;
use std::time::Duration;

/// The wall time at the start. It is in the past: RocksDB derives deadlines from it on this thread
/// and waits for them by the real clock.
pub const EPOCH_MS: u64 = 1_700_000_000_000;

/// The monotonic time at the start, so that a server may subtract from it.
const UPTIME: Duration = Duration::from_secs(1_000_000);

/// The host whose code runs.
#[derive(Clone, Copy, Default)]
pub struct Context {
    pub host: usize,
    /// How far its wall clock is ahead.
    pub offset_ms: i64,
    /// The longest time for a write of its Raft log.
    pub disk_ms: u64,
    pub disk: Disk,
}

/// How much space a disk has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Disk {
    #[default]
    Free,
    /// Less is free than the reserve.
    Low,
    /// Writes fail, except those of RocksDB's own threads.
    Full,
}

thread_local! {
    static NOW: Cell<Option<Duration>> = const { Cell::new(None) };
    static ENTROPY: Cell<u64> = const { Cell::new(0) };
    static CONTEXT: Cell<Context> =
        const { Cell::new(Context { host: 0, offset_ms: 0, disk_ms: 0, disk: Disk::Free }) };
}

/// Makes this thread the simulated one.
pub fn start(seed: u64) {
    NOW.set(Some(Duration::ZERO));
    ENTROPY.set(seed);
}

/// Whether this is the simulated thread.
pub fn is_simulated() -> bool {
    NOW.get().is_some()
}

/// Milliseconds since the start.
pub fn now_ms() -> u64 {
    u64::try_from(NOW.get().unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

pub fn advance(ms: u64) {
    NOW.set(NOW.get().map(|now| now + Duration::from_millis(ms)));
}

pub fn monotonic() -> Duration {
    UPTIME + NOW.get().unwrap_or_default()
}

/// The current host's wall clock.
pub fn wall() -> Duration {
    Duration::from_millis((EPOCH_MS + now_ms()).saturating_add_signed(context().offset_ms))
}

pub fn context() -> Context {
    CONTEXT.get()
}

pub fn enter(context: Context) {
    CONTEXT.set(context);
}

/// Draws from the run's entropy.
pub fn draw<T>(draw: impl FnOnce(&mut fastrand::Rng) -> T) -> T {
    let mut rng = fastrand::Rng::with_seed(ENTROPY.get());
    let drawn = draw(&mut rng);
    ENTROPY.set(rng.get_seed());
    drawn
}
