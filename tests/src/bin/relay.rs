//! `relay FROM TO RTT`: forwards TCP connections from one address to another, with a round-trip
//! time. `bench-cluster --rtt` and `chaos --rtt` start one for each port between servers.

use std::error::Error;
use std::net::SocketAddr;
use std::process::ExitCode;

use neokv_tests::cluster::relay::{parse_rtt, serve};

async fn run(from: &str, to: &str, rtt: &str) -> Result<(), Box<dyn Error>> {
    let (from, to, rtt) = (from.parse::<SocketAddr>()?, to.parse()?, parse_rtt(rtt)?);
    println!("RELAY_READY port={}", from.port());
    Ok(serve(from, to, rtt).await?)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    // It is started like every member of a cluster, so a `--dir` follows that it has no use for.
    let [_, from, to, rtt, ..] = &std::env::args().collect::<Vec<_>>()[..] else {
        eprintln!("usage: relay FROM TO RTT");
        return ExitCode::from(2);
    };
    match run(from, to, rtt).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("failed to relay from {from} to {to}: {error}");
            ExitCode::FAILURE
        }
    }
}
