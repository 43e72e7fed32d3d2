//! A consistent cut over the Regions of several stores, for a backup.
//!
//! ```text
//!   store 1   pause ─ drain ─ snapshot ─┐   ┌─ ReadIndex ─ unchanged? ─ resume
//!   store 2   pause ─ drain ─ snapshot ─┴─T─┴─ ReadIndex ─ unchanged? ─ resume
//! ```
//!
//! The tool asks for the second step only after every store has answered the first, at time T. A
//! Region that is confirmed had the state of its snapshot at T: ReadIndex shows every write, split
//! and merge that was committed by then, and each of them changes the clock or the version.
//!
//! So the cut is correct without the pause, and whoever leads. The pause only makes it likely that
//! a busy Region is confirmed. It writes nothing to the log, and ends by itself if the tool dies.

use std::time::Duration;

use futures_util::future::join_all;
use neokv_engine::Read;
use tokio::sync::oneshot;

use crate::base::blocking::block_on;
use crate::base::task;
use crate::machine::StateMachine;
use crate::state::records;
use crate::store::Inner;

/// The longest pause that a tool can ask for.
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// Writes resume when this is dropped, if they have not already.
pub(crate) struct WritePause {
    _resume: oneshot::Sender<()>,
}

impl<M: StateMachine> Inner<M> {
    /// Pauses the writes of the Regions that are led here, for at most `limit`. Blocks until none
    /// is in flight, or the time is over.
    pub(crate) fn pause_led_regions(&self, limit: Duration) -> WritePause {
        let mut regions = self.directory.all_living();
        regions.retain(|region| region.is_serving());
        let ((tell_drained, drained), (resume, resumed)) = (oneshot::channel(), oneshot::channel());
        task::spawn_on(&self.handle, async move {
            let held: Vec<_> = regions.iter().filter_map(|region| region.proposer.hold()).collect();
            let paused = async {
                for region in &held {
                    region.drained().await;
                }
                let _nobody_waits = tell_drained.send(());
                let _dropped = resumed.await;
            };
            let _over = tokio::time::timeout(limit.min(MAX_PAUSE), paused).await;
        });
        let _timed_out = block_on(&self.handle, drained);
        WritePause { _resume: resume }
    }

    /// The Regions that are led here and are, right now, as `state` shows them. Blocks for one
    /// ReadIndex round.
    pub(crate) fn unchanged_regions(&self, state: &dyn Read) -> Vec<u64> {
        let led = self.directory.all_living().into_iter().filter(|region| region.is_serving());
        let checks = led.filter_map(|region| {
            let descriptor = records::descriptor(state, region.id).ok()?;
            let epoch = descriptor.filter(|it| self.machine.is_settled(state, it.slots))?.epoch;
            let clock = records::applied(state, region.id).ok()??.clock;
            Some(async move {
                region.read_index(epoch).await.ok()?;
                (region.published.clock() == clock).then_some(region.id)
            })
        });
        block_on(&self.handle, join_all(checks)).unwrap_or_default().into_iter().flatten().collect()
    }
}
