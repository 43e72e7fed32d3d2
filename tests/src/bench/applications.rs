//! What applications send: transactions, scripts, a queue, a stream and messages, from 50 clients,
//! beside a Redis with `appendfsync always`.

use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::ScopedJoinHandle;
use std::time::Instant;

use bytes::BytesMut;
use neokv_resp::client::encode_command;

use super::Size;
use super::columns::{self, Column, column, number};
use super::figures::verdict;
use super::median;
use super::redis_benchmark::{Commands, KEY_SPACE, Load, generator_over, rate_of};
use super::scaled;
use crate::client::Connection;
use crate::process::Server;

const CLIENTS: u32 = 50;
const SUBSCRIBERS: u32 = 100;
/// SETs of one transaction.
const SETS: usize = 10;
/// Fewer requests than this say nothing, whatever the scale.
const FEWEST: u32 = 200;
/// 64 bytes, as in the other tables.
const VALUE: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
const SCRIPT: &str = "return redis.call('INCR', KEYS[1])";
const DIGEST: &str = "61636018f4e6b5817b89791bbed242f93fa089e3";

/// A row of the table.
struct Test {
    name: &'static str,
    requests: u32,
    /// The ratio that NeoKV is meant to reach.
    target: f64,
    /// Sends so many requests, and returns the rate.
    run: fn(&Server, u32) -> io::Result<f64>,
}

const TESTS: [Test; 5] = [
    Test { name: "MULTI of 10 SETs", requests: 12_000, target: 0.5, run: transactions },
    Test { name: "EVALSHA of one INCR", requests: 40_000, target: 0.5, run: scripts },
    Test { name: "jobs through LPUSH and BRPOP", requests: 20_000, target: 0.5, run: queue },
    Test { name: "XADD", requests: 40_000, target: 0.5, run: stream },
    Test { name: "messages to 100 subscribers", requests: 20_000, target: 0.7, run: messages },
];

/// The median rates of a test.
struct Row {
    name: &'static str,
    target: f64,
    ours: f64,
    theirs: f64,
}

const COLUMNS: &[Column<Row>] = &[
    column("", "test", 28, |row| row.name.into()),
    column("per second", "NeoKV", 9, |row| number(Some(row.ours), 0)),
    column("per second", "Redis", 9, |row| number(Some(row.theirs), 0)),
    column("per second", "ratio", 5, |row| number(Some(row.ours / row.theirs), 2)),
    column("per second", "target", 6, |row| number(Some(row.target), 2)),
    column("", "verdict", 7, |row| verdict(row.ours / row.theirs >= row.target).into()),
];

/// Measures all rows, NeoKV started with these further arguments, and tells each line.
pub fn measure(neokv: &[&str], size: Size, mut tell: impl FnMut(&str)) -> io::Result<()> {
    let neokv = Server::neokv(neokv)?;
    let redis = Server::redis(&["--appendonly", "yes", "--appendfsync", "always"])?;
    tell(&columns::header(COLUMNS));
    for Test { name, requests, target, run } in TESTS {
        let requests = scaled(requests, size.scale).max(FEWEST);
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for _ in 0..size.rounds {
            theirs.push(run(&redis, requests)?);
            ours.push(run(&neokv, requests)?);
        }
        let row = Row { name, target, ours: median(ours), theirs: median(theirs) };
        tell(&columns::line(COLUMNS, &row));
    }
    Ok(())
}

/// `redis-benchmark`, ready to send one command again and again.
fn sender(server: &Server, clients: u32, requests: u32, words: &'static [&'static str]) -> Command {
    let load = Load { commands: Commands::Words(words), clients, pipeline: 1, requests };
    generator_over(server, &load, requests, KEY_SPACE)
}

fn scripts(server: &Server, requests: u32) -> io::Result<f64> {
    server.connect()?.call(&["SCRIPT", "LOAD", SCRIPT])?;
    rate_of(sender(server, CLIENTS, requests, &["EVALSHA", DIGEST, "1", "counter:__rand_int__"]))
}

fn stream(server: &Server, requests: u32) -> io::Result<f64> {
    rate_of(sender(server, CLIENTS, requests, &["XADD", "stream", "*", "field", VALUE]))
}

