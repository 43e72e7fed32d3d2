//! The clients of the data path. Each workload sends while the faults last, and then checks what it
//! was told. A violation names the few calls that prove it.
//!
//! | module | what must hold |
//! | --- | --- |
//! | [`append`] | transactions and scripts over several lists are strictly serializable |
//! | [`transfers`] | transfers with WATCH keep the total |
//! | [`leases`] | a key or field lives while it is renewed, and never comes back |
//! | [`queues`] | no job is lost or given twice, and no waiter sleeps beside one |
//! | [`model`] | the commands of every type reply as a simple model does |
//! | [`cache`] | a client's cache is invalidated in time |
//! | [`flush`] | FLUSHDB removes what was written before it, and nothing else; KEYS sees one instant |
//! | [`feed`] | the change feed has every acknowledged write once, and replays to the keyspace |
//! | [`pipelines`] | the commands of a mixed pipeline take effect in the order sent |
//! | [`eviction`] | a cache keeps to its limit, and no key without a deadline is evicted |
//! | [`headroom`] | below the limit, no key is evicted and no write refused |
//! | [`search`] | a search on any store sees every acknowledged write |

mod append;
mod cache;
mod deposed;
mod eviction;
mod feed;
mod flush;
mod headroom;
mod leases;
mod model;
mod pipelines;
mod queues;
mod search;
mod transfers;

use std::time::Duration;

use futures_util::future::try_join_all;
use neokv_resp::client::Value;
use tokio::time::timeout;

use crate::scenario::{FAULTS, Scenario, Workload, host_name};
use crate::session::{Call, Session, back_off, show};
use crate::{clients, pace};

/// The longest that any fault holds up a request whose outcome is unknown.
const IN_DOUBT_MS: u64 = 30_000;

/// A result, or the invariant that does not hold.
type Checked<T = ()> = Result<T, String>;

/// Runs and checks the workloads of a scenario.
pub async fn run(scenario: &Scenario) -> Checked {
    pace::sleep_until(FAULTS.start - 1000).await;
    let mut running = Vec::new();
    for workload in &scenario.data_path.workloads {
        running.push(run_one(*workload, scenario));
    }
    try_join_all(running).await?;
    if scenario.is_proxy { no_lock_remains(scenario).await } else { Ok(()) }
}

/// Waits until no store that runs has a lock or a record of a transaction.
async fn no_lock_remains(scenario: &Scenario) -> Checked {
    let session = Session::new(scenario);
    let losses = scenario.faults.iter().filter(|fault| fault.during.end == u64::MAX);
    let lost = Vec::from_iter(losses.flat_map(|fault| fault.hosts.clone()));
    for host in scenario.stores().filter(|host| !lost.contains(host)) {
        // Not as a call of the session: the rest of INFO must stay out of the digest.
        while let Some(mut connection) = session.connect(host).await {
            let asking = clients::call(&mut connection, &["INFO", "neokv"]);
            let info = timeout(Duration::from_secs(1), asking).await;
            if matches!(info, Ok(Ok(info)) if show(&info).contains("cross_region_locks:0")) {
                break;
            }
            let remains = |_| format!("a lock or record remains: on {}", host_name(host));
            back_off(&Call::default()).await.map_err(remains)?;
        }
    }
    Ok(())
}

async fn run_one(workload: Workload, scenario: &Scenario) -> Checked {
    match workload {
        Workload::Append | Workload::Untagged => append::run(scenario).await,
        Workload::Transfers => transfers::run(scenario).await,
        Workload::Leases => leases::run(scenario).await,
        Workload::Queues => queues::run(scenario).await,
        Workload::Model => model::run(scenario).await,
        Workload::Cache => cache::run(scenario).await,
        Workload::Flush => flush::run(scenario).await,
        Workload::Feed => feed::run(scenario).await,
        Workload::Search => search::run(scenario).await,
        Workload::Pipelines => pipelines::run(scenario).await,
        Workload::Eviction => eviction::run(scenario).await,
        Workload::Headroom => headroom::run(scenario).await,
        Workload::Deposed => deposed::run(scenario).await,
    }
}

fn violation<'a, T>(what: &str, proof: impl IntoIterator<Item = &'a Call>) -> Checked<T> {
    Err(proof.into_iter().fold(format!("{what}:"), |text, call| format!("{text}\n  {call}")))
}

fn unexpected<T>(call: &Call) -> Checked<T> {
    violation("an unexpected reply", [call])
}

/// The strings and numbers in a reply, however they are nested. `None` stands for nil.
fn leaves(call: &Call) -> Checked<Vec<Option<String>>> {
    let (mut leaves, mut rest) = (Vec::new(), Vec::from_iter(call.value()));
    while let Some(value) = rest.pop() {
        match value {
            Value::Error(_) => return unexpected(call),
            Value::Array(items) => rest.extend(items.iter().rev()),
            Value::Integer(number) => leaves.push(Some(number.to_string())),
            other => leaves.push(other.as_text().map(String::from)),
        }
    }
    Ok(leaves)
}

/// The numbers in a reply, with 0 for nil.
fn numbers(call: &Call) -> Checked<Vec<i64>> {
    let number =
        |leaf: Option<String>| leaf.map_or(Ok(0), |it| it.parse().or_else(|_| unexpected(call)));
    leaves(call)?.into_iter().map(number).collect()
}

#[cfg(test)]
mod testing {
    use std::ops::Range;

    use super::*;
    use crate::session::Reply;

    /// A call whose reply is `?`, `refused`, or JSON.
    pub fn call(during: Range<u64>, reply: &str) -> Call {
        let reply = match reply {
            "?" => Reply::Unknown,
            "refused" => Reply::Refused("TRYAGAIN".into()),
            json => Reply::Done(value(&serde_json::from_str(json).unwrap())),
        };
        Call { called: during.start, ended: during.end, reply, ..Call::default() }
    }

    fn value(json: &serde_json::Value) -> Value {
        match json {
            serde_json::Value::Array(items) => Value::Array(items.iter().map(value).collect()),
            serde_json::Value::String(text) => Value::Bulk(text.clone().into()),
            other => other.as_i64().map_or(Value::Nil, Value::Integer),
        }
    }

    /// Asserts a violation, and the number of calls that prove it.
    #[track_caller]
    pub fn assert_violates(checked: Checked, what: &str, calls: usize) {
        let text = checked.unwrap_err();
        assert!(text.starts_with(what) && text.lines().count() == calls + 1, "{text}");
    }
}
