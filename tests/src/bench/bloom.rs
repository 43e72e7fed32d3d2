//! Adding items to Bloom filters and asking for them, beside Kvrocks. Both sync each write.

use std::io;

use super::figures::verdict;
use super::json::{KVROCKS, run};
use super::{Size, median, peers, scaled};
use crate::process::Server;

struct Filters {
    count: u32,
    /// Of each. `None` leaves it to the server, so that the filters scale.
    capacity: Option<u32>,
    /// Of one turn.
    requests: u32,
}

const SIZES: [Filters; 3] = [
    Filters { count: 1000, capacity: None, requests: 20_000 },
    Filters { count: 100, capacity: Some(10_000), requests: 20_000 },
    // Kvrocks writes a whole sub-filter for each item, so more requests would fill the disk.
    Filters { count: 1, capacity: Some(1_000_000), requests: 400 },
];

/// Each command with its target.
const COMMANDS: [(&str, f64); 2] = [("BF.ADD", 2.0), ("BF.EXISTS", 1.0)];

/// Measures all rows, NeoKV started with these further arguments, and prints each line.
pub fn measure(neokv: &[&str], size: Size, print: impl Fn(&str)) -> io::Result<()> {
    peers::version(&peers::KVROCKS).map_err(|why| io::Error::other(format!("Kvrocks: {why}")))?;
    print("test      filters capacity    NeoKV  Kvrocks  ratio  verdict");
    for Filters { count, capacity, requests } in SIZES {
        let servers = [Server::neokv(neokv)?, Server::kvrocks(&[], &KVROCKS)?];
        if let Some(capacity) = capacity {
            for server in &servers {
                run(server, count, &|key, _| format!("BF.RESERVE {key} 0.01 {capacity}"))?;
            }
        }
        for (name, target) in COMMANDS {
            // Nearly every item is new, which is the most work for both commands.
            let line = |_, random: &mut fastrand::Rng| {
                format!("{name} {} user:{}", random.u32(..count), random.u64(..))
            };
            let mut rates = [Vec::new(), Vec::new()];
            for _ in 0..size.rounds {
                for (server, rates) in servers.iter().zip(&mut rates) {
                    rates.push(run(server, scaled(requests, size.scale).max(1), &line)?);
                }
            }
            let [ours, theirs] = rates.map(median);
            let ratio = ours / theirs;
            let capacity = capacity.map_or("default".to_owned(), |it| it.to_string());
            let verdict = verdict(ratio >= target);
            print(&format!(
                "{name:9} {count:7} {capacity:>8} {ours:8.0} {theirs:8.0} {ratio:6.2}  {verdict}"
            ));
        }
    }
    Ok(())
}
