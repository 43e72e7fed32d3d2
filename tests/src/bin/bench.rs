//! `make bench`, `make bench-cluster`, `make bench-cost` and `make bench-sustained`.

use std::process::ExitCode;

use clap::Parser;
use neokv_tests::bench::program::Program;

fn main() -> ExitCode {
    match Program::parse().run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error}");
            // As clap does for a wrong option.
            let is_usage = error.kind() == std::io::ErrorKind::InvalidInput;
            ExitCode::from(if is_usage { 2 } else { 1 })
        }
    }
}
