//! Runs one workload on one system. The sampler has its own thread, so that a slow directory
//! listing or `DBSIZE` does not count as the clients' latency.

use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, mem, thread};

use neokv_resp::client::Value;

use super::load::{Load, Stats, TTL, Tally, user_bytes};
use super::plan::{Kind, Plan, Request, Workload};
use super::systems::System;
use crate::bench::procfs::{bytes_in, own_processor_time, peak_bytes, written_bytes};
use crate::process::Server;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// A system is idle once it writes less than `IDLE_MB` during this many samples.
const IDLE_SAMPLES: usize = 3;
const IDLE_MB: f64 = 0.3;
/// Final samples under load from which the keys stored per live key are taken.
const KEY_SAMPLES: usize = 10;

#[expect(clippy::cast_precision_loss, reason = "counts stay far below 2^53")]
pub fn float(count: u64) -> f64 {
    count as f64
}

/// The quotient, unless the divisor is 0.
pub fn ratio(dividend: f64, divisor: f64) -> Option<f64> {
    (divisor > 0.0).then(|| dividend / divisor)
}

/// Percentiles by nearest rank, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Latency {
    pub p50: f64,
    pub p99: f64,
    pub longest: f64,
}

impl Latency {
    fn of(waits: &mut [Duration]) -> Option<Latency> {
        waits.sort_unstable();
        let at = |percent: usize| {
            let index = (waits.len() * percent).div_ceil(100).checked_sub(1)?;
            Some(waits.get(index)?.as_secs_f64() * 1e3)
        };
        Some(Latency { p50: at(50)?, p99: at(99)?, longest: at(100)? })
    }
}

/// The state at one time. Counts are totals since the start of the workload.
#[derive(Clone, Copy, Default)]
pub struct Sample {
    pub seconds: f64,
    pub acknowledged: f64,
    pub busy: f64,
    /// The loaders' writes per second since the previous sample.
    pub rate: f64,
    /// Of the paced requests that were answered since the previous sample.
    pub latency: Option<Latency>,
    pub written_mb: f64,
    pub disk_mb: f64,
    /// Sessions that are stored, and those that are live.
    pub keys: Option<(f64, f64)>,
}

/// The result of one workload on one system.
pub struct Run {
    pub server: &'static str,
    pub kind: Kind,
    pub workload: Workload,
    /// How long the loaders took. The samples go on until the system is idle.
    pub seconds: f64,
    pub samples: Vec<Sample>,
    pub is_settled: bool,
    pub loaders: Tally,
    pub paced: Tally,
    pub latency: Option<Latency>,
    pub peak_mib: f64,
    /// CPU time of the load generator.
    pub generator: Duration,
}

impl Run {
    pub fn measure(
        plan: &Plan,
        (server, kind): (&'static str, Kind),
        system: &System,
        workload: Workload,
    ) -> io::Result<Run> {
        let (stores, cpu_before) = (system.stores()?, own_processor_time()?);
        let mut sampler = Sampler {
            stores: &stores,
            written_before: stores.iter().copied().map(written_bytes).collect::<Result<_, _>>()?,
            // Kvrocks answers DBSIZE from its last scan.
            counts_keys: workload.request == Request::Session && kind != Kind::Kvrocks,
            load: Arc::new(Load::new(plan, kind, workload)),
            samples: Vec::new(),
            waits: Vec::new(),
        };
        let seconds = sampler.run_load()?.as_secs_f64();
        let generator = own_processor_time()?.saturating_sub(cpu_before);
        let is_settled = sampler.settle(plan.settle)?;
        let Stats { loaders, paced, .. } = mem::take(&mut *sampler.load.stats());
        let peak = stores.iter().try_fold(0, |most, it| peak_bytes(it).map(|it| it.max(most)))?;
        Ok(Run {
            server,
            kind,
            workload,
            seconds,
            samples: sampler.samples,
            is_settled,
            loaders,
            paced,
            latency: Latency::of(&mut sampler.waits),
            peak_mib: float(peak >> 20),
            generator,
        })
    }

    /// Megabytes of the loaders' acknowledged keys and values.
    pub fn user_mb(&self) -> f64 {
        float(self.loaders.acknowledged * user_bytes(self.workload.request)) / 1e6
    }

    /// Keys stored per live key at the end of the load.
    pub fn stored_per_live(&self) -> Option<f64> {
        let loaded = self.samples.iter().rev().filter(|it| it.seconds <= self.seconds);
        let keys = loaded.take(KEY_SAMPLES).filter_map(|it| it.keys);
        ratio(keys.clone().map(|it| it.0).sum(), keys.map(|it| it.1).sum())
    }
}

struct Sampler<'a> {
    stores: &'a [&'a Server],
    written_before: Vec<u64>,
    counts_keys: bool,
    load: Arc<Load>,
    samples: Vec<Sample>,
    waits: Vec<Duration>,
}

