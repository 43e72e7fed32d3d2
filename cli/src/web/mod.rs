//! The web console's server, for `neoctl web` and the playground. The pages are in `cli/web`.
//!
//! ```text
//!   browser ─▶ http: Host, Origin, token ─▶ cache ─▶ state      one survey for all tabs
//!                                             └────▶ requests   neoctl's commands, as JSON
//!                                        └─▶ controls ─▶ the playground
//! ```
//!
//! | file | what it is |
//! | --- | --- |
//! | `reply` | a JSON answer or error |
//! | `files` | the embedded pages |
//! | `controls` | what the console can do to a playground |
//! | `cache` | shares answers between tabs, and bounds concurrent work |
//! | `state` | stores, Regions, operators and load at one moment |
//! | `logs` | the end of a Region's log on each replica |
//! | `keys` | a page of the key browser |
//! | `requests` | the queries and actions that exist, and the command behind each |
//! | `http` | connections, access checks and routes |

mod cache;
pub(crate) mod controls;
mod events;
mod files;
mod http;
mod keys;
mod logs;
mod reply;
mod requests;
mod state;

use std::fs::File;
use std::io::{self, Read as _};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use neokv_redis::process::StopSignals;
use serde::Serialize;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};

use self::controls::Controls;
use self::requests::Backend;
use crate::args::{Globals, Web};
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;
use crate::guard::Plan;
use crate::output::stream::Stream;
use crate::output::table::Page;
use crate::output::{self, Answer};
use crate::redis::PASSWORD;
use crate::target::Target;

/// Stack size of the threads that run commands: that of a main thread, where they normally run.
const STACK_BYTES: usize = 8 << 20;

/// How long a shutdown waits for the queries in progress.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// A running console. Dropping it closes its port.
pub(crate) struct Console {
    /// The address to open, with the token.
    pub(crate) url: String,
    runtime: Option<Runtime>,
    /// Outlives the tasks, because its own runtimes cannot be dropped inside one.
    _backend: Arc<Backend>,
}

impl Console {
    /// Starts the console of a playground, on a free port.
    pub(crate) fn of_playground(target: &Target, controls: Controls) -> Result<Console, CliError> {
        Console::start(Backend::new(target, true, None, Some(controls))?, 0)
    }

    fn start(backend: Backend, port: u16) -> Result<Console, CliError> {
        let token = new_token().map_err(|why| CliError::local("generate a token", why))?;
        let mut runtime = Builder::new_multi_thread();
        runtime.worker_threads(1).thread_stack_size(STACK_BYTES).enable_all();
        let runtime = runtime.build().map_err(CliError::Runtime)?;
        let failed = |why: io::Error| {
            let what = format!("failed to listen on 127.0.0.1:{port}");
            CliError::usage(what, why, "choose another --port")
        };
        let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, port)));
        let listener = listener.map_err(failed)?;
        // A browser sends the fragment to no server, not even in a Referer.
        let url = format!("http://{}/#token={token}", listener.local_addr().map_err(failed)?);
        let backend = Arc::new(backend);
        runtime.spawn(http::serve(listener, token, Arc::clone(&backend)));
        Ok(Console { url, runtime: Some(runtime), _backend: backend })
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
        }
    }
}

/// 128 random bits from the operating system, in hexadecimal.
fn new_token() -> io::Result<String> {
    let mut bytes = [0; 16];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(hex::encode(bytes))
}

/// A console that serves.
#[derive(Serialize)]
struct Serving<'a> {
    console: &'a str,
    writable: bool,
}

impl Answer for Serving<'_> {
    const SCHEMA: &'static str = "web";

    fn page(&self, page: &mut Page) {
        let mode = match self.writable {
            true => "Anyone on this machine who has this address can read and change your data.",
            false => "It is read-only; --write allows changes.",
        };
        page.verbatim(&format!("Web console: {}\n{mode}\nCtrl-C stops it.", self.console));
    }
}

/// `neoctl web`.
pub(crate) fn run(
    args: &Globals,
    Web { port }: Web,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let writable = args.guard.write;
    if args.guard.dry_run {
        let mode = if writable { "writable" } else { "read-only" };
        let on = if port == 0 { "a free port".into() } else { format!("port {port}") };
        let place = args.target.place();
        let effect = format!("serve a {mode} web console for {place} on {on} of 127.0.0.1");
        return output::print(&Plan::new(effect), None, &args.output, environment);
    }
    let backend = Backend::new(&args.target, writable, (environment.variable)(PASSWORD), None)?;
    // A wrong directory or address is reported here, and not in the browser.
    backend.state()?;
    let console = Console::start(backend, port)?;
    let runtime = Builder::new_current_thread().enable_all().build().map_err(CliError::Runtime)?;
    runtime.block_on(async {
        let mut signals = StopSignals::install().map_err(CliError::Runtime)?;
        let serving = Serving { console: &console.url, writable };
        Stream::new(args.output).print(&serving, None, environment)?;
        signals.next().await;
        Ok(Exit::Ok)
    })
}
