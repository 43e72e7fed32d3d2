//! Servers as real processes: `neokv` and members of a cluster, and Redis, Valkey, Kvrocks and
//! etcd to compare them with.
//!
//! Each server owns a temporary folder, listens on a port of its own on loopback, and is stopped by
//! its process id when the [`Server`] is dropped, also when a test panics; where the program is
//! interrupted, a `Caretaker` does it. A server that must survive a restart keeps its folder:
//!
//! ```no_run
//! let mut server = neokv_tests::process::Server::neokv(&[])?;
//! server.kill()?; // SIGKILL, as a power cut of the process
//! server.restart()?;
//! # Ok::<(), std::io::Error>(())
//! ```

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net as unix;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{OnceLock, mpsc};
use std::time::{Duration, Instant};

use rustix::process::{Signal, kill_process};
use tempfile::TempDir;

use crate::caretaker::Caretaker;
use crate::client::Connection;

/// How long a server may take until it has stopped.
const PATIENCE: Duration = Duration::from_secs(60);

/// How long it may take until it serves; long, because it may have much to recover.
const START_PATIENCE: Duration = Duration::from_secs(600);

/// A server prints a line with this once it serves, and its ports behind it.
const READY: &str = "_READY ";

/// Where programs are looked for first.
static PROGRAMS: OnceLock<PathBuf> = OnceLock::new();

/// Which program a [`Server`] runs.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Program {
    /// The `neokv` at this path.
    Neokv(PathBuf),
    /// A member of a cluster, by the words that start it. Its addresses are among its arguments.
    Member(Vec<OsString>),
    Redis,
    Valkey(PathBuf),
    /// The Redis or Valkey at this path, which saves as it does by default.
    Stock(PathBuf),
    Kvrocks,
    Etcd,
    Prometheus,
}

/// A running (or killed, and to be restarted) server process.
pub struct Server {
    program: Program,
    /// Variables of its environment.
    environment: Vec<(String, OsString)>,
    extra: Vec<String>,
    /// Before the folder: it removes it too.
    caretaker: Caretaker,
    folder: TempDir,
    data: PathBuf,
    port: u16,
    child: Option<Child>,
    /// Held open so that the server can go on writing to its standard output.
    stdout: Option<BufReader<ChildStdout>>,
    output: String,
}

impl Server {
    /// Starts `neokv` on a free port with an empty directory and these further arguments, and waits
    /// until it serves.
    pub fn neokv(extra: &[&str]) -> io::Result<Server> {
        Server::start(Program::Neokv(neokv_binary()?), &[], extra, None)
    }

    /// As [`Server::neokv`], but of another build: the `neokv` at this path.
    pub fn neokv_at(binary: &Path, extra: &[&str]) -> io::Result<Server> {
        Server::neokv_at_under(binary, &[], extra)
    }

    /// As [`Server::neokv_at`], with these variables in its environment.
    pub fn neokv_at_under(
        binary: &Path,
        environment: &[(&str, &OsStr)],
        extra: &[&str],
    ) -> io::Result<Server> {
        Server::start(Program::Neokv(binary.to_path_buf()), environment, extra, None)
    }

    /// As [`Server::neokv`], with these variables in its environment; see
    /// [`Server::clear_environment`].
    pub fn neokv_under(environment: &[(&str, &OsStr)], extra: &[&str]) -> io::Result<Server> {
        Server::start(Program::Neokv(neokv_binary()?), environment, extra, None)
    }

    /// As [`Server::neokv`], with its data in `dir`, which the caller owns.
    pub fn neokv_in(dir: &Path, extra: &[&str]) -> io::Result<Server> {
        Server::start(Program::Neokv(neokv_binary()?), &[], extra, Some(dir))
    }

