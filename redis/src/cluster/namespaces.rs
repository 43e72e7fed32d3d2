//! The namespaces of the cluster, from the meta servers to [`Schema`].
//!
//! A store that knows none of them must not serve clients: it would let everybody in, also where a
//! token protects the keys. So a new store waits for the meta servers, and one that has been here
//! before begins with what it has kept.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use neokv_encoding::eviction::Policy;
use neokv_meta::api;
use tokio::sync::watch;

use super::kept::KeptFile;
use crate::access::schema::{Namespace, OPEN_NAMESPACE, Schema, TokenSum};
use crate::clients::Unblock;
use crate::server::Context;
use crate::state::maxmemory::limit::Setting;

/// Name of the file in the data directory.
pub const FILE: &str = "namespaces";

/// How long reading the file back may hold up the heartbeats.
const READ_BACK: Duration = Duration::from_millis(200);

/// What this store has learned of them. Clones share it.
#[derive(Clone)]
pub struct NamespaceTable {
    context: Arc<Context>,
    /// The version that it has; `None` before it has any.
    version: Arc<watch::Sender<Option<String>>>,
    file: KeptFile,
}

impl NamespaceTable {
    /// The namespaces that were kept in this data directory, or none. Reads a file.
    #[must_use]
    pub fn open(context: Arc<Context>, dir: &Path) -> NamespaceTable {
        let version = Arc::new(watch::Sender::new(None));
        context.schema.refuse_unknown_secrets();
        let table = NamespaceTable { context, version, file: KeptFile::new(dir, FILE) };
        if let Some(kept) = table.file.load::<api::Namespaces>() {
            table.context.schema.set_restoring(&kept.restoring);
            table.learn(kept);
            // They may be old: the first heartbeat brings the newest, whatever their version.
            table.version.send_replace(Some(String::new()));
        }
        table
    }

    /// The version, as a heartbeat names it.
    #[must_use]
    pub fn version(&self) -> String {
        self.version.borrow().clone().unwrap_or_default()
    }

    /// The version of the catalog that they go with, by which two copies are ordered.
    pub(super) fn catalog_version(&self) -> u64 {
        self.context.schema.namespaces_copy().map_or(0, |copy| copy.catalog_version)
    }

    /// Whether a restart would begin with them.
    pub(super) fn is_synced(&self) -> bool {
        self.file.is_synced()
    }

    /// Puts these into effect, also for clients that are connected, if they are newer or the copy
    /// has the catalog version `replaces`. If it returns true, call [`NamespaceTable::keep`] next.
    pub(super) fn adopt(&self, message: api::Namespaces, replaces: Option<u64>) -> bool {
        let schema = &self.context.schema;
        let known = self.catalog_version();
        if message.catalog_version <= known && replaces != Some(known) {
            return false;
        }
        // Rows are accepted only while clients are refused, also after a restart.
        if message.restoring != schema.restoring() {
            schema.set_restoring("");
        }
        self.learn(message);
        true
    }

    /// Like [`NamespaceTable::adopt`], while the catalog that goes with them is missing.
    pub(super) fn adopt_without_catalog(&self, message: api::Namespaces, replaces: u64) -> bool {
        let schema = &self.context.schema;
        // A restore must not end here before its users have arrived.
        !schema.is_loading() && self.adopt(without_new_tokens(message, schema), Some(replaces))
    }

    /// Writes the namespaces that are in effect to their file.
    pub(super) async fn keep(&self) {
        let schema = &self.context.schema;
        let Some(message) = schema.namespaces_copy() else { return };
        self.file.keep(&*message).await;
        let is_kept = message.restoring.is_empty() || self.has_kept(&message.restoring).await;
        if schema.namespaces_copy().is_some_and(|newest| !Arc::ptr_eq(&newest, &message)) {
            return;
        }
        if is_kept {
            schema.set_restoring(&message.restoring);
        } else {
            // The next heartbeat brings the message again.
            self.version.send_replace(Some(String::new()));
        }
    }

    /// Whether the file says that this backup is being restored.
    async fn has_kept(&self, backup: &str) -> bool {
        let file = self.file.clone();
        let reading = neokv_raftstore::spawn_blocking(move || file.load::<api::Namespaces>());
        let kept = tokio::time::timeout(READ_BACK, reading).await;
        matches!(kept, Ok(Ok(Some(kept))) if kept.restoring == backup)
    }

