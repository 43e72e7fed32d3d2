//! The calls of the API.

use std::sync::Arc;

use neokv_encoding::audit::Actor;
use neokv_encoding::catalog::Catalog;
use neokv_encoding::meta::proto;
use neokv_encoding::raft::Peer;
use neokv_encoding::region::Descriptor;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::status::status;
use super::{Lead, MetaService, audit, describe, routes, schema};
use crate::api::change_request::Change;
use crate::api::store_wish::Wish;
use crate::api::{self, meta_server::Meta};
use crate::cluster::Cluster;
use crate::decide::stores::Wish as Wished;
use crate::decide::{
    catalog, cluster, levels, namespaces, operators, regions, restore, servers, splitting, stores,
};
use crate::records::Records;
use crate::registry::MetaError;
use crate::reports::{RegionReport, StoreReport};
use crate::rules::asked;

/// Longest text of a request: an address, a label, a name.
const LONGEST_TEXT: usize = 1024;

/// Most labels of a store.
const MOST_LABELS: usize = 64;

#[tonic::async_trait]
impl Meta for Arc<MetaService> {
    async fn join(
        &self,
        request: Request<api::JoinRequest>,
    ) -> Result<Response<api::JoinReply>, Status> {
        self.check_protection(&request).map_err(status)?;
        answer(self.join_store(request.into_inner()).await)
    }

    async fn heartbeat(
        &self,
        request: Request<api::HeartbeatRequest>,
    ) -> Result<Response<api::HeartbeatReply>, Status> {
        self.check_protection(&request).map_err(status)?;
        let is_cross_slot = request.metadata().contains_key(api::CROSS_SLOT);
        answer(self.hear(request.into_inner(), is_cross_slot).await)
    }

    async fn timestamps(
        &self,
        request: Request<api::TimestampsRequest>,
    ) -> Result<Response<api::TimestampsReply>, Status> {
        let taken = self.tso.take(request.into_inner().count).await;
        answer(taken.map(|first| api::TimestampsReply { first: first.0 }))
    }

    async fn describe(
        &self,
        _: Request<api::DescribeRequest>,
    ) -> Result<Response<api::DescribeReply>, Status> {
        let records = self.confirmed().await.map_err(status)?;
        let settings = self.settings(&records);
        let supported_level = self.supported_level(&records);
        let level_obstacles = self.next_level_obstacles(&records);
        let described =
            describe::describe(&self.registry, &records, &self.lead.lock(), settings, self.now());
        Ok(Response::new(api::DescribeReply {
            supported_level,
            level_obstacles,
            is_unprotected: self.registry.is_unprotected,
            ..described
        }))
    }

    async fn rules(
        &self,
        _: Request<api::RulesRequest>,
    ) -> Result<Response<api::RulesReply>, Status> {
        answer(
            self.confirmed()
                .await
                .map(|records| describe::rules(&self.cluster(&records), self.now())),
        )
    }

    async fn change(
        &self,
        request: Request<api::ChangeRequest>,
    ) -> Result<Response<api::ChangeReply>, Status> {
        answer(self.make_change(&audit::actor(&request), request.into_inner()).await)
    }

    async fn status(
        &self,
        _: Request<api::StatusRequest>,
    ) -> Result<Response<api::StatusReply>, Status> {
        let servers = Some(self.servers());
        Ok(Response::new(api::StatusReply { servers, ..describe::status(&self.registry) }))
    }

    async fn catalog(
        &self,
        request: Request<api::CatalogRequest>,
    ) -> Result<Response<api::CatalogReply>, Status> {
        let all = self.exchange_catalog(request.into_inner()).await;
        answer(all.map(|all| api::CatalogReply { catalog: all.map(|all| all.to_bytes()) }))
    }

    async fn propagation(
        &self,
        request: Request<api::PropagationRequest>,
    ) -> Result<Response<api::PropagationReply>, Status> {
        answer(self.check_propagation(request.into_inner()).await)
    }
}

fn answer<T>(result: Result<T, MetaError>) -> Result<Response<T>, Status> {
    result.map(Response::new).map_err(status)
}

pub(super) fn refuse(why: impl Into<String>) -> MetaError {
    MetaError::Refused(why.into())
}

impl MetaService {
    /// Refuses a store that has a cluster secret, if this server has none. Anyone could join here
    /// as a new store, and that one would send it replicas.
    fn check_protection<T>(&self, request: &Request<T>) -> Result<(), MetaError> {
        if self.registry.is_unprotected && request.metadata().contains_key("authorization") {
            return Err(refuse(
                "this store has a cluster secret, but the meta server has none; restart the meta \
                 servers with the same --cluster-secret-file",
            ));
        }
        Ok(())
    }

