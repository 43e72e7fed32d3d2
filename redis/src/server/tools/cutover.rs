//! What `neoctl export --cut-over` asks of a store: reads for its comparison, and the
//! [write fence](crate::catalog::fence).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use futures_util::future::try_join_all;
use neokv_encoding::audit::{Actor, Record};
use neokv_encoding::slot::slot_of;
use neokv_encoding::tools::{Command, CutOverReply, ReadKeys, SetFence};
use neokv_meta::observe::logging;
use neokv_raftstore::{Done, Region};
use neokv_resp::Protocol;
use prost::Message;
use tokio::time::{sleep, timeout};

use super::replayer::Failure;
use crate::catalog::{Until, fence};
use crate::command::declare::keys::keys;
use crate::command::{Handler, catalog, table};
use crate::keyspace::{View, ViewSource};
use crate::machine::{LogCommand, RedisMachine};
use crate::server::Context;
use crate::state::host::Host;

/// How long a step works or waits before it answers. The tool then asks again.
const STEP_TIME: Duration = Duration::from_secs(1);

/// No further command is run once the replies have this size.
const REPLY_BYTES: usize = 16 << 20;

const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Encodes the response to any request of a cut-over.
pub(super) fn reply(outcome: Result<Vec<Bytes>, Failure>) -> Vec<u8> {
    let failure = outcome.as_ref().err().map(ToString::to_string);
    CutOverReply { failure, replies: outcome.unwrap_or_default() }.encode_to_vec()
}

pub(super) fn read(context: &Context, request: &ReadKeys) -> Result<Vec<Bytes>, Failure> {
    let (began, mut points) = (Instant::now(), BTreeMap::new());
    let (mut replies, mut output, mut bytes) = (Vec::new(), BytesMut::new(), 0);
    for Command { args } in &request.commands {
        let (_, command) = table::find(args).map_err(|_| "unknown command")?;
        command.check_arity(args)?;
        let (Handler::Read(handler, _), Some(key)) =
            (command.handler, keys(command.keys, args).next())
        else {
            return Err(format!("{} does not read a key", command.name).into());
        };
        let slot = slot_of(key);
        let result = context.store.region_of_slot(slot).and_then(|region| {
            // One ReadIndex round serves all commands of a Region. It fails on a follower.
            let point = points.entry(region.id()).or_insert_with(|| {
                context.store.runtime().block_on(region.read_index(region.descriptor().epoch)).ok()
            });
            let point = point.as_ref().filter(|it| it.descriptor.slots.contains(slot))?;
            let result = region.read_snapshot(point, |read, now_ms| {
                let view = View::new(ViewSource {
                    read,
                    now_ms,
                    namespace: request.namespace,
                    slots: point.descriptor.slots,
                    seed: 0,
                    cursors: Some(&context.cursors),
                    max_reply_bytes: context.max_reply_bytes(),
                });
                handler(&view.at_level(context.level()), args)
            });
            result.ok().filter(|it| !matches!(it, Err(crate::error::CommandError::Locked(_))))
        });
        if let Some(result) = result {
            result.unwrap_or_else(|error| error.reply()).write(Protocol::Resp2, &mut output);
        }
        bytes += output.len();
        replies.push(output.split().freeze());
        if bytes >= REPLY_BYTES || began.elapsed() >= STEP_TIME {
            break;
        }
    }
    Ok(replies)
}

pub(super) async fn set_fence(context: &Context, request: SetFence) -> Result<(), Failure> {
    let SetFence { namespace, is_on } = request;
    let changed = catalog::changing(context, Until::Binding, move |catalog| {
        if fence::is_set(catalog, namespace) == is_on {
            return Ok(None);
        }
        fence::set(catalog, namespace, is_on);
        let actor = Actor { name: "neoctl".into(), ..Actor::default() };
        let action = if is_on { "export cut-over" } else { "export resume-writes" };
        let now_ms = crate::process::clock::now_us() / 1000;
        let record = Record::new(now_ms, &actor, action, &format!("namespace {namespace}"));
        catalog.audit(record.clone());
        Ok(Some(record))
    });
    changed.await?.iter().for_each(logging::audit);
    Ok(())
}

pub(super) async fn confirm_fence(context: &Context, namespace: u32) -> Result<(), Failure> {
    let copy = context.schema.catalog();
    if !fence::is_set(&*copy.refresh().await?, namespace) {
        return Err("the writes have been resumed meanwhile".into());
    }
    // After a restart, a store may lead before it has heard from any other.
    copy.cache().await?;
    let drained = context.store.regions().into_iter().map(|region| async move {
        let drained = timeout(STEP_TIME, drain(&region, namespace)).await;
        drained.map_err(|_| format!("Region {} still has a write in progress", region.id()))
    });
    try_join_all(drained).await?;
    Ok(())
}

/// Waits for the entries that this replica began before it knew of the fence, such as a script's.
async fn drain(region: &Region<RedisMachine>, namespace: u32) {
    // Other namespaces may keep a Region busy for ever, so an empty purge is queued as a barrier.
    while region.status().in_flight > 0 {
        let barrier = vec![LogCommand::Purge { namespace, keys: Vec::new() }];
        let done = region.propose(region.descriptor().epoch, barrier).await;
        if matches!(done.as_deref(), Ok([Done::Reply(_)])) {
            return;
        }
        sleep(RETRY_INTERVAL).await;
    }
}
