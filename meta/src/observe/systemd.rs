//! Tells systemd the state of a unit with `Type=notify`. Without systemd, it does nothing.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::pin::pin;
use std::time::Duration;

/// How long the start of a unit waits for other servers. A running cluster answers sooner.
const CLUSTER_WAIT: Duration = Duration::from_secs(5);

/// Whether this process runs in such a unit.
#[must_use]
pub fn is_listening() -> bool {
    socket().is_some()
}

/// Ends the start of the unit: the ports are open.
pub fn ready() {
    notify("READY=1\nSTATUS=accepting connections\n");
}

/// Sets the line that `systemctl status` shows.
pub(super) fn status(text: &str) {
    notify(&format!("STATUS={text}\n"));
}

/// Runs a step of the start that needs other servers. If it takes long, the unit counts as started,
/// because its operator may start the others only after that.
pub async fn waiting_for_cluster<T>(step: impl Future<Output = T>) -> T {
    let mut step = pin!(step);
    if is_listening() {
        match tokio::time::timeout(CLUSTER_WAIT, &mut step).await {
            Ok(done) => return done,
            Err(_) => notify("READY=1\n"),
        }
    }
    step.await
}

fn socket() -> Option<OsString> {
    std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty())
}

fn notify(message: &str) {
    if let Some(Err(error)) = socket().map(|name| send(&name, message)) {
        tracing::warn!(%error, "failed to notify systemd");
    }
}

/// Sends one datagram. A name that begins with `@` is that of an abstract socket.
fn send(socket: &OsStr, message: &str) -> io::Result<usize> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address)
}
