//! Queues, which remove what they add: whether the removed elements cost anything later, and what
//! blocked consumers cost a producer.
//!
//! `queue`: a sorted set, a list and a stream each hold 1,000 jobs. They run at the same time, each
//! on its own server, with 8 clients that add a job to the tail and remove one from the head. The
//! result is the last minute's rate against the first's.
//!
//! `drain`: one client empties a sorted set of 8,000 members with `ZPOPMIN`. The result is its time
//! against that for 800.
//!
//! `waiters`: 500 consumers block in `XREADGROUP`, with `COUNT 1` or `COUNT 1000`. The result is
//! the time from sending a `MULTI` of 1,000 `XADD`s until the entries are delivered, against Redis
//! with `appendfsync always`.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use neokv_resp::client::Value;

use super::Size;
use super::applications::join;
use super::figures::{Figure, verdict};
use super::median;
use super::scaled;
use crate::client::Connection;
use crate::process::Server;

/// Jobs that wait in a queue.
const BACKLOG: u64 = 1_000;
/// Clients of each queue.
const CLIENTS: usize = 8;
/// Consumers that are blocked on a stream, and the entries of the transaction that wakes them.
const CONSUMERS: u32 = 500;
const ENTRIES: u32 = 1_000;
/// How long consumers may take to block or to be served.
const PATIENCE: Duration = Duration::from_secs(120);

/// A type that is used as a queue.
struct Queue {
    name: &'static str,
    /// The command that adds the job of this number to the tail.
    add: fn(u64) -> String,
    /// The commands that read and remove the head.
    take: &'static [&'static str],
    length: &'static str,
}

const SORTED_SET: Queue = Queue {
    name: "sorted set",
    add: |job| format!("ZADD queue {job} job:{job:060}"),
    take: &["ZPOPMIN queue"],
    length: "ZCARD queue",
};

const QUEUES: [Queue; 3] = [
    SORTED_SET,
    Queue {
        name: "list",
        add: |job| format!("RPUSH queue job:{job:060}"),
        take: &["LPOP queue"],
        length: "LLEN queue",
    },
    Queue {
        name: "stream",
        add: |job| format!("XADD queue * job {job:064}"),
        take: &["XRANGE queue - + COUNT 1", "XTRIM queue MAXLEN 1000"],
        length: "XLEN queue",
    },
];

/// Runs the three queues at the same time, and prints the rate of each in every minute. Each has a
/// server of its own, so that a slow one does not hold up the entries of the others.
pub fn steady(
    neokv: &[&str],
    minutes: u32,
    scale: f64,
    mut print: impl FnMut(&str),
) -> io::Result<()> {
    let mut running = Vec::new();
    for queue in &QUEUES {
        let server = Server::neokv(neokv)?;
        pipeline(&mut server.connect()?, (0..BACKLOG).map(queue.add))?;
        running.push((queue, server, AtomicU64::new(BACKLOG), Vec::new()));
    }
    let minute = Duration::from_secs(60).mul_f64(scale);
    for _ in 0..minutes {
        let end = Instant::now() + minute;
        let before: Vec<u64> = running.iter().map(|it| it.2.load(Ordering::Relaxed)).collect();
        std::thread::scope(|scope| {
            let clients = running.iter().flat_map(|it| [it; CLIENTS]);
            let clients = clients
                .map(|(queue, server, next, _)| scope.spawn(move || queue.work(server, next, end)));
            join(clients.collect())
        })?;
        for ((_, _, next, rates), before) in running.iter_mut().zip(before) {
            rates.push((*next.get_mut() - before) as f64 / minute.as_secs_f64());
        }
    }
    for (queue, server, _, rates) in running {
        queue.check_length(&mut server.connect()?, BACKLOG)?;
        let ratio = rates.last().unwrap_or(&0.0) / rates.first().unwrap_or(&1.0);
        print(&format!(
            "{} as a queue, jobs per second in steps of {minute:?}: {rates:.0?}; last to first: \
             {ratio:.2} (target: 0.9 at least) {}",
            queue.name,
            verdict(ratio >= 0.9)
        ));
    }
    Ok(())
}

impl Queue {
    /// One client: adds a job and takes one, in one pipeline, until the end.
    fn work(&self, server: &Server, next: &AtomicU64, end: Instant) -> io::Result<()> {
        let mut connection = server.connect()?;
        while Instant::now() < end {
            let add = (self.add)(next.fetch_add(1, Ordering::Relaxed));
            pipeline(&mut connection, [add.as_str()].iter().chain(self.take))?;
        }
        Ok(())
    }

    fn check_length(&self, connection: &mut Connection, expected: u64) -> io::Result<()> {
        match connection.words(self.length)? {
            Value::Integer(length) if u64::try_from(length) == Ok(expected) => Ok(()),
            reply => Err(io::Error::other(format!("{}: {reply:?}, not {expected}", self.length))),
        }
    }
}

