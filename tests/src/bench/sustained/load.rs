//! The load: loaders on one thread, and paced clients on another, so that they never wait for them.

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use neokv_resp::client::Value;
use tokio::time::{sleep, timeout};

use super::plan::{Kind, Plan, Request, Workload};
use crate::bench::generator::{self, Connection, Due, End, Generator, Pace};

const PACED_CLIENTS: u32 = 8;
const KEY_BYTES: usize = 16;
const STRING_BYTES: usize = 1000;
/// Bytes of a session, and of the value of a field.
const SMALL_BYTES: usize = 100;
const FIELDS: [&[u8]; 10] = [b"0", b"1", b"2", b"3", b"4", b"5", b"6", b"7", b"8", b"9"];
/// The lifetime of a session in seconds, as a number and as an argument.
pub const TTL: (f64, &[u8]) = (5.0, b"5");
const BUSY_BACKOFF: Duration = Duration::from_millis(10);
/// A pipeline that takes longer, with its resends, fails the run.
const PIPELINE_TIMEOUT: Duration = Duration::from_mins(5);

/// Bytes of keys, fields and values in one request.
pub fn user_bytes(request: Request) -> u64 {
    let payload = match request {
        Request::NewString | Request::Overwrite => STRING_BYTES,
        Request::NewHash => FIELDS.iter().map(|name| name.len() + SMALL_BYTES).sum(),
        Request::Session => SMALL_BYTES,
        Request::Increment => 0,
    };
    (KEY_BYTES + payload) as u64
}

/// The replies that a group of clients has received.
#[derive(Default)]
pub struct Tally {
    pub acknowledged: u64,
    pub busy: u64,
    pub unknown: u64,
    pub errors: u64,
    pub first_error: Option<String>,
    /// The longest wait for a final reply.
    pub longest: Duration,
}

impl Tally {
    /// Counts a reply. Returns whether it is final; otherwise the request must be resent.
    fn record(&mut self, reply: Value, wait: Duration) -> bool {
        match reply {
            Value::Error(text) if text.split(' ').next() == Some("BUSY") => {
                self.busy += 1;
                return false;
            }
            Value::Error(text) if text.contains("outcome unknown") => self.unknown += 1,
            Value::Error(text) => {
                self.errors += 1;
                self.first_error.get_or_insert(text);
            }
            _ => self.acknowledged += 1,
        }
        self.longest = self.longest.max(wait);
        true
    }
}

/// What all clients have seen.
#[derive(Default)]
pub struct Stats {
    pub loaders: Tally,
    pub paced: Tally,
    /// Waits of the paced clients since the last sample.
    pub waits: Vec<Duration>,
}

/// The state that clients and sampler share.
pub struct Load {
    pub began: Instant,
    loaders: Group,
    paced: Group,
    /// Keys of a bulk load, which are also those that overwrites choose from.
    keys: u64,
    stats: Mutex<Stats>,
}

/// Clients that send the same kind of request.
struct Group {
    generator: Generator,
    clients: u32,
    request: Request,
}

impl Load {
    pub fn new(plan: &Plan, kind: Kind, workload: Workload) -> Load {
        let data = if kind.is_cluster() { 500_000_000 } else { 1_500_000_000 };
        let clients = if kind.is_cluster() { workload.loaders.1 } else { workload.loaders.0 };
        let keys = (plan.data.unwrap_or(data) / user_bytes(workload.request)).max(1);
        let end = match workload.request {
            Request::NewString | Request::NewHash => End::Requests(keys),
            _ => End::Time(plan.duration),
        };
        let loaders = Group {
            generator: Generator::new(workload.pace, end),
            clients: plan.loaders.unwrap_or(clients),
            request: workload.request,
        };
        let rate = u32::from(plan.paced_rate);
        let paced = Group {
            generator: Generator::new(Pace::Rate(rate), End::Never),
            clients: PACED_CLIENTS.min(rate),
            request: Request::Increment,
        };
        Load { began: Instant::now(), loaders, paced, keys, stats: Mutex::default() }
    }

    pub fn stats(&self) -> MutexGuard<'_, Stats> {
        self.stats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends the load once the requests that are due have been answered.
    pub fn stop(&self) {
        self.loaders.generator.stop();
        self.paced.generator.stop();
    }

