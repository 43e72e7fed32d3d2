//! While only a minority of the servers is under a fault, every key is served within a bound.

use std::collections::BTreeSet;
use std::time::Duration;

use neokv_check::history::Command;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::clients::{Client, SHARED_KEYS};
use crate::clock;
use crate::scenario::{METAS, Scenario};

/// How long a key may take no write. It covers an election, a snapshot and the clients' timeouts.
const BOUND_MS: u64 = 20_000;

/// The hosts that are under a fault, and since when they are these.
static FAULTY: Mutex<(BTreeSet<usize>, u64)> = Mutex::new((BTreeSet::new(), 0));

/// Notes which hosts are under a fault now.
pub fn set_faulty(hosts: BTreeSet<usize>) {
    let mut faulty = FAULTY.lock();
    if faulty.0 != hosts {
        *faulty = (hosts, clock::now_ms());
    }
}

/// The hosts that are under a fault now.
pub fn faulty() -> BTreeSet<usize> {
    FAULTY.lock().0.clone()
}

/// Since when the same quorum of every group has been healthy, if it is.
fn healthy_since(scenario: &Scenario) -> Option<u64> {
    let (hosts, since) = &*FAULTY.lock();
    let is_minority = hosts.range(METAS).count() * 2 < METAS.len()
        && hosts.range(scenario.stores()).count() * 2 < scenario.replicas;
    is_minority.then_some(*since)
}

/// Since when no store has been under a fault, if none is. The meta servers may be.
pub fn stores_healthy_since(scenario: &Scenario) -> Option<u64> {
    let (hosts, since) = &*FAULTY.lock();
    hosts.range(scenario.stores()).next().is_none().then_some(*since)
}

/// Writes the shared keys in turn, each until it succeeds. Returns the violation, if there is one.
pub async fn watch(scenario: &Scenario, mut client: Client) -> String {
    let (mut key, mut since) = (0, clock::now_ms());
    for number in 0u64.. {
        let swap = Command::Swap(format!("probe.{number}"));
        if client.run(&format!("k{key}"), swap).await.is_some() {
            sleep(Duration::from_secs(1)).await;
            (key, since) = ((key + 1) % SHARED_KEYS, clock::now_ms());
        } else if healthy_since(scenario)
            .is_some_and(|it| it.max(since) + BOUND_MS < clock::now_ms())
        {
            break;
        }
        sleep(Duration::from_millis(200)).await;
    }
    format!("a Region with a healthy quorum does not serve: no write to k{key} since {since} ms")
}