    /// Starts a member of a cluster. `command` is the program, behind what it is started by, if
    /// anything is: `ip netns exec NAME neostore`. It gets `--dir` and these further arguments.
    pub fn member(
        command: Vec<OsString>,
        environment: &[(&str, &OsStr)],
        extra: &[&str],
        dir: Option<&Path>,
    ) -> io::Result<Server> {
        Server::start(Program::Member(command), environment, extra, dir)
    }

    /// As [`Server::member`], but does not wait until it serves: for a start that may be refused.
    pub fn spawn_member(command: Vec<OsString>, extra: &[&str], dir: &Path) -> io::Result<Server> {
        Server::spawn_member_under(command, &[], extra, dir)
    }

    /// As [`Server::spawn_member`], with these variables.
    pub fn spawn_member_under(
        command: Vec<OsString>,
        environment: &[(&str, &OsStr)],
        extra: &[&str],
        dir: &Path,
    ) -> io::Result<Server> {
        let mut server = Server::new(Program::Member(command), environment, extra, Some(dir))?;
        server.spawn()?;
        Ok(server)
    }

    /// Starts `redis-server` in memory with these further arguments (`--appendonly yes`, ...).
    pub fn redis(extra: &[&str]) -> io::Result<Server> {
        Server::start(Program::Redis, &[], extra, None)
    }

    /// Starts `valkey-server` in memory with these further arguments.
    pub fn valkey(extra: &[&str]) -> io::Result<Server> {
        Server::valkey_at(Path::new("valkey-server"), extra)
    }

    /// As [`Server::valkey`], with the program at this path.
    pub fn valkey_at(program: &Path, extra: &[&str]) -> io::Result<Server> {
        Server::start(Program::Valkey(program.into()), &[], extra, None)
    }

    /// Starts the Redis or Valkey at this path with nothing but its address, its directory and
    /// these further arguments.
    pub fn stock(program: &Path, extra: &[&str]) -> io::Result<Server> {
        Server::start(Program::Stock(program.into()), &[], extra, None)
    }

    /// Starts `kvrocks` with these variables and further arguments (`--workers 8`, ...).
    pub fn kvrocks(environment: &[(&str, &OsStr)], extra: &[&str]) -> io::Result<Server> {
        Server::start(Program::Kvrocks, environment, extra, None)
    }

    /// Starts `etcd` as a member of a cluster, which these further arguments describe. It listens
    /// from now on, and answers once a majority of the members is there.
    pub fn etcd(extra: &[&str]) -> io::Result<Server> {
        Server::start(Program::Etcd, &[], extra, None)
    }

    /// Starts `prometheus` with this configuration file. It answers 503 until it is ready.
    pub fn prometheus(file: &Path) -> io::Result<Server> {
        let file = format!("--config.file={}", file.display());
        Server::start(Program::Prometheus, &[], &[&file], None)
    }

    fn start(
        program: Program,
        environment: &[(&str, &OsStr)],
        extra: &[&str],
        dir: Option<&Path>,
    ) -> io::Result<Server> {
        let mut server = Server::new(program, environment, extra, dir)?;
        server.restart()?;
        Ok(server)
    }

    fn new(
        program: Program,
        environment: &[(&str, &OsStr)],
        extra: &[&str],
        dir: Option<&Path>,
    ) -> io::Result<Server> {
        let folder = TempDir::with_prefix("neokv-test-")?;
        let data = dir.map_or_else(|| folder.path().join("data"), Path::to_path_buf);
        let extra = extra.iter().map(ToString::to_string).collect();
        let environment =
            environment.iter().map(|(name, value)| ((*name).to_owned(), value.into())).collect();
        Ok(Server {
            program,
            environment,
            extra,
            caretaker: Caretaker::of(folder.path())?,
            folder,
            data,
            port: 0,
            child: None,
            stdout: None,
            output: String::new(),
        })
    }

