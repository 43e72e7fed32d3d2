//! What a server process needs besides its work: logs, signals, and a way to die.
//!
//! * Logs go to stderr, because stdout belongs to the `NEOKV_READY` line that scripts wait for.
//! * The first SIGTERM or SIGINT asks for a clean stop; the second ends the process at once, for
//!   the operator who cannot wait. Nothing acknowledged is lost either way: an OK never depends on
//!   a clean stop.
//! * Before the server serves, either signal ends it at once. SIGHUP has the certificates and the
//!   cluster secret read again.
//! * After a failed write or fsync of the log the state on disk is unknown, so [`die`] says so and
//!   aborts. The next start recovers from what is really there.
//! * [`usage`] reports what the process takes from the machine, [`memory_limit`] what it may take,
//!   and [`open_files`] shares out its file descriptors.
//! * [`budget`] shares out the memory that clients can make it keep, and [`disk`] guards the free
//!   space. [`clock`] has the time, and [`identity`] its names. `file_watch` follows a file.

pub(crate) mod budget;
pub mod clock;
pub mod disk;
pub(crate) mod file_watch;
pub mod identity;
pub mod memory_limit;
pub mod open_files;
pub mod usage;

use std::sync::atomic::{AtomicBool, Ordering};

use neokv_meta::observe::logging;
use neokv_raftstore::FatalError;
use neokv_raftstore::task;
use neokv_raftstore::transport::grpc::TlsFiles;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::config::{Config, LogFormat};

/// Exit code of a clean stop.
pub const EXIT_OK: u8 = 0;
/// Exit code when the server had to stop, because a Region did.
pub const EXIT_STOPPED: u8 = 1;
/// Exit code for wrong flags, variables or files.
pub const EXIT_USAGE: u8 = 2;
/// Exit code when the data directory or an address cannot be opened.
pub const EXIT_CANNOT_OPEN: u8 = 3;

/// Sends log lines to stderr in the configured format. The Raft library's own messages only show
/// from `debug` on.
pub fn init_logging(config: &Config) {
    let level = logging::parse(config.log_level).unwrap_or(tracing::Level::INFO);
    logging::init(level, config.log_format == LogFormat::Json, logging::Program::Store);
}

/// Whether something waits for [`StopSignals`] to stop in order.
static STOPS_IN_ORDER: AtomicBool = AtomicBool::new(false);

/// Handles signals from the start of a process. Without a handler SIGHUP would kill it, and as
/// process 1 of a container it would ignore SIGTERM while it waits for the meta servers. Needs a
/// tokio runtime.
///
/// # Errors
/// What the operating system says when a handler cannot be installed.
pub fn handle_signals() -> std::io::Result<()> {
    let (mut stop, mut hangup) = (StopSignals::listen()?, signal(SignalKind::hangup())?);
    task::spawn(async move {
        loop {
            tokio::select! {
                signal = stop.next() => if !STOPS_IN_ORDER.load(Ordering::Acquire) {
                    // Nothing is lost: the next start repeats what this one has not finished.
                    tracing::info!(signal, "received a signal during startup; exiting");
                    signal_hook::low_level::exit(EXIT_OK.into());
                },
                _ = hangup.recv() => {
                    TlsFiles::reload_all();
                    tracing::info!("SIGHUP: reloading the certificates for new connections");
                    neokv_meta::secret::reload();
                }
            }
        }
    });
    Ok(())
}

/// SIGTERM and SIGINT.
pub struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    /// Takes the signals over from the default of dying. Needs a tokio runtime.
    ///
    /// # Errors
    /// What the operating system says when a handler cannot be installed.
    pub fn install() -> std::io::Result<StopSignals> {
        StopSignals::listen().inspect(|_| STOPS_IN_ORDER.store(true, Ordering::Release))
    }

    fn listen() -> std::io::Result<StopSignals> {
        Ok(StopSignals {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// Waits for the next of them and names it.
    pub async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

/// Ends the process now, as `kill -9` would: the operator does not want to wait for the clean stop.
///
/// `std::process::exit` would run the destructors of RocksDB's globals while its threads still use
/// them, and such a process ends with SIGABRT every now and then.
pub fn end_at_once() {
    eprintln!("received a second signal: exiting immediately; no acknowledged write is lost");
    let _is_ignored_by_process_1 =
        rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
    signal_hook::low_level::exit(EXIT_STOPPED.into());
}

/// Ends the process after a failure that leaves the state on disk unknown.
pub fn die(error: &FatalError) {
    let (what, cause) = (error.what, &error.cause);
    tracing::error!(what, %cause, "fatal: failed to write or sync the log");
    eprintln!(
        "fatal: {}\n  why: {}\n  state: the latest writes may not have reached the disk, so the \
         process must exit\n  try: check the disk and its file system, then restart; recovery \
         restores every acknowledged write that is still readable on disk",
        error.what, error.cause
    );
    std::process::abort();
}
