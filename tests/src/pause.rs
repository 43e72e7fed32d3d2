//! Pausing a child process with SIGSTOP, and resuming it.

use std::io;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use crate::process::Server;

/// How long a process may take to stop. A thread first finishes its call to the disk.
const PATIENCE: Duration = Duration::from_secs(60);

/// Pauses a child of this process, and waits until all its threads have stopped.
///
/// The signal reaches one thread, which stops the others once it is scheduled. On a busy machine
/// they would meanwhile answer requests that are sent after the signal.
pub fn pause(child: Pid) -> io::Result<()> {
    kill_process(child, Signal::STOP)?;
    // NOWAIT leaves an exit status to the owner of the child.
    let events = WaitIdOptions::STOPPED | WaitIdOptions::EXITED;
    let options = events | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    let deadline = Instant::now() + PATIENCE;
    while waitid(WaitId::Pid(child), options)?.is_none() {
        if Instant::now() > deadline {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the process did not pause"));
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

/// Lets a paused process go on.
pub fn resume(child: Pid) -> io::Result<()> {
    Ok(kill_process(child, Signal::CONT)?)
}

impl Server {
    /// Pauses the server, and waits until all its threads have stopped.
    pub fn pause(&self) -> io::Result<()> {
        pause(self.running_pid()?)
    }

    /// Lets a paused server go on.
    pub fn resume(&self) -> io::Result<()> {
        resume(self.running_pid()?)
    }

    pub(crate) fn running_pid(&self) -> io::Result<Pid> {
        let pid = self.pid().and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw);
        pid.ok_or_else(|| io::Error::other("the server does not run"))
    }
}
