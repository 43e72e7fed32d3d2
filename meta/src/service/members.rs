//! The leader changes the members of its own group.

use std::time::Duration;

use neokv_encoding::raft::{Peer, PeerRole};
use neokv_raftstore::Status;

use super::MetaService;
use crate::decide::servers::{self, Step};
use crate::records::Records;

/// How long the leader waits for a change before it looks after the cluster again. The change goes
/// on, and a later look finds what has become of it.
const WAIT: Duration = Duration::from_secs(1);

/// Entries that a new server may lack when it gets its vote.
const BEHIND: u64 = 100;

impl MetaService {
    /// Takes the next step for a new server, if there is one.
    pub(super) async fn change_members(&self, records: &Records) {
        let region = self.registry.region();
        let descriptor = region.descriptor();
        let Some(step) = servers::next(records, &descriptor.peers) else { return };
        if matches!(step, Step::Swap { new, .. } if !has_log(&region.status(), new)) {
            return;
        }
        let epoch = descriptor.epoch;
        let changing = async {
            match step {
                Step::Add(id) => {
                    let peer = Peer { id, store: id, role: PeerRole::Learner };
                    region.admit_learner(epoch, peer).await.map(drop)
                }
                Step::Swap { new, old } => {
                    let voters = descriptor
                        .peers
                        .iter()
                        .filter(|peer| peer.role == PeerRole::Voter && peer.id != old);
                    let voters = voters.map(|peer| peer.id).chain([new]).collect();
                    region.change_voters(epoch, voters).await
                }
                Step::GiveUp(id) => region.remove_learners(epoch, [id].into()).await,
            }
        };
        match tokio::time::timeout(WAIT, changing).await {
            Ok(Ok(())) => {
                let step = match step {
                    Step::Add(id) => format!("added learner {id}"),
                    Step::Swap { new, old } => format!("replaced voter {old} with {new}"),
                    Step::GiveUp(id) => format!("removed learner {id}"),
                };
                tracing::info!(step, "meta group membership changed");
            }
            Ok(Err(error)) => {
                tracing::debug!(?step, %error, "failed to change meta group membership")
            }
            Err(_) => {}
        }
    }
}

/// Whether a learner has the log, but for the last entries.
fn has_log(leader: &Status, learner: u64) -> bool {
    let matched = leader.matched.get(&learner).copied().flatten();
    matched.is_some_and(|index| index.saturating_add(BEHIND) >= leader.last_index.unwrap_or(0))
}