    /// Starts the process again, on the same data and, where it can be had, the same port.
    pub fn restart(&mut self) -> io::Result<()> {
        self.stop_now()?;
        match self.program.clone() {
            Program::Neokv(binary) => self.start_ours(&[binary.into()]),
            Program::Member(command) => self.start_ours(&command),
            Program::Redis => self.start_redis("redis-server"),
            Program::Valkey(program) | Program::Stock(program) => {
                self.start_redis(&program.to_string_lossy())
            }
            Program::Kvrocks => self.start_kvrocks(),
            Program::Etcd => self.start_etcd(),
            Program::Prometheus => self.start_prometheus(),
        }
    }

    /// Starts a member of a cluster again, and does not wait until it serves.
    pub fn spawn(&mut self) -> io::Result<()> {
        self.stop_now()?;
        let Program::Member(command) = self.program.clone() else {
            return Err(io::Error::other("only a member of a cluster starts without waiting"));
        };
        self.stdout = Some(self.spawn_ours(&command)?);
        Ok(())
    }

    /// The next start of a member of a cluster is by this command.
    pub fn set_command(&mut self, command: Vec<OsString>) {
        self.program = Program::Member(command);
    }

    /// Starts `neokv` again and kills it after this time, however far it has come; `true` if it
    /// served by then. A process that ends by itself before is an error.
    pub fn start_and_kill(&mut self, after: Duration) -> io::Result<bool> {
        self.stop_now()?;
        let Program::Neokv(binary) = self.program.clone() else {
            return Err(io::Error::other("only neokv tells when it serves"));
        };
        let mut stdout = self.spawn_ours(&[binary.into()])?;
        std::thread::sleep(after);
        self.signal(Signal::KILL)?;
        let status = self.wait()?;
        let mut said = String::new();
        stdout.read_to_string(&mut said)?;
        if status.signal() == Some(Signal::KILL.as_raw()) {
            return Ok(said.contains(READY));
        }
        Err(io::Error::other(format!("neokv ended by itself ({status}):\n{}", self.log())))
    }

    /// The next start is with these further arguments instead of those given at the first.
    pub fn set_arguments(&mut self, extra: &[&str]) {
        self.extra = extra.iter().map(ToString::to_string).collect();
    }

    /// The next start is without the variables given at the first.
    pub fn clear_environment(&mut self) {
        self.environment.clear();
    }

    fn start_ours(&mut self, command: &[OsString]) -> io::Result<()> {
        self.stdout = Some(self.spawn_ours(command)?);
        self.wait_until_ready()
    }

    /// Waits until a server that was spawned serves.
    pub fn wait_until_ready(&mut self) -> io::Result<()> {
        let mut stdout = self.stdout.take().ok_or(io::ErrorKind::NotConnected)?;
        let (tell, told) = mpsc::channel();
        std::thread::spawn(move || {
            let mut output = String::new();
            while !output.contains(READY) {
                // An end of file means that the server has given up.
                if !stdout.read_line(&mut output).is_ok_and(|read| read > 0) {
                    return;
                }
            }
            let _ = tell.send((output, stdout));
        });
        let (output, stdout) = told.recv_timeout(START_PATIENCE).map_err(|_| {
            io::Error::other(format!("the server did not become ready:\n{}", self.log()))
        })?;
        (self.output, self.stdout) = (output, Some(stdout));
        self.port = self
            .announced("port=")
            .or(self.tls_port().map(|_| 0))
            .ok_or_else(|| io::Error::other(format!("no port in `{}`", self.output.trim())))?;
        Ok(())
    }

    /// Starts a program of this workspace and gives its standard output.
    fn spawn_ours(&mut self, command: &[OsString]) -> io::Result<BufReader<ChildStdout>> {
        let log = File::options().create(true).append(true).open(self.log_path())?;
        let (program, words) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        let mut command = Command::new(program);
        command.args(words).arg("--dir").arg(&self.data);
        if let Program::Neokv(_) = self.program {
            command.args(["--port", &self.port.to_string()]);
        }
        let mut child = command
            .args(&self.extra)
            .env_remove("NEOKV_CONFIG")
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()?;
        let stdout = child.stdout.take();
        self.caretaker.runs(child.id())?;
        self.child = Some(child);
        stdout.map(BufReader::new).ok_or_else(|| io::Error::other("no standard output"))
    }

