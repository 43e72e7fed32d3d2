//! From the command line to a node that serves, and back: what `neokv` and `neostore` share.
//!
//! ```text
//! flags, environment, file ─► config ─► logs ─► an open node ─► Node::serve ─► NEOKV_READY port=N
//!                                │                 │                                │
//!                             exit 2              exit 3             SIGTERM, SIGINT: stop, exit 0
//!                                                                    it cannot go on: stop, exit 1
//! ```
//!
//! The line `NEOKV_READY port=N` (with TLS, `NEOKV_READY port=N tls-port=M`, or only the latter) is
//! the only thing printed to stdout, so that a script can wait for it; everything else goes to
//! stderr. With a Sentinel port, the line ends with `sentinel-port=S`.

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use neokv_meta::observe::{health, systemd};
use neokv_raftstore::task;

use crate::config::{self, ConfigError, OptionValue, Program, Request, Settings, Source};
use crate::node::metrics;
use crate::node::{Node, NodeError};
use crate::process::open_files::OpenFiles;
use crate::process::{self, EXIT_CANNOT_OPEN, EXIT_OK, EXIT_STOPPED, EXIT_USAGE, StopSignals};

/// How long the end waits for tasks of the node.
const END: Duration = Duration::from_secs(2);

/// The whole life of a program. `serve` opens a node and returns when it has stopped.
pub fn run<F>(program: Program, serve: impl FnOnce(Settings) -> F) -> ExitCode
where
    F: Future<Output = Result<(), NodeError>>,
{
    match config::load_for(program, std::env::args_os(), std::env::vars_os()) {
        Ok(Request::Serve(settings)) => run_with(settings, serve),
        Ok(Request::PrintConfig(settings)) => {
            // A reader that stops reading (`| head`) is not a failure.
            let _closed = std::io::stdout().write_all(config::print(&settings).as_bytes());
            ExitCode::from(EXIT_OK)
        }
        Err(ConfigError::Usage(error)) => {
            // clap knows which stream: help and version go to stdout with code 0, mistakes to
            // stderr with code 2.
            let _closed = error.print();
            ExitCode::from(if error.use_stderr() { EXIT_USAGE } else { EXIT_OK })
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(EXIT_USAGE)
        }
    }
}

fn run_with<F>(mut settings: Settings, serve: impl FnOnce(Settings) -> F) -> ExitCode
where
    F: Future<Output = Result<(), NodeError>>,
{
    prefer_current_store(&mut settings);
    process::init_logging(&settings.config);
    neokv_engine::permissions::restrict_umask(&settings.config.dir);
    let _owner = neokv_engine::permissions::KeepOwner::of(&settings.config.dir);
    tracing::info!("starting {} {}", settings.program.name(), env!("CARGO_PKG_VERSION"));
    process::usage::return_memory_soon();
    let files = OpenFiles::raise();
    fit_clients(&mut settings, files);
    neokv_meta::observe::process::keep_configuration(&config::print(&settings));
    let (file, secret) = (&settings.config.cluster_secret_file, &settings.config.cluster_secret);
    neokv_meta::secret::watch(file.as_deref(), secret);
    for note in &settings.notes {
        tracing::warn!("{note}");
    }
    let program = settings.program;
    let run = || {
        files
            .check()
            .map_err(|source| NodeError::Runtime { what: "the storage engine", source })?;
        // Before the directory is opened, so that probes are answered while the log is replayed.
        settings.config.metrics_bind.map(metrics::open).transpose()?;
        on_runtime(program, Box::pin(serve(settings)))
    };
    match run() {
        Ok(()) => ExitCode::from(EXIT_OK),
        Err(error) => {
            eprintln!("{}", error.report(program));
            ExitCode::from(if error.is_stop() { EXIT_STOPPED } else { EXIT_CANNOT_OPEN })
        }
    }
}

