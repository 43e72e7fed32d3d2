//! What `neokv`, `neostore` and `neometa` share for monitoring: the HTTP endpoint and the log.
//!
//! ```text
//! serve            /livez 200     /readyz 503 "starting"    /metrics 503
//! Export::start                                             /metrics 200
//! health::report                  /readyz as the server says
//! ```
//!
//! A process has one endpoint. It has its own thread, so that it answers while the replay of a long
//! log keeps the others busy.

mod endpoint;
pub mod health;
pub mod logging;
pub mod process;
pub mod systemd;
pub mod troubles;

use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, OnceLock};

use self::endpoint::{EndpointLimits, Page, Pages};

/// The endpoint of this process, with the address that [`serve`] was given.
static ENDPOINT: OnceLock<(SocketAddr, Arc<Pages>)> = OnceLock::new();

/// Opens the endpoint, which lasts until the process exits.
///
/// # Errors
/// The reason: the address is in use or not local, or the process has an endpoint already.
pub fn serve(address: SocketAddr) -> Result<(), String> {
    if let Some(open) = self::address() {
        return Err(format!("this process already serves metrics on {open}"));
    }
    let text = |error: std::io::Error| error.to_string();
    let listener = TcpListener::bind(address).map_err(text)?;
    listener.set_nonblocking(true).map_err(text)?;
    let pages = Arc::new(Pages::new(&health::PROCESS));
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

/// Answers `/metrics` until it is dropped. The endpoint outlives a server, and must not keep its
/// store open.
///
/// Without one a scrape fails, so that no graph takes a series that is still missing for zero.
pub struct Export(());

impl Export {
    /// Starts to call `page` at each scrape, on a thread that may block.
    pub fn start(page: impl Fn() -> String + Send + 'static) -> Export {
        set_page(Some(Box::new(page)));
        Export(())
    }
}

impl Drop for Export {
    /// Waits for a scrape in progress.
    fn drop(&mut self) {
        set_page(None);
    }
}

fn set_page(page: Option<Page>) {
    if let Some((_, pages)) = ENDPOINT.get() {
        *pages.metrics.lock() = page;
    }
}

/// The body of `/metrics`, if the endpoint serves it. It may block.
#[must_use]
pub fn render_metrics() -> Option<String> {
    ENDPOINT.get()?.1.metrics()
}
