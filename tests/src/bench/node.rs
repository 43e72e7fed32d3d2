//! Load from Node's clients, which `make setup` installs.

use std::io;
use std::path::Path;
use std::process::Command;

/// The command that runs a module. Further arguments are the module's.
pub(super) fn command(source: &str) -> Command {
    let home = std::env::var_os("HOME").unwrap_or_default();
    let mut node = Command::new("node");
    node.current_dir(Path::new(&home).join(".cache/neokv/clients/node"));
    node.args(["--input-type=module", "--eval", source]);
    node
}

/// Runs such a command, and returns the numbers that it prints, one on each line.
pub(super) fn numbers(name: &str, mut node: Command) -> io::Result<Vec<f64>> {
    let output = node
        .output()
        .map_err(|it| io::Error::other(format!("failed to run node: {it}; run `make setup`")))?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        let cause = errors.lines().find(|line| line.contains("Error: ")).unwrap_or(&errors);
        return Err(io::Error::other(format!("{name} failed: {cause}")));
    }
    Ok(String::from_utf8_lossy(&output.stdout).lines().flat_map(str::parse).collect())
}