    fn start_redis(&mut self, program: &str) -> io::Result<()> {
        std::fs::create_dir_all(&self.data)?;
        let port = self.kept_port()?.to_string();
        let mut command = Command::new(program);
        command.args(["--port", &port, "--bind", "127.0.0.1", "--dir"]);
        command.arg(&self.data);
        if !matches!(self.program, Program::Stock(_)) {
            command.args(["--save", ""]);
        }
        self.start_silent(command, program)
    }

    fn start_kvrocks(&mut self) -> io::Result<()> {
        std::fs::create_dir_all(&self.data)?;
        let port = self.kept_port()?.to_string();
        let installed = std::env::home_dir().map(|it| it.join(".cache/neokv/kvrocks/bin/kvrocks"));
        let mut command =
            Command::new(installed.filter(|it| it.exists()).unwrap_or("kvrocks".into()));
        command.args(["--port", &port, "--bind", "127.0.0.1", "--log-dir", "stdout", "--dir"]);
        command.arg(&self.data).envs(self.environment.iter().cloned());
        self.start_silent(command, "kvrocks")
    }

    fn start_etcd(&mut self) -> io::Result<()> {
        let url = format!("http://127.0.0.1:{}", self.kept_port()?);
        let mut command = Command::new("etcd");
        command.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
        command.arg("--data-dir").arg(&self.data);
        self.start_silent(command, "etcd-server")
    }

    fn start_prometheus(&mut self) -> io::Result<()> {
        let mut command = Command::new("prometheus");
        command.arg(format!("--web.listen-address=127.0.0.1:{}", self.kept_port()?));
        command.arg("--storage.tsdb.path").arg(&self.data);
        self.start_silent(command, "prometheus")
    }

    /// The port of a program that cannot choose one itself: the same at every start.
    fn kept_port(&mut self) -> io::Result<u16> {
        if self.port == 0 {
            self.port = free_port()?;
        }
        Ok(self.port)
    }

