//! Four small applications that run beside the recorded clients, each within one hash tag.
//! Where the cluster allows it, the bank has none.
//!
//! | module | what it uses | what must hold, besides the [`books`] |
//! | --- | --- | --- |
//! | [`bank`] | WATCH, MULTI, EXEC | every snapshot has the same total |
//! | [`counter`] | EVALSHA, EVAL | both writes of a script happen together |
//! | [`queue`] | LPUSH, BLMOVE | a job is handed out once |
//! | [`group`] | XREADGROUP, XACK, XAUTOCLAIM | every entry is delivered, and none after its XACK |
//!
//! Every write carries a new job name, and none is sent again once its outcome is unknown. So a job
//! that is there twice is always the cluster's fault.

mod bank;
mod books;
mod counter;
mod group;
mod queue;

use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use neokv_resp::client::Value;

pub use self::books::Progress;
use self::books::Shared;
use super::record::Load;
use crate::cluster::client::{Client, Outcome};

/// Clients of all applications together.
pub(super) const CLIENTS: usize = 2 * APPLICATIONS.len();

/// Longest pause between two steps of a client, in milliseconds.
const PAUSE_MS: u64 = 120;

/// How long the applications may take to work again after the last fault.
const PATIENCE: Duration = Duration::from_secs(90);

/// Something that a client of an application does.
type Step = fn(&mut Client, &Shared) -> io::Result<()>;

struct Application {
    name: &'static str,
    /// What each of its two clients does again and again.
    steps: [Step; 2],
    /// Compares the books with the cluster at the end.
    check: Step,
}

const APPLICATIONS: [Application; 4] = [
    Application { name: "transfers", steps: [bank::step, bank::step], check: bank::check },
    Application { name: "scripts", steps: [counter::step, counter::step], check: counter::check },
    Application { name: "queued jobs", steps: [queue::push, queue::take], check: queue::check },
    Application { name: "stream entries", steps: [group::add, group::read], check: group::check },
];

/// The applications of one run.
#[derive(Default)]
pub(super) struct Applications {
    books: [Shared; APPLICATIONS.len()],
    ends: AtomicBool,
}

impl Applications {
    /// For stores with these arguments.
    pub(super) fn new(stores: &[String]) -> Applications {
        let (it, line) = (Applications::default(), stores.join("="));
        let spans = line.contains("--proxy") && line.contains("--cluster-mode=no");
        it.books.iter().for_each(|books| books.open().spans = spans);
        it
    }

    /// Runs them while something happens, and then until each has completed another job.
    pub(super) fn run<T>(
        &self,
        load: &Load,
        clients: Vec<Client>,
        during: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        let roles = APPLICATIONS.iter().zip(&self.books);
        let roles = roles.flat_map(|(it, books)| it.steps.map(|step| (it.name, step, books)));
        std::thread::scope(|scope| {
            let mut running = Vec::new();
            for ((name, step, books), client) in roles.zip(clients) {
                running.push(scope.spawn(move || {
                    let worked = self.work(load, client, step, books);
                    self.ends.store(true, Ordering::SeqCst);
                    worked.map_err(|error| io::Error::other(format!("{name}: {error}")))
                }));
            }
            // The scope waits for the clients, so they must stop also after a panic.
            let happened = std::panic::catch_unwind(AssertUnwindSafe(|| {
                during().and_then(|result| self.wait_for_progress().map(|()| result))
            }));
            self.ends.store(true, Ordering::SeqCst);
            let happened = happened.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            for client in running {
                client.join().map_err(|_| io::Error::other("an application panicked"))??;
            }
            happened
        })
    }

    /// Compares the books of each with what the cluster holds.
    pub(super) fn check(&self, mut client: Client) -> io::Result<Vec<Progress>> {
        let mut all = Vec::new();
        for (Application { name, check, .. }, books) in APPLICATIONS.iter().zip(&self.books) {
            check(&mut client, books)
                .map_err(|error| io::Error::other(format!("{name}: {error}")))?;
            all.push(books.open().progress(name));
        }
        Ok(all)
    }