    /// Runs all clients, spread over these ports. Returns how long the loaders took.
    pub fn run(&self, ports: &[u16]) -> io::Result<Duration> {
        thread::scope(|scope| {
            let paced = scope.spawn(|| generator::block_on(self.run_group(&self.paced, ports)));
            let length = generator::block_on(self.run_group(&self.loaders, ports));
            self.stop();
            paced.join().map_err(|_| io::Error::other("the paced clients panicked"))??;
            length
        })
    }

    async fn run_group(&self, group: &Group, ports: &[u16]) -> io::Result<Duration> {
        let mut clients = Vec::new();
        for (id, port) in (0..group.clients).zip(ports.iter().cycle()) {
            let connection = generator::connect(*port).await?;
            let random = fastrand::Rng::new();
            clients.push(Client { load: self, connection, request: group.request, id, random });
        }
        let exchange = async |client: &mut Client<'_>, due: &[Due]| {
            timeout(PIPELINE_TIMEOUT, client.exchange(due)).await?
        };
        group.generator.run(&mut clients, exchange).await
    }
}

/// A request without a final reply.
struct Pending {
    key: u64,
    due: Instant,
}

struct Client<'a> {
    load: &'a Load,
    connection: Connection,
    request: Request,
    /// Its position in its group.
    id: u32,
    random: fastrand::Rng,
}

impl Client<'_> {
    /// Sends a pipeline, and resends what gets `BUSY` until every request has a final reply.
    async fn exchange(&mut self, due: &[Due]) -> io::Result<()> {
        let pending = due.iter().map(|it| Pending { key: self.key(it.number), due: it.at });
        let mut batch = Vec::from_iter(pending);
        loop {
            for pending in &batch {
                self.queue(&key_name(pending.key));
            }
            self.connection.flush().await?;
            for pending in std::mem::take(&mut batch) {
                let reply = self.connection.receive().await?;
                if !self.record(reply, pending.due.elapsed()) {
                    batch.push(pending);
                }
            }
            if batch.is_empty() {
                return Ok(());
            }
            sleep(BUSY_BACKOFF).await;
        }
    }

    fn key(&mut self, number: u64) -> u64 {
        match self.request {
            Request::NewString | Request::NewHash | Request::Session => number,
            Request::Overwrite => self.random.u64(..self.load.keys),
            Request::Increment => u64::MAX - u64::from(self.id),
        }
    }

    fn record(&self, reply: Value, wait: Duration) -> bool {
        let mut stats = self.load.stats();
        if self.request != Request::Increment {
            return stats.loaders.record(reply, wait);
        }
        let is_final = stats.paced.record(reply, wait);
        stats.waits.extend(is_final.then_some(wait));
        is_final
    }

    fn queue(&mut self, key: &[u8]) {
        let Client { connection, random, .. } = self;
        match self.request {
            Request::Increment => connection.queue(&[b"INCR", key]),
            Request::NewString | Request::Overwrite => {
                connection.queue(&[b"SET", key, &noise::<STRING_BYTES>(random)]);
            }
            Request::Session => {
                connection.queue(&[b"SET", key, &noise::<SMALL_BYTES>(random), b"EX", TTL.1]);
            }
            Request::NewHash => {
                let values = FIELDS.map(|name| (name, noise::<SMALL_BYTES>(random)));
                let fields = values.iter().flat_map(|(name, value)| [*name, value]);
                connection.queue(&[b"HSET", key].into_iter().chain(fields).collect::<Vec<_>>());
            }
        }
    }
}

fn noise<const BYTES: usize>(random: &mut fastrand::Rng) -> [u8; BYTES] {
    let mut bytes = [0; BYTES];
    random.fill(&mut bytes);
    bytes
}

/// The key with this number. Multiplying by an odd constant permutes the numbers: keys in order
/// would spare an LSM tree its compactions.
fn key_name(number: u64) -> [u8; KEY_BYTES] {
    let bits = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    std::array::from_fn(|digit| b'a' + ((bits >> (60 - 4 * digit)) & 15) as u8)
}

#[cfg(test)]
mod tests {
    use super::{Duration, Tally, Value};

    #[test]
    fn only_busy_is_resent() {
        let mut tally = Tally::default();
        let is_final = ["BUSY queue", "ERR outcome unknown", "BUSYKEY", "TRYAGAIN"]
            .map(|text| tally.record(Value::Error(text.into()), Duration::ZERO));
        assert_eq!(is_final, [false, true, true, true]);
        assert_eq!((tally.acknowledged, tally.busy, tally.unknown, tally.errors), (0, 1, 1, 2));
    }
}
