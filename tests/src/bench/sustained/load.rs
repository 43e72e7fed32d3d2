//! The load generator: loaders and paced clients, all on one thread to leave the cores to the
//! server.
//!
//! Every wait counts from when the request was due, so a stall delays all requests that were
//! scheduled during it, not just the one in flight (no coordinated omission).

use std::io;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use neokv_resp::client::Value;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until, timeout};

use super::plan::{Kind, Pace, Plan, Request, Workload};
use crate::async_client::Connection;

const PACED_CLIENTS: u32 = 8;
const KEY_BYTES: usize = 16;
const STRING_BYTES: usize = 1000;
/// Bytes of a session, and of the value of a field.
const SMALL_BYTES: usize = 100;
const FIELDS: [&[u8]; 10] = [b"0", b"1", b"2", b"3", b"4", b"5", b"6", b"7", b"8", b"9"];
/// The lifetime of a session in seconds, as a number and as an argument.
pub const TTL: (f64, &[u8]) = (5.0, b"5");
/// Maximum overdue requests in one pipeline. Their replies must fit in the socket's buffer.
const MAX_OVERDUE: usize = 1000;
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
    workload: Workload,
    loaders: u32,
    paced_rate: u32,
    duration: Duration,
    /// Keys of a bulk load, which are also those that overwrites choose from.
    keys: u64,
    next_key: AtomicU64,
    /// Requests that are due later are not sent.
    end: OnceLock<Instant>,
    stats: Mutex<Stats>,
}

impl Load {
    pub fn new(plan: &Plan, kind: Kind, workload: Workload) -> Load {
        let (data, loaders) = if kind.is_cluster() {
            (500_000_000, workload.loaders.1)
        } else {
            (1_500_000_000, workload.loaders.0)
        };
        Load {
            began: Instant::now(),
            workload,
            loaders: plan.loaders.unwrap_or(loaders),
            paced_rate: plan.paced_rate.into(),
            duration: plan.duration,
            keys: (plan.data.unwrap_or(data) / user_bytes(workload.request)).max(1),
            next_key: AtomicU64::new(0),
            end: OnceLock::new(),
            stats: Mutex::default(),
        }
    }

    pub fn stats(&self) -> MutexGuard<'_, Stats> {
        self.stats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends the load once the requests that are due have been answered. Returns its length.
    pub fn stop(&self) -> Duration {
        self.end.get_or_init(Instant::now).duration_since(self.began)
    }

    /// Runs all clients, spread over these ports. Returns how long the loaders took.
    pub fn run(self: &Arc<Self>, ports: &[u16]) -> io::Result<Duration> {
        let spawn = |clients: u32, request, pace| -> JoinSet<_> {
            let start = |(id, &port)| {
                let random = fastrand::Rng::new();
                Client { load: Arc::clone(self), request, id, clients, random }.run(port, pace)
            };
            (0..clients).zip(ports.iter().cycle()).map(start).collect()
        };
        // The default of 61 would run a pipeline of every loader between two polls of the sockets,
        // and add that time to the paced clients' latency.
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.event_interval(4).enable_all().build()?.block_on(async {
            let rate = self.paced_rate;
            let paced = spawn(PACED_CLIENTS.min(rate), Request::Increment, Pace::Rate(rate));
            join(spawn(self.loaders, self.workload.request, self.workload.pace)).await?;
            let elapsed = self.stop();
            join(paced).await.map(|()| elapsed)
        })
    }
}

async fn join(mut clients: JoinSet<io::Result<()>>) -> io::Result<()> {
    while let Some(result) = clients.join_next().await {
        result??;
    }
    Ok(())
}

/// A request without a final reply.
struct Pending {
    key: u64,
    due: Instant,
}

struct Client {
    load: Arc<Load>,
    request: Request,
    /// Its position among the `clients` of its group.
    id: u32,
    clients: u32,
    random: fastrand::Rng,
}

impl Client {
    async fn run(mut self, port: u16, pace: Pace) -> io::Result<()> {
        let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        socket.set_nodelay(true)?;
        let (mut connection, mut sent) = (Connection::over(socket), 0);
        loop {
            let batch = self.next_batch(pace, sent).await;
            if batch.is_empty() {
                return Ok(());
            }
            sent += batch.len() as u64;
            timeout(PIPELINE_TIMEOUT, self.exchange(&mut connection, batch)).await??;
        }
    }

