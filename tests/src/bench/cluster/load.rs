//! The load generator: the same for every system.
//!
//! All clients are tasks of one thread, as in `redis-benchmark`: on a machine of two cores a thread
//! for each would take from the servers what it costs to wake it. Each client sends one request,
//! waits for its answer, looks at it, and sends the next. A round ends by the clock, so that a slow
//! system is not measured for longer than a fast one.

use std::cell::Cell;
use std::io;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;

use super::client::Client;
use super::systems::System;
use crate::bench::procfs::own_processor_time;

/// Keys that the clients choose from.
const KEYS: u32 = 20_000;
/// Bytes of each value.
pub(super) const VALUE: usize = 64;
/// Writes in a pipeline.
const PIPELINE: usize = 256;
/// Clients that write every key once.
const FILLERS: u32 = 256;

/// What is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// A value is written, and is on the disks of a majority when the answer comes.
    Set,
    /// A value is read, as new as the latest write that was answered before.
    Get,
    /// A script reads a key and writes it.
    Script,
    /// A key is read, and then written unless it has changed: two exchanges that count as one
    /// request.
    Transaction,
    /// Many values of random keys are written at once; each counts as a request.
    Pipeline,
}

/// What one round has shown.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Round {
    /// Requests a second.
    pub rate: f64,
    /// The time that half of the answers took at most, milliseconds.
    pub p50: f64,
    /// The same of 99 in 100.
    pub p99: f64,
    /// Processor time of all processes of the system for each request, microseconds.
    pub processor_us: f64,
    /// The same of the load generator and the relays.
    pub generator_us: f64,
}

/// Writes every key once, so that reads find something.
pub async fn fill(system: &System) -> io::Result<()> {
    let next = Cell::new(0);
    let key = |_: &mut fastrand::Rng| {
        let key = next.get();
        next.set(key + 1);
        (key < KEYS).then_some(key)
    };
    clients(&mut system.clients(FILLERS).await?, Request::Set, 0, key).await.map(drop)
}

/// So many clients send requests for so long.
pub async fn round(
    system: &System,
    request: Request,
    count: u32,
    time: Duration,
    seed: u64,
) -> io::Result<Round> {
    let mut connected = system.clients(count).await?;
    let spent = || -> io::Result<_> {
        Ok((system.processor_time()?, own_processor_time()? + system.relay_time()?))
    };
    let before = spent()?;
    let began = Instant::now();
    let key = |random: &mut fastrand::Rng| (began.elapsed() < time).then(|| random.u32(..KEYS));
    let times = clients(&mut connected, request, seed, key).await?;
    let elapsed = began.elapsed();
    let after = spent()?;
    let spent = (after.0.saturating_sub(before.0), after.1.saturating_sub(before.1));
    Ok(Round::of(times, elapsed, spent))
}

/// The clients write random keys at a fixed rate per second. Returns how many they wrote.
pub(super) async fn paced(clients: &mut [Client], rate: u32, time: Duration) -> io::Result<u64> {
    let (began, step) = (tokio::time::Instant::now(), Duration::from_secs(1) / rate);
    let (value, turns) = ("v".repeat(VALUE), clients.len());
    let write = async |(number, client): (u32, &mut Client)| {
        let (mut random, mut written) = (fastrand::Rng::with_seed(number.into()), 0);
        let times = (number..).step_by(turns).map(|turn| step * turn);
        for at in times.take_while(|at| *at < time) {
            tokio::time::sleep_until(began + at).await;
            client.set(&format!("key:{:012}", random.u32(..KEYS)), &value).await?;
            written += 1;
        }
        Ok::<u64, io::Error>(written)
    };
    Ok(try_join_all((0..).zip(clients).map(write)).await?.into_iter().sum())
}

impl Round {
    /// Of the time that each answer took, the length of the round, and the processor time of system
    /// and generator.
    fn of(mut times: Vec<Duration>, elapsed: Duration, spent: (Duration, Duration)) -> Round {
        times.sort_unstable();
        let count = times.len().max(1);
        let at = |share: usize| {
            let place = (count * share).div_ceil(100).saturating_sub(1);
            times.get(place).map_or(0.0, |time| time.as_secs_f64() * 1e3)
        };
        let each = |spent: Duration| spent.as_secs_f64() * 1e6 / count as f64;
        Round {
            rate: times.len() as f64 / elapsed.as_secs_f64(),
            p50: at(50),
            p99: at(99),
            processor_us: each(spent.0),
            generator_us: each(spent.1),
        }
    }
}

/// Lets each client send requests while `key` has a key for it; returns the time that each answer
/// took.
async fn clients(
    connected: &mut [Client],
    request: Request,
    seed: u64,
    key: impl Fn(&mut fastrand::Rng) -> Option<u32>,
) -> io::Result<Vec<Duration>> {
    let seeded = |number: u64| fastrand::Rng::with_seed(seed ^ (number << 32));
    let clients = (0..).zip(connected);
    let clients = clients.map(|(number, client)| one(client, request, seeded(number), &key));
    Ok(try_join_all(clients).await?.concat())
}

/// One client: the time that each of its answers took.
async fn one(
    client: &mut Client,
    request: Request,
    mut random: fastrand::Rng,
    key: impl Fn(&mut fastrand::Rng) -> Option<u32>,
) -> io::Result<Vec<Duration>> {
    let value = "v".repeat(VALUE);
    let mut times = Vec::new();
    let mut keys = std::iter::from_fn(|| key(&mut random)).map(|key| format!("key:{key:012}"));
    while let Some(key) = keys.next() {
        let (began, mut requests) = (Instant::now(), 1);
        match request {
            Request::Set => client.set(&key, &value).await?,
            Request::Get => client.get(&key).await?,
            Request::Script => client.swap(&key, &value).await?,
            Request::Transaction => client.update(&key, &value).await?,
            Request::Pipeline => {
                let keys: Vec<String> =
                    std::iter::once(key).chain(&mut keys).take(PIPELINE).collect();
                client.set_all(&keys, &value).await?;
                requests = keys.len();
            }
        }
        times.extend(std::iter::repeat_n(began.elapsed(), requests));
    }
    Ok(times)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Round;

    #[test]
    fn a_round_has_the_times_of_its_answers_and_the_cost_of_each() {
        let times = (1..=200).rev().map(Duration::from_millis).collect();
        let spent = (Duration::from_millis(20), Duration::from_millis(2));
        let round = Round::of(times, Duration::from_secs(2), spent);
        let expected =
            Round { rate: 100.0, p50: 100.0, p99: 198.0, processor_us: 100.0, generator_us: 10.0 };
        assert_eq!(round, expected);
        assert_eq!(Round::of(Vec::new(), Duration::from_secs(1), spent).p99, 0.0);
    }
}