/// Half of the clients push, and the others pop.
fn queue(server: &Server, jobs: u32) -> io::Result<f64> {
    let began = Instant::now();
    let mut consumers = sender(server, CLIENTS / 2, jobs, &["BRPOP", "queue", "0"]);
    let mut consumers = consumers.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let pushed = rate_of(sender(server, CLIENTS / 2, jobs, &["LPUSH", "queue", VALUE]));
    if pushed.is_err() {
        consumers.kill()?;
    }
    let status = consumers.wait()?;
    pushed?;
    if !status.success() {
        return Err(io::Error::other(format!("redis-benchmark with BRPOP failed: {status}")));
    }
    Ok(f64::from(jobs) / began.elapsed().as_secs_f64())
}

/// `redis-benchmark` sends only one command, so these clients are our own.
fn transactions(server: &Server, requests: u32) -> io::Result<f64> {
    let clients = (0..CLIENTS).map(|_| server.connect()).collect::<io::Result<Vec<_>>>()?;
    let (sent, began) = (&AtomicU32::new(0), Instant::now());
    std::thread::scope(|scope| {
        join(clients.iter().map(|it| scope.spawn(move || transact(it, sent, requests))).collect())
    })?;
    Ok(f64::from(requests) / began.elapsed().as_secs_f64())
}

/// One client. It compares the replies as bytes, which leaves the processor to the server.
fn transact(connection: &Connection, sent: &AtomicU32, requests: u32) -> io::Result<()> {
    let (queued, done) = ("+QUEUED\r\n".repeat(SETS), "+OK\r\n".repeat(SETS));
    let expected = format!("+OK\r\n{queued}*{SETS}\r\n{done}").into_bytes();
    let (mut socket, mut request) = (connection.socket(), BytesMut::new());
    let mut replies = vec![0; expected.len()];
    while sent.fetch_add(1, Ordering::Relaxed) < requests {
        request.clear();
        encode_command(&["MULTI"], &mut request);
        for _ in 0..SETS {
            let key = format!("key:{:012}", fastrand::u32(..KEY_SPACE));
            encode_command(&["SET", &key, VALUE], &mut request);
        }
        encode_command(&["EXEC"], &mut request);
        socket.write_all(&request)?;
        socket.read_exact(&mut replies)?;
        if replies != expected {
            return Err(io::Error::other(format!("wrong replies: {}", replies.escape_ascii())));
        }
    }
    Ok(())
}

/// The rate is that of delivered messages, until every subscriber has the last one.
fn messages(server: &Server, requests: u32) -> io::Result<f64> {
    let mut subscribers = Vec::new();
    for _ in 0..SUBSCRIBERS {
        let mut connection = server.connect()?;
        connection.words("SUBSCRIBE channel")?;
        subscribers.push(connection);
    }
    let mut message = BytesMut::new();
    encode_command(&["message", "channel", VALUE], &mut message);
    let (bytes, began) = (message.len() as u64 * u64::from(requests), Instant::now());
    std::thread::scope(|scope| {
        let readers = subscribers.iter().map(|it| scope.spawn(move || drain(it, bytes))).collect();
        let sent = rate_of(sender(server, CLIENTS, requests, &["PUBLISH", "channel", VALUE]));
        if sent.is_err() {
            subscribers.iter().try_for_each(|it| it.socket().shutdown(Shutdown::Both))?;
        }
        sent.and(join(readers))
    })?;
    Ok(f64::from(requests) * f64::from(SUBSCRIBERS) / began.elapsed().as_secs_f64())
}

fn drain(subscriber: &Connection, bytes: u64) -> io::Result<()> {
    match io::copy(&mut Read::take(subscriber.socket(), bytes), &mut io::sink())? == bytes {
        true => Ok(()),
        false => Err(io::Error::other("a subscriber was disconnected")),
    }
}

/// Waits for client threads, and returns the first failure.
pub(super) fn join(clients: Vec<ScopedJoinHandle<'_, io::Result<()>>>) -> io::Result<()> {
    let mut clients = clients.into_iter();
    clients.try_for_each(|it| it.join().map_err(|_| io::Error::other("a client panicked"))?)
}
