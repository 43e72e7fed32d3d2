//! Servers on this machine, with all data and logs in one folder: for `neoctl playground`, and for
//! the lessons.
//!
//! ```text
//!   folder/store-1/{data,log,pid}              for clients        among themselves
//!   folder/meta-1/…                 store N    port + N-1         port + N-1 + 100
//!                                   meta N     port + N-1 + 200   port + N-1 + 300
//! ```

mod faults;
pub(crate) mod network;
mod process;
mod traffic;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, TcpStream};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use neokv_redis::process::StopSignals;
use serde::Serialize;
use tokio::sync::{mpsc, watch};

use self::faults::Faults;
use self::process::Scratch;
pub use self::process::{Process, program};
use crate::args::Globals;
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;
use crate::guard::Plan;
use crate::input::SecretFile;
use crate::output::stream::Stream;
use crate::output::table::Page;
use crate::output::{self, Answer};
use crate::redis::{Connection, Credentials};
use crate::target::Target;
use crate::web::Console;
use crate::web::controls::Controls;

/// How long anything may take that must happen, on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);

/// After so long a server that somebody has killed starts again.
const PAUSE: Duration = Duration::from_secs(20);

/// Most stores, and most meta servers.
const MEMBERS: u16 = 5;

/// See the module. Dropping it kills the servers.
pub struct Playground {
    // Dropped in this order.
    processes: BTreeMap<String, Process>,
    scratch: Option<Scratch>,
    dir: PathBuf,
    port: u16,
    meta: Vec<String>,
    /// The file with the cluster secret, without which the cluster takes no users or tokens.
    secret: Option<SecretFile>,
    /// Further options of stores that have not started yet, by number.
    store_options: BTreeMap<u16, Vec<String>>,
    /// The servers that were killed and restarted while the cluster was starting.
    restarted: Vec<String>,
}

impl Playground {
    /// Without servers, at free ports and in a folder that goes with it.
    ///
    /// # Errors
    /// There is no such folder, or no free port.
    pub fn temporary() -> Result<Playground, CliError> {
        let scratch =
            Scratch::new().map_err(|why| CliError::local("create a temporary directory", why))?;
        Ok(Playground::new(scratch.path().into(), scratch.port, Some(scratch)))
    }

    fn new(dir: PathBuf, port: u16, scratch: Option<Scratch>) -> Playground {
        let (processes, meta, store_options, restarted) = Default::default();
        Playground { processes, scratch, dir, port, meta, secret: None, store_options, restarted }
    }

    /// Starts `neokv` as store 1, with further options.
    ///
    /// # Errors
    /// It does not start.
    pub fn start_alone(&mut self, options: &[&str]) -> Result<(), CliError> {
        let options =
            options.iter().map(ToString::to_string).chain([format!("--port={}", self.port)]);
        self.add("store-1", "neokv", options.collect()).start()
    }

    /// Starts so many meta servers and three stores, and waits until they serve. The first start
    /// makes so many Regions. A server that is killed meanwhile is restarted at once.
    ///
    /// # Errors
    /// One of them does not start.
    pub fn start_cluster(&mut self, metas: u16, regions: u16) -> Result<(), CliError> {
        let begun = self.dir.join("begun");
        for id in 1..=metas {
            let mut options = vec![
                format!("--id={id}"),
                format!("--bind={}", self.address(200 + id)),
                format!("--listen={}", self.address(300 + id)),
                format!("--initial-regions={regions}"),
                "--disconnected-after=5".into(),
                "--down-after=60".into(),
            ];
            options
                .extend((1..=metas).map(|id| format!("--member={id}={}", self.address(300 + id))));
            options.extend(self.protection());
            self.meta.push(self.address(200 + id));
            // Only a member that has never voted may begin.
            options.extend((!begun.exists()).then(|| "--bootstrap".into()));
            let name = format!("meta-{id}");
            self.add(&name, "neometa", options).spawn()?;
            self.await_ready(&name)?;
            self.process(&name)?.options.retain(|option| option != "--bootstrap");
        }
        std::fs::write(&begun, "")
            .map_err(|why| CliError::local(format!("write {}", begun.display()), why))?;
        // One after the other, so that their ids are their numbers.
        for number in 1..=3 {
            self.store(number).spawn()?;
            self.await_ready(&format!("store-{number}"))?;
        }
        self.supervise_until("the cluster is serving", |it| Ok((1..=3).all(|n| it.serves(n))))?;
        // Tools ask the meta servers, which hear of a leader a moment after its election.
        self.supervise_until("every Region has reported a leader", |it| {
            let known = it.target().model();
            Ok(known.is_ok_and(|known| known.regions.values().all(|it| it.leader.is_some())))
        })?;
        // A server that was restarted in the meantime may still be starting.
        self.supervise_until("all servers are ready", |it| {
            Ok(it.processes.values().all(Process::is_ready))
        })
    }

    fn await_ready(&mut self, name: &str) -> Result<(), CliError> {
        self.supervise_until(&format!("{name} is ready"), |it| Ok(it.process(name)?.is_ready()))
    }

