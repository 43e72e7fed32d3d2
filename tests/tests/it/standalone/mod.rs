//! One `neokv` with its default durability: how it starts and stops, and what its clients can do.

mod binary;
mod connections;
mod machine;
mod memory;
mod tls;
mod unread;

use std::ffi::OsString;
use std::io::Read;
use std::process::Command;

use neokv_tests::process::{Server, neokv_binary};

use crate::support::until;

/// A server under this option of `prlimit`.
fn limited(limit: &str, arguments: &[&str]) -> Server {
    let command = vec!["prlimit".into(), limit.into(), OsString::from(neokv_binary().unwrap())];
    Server::member(command, &[], &[&["--port", "0"], arguments].concat(), None).unwrap()
}

/// Runs `neokv` to its end: exit code, stdout, stderr. For calls that do not serve.
fn run(arguments: &[&str], environment: &[(&str, &str)]) -> (Option<i32>, String, String) {
    let mut command = Command::new("timeout");
    command.arg("60").arg(neokv_binary().unwrap()).args(arguments);
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("NEOKV_")) {
        command.env_remove(name);
    }
    let output = command.envs(environment.iter().copied()).output().unwrap();
    let [stdout, stderr] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
    (output.status.code(), stdout, stderr)
}

/// Waits until so many lines of the log have this text, and returns the last of them.
fn wait_for_log(server: &Server, text: &str, lines: usize) -> String {
    let find =
        || server.log().lines().filter(|it| it.contains(text)).nth(lines - 1).map(Into::into);
    until(&format!("a log line with {text:?}"), || find().is_some());
    find().unwrap()
}

/// Reads exactly what is expected.
fn expect(stream: &mut impl Read, expected: &str) {
    let mut bytes = vec![0; expected.len()];
    stream.read_exact(&mut bytes).unwrap();
    assert!(bytes == expected.as_bytes(), "{:.500}", bytes.escape_ascii().to_string());
}
