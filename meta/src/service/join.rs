//! A store joins, at each of its starts: who it is, and whether this process may run as it.

use std::time::Duration;

use neokv_encoding::level;
use neokv_encoding::meta::proto::{self, Lineage};
use neokv_raftstore::fence::stale_reason;
use tokio::net::TcpStream;

use super::calls::{check_join, refuse};
use super::{MetaService, routes};
use crate::api;
use crate::decide::{levels, recovery, stores};
use crate::records::{Draft, Records};
use crate::registry::MetaError;

/// A process that has sent no heartbeat for this long counts as gone.
const GONE_AFTER: Duration = Duration::from_secs(3);

/// A heartbeat that arrives this long after a second process has asked was not just in flight.
const IN_FLIGHT: Duration = Duration::from_millis(500);

/// How long a process that has asked is remembered.
const FORGET_AFTER: Duration = Duration::from_secs(60);

/// Longest wait for a connection to the port of a store.
const CONNECT: Duration = Duration::from_millis(250);

impl MetaService {
    /// A store announces itself.
    pub(super) async fn join_store(
        &self,
        request: api::JoinRequest,
    ) -> Result<api::JoinReply, MetaError> {
        check_join(&request)?;
        let records = self.confirmed().await?;
        let cluster = check_cluster(&request, &records)?;
        // 0 stands for a new store, which gets its id in the write that records it.
        let id = match request.store {
            0 => stores::of_directory(&records, &request.directory).unwrap_or(0),
            id => id,
        };
        if records.store(id).is_some_and(recovery::is_lost) {
            return Err(MetaError::Fenced(format!("store {id} is stale: it was declared lost")));
        }
        if let Some(lineage) = &request.lineage {
            self.check_lineage(id, lineage, &request, &records).await?;
        }
        let first = |lineage: &Lineage| Some(lineage.mark(lineage.runs.last()?.first_sequence));
        let mark = request.lineage.as_ref().and_then(first);
        let store = proto::Store {
            client_address: request.client_address,
            store_address: request.store_address,
            labels: request.labels,
            directory: request.directory,
            mark,
            ..Default::default()
        };
        let running = self.running(&records);
        if let Some(other) = stores::using_address(&records, id, &store, &running) {
            // It may be gone, with this store in its place. If it is not, `announce` refuses.
            if !self.outlives_contender(other, request.lineage.as_ref()) {
                let why = format!("store {other} may still be running at this store's address");
                return Err(MetaError::Retry { why });
            }
        }
        let announce = |draft: &mut Draft<'_>| {
            // Here, because the level may be raised at this moment.
            check_level(request.max_level, draft.records())?;
            let id = if id == 0 { stores::allocate_id(draft, self.members_level())? } else { id };
            // Edits run one at a time, so of two stores that ask at once the second sees the first.
            let running = self.running(draft.records());
            let is_news = stores::announce(draft, id, store.clone(), &running)?;
            let now = self.now();
            self.lead.lock().joined.insert(id, now);
            Ok((id, is_news))
        };
        let ((id, is_news), _) = self.registry.edit(announce).await?;
        if is_news {
            tracing::info!(store = id, address = store.client_address, "store joined");
        }
        let mut lead = self.lead.lock();
        lead.contenders.retain(|(store, _), _| *store != id);
        mark.into_iter().for_each(|mark| lead.reports.marks.report(id, id, mark));
        Ok(api::JoinReply { cluster, store: id, notice: Some(self.notice(&records)) })
    }

    /// The stores that hold their addresses: those that are up, or have only just joined.
    fn running(&self, records: &Records) -> Vec<u64> {
        let settings = self.settings(records);
        let now = self.now();
        let mut lead = self.lead.lock();
        lead.joined.retain(|_, joined| now.saturating_sub(*joined) < settings.disconnected_after);
        let mut running = routes::up(records, &lead.reports, settings, now);
        running.extend(lead.joined.keys());
        running
    }

    /// Refuses a stale directory, and a second process for a store that is running.
    async fn check_lineage(
        &self,
        id: u64,
        lineage: &Lineage,
        request: &api::JoinRequest,
        records: &Records,
    ) -> Result<(), MetaError> {
        let running = self.other_process(id, lineage, request, records).await;
        let mut lead = self.lead.lock();
        let missing = lead.reports.marks.missing(id, lineage, records);
        let found_before = Some(lineage.stale.clone()).filter(|why| !why.is_empty());
        if let Some(why) = found_before.or(missing.map(|mark| stale_reason(id, &mark))) {
            tracing::error!(
                store = id,
                address = request.store_address,
                why,
                "rejected a store with a stale data directory"
            );
            if running.is_none() {
                lead.reports.set_stale(id, why.clone());
            }
            return Err(MetaError::Fenced(why));
        }
        let Some(address) = running else { return Ok(()) };
        drop(lead);
        if self.outlives_contender(id, Some(lineage)) {
            let why = format!(
                "store {id} is already running at {address}; this data directory is a clone of \
                 that store's directory"
            );
            return Err(MetaError::Fenced(why));
        }
        Err(MetaError::Retry { why: format!("store {id} may still be running at {address}") })
    }

    /// Whether a store has sent a heartbeat since the process with this lineage first asked for its
    /// id or address. Nothing else proves that it lives.
    fn outlives_contender(&self, store: u64, lineage: Option<&Lineage>) -> bool {
        let (mut lead, now) = (self.lead.lock(), self.now());
        let incarnation = lineage.map_or(0, |lineage| lineage.mark(0).incarnation);
        lead.contenders.retain(|_, asked| now.saturating_sub(*asked) < FORGET_AFTER);
        let asked = *lead.contenders.entry((store, incarnation)).or_insert(now);
        asked + IN_FLIGHT < lead.reports.heard(store)
    }

    /// The address at which another process may be running as this store.
    async fn other_process(
        &self,
        id: u64,
        lineage: &Lineage,
        request: &api::JoinRequest,
        records: &Records,
    ) -> Option<String> {
        let address = records.store(id)?.store_address.clone();
        let (current, heard) = {
            let reports = &self.lead.lock().reports;
            (reports.marks.current(id, records), reports.maybe_alive_at(id))
        };
        let is_itself = current.is_some_and(|current| current.is_same_run(&lineage.mark(0)))
            || (request.is_listening && request.store_address == address);
        if is_itself || self.now().saturating_sub(heard) >= GONE_AFTER {
            return None;
        }
        // After a quick restart nobody listens there, and the store need not wait. The timeout
        // includes the name lookup on purpose: a slow one only means waiting for `GONE_AFTER`.
        let connected = tokio::time::timeout(CONNECT, TcpStream::connect(&address)).await;
        let is_closed =
            |error: std::io::Error| error.kind() == std::io::ErrorKind::ConnectionRefused;
        (!connected.is_ok_and(|connected| connected.is_err_and(is_closed))).then_some(address)
    }
}

/// The cluster's id, if the store belongs to it or to none.
fn check_cluster(request: &api::JoinRequest, records: &Records) -> Result<u64, MetaError> {
    let cluster = records.cluster().map(|cluster| cluster.id);
    let cluster = cluster
        .ok_or_else(|| MetaError::Retry { why: "the cluster is still bootstrapping".into() })?;
    if request.cluster != 0 && request.cluster != cluster {
        let other = request.cluster;
        return Err(refuse(format!(
            "the store belongs to cluster {other:016x}, but this is cluster {cluster:016x}"
        )));
    }
    if (request.cluster == 0) != (request.store == 0) {
        return Err(refuse(
            "a join request must have both a store id and a cluster id, or neither",
        ));
    }
    // Before an id is taken for it.
    check_level(request.max_level, records).map_err(refuse)?;
    Ok(cluster)
}

fn check_level(max_level: u32, records: &Records) -> Result<(), String> {
    let (supported, needed) = (level::of_field(max_level), levels::target(records));
    if supported < needed {
        return Err(format!(
            "the cluster has format level {needed}, and this store's release supports up to \
             {supported}; upgrade it"
        ));
    }
    Ok(())
}
