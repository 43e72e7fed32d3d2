//! Namespaces of its own for a program: a network, mounts, and rights over both.
//!
//! Faults need rights that a test should not have over its machine: to cut a network, to mount a
//! small disk. So the program starts itself again where nothing else is:
//!
//! ```text
//! program ──unshare──▶ the same program, NEOKV_TEST_SANDBOX=1
//!    │                   │  /run, its interfaces and its mounts are its own
//!    └──── a pipe ──────▶│
//!     end of file: the outer one is gone, so the inner one ends
//! ```
//!
//! Namespaces go with their last process. So nothing has to be tidied up, however a run ends.

use std::io::{self, Read};
use std::process::{Command, ExitStatus, Output, Stdio};

/// Tells the inner program that it is the inner one.
const INSIDE: &str = "NEOKV_TEST_SANDBOX";

/// Named network namespaces are files below `/run`.
const SCRIPT: &str = "mount -t tmpfs tmpfs /run && ip link set lo up && exec \"$0\" \"$@\"";

/// Whether this program runs in namespaces of its own.
pub fn is_inside() -> bool {
    std::env::var_os(INSIDE).is_some()
}

/// The command that starts this program again, in namespaces of its own. `None` if this machine
/// gives none.
fn again(arguments: &[String]) -> io::Result<Option<Command>> {
    if !unshare().args(["sh", "-c", SCRIPT, "true"]).output()?.status.success() {
        return Ok(None);
    }
    let mut command = unshare();
    command.args(["sh", "-c", SCRIPT]).arg(std::env::current_exe()?).args(arguments);
    // Nothing is ever written to it: it closes when this program ends.
    command.env(INSIDE, "1").stdin(Stdio::piped());
    Ok(Some(command))
}

fn unshare() -> Command {
    let mut command = Command::new("unshare");
    command.args(["--net", "--mount", "--map-root-user"]);
    command
}

/// The inner program ends when the outer one is gone.
fn end_with_the_outer_program() {
    std::thread::spawn(|| {
        let _ = io::stdin().read_to_end(&mut Vec::new());
        std::process::exit(1);
    });
}

/// Runs this program again with its own arguments, in namespaces of its own, and waits for its end.
/// `None` if it runs in them already, or if this machine gives none.
pub fn enter() -> io::Result<Option<ExitStatus>> {
    if is_inside() {
        end_with_the_outer_program();
        return Ok(None);
    }
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let Some(mut command) = again(&arguments)? else { return Ok(None) };
    let mut child = command.spawn()?;
    // To wait would close the pipe.
    let pipe = child.stdin.take();
    let status = child.wait()?;
    drop(pipe);
    Ok(Some(status))
}

/// Runs a test in namespaces of its own. `true` in the inner run, which is the one that tests; the
/// outer one waits for it. `test` is the path of the calling test in its program, as a literal:
/// `dev/scripts/skipped-tests` looks for it.
pub fn test(test: &str) -> bool {
    if is_inside() {
        end_with_the_outer_program();
        return true;
    }
    let words = ["--exact", test, "--nocapture"].map(str::to_owned);
    match again(&words).and_then(|command| command.map(|mut it| run(&mut it)).transpose()) {
        Ok(Some(output)) => {
            let said = String::from_utf8_lossy(&output.stdout);
            let complaint = String::from_utf8_lossy(&output.stderr);
            // A wrong path selects no test, and that is no failure of the inner run.
            let is_fine = output.status.success() && said.contains("test result: ok. 1 passed");
            assert!(is_fine, "{test} ended with {}:\n{said}\n{complaint}", output.status);
        }
        Ok(None) => panic!("{test} needs `unshare --map-root-user`; `make` skips it here"),
        Err(error) => panic!("{test} did not start: {error}"),
    }
    false
}

/// As [`Command::output`], which would close the pipe at once.
fn run(command: &mut Command) -> io::Result<Output> {
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let pipe = child.stdin.take();
    let output = child.wait_with_output();
    drop(pipe);
    output
}
