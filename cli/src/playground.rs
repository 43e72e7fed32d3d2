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
use crate::args::{Globals, PlaygroundArgs};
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
    /// Further options of every store.
    pub(crate) common_options: Vec<String>,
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
        Playground {
            processes: BTreeMap::new(),
            scratch,
            dir,
            port,
            meta: Vec::new(),
            secret: None,
            common_options: Vec::new(),
            store_options: BTreeMap::new(),
            restarted: Vec::new(),
        }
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

    /// Starts so many meta servers and the stores, and waits until they serve. The first start
    /// makes three stores and so many Regions. A server that is killed meanwhile is restarted at
    /// once.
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
        for number in 1..=MEMBERS {
            let is_wanted = match self.has_had(number) {
                true => !until("the meta servers answer", || Ok(self.was_removed(number).ok()))?,
                false => number <= 3,
            };
            if is_wanted {
                self.store(number).spawn()?;
                self.await_ready(&format!("store-{number}"))?;
            }
        }
        self.supervise_until("the cluster is serving", |it| Ok(it.stores().all(|n| it.serves(n))))?;
        // Tools ask the meta servers, which hear of a leader a moment after its election.
        self.supervise_until("every Region has reported a leader", |it| {
            let Ok(known) = it.target().model() else { return Ok(false) };
            Ok(!known.regions.is_empty() && known.regions.values().all(|it| it.leader.is_some()))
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
        // Outside cluster mode, or with a password, the store does not tell.
        let is_ok = |text: &str| text.contains("cluster_state:ok");
        info.is_ok_and(|info| info.is_error() || info.as_text().is_some_and(is_ok))
    }

    /// The numbers of its stores, which are also their ids.
    fn stores(&self) -> impl Iterator<Item = u16> {
        (1..=MEMBERS).filter(|number| self.processes.contains_key(&format!("store-{number}")))
    }

    /// Whether a store with this number has ever run in its folder.
    fn has_had(&self, number: u16) -> bool {
        self.dir.join(format!("store-{number}")).exists()
    }

    /// Whether `store remove` has taken a store out of the cluster. It would refuse to run.
    fn was_removed(&self, number: u16) -> Result<bool, CliError> {
        let known = self.target().model()?;
        Ok(known.stores.get(&number.into()).is_some_and(|store| store.record.left))
    }

    /// The number of the next store to add.
    fn next_store(&self) -> Result<u16, CliError> {
        let number = (1..=MEMBERS).find(|number| !self.has_had(*number)).ok_or_else(|| {
            let why = format!("this playground has had {MEMBERS} stores, which is the maximum");
            CliError::usage("failed to add a store", why, "start another one with a new --dir")
        })?;
        let port = self.port + number - 1;
        match [port, port + 100].into_iter().find(|port| is_taken(*port)) {
            Some(port) => Err(in_use(port)),
            None => Ok(number),
        }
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
        options.extend(self.common_options.iter().cloned());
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
        self.forget_removed(environment);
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

    /// Forgets the stores that have exited after `store remove`, which is no failure.
    fn forget_removed(&mut self, environment: &mut Environment<'_>) {
        for number in Vec::from_iter(self.stores()) {
            let name = format!("store-{number}");
            if self.processes.get_mut(&name).is_some_and(Process::has_failed)
                && self.was_removed(number).unwrap_or(false)
            {
                environment.note(&format!("{name} was removed from the cluster"));
                self.processes.remove(&name);
            }
        }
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
        let last_port = self.port + self.stores().last().unwrap_or(1) - 1;
        let url = console.url.clone();
        let ready = Ready { dir, port: self.port, last_port, meta, console: url, secret_file };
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
    #[serde(skip)]
    last_port: u16,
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
        let Ready { dir, port, last_port, meta, console, secret_file } = self;
        let secret = secret_file.as_ref().map(|file| format!(" NEOKV_CLUSTER_SECRET_FILE={file}"));
        let secret = secret.unwrap_or_default();
        let programs = program("neoctl");
        let programs = programs.parent().unwrap_or(&programs).display();
        page.verbatim(&format!(
            "The cluster is serving on ports {port} to {last_port}. Data and logs are in {dir}.

Web console: {console}

In another terminal:

    redis-cli -c -p {port} SET greeting hello
    export PATH=$PATH:{programs} NEOKV_META={meta}{secret}
    neoctl tui
    kill -9 $(cat {dir}/store-2/pid)    # fails over; restarts after {PAUSE:?}

Ctrl-C stops the cluster; the data is kept for the next run.
CLUSTER_READY port={port}"
        ));
    }
}

/// `neoctl playground`.
///
/// # Errors
/// A port is taken, or a server does not start or ends by itself.
pub(crate) fn execute(
    args: &Globals,
    options: &PlaygroundArgs,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let port = options.port;
    let dir =
        if args.target.given.dir { args.target.dir.clone() } else { "./neokv-cluster".into() };
    let servers = format!("3 meta servers and {} stores in {}", options.stores, dir.display());
    if args.guard.dry_run {
        let effect = format!("start {servers}, on ports from {port}");
        return output::print(&Plan::new(effect), None, &args.output, environment);
    }
    if let Some(taken) = taken(port, 3) {
        return Err(in_use(taken));
    }
    environment.note(&format!("starting {servers}"));
    neokv_engine::permissions::create_private_dir(&dir)
        .map_err(|why| CliError::local(format!("create {}", dir.display()), why))?;
    let mut playground = Playground::new(dir, port, None);
    playground.secret.clone_from(&args.target.secret.cluster_secret_file);
    if args.target.secret.cluster_secret.is_some() {
        environment.note("ignoring the cluster secret: a playground takes --cluster-secret-file");
    }
    playground.common_options.clone_from(&options.store_options);
    playground.start_cluster(3, options.regions)?;
    while playground.stores().count() < options.stores.into() {
        playground.add_store(playground.next_store()?)?;
    }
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
    ports(first, members).find(|port| is_taken(*port))
}

fn is_taken(port: u16) -> bool {
    // Not by listening: a program that another thread starts would keep that port for a moment.
    TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok()
}

fn in_use(port: u16) -> CliError {
    let why = format!("port {port} is in use, possibly by a cluster that is already running");
    CliError::usage("failed to start the cluster", why, "choose another --port")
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
