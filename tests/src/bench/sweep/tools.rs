//! `neoctl`'s reading commands on a million keys, with the server running and stopped.

use std::io;
use std::process::{Command, Stdio};
use std::time::Instant;

use crate::bench::columns::{self, Column, column, number};
use crate::bench::peers::load_keys;
use crate::bench::scaled;
use crate::process::{Server, built_binary};

const KEYS: u32 = 1_000_000;

const COMMANDS: [&str; 20] = [
    "get key:000000000001",
    "dump-key key:000000000001",
    "time key:000000000001",
    "keys list",
    "keys list --limit 0 -o raw",
    "keys list --limit 0 -o json",
    "keys list --limit 0 -o yaml",
    "keys count",
    "keys count --prefix key:0000000001",
    "keys sizes",
    "keys big",
    "raft log",
    "raft timeline",
    "region list",
    "sst list",
    "cf stats",
    "wal",
    "doctor",
    "status",
    "verify",
];

/// The seconds that a command takes; `None` where it fails.
struct Row {
    command: &'static str,
    running: Option<f64>,
    stopped: Option<f64>,
}

impl Row {
    fn longest(&self) -> f64 {
        self.running.into_iter().chain(self.stopped).fold(0.0, f64::max)
    }
}

const COLUMNS: &[Column<Row>] = &[
    column("", "test", 42, |row| format!("neoctl {}", row.command)),
    column("seconds", "running", 7, |row| number(row.running, 2)),
    column("seconds", "stopped", 7, |row| number(row.stopped, 2)),
];

/// Times each once, and prints the slowest first.
pub fn measure(neokv: &[&str], scale: f64, mut print: impl FnMut(&str)) -> io::Result<()> {
    let mut server = Server::neokv(neokv)?;
    load_keys(&server, scaled(KEYS, scale).max(2))?;
    let mut rows = Vec::new();
    for command in COMMANDS {
        rows.push(Row { command, running: seconds(&server, command)?, stopped: None });
    }
    server.terminate()?;
    for row in &mut rows {
        row.stopped = seconds(&server, row.command)?;
    }
    rows.sort_by(|one, other| other.longest().total_cmp(&one.longest()));
    print(&columns::header(COLUMNS));
    rows.iter().for_each(|row| print(&columns::line(COLUMNS, row)));
    Ok(())
}

fn seconds(server: &Server, command: &str) -> io::Result<Option<f64>> {
    let mut neoctl = Command::new(built_binary("neoctl")?);
    neoctl.arg("--dir").arg(server.data()).args(command.split(' '));
    let began = Instant::now();
    let status = neoctl.stdout(Stdio::null()).stderr(Stdio::null()).status()?;
    // 1 is for nothing found, as in a log that has been purged.
    Ok(matches!(status.code(), Some(0 | 1)).then(|| began.elapsed().as_secs_f64()))
}
