//! What a proxy knows of the other stores when it has just restarted.

use std::time::Duration;

use neokv_tests::client::Connection;

use crate::scenario::Scenario;
use crate::support::{ask, check, show};

fn connect(cluster: &Scenario, store: usize) -> Connection {
    Connection::open_at(cluster.address(store).unwrap(), Duration::from_secs(60)).unwrap()
}

#[test]
fn a_restarted_proxy_counts_subscribers_and_joins_a_pause() {
    let mut cluster = Scenario::start(1, &["--proxy"]);
    let subscriber = &mut connect(&cluster, 0);
    check(subscriber, &[("SUBSCRIBE c", r#"["subscribe" "c" 1]"#)]);
    for _ in 0..3 {
        cluster.kill(1).unwrap();
        cluster.restart(1).unwrap();
        check(&mut connect(&cluster, 1), &[("PUBLISH c m", "1")]);
        assert_eq!(show(&subscriber.receive().unwrap()), r#"["message" "c" "m"]"#);
    }

    let admin = &mut connect(&cluster, 0);
    check(admin, &[("CLIENT PAUSE 600000 WRITE", "OK")]);
    cluster.kill(1).unwrap();
    cluster.restart(1).unwrap();
    let pause = |store| ask(&mut connect(&cluster, store), "INFO clients");
    assert!(pause(1).contains("paused_actions:write"), "{}", pause(1));
    check(admin, &[("CLIENT UNPAUSE", "OK")]);
    assert!(pause(1).contains("paused_actions:none"), "{}", pause(1));
}