    /// Waits for a condition, and meanwhile restarts the servers that are killed.
    fn supervise_until(
        &mut self,
        what: &str,
        is_met: impl Fn(&mut Playground) -> Result<bool, CliError>,
    ) -> Result<(), CliError> {
        until(what, || {
            for (name, process) in &mut self.processes {
                if process.was_ended()? {
                    self.restarted.push(name.clone());
                    process.spawn()?;
                }
            }
            Ok(is_met(self)?.then_some(()))
        })
    }

    fn serves(&self, number: u16) -> bool {
        let info = Connection::open(&self.address(number), &Credentials::default(), PATIENCE)
            .and_then(|mut it| it.call(&["CLUSTER", "INFO"]));
        info.is_ok_and(|info| info.as_text().is_some_and(|text| text.contains("cluster_state:ok")))
    }

    /// Starts one more store, with a number up to five.
    ///
    /// # Errors
    /// It does not start.
    pub fn add_store(&mut self, number: u16) -> Result<(), CliError> {
        self.store(number).start()
    }

    /// Gives further options to a store that has not started yet.
    pub(crate) fn set_store_options(&mut self, number: u16, options: Vec<String>) {
        self.store_options.insert(number, options);
    }

    fn store(&mut self, number: u16) -> &mut Process {
        let port = self.port + number - 1;
        let mut options = vec![
            format!("--meta={}", self.meta.join(",")),
            format!("--port={port}"),
            format!("--store-port={}", port + 100),
        ];
        options.extend(self.protection());
        options.extend(self.store_options.remove(&number).unwrap_or_default());
        self.add(&format!("store-{number}"), "neostore", options)
    }

    /// The option for the internal ports of every member. A temporary cluster holds only sample
    /// data, so its ports stay open even if it gets users or tokens.
    fn protection(&self) -> Option<String> {
        match &self.secret {
            Some(file) => Some(format!("--cluster-secret-file={}", file.path().display())),
            None => self.scratch.as_ref().map(|_| "--cluster-secret-optional=yes".into()),
        }
    }

    fn add(&mut self, name: &str, program: &'static str, options: Vec<String>) -> &mut Process {
        let process = Process::new(self.dir.join(name), program, options);
        self.processes.entry(name.into()).or_insert(process)
    }

    /// Where the store with this number listens for other stores.
    pub(crate) fn store_address(&self, number: u16) -> String {
        self.address(100 + number)
    }

    /// Where Redis clients reach the store with this number.
    #[must_use]
    pub fn address(&self, number: u16) -> String {
        format!("127.0.0.1:{}", self.port + number - 1)
    }

    /// What tools ask.
    #[must_use]
    pub fn target(&self) -> Target {
        let mut target = match self.meta.is_empty() {
            true => Target::of_dir(self.dir.join("store-1/data")),
            false => Target::of_cluster(self.meta.clone()),
        };
        target.secret.cluster_secret_file.clone_from(&self.secret);
        target
    }

    /// The process of a server, as `store-2`.
    ///
    /// # Errors
    /// There is none of this name.
    pub fn process(&mut self, name: &str) -> Result<&mut Process, CliError> {
        self.processes.get_mut(name).ok_or_else(|| {
            CliError::local(format!("find {name}"), "no server with this name was started")
        })
    }

    /// Starts again what somebody has killed, to show that the others go on. What ends by itself is
    /// a failure.
    fn look_after(
        &mut self,
        ended: &mut BTreeMap<String, Instant>,
        environment: &mut Environment<'_>,
    ) -> Result<(), CliError> {
        for (name, process) in &mut self.processes {
            if process.was_ended()? {
                environment.note(&format!(
                    "{name} was stopped; the other servers keep running. Restarting it in {PAUSE:?}"
                ));
                ended.insert(name.clone(), Instant::now());
            } else if process.is_running() {
                ended.remove(name);
            } else if ended.get(name).is_some_and(|since| since.elapsed() > PAUSE) {
                environment.note(&format!("restarting {name}"));
                process.spawn()?;
            }
        }
        Ok(())
    }

    /// Prints how to use the cluster, and then supervises it and serves its console until a signal.
    fn serve(
        &mut self,
        faults: &mut Faults,
        args: &Globals,
        environment: &mut Environment<'_>,
    ) -> Result<(), CliError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(CliError::Runtime)?;
        let signals = runtime.block_on(async { StopSignals::install() });
        let mut signals = signals.map_err(CliError::Runtime)?;
        let (requests, mut requested) = mpsc::channel(1);
        let (published, status) = watch::channel(faults.status(self));
        let console = Console::of_playground(&self.target(), Controls { requests, status })?;
        let (dir, meta) = (self.dir.display().to_string(), self.meta.join(","));
        let secret_file = self.secret.as_ref().map(|file| file.path().display().to_string());
        let ready = Ready { dir, port: self.port, meta, console: console.url.clone(), secret_file };
        Stream::new(args.output).print(&ready, None, environment)?;
        let mut ended = BTreeMap::new();
        // `None` after a signal. Requests run outside the runtime, because relays start their own.
        while let Some(request) = runtime.block_on(async {
            tokio::select! {
                biased;
                _ = signals.next() => None,
                Some(request) = requested.recv() => Some(Some(request)),
                () = tokio::time::sleep(PAUSE / 100) => Some(None),
            }
        }) {
            self.look_after(&mut ended, environment)?;
            let done = request.map(|(control, reply)| (faults.apply(control, self), reply));
            published.send_replace(faults.status(self));
            if let Some((outcome, reply)) = done {
                let _disconnected = reply.send(outcome.map(|()| faults.status(self)));
            }
        }
        Ok(())
    }
}

