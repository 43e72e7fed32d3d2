//! Waiting out elections and restarts during a restore into a cluster.

use std::time::{Duration, Instant};

use crate::code::Code;
use crate::cut;
use crate::error::CliError;
use crate::target::Target;

/// Pause before a step is tried again.
const RETRY: Duration = Duration::from_millis(100);

/// What to do about a restore that did not finish.
pub(super) const AGAIN: &str = "fix the cause (see neoctl doctor), then run the same command again";

/// Repeats a step until it succeeds, or has failed for too long.
pub(super) fn retry<T>(
    target: &Target,
    mut step: impl FnMut() -> Result<T, String>,
) -> Result<T, CliError> {
    let give_up = Instant::now() + cut::patience(target);
    loop {
        match step() {
            Ok(done) => return Ok(done),
            Err(why) if Instant::now() >= give_up => {
                let (code, what) = (&Code::UNFINISHED, "the restore did not finish");
                let place = target.place();
                return Err(CliError::Transfer { code, what, place, why, hint: AGAIN });
            }
            Err(why) => tracing::debug!("retrying: {why}"),
        }
        std::thread::sleep(RETRY);
    }
}