    /// A store reports, and hears what it shall do.
    async fn hear(
        &self,
        request: api::HeartbeatRequest,
        is_cross_slot: bool,
    ) -> Result<api::HeartbeatReply, MetaError> {
        let records = self.confirmed().await?;
        let id = request.store;
        if records.cluster().is_none_or(|cluster| cluster.id != request.cluster) {
            return Err(refuse(format!("store {id} belongs to another cluster")));
        }
        if records.store(id).is_none_or(|store| store.left) {
            return Err(refuse(format!(
                "store {id} is not a member of the cluster; it must join first"
            )));
        }
        let mark = request.health.as_ref().and_then(|health| health.mark);
        let current = self.lead.lock().reports.marks.current(id, &records);
        if mark.zip(current).is_some_and(|(mark, current)| !mark.is_same_run(&current)) {
            return Err(refuse(format!(
                "another process has joined as store {id}; this process must rejoin the cluster"
            )));
        }
        let led = led_regions(&request)?;
        let unrouted = unrouted_regions(&request, &records);
        let shapes = unrouted.iter().chain(led.iter().map(|(descriptor, _)| descriptor));
        self.note_shapes(&records, shapes).await?;
        let records = self.confirmed().await?;
        // Before the scheduler sees the sizes in this report.
        if is_cross_slot && splitting::is_on_by_default(&records) {
            self.keep_one_region(id).await?;
        }
        let (now, settings) = (self.now(), self.settings(&records));
        let mut lead = self.lead.lock();
        let api::HeartbeatRequest { capacity, used, is_full, .. } = request;
        let failed = request.failed_peers.iter().copied().collect();
        lead.reports.store(id, StoreReport { capacity, used, is_full, failed }, now);
        lead.reports.set_health(id, request.health);
        lead.leases.renew(id, request.copies.unwrap_or_default(), Instant::now());
        // Read under the lock: a change that has not waited for this lease must be in the reply.
        let namespaces = schema::news(&self.registry.unconfirmed(), &request.namespaces_version);
        request.cpu.iter().for_each(|cpu| lead.reports.meters.store(id, cpu, now));
        for ((descriptor, report), led) in led.into_iter().zip(&request.regions) {
            lead.reports.region(descriptor.id, report);
            lead.reports.progress(&descriptor, led, &settings, now);
        }
        let up = routes::up(&records, &lead.reports, settings, now);
        let Lead { routes, reports, term, .. } = &mut *lead;
        routes.update(&records, reports, *term, &up);
        Ok(api::HeartbeatReply {
            routes: routes.news(&request.routes_version),
            errands: lead.errands.get(&id).cloned().unwrap_or_default(),
            namespaces,
            notice: Some(self.notice(&records)),
            servers: Some(self.servers()),
        })
    }

    /// Switches splitting off for the clients of a store that is not in cluster mode.
    async fn keep_one_region(&self, store: u64) -> Result<(), MetaError> {
        if self.registry.edit(|draft| Ok(splitting::switch_off(draft))).await?.0 {
            tracing::info!(
                store,
                "switched automatic splits off, because a store runs with --cluster-mode no; to \
                 allow them, run neoctl meta settings --split on -w"
            );
        }
        Ok(())
    }

    /// Reads or replaces the catalog.
    async fn exchange_catalog(
        &self,
        api::CatalogRequest { cluster, known_version, replacement }: api::CatalogRequest,
    ) -> Result<Option<Catalog>, MetaError> {
        let Some(new) = replacement else {
            let all = catalog::read(&*self.registry.read().await?, cluster).map_err(refuse)?;
            return Ok((Some(all.version) != known_version).then_some(all));
        };
        let new = Catalog::from_bytes(&new).map_err(|error| refuse(error.to_string()))?;
        let now_ms = self.registry.now_ms();
        let edit = self.registry.edit(|it| catalog::replace(it, cluster, new.clone(), now_ms));
        Ok(edit.await?.0)
    }

    /// Tells whether a version of the catalog binds every store yet.
    async fn check_propagation(
        &self,
        request: api::PropagationRequest,
    ) -> Result<api::PropagationReply, MetaError> {
        let records = self.confirmed().await?;
        catalog::check_cluster(&records, request.cluster).map_err(refuse)?;
        let version = match request.version {
            Some(version) => version,
            None => catalog::read(&records, request.cluster).map_err(refuse)?.version,
        };
        let leases = &self.lead.lock().leases;
        Ok(leases.propagation(&records, version, &request.confirmed, Instant::now()))
    }