    fn work(&self, load: &Load, mut client: Client, step: Step, books: &Shared) -> io::Result<()> {
        let mut is_allowed = false;
        while !self.ends.load(Ordering::SeqCst) {
            std::thread::sleep(Duration::from_millis(fastrand::u64(..PAUSE_MS)));
            if load.is_resting() {
                continue;
            }
            if is_allowed {
                step(&mut client, books)?;
            } else {
                // Streams came with the same format level as everything else that is used here.
                let probe = client.call("no-stream", &["XLEN", "no-stream"]);
                is_allowed = probe == Outcome::Answered(Value::Integer(0));
            }
        }
        Ok(())
    }

    fn wait_for_progress(&self) -> io::Result<()> {
        let end = Instant::now() + PATIENCE;
        for (application, books) in APPLICATIONS.iter().zip(&self.books) {
            let before = books.open().completed;
            while books.open().completed == before && !self.ends.load(Ordering::SeqCst) {
                if Instant::now() > end {
                    let name = application.name;
                    return Err(io::Error::other(format!("{name}: no progress after the faults")));
                }
                std::thread::sleep(Duration::from_millis(10));
            }
        }
        Ok(())
    }
}

/// The reply, if there is one. A refusal by a store that has not yet heard of the new format level
/// is none, and any other error is a failure.
fn reply(outcome: Outcome) -> io::Result<Option<Value>> {
    match outcome {
        Outcome::Answered(Value::Error(text)) if text.contains("format level") => Ok(None),
        Outcome::Answered(Value::Error(text)) => Err(io::Error::other(text)),
        Outcome::Answered(value) => Ok(Some(value)),
        Outcome::NotDone(_) | Outcome::Unknown(_) => Ok(None),
    }
}

/// Sends the write of a new job, whose name is its last word, and returns the reply.
fn submit(
    client: &mut Client,
    books: &Shared,
    key: &str,
    words: &[&str],
) -> io::Result<Option<Value>> {
    let job = books.open().new_job();
    let outcome = client.call(key, &[words, &[job.as_str()]].concat());
    books.open().enter(job, outcome)
}

fn commands(lines: &[&str]) -> Vec<Vec<String>> {
    lines.iter().map(|line| line.split(' ').map(str::to_owned).collect()).collect()
}

/// The replies to reads of one instant, if the transaction went through.
fn snapshot(client: &mut Client, key: &str, reads: &[&str]) -> Option<Vec<Value>> {
    let lines = [&["MULTI"], reads, &["EXEC"]].concat();
    match client.pipeline(key, &commands(&lines)).pop() {
        Some(Outcome::Answered(Value::Array(replies))) => Some(replies),
        _ => None,
    }
}

/// The replies to two reads of one instant, from a cluster that has healed.
fn final_snapshot(client: &mut Client, key: &str, reads: [&str; 2]) -> io::Result<[Value; 2]> {
    for _ in 0..20 {
        // This follows MOVED, which a pipeline does not.
        client.insist(&["EXISTS", key])?;
        if let Some(replies) = snapshot(client, key, &reads) {
            return replies.try_into().map_err(|replies| unexpected(&replies));
        }
    }
    Err(io::Error::other(format!("{key} cannot be read in a transaction")))
}

fn elements(value: &Value) -> io::Result<&[Value]> {
    match value {
        Value::Array(values) => Ok(values),
        other => Err(unexpected(other)),
    }
}

fn text(value: &Value) -> io::Result<String> {
    value.as_text().map(str::to_owned).ok_or_else(|| unexpected(value))
}

fn texts(value: &Value) -> io::Result<Vec<String>> {
    elements(value)?.iter().map(text).collect()
}

/// The number in a string; zero for a key that is not there.
fn number(value: &Value) -> io::Result<i64> {
    match value {
        Value::Nil => Ok(0),
        other => text(other)?.parse().map_err(|_| unexpected(other)),
    }
}

fn unexpected(reply: &impl std::fmt::Debug) -> io::Error {
    io::Error::other(format!("unexpected reply {reply:?}"))
}
