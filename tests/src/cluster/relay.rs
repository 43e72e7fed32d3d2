//! Distance between servers that run on one machine: a TCP relay that delays each direction by
//! half a round trip.
//!
//! ```text
//!   peer ──▶ advertised port: relay ──▶ the port that the server binds
//! ```
//!
//! Each read is timed by itself, so any number of messages are in flight, as on a real link.
//! Connecting is not delayed. The kernel's netem would cost less, but needs root and is missing
//! from many kernels. The relay is a program of its own, `relay`, so that it can run in the network
//! namespace of its server, where a partition cuts it off together with the server.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::process::Command;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};

use super::machine::run;
use crate::process::{Server, built_binary, free_port};

/// Maximum bytes in flight in one direction, like a TCP window: 1.6 GB/s at a round trip of 10 ms.
const WINDOW: usize = 8 << 20;
/// Minimum free space for a read.
const READ_SIZE: usize = 64 << 10;
/// The longest round trip. Servers take a longer one for a failure.
const MAX_RTT: Duration = Duration::from_secs(1);
/// How often a relay tries to reach a server that is down.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Round trips of which [`probe`] takes the median.
const PROBES: usize = 21;

/// Parses a round-trip time such as `2ms` or `500us`. A bare number is in milliseconds.
pub fn parse_rtt(text: &str) -> Result<Duration, String> {
    match neokv_options::parse_duration(text, Duration::from_millis(1)) {
        Ok(rtt) if rtt <= MAX_RTT => Ok(rtt),
        Ok(_) => Err(format!("the maximum round trip is {MAX_RTT:?}")),
        Err(error) => Err(error.to_string()),
    }
}

/// Whether relays run under `SCHED_FIFO`, which needs root. Otherwise they wait for a core when
/// the servers are busy, which a network does not.
pub fn has_priority() -> bool {
    run(Command::new("chrt").args(["--fifo", "1", "true"])).is_ok()
}

/// Starts a relay from one address to another. `launcher` is what starts a program in their
/// network namespace, and is empty for this one.
pub fn start(
    mut launcher: Vec<OsString>,
    from: SocketAddr,
    to: SocketAddr,
    rtt: Duration,
) -> io::Result<Server> {
    if has_priority() {
        launcher.extend(["chrt", "--fifo", "1"].map(OsString::from));
    }
    launcher.push(built_binary("relay")?.into());
    let arguments = [from.to_string(), to.to_string(), format!("{}ns", rtt.as_nanos())];
    launcher.extend(arguments.map(OsString::from));
    Server::member(launcher, &[], &[], None)
}

/// Measures the median round trip of one byte through a relay.
pub fn probe(rtt: Duration) -> io::Result<Duration> {
    let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let from = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
    let _relay = start(Vec::new(), from, listener.local_addr()?, rtt)?;
    let _sentinel = listener.accept()?;
    let near = (0..10_000).find_map(|_| {
        std::thread::sleep(POLL_INTERVAL);
        std::net::TcpStream::connect(from).ok()
    });
    let near = near.ok_or_else(|| io::Error::other("failed to connect to the relay"))?;
    let (far, _) = listener.accept()?;
    let mut times = Vec::new();
    for _ in 0..PROBES {
        let began = Instant::now();
        for (mut sender, mut receiver) in [(&near, &far), (&far, &near)] {
            sender.write_all(&[0])?;
            receiver.read_exact(&mut [0])?;
        }
        times.push(began.elapsed());
    }
    Ok(*times.select_nth_unstable(PROBES / 2).1)
}

/// Relays every connection from one address to another. Returns only if listening fails.
///
/// It listens only while the server does, because peers act on a refused connection: they elect a
/// leader at once, and know that a request had no effect. An idle connection tells when the server
/// has exited.
pub async fn serve(from: SocketAddr, to: SocketAddr, rtt: Duration) -> io::Result<()> {
    let mut open = None;
    loop {
        let Ok(mut sentinel) = TcpStream::connect(to).await else {
            open = None;
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        };
        let listener = match open.take() {
            Some(listener) => listener,
            None => TcpListener::bind(from).await?,
        };
        let mut ignored = [0; 256];
        loop {
            tokio::select! {
                biased;
                read = sentinel.read(&mut ignored) => if !matches!(read, Ok(1..)) { break },
                // A failure closes both connections, which tells both ends.
                near = listener.accept() => drop(tokio::spawn(relay(near?.0, to, rtt / 2))),
            }
        }
        open = Some(listener);
    }
}

async fn relay(mut near: TcpStream, to: SocketAddr, delay: Duration) -> io::Result<()> {
    let mut far = TcpStream::connect(to).await?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    let ((from_near, to_near), (from_far, to_far)) = (near.split(), far.split());
    tokio::try_join!(forward(from_near, to_far, delay), forward(from_far, to_near, delay)).map(drop)
}

