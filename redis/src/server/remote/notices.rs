//! The receiving end of [`crate::peers`]: doing what another store asks for.

use std::sync::Arc;
use std::time::Duration;

use neokv_encoding::catalog::Catalog;
use neokv_raftstore::Role;
use prost::Message;

use super::startup;
use crate::command::acl::external;
use crate::command::connection::others;
use crate::peers::notice::Notice;
use crate::peers::rpc::{
    Ack, Action, Data, Item, Leaders, Notices, Question, RenewLease, Renewal, Response, Resync,
};
use crate::server::Context;
use crate::server::stored_bytes;
use crate::state::services::Services;

/// Answers a question. `None` if it is malformed, or this store cannot tell.
pub(super) async fn answer(context: &Arc<Context>, question: Question) -> Option<Response> {
    let scripts = &context.services.scripts;
    let catalog = context.schema.catalog();
    Some(match question {
        Question::ListClients(_) | Question::KillClients(_) | Question::UnblockClient(_) => {
            others::answer(&context.clients, question)?
        }
        Question::AdoptCatalog(bytes) => {
            // A store that is still starting would replace it with its cached one.
            if catalog.is_open() {
                catalog.adopt(Catalog::from_bytes(&bytes).ok()?, None);
            }
            Response::ack(catalog.cache().await.is_ok())
        }
        Question::RenewLease(request) => {
            Response::Data(Data { bytes: renewal(context, request)?.encode_to_vec().into() })
        }
        Question::PauseClients(terms) => {
            let time = Duration::from_millis(terms.time_ms);
            context.services.admin.pause.begin(time, terms.holds_reads);
            Response::ack(true)
        }
        Question::UnpauseClients(_) => {
            context.services.admin.pause.lift();
            Response::ack(true)
        }
        Question::ProxyState(store) => {
            let state = startup::state_for(context, store).await?;
            Response::Data(Data { bytes: state.encode_to_vec().into() })
        }
        Question::KillFunctions(namespace) => {
            Response::ack(scripts.kill_kind(namespace, true).is_ok())
        }
        Question::RunningFunction(namespace) => {
            Response::RunningFunction(scripts.running_function(namespace).unwrap_or_default())
        }
        Question::StoredBytes(slots) => stored_bytes::answer(context, &slots).await?,
        Question::PasswordHashes(_) => external::answer(&context.schema),
        Question::TenantCounts(tenant) => {
            let counts = context.stats.tenants.counts(tenant);
            Response::Data(Data { bytes: counts.encode_to_vec().into() })
        }
        Question::Leaders(_) => {
            let led = context.store.regions().into_iter().filter(|region| region.is_serving());
            // Role and term of one instant, so that a deposed leader never claims the next term.
            let led = led.map(|region| region.status()).filter(|it| it.role == Role::Leader);
            let (regions, terms) = led.map(|status| (status.descriptor.id, status.term)).unzip();
            Response::Leaders(Leaders { store: context.store.id(), regions, terms })
        }
    })
}

/// What another store lacks to renew its lease. `None` if this one cannot vouch for it.
fn renewal(context: &Context, request: RenewLease) -> Option<Renewal> {
    // Changes do not wait for a store that was removed, so it must not keep its lease.
    if !context.services.peers.knows(request.store) {
        return None;
    }
    let catalog = context.schema.catalog().vouch()?;
    let namespaces = context.schema.namespaces_copy()?;
    Some(Renewal {
        catalog: (catalog.version > request.catalog_version).then(|| catalog.to_bytes()),
        namespaces: (namespaces.catalog_version > request.namespaces_version)
            .then(|| namespaces.encode_to_vec().into()),
    })
}

/// Replaces the copy of a store's subscriber counts.
pub(super) fn resync(context: &Context, Resync { next, counts }: &Resync) -> Response {
    let mut remote = context.services.pubsub.remote.write();
    // A request that has timed out may arrive after later changes.
    if let Some(next) = next.filter(|next| context.services.peers.expects(*next)) {
        remote.reset(next.sender);
        for count in counts.iter().filter_map(Item::count) {
            remote.update(next.sender, &count);
        }
    }
    Response::ack(false)
}

/// Carries out the items that have not arrived before. Their sender waits for the response before
/// it sends more, so they stay in order. `None` if one is unknown.
pub(super) fn take(context: &Context, Notices { first, items }: &Notices) -> Option<Response> {
    let Services { peers, pubsub, .. } = &*context.services;
    let first = first.unwrap_or_default();
    let arrival = peers.arrive(first, items.len());
    if arrival.has_gap {
        pubsub.disconnect_all();
    }
    if arrival.has_gap || arrival.is_new_run {
        pubsub.remote.write().forget(first.sender);
    }
    let mut has_effect = false;
    for item in items.iter().skip(arrival.seen) {
        match item.action.as_ref()? {
            Action::Subscribers(_) => pubsub.remote.write().update(first.sender, &item.count()?),
            Action::Lost(_) => {
                pubsub.disconnect(|namespace| namespace == item.namespace);
                pubsub.remote.write().forget(first.sender);
            }
            _ => has_effect |= carry_out(context, item.notice()?),
        }
    }
    let is_counted = context.proxy && first.number != 0;
    let needs_resync = is_counted && !pubsub.remote.write().renew(first.sender);
    Some(Response::Ack(Ack { has_effect, needs_resync }))
}

/// Returns whether a script was killed.
fn carry_out(context: &Context, notice: Notice) -> bool {
    let Services { scripts, .. } = &*context.services;
    match notice {
        Notice::Publish(message) => drop(context.services.deliver(&message)),
        Notice::Unwatch { token } => context.evaluator.interests().unwatch(token),
        Notice::LoadScript { namespace, body } => drop(scripts.load(namespace, &body)),
        Notice::FlushScripts { namespace } => scripts.flush(namespace),
        Notice::KillScripts { namespace } => return scripts.kill(Some(namespace)),
        Notice::SelectEvents(classes) => context.services.events.set(classes),
    }
    false
}
