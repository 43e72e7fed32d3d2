//! WAIT and WAITAOF: how many followers have the writes of a connection.
//!
//! A write is acknowledged when a majority has it, so WAIT matters only to a client that wants more
//! than that. The reply is the smallest count among the Regions that the connection has written to,
//! or, if there are none, among those that this node leads.
//!
//! Only a leader knows how far its followers are. A Region that another node leads counts with the
//! followers of its majority, which are certain, and WAIT does not wait for more.
//!
//! A follower syncs an entry before it acknowledges it, so WAITAOF has the same count. It also has
//! this node's log synced, which may be behind because of `--sync` or because the followers were
//! faster. Of a Region led elsewhere, a majority has synced; of a lone voter nothing is known.

use std::sync::Arc;
use std::time::{Duration, Instant};

use neokv_raftstore::{Caller, Region};
use neokv_resp::Reply;

use crate::command::replication::WaitRequest;
use crate::machine::RedisMachine;
use crate::peers::topology::RegionInfo;
use crate::server::connection::link::{CloseReason, Link};
use crate::server::{Context, admission, tracking};
use crate::session::Session;
use crate::state::slots::SlotSet;

/// Bounds of the pause between two checks. It grows with the time that has passed.
const MIN_PAUSE: Duration = Duration::from_millis(1);
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// A Region that WAIT counts the followers of.
struct Target {
    /// Followers in a majority.
    certain: usize,
    /// The replica here if it leads, and the index that it had applied when WAIT began.
    leader: Option<(Arc<Region<RedisMachine>>, Option<u64>)>,
}

impl Target {
    /// How many followers are known to have the writes, and whether that can still grow.
    fn count(&self) -> (usize, bool) {
        let Some((region, index)) = self.leader.as_ref().filter(|(region, _)| region.is_serving())
        else {
            return (self.certain, false);
        };
        let matched = region.status().matched.into_iter();
        let followers = matched.filter(|(peer, has)| *peer != region.peer() && has >= index);
        (followers.count().max(self.certain), true)
    }
}

/// Runs WAIT or WAITAOF and returns its reply.
pub(crate) async fn wait_for_followers(
    link: &mut Link,
    session: &Session,
    written: &mut SlotSet,
    request: WaitRequest,
) -> Result<Reply, CloseReason> {
    let began = Instant::now();
    let (targets, has_lone_voter_elsewhere) = targets(&link.context, written);
    let mut is_synced = false;
    if request.syncs && !has_lone_voter_elsewhere {
        let limit = request.timeout.unwrap_or(Duration::MAX);
        let syncing = tokio::time::timeout(limit, link.context.store.sync_logs());
        is_synced = matches!(link.while_open(syncing).await?, Ok(Ok(())));
    }
    loop {
        let counts: Vec<(usize, bool)> = targets.iter().map(Target::count).collect();
        let least = counts.iter().map(|(count, _)| *count).min().unwrap_or(0);
        let can_grow = counts.iter().all(|(count, can_grow)| *can_grow || *count > least);
        let waited = began.elapsed();
        let left = request.timeout.unwrap_or(Duration::MAX).saturating_sub(waited);
        let is_abandoned =
            link.client.is_closing() || (waited >= Caller::GRACE && link.has_closed());
        if least >= request.followers || !can_grow || left.is_zero() || is_abandoned {
            return Ok(request.reply(is_synced, least));
        }
        if link.client.login.needs_review() && admission::is_revoked(&link.context, session) {
            return Err(CloseReason::Killed);
        }
        // The client gets the replies before this one meanwhile, and its invalidations.
        tracking::deliver(link, session);
        link.flush()?;
        link.publish();
        let pause = (waited / 8).clamp(MIN_PAUSE, MAX_PAUSE).min(left);
        link.while_open(tokio::time::sleep(pause)).await?;
    }
}

/// The Regions that the next WAIT is about, and whether another node is the only voter of one.
fn targets(context: &Context, written: &mut SlotSet) -> (Vec<Target>, bool) {
    let mut regions = context.topology.regions();
    if !written.is_empty() {
        regions.retain(|region| written.overlaps(region.slots));
    } else if regions.iter().any(|region| region.is_led_here) {
        regions.retain(|region| region.is_led_here);
    }
    // Otherwise a leader that has moved would limit every later WAIT of this connection.
    let affected = regions.iter().filter(|it| written.overlaps(it.slots));
    let kept: Vec<_> = affected.filter(|it| it.is_led_here || it.followers.is_empty()).collect();
    *written = kept.iter().map(|region| region.slots).collect::<SlotSet>();
    let target = |info: &RegionInfo| {
        let voters = info.followers.len() + usize::from(info.leader.is_some());
        let region = context.store.region(info.id).filter(|_| info.is_led_here);
        let leader = region.map(|region| {
            let applied = region.status().applied.map(|applied| applied.index);
            (region, applied)
        });
        Target { certain: voters / 2, leader }
    };
    (regions.iter().map(target).collect(), kept.iter().any(|region| !region.is_led_here))
}
