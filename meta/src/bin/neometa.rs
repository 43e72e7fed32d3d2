//! `neometa`: a meta server.
//!
//! ```text
//! flags, env, file ───▶ Node::open ─▶ Node::serve ─▶ NEOMETA_READY port=N
//!        │                  │                            │
//!     exit 2             exit 3         SIGTERM, SIGINT: stop, exit 0
//!                                       the records stop: stop, exit 1
//!                                       SIGHUP: certificates and secret are read again
//! ```
//!
//! The line `NEOMETA_READY port=N` is the only thing printed to stdout; everything else goes to
//! stderr.

use std::io::Write;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use neokv_meta::config::{self, Config, Request};
use neokv_meta::node::Node;
use neokv_meta::observe::{self, health, logging};
use neokv_raftstore::transport::grpc::TlsFiles;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// One allocator for the whole process, RocksDB included.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const STOPPED: u8 = 1;
const CANNOT_OPEN: u8 = 3;

/// How long the end waits for what is still under way.
const END: Duration = Duration::from_secs(2);

fn main() -> ExitCode {
    let loaded = config::load(std::env::args_os(), std::env::vars_os());
    let (config, warnings, printed) = match loaded {
        Ok(Request::Serve { config, warnings, printed }) => (*config, warnings, printed),
        Ok(Request::PrintConfig(text)) => {
            // A reader that stops reading (`| head`) is not a failure.
            let _closed = std::io::stdout().write_all(text.as_bytes());
            return ExitCode::SUCCESS;
        }
        // Help and version go to stdout with code 0, errors to stderr with code 2.
        Err(error) => error.exit(),
    };
    logging::init(config.log, config.logs_json(), logging::Program::Meta);
    neokv_engine::permissions::restrict_umask(&config.dir);
    let _owner = neokv_engine::permissions::KeepOwner::of(&config.dir);
    tracing::info!("starting neometa {}", env!("CARGO_PKG_VERSION"));
    observe::process::keep_configuration(&printed);
    let secret = config.cluster_secret.as_deref().unwrap_or_default();
    neokv_meta::secret::watch(config.cluster_secret_file.as_deref(), secret);
    for warning in &warnings {
        tracing::warn!("{warning}");
    }
    if let Some(address) = config.metrics_bind.0
        && let Err(why) = observe::serve(address)
    {
        eprintln!("cannot serve metrics on {address}: {why}");
        return ExitCode::from(CANNOT_OPEN);
    }
    let runtime = match tokio::runtime::Runtime::new() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("failed to start the async runtime: {error}");
            return ExitCode::from(CANNOT_OPEN);
        }
    };
    let code = runtime.block_on(run(config));
    runtime.shutdown_timeout(END);
    ExitCode::from(code)
}

/// Serves until a signal or a failure; returns the exit code.
async fn run(config: Config) -> u8 {
    let fatal = |error: &neokv_raftstore::FatalError| {
        eprintln!("{error}");
        // What is on the disk is unknown: nothing may be written after it.
        std::process::abort();
    };
    let mut signals = match Signals::install() {
        Ok(signals) => signals,
        Err(error) => {
            eprintln!("failed to install signal handlers: {error}");
            return CANNOT_OPEN;
        }
    };
    let dir = config.dir.clone();
    // In a task of its own, because opening blocks on the disk.
    let opened = tokio::select! {
        opened = tokio::spawn(Node::open(config, Arc::new(fatal))) => opened,
        // Nothing is lost: an interrupted start is repeated.
        () = signals.stop() => signal_hook::low_level::exit(0),
    };
    let opened = opened.map_err(|panic| panic.to_string());
    let mut node = match opened.and_then(|opened| opened.map_err(|error| error.to_string())) {
        Ok(node) => node,
        Err(error) => {
            eprintln!("{error}");
            return CANNOT_OPEN;
        }
    };
    match node.serve().await {
        Ok(address) => {
            tracing::info!(%address, dir = %dir.display(), "ready");
            tracing::info!("connect with: neoctl --meta {address} status");
            announce(address.port());
        }
        Err(error) => {
            eprintln!("{error}");
            node.stop().await;
            return CANNOT_OPEN;
        }
    }
    let code = tokio::select! {
        () = signals.stop() => 0,
        why = node.failed() => {
            eprintln!("exiting because the metadata Raft group failed: {why}");
            STOPPED
        }
        error = node.found_credentials() => {
            eprintln!("{error}");
            STOPPED
        }
    };
    health::stopping();
    tracing::info!("shutting down");
    node.stop().await;
    code
}

/// The signals that the process handles.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
}

impl Signals {
    fn install() -> std::io::Result<Signals> {
        Ok(Signals {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    /// Waits for a signal that asks for a stop. Reloads the certificates at each SIGHUP meanwhile.
    async fn stop(&mut self) {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return,
                _ = self.interrupt.recv() => return,
                _ = self.hangup.recv() => TlsFiles::reload_all(),
            }
            tracing::info!("SIGHUP: reloading TLS certificates for new connections");
            neokv_meta::secret::reload();
        }
    }
}

/// Tells whoever started this process that it answers.
fn announce(port: u16) {
    observe::systemd::ready();
    let mut stdout = std::io::stdout().lock();
    // Nobody may be reading: the server serves all the same.
    let _nobody = writeln!(stdout, "NEOMETA_READY port={port}").and_then(|()| stdout.flush());
}
