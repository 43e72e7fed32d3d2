//! Audit records for the changes that tools ask for. Each is in the log entry of its change.

use std::fmt::Display;

use neokv_encoding::audit::{Actor, Record};
use neokv_encoding::eviction::Policy;
use neokv_encoding::meta::proto::Namespace;
use neokv_raftstore::transport::grpc::caller_fingerprint;
use tonic::Request;

use super::MetaService;
use crate::api::change_request::Change;
use crate::api::store_wish::Wish;
use crate::api::{self, CALLER};
use crate::decide::catalog;
use crate::observe::logging;
use crate::records::{Draft, Records};
use crate::registry::MetaError;

/// Who has made a call.
pub(super) fn actor<T>(request: &Request<T>) -> Actor {
    let claimed = request.metadata().get_bin(CALLER).and_then(|name| name.to_bytes().ok());
    Actor {
        namespace: None,
        name: String::from_utf8_lossy(&claimed.unwrap_or_default()).into_owned(),
        address: request.remote_addr().map(|address| address.to_string()).unwrap_or_default(),
        certificate: caller_fingerprint(request).unwrap_or_default(),
    }
}

impl MetaService {
    /// Makes the edit that `decide` drafts for a change, with a record if it changes anything.
    pub(super) async fn edit_audited(
        &self,
        (actor, change): (&Actor, &Change),
        mut decide: impl FnMut(&mut Draft<'_>) -> Result<(), String>,
    ) -> Result<(), MetaError> {
        let edit = self.registry.edit(|draft| {
            decide(draft)?;
            // Each run of a recovery declares the same stores lost.
            if !draft.changes_anything() && !matches!(change, Change::DeclareLost(_)) {
                return Ok(None);
            }
            let (action, detail) = describe(change, draft.records());
            let record = Record::new(self.registry.now_ms(), actor, action, &detail);
            catalog::audit(draft, record.clone());
            Ok(Some(record))
        });
        edit.await?.0.iter().for_each(logging::audit);
        Ok(())
    }
}

/// The action and the detail of a change of these records.
fn describe(change: &Change, before: &Records) -> (&'static str, String) {
    match change {
        Change::Wish(asked) => {
            let action = match asked.wish() {
                Wish::Serve => "store serve",
                Wish::Drain => "store drain",
                Wish::EvictLeaders => "store evict",
            };
            (action, format!("store {}", asked.store))
        }
        Change::Leave(store) => ("store remove", format!("store {store}")),
        Change::Labels(asked) => {
            let labels = asked.labels.iter().map(|it| format!("{}={}", it.name, it.value));
            ("store label", format!("store {}: {}", asked.store, list(labels)))
        }
        Change::PutNamespace(put) => ("namespace put", namespace(put, before)),
        Change::RemoveNamespace(id) => ("namespace remove", format!("namespace {id}")),
        Change::Settings(asked) => ("meta settings", settings(asked)),
        Change::RaiseLevel(to) => ("meta level", format!("format level {to}")),
        Change::CancelOperator(region) => ("meta cancel", format!("Region {region}")),
        Change::ReplaceServer(api::ReplaceServer { old, new, address, .. }) => {
            ("meta replace", format!("server {new} at {address} replaces server {old}"))
        }
        Change::Rebuild(asked) => ("meta rebuild", format!("{} records", asked.records.len())),
        Change::Region(asked) => {
            let steps = [("add", asked.add), ("lead", asked.lead), ("remove", asked.remove)];
            let steps = steps.iter().filter_map(|(step, it)| Some(format!("{step} {}", (*it)?)));
            ("region change", format!("Region {}, by store: {}", asked.region, list(steps)))
        }
        Change::Split(asked) => {
            let at = asked.slot.map(|slot| format!(" at slot {slot}")).unwrap_or_default();
            ("region split", format!("Region {}{at}", asked.region))
        }
        Change::Merge(it) => ("region merge", format!("Regions {} and {}", it.one, it.other)),
        Change::DeclareLost(api::DeclareLost { stores, recreate }) => {
            let (stores, regions) = (list(stores), list(recreate));
            ("recover", format!("lost stores: {stores}; recreated Regions: {regions}"))
        }
        Change::Restore(asked) => {
            let action = if asked.is_loading { "restore load" } else { "restore start" };
            (action, format!("backup {}", asked.backup))
        }
        Change::EndRestore(ended) => {
            let action = if ended.is_loading { "restore finish" } else { "restore abandon" };
            (action, format!("backup {}", ended.backup))
        }
    }
}

/// Says whether the token changes, but nothing of the token or its hash.
fn namespace(put: &api::PutNamespace, before: &Records) -> String {
    let new = put.namespace.clone().unwrap_or_default();
    let old = before.namespaces().find(|(id, _)| *id == put.id);
    let keeps_token = new.token_sha256.is_empty()
        || old.is_some_and(|(_, old)| old.token_sha256 == new.token_sha256);
    let limit = |limit: u64| if limit == 0 { "unlimited".into() } else { limit.to_string() };
    let mut text = format!(
        "namespace {} ({}): {} token, commands/s {}, bytes/s {}",
        put.id,
        new.name,
        if keeps_token { "same" } else { "new" },
        limit(new.commands_per_second),
        limit(new.bytes_per_second)
    );
    let has_maxmemory = |it: &Namespace| it.maxmemory != 0 || !it.maxmemory_policy.is_empty();
    if has_maxmemory(&new) || old.is_some_and(|(_, old)| has_maxmemory(old)) {
        let policy = Policy::from_name(&new.maxmemory_policy).unwrap_or_default();
        text += &format!(", maxmemory {} with {policy}", limit(new.maxmemory));
    }
    text
}

fn settings(asked: &api::ChangeSettings) -> String {
    let switch = |is_on: bool| if is_on { "on" } else { "off" }.to_owned();
    let values = [
        ("replicas", asked.replicas.map(|it| it.to_string())),
        ("labels", asked.labels.as_ref().map(|it| it.names.join(","))),
        ("split-size", asked.split_size.map(|it| it.to_string())),
        ("split", asked.split.map(switch)),
        ("merge", asked.merge.map(switch)),
        ("min-regions", asked.min_regions.map(|it| it.to_string())),
        ("store-limit", asked.store_limit.map(|it| it.to_string())),
    ];
    list(values.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", value?))))
}

fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if items.is_empty() { "none".into() } else { items.join(", ") }
}
