//! Pipelines on a store whose flow control admits 4 KiB a second.

use std::time::Duration;

use neokv_raftstore::Caller;
use neokv_raftstore::flow::MAX_EXPIRY_PERCENT;
use tokio::io::AsyncWriteExt;
use tokio::time::sleep;

use super::{connect, open, run};

/// A write that needs the credit of a minute.
fn large_write() -> String {
    format!("SET key:0 {}", "x".repeat(240 << 10))
}

/// Otherwise each of its writes could wait for half the timeout.
#[tokio::test]
async fn a_pipeline_waits_in_vain_only_once() {
    let (node, context, _dir) = open(&["--write-timeout=10s"]).await;
    let ((mut connection, _theirs), flow) = (connect(&context).await, context.store.flow());
    flow.set_expiry_debt(Duration::ZERO, MAX_EXPIRY_PERCENT);
    let lines = [&large_write(), "EVAL_RO return 1 key:0", "INCR key:0"];
    let replies = run(&mut connection, &lines).await;
    assert!(replies[0].starts_with("BUSY Region"), "{replies:?}");
    assert_eq!(replies[1..], ["nil", &replies[0]]);
    assert_eq!(flow.stats().refused, 1);
    assert_eq!(run(&mut connection, &["INCR key:0"]).await, ["1"]);
    drop((connection, context));
    node.stop().await;
}

#[tokio::test]
async fn the_rest_of_a_pipeline_is_dropped_if_its_client_has_timed_out() {
    let (node, context, _dir) = open(&["--write-timeout=60s"]).await;
    let ((mut connection, mut theirs), flow) = (connect(&context).await, context.store.flow());
    flow.set_expiry_debt(Duration::ZERO, MAX_EXPIRY_PERCENT);
    let time_out = async {
        while flow.stats().limit.is_none() {
            sleep(Duration::from_millis(2)).await;
        }
        sleep(Caller::GRACE).await;
        theirs.shutdown().await.unwrap();
        sleep(Caller::GRACE / 10).await;
        flow.set_expiry_debt(Duration::ZERO, 0);
    };
    let lines = [&large_write(), "GET key:1", "INCR key:1"];
    let (replies, ()) = tokio::join!(run(&mut connection, &lines), time_out);
    assert!(replies[2].starts_with("TRYAGAIN the client disconnected"), "{replies:?}");
    assert_eq!(run(&mut connection, &["GET key:1"]).await, ["nil"]);
    drop((connection, context));
    node.stop().await;
}
