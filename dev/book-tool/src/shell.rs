//! A bash in its own network and process namespaces.
//!
//! The network namespace lets a chapter use the ports that a reader would. The process namespace
//! ends every server with the shell, also after a failure.

use std::io::{self, BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use tempfile::TempDir;

/// Maximum duration of one command.
const TIMEOUT: Duration = Duration::from_secs(150);

/// Makes redis-cli print as it does on a terminal, unless the command redirects its output.
const PRELUDE: &str = r#"ip link set lo up || exit
redis-cli() {
    if [ /dev/fd/1 -ef "$terminal" ]; then set -- --no-raw "$@"; fi
    command redis-cli "$@"
}
"#;

/// What a command did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Its standard output and standard error, interleaved.
    pub output: String,
    /// Its exit status.
    pub status: u8,
}

/// A running shell. Dropping it kills all that it has started.
#[derive(Debug)]
pub struct Shell {
    child: Child,
    stdin: ChildStdin,
    statuses: Receiver<io::Result<String>>,
    commands: usize,
    dir: TempDir,
}

impl Shell {
    /// Whether the kernel allows the namespaces. An unprivileged container does not.
    #[must_use]
    pub fn is_supported() -> bool {
        unshare().arg("true").output().is_ok_and(|output| output.status.success())
    }

    /// Starts a shell in an empty directory, with `programs` first on its path.
    ///
    /// # Errors
    /// The directory or the process cannot be created.
    pub fn start(programs: &Path) -> io::Result<Shell> {
        let dir = tempfile::Builder::new().prefix("neokv-book-").tempdir()?;
        let home = dir.path().join("lab");
        std::fs::create_dir(&home)?;
        let inherited = std::env::var("PATH").unwrap_or_default();
        let path = format!("{}:{inherited}:/usr/sbin:/sbin", programs.display());
        let mut command = unshare();
        command.arg("bash").current_dir(&home).env_clear().env("HOME", &home).env("PATH", path);
        command.env("TMPDIR", dir.path()).env("LANG", "C.UTF-8").env("NEOKV_WIDTH", "96");
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (mut stdin, stdout) = pipes.ok_or_else(|| io::Error::other("bash has no pipes"))?;
        stdin.write_all(PRELUDE.as_bytes())?;
        let (sender, statuses) = channel();
        std::thread::spawn(move || {
            BufReader::new(stdout).lines().try_for_each(|it| sender.send(it))
        });
        Ok(Shell { child, stdin, statuses, commands: 0, dir })
    }

    /// Runs one command. Its variables and background jobs remain for the next.
    ///
    /// # Errors
    /// The command does not finish in time, or the shell has exited.
    pub fn run(&mut self, command: &str) -> io::Result<Outcome> {
        // A file per command, because a background job keeps writing to the one that it inherited.
        self.commands += 1;
        let output = self.dir.path().join(self.commands.to_string());
        std::fs::write(output.with_extension("sh"), format!("{command}\n"))?;
        let line = r#". "$terminal.sh" >"$terminal" 2>&1 </dev/null; echo $?"#;
        writeln!(self.stdin, r#"terminal="$TMPDIR/{}"; {line}"#, self.commands)?;
        let status = self.statuses.recv_timeout(TIMEOUT).map_err(io::Error::other)??;
        Ok(Outcome {
            output: String::from_utf8_lossy(&std::fs::read(output)?).into_owned(),
            status: status.parse().map_err(io::Error::other)?,
        })
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // These fail only if the shell has exited already.
        let _killed = self.child.kill();
        let _reaped = self.child.wait();
    }
}

fn unshare() -> Command {
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc"]);
    command
}
