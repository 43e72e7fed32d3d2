//! What this process takes from the machine: memory, processor time.
//!
//! Two witnesses are asked. The allocator knows what the program holds (`allocated`) and what that
//! costs in pages (`resident`); the kernel knows what is really mapped (`rss`). The difference
//! between them is stacks, code and pages that the allocator has not given back yet. A value that
//! cannot be read is 0, never a guess.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tikv_jemalloc_ctl::{Access, AsName, epoch, stats};

/// Memory in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    /// Held by the program, RocksDB's caches and memtables included.
    pub allocated: u64,
    /// In pages that hold at least one allocation.
    pub active: u64,
    /// Mapped by the allocator and backed by the kernel.
    pub resident: u64,
    /// The kernel's count of the whole process.
    pub rss: u64,
    /// The largest `allocated` that was ever looked at.
    pub peak: u64,
    /// The largest `rss`, by the kernel's count.
    pub rss_peak: u64,
}

/// The largest `allocated` seen so far.
static PEAK: AtomicU64 = AtomicU64::new(0);

impl Memory {
    /// Asks allocator and kernel.
    #[must_use]
    pub fn now() -> Memory {
        // The allocator's numbers stand still until its epoch is advanced.
        let fresh = epoch::advance().is_ok();
        let read =
            |number: tikv_jemalloc_ctl::Result<usize>| number.map_or(0, |bytes| bytes as u64);
        let allocated = if fresh { read(stats::allocated::read()) } else { 0 };
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        Memory {
            allocated,
            active: read(stats::active::read()),
            resident: read(stats::resident::read()),
            rss: kilobytes(&status, "VmRSS:"),
            peak: PEAK.fetch_max(allocated, Ordering::Relaxed).max(allocated),
            rss_peak: kilobytes(&status, "VmHWM:"),
        }
    }

    /// The same, unless they were asked in the last 10 ms. The allocator takes long to sum its
    /// arenas, and many clients send INFO when they connect.
    pub(crate) fn recent() -> Memory {
        static LAST: Mutex<Option<(Instant, Memory)>> = Mutex::new(None);
        let mut last = LAST.lock();
        last.take_if(|(at, _)| at.elapsed() >= Duration::from_millis(10));
        last.get_or_insert_with(|| (Instant::now(), Memory::now())).1
    }

    /// Memory of the whole machine in bytes.
    #[must_use]
    pub fn of_machine() -> u64 {
        kilobytes(&std::fs::read_to_string("/proc/meminfo").unwrap_or_default(), "MemTotal:")
    }
}

/// Pages that nothing uses any more go back to the kernel within a second, not within ten: what is
/// written behind takes and frees many at a time. A thread of the allocator's own sees to it.
/// Otherwise only a thread that allocates gives pages back, and one that sleeps after a compaction
/// keeps those of the compaction. To be called before other threads start.
pub fn return_memory_soon() {
    /// Milliseconds.
    const SOON: isize = 1000;
    // The first arena is there already; the others take the default over.
    for option in ["arenas.dirty_decay_ms\0", "arena.0.dirty_decay_ms\0"] {
        if let Err(error) = option.name().write(SOON) {
            tracing::debug!(option, %error, "failed to set the jemalloc dirty page decay time");
        }
    }
    // Allocations of 8 MiB and more have an arena of their own, which returns their pages at once,
    // but only if it is created before the background thread. Otherwise all copies of a large
    // value would stay resident together.
    drop(std::hint::black_box(Vec::<u8>::with_capacity(16 << 20)));
    if let Err(error) = tikv_jemalloc_ctl::background_thread::write(true) {
        tracing::debug!(%error, "failed to enable jemalloc background threads");
    }
}

/// The bytes in a line such as `VmRSS:   12345 kB`.
fn kilobytes(text: &str, field: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix(field));
    let number = line
        .and_then(|rest| rest.split_whitespace().next())
        .and_then(|word| word.parse::<u64>().ok());
    number.and_then(|kilobytes| kilobytes.checked_mul(1024)).unwrap_or(0)
}