    /// Waits until requests are due, and returns them. Empty at the end of the load.
    async fn next_batch(&mut self, pace: Pace, sent: u64) -> Vec<Pending> {
        match pace {
            Pace::Pipeline(depth) => {
                let now = Instant::now();
                (0..depth).map_while(|_| self.next_request(now)).collect()
            }
            Pace::Rate(rate) => {
                let (began, id, clients) = (self.load.began, self.id, self.clients);
                let due = |turn| began + due_after(turn, id, clients, rate);
                sleep_until(due(sent).into()).await;
                let now = Instant::now().max(due(sent));
                let overdue = (sent..).take(MAX_OVERDUE).map(due).take_while(|it| *it <= now);
                overdue.map_while(|due| self.next_request(due)).collect()
            }
        }
    }

    fn next_request(&mut self, due: Instant) -> Option<Pending> {
        let load = &self.load;
        let new_key = || load.next_key.fetch_add(1, Ordering::Relaxed);
        let is_in_time = due < load.began + load.duration;
        let key = match self.request {
            Request::NewString | Request::NewHash => Some(new_key()).filter(|it| *it < load.keys),
            Request::Overwrite => is_in_time.then(|| self.random.u64(..load.keys)),
            Request::Session => is_in_time.then(new_key),
            Request::Increment => Some(u64::MAX - u64::from(self.id)),
        }?;
        load.end.get().is_none_or(|end| due < *end).then_some(Pending { key, due })
    }

    /// Sends a pipeline, and resends what gets `BUSY` until every request has a final reply.
    async fn exchange(
        &mut self,
        connection: &mut Connection<TcpStream>,
        mut batch: Vec<Pending>,
    ) -> io::Result<()> {
        loop {
            for pending in &batch {
                self.queue(connection, &key_name(pending.key));
            }
            connection.flush().await?;
            for pending in std::mem::take(&mut batch) {
                let reply = connection.receive().await?;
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

    fn record(&self, reply: Value, wait: Duration) -> bool {
        let mut stats = self.load.stats();
        if self.request != Request::Increment {
            return stats.loaders.record(reply, wait);
        }
        let is_final = stats.paced.record(reply, wait);
        stats.waits.extend(is_final.then_some(wait));
        is_final
    }

    fn queue(&mut self, connection: &mut Connection<TcpStream>, key: &[u8]) {
        match self.request {
            Request::Increment => connection.queue(&[b"INCR", key]),
            Request::NewString | Request::Overwrite => {
                connection.queue(&[b"SET", key, &self.noise::<STRING_BYTES>()]);
            }
            Request::Session => {
                connection.queue(&[b"SET", key, &self.noise::<SMALL_BYTES>(), b"EX", TTL.1]);
            }
            Request::NewHash => {
                let values = FIELDS.map(|name| (name, self.noise::<SMALL_BYTES>()));
                let fields = values.iter().flat_map(|(name, value)| [*name, value]);
                connection.queue(&[b"HSET", key].into_iter().chain(fields).collect::<Vec<_>>());
            }
        }
    }

    fn noise<const BYTES: usize>(&mut self) -> [u8; BYTES] {
        let mut bytes = [0; BYTES];
        self.random.fill(&mut bytes);
        bytes
    }
}

/// When a client's request number `turn` is due. The clients take turns at even intervals.
fn due_after(turn: u64, id: u32, clients: u32, rate: u32) -> Duration {
    Duration::from_secs(turn * u64::from(clients) + u64::from(id)) / rate
}

/// The key with this number. Multiplying by an odd constant permutes the numbers: keys in order
/// would spare an LSM tree its compactions.
fn key_name(number: u64) -> [u8; KEY_BYTES] {
    let bits = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    std::array::from_fn(|digit| b'a' + ((bits >> (60 - 4 * digit)) & 15) as u8)
}

#[cfg(test)]
mod tests {
    use super::{Duration, Tally, Value, due_after};

    #[test]
    fn paced_clients_share_the_rate_evenly() {
        assert_eq!(due_after(0, 1, 8, 800), Duration::from_micros(1250));
        assert_eq!(due_after(100, 0, 8, 800), Duration::from_secs(1));
    }

    #[test]
    fn only_busy_is_resent() {
        let mut tally = Tally::default();
        let is_final = ["BUSY queue", "ERR outcome unknown", "BUSYKEY", "TRYAGAIN"]
            .map(|text| tally.record(Value::Error(text.into()), Duration::ZERO));
        assert_eq!(is_final, [false, true, true, true]);
        assert_eq!((tally.acknowledged, tally.busy, tally.unknown, tally.errors), (0, 1, 1, 2));
    }
}