    fn learn(&self, message: api::Namespaces) {
        let message = Arc::new(message);
        let known = message.namespaces.iter().map(|known| {
            let record = known.namespace.as_ref();
            let namespace = record.and_then(|record| Namespace::from_record(known.id, record));
            namespace.unwrap_or_else(|| {
                let id = known.id;
                tracing::error!(id, "failed to decode a namespace; its token will be rejected");
                Namespace::closed(id)
            })
        });
        if let Some(before) = self.context.schema.namespaces_copy() {
            // Also for a new tenant, before its first login: keys that a removed one has left under
            // the same ID go on expiring.
            let ids =
                |all: &api::Namespaces| BTreeSet::from_iter(all.namespaces.iter().map(|it| it.id));
            let lasting = &ids(&before) & &ids(&message);
            self.context.stats.tenants.retain(|id| lasting.contains(&id));
        }
        self.context.schema.learn(known);
        self.context.services.maxmemory.set_tenants(maxmemory_of(&message));
        self.context.schema.set_loading(!message.restoring.is_empty());
        if !message.restoring.is_empty() {
            // Restored rows wake nobody, so a blocked client would wait beside a full list.
            for client in self.context.clients.all() {
                client.unblock(Unblock::Error);
            }
        }
        if let Some(before) = self.context.schema.namespaces_copy() {
            self.forget_removed(&before, &message);
            self.wake_revoked(&before);
        }
        self.context.schema.set_namespaces_copy(Arc::clone(&message));
        self.version.send_replace(Some(message.version.clone()));
    }

    /// Drops what this process holds of removed tenants, so that the next with their IDs sees none.
    fn forget_removed(&self, before: &api::Namespaces, now: &api::Namespaces) {
        let services = &self.context.services;
        let remaining: BTreeSet<u32> = now.namespaces.iter().map(|it| it.id).collect();
        let tenants = before.namespaces.iter().map(|it| it.id).filter(|id| *id != OPEN_NAMESPACE);
        for id in tenants.filter(|id| !remaining.contains(id)) {
            services.admin.denials.reset(id);
            services.scripts.flush(id);
        }
    }

    /// Has the clients of namespaces with another token check their rights, so that a blocked one
    /// takes nothing.
    fn wake_revoked(&self, before: &api::Namespaces) {
        let token_of = |known: &api::KnownNamespace| {
            let sum = &known.namespace.as_ref()?.token_sha256;
            TokenSum::try_from(&sum[..]).ok()
        };
        let mut tokens: BTreeMap<u32, _> = BTreeMap::from([(OPEN_NAMESPACE, None)]);
        tokens.extend(before.namespaces.iter().map(|known| (known.id, token_of(known))));
        tokens.retain(|id, token| self.context.schema.token(*id) != *token);
        if tokens.is_empty() {
            return;
        }
        for client in self.context.clients.all() {
            if tokens.contains_key(&client.tenant()) {
                client.login.request_review();
                client.wake();
            }
        }
    }

    /// Waits until the meta servers have sent them to this process.
    pub(super) async fn fresh(&self) {
        let is_fresh = |version: &Option<String>| version.as_ref().is_some_and(|it| !it.is_empty());
        let mut version = self.version.subscribe();
        let _fresh = version.wait_for(is_fresh).await;
    }

    /// Waits until there are any.
    pub async fn known(&self) {
        let mut version = self.version.subscribe();
        // The sender is in `self`.
        let _known = version.wait_for(Option::is_some).await;
    }
}

/// The limits on stored bytes, by namespace.
fn maxmemory_of(message: &api::Namespaces) -> BTreeMap<u32, Setting> {
    let setting = |known: &api::KnownNamespace| {
        let record = known.namespace.as_ref()?;
        // A policy of a later release must not delete keys by another rule.
        let policy = Policy::from_name(&record.maxmemory_policy).unwrap_or(Policy::NoEviction);
        Some((known.id, Setting { bytes: record.maxmemory, policy }))
    };
    message.namespaces.iter().filter_map(setting).collect()
}

/// Keeps new tenants out, and still revokes old tokens. Only the catalog says where a tenant's
/// change feed begins.
fn without_new_tokens(mut message: api::Namespaces, schema: &Schema) -> api::Namespaces {
    for known in message.namespaces.iter_mut().filter(|known| known.id != OPEN_NAMESPACE) {
        if let Some(record) = &mut known.namespace
            && schema.token(known.id).is_none_or(|sum| record.token_sha256 != sum.as_slice())
        {
            // No token has this sum.
            record.token_sha256 = TokenSum::default().to_vec().into();
            // The next heartbeat brings the message again.
            message.version.clear();
            message.catalog_version = schema.namespaces_copy().map_or(0, |it| it.catalog_version);
        }
    }
    message
}

#[cfg(test)]
mod tests {
    use neokv_encoding::meta::proto;

    use super::*;

    fn message(version: &str, sums: [u8; 4]) -> api::Namespaces {
        let known = |(id, sum): (u32, u8)| {
            let token_sha256 = vec![sum; 32].into();
            let namespace = Some(proto::Namespace { token_sha256, ..Default::default() });
            api::KnownNamespace { id, namespace }
        };
        let namespaces = (0..).zip(sums).map(known).collect();
        api::Namespaces { version: version.into(), namespaces, ..Default::default() }
    }

    #[test]
    fn a_new_token_of_a_tenant_waits_for_the_catalog() {
        let schema = Schema::new(None);
        let known = |id, sum| Namespace { token: Some([sum; 32]), ..Namespace::closed(id) };
        schema.learn([known(1, 1), known(2, 2)]);
        // Namespace 1 is unchanged, 2 has another token, and 3 is new.
        let learned = without_new_tokens(message("v2", [7, 1, 8, 9]), &schema);
        assert_eq!(learned, message("", [7, 1, 0, 0]));
    }
}
