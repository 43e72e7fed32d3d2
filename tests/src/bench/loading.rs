//! Loading four times as much data as the server may keep in memory, beside Kvrocks: the rate, the
//! bytes written to the disk, and the memory used.
//!
//! Four clients send `MSET`s of 500 consecutive keys to a new server in each round. Kvrocks runs
//! with `rocksdb.write_options.sync yes` and `rocksdb.block_cache_size 256`. The page cache is not
//! limited. Bytes written are `write_bytes` of `/proc/PID/io`, once the server has stopped writing
//! or 30 s after the last reply. Peak memory is the largest `VmHWM` of all rounds.

use std::io;

use neokv_resp::client::Value;

use super::Size;
use super::clients::Crowd;
use super::figures::{Figure, verdict};
use super::generator::Connection;
use super::procfs::{peak_bytes, written_at_rest, written_bytes};
use super::scaled;
use super::{median, peers};
use crate::process::Server;

/// MSETs, the keys of each, and the bytes of a value: 2 GB in all.
const BATCHES: u32 = 8_000;
const BATCH: u32 = 500;
const VALUE: usize = 500;
const CLIENTS: u32 = 4;
/// NeoKV's budget, in MiB.
const MEMORY: u32 = 512;
/// Kvrocks has no budget for the whole process. Its memtables take about the other half.
const KVROCKS: &[&str] =
    &["--rocksdb.write_options.sync", "yes", "--rocksdb.block_cache_size", "256"];

/// Loads a new server of each system in every round, and prints the medians.
pub fn measure(neokv: &[&str], size: Size, mut print: impl FnMut(&str)) -> io::Result<()> {
    let (batches, memory) = (scaled(BATCHES, size.scale).max(CLIENTS), format!("{MEMORY}mb"));
    let kvrocks = peers::version(&peers::KVROCKS);
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..size.rounds {
        ours.push(load(&Server::neokv(&[&["--memory", &memory], neokv].concat())?, batches)?);
        if kvrocks.is_ok() {
            theirs.push(load(&Server::kvrocks(&[], KVROCKS)?, batches)?);
        }
    }
    let keys = u64::from(batches) * u64::from(BATCH);
    print(&format!("loading {keys} values of {VALUE} bytes with --memory {memory}"));
    let (ours, theirs) = (Loaded::summary(&ours), Loaded::summary(&theirs));
    print(&ours.line("NeoKV"));
    match kvrocks {
        Ok(_) => {
            let ratio = ours.megabytes_per_second / theirs.megabytes_per_second;
            let verdict = verdict(ratio >= 0.8);
            print(&theirs.line("Kvrocks"));
            print(&format!("rate against Kvrocks: {ratio:.2} (target: 0.8 at least) {verdict}"));
        }
        Err(reason) => print(&format!("Kvrocks: skipped, {reason}")),
    }
    for (what, value, target, unit) in [
        ("written per byte of values", ours.written, 4.0, "bytes"),
        ("peak resident memory", ours.peak_mib, MEMORY.into(), "MiB"),
    ] {
        print(&Figure { what: what.into(), value, target, unit }.line());
    }
    Ok(())
}

/// What a load has cost.
struct Loaded {
    megabytes_per_second: f64,
    /// Bytes written per byte of values, with the compactions that follow the last reply.
    written: f64,
    peak_mib: f64,
}

impl Loaded {
    /// The medians, but the largest peak: memory must stay within its budget every time.
    fn summary(rounds: &[Loaded]) -> Loaded {
        Loaded {
            megabytes_per_second: median(rounds.iter().map(|it| it.megabytes_per_second).collect()),
            written: median(rounds.iter().map(|it| it.written).collect()),
            peak_mib: rounds.iter().map(|it| it.peak_mib).fold(0.0, f64::max),
        }
    }

    fn line(&self, system: &str) -> String {
        let Loaded { megabytes_per_second, written, peak_mib } = self;
        format!(
            "{system}: {megabytes_per_second:.1} MB/s, {written:.2} bytes written per byte, \
             {peak_mib:.0} MiB resident"
        )
    }
}

fn load(server: &Server, batches: u32) -> io::Result<Loaded> {
    let before = written_bytes(server)?;
    let command = &mset;
    let is_right = |reply: &Value| reply.as_text() == Some("OK");
    let crowd =
        Crowd { clients: CLIENTS, pipeline: 1, requests: batches, seed: 1, command, is_right };
    let batch_bytes = f64::from(BATCH) * VALUE as f64;
    let megabytes_per_second = crowd.run(server)? * batch_bytes / 1e6;
    let written = (written_at_rest(server)? - before) as f64 / (f64::from(batches) * batch_bytes);
    let peak_mib = peak_bytes(server)? as f64 / f64::from(1 << 20);
    Ok(Loaded { megabytes_per_second, written, peak_mib })
}

/// Queues the MSET of consecutive keys to random bytes.
fn mset(batch: u32, random: &mut fastrand::Rng, connection: &mut Connection) {
    let keys: Vec<String> =
        (0..BATCH).map(|at| format!("larger:{:09}", batch * BATCH + at)).collect();
    let mut values = vec![0; keys.len() * VALUE];
    random.fill(&mut values);
    let pairs = keys.iter().zip(values.chunks(VALUE)).flat_map(|(key, it)| [key.as_bytes(), it]);
    connection.queue(&[&b"MSET"[..]].into_iter().chain(pairs).collect::<Vec<_>>());
}
