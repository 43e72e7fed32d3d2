//! Counts instructions, allocations and system calls with valgrind's callgrind.

use std::collections::HashMap;
use std::ffi::OsString;
use std::io;
use std::ops::AddAssign;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

/// The entry points of the allocator, for Rust, C and C++.
const ALLOCATORS: [&str; 8] = [
    "malloc",
    "mallocx",
    "calloc",
    "realloc",
    "rallocx",
    "posix_memalign",
    "aligned_alloc",
    "operator new(unsigned long)",
];

/// Threads that work by the clock. Valgrind slows everything else down, so their share would say
/// nothing about a real server.
const BY_THE_CLOCK: [&str; 6] =
    ["write-behind", "compactor", "rocksdb:", "jemalloc", "disk-guard", "node"];

/// The search for deleted data also runs by the clock, but on the threads of slow reads.
const RECLAIM: &str = "neokv_engine::*reclaim::*Engine>::reclaim";

/// Functions that make no system call without valgrind, which hides the vDSO.
const VDSO: [&str; 3] = ["clock_gettime", "gettimeofday", "getcpu"];

/// Whether the thread with this name is one of [`BY_THE_CLOCK`].
pub(super) fn works_by_the_clock(thread: &str) -> bool {
    BY_THE_CLOCK.iter().any(|prefix| thread.starts_with(prefix))
}

/// What some threads have done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) instructions: u64,
    pub(super) allocations: u64,
    pub(super) system_calls: u64,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Counts) {
        self.instructions += other.instructions;
        self.allocations += other.allocations;
        self.system_calls += other.system_calls;
    }
}

/// The files of processes that run under callgrind.
pub(super) struct Callgrind(TempDir);

impl Callgrind {
    pub(super) fn new() -> io::Result<Callgrind> {
        TempDir::with_prefix("neokv-callgrind-").map(Callgrind)
    }

    /// The words before a program that run it under callgrind, which may start to count later.
    pub(super) fn launcher(&self, counts_at_once: bool) -> Vec<OsString> {
        // The first script waits for seconds while valgrind translates its code.
        let fixed = format!(
            "env NEOKV_WRITE_TIMEOUT=60s valgrind --tool=callgrind --collect-systime=yes \
             --separate-threads=yes --toggle-collect={RECLAIM} --collect-atstart=yes \
             --instr-atstart={}",
            if counts_at_once { "yes" } else { "no" }
        );
        let profile = format!("--callgrind-out-file={}/%p", self.0.path().display());
        fixed.split(' ').map(OsString::from).chain([profile.into(), self.pipes().into()]).collect()
    }

    fn pipes(&self) -> String {
        format!("--vgdb-prefix={}/vgdb", self.0.path().display())
    }

    /// Sends a monitor command to these processes.
    pub(super) fn tell(&self, pids: &[u32], command: &str) -> io::Result<()> {
        pids.iter().try_for_each(|pid| self.ask(*pid, command).map(drop))
    }

    fn ask(&self, pid: u32, command: &str) -> io::Result<String> {
        let mut vgdb = Command::new("vgdb");
        vgdb.args([self.pipes(), format!("--pid={pid}")]).args(command.split(' '));
        let output = vgdb.output()?;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(io::Error::other(text)) }
    }

    /// The threads of a process: valgrind's number for each, and its name.
    fn threads(&self, pid: u32) -> io::Result<Vec<(u32, String)>> {
        // Thread 3: status = VgTs_WaitSys syscall 232 (lwpid 15953)
        let thread = |line: &str| {
            let (number, rest) = line.strip_prefix("Thread ")?.split_once(':')?;
            let id = rest.split_once("(lwpid ")?.1.strip_suffix(')')?;
            let name = std::fs::read_to_string(format!("/proc/{pid}/task/{id}/comm")).ok()?;
            Some((number.parse().ok()?, name.trim().to_owned()))
        };
        Ok(self.ask(pid, "v.info scheduler")?.lines().filter_map(thread).collect())
    }

    /// Sums the first dump of these processes. Copies of its profiles, one for each thread, get
    /// names that begin with `keep`.
    pub(super) fn read(&self, pids: &[u32], keep: Option<&Path>) -> io::Result<Counts> {
        let mut total = Counts::default();
        for (process, pid) in pids.iter().enumerate() {
            for (number, name) in self.threads(*pid)? {
                let path = self.0.path().join(format!("{pid}.1-{number:02}"));
                // A thread that has started since the dump has no profile.
                if works_by_the_clock(&name) || !path.exists() {
                    continue;
                }
                if let Some(keep) = keep {
                    std::fs::copy(
                        &path,
                        keep.with_extension(format!("{process}.{name}.{number}")),
                    )?;
                }
                total += parse(&String::from_utf8_lossy(&std::fs::read(path)?))
                    .ok_or_else(|| io::Error::other("failed to parse callgrind's profile"))?;
            }
        }
        Ok(total)
    }
}

/// Reads a profile. It names a function once, as `fn=(7) name` or, where it is called, as
/// `cfn=(7) name`, and later by its number alone. A line of costs has a position, instructions and
/// system calls; after `calls=` it is the cost of the callee.
fn parse(profile: &str) -> Option<Counts> {
    let (mut names, mut counts) = (HashMap::new(), Counts::default());
    let (mut function, mut callee) = ("", "");
    let mut lines = profile.lines();
    while let Some(line) = lines.next() {
        match line.split_once('=') {
            Some((key @ ("fn" | "cfn"), value)) => {
                let (id, name) = value.split_once(' ').unwrap_or((value, ""));
                // A suffix such as '2 is the depth of recursion.
                let name = *names.entry(id).or_insert(name.split('\'').next()?);
                *(if key == "fn" { &mut function } else { &mut callee }) = name;
            }
            Some(("calls", value)) => {
                if ALLOCATORS.contains(&callee) && !ALLOCATORS.contains(&function) {
                    counts.allocations += value.split(' ').next()?.parse::<u64>().ok()?;
                }
                lines.next();
            }
            None if line.starts_with(|it: char| it.is_ascii_digit() || "+-*".contains(it)) => {
                let mut costs = line.split_whitespace().skip(1).map(str::parse::<u64>);
                counts.instructions += costs.next().unwrap_or(Ok(0)).ok()?;
                if !VDSO.iter().any(|name| function.contains(name)) {
                    counts.system_calls += costs.next().unwrap_or(Ok(0)).ok()?;
                }
            }
            _ => {}
        }
    }
    Some(counts)
}

#[cfg(test)]
mod tests {
    use super::{Counts, parse};

    #[test]
    fn nested_allocations_count_once_and_clocks_are_no_system_calls() {
        let profile = "events: Ir sysCount sysTime\nfn=(1) main\n0 10 2 1\ncfn=(2) malloc\n\
            calls=3 0\n0 90\ncfn=(4) operator new(unsigned long)\ncalls=5 0\n0 200\n\
            fn=(4)\n+1 50\ncfn=(2)\ncalls=5 0\n0 150\nfn=(2)\n0 240\n\
            fn=(5) clock_gettime\n0 7 1\ntotals: 307 3 1\n";
        let counts = Counts { instructions: 307, allocations: 8, system_calls: 2 };
        assert_eq!(parse(profile), Some(counts));
        assert_eq!(parse("fn=(1) main\n0 many\n"), None);
    }
}