/// Opens the store in the working directory, instead of creating the default directory inside it.
/// That would show an empty database, as in a container whose command has lost its `--dir`.
fn prefer_current_store(settings: &mut Settings) {
    if settings.program == Program::Neokv
        && let Some(dir) = settings.list.iter_mut().find(|setting| setting.option.name == "dir")
        && dir.source == Source::Default
        && Path::new(neokv_encoding::marker::FILE_NAME).is_file()
    {
        if settings.config.dir.exists() {
            settings.notes.push(format!(
                "opening {}, but the working directory holds another store; choose with --dir",
                settings.config.dir.display()
            ));
        } else {
            settings.config.dir = ".".into();
            dir.value = OptionValue::Path(".".into());
        }
    }
}

/// Lowers `maxclients` to what the limit of open files leaves for clients.
fn fit_clients(settings: &mut Settings, OpenFiles { limit, clients, .. }: OpenFiles) {
    let asked = settings.config.maxclients;
    if asked <= clients {
        return;
    }
    settings.config.maxclients = clients;
    let listed = settings.list.iter_mut().filter(|setting| setting.option.name == "maxclients");
    listed.for_each(|setting| setting.value = OptionValue::Number(clients as u64));
    settings.notes.push(format!(
        "lowered maxclients from {asked} to {clients}: the open file limit is {limit}, and storage \
         needs part of it; raise the hard limit (ulimit -Hn, LimitNOFILE)"
    ));
}

/// Runs the node's own work: it accepts connections, and does what it does now and then. Clients'
/// connections have threads of their own. Those between stores do not: heartbeats travel here, and
/// so do the commands that other stores send, which may take a while.
fn on_runtime(
    program: Program,
    serve: LocalBoxFuture<'_, Result<(), NodeError>>,
) -> Result<(), NodeError> {
    let threads = match program {
        Program::Neokv => 1,
        // It also runs the commands that other stores send. One must not hold up all others.
        Program::Neostore => {
            std::thread::available_parallelism().map_or(2, |cores| cores.get().max(2))
        }
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name("node")
        .enable_all()
        .build()
        .map_err(|source| NodeError::Runtime { what: "the async runtime", source })?;
    let outcome = runtime.block_on(async {
        let handled = process::handle_signals();
        handled.map_err(|source| NodeError::Runtime { what: "signal handlers", source })?;
        serve.await
    });
    // Tasks of the node may still hold the engine; see `process::end_at_once` for why that matters.
    runtime.shutdown_timeout(END);
    outcome
}

/// Serves clients until a signal or SHUTDOWN asks for a stop, or `failure` says that the node
/// cannot go on. The caller stops the node then; a further signal ends the process at once.
///
/// # Errors
/// The node cannot serve, or had to stop.
pub async fn serve_until_stopped(
    node: &mut Node,
    failure: impl AsyncFnOnce(&Node) -> NodeError,
) -> Result<(), NodeError> {
    let mut signals = StopSignals::install()
        .map_err(|source| NodeError::Runtime { what: "signal handlers", source })?;
    node.serve().await?;
    announce(node);
    let services = std::sync::Arc::clone(&node.context().services);
    let outcome = tokio::select! {
        signal = signals.next() => {
            tracing::info!(
                signal,
                "shutting down: finishing requests in progress; send the signal again to exit \
                 immediately"
            );
            Ok(())
        }
        () = services.admin.shutdown.notified() => {
            tracing::info!("shutting down: finishing requests in progress");
            Ok(())
        }
        failure = failure(node) => {
            tracing::error!(%failure, "shutting down after an unrecoverable error");
            Err(failure)
        }
    };
    services.admin.readiness.stop();
    health::stopping();
    task::spawn(async move {
        signals.next().await;
        process::end_at_once();
    });
    outcome
}

/// Tells whoever started this process that clients may connect.
fn announce(node: &Node) {
    systemd::ready();
    let ports = node.ports();
    let mut stdout = std::io::stdout().lock();
    let word = |name: &str, port: Option<u16>| {
        port.map(|port| format!(" {name}={port}")).unwrap_or_default()
    };
    let plain = word("port", ports.and_then(|ports| ports.plain));
    let tls = word("tls-port", ports.and_then(|ports| ports.tls));
    let sentinel = word("sentinel-port", node.context().clients.sentinel_port.get().copied());
    // Nobody may be reading: the server serves all the same.
    let _nobody =
        writeln!(stdout, "NEOKV_READY{plain}{tls}{sentinel}").and_then(|()| stdout.flush());
}
