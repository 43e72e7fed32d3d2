//! Tells a client that has timed out from one that has sent all it has, as `nc` does.
//!
//! Both close their side. The first may send its writes again, so those that still wait are
//! dropped. The second expects them to run. The kernel does not say when a close has arrived, and a
//! server that stalls notices it late. So a close counts as a timeout only if the socket was seen
//! open after the command had waited for [`SHORTEST_TIMEOUT`].

use std::pin::Pin;
use std::task::Context;
use std::time::{Duration, Instant};

use tokio::time::{Sleep, sleep_until};

/// A client that closes sooner than this after a command has not timed out.
pub(crate) const SHORTEST_TIMEOUT: Duration = Duration::from_millis(100);

/// After a stall, timers may fire before the sockets are polled. Only a second look is certain.
const LOOKS: u8 = 2;
const LOOK_INTERVAL: Duration = Duration::from_millis(1);

/// What a connection knows of the moment at which its client closes.
#[derive(Default)]
pub(super) struct Closing {
    /// When the command began that the looks are for.
    began: Option<Instant>,
    /// How often the socket was seen open after the shortest timeout.
    looks: u8,
    /// A command does not move it, which would cost time.
    timer: Option<Pin<Box<Sleep>>>,
    is_noted: bool,
}

impl Closing {
    /// Notes that the socket is open, while a command waits that `began` then.
    pub(super) fn note_open(&mut self, began: Instant) {
        if began.elapsed() >= SHORTEST_TIMEOUT {
            self.looks = self.looks_since(began).saturating_add(1);
            self.began = Some(began);
        }
    }

    /// Like [`Closing::note_open`], and wakes the task when it must look again.
    pub(super) fn poll_open(&mut self, cx: &mut Context<'_>, began: Instant) {
        let due = began + SHORTEST_TIMEOUT;
        while self.looks_since(began) < LOOKS {
            let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(due.into())));
            if timer.as_mut().poll(cx).is_pending() {
                return;
            }
            timer.as_mut().reset(due.max(Instant::now() + LOOK_INTERVAL).into());
            self.note_open(began);
        }
    }

    /// Notes the close. Returns whether it is a timeout, which only the first call decides.
    pub(super) fn note_close(&mut self, began: Instant) -> bool {
        let was_noted = std::mem::replace(&mut self.is_noted, true);
        !was_noted && self.looks_since(began) >= LOOKS
    }

    pub(super) fn is_noted(&self) -> bool {
        self.is_noted
    }

    fn looks_since(&self, began: Instant) -> u8 {
        if self.began == Some(began) { self.looks } else { 0 }
    }
}