/// Times one client that empties a sorted set of 800 members with ZPOPMIN, and one of 8,000.
pub fn drain(neokv: &[&str], size: Size) -> io::Result<Figure> {
    let few = u64::from(scaled(800, size.scale).max(1));
    let seconds = |members: u64| {
        let server = Server::neokv(neokv)?;
        let mut connection = server.connect()?;
        pipeline(&mut connection, (0..members).map(SORTED_SET.add))?;
        let began = Instant::now();
        (0..members).try_for_each(|_| pipeline(&mut connection, SORTED_SET.take))?;
        let took = began.elapsed().as_secs_f64();
        SORTED_SET.check_length(&mut connection, 0).map(|()| took)
    };
    let rounds = (0..size.rounds).map(|_| Ok((seconds(few)?, seconds(10 * few)?)));
    let (short, long) = rounds.collect::<io::Result<(Vec<_>, Vec<_>)>>()?;
    let (short, long) = (median(short), median(long));
    let what = format!("{} ZPOPMINs against {few} ({long:.3} against {short:.3} s)", 10 * few);
    Ok(Figure { what, value: long / short, target: 12.0, unit: "times" })
}

/// Times a transaction of many XADDs to a stream on which many consumers are blocked, beside Redis:
/// once where each consumer takes one entry, and once where the first takes all.
pub fn waiters(neokv: &[&str], size: Size, mut print: impl FnMut(&str)) -> io::Result<()> {
    let neokv = Server::neokv(neokv)?;
    let redis = Server::redis(&["--appendonly", "yes", "--appendfsync", "always"])?;
    let [consumers, entries] = [CONSUMERS, ENTRIES].map(|it| scaled(it, size.scale).max(1));
    for count in [1, entries] {
        let time = |server| wake(server, consumers, entries, count);
        let rounds = (0..size.rounds).map(|_| Ok((time(&neokv)?, time(&redis)?)));
        let (ours, theirs) = rounds.collect::<io::Result<(Vec<_>, Vec<_>)>>()?;
        let (ours, theirs) = (median(ours), median(theirs));
        print(&format!(
            "MULTI of {entries} XADDs, {consumers} blocked in XREADGROUP COUNT {count}: {ours:.1} \
             ms, Redis {theirs:.1} ms: {:.2} times",
            ours / theirs
        ));
    }
    Ok(())
}

/// Milliseconds from sending the transaction until the consumers have been given their entries.
fn wake(server: &Server, consumers: u32, entries: u32, count: u32) -> io::Result<f64> {
    let mut producer = server.connect()?;
    let wait_for_blocked = |producer: &mut Connection, clients: u32| {
        let line = format!("\nblocked_clients:{clients}\r");
        poll(producer, "INFO clients", |info| info.as_text().is_some_and(|it| it.contains(&line)))
    };
    wait_for_blocked(&mut producer, 0)?;
    pipeline(&mut producer, ["DEL stream", "XGROUP CREATE stream group $ MKSTREAM"])?;
    let mut blocked = Vec::new();
    for number in 0..consumers {
        let read =
            format!("XREADGROUP GROUP group {number} COUNT {count} BLOCK 0 STREAMS stream >");
        let mut consumer = server.connect()?;
        consumer.send(&read.split(' ').collect::<Vec<_>>())?;
        blocked.push(consumer);
    }
    wait_for_blocked(&mut producer, consumers)?;
    let adds = (0..entries).map(|_| "XADD stream * field value");
    let delivered = Value::Integer(entries.min(consumers.saturating_mul(count)).into());
    let began = Instant::now();
    pipeline(&mut producer, ["MULTI"].into_iter().chain(adds).chain(["EXEC"]))?;
    poll(
        &mut producer,
        "XPENDING stream group",
        |pending| matches!(pending, Value::Array(summary) if summary.first() == Some(&delivered)),
    )?;
    Ok(began.elapsed().as_secs_f64() * 1e3)
}

/// Repeats a command until its reply is the wanted one.
fn poll(client: &mut Connection, line: &str, is_wanted: impl Fn(&Value) -> bool) -> io::Result<()> {
    let began = Instant::now();
    loop {
        match client.words(line)? {
            reply if is_wanted(&reply) => return Ok(()),
            reply if began.elapsed() > PATIENCE => {
                return Err(io::Error::other(format!("{line} still replies {reply:?}")));
            }
            _ => std::thread::sleep(Duration::from_millis(1)),
        }
    }
}

/// Sends commands in one pipeline. None of them may fail.
fn pipeline(
    connection: &mut Connection,
    lines: impl IntoIterator<Item = impl AsRef<str>>,
) -> io::Result<()> {
    let mut sent = 0;
    for line in lines {
        connection.queue(&line.as_ref().split(' ').collect::<Vec<_>>());
        sent += 1;
    }
    connection.flush()?;
    (0..sent).try_for_each(|_| match connection.receive()? {
        Value::Error(error) => Err(io::Error::other(format!("a command failed: {error}"))),
        _ => Ok(()),
    })
}
