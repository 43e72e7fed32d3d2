//! INFO, whose counts of keys may have to wait: for the disk, and for other stores.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt};
use neokv_resp::Reply;
use prost::Message;
use tokio::time::Instant;

use crate::command::{Args, info};
use crate::namespace::DATABASES;
use crate::peers::rpc::{Head, Question, Response, TenantCounts};
use crate::server::connection::link::{CloseReason, Link};
use crate::server::remote::{Origin, RemoteLeader};
use crate::server::routing::destination::descriptor_of;
use crate::server::routing::scope;
use crate::server::spanning::waits;
use crate::server::{Context, report, stored_bytes};
use crate::session::Session;
use crate::state::facts::{Activity, Facts, TenantActivity};
use crate::state::host::Host;

/// How long INFO waits for another store, or for locks. Monitoring needs an answer most when stores
/// are down, so what takes longer is left out of the count, which is then marked as incomplete.
const TIMEOUT: Duration = Duration::from_millis(500);

/// Each database takes a request for each Region. With more Regions elsewhere than this, only
/// database 0 and those that have keys in this store are asked for.
const FEW_REGIONS: usize = 16;

/// How long INFO waits for this store's disk, before it leaves out the keys.
const DISK_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the first INFO waits for the bytes that other stores have.
const FIRST_REPORTS: Duration = Duration::from_millis(100);

/// The reply to the INFO in `args`.
pub(crate) async fn reply(
    link: &Link,
    session: &Session,
    args: &Args,
) -> Result<Reply, CloseReason> {
    let (context, owner) = (Arc::clone(&link.context), session.namespace());
    let shows_keys = info::shows_keys(args);
    let mut is_settled = true;
    if (shows_keys || info::shows("Memory", args)) && waits::has_locks(&context) {
        let settling = waits::before_count(&context, owner, Instant::now() + TIMEOUT);
        is_settled = link.while_open(settling).await?.is_ok();
    }
    let shows_bytes = info::shows("Memory", args);
    if shows_bytes && context.reports.ask() {
        let asking = tokio::time::timeout(FIRST_REPORTS, stored_bytes::refresh(&context));
        let _as_far_as_they_answer = link.while_open(asking).await?;
    }
    let counting = tokio::time::timeout(DISK_TIMEOUT, count(&context, owner));
    let counted = match shows_keys || shows_bytes || info::shows("NeoKV", args) {
        true => link.while_open(counting).await?.ok().flatten(),
        false => None,
    };
    let (mut facts, mut activity) = counted.unwrap_or_else(|| {
        let _meter = context.services.tenants().meter(owner);
        let stored = context.services.databases.stored(owner, 0);
        let activity = Activity { is_keyspace_incomplete: true, ..context.activity(owner, false) };
        (report::facts_without_keys(&context, Some(stored)), activity)
    });
    activity.is_keyspace_incomplete |= !is_settled;
    if shows_keys && scope::is_whole(&context) {
        add_other_stores(link, session, &mut facts, &mut activity).await?;
    }
    if let Some(tenant) = &mut activity.tenant
        && context.proxy
        && info::WITH_COUNTS.iter().any(|title| info::shows(title, args))
    {
        link.while_open(add_counts_elsewhere(&context, owner, tenant)).await?;
    }
    let _meter = context.services.tenants().meter(owner);
    Ok(info::reply(&*context, facts, activity, args))
}

/// Adds what the other stores have counted of a tenant. A proxy's reads hit, and its keys expire,
/// on whichever store leads them.
async fn add_counts_elsewhere(context: &Context, owner: u32, tenant: &mut TenantActivity) {
    let peers = &context.services.peers;
    let mut missing = context.topology.nodes().len().saturating_sub(1);
    let answers = peers.answers(Question::TenantCounts(owner).into(), peers.up());
    let answers: Vec<(u64, Response)> =
        answers.take_until(tokio::time::sleep(TIMEOUT)).collect().await;
    for (_, answer) in answers {
        if let Some(counts) = answer.data().and_then(|it| TenantCounts::decode(it.clone()).ok()) {
            tenant.counts.add_store(counts);
            missing = missing.saturating_sub(1);
        }
    }
    tenant.is_incomplete = missing > 0;
}

/// Collects the facts on a thread that may wait for the disk. `None` if that has stalled.
async fn count(context: &Arc<Context>, owner: u32) -> Option<(Facts, Activity)> {
    if context.is_disk_stalled() {
        return None;
    }
    let turn = Arc::clone(&context.services.counting).lock_owned().await;
    let context = Arc::clone(context);
    let counting = neokv_raftstore::spawn_blocking(move || {
        let (_turn, _meter) = (turn, context.services.tenants().meter(owner));
        (context.facts(owner), context.activity(owner, true))
    });
    counting.await.ok()
}

/// Adds the keys of the Regions without a replica here, as far as their leaders answer.
async fn add_other_stores(
    link: &Link,
    session: &Session,
    facts: &mut Facts,
    activity: &mut Activity,
) -> Result<(), CloseReason> {
    let (context, owner) = (&link.context, session.namespace());
    let mut regions = context.topology.regions();
    regions.retain(|info| !info.is_here && !info.is_led_here);
    let (databases, dbsize) = (&context.services.databases, [Bytes::from_static(b"dbsize")]);
    let asks_all = !context.cluster_mode && regions.len() <= FEW_REGIONS;
    let is_asked = |index: u8| asks_all || index == 0 || activity.databases.contains_key(&index);
    let mut asking = Vec::new();
    for index in (0..DATABASES).filter(|it| is_asked(*it) && databases.is_available(owner, *it)) {
        let origin =
            Origin { namespace: databases.stored(owner, index), ..Origin::of(context, session) };
        for info in &regions {
            let Some(store) = info.leader else { continue };
            let descriptor = descriptor_of(info);
            let head = Head::new(&descriptor, origin);
            let read = RemoteLeader::new(store, context).read(&descriptor, head, &[&dbsize]);
            asking.push(tokio::time::timeout(TIMEOUT, read).map(move |answer| (index, answer)));
        }
    }
    let skips_databases = !context.cluster_mode && !(0..DATABASES).all(is_asked);
    activity.is_keyspace_incomplete |=
        skips_databases || regions.iter().any(|info| info.leader.is_none());
    for (index, answer) in link.while_open(join_all(asking)).await? {
        let reply = answer.ok().and_then(|replies| replies.ok()?.into_iter().next());
        let Some(Reply::Integer(keys)) = reply else {
            activity.is_keyspace_incomplete = true;
            continue;
        };
        if keys > 0 {
            activity.partial_expires.insert(index);
        }
        let sum = match index {
            0 => &mut facts.keys,
            _ => &mut activity.databases.entry(index).or_default().0,
        };
        *sum = sum.saturating_add(u64::try_from(keys).unwrap_or(0));
    }
    Ok(())
}
