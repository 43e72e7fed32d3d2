//! Whether costs stay in proportion as the data grows: inserts, and samples of large sets.

use std::io;
use std::time::Instant;

use super::Size;
use super::figures::verdict;
use super::median;
use super::redis_benchmark::{Commands, Load, generator_over, rate_of};
use super::scaled;
use crate::client::Connection;
use crate::process::Server;

/// Inserts ten million keys, and prints the rate of each million.
pub fn inserts(neokv: &[&str], scale: f64, mut print: impl FnMut(&str)) -> io::Result<()> {
    let (server, requests) = (Server::neokv(neokv)?, scaled(1_000_000, scale));
    let load = Load { commands: Commands::Test("set"), clients: 50, pipeline: 16, requests };
    // So many names that fewer than 1% of the commands repeat one.
    let rates = (0..10).map(|_| rate_of(generator_over(&server, &load, requests, 2_000_000_000)));
    let rates = rates.collect::<io::Result<Vec<f64>>>()?;
    print(&format!("SETs of new keys per second, in steps of {requests}: {rates:.0?}"));
    let ratio = rates.last().unwrap_or(&0.0) / rates.first().unwrap_or(&1.0);
    print(&format!("last to first: {ratio:.2} (target: 0.7 at least) {}", verdict(ratio >= 0.7)));
    Ok(())
}

/// Times SRANDMEMBER and SPOP of 1,000 members, from 20,000 and from 200,000 that are in RocksDB.
pub fn samples(neokv: &[&str], size: Size, mut print: impl FnMut(&str)) -> io::Result<()> {
    let mut server = Server::neokv(neokv)?;
    let mut connection = server.connect()?;
    for (key, members) in [("small", 20_000), ("large", 200_000)] {
        for first in (0..scaled(members, size.scale)).step_by(1000) {
            let members: Vec<_> = (first..first + 1000).map(|it| format!("user:{it}")).collect();
            time(&mut connection, &format!("SADD {key} {}", members.join(" ")))?;
        }
    }
    server.terminate()?;
    server.restart()?;
    let mut connection = server.connect()?;
    for command in ["SRANDMEMBER", "SPOP"] {
        let (mut small, mut large) = (Vec::new(), Vec::new());
        for _ in 0..size.rounds {
            small.push(time(&mut connection, &format!("{command} small 1000"))?);
            large.push(time(&mut connection, &format!("{command} large 1000"))?);
        }
        let (small, large) = (median(small), median(large));
        print(&format!(
            "{command} of 1,000: {small:.1} ms from 20,000, {large:.1} ms from 200,000: {:.2} \
             times (target: 1.5 at most) {}",
            large / small,
            verdict(large / small <= 1.5)
        ));
    }
    Ok(())
}

/// Milliseconds for one command.
fn time(connection: &mut Connection, line: &str) -> io::Result<f64> {
    let began = Instant::now();
    match connection.words(line)? {
        reply if reply.is_error() => Err(io::Error::other(format!("a command failed: {reply:?}"))),
        _ => Ok(began.elapsed().as_secs_f64() * 1e3),
    }
}