/// Copies one direction until its end, which is delayed like the bytes before it.
async fn forward(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, delay: Duration) -> io::Result<()> {
    let (mut timer, mut buffer) = (Timer::new()?, BytesMut::new());
    // Each read with the time at which it is due. An empty one is the end.
    let mut in_flight = VecDeque::<(Instant, Bytes)>::new();
    let (mut held, mut is_open) = (0, true);
    loop {
        if buffer.capacity() < READ_SIZE {
            buffer.reserve(2 * READ_SIZE);
        }
        tokio::select! {
            biased;
            waited = timer.wait_until(in_flight.front().map(|(due, _)| *due)) => {
                waited?;
                match in_flight.pop_front() {
                    Some((_, bytes)) if !bytes.is_empty() => {
                        held -= bytes.len();
                        to.write_all(&bytes).await?;
                    }
                    _ => return to.shutdown().await,
                }
            }
            read = from.read_buf(&mut buffer), if is_open && held < WINDOW => {
                // A reset ends the stream too, after what was sent before it.
                is_open = read.is_ok_and(|count| count > 0);
                held += buffer.len();
                in_flight.push_back((Instant::now() + delay, buffer.split().freeze()));
            }
        }
    }
}

/// A timer with the kernel's resolution. tokio's own rounds up to whole milliseconds.
struct Timer {
    fd: AsyncFd<OwnedFd>,
    armed_for: Option<Instant>,
}

impl Timer {
    fn new() -> io::Result<Timer> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        #[allow(deprecated, reason = "sound for an `OwnedFd`, and its successor is `unsafe`")]
        let fd = AsyncFd::new(timerfd_create(TimerfdClockId::Monotonic, flags)?)?;
        Ok(Timer { fd, armed_for: None })
    }

    /// Waits until a deadline, or forever without one. It may be cancelled.
    async fn wait_until(&mut self, deadline: Option<Instant>) -> io::Result<()> {
        let Some(deadline) = deadline else { return std::future::pending().await };
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(());
            }
            if self.armed_for.replace(deadline) != Some(deadline) {
                let it_value = Timespec::try_from(left).map_err(io::Error::other)?;
                let once = Itimerspec { it_interval: Timespec::default(), it_value };
                timerfd_settime(self.fd.get_ref(), TimerfdTimerFlags::empty(), &once)?;
            }
            // Arming resets the count of expirations, so it need not be read.
            self.fd.readable().await?.clear_ready();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::time::{Duration, Instant};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::{POLL_INTERVAL, WINDOW, parse_rtt, serve};
    use crate::process::free_port;

    fn free_address() -> SocketAddr {
        ([127, 0, 0, 1], free_port().unwrap()).into()
    }

    /// Starts a server behind a relay. Returns the two ends of a connection, and what keeps the
    /// server listening.
    async fn connect(from: SocketAddr, to: SocketAddr) -> (TcpStream, TcpStream, impl Sized) {
        let server = TcpListener::bind(to).await.unwrap();
        let sentinel = server.accept().await.unwrap();
        loop {
            if let Ok(near) = TcpStream::connect(from).await {
                near.set_nodelay(true).unwrap();
                return (near, server.accept().await.unwrap().0, (server, sentinel));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn connection(rtt: Duration) -> (TcpStream, TcpStream, impl Sized) {
        let (from, to) = (free_address(), free_address());
        tokio::spawn(serve(from, to, rtt));
        connect(from, to).await
    }

    #[tokio::test]
    async fn connections_are_refused_while_the_server_is_down() {
        let (from, to) = (free_address(), free_address());
        tokio::spawn(serve(from, to, Duration::from_millis(2)));
        for _ in 0..2 {
            let (mut near, far, server) = connect(from, to).await;
            drop((far, server));
            assert_eq!(near.read(&mut [0]).await.unwrap(), 0);
            let refused = async {
                while TcpStream::connect(from).await.is_ok() {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            };
            tokio::time::timeout(Duration::from_secs(60), refused).await.unwrap();
        }
    }

    #[tokio::test]
    async fn no_byte_arrives_before_half_a_round_trip() {
        let rtt = Duration::from_millis(20);
        let (mut one, mut other, _server) = connection(rtt).await;
        for _ in 0..2 {
            let mut sent = Vec::new();
            for byte in 0..5 {
                sent.push((byte, Instant::now()));
                one.write_u8(byte).await.unwrap();
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            for (byte, at) in sent {
                assert_eq!(other.read_u8().await.unwrap(), byte);
                assert!(at.elapsed() >= rtt / 2);
            }
            std::mem::swap(&mut one, &mut other);
        }
    }

    #[tokio::test]
    async fn more_than_a_window_arrives_in_order_and_then_the_end() {
        let (mut near, mut far, _server) = connection(Duration::from_millis(100)).await;
        let (mut sent, mut received) = (vec![0; 3 * WINDOW], Vec::new());
        fastrand::Rng::with_seed(1).fill(&mut sent);
        let send = async { near.write_all(&sent).await.and(near.shutdown().await) };
        tokio::try_join!(send, far.read_to_end(&mut received)).unwrap();
        assert!(sent == received);
        // The other direction is still open.
        far.write_u8(7).await.unwrap();
        assert_eq!(near.read_u8().await.unwrap(), 7);
    }

    #[test]
    fn a_round_trip_is_in_milliseconds_unless_it_has_a_unit() {
        for (text, micros) in [("0", 0), ("2", 2_000), ("0.5ms", 500), ("250us", 250)] {
            assert_eq!(parse_rtt(text), Ok(Duration::from_micros(micros)));
        }
        assert_eq!(parse_rtt("2min").unwrap_err(), "the maximum round trip is 1s");
        assert!(parse_rtt("-1ms").unwrap_err().starts_with("expected a duration"));
    }
}
