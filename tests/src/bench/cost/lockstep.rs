//! Clients that all send, and then all wait, on the core of the servers.

use std::io;
use std::process::Command;

use super::Workload;
use super::callgrind::works_by_the_clock;
use super::subject::{Subject, disable_slow_log};
use crate::bench::collections::{LIMIT, LIMITER};
use crate::client::Connection;
use crate::cluster::machine::run;

/// Each client has this many keys of its own, which fit in the row cache.
const KEYS: u32 = 400;

/// Whether this program may schedule threads with `SCHED_FIFO`.
pub(super) fn may_use_fifo() -> bool {
    run(Command::new("chrt").args(["--fifo", "1", "true"])).is_ok()
}

/// Moves a thread, or with `--all-tasks` a process, to the first core that this program may use.
fn pin(options: &[&str], id: &str) -> io::Result<()> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let allowed = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
    let core = allowed.and_then(|list| list.trim().split([',', '-']).next()).unwrap_or("0");
    run(Command::new("taskset").args(options).args(["--cpu-list", "--pid", core, id]))?;
    if may_use_fifo() {
        run(Command::new("chrt").args(options).args(["--fifo", "--pid", "1", id]))?;
    }
    Ok(())
}

/// Lets every other thread of a store interrupt those that work by the clock. Under valgrind a
/// flush takes seconds, and would keep the core for longer than followers wait for their leader.
fn demote_background_threads(pid: u32) -> io::Result<()> {
    for thread in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        let thread = thread?;
        // A thread that has ended since the listing has no name.
        let name = std::fs::read_to_string(thread.path().join("comm")).unwrap_or_default();
        if works_by_the_clock(&name) {
            run(Command::new("chrt").args(["--other", "--pid", "0"]).arg(thread.file_name()))?;
        }
    }
    Ok(())
}

/// The clients of one workload.
pub(super) struct Clients {
    workload: Workload,
    clients: Vec<Client>,
}

struct Client {
    connection: Connection,
    prefix: String,
    /// The number of its first key.
    first: u32,
    /// How many new keys it has made up.
    inserted: u32,
    random: fastrand::Rng,
}

impl Clients {
    /// Connects, writes every key, and then pins the servers.
    pub(super) fn warmed_up(workload: &Workload, subject: &mut Subject) -> io::Result<Clients> {
        let (leaders, mut clients) = (subject.leaders()?, Vec::new());
        for (number, (server, prefix)) in (0..workload.clients).zip(leaders.iter().cycle()) {
            let mut client = Client {
                connection: server.connect()?,
                prefix: prefix.clone(),
                first: number * KEYS,
                inserted: 0,
                random: fastrand::Rng::with_seed(number.into()),
            };
            let (command, times) = workload.fill;
            if command == LIMIT {
                client.connection.call(&["SCRIPT", "LOAD", LIMITER])?;
            }
            for _ in 0..times {
                (0..KEYS).for_each(|key| client.queue(command, Some(key)));
                client.connection.flush()?;
                client.receive(KEYS)?;
            }
            clients.push(client);
        }
        if let (true, Subject::Alone(server)) = (workload.is_cold, &mut *subject) {
            server.terminate()?;
            server.restart()?;
            for client in &mut clients {
                client.connection = server.connect()?;
            }
        }
        if let Subject::Alone(server) = subject {
            disable_slow_log(server)?;
        }
        subject.pids()?.iter().try_for_each(|pid| pin(&["--all-tasks"], &pid.to_string()))?;
        if let Subject::Cluster(..) = subject {
            subject.pids()?.into_iter().try_for_each(demote_background_threads)?;
        }
        Ok(Clients { workload: *workload, clients })
    }

    /// Runs the rounds on a thread of their own, so that later servers do not inherit its core.
    pub(super) fn run(&mut self, rounds: u32) -> io::Result<()> {
        let pinned = || {
            let thread = std::fs::read_link("/proc/thread-self")?;
            pin(&[], &thread.file_name().unwrap_or_default().to_string_lossy())?;
            (0..rounds).try_for_each(|_| self.round())
        };
        std::thread::scope(|scope| scope.spawn(pinned).join())
            .unwrap_or_else(|_| Err(io::Error::other("the clients panicked")))
    }

    fn round(&mut self) -> io::Result<()> {
        let Workload { command, pipeline, .. } = self.workload;
        for client in &mut self.clients {
            (0..pipeline).for_each(|_| client.queue(command, None));
            client.connection.flush()?;
        }
        self.clients.iter_mut().try_for_each(|client| client.receive(pipeline))
    }
}

impl Client {
    /// Queues a command on this key, or on random ones.
    fn queue(&mut self, command: &str, key: Option<u32>) {
        let Client { prefix, first, inserted, random, .. } = self;
        let words = command.split(' ').map(|word| match word {
            "#" => format!("{prefix}key:{:012}", *first + key.unwrap_or(random.u32(..KEYS))),
            "+" => {
                *inserted += 1;
                format!("{prefix}new:{first:05}{inserted:07}")
            }
            "$" => format!("{:064}", random.u64(..)),
            "%" => random.u32(..1_000_000).to_string(),
            word => word.to_owned(),
        });
        self.connection.queue(&words.collect::<Vec<_>>());
    }

    fn receive(&mut self, replies: u32) -> io::Result<()> {
        for _ in 0..replies {
            let reply = self.connection.receive()?;
            if reply.is_error() {
                return Err(io::Error::other(format!("a command failed: {reply:?}")));
            }
        }
        Ok(())
    }
}