/// Processor time since the start, in seconds, to a hundredth.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Cpu {
    /// In the program.
    pub user: f64,
    /// In the kernel on its behalf.
    pub system: f64,
}

/// The numbers of two fields of `/proc/PID/stat`. The system time follows each.
const USER_TIME: usize = 14;
const CHILDREN_USER_TIME: usize = 16;

impl Cpu {
    /// Asks the kernel.
    #[must_use]
    pub fn now() -> Cpu {
        Cpu::read(USER_TIME)
    }

    /// The time of the child processes that have ended.
    pub(crate) fn of_children() -> Cpu {
        Cpu::read(CHILDREN_USER_TIME)
    }

    fn read(first: usize) -> Cpu {
        let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
        Cpu::parse(&stat, first).unwrap_or_default()
    }

    /// Two fields of `/proc/PID/stat`, which count hundredths of seconds. The second field is the
    /// program's name in parentheses and may hold anything, so counting starts after its end.
    fn parse(stat: &str, first: usize) -> Option<Cpu> {
        let (_, rest) = stat.rsplit_once(") ")?;
        let mut fields = rest.split(' ').skip(first - 3);
        let mut seconds = || Some(f64::from(fields.next()?.parse::<u32>().ok()?) / 100.0);
        Some(Cpu { user: seconds()?, system: seconds()? })
    }
}

/// Processor time of this process and of its machine, at one instant.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CpuSample {
    process: Duration,
    /// The machine's idle ticks, and all its ticks.
    machine: (u64, u64),
}

impl CpuSample {
    pub(crate) fn now() -> CpuSample {
        let Cpu { user, system } = Cpu::now();
        let process = Duration::try_from_secs_f64(user + system).unwrap_or_default();
        let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
        // `cpu user nice system idle iowait irq softirq steal`; guests count as user already.
        let words = stat.split_whitespace().skip(1).take(8);
        let ticks: Vec<u64> = words.map_while(|word| word.parse().ok()).collect();
        CpuSample { process, machine: (ticks.iter().skip(3).take(2).sum(), ticks.iter().sum()) }
    }

    /// Percent of its processors that the process has used since `last`, which is `passed` ago, and
    /// percent of the machine's that were idle.
    pub(crate) fn percent_since(&self, last: &CpuSample, passed: Duration) -> (u32, u32) {
        let percent = |part: u128, all: u128| {
            u32::try_from((part * 100).checked_div(all).unwrap_or(0).min(100)).unwrap_or(100)
        };
        let cores = std::thread::available_parallelism().map_or(1, usize::from) as u128;
        let used = self.process.saturating_sub(last.process).as_millis();
        let idle = self.machine.0.saturating_sub(last.machine.0);
        let all = self.machine.1.saturating_sub(last.machine.1);
        (percent(used, passed.as_millis() * cores), percent(idle.into(), all.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processor_time_is_found_behind_any_name() {
        let stat = "1 (a b) c) S 1 1 1 0 -1 4194560 1 2 3 4 250 75 100 50 20 0 1 0 100 0 0";
        assert_eq!(Cpu::parse(stat, USER_TIME), Some(Cpu { user: 2.5, system: 0.75 }));
        assert_eq!(Cpu::parse(stat, CHILDREN_USER_TIME), Some(Cpu { user: 1.0, system: 0.5 }));
        assert_eq!(Cpu::parse("nonsense", USER_TIME), None);
    }

    #[test]
    fn memory_lines_are_kilobytes() {
        assert_eq!(kilobytes("VmPeak:\t 9 kB\nVmRSS:\t   12 kB\n", "VmRSS:"), 12 * 1024);
        assert_eq!(kilobytes("", "VmRSS:"), 0);
    }

    #[test]
    fn this_process_uses_memory() {
        let memory = Memory::now();
        assert!(memory.rss > 0 && memory.rss_peak >= memory.rss / 2);
        assert!(Memory::of_machine() > memory.rss);
    }
}
