//! A `neoctl` that runs in the background.

use std::cell::Cell;
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use rustix::process::Pid;

use crate::caretaker::Caretaker;
use crate::cluster::Cluster;
use crate::pause::{pause, resume};
use crate::process::built_binary;

/// A process that is killed when this is dropped.
pub struct Tool {
    child: Child,
    output: PathBuf,
    peak: Cell<u64>,
    caretaker: Caretaker,
}

impl Tool {
    /// Starts a command, and keeps what it prints.
    pub fn start(command: &mut Command) -> io::Result<Tool> {
        let folder = tempfile::tempdir()?.keep();
        let (mut caretaker, output) = (Caretaker::of(&folder)?, folder.join("output"));
        let file = File::create(&output)?;
        let child = command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).spawn()?;
        caretaker.runs(child.id())?;
        Ok(Tool { child, output, peak: Cell::new(0), caretaker })
    }

    /// Starts `import --follow` from this URL into a cluster.
    pub fn follow(cluster: &Cluster, from: &str) -> io::Result<Tool> {
        let mut command = Command::new(built_binary("neoctl")?);
        command.args(["--meta", &cluster.meta_addresses(), "--timeout=60s"]);
        Tool::start(command.args(["import", "--follow", "-w", "--from", from]))
    }

    /// Stops the process until [`Tool::resume`].
    pub fn pause(&self) -> io::Result<()> {
        pause(Pid::from_child(&self.child))
    }

    /// Lets a paused process go on.
    pub fn resume(&self) -> io::Result<()> {
        resume(Pid::from_child(&self.child))
    }

    /// Its stdout and stderr so far.
    pub fn output(&self) -> String {
        fs::read_to_string(&self.output).unwrap_or_default()
    }

    /// Whether it has exited with success. A failure is an error.
    pub fn has_succeeded(&mut self) -> io::Result<bool> {
        self.peak_rss();
        let Some(status) = self.child.try_wait()? else { return Ok(false) };
        self.caretaker.has_ended()?;
        if status.success() {
            return Ok(true);
        }
        Err(io::Error::other(format!("neoctl ended with {status}:\n{}", self.output())))
    }

    /// Its peak resident memory in bytes, as of the last call while it ran.
    pub fn peak_rss(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.child.id()));
        let status = status.unwrap_or_default();
        let field = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let kib = field.and_then(|it| it.trim().trim_end_matches(" kB").parse::<u64>().ok());
        self.peak.set(self.peak.get().max(kib.unwrap_or(0) << 10));
        self.peak.get()
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        let _gone = self.child.kill().and_then(|()| self.child.wait());
        let _gone = self.caretaker.has_ended();
    }
}