impl Sampler<'_> {
    /// Samples while another thread runs the load. Returns how long the loaders took.
    fn run_load(&mut self) -> io::Result<Duration> {
        let ports: Vec<u16> = self.stores.iter().map(|store| store.port()).collect();
        let load = Arc::clone(&self.load);
        thread::scope(|scope| {
            let clients = scope.spawn(|| load.run(&ports));
            while !clients.is_finished() {
                if let Err(error) = self.sample() {
                    load.stop();
                    return Err(error);
                }
            }
            clients.join().map_err(|_| io::Error::other("the load generator panicked"))?
        })
    }

    /// Samples until the system is idle. Returns `false` if `limit` passes first.
    fn settle(&mut self, limit: Duration) -> io::Result<bool> {
        let deadline = Instant::now() + limit;
        loop {
            self.sample()?;
            let window = self.samples.last_chunk::<{ IDLE_SAMPLES + 1 }>();
            let is_idle =
                window.is_some_and(|[old, .., new]| new.written_mb - old.written_mb < IDLE_MB);
            if is_idle || Instant::now() >= deadline {
                return Ok(is_idle);
            }
        }
    }

    /// Waits for one interval, and takes a sample.
    fn sample(&mut self) -> io::Result<()> {
        thread::sleep(SAMPLE_INTERVAL);
        let (mut written, mut disk) = (0, 0);
        for (store, before) in self.stores.iter().zip(&self.written_before) {
            written = written.max(written_bytes(store)?.saturating_sub(*before));
            disk = disk.max(bytes_in(store.data()));
        }
        let stored = self.stored_keys();
        let mut stats = self.load.stats();
        let seconds = self.load.began.elapsed().as_secs_f64();
        let (acknowledged, busy) = (float(stats.loaders.acknowledged), float(stats.loaders.busy));
        let mut waits = mem::take(&mut stats.waits);
        drop(stats);
        let last = self.samples.last().copied().unwrap_or_default();
        let mut sample = Sample {
            seconds,
            acknowledged,
            busy,
            rate: (acknowledged - last.acknowledged) / (seconds - last.seconds),
            latency: Latency::of(&mut waits),
            written_mb: float(written) / 1e6,
            disk_mb: float(disk) / 1e6,
            keys: None,
        };
        sample.keys = stored.map(|stored| (stored, live_keys(&self.samples, &sample)));
        self.samples.push(sample);
        self.waits.append(&mut waits);
        Ok(())
    }

    /// `DBSIZE`, which includes expired keys. An overloaded server may refuse it.
    fn stored_keys(&self) -> Option<f64> {
        let store = self.stores.first().filter(|_| self.counts_keys)?;
        match store.connect().ok()?.words("DBSIZE").ok()? {
            Value::Integer(keys) => u64::try_from(keys).ok().map(float),
            _ => None,
        }
    }
}

/// The writes acknowledged within one TTL before `now`, interpolated between samples.
fn live_keys(earlier: &[Sample], now: &Sample) -> f64 {
    let cutoff = (now.seconds - TTL.0).max(0.0);
    let next = earlier.get(earlier.partition_point(|it| it.seconds < cutoff)).unwrap_or(now);
    now.acknowledged - next.acknowledged + next.rate * (next.seconds - cutoff)
}

#[cfg(test)]
mod tests {
    use super::{Duration, Latency, Sample, live_keys};

    #[test]
    fn percentiles_are_by_nearest_rank() {
        let mut waits: Vec<_> = (1..=200).rev().map(Duration::from_secs).collect();
        let expected = Latency { p50: 100e3, p99: 198e3, longest: 200e3 };
        assert_eq!(Latency::of(&mut waits), Some(expected));
        assert_eq!(Latency::of(&mut []), None);
    }

    #[test]
    fn live_keys_are_the_writes_of_the_last_five_seconds() {
        let at = |seconds, acknowledged, rate| Sample {
            seconds,
            acknowledged,
            rate,
            ..Sample::default()
        };
        let earlier = [at(2.0, 200.0, 100.0)];
        for (now, live) in [
            (at(3.0, 210.0, 10.0), 210.0),
            (at(6.0, 240.0, 10.0), 140.0),
            (at(12.0, 300.0, 10.0), 50.0),
        ] {
            assert!((live_keys(&earlier, &now) - live).abs() < 1e-9, "at {} s", now.seconds);
        }
    }
}