    /// Starts a program of this package that prints no ready line, and waits until it listens.
    fn start_silent(&mut self, mut command: Command, package: &str) -> io::Result<()> {
        let log = File::options().create(true).append(true).open(self.log_path())?;
        let child = command
            .args(&self.extra)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .map_err(|error| {
                io::Error::new(error.kind(), format!("failed to start {package}: {error}"))
            })?;
        self.caretaker.runs(child.id())?;
        self.child = Some(child);
        let deadline = Instant::now() + PATIENCE;
        while TcpStream::connect(("127.0.0.1", self.port)).is_err() {
            if Instant::now() > deadline || self.exited()?.is_some() {
                let log = self.log();
                return Err(io::Error::other(format!("{package} did not become ready:\n{log}")));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }

    /// The port that clients connect to; 0 if there is only one for TLS.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The port for clients that speak TLS, if it has one.
    pub fn tls_port(&self) -> Option<u16> {
        self.announced("tls-port=")
    }

    /// The port for clients of Sentinel, if it has one.
    pub fn sentinel_port(&self) -> Option<u16> {
        self.announced("sentinel-port=")
    }

    fn announced(&self, name: &str) -> Option<u16> {
        let (_, ports) = self.output.split_once(READY)?;
        ports.split_whitespace().find_map(|word| word.strip_prefix(name)?.parse().ok())
    }

    /// Its standard output: until it served, and all of it once it was waited for.
    pub fn output(&self) -> &str {
        &self.output
    }

    /// The process id while the server runs.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// The folder that holds the server's data.
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// What the server has logged so far.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    fn log_path(&self) -> PathBuf {
        self.folder.path().join("server.log")
    }

    /// A new client connection.
    pub fn connect(&self) -> io::Result<Connection> {
        Connection::open(self.port)
    }

    /// Kills the process at once (SIGKILL) and waits until it is gone.
    pub fn kill(&mut self) -> io::Result<()> {
        self.signal(Signal::KILL)?;
        self.wait().map(drop)
    }

    /// Asks the process to stop (SIGTERM) and waits for its exit status.
    pub fn terminate(&mut self) -> io::Result<ExitStatus> {
        self.signal(Signal::TERM)?;
        self.wait()
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        Ok(kill_process(self.running_pid()?, signal)?)
    }

    /// The exit status, once the process has ended by itself.
    pub fn exited(&mut self) -> io::Result<Option<ExitStatus>> {
        self.child.as_mut().map_or(Ok(None), Child::try_wait)
    }

    /// Waits until the process exits, for a minute at most.
    pub fn wait(&mut self) -> io::Result<ExitStatus> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            if let Some(status) = self.exited()? {
                self.child = None;
                self.caretaker.has_ended()?;
                if let Some(mut stdout) = self.stdout.take() {
                    stdout.read_to_string(&mut self.output)?;
                }
                return Ok(status);
            }
            if Instant::now() > deadline {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "the server did not stop"));
            }
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    fn stop_now(&mut self) -> io::Result<()> {
        self.stdout = None;
        if let Some(mut child) = self.child.take() {
            // An error means that the process is gone already, which is what is wanted here.
            let _ = child.kill();
            let _ = child.wait();
            self.caretaker.has_ended()?;
        }
        Ok(())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The caretaker has ended if it cannot be told, and then it has nothing left to kill.
        let _ = self.stop_now();
    }
}

/// The `neokv` program of this build: the build folder that this test program lies in.
pub fn neokv_binary() -> io::Result<PathBuf> {
    built_binary("neokv")
}

/// Makes [`built_binary`] return the programs of another build, for those that it has.
pub fn prefer_programs_in(dir: &str) -> Result<(), &'static str> {
    if !["neokv", "neostore"].iter().any(|name| Path::new(dir).join(name).is_file()) {
        return Err("the directory has neither neokv nor neostore");
    }
    PROGRAMS.set(dir.into()).map_err(|_| "a directory is already chosen")
}

/// A program of this workspace by name, as `cargo build --workspace` has put it beside the tests.
pub fn built_binary(name: &str) -> io::Result<PathBuf> {
    let own = std::env::current_exe()?;
    let preferred = PROGRAMS.get().map(PathBuf::as_path);
    preferred
        .into_iter()
        .chain(own.ancestors().skip(1).take(2))
        .map(|folder| folder.join(name))
        .find(|path| path.is_file())
        .ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::NotFound,
                format!("`{name}` is not built: run `cargo build --workspace` first"),
            )
        })
}

/// A port on which a server may be started now, and again later: not one of those that the system
/// gives to connections meanwhile.
pub fn free_port() -> io::Result<u16> {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let first = u16::try_from(std::process::id() % 1000 * 10).map_err(io::Error::other)?;
    for _ in 0..12_000 {
        let port = 20_000 + (first + NEXT.fetch_add(1, Ordering::Relaxed) % 12_000) % 12_000;
        if reserve_port(port)? {
            return Ok(port);
        }
    }
    Err(io::Error::other("every port is taken"))
}

/// Keeps tests in other processes from taking a port, also while its server is down, until this
/// process exits. `false` if it is taken.
pub fn reserve_port(port: u16) -> io::Result<bool> {
    let name = unix::SocketAddr::from_abstract_name(format!("neokv-test-port-{port}"))?;
    let Ok(reservation) = unix::UnixDatagram::bind_addr(&name) else { return Ok(false) };
    std::mem::forget(reservation);
    Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok())
}
