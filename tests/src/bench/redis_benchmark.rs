//! Load from `redis-benchmark`, with 64-byte values.

use std::io;
use std::process::Command;

use crate::process::Server;

/// How many keys it chooses from.
pub(super) const KEY_SPACE: u32 = 1_000_000;

/// What `redis-benchmark` sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Commands {
    /// One of its own tests, by the name behind `-t`.
    Test(&'static str),
    /// Always this command.
    Words(&'static [&'static str]),
}

/// A run of `redis-benchmark`.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// What is sent.
    pub commands: Commands,
    /// Connections.
    pub clients: u32,
    /// How many commands a client sends at once.
    pub pipeline: u32,
    /// Commands of all clients together.
    pub requests: u32,
}

/// The load generator over a key space of this size.
pub(super) fn generator_over(server: &Server, load: &Load, requests: u32, keys: u32) -> Command {
    let mut command = Command::new("redis-benchmark");
    let numbers = [
        ("-p", u32::from(server.port())),
        ("-n", requests),
        ("-P", load.pipeline),
        ("-c", load.clients),
        ("-r", keys),
    ];
    for (option, number) in numbers {
        command.args([option, &number.to_string()]);
    }
    command.args(["-d", "64", "--csv"]);
    match load.commands {
        Commands::Test(test) => command.args(["-t", test]),
        Commands::Words(words) => command.args(words),
    };
    command
}

/// Runs the load generator: commands a second.
pub(super) fn rate_of(mut generator: Command) -> io::Result<f64> {
    let output = generator.output().map_err(|error| {
        io::Error::new(error.kind(), format!("redis-benchmark (Debian: redis-tools): {error}"))
    })?;
    let text = String::from_utf8_lossy(&output.stdout);
    rate_in(&text).ok_or_else(|| {
        let errors = String::from_utf8_lossy(&output.stderr);
        io::Error::other(format!("{generator:?} said: {text}{errors}"))
    })
}

/// The rate in what `redis-benchmark --csv` prints: a line that names the columns, and one that has
/// the commands a second in its second cell.
fn rate_in(csv: &str) -> Option<f64> {
    let line = csv.lines().rfind(|line| line.starts_with('"') && !line.starts_with("\"test\""))?;
    // The first cell is the name of the test and may hold commas.
    let cell = line.split("\",\"").nth(1)?;
    cell.trim_matches('"').parse().ok()
}

#[cfg(test)]
mod tests {
    use super::rate_in;

    #[test]
    fn the_rate_is_the_second_cell_of_the_last_line() {
        let header = "\"test\",\"rps\",\"avg_latency_ms\"\n";
        assert_eq!(rate_in(&format!("{header}\"SET\",\"21276.60\",\"2.076\"\n")), Some(21276.6));
        let comma = "\"lrange a,b 0 99\",\"12500.00\",\"1.398\"\n";
        assert_eq!(rate_in(&format!("{header}{comma}")), Some(12500.0));
        assert_eq!(rate_in(header), None);
        assert_eq!(rate_in("Could not connect to Redis\n"), None);
    }
}
