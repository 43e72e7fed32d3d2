//! The two timers of a replica: for the heartbeats of a leader, and for elections.
//!
//! Both stop while the replica hibernates or has no peers. The election timer also stops while the
//! replica must not campaign. Each cause leaves the other in force.

use super::Raft;
use crate::state::published::Published;

/// Starts or stops the timers.
pub(crate) fn run_timers(raft: &Raft, published: &Published, run: bool) {
    // The lock keeps both switches in step with a concurrent call.
    let may_campaign = published.may_campaign.lock();
    raft.runtime_config().tick(run);
    raft.runtime_config().elect(run && *may_campaign);
}

/// Lets the replica campaign when its election timer expires, or not.
pub(crate) fn allow_campaigns(raft: &Raft, published: &Published, allow: bool) {
    let mut may_campaign = published.may_campaign.lock();
    *may_campaign = allow;
    let switches = raft.runtime_config();
    switches.elect(allow && switches.is_tick_enabled());
}
