//! Liveness and readiness of this process, as `/livez` and `/readyz` report them.
//!
//! The server checks itself periodically and reports the result. A probe only reads the last
//! report, so it costs the server nothing and cannot hang on what it asks about.

use std::fmt;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::systemd;

/// How old the last report may be before the process is not ready.
const STALE: Duration = Duration::from_secs(10);
/// How old the last report may be before the process is not live.
const HUNG: Duration = Duration::from_secs(60);

/// The health of this process.
pub(super) static PROCESS: Probes = Probes::new();

/// Why a server is not ready.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reason {
    /// One word for scripts, such as `restoring`.
    pub code: &'static str,
    /// One line for people.
    pub text: String,
}

impl Reason {
    /// A reason with this code. Control characters in `text` become spaces, so it stays one line.
    #[must_use]
    pub fn new(code: &'static str, text: impl AsRef<str>) -> Reason {
        Reason { code, text: text.as_ref().replace(char::is_control, " ") }
    }

    /// The reason of a server that is shutting down.
    #[must_use]
    pub fn stopping() -> Reason {
        Reason::new("stopping", "the server is shutting down")
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {}", self.code, self.text)
    }
}

enum State {
    /// With the step in progress.
    Starting(&'static str),
    Reported(Instant, Vec<Reason>),
    Stopping,
}

/// What the probes of a process answer.
pub(super) struct Probes(Mutex<State>);

impl Probes {
    pub(super) const fn new() -> Probes {
        Probes(Mutex::new(State::Starting("opening the data directory")))
    }

    /// Changes the state, unless the process is stopping: a late report must not make it ready.
    fn set(&self, next: State) {
        let mut state = self.0.lock();
        if !matches!(*state, State::Stopping) {
            *state = next;
        }
    }

    pub(super) fn report(&self, reasons: Vec<Reason>) {
        self.set(State::Reported(Instant::now(), reasons));
    }

    /// Why the process should get no clients at `now`.
    pub(super) fn not_ready(&self, now: Instant) -> Vec<Reason> {
        match &*self.0.lock() {
            State::Starting(step) => vec![Reason::new("starting", step)],
            State::Reported(at, reasons) => {
                reasons.iter().cloned().chain(stalled(*at, now, STALE)).collect()
            }
            State::Stopping => vec![Reason::stopping()],
        }
    }

    /// Why the process should be restarted at `now`. A start or a stop may take any time.
    pub(super) fn not_live(&self, now: Instant) -> Option<Reason> {
        match &*self.0.lock() {
            State::Reported(at, _) => stalled(*at, now, HUNG),
            State::Starting(_) | State::Stopping => None,
        }
    }
}

fn stalled(reported: Instant, now: Instant, limit: Duration) -> Option<Reason> {
    let age = now.saturating_duration_since(reported);
    let text = || format!("the server's health check has not run for {} s", age.as_secs());
    (age > limit).then(|| Reason::new("stalled", text()))
}

/// Names the step of the start that is in progress, such as "replaying the log".
pub fn starting(step: &'static str) {
    PROCESS.set(State::Starting(step));
    systemd::status(step);
}

/// Reports why the server is not ready; no reason means that it is. Repeat it every second or so.
pub fn report(reasons: Vec<Reason>) {
    PROCESS.report(reasons);
}

/// Reports that the server is shutting down. It is never ready again.
pub fn stopping() {
    PROCESS.set(State::Stopping);
    systemd::status("shutting down");
}

/// Whether `/readyz` answers 200.
#[must_use]
pub fn is_ready() -> bool {
    PROCESS.not_ready(Instant::now()).is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_stops_reporting_is_first_not_ready_and_then_not_live() {
        let probes = Probes::new();
        let after = |seconds| {
            let now = Instant::now() + Duration::from_secs(seconds);
            let codes: Vec<_> = probes.not_ready(now).iter().map(|it| it.code).collect();
            (codes, probes.not_live(now).is_none())
        };
        assert_eq!(after(3600), (vec!["starting"], true));
        probes.report(Vec::new());
        assert_eq!(after(0), (vec![], true));
        assert_eq!(after(11), (vec!["stalled"], true));
        assert_eq!(after(61), (vec!["stalled"], false));
        probes.set(State::Stopping);
        probes.report(Vec::new());
        assert_eq!(after(3600), (vec!["stopping"], true));
    }
}
