//! The load: the same for every system. Each client sends one request, waits for its answer, looks
//! at it, and sends the next.

use std::cell::RefCell;
use std::io;
use std::time::Duration;

use super::client::Client;
use super::systems::System;
use crate::bench::generator::{Due, End, Generator, Pace};
use crate::bench::procfs::own_processor_time;

/// Keys that the clients choose from.
const KEYS: u32 = 20_000;
/// Bytes of each value.
pub(super) const VALUE: usize = 64;
/// Writes in a pipeline.
const PIPELINE: u32 = 256;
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
    let mut clients = system.clients(FILLERS).await?;
    let generator = Generator::new(Pace::Pipeline(1), End::Requests(KEYS.into()));
    send(&generator, &mut clients, Request::Set, |number| number).await.map(drop)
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
    let depth = if request == Request::Pipeline { PIPELINE } else { 1 };
    let generator = Generator::new(Pace::Pipeline(depth), End::Time(time));
    let times = send(&generator, &mut connected, request, random_key(seed)).await?;
    let elapsed = generator.stop();
    let after = spent()?;
    let spent = (after.0.saturating_sub(before.0), after.1.saturating_sub(before.1));
    Ok(Round::of(times, elapsed, spent))
}

/// The clients write random keys at a fixed rate per second. Returns how many they wrote.
pub(super) async fn paced(clients: &mut [Client], rate: u32, time: Duration) -> io::Result<u64> {
    let generator = Generator::new(Pace::Rate(rate), End::Time(time));
    let times = send(&generator, clients, Request::Set, random_key(0)).await?;
    Ok(times.len() as u64)
}

/// Chooses the key of a request by its number.
fn random_key(seed: u64) -> impl Fn(u64) -> u64 {
    move |number| fastrand::Rng::with_seed(number ^ (seed << 32)).u32(..KEYS).into()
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

/// Runs a load, and returns the time that each answer took.
async fn send(
    generator: &Generator,
    clients: &mut [Client],
    request: Request,
    key_of: impl Fn(u64) -> u64,
) -> io::Result<Vec<Duration>> {
    let value = "v".repeat(VALUE);
    let times = RefCell::new(Vec::new());
    let exchange = async |client: &mut Client, due: &[Due]| {
        let keys = Vec::from_iter(due.iter().map(|it| format!("key:{:012}", key_of(it.number))));
        // Paced clients may have several requests due, which go one by one.
        let at_once = if request == Request::Pipeline { keys.len() } else { 1 };
        for keys in keys.chunks(at_once) {
            match (request, keys) {
                (Request::Set, [key]) => client.set(key, &value).await?,
                (Request::Get, [key]) => client.get(key).await?,
                (Request::Script, [key]) => client.swap(key, &value).await?,
                (Request::Transaction, [key]) => client.update(key, &value).await?,
                _ => client.set_all(keys, &value).await?,
            }
        }
        times.borrow_mut().extend(due.iter().map(|it| it.at.elapsed()));
        Ok(())
    };
    generator.run(clients, exchange).await?;
    Ok(times.into_inner())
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