    /// Records the shapes of Regions that are news, all in one write.
    async fn note_shapes(
        &self,
        records: &Records,
        reported: impl Iterator<Item = &Descriptor>,
    ) -> Result<(), MetaError> {
        let is_news = |region: &&Descriptor| match records.region(region.id) {
            Some(known) => known != **region,
            // The replicas of a merged Region end one after the other.
            None => !records.regions().any(|other| other.supersedes(region)),
        };
        let news: Vec<&Descriptor> = reported.filter(is_news).collect();
        if news.is_empty() {
            return Ok(());
        }
        let (now, silence) = (self.now(), self.settings(records).disconnected_after);
        let is_active = |peer: &Peer| {
            let reports = &self.lead.lock().reports;
            let is_present = records.store(peer.store).is_some_and(|store| !store.left)
                && now.saturating_sub(reports.maybe_alive_at(peer.store)) < silence;
            // A store that has not reported yet gets the benefit of the doubt. One of an earlier
            // release never says.
            is_present
                && match reports.health(peer.store) {
                    Some(health) => health.active_peers.binary_search(&peer.id).is_ok(),
                    None => !reports.has_heard(peer.store),
                }
        };
        let noted = self.registry.edit(|draft| {
            for region in &news {
                // One that cannot be must not keep the others from being heard.
                let checked = regions::check(draft.records(), region, is_active);
                if let Err(why) = checked.and_then(|()| regions::report(draft, region)) {
                    tracing::warn!(why, "ignoring an invalid Region report");
                }
            }
            Ok(())
        });
        noted.await.map(drop)
    }

    /// The cluster as the rules see it.
    pub(super) fn cluster(&self, records: &Records) -> Cluster {
        self.lead.lock().reports.cluster(records, self.settings(records))
    }

    /// People change what is wanted.
    async fn make_change(
        &self,
        actor: &Actor,
        request: api::ChangeRequest,
    ) -> Result<api::ChangeReply, MetaError> {
        let change = request
            .change
            .ok_or_else(|| refuse("the request does not specify a metadata change"))?;
        match &change {
            Change::DeclareLost(asked) => self.declare_lost((actor, &change), asked).await?,
            Change::Rebuild(asked) => self.rebuild((actor, &change), asked).await?,
            other => self.edit(actor, other).await?,
        }
        Ok(api::ChangeReply {})
    }

    /// Refuses a change that is malformed, or that the cluster cannot take yet.
    async fn check_edit(&self, change: &Change) -> Result<(), MetaError> {
        match change {
            Change::ReplaceServer(asked) => check_address(&asked.address)?,
            Change::Labels(asked) => check_labels(&asked.labels)?,
            // They go by the reports, which must be of this term.
            Change::Region(_) | Change::Split(_) | Change::Merge(_) | Change::RaiseLevel(_) => {
                drop(self.confirmed().await?)
            }
            _ => {}
        }
        if matches!(
            change,
            Change::Split(_)
                | Change::Merge(_)
                | Change::PutNamespace(_)
                | Change::RemoveNamespace(_)
                | Change::Restore(_)
        ) {
            levels::check_floor(&*self.confirmed().await?).map_err(refuse)?;
        }
        Ok(())
    }

