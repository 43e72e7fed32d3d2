//! When clients send: slowly most of the time, and in bursts at elections, splits and faults.

use std::cell::Cell;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::clock;
use crate::scenario::{FAULTS, Plot, Scenario};

const BURST_MS: u64 = 150;

/// The shortest time between bursts, which cost most of a run's CPU.
const BETWEEN_BURSTS_MS: u64 = 2000;

static BURST: Notify = Notify::const_new();

thread_local! {
    static BURST_ENDS_MS: Cell<u64> = const { Cell::new(0) };
    static PLOT: Cell<Option<Plot>> = const { Cell::new(None) };
}

pub fn start(scenario: &Scenario) {
    PLOT.set(scenario.plot);
}

/// Starts a burst, unless one has just ended.
pub fn burst() {
    if clock::now_ms() > BURST_ENDS_MS.get() + BETWEEN_BURSTS_MS {
        force_burst();
    }
}

pub fn force_burst() {
    BURST_ENDS_MS.set(clock::now_ms() + BURST_MS);
    BURST.notify_waiters();
}

/// Waits up to `longest_ms` for a client's next turn. False once the faults have ended.
pub async fn next_turn(longest_ms: u64) -> bool {
    let longest_ms = if clock::now_ms() < BURST_ENDS_MS.get() { 20 } else { longest_ms };
    let pause = Duration::from_millis(clock::draw(|rng| rng.u64(1..=longest_ms)));
    let _no_burst = timeout(pause, BURST.notified()).await;
    unless_quiet().await;
    clock::now_ms() < FAULTS.end
}

/// Waits while the plot wants no commands.
pub async fn unless_quiet() {
    if let Some(end) = PLOT.get().and_then(|plot| plot.quiet_until_ms(clock::now_ms())) {
        sleep_until(end).await;
    }
}

pub async fn sleep_until(at_ms: u64) {
    sleep(Duration::from_millis(at_ms.saturating_sub(clock::now_ms()))).await;
}
