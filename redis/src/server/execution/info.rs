//! INFO for the whole keyspace: adds the keys of Regions that have no replica in this store.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;
use neokv_resp::Reply;

use crate::command::info;
use crate::host::Host;
use crate::namespace::DATABASES;
use crate::server::connection::link::CloseReason;
use crate::server::exchange::Exchange;
use crate::server::remote::format::{Head, Kind};
use crate::server::remote::{Origin, RemoteLeader};
use crate::server::routing::destination::descriptor_of;

/// How long INFO waits for another store. Monitoring needs an answer most when stores are down, so
/// a Region that takes longer is left out of the count.
const TIMEOUT: Duration = Duration::from_millis(500);

/// Each database takes a request for each Region. With more Regions elsewhere than this, only
/// database 0 and those that have keys in this store are asked for.
const FEW_REGIONS: usize = 16;

/// The reply to the INFO in `args`, with the keys of all Regions whose leaders answer.
pub(crate) async fn whole_info(exchange: &mut Exchange) -> Result<Reply, CloseReason> {
    let (context, owner) = (Arc::clone(&exchange.context), exchange.session.namespace());
    let meter = context.services.tenants().meter(owner);
    let (mut facts, mut activity) = (context.facts(owner), context.activity(owner, true));
    let mut regions = context.topology.regions();
    regions.retain(|info| !info.is_here && !info.is_led_here);
    let (databases, dbsize) = (&context.services.databases, [Bytes::from_static(b"dbsize")]);
    let asks_all = !context.cluster_mode && regions.len() <= FEW_REGIONS;
    let is_asked = |index: u8| asks_all || index == 0 || activity.databases.contains_key(&index);
    let mut asking = Vec::new();
    for index in (0..DATABASES).filter(|it| is_asked(*it) && databases.is_available(owner, *it)) {
        let origin = Origin { namespace: databases.stored(owner, index), ..exchange.origin() };
        for info in &regions {
            let Some(store) = info.leader else { continue };
            let descriptor = descriptor_of(info);
            let head = Head::new(Kind::Read, &descriptor, origin);
            let read = RemoteLeader::new(store, &context).read(&descriptor, head, &[&dbsize]);
            asking.push(tokio::time::timeout(TIMEOUT, read).map(move |answer| (index, answer)));
        }
    }
    // Waiting for other stores is not run time.
    drop(meter);
    for (index, answer) in exchange.link.while_open(join_all(asking)).await? {
        let Ok(Ok(replies)) = answer else { continue };
        let Some(Reply::Integer(keys)) = replies.into_iter().next() else { continue };
        let sum = match index {
            0 => &mut facts.keys,
            _ => &mut activity.databases.entry(index).or_default().0,
        };
        *sum = sum.saturating_add(u64::try_from(keys).unwrap_or(0));
    }
    let _meter = context.services.tenants().meter(owner);
    Ok(info::reply(&*context, &facts, &activity, &exchange.args))
}
