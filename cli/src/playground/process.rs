//! One server as a process, and a folder for throw-away ones. Neither outlives this program,
//! however it ends.

use std::fs::{self, File, Permissions};
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::{MEMBERS, taken, until};
use crate::error::CliError;

/// A program of NeoKV: the one beside this one, or else whichever the PATH has.
#[must_use]
pub fn program(name: &str) -> PathBuf {
    let own = std::env::current_exe().unwrap_or_default();
    // Cargo puts tests and examples one folder below the programs.
    let is_below =
        own.parent().is_some_and(|folder| folder.ends_with("deps") || folder.ends_with("examples"));
    let beside = own.ancestors().nth(1 + usize::from(is_below)).map(|folder| folder.join(name));
    beside.filter(|path| path.is_file()).unwrap_or_else(|| name.into())
}

/// A server that runs, or can be started again. It ends with the thread that has started it.
pub struct Process {
    folder: PathBuf,
    program: &'static str,
    pub(super) options: Vec<String>,
    child: Option<Child>,
    pub(super) is_paused: bool,
}

impl Process {
    pub(super) fn new(folder: PathBuf, program: &'static str, options: Vec<String>) -> Process {
        Process { folder, program, options, child: None, is_paused: false }
    }

    /// Its data directory.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.folder.join("data")
    }

    /// Its options beside `--dir`. A change counts from its next start.
    pub fn options_mut(&mut self) -> &mut Vec<String> {
        &mut self.options
    }

    /// Starts it, and waits until it says that it serves.
    ///
    /// # Errors
    /// It does not start.
    pub fn start(&mut self) -> Result<(), CliError> {
        self.spawn()?;
        until(&format!("{} is ready", self.folder.display()), || match self.was_ended()? {
            true => Err(self.failure("the process was terminated")),
            false => Ok(self.is_ready().then_some(())),
        })
    }

    /// Whether it has said that it serves since it was last started.
    pub(super) fn is_ready(&self) -> bool {
        self.file("ready").contains("_READY")
    }

    pub(super) fn spawn(&mut self) -> Result<(), CliError> {
        self.kill();
        // `setpriv` has the system end it with us. Then Ctrl-C need not reach it, and should not: a
        // store that is asked twice to stop ends at once.
        let mut bound = Command::new("setpriv");
        bound.args(["--pdeathsig", "KILL"]).arg(program(self.program)).process_group(0);
        let child =
            self.spawn_as(bound).or_else(|_| self.spawn_as(Command::new(program(self.program))));
        let child = child.map_err(|why| self.failure(why))?;
        fs::write(self.folder.join("pid"), format!("{}\n", self.child.insert(child).id()))
            .map_err(|why| self.failure(why))
    }

    fn spawn_as(&self, mut command: Command) -> io::Result<Child> {
        neokv_engine::permissions::create_private_dir(&self.folder)?;
        // They are meant for this program, or for other servers.
        for (name, _) in
            std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"NEO"))
        {
            command.env_remove(name);
        }
        let log = File::options().create(true).append(true).open(self.folder.join("log"))?;
        command.arg("--dir").arg(self.data()).args(&self.options);
        command
            .stdin(Stdio::null())
            .stdout(File::create(self.folder.join("ready"))?)
            .stderr(log)
            .spawn()
    }

    /// Whether somebody has ended it since the last look. To end by itself is an error.
    pub(super) fn was_ended(&mut self) -> Result<bool, CliError> {
        let Some(status) = self.child.as_mut().and_then(|child| child.try_wait().ok()?) else {
            return Ok(false);
        };
        self.kill();
        let was_told = [Signal::KILL, Signal::TERM]
            .iter()
            .any(|signal| status.signal() == Some(signal.as_raw()));
        if status.success() || was_told { Ok(true) } else { Err(self.failure(status)) }
    }

    /// Whether it has exited with an error code, which [`Process::was_ended`] will report.
    pub(super) fn has_failed(&mut self) -> bool {
        let status = self.child.as_mut().and_then(|child| child.try_wait().ok()?);
        status.and_then(|status| status.code()).is_some_and(|code| code != 0)
    }

    /// Ends it at once, as `kill -9` does.
    pub fn kill(&mut self) {
        self.is_paused = false;
        if let Some(mut child) = self.child.take() {
            let _gone_already =
                (child.kill(), child.wait(), fs::remove_file(self.folder.join("pid")));
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// Freezes it, as `kill -STOP` does, or lets it continue.
    pub fn set_paused(&mut self, is_paused: bool) {
        self.signal(if is_paused { Signal::STOP } else { Signal::CONT });
        self.is_paused = is_paused && self.is_running();
    }

    pub(super) fn ask_to_stop(&self) {
        self.signal(Signal::TERM);
        // A paused process handles no signal.
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        let _gone_already =
            self.child.as_ref().map(|child| kill_process(Pid::from_child(child), signal));
    }

    pub(super) fn wait_or_kill(&mut self) {
        let _late = until("the process exits", || {
            Ok((self.child.is_none() || self.was_ended()?).then_some(()))
        });
        self.kill();
    }

    fn file(&self, name: &str) -> String {
        fs::read_to_string(self.folder.join(name)).unwrap_or_default()
    }

    /// With the last words of its log.
    fn failure(&self, why: impl ToString) -> CliError {
        let (log, why) = (self.file("log"), why.to_string());
        let last = log.lines().skip(log.lines().count().saturating_sub(6));
        let why = [why.as_str()].into_iter().chain(last).collect::<Vec<_>>().join("\n         ");
        CliError::local(format!("run {} in {}", self.program, self.folder.display()), why)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A temporary folder, and ports that no other one has.
pub(super) struct Scratch {
    dir: TempDir,
    /// The first of the ports.
    pub(super) port: u16,
    /// Listens just before it, so that others keep away while our servers do not run.
    _claim: TcpListener,
    /// Removes the folder when its input ends, which it does if this program is killed.
    cleaner: Child,
}

impl Scratch {
    pub(super) fn new() -> io::Result<Scratch> {
        let mut firsts: Vec<u16> = first_ports().collect();
        fastrand::shuffle(&mut firsts);
        let (port, claim) = firsts
            .into_iter()
            .find_map(|port| Some((port, claim(port)?)))
            .ok_or(io::ErrorKind::AddrInUse)?;
        let dir = tempfile::Builder::new()
            .prefix("neokv-playground-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir()?;
        let mut cleaner = Command::new("sh");
        cleaner
            .args(["-c", "read line; sleep 1; rm -rf -- \"$0\""])
            .arg(dir.path())
            .process_group(0);
        let cleaner =
            cleaner.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        Ok(Scratch { dir, port, _claim: claim, cleaner })
    }

    pub(super) fn path(&self) -> &Path {
        self.dir.path()
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _gone_already = (self.cleaner.kill(), self.cleaner.wait());
    }
}

/// The first port of each range for temporary servers. The ranges do not overlap, contain no
/// default port, and lie below the ports that the system gives to connections.
fn first_ports() -> impl Iterator<Item = u16> {
    (10_000..19_600).step_by(400).flat_map(|block| (block + 1..block + 100).step_by(10))
}

/// Reserves a range of ports, unless it is reserved already or one of its ports is in use.
fn claim(first: u16) -> Option<TcpListener> {
    let claim = TcpListener::bind((Ipv4Addr::LOCALHOST, first - 1)).ok()?;
    taken(first, MEMBERS).is_none().then_some(claim)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::playground::ports;

    #[test]
    fn ranges_contain_no_default_port_and_do_not_overlap() {
        let mut seen: BTreeSet<u16> =
            ports(7001, MEMBERS).chain([6379, 8010, 8110, 16379]).collect();
        for first in first_ports() {
            assert!(ports(first, MEMBERS).chain([first - 1]).all(|it| seen.insert(it)), "{first}");
        }
    }

    #[test]
    fn a_range_that_is_reserved_or_in_use_is_skipped() {
        let scratch = Scratch::new().unwrap();
        let first = scratch.port;
        assert!(claim(first).is_none());
        let _server = TcpListener::bind((Ipv4Addr::LOCALHOST, first + 102)).unwrap();
        drop(scratch);
        assert!(claim(first).is_none());
    }
}
