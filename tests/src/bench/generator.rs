//! The load generator. It decides when clients send; a benchmark says what they send.
//!
//! The clients of a generator share one thread, as in `redis-benchmark`: on a machine of two cores
//! a thread for each would take from the servers what it costs to wake it.
//!
//! A wait counts from when its request was due, so a stall delays all requests that were scheduled
//! during it, and not just the one in flight (no coordinated omission).

use std::io;
use std::net::Ipv4Addr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use tokio::net::TcpStream;
use tokio::time::sleep_until;

/// A connection of a generator's client.
pub type Connection = crate::async_client::Connection<TcpStream>;

/// Maximum overdue requests in one pipeline. Their replies must fit in the socket's buffer.
const MAX_OVERDUE: usize = 1000;

/// When a client sends.
#[derive(Clone, Copy, Debug)]
pub(super) enum Pace {
    /// So many requests, as soon as the last ones are answered.
    Pipeline(u32),
    /// Requests per second of all clients. One that is late sends what is overdue as a pipeline.
    Rate(u32),
}

/// When a load ends, unless it is stopped before.
#[derive(Clone, Copy, Debug)]
pub(super) enum End {
    /// After so many requests of all clients.
    Requests(u64),
    /// By the clock, so that a slow system is not measured for longer than a fast one.
    Time(Duration),
    Never,
}

/// A request that is due.
#[derive(Clone, Copy)]
pub(super) struct Due {
    /// Counts from 0, over all clients.
    pub(super) number: u64,
    pub(super) at: Instant,
}

/// One load. Its time runs from its creation.
pub(super) struct Generator {
    pace: Pace,
    end: End,
    began: Instant,
    next_number: AtomicU64,
    stopped: OnceLock<Instant>,
}

impl Generator {
    pub(super) fn new(pace: Pace, end: End) -> Generator {
        let began = Instant::now();
        Generator { pace, end, began, next_number: AtomicU64::new(0), stopped: OnceLock::new() }
    }

    /// Ends the load once the requests that are due have been answered. Returns its length.
    pub(super) fn stop(&self) -> Duration {
        self.stopped.get_or_init(Instant::now).duration_since(self.began)
    }

    /// Runs the load, and returns its length. `exchange` sends requests and awaits their replies.
    pub(super) async fn run<C>(
        &self,
        clients: &mut [C],
        exchange: impl AsyncFn(&mut C, &[Due]) -> io::Result<()>,
    ) -> io::Result<Duration> {
        let count = clients.len() as u64;
        let run_client = async |(id, client): (u64, &mut C)| {
            // The clients take turns.
            let mut turn = id;
            loop {
                let requests = self.next_requests(turn, count).await;
                if requests.is_empty() {
                    return Ok::<(), io::Error>(());
                }
                turn += count * requests.len() as u64;
                exchange(client, &requests).await?;
            }
        };
        try_join_all((0..).zip(clients).map(run_client)).await?;
        Ok(self.stop())
    }

    /// Waits until requests of a client are due. There are none at the end of the load.
    async fn next_requests(&self, turn: u64, clients: u64) -> Vec<Due> {
        match self.pace {
            Pace::Pipeline(depth) => {
                let now = Instant::now();
                (0..depth).map_while(|_| self.request(now)).collect()
            }
            Pace::Rate(rate) => {
                let due =
                    |later: u64| self.began + Duration::from_secs(turn + later * clients) / rate;
                sleep_until(due(0).into()).await;
                let now = Instant::now().max(due(0));
                let overdue = (0..).take(MAX_OVERDUE).map(due).take_while(|at| *at <= now);
                overdue.map_while(|at| self.request(at)).collect()
            }
        }
    }

    fn request(&self, at: Instant) -> Option<Due> {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let is_before_end = match self.end {
            End::Requests(count) => number < count,
            End::Time(length) => at < self.began + length,
            End::Never => true,
        };
        let is_before_stop = self.stopped.get().is_none_or(|stopped| at < *stopped);
        (is_before_end && is_before_stop).then_some(Due { number, at })
    }
}

/// Runs clients on this thread.
pub(super) fn block_on<T>(clients: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(clients)
}

/// Connects to a port of loopback.
pub(super) async fn connect(port: u16) -> io::Result<Connection> {
    let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    socket.set_nodelay(true)?;
    Ok(Connection::over(socket))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paced_clients_take_turns_at_even_intervals() {
        let generator = Generator::new(Pace::Rate(1000), End::Time(Duration::from_millis(7)));
        let mut clients = [Vec::new(), Vec::new(), Vec::new()];
        let note = async |times: &mut Vec<u128>, requests: &[Due]| {
            times.extend(requests.iter().map(|it| (it.at - generator.began).as_millis()));
            Ok(())
        };
        block_on(generator.run(&mut clients, note)).unwrap();
        assert_eq!(clients, [vec![0, 3, 6], vec![1, 4], vec![2, 5]]);
    }
}
