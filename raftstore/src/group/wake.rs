//! A hibernating replica gets its timer back.

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::linearizable_read::LinearizerOption;

use super::{Raft, run_timers};
use crate::state::published::Published;

/// Wakes a replica. A follower's timer starts after `grace`: its election timeout is long over, so
/// the leader needs time to send a heartbeat first.
pub(crate) fn wake(raft: &Raft, published: &Arc<Published>, grace: Duration) {
    if !published.sleep.end() {
        return;
    }
    let grace = if published.leads() { Duration::ZERO } else { grace };
    let (raft, published) = (raft.clone(), Arc::clone(published));
    tokio::spawn(async move {
        tokio::time::sleep(grace).await;
        published.sleep.if_awake(|| run_timers(&raft, &published, true));
    });
}

/// Wakes a leader, and waits for a round of heartbeats: Raft takes no entry from a leader that has
/// not heard from its quorum lately. If the round fails, Raft's refusal says so.
pub(crate) async fn wake_leader(raft: &Raft, published: &Published, limit: Duration) {
    if published.sleep.end() {
        published.sleep.if_awake(|| run_timers(raft, published, true));
        let round = LinearizerOption::new(Some(Duration::ZERO), true).with_wait_timeout(limit);
        let _ = raft.get_read_linearizer(round).await;
    }
}
