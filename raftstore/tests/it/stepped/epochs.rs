//! The epochs that a split gives its halves, and the epoch check when it is applied.

use neokv_encoding::region::Epoch;
use neokv_raftstore::{SplitPlan, StoreError};

use super::merges::{run, whole};

#[test]
fn a_split_cuts_inside_the_region_and_raises_both_versions() {
    run(async {
        let cluster = whole().await;
        for slot in [0, 16384] {
            let split = cluster.finish(cluster.split(1, slot, 2)).await;
            assert!(matches!(split, Err(StoreError::Refused { .. })), "at slot {slot}: {split:?}");
        }
        let leader = cluster.at(1, 1);
        let epoch = leader.descriptor().epoch;
        let demoted = tokio::spawn(async move { leader.change_voters(epoch, [1, 2].into()).await });
        cluster.finish(demoted).await.unwrap();
        let before = cluster.at(1, 1).descriptor();
        let child_peers: Vec<u64> = (21..).take(before.peers.len()).collect();
        let plan = SplitPlan { slot: 1, child: 2, child_peers };
        let (leader, epoch) = (cluster.at(1, 1), before.epoch);
        cluster.finish(tokio::spawn(async move { leader.split(epoch, plan).await })).await.unwrap();

        let [parent, child] = [1, 2].map(|region| cluster.at(1, region).descriptor());
        assert_eq!([parent.slots, child.slots].map(|it| it.to_string()), ["0", "1-16383"]);
        assert_eq!(parent.epoch, Epoch { version: 2, ..before.epoch }, "the parent's epoch");
        assert_eq!(child.epoch, Epoch { version: 2, conf_ver: 1 }, "the child's epoch");
        assert!(before.epoch.conf_ver > 1 && parent.peers == before.peers);
        cluster.end().await;
    });
}

#[test]
fn a_split_that_is_overtaken_in_the_log_is_refused() {
    for by in ["a split", "a membership change"] {
        run(async {
            let cluster = whole().await;
            let leader = cluster.at(1, 1);
            let epoch = leader.descriptor().epoch;
            let first = match by {
                "a split" => cluster.split(1, 8192, 2),
                _ => tokio::spawn(async move { leader.change_voters(epoch, [1, 2].into()).await }),
            };
            cluster.settle().await;
            let second = cluster.split(1, 4096, 3);
            cluster.settle().await;
            assert!(!second.is_finished(), "both are proposed under the same epoch");
            cluster.finish(first).await.unwrap();
            let second = cluster.finish(second).await;
            assert!(matches!(second, Err(StoreError::StaleEpoch { .. })), "by {by}: {second:?}");
            cluster.end().await;
        });
    }
}
