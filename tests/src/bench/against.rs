//! `--against DIR`: another build of NeoKV takes turns with this one, and the rows in which this
//! one is slower are listed.

use std::ffi::OsStr;
use std::io;
use std::path::PathBuf;

use super::median;
use crate::process::Server;

/// A row is listed if it has less than this part of the other build's speed.
pub(super) const TOLERANCE: f64 = 0.9;

/// The other build.
#[derive(Clone, Debug)]
pub struct OtherBuild {
    program: PathBuf,
}

impl OtherBuild {
    /// The build whose programs are in this directory.
    pub fn in_directory(directory: &str) -> Result<OtherBuild, &'static str> {
        let program = PathBuf::from(directory).join("neokv");
        if program.is_file() { Ok(OtherBuild { program }) } else { Err("it has no program neokv") }
    }

    pub(super) fn start(
        &self,
        environment: &[(&str, &OsStr)],
        extra: &[&str],
    ) -> io::Result<Server> {
        Server::neokv_at_under(&self.program, environment, extra)
    }
}

/// This build's speed in each row, as a multiple of the other's.
#[derive(Default)]
pub(super) struct Speeds(Vec<(String, f64)>);

impl Speeds {
    pub(super) fn add(&mut self, row: impl Into<String>, ratio: f64) {
        self.0.push((row.into(), ratio));
    }

    /// Prints the median, and the slower rows with the slowest first. Nothing if there are no rows.
    pub(super) fn print(mut self, mut print: impl FnMut(&str)) {
        if self.0.is_empty() {
            return;
        }
        self.0.sort_by(|one, other| one.1.total_cmp(&other.1));
        let middle = median(self.0.iter().map(|(_, ratio)| *ratio).collect());
        let slower = Vec::from_iter(self.0.iter().filter(|(_, ratio)| *ratio < TOLERANCE));
        print(&format!(
            "speed against the other build: median {middle:.2}; {} of {} rows below {TOLERANCE}",
            slower.len(),
            self.0.len()
        ));
        slower.iter().for_each(|(row, ratio)| print(&format!("  {ratio:.2}  {row}")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rows_that_have_lost_over_a_tenth_are_listed() {
        let mut speeds = Speeds::default();
        for (row, ratio) in [("GET", 0.85), ("SET", 1.5), ("DEL", 0.5), ("TTL", 0.9), ("LLEN", 1.0)]
        {
            speeds.add(row, ratio);
        }
        let mut lines = Vec::new();
        speeds.print(|line| lines.push(line.to_owned()));
        let summary = "speed against the other build: median 0.90; 2 of 5 rows below 0.9";
        assert_eq!(lines, [summary, "  0.50  DEL", "  0.85  GET"]);
    }
}
