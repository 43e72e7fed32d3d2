//! Tells from outside whether a thread is waiting for a file read.
//!
//! RocksDB reports the time of a read only afterwards, which is too late for one that hangs. So a
//! thread notes when it enters a call of RocksDB that may read a file. Most such calls are served
//! from memory, yet on busy cores they can take seconds. The kernel tells the two apart: a thread
//! that waits for a core is runnable, and one that waits for a lock sleeps on a futex.

use std::cell::OnceCell;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// The start time of no call.
const NO_CALL: u64 = 0;

thread_local! {
    static PROBE: OnceCell<Arc<ReadProbe>> = const { OnceCell::new() };
}

/// What other threads can see of one thread's reads.
pub(crate) struct ReadProbe {
    origin: Instant,
    /// The start of the call in progress, in nanoseconds after `origin`. It identifies the call.
    call: AtomicU64,
    /// The last call in which the thread was found blocked.
    blocked_call: AtomicU64,
    /// The thread's directory in `/proc`.
    task: OnceLock<PathBuf>,
}

/// Runs one call of RocksDB that may read a file.
#[inline]
pub(crate) fn may_read_file<T>(call: impl FnOnce() -> T) -> T {
    let probe = PROBE.try_with(|probe| probe.get().cloned()).ok().flatten();
    let Some(probe) = probe else { return call() };
    let now = u64::try_from(probe.origin.elapsed().as_nanos()).unwrap_or(u64::MAX);
    probe.call.store(now, Ordering::Release);
    let result = call();
    probe.call.store(NO_CALL, Ordering::Release);
    result
}

impl ReadProbe {
    /// A probe that watches no thread yet.
    pub(crate) fn new() -> Arc<ReadProbe> {
        let (call, blocked_call) = (NO_CALL.into(), NO_CALL.into());
        Arc::new(ReadProbe { origin: Instant::now(), call, blocked_call, task: OnceLock::new() })
    }

    /// Makes it watch the calling thread.
    pub(crate) fn attach(self: Arc<Self>) {
        if let Ok(task) = std::fs::read_link("/proc/thread-self") {
            self.task.get_or_init(|| Path::new("/proc").join(task));
        }
        PROBE.with(|probe| drop(probe.set(self)));
    }

    /// The start of the call in progress, whether or not that reads a file.
    pub(crate) fn call_start(&self) -> Option<Instant> {
        let call = self.call.load(Ordering::Acquire);
        (call != NO_CALL).then(|| self.origin + Duration::from_nanos(call))
    }

    /// The age of the file read that the thread waits for, if there is one.
    pub(crate) fn disk_wait(&self) -> Option<Duration> {
        let call = Some(self.call.load(Ordering::Acquire)).filter(|call| *call != NO_CALL)?;
        // A read that has blocked once stays the disk's, because a driver may wake it to retry.
        if self.blocked_call.load(Ordering::Relaxed) != call {
            // The state says nothing about a call that has returned meanwhile.
            if self.waits_for_core_or_lock() || self.call.load(Ordering::Acquire) != call {
                return None;
            }
            self.blocked_call.store(call, Ordering::Relaxed);
        }
        Some(self.origin.elapsed().saturating_sub(Duration::from_nanos(call)))
    }

    /// Whether something other than the disk holds the thread up. Without `/proc` nothing does, so
    /// that a hung disk is still detected.
    fn waits_for_core_or_lock(&self) -> bool {
        let Some(task) = self.task.get() else { return false };
        let read = |name: &str| std::fs::read_to_string(task.join(name)).unwrap_or_default();
        // A lock may be released between two reads, so the state is read on both sides.
        let (before, wchan, after) = (read("stat"), read("wchan"), read("stat"));
        is_core_or_lock(&before, &wchan) || is_core_or_lock(&after, &wchan)
    }
}

/// `stat` begins with `id (name) state`, and `wchan` names the function that the thread sleeps in.
fn is_core_or_lock(stat: &str, wchan: &str) -> bool {
    // On a busy core a thread stays in the run queue for a while after it fell asleep, and has no
    // `wchan` yet. Its state then decides: a wait for a disk is `D`.
    stat.contains(") R ") || wchan.contains("futex") || (wchan == "0" && stat.contains(") S "))
}

#[cfg(test)]
mod tests {
    use super::is_core_or_lock;

    #[test]
    fn a_sleeper_without_a_wait_channel_is_judged_by_its_state() {
        assert!(is_core_or_lock("7 (disk-read) S 1", "0"));
        assert!(!is_core_or_lock("7 (disk-read) D 1", "0"));
        assert!(!is_core_or_lock("7 (disk-read) S 1", "request_wait_answer"));
        assert!(!is_core_or_lock("", ""));
    }
}
