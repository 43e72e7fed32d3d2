//! Tells systemd the state of a unit with `Type=notify`. Without systemd, it does nothing.

use std::pin::pin;
use std::time::Duration;

use sd_notify::NotifyState;

/// How long the start of a unit waits for other servers. A running cluster answers sooner.
const CLUSTER_WAIT: Duration = Duration::from_secs(5);

/// Whether this process runs in such a unit.
#[must_use]
pub fn is_listening() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some()
}

/// Ends the start of the unit: the ports are open.
pub fn ready() {
    notify(&[NotifyState::Ready, NotifyState::Status("accepting connections")]);
}

/// Sets the line that `systemctl status` shows.
pub(super) fn status(text: &str) {
    notify(&[NotifyState::Status(text)]);
}

/// Runs a step of the start that needs other servers. If it takes long, the unit counts as started,
/// because its operator may start the others only after that.
pub async fn waiting_for_cluster<T>(step: impl Future<Output = T>) -> T {
    let mut step = pin!(step);
    if is_listening() {
        match tokio::time::timeout(CLUSTER_WAIT, &mut step).await {
            Ok(done) => return done,
            Err(_) => notify(&[NotifyState::Ready]),
        }
    }
    step.await
}

fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "failed to notify systemd");
    }
}