    /// Makes a change that is one decision about the records.
    async fn edit(&self, actor: &Actor, change: &Change) -> Result<(), MetaError> {
        self.check_edit(change).await?;
        let changed = self.edit_audited((actor, change), |draft| match change {
            Change::RaiseLevel(to) => {
                levels::raise(draft, *to, &self.level_obstacles(draft.records(), *to))
            }
            Change::DeclareLost(_) | Change::Rebuild(_) => Ok(()),
            Change::Wish(wish) => {
                let asked =
                    Wish::try_from(wish.wish).map_err(|_| "unknown desired state for the store")?;
                let wished = match asked {
                    Wish::Serve => Wished::Serve,
                    Wish::Drain => Wished::Drain,
                    Wish::EvictLeaders => Wished::EvictLeaders,
                };
                stores::wish(draft, wish.store, wished)
            }
            Change::Settings(asked) => {
                let labels = asked.labels.as_ref().map(|labels| labels.names.as_slice());
                labels.map_or(Ok(()), check_label_names)?;
                cluster::configure(draft, asked)
            }
            Change::Labels(asked) => stores::label(draft, asked.store, &asked.labels),
            Change::Region(change) => {
                let operator = asked::operator(&self.cluster(draft.records()), change, self.now())?;
                operators::begin(draft, &operator)
            }
            Change::Split(split) => {
                let operator = asked::split(&self.cluster(draft.records()), split, self.now())?;
                operators::begin(draft, &operator)
            }
            Change::Merge(merge) => {
                let operator = asked::merge(&self.cluster(draft.records()), merge, self.now())?;
                operators::begin(draft, &operator)
            }
            Change::Leave(store) => stores::leave(draft, *store),
            Change::PutNamespace(put) => {
                let namespace = put.namespace.clone().ok_or("the request contains no namespace")?;
                namespaces::put(draft, put.id, namespace)?;
                catalog::close_old_feed(draft, put.id, self.registry.now_ms())
            }
            Change::Restore(asked) => restore::advance(draft, asked),
            Change::EndRestore(ended) => restore::end(draft, ended),
            Change::RemoveNamespace(id) => {
                namespaces::remove(draft, *id)?;
                catalog::close_feed(draft, *id, self.registry.now_ms())
            }
            Change::CancelOperator(region) => match operators::end(draft, *region)? {
                true => Ok(()),
                false => Err(format!("Region {region} has no operator")),
            },
            Change::ReplaceServer(asked) => {
                let server = proto::Server { address: asked.address.clone(), replaces: asked.old };
                let peers = &self.registry.region().descriptor().peers;
                servers::replace(draft, peers, asked.new, server, &asked.known)
            }
        });
        changed.await
    }
}

/// Whether others can be told this address.
fn check_address(address: &str) -> Result<(), MetaError> {
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    if address.len() > LONGEST_TEXT || port.is_none_or(|port| port == 0) {
        return Err(refuse(format!("invalid address {address:?}: expected host:port")));
    }
    Ok(())
}

/// Whether stores could have labels of these names.
fn check_label_names(names: &[String]) -> Result<(), String> {
    let fits = |name: &String| (1..=LONGEST_TEXT).contains(&name.len()) && !name.contains('=');
    if names.len() > MOST_LABELS || !names.iter().all(fits) {
        return Err(format!("expected at most {MOST_LABELS} label names, such as zone,rack"));
    }
    Ok(())
}

/// Whether a store may announce itself like this.
pub(super) fn check_join(request: &api::JoinRequest) -> Result<(), MetaError> {
    check_address(&request.client_address)?;
    check_address(&request.store_address)?;
    if request.directory.len() > LONGEST_TEXT {
        return Err(refuse("the data directory's identifier is too long"));
    }
    check_labels(&request.labels)
}

fn check_labels(labels: &[proto::Label]) -> Result<(), MetaError> {
    let is_long = |label: &proto::Label| label.name.len().max(label.value.len()) > LONGEST_TEXT;
    if labels.len() > MOST_LABELS || labels.iter().any(is_long) {
        return Err(refuse(format!(
            "a store can have at most {MOST_LABELS} labels of up to {LONGEST_TEXT} bytes each"
        )));
    }
    Ok(())
}

/// The Regions that a store has a replica of, and that are not recorded.
fn unrouted_regions(request: &api::HeartbeatRequest, records: &Records) -> Vec<Descriptor> {
    let read = request.unrouted.iter().filter_map(|bytes| Descriptor::decode(bytes).ok());
    let is_there = |region: &Descriptor| region.peers.iter().any(|it| it.store == request.store);
    read.filter(|region| is_there(region) && records.region(region.id).is_none()).collect()
}

/// The Regions that a store says it leads.
fn led_regions(
    request: &api::HeartbeatRequest,
) -> Result<Vec<(Descriptor, RegionReport)>, MetaError> {
    let read = |led: &api::LedRegion| {
        let descriptor = Descriptor::decode(&led.descriptor)
            .map_err(|why| refuse(format!("invalid Region descriptor: {why}")))?;
        // Only the store that has the leading peer knows.
        let leads = |peer: &neokv_encoding::raft::Peer| {
            peer.id == led.leader && peer.store == request.store
        };
        if !descriptor.peers.iter().any(leads) {
            let (region, leader) = (descriptor.id, led.leader);
            return Err(refuse(format!(
                "peer {leader} of Region {region} is not on the reporting store"
            )));
        }
        let pending = led.pending.iter().copied().collect();
        let report = RegionReport { term: led.term, leader: led.leader, bytes: led.bytes, pending };
        Ok((descriptor, report))
    };
    request.regions.iter().map(read).collect()
}
