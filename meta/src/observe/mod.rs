//! What `neokv`, `neostore` and `neometa` share for monitoring: the HTTP endpoint and the log.
//!
//! ```text
//! serve            /livez 200     /readyz 503 "starting"    /metrics 503
//! expose_metrics                                            /metrics 200
//! health::report                  /readyz as the server says
//! ```
//!
//! A process has one endpoint, as it has one recorder. The endpoint has its own thread, so that it
//! answers while the replay of a long log keeps the others busy.

mod endpoint;
pub mod health;
pub mod logging;
pub mod process;
pub mod systemd;
pub mod troubles;

use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use metrics_exporter_prometheus::PrometheusBuilder;

use self::endpoint::{EndpointLimits, Pages};

/// How often the recorder folds the values of distributions, which would pile up between scrapes.
const UPKEEP: Duration = Duration::from_secs(5);

/// The endpoint of this process, with the address that [`serve`] was given.
static ENDPOINT: OnceLock<(SocketAddr, Arc<Pages>)> = OnceLock::new();

/// Opens the endpoint and installs the process's recorder. Both last until the process exits.
///
/// # Errors
/// The reason: the address is in use or not local, or a recorder is already installed.
pub fn serve(address: SocketAddr, recorder: PrometheusBuilder) -> Result<(), String> {
    let text = |error: std::io::Error| error.to_string();
    let listener = TcpListener::bind(address).map_err(text)?;
    listener.set_nonblocking(true).map_err(text)?;
    let recorder = recorder.install_recorder().map_err(|error| error.to_string())?;
    let pages = Arc::new(Pages::new(recorder.clone(), &health::PROCESS));
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.thread_name("metrics").max_blocking_threads(1).enable_all();
    // The runtime is moved only to its thread: dropping it in the caller's own would panic.
    let (sender, started) = std::sync::mpsc::channel();
    let served = Arc::clone(&pages);
    let run = move || {
        let opened = runtime.build().and_then(|runtime| {
            let listener =
                runtime.block_on(async { tokio::net::TcpListener::from_std(listener) })?;
            Ok((runtime, listener))
        });
        let _received = sender.send(opened.as_ref().map(drop).map_err(ToString::to_string));
        let Ok((runtime, listener)) = opened else { return };
        runtime.spawn(async move {
            loop {
                tokio::time::sleep(UPKEEP).await;
                recorder.run_upkeep();
            }
        });
        runtime.block_on(endpoint::answer_all(listener, served, EndpointLimits::default()));
    };
    std::thread::Builder::new().name("metrics".into()).spawn(run).map_err(text)?;
    started.recv().map_err(|error| error.to_string())??;
    ENDPOINT.get_or_init(|| (address, pages));
    Ok(())
}

/// The address that [`serve`] was given, once it has succeeded.
#[must_use]
pub fn address() -> Option<SocketAddr> {
    ENDPOINT.get().map(|(address, _)| *address)
}

/// Starts to answer `/metrics`, and calls `refresh` before each scrape. It may block.
///
/// Until then a scrape fails, so that no graph takes a series that is still missing for zero.
pub fn expose_metrics(refresh: impl Fn() + Send + Sync + 'static) {
    if let Some((_, pages)) = ENDPOINT.get() {
        pages.refresh.get_or_init(|| Box::new(refresh));
    }
}

/// Has `text` append series to each scrape, after those of the recorder. It replaces the function
/// of a server that ran before.
pub fn append_to_metrics(text: impl Fn(&mut String) + Send + Sync + 'static) {
    if let Some((_, pages)) = ENDPOINT.get() {
        *pages.appendix.lock() = Some(Box::new(text));
    }
}

/// The body of `/metrics`, if the endpoint serves it. It may block.
#[must_use]
pub fn render_metrics() -> Option<String> {
    ENDPOINT.get()?.1.metrics()
}