/// A cluster that serves.
#[derive(Serialize)]
struct Ready {
    dir: String,
    /// The Redis port of the first store.
    port: u16,
    /// As `--meta` takes it.
    meta: String,
    /// The address of the web console, with its token.
    console: String,
    /// What tools need as `--cluster-secret-file`.
    #[serde(skip)]
    secret_file: Option<String>,
}

impl Answer for Ready {
    const SCHEMA: &'static str = "playground";

    /// What to try, and a last line for scripts.
    fn page(&self, page: &mut Page) {
        let Ready { dir, port, meta, console, secret_file } = self;
        let secret = secret_file.as_ref().map(|file| format!(" NEOKV_CLUSTER_SECRET_FILE={file}"));
        let secret = secret.unwrap_or_default();
        let programs = program("neoctl");
        let programs = programs.parent().unwrap_or(&programs).display();
        page.verbatim(&format!(
            "The cluster is serving on ports {port} to {}. Data and logs are in {dir}.

Web console: {console}

In another terminal:

    redis-cli -c -p {port} SET greeting hello
    export PATH=$PATH:{programs} NEOKV_META={meta}{secret}
    neoctl tui
    kill -9 $(cat {dir}/store-2/pid)    # fails over; restarts after {PAUSE:?}

Ctrl-C stops the cluster; the data is kept for the next run.
CLUSTER_READY port={port}",
            port + 2
        ));
    }
}

/// `neoctl playground`.
///
/// # Errors
/// A port is taken, or a server does not start or ends by itself.
pub(crate) fn execute(
    args: &Globals,
    port: u16,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let dir =
        if args.target.given.dir { args.target.dir.clone() } else { "./neokv-cluster".into() };
    if args.guard.dry_run {
        let effect = format!("start six servers in {}, on ports from {port}", dir.display());
        return output::print(&Plan::new(effect), None, &args.output, environment);
    }
    if let Some(taken) = taken(port, 3) {
        let why = format!("port {taken} is in use, possibly by a cluster that is already running");
        return Err(CliError::usage("failed to start the cluster", why, "choose another --port"));
    }
    environment.note(&format!("starting three meta servers and three stores in {}", dir.display()));
    neokv_engine::permissions::create_private_dir(&dir)
        .map_err(|why| CliError::local(format!("create {}", dir.display()), why))?;
    let mut playground = Playground::new(dir, port, None);
    playground.secret.clone_from(&args.target.secret.cluster_secret_file);
    if args.target.secret.cluster_secret.is_some() {
        environment.note("ignoring the cluster secret: a playground takes --cluster-secret-file");
    }
    playground.start_cluster(3, 1)?;
    for name in &playground.restarted {
        environment.note(&format!("{name} was stopped during startup and has been restarted"));
    }
    // Its relays must outlive the stores, which transfer their leaders when they stop.
    let mut faults = Faults::default();
    let outcome = playground.serve(&mut faults, args, environment);
    environment.note("stopping the cluster");
    playground.processes.values().for_each(Process::ask_to_stop);
    playground.processes.values_mut().for_each(Process::wait_or_kill);
    outcome.map(|()| Exit::Ok)
}

/// The ports that this many stores and meta servers need.
fn ports(first: u16, members: u16) -> impl Iterator<Item = u16> {
    [0, 100, 200, 300].into_iter().flat_map(move |above| (first + above..).take(members.into()))
}

/// A port that so many stores and meta servers need, and on which somebody listens.
fn taken(first: u16, members: u16) -> Option<u16> {
    // Not by listening: a program that another thread starts would keep that port for a moment.
    ports(first, members).find(|port| TcpStream::connect((Ipv4Addr::LOCALHOST, *port)).is_ok())
}

/// Looks again and again until something is so.
///
/// # Errors
/// A look fails, or two minutes have passed.
pub fn until<T>(
    what: &str,
    mut look: impl FnMut() -> Result<Option<T>, CliError>,
) -> Result<T, CliError> {
    let began = Instant::now();
    while began.elapsed() < PATIENCE {
        if let Some(found) = look()? {
            return Ok(found);
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    Err(CliError::local(format!("wait until {what}"), format!("timed out after {PATIENCE:?}")))
}
