//! The API over loopback: three meta servers, and stores that report and do as they are told.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use neokv_encoding::meta::Name;
use neokv_encoding::meta::proto::{self, record::Kind};
use neokv_encoding::raft::{Peer, PeerRole};
use neokv_encoding::region::{Descriptor, RegionState};
use neokv_encoding::slot::SlotRange;
use neokv_meta::api::change_request::Change;
use neokv_meta::api::{self, store_wish::Wish};
use neokv_meta::client::Client;
use neokv_meta::cluster::Settings;
use neokv_meta::decide::cluster::FIRST_EPOCH;
use neokv_meta::registry::MetaError;
use neokv_meta::service::{MetaService, Wishes};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use crate::servers::Servers;
use crate::simulated::{Shared, join, store, until};

const DEADLINE: Duration = Duration::from_secs(60);

/// Three meta servers with their API, in a cluster of four Regions.
struct Meta {
    servers: Servers,
    addresses: Vec<String>,
    stop: watch::Sender<bool>,
    tasks: Vec<JoinHandle<()>>,
}

impl Meta {
    async fn begin(settings: Settings) -> Meta {
        Meta::on(Servers::begin().await, settings)
    }

    fn on(servers: Servers, settings: Settings) -> Meta {
        let level = neokv_encoding::level::MAX;
        let (stop, stopped) = watch::channel(false);
        let (mut addresses, mut tasks) = (Vec::new(), Vec::new());
        let cluster = proto::Cluster {
            replicas: 3,
            initial_regions: 4,
            level,
            target_level: level,
            ..Default::default()
        };
        for server in &servers.all {
            let wishes = Wishes { cluster: cluster.clone(), settings: settings.clone() };
            let service = MetaService::new(server.registry(), wishes);
            let incoming = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
            addresses.push(incoming.local_addr().unwrap().to_string());
            let api = service.server();
            let mut ends = stopped.clone();
            tasks.push(tokio::spawn(async move {
                let end = async move {
                    let _ = ends.wait_for(|stop| *stop).await;
                };
                let server = Server::builder();
                server.serve_with_incoming_shutdown(api, incoming, end).await.unwrap();
            }));
            tasks.push(tokio::spawn(service.run(stopped.clone())));
        }
        Meta { servers, addresses, stop, tasks }
    }

    fn client(&self) -> Client {
        Client::new(&self.addresses, None, DEADLINE).unwrap()
    }

    async fn stop(self) {
        self.stop.send_replace(true);
        for task in self.tasks {
            task.await.unwrap();
        }
        self.servers.stop().await;
    }
}

/// A cluster of so many stores that has begun.
async fn cluster(meta: &Meta, count: usize) -> (Shared, Vec<u64>, Vec<JoinHandle<()>>) {
    let simulated = Shared::default();
    let (mut ids, mut tasks) = (Vec::new(), Vec::new());
    for host in ["a", "b", "c", "d"].into_iter().take(count) {
        let (id, task) = store(meta.client(), Arc::clone(&simulated), host).await;
        ids.push(id);
        tasks.push(task);
    }
    let client = meta.client();
    until("leaders of all regions", async || {
        let described = client.describe().await.unwrap();
        described.regions.len() == 4 && described.regions.iter().all(|region| region.leader != 0)
    })
    .await;
    (simulated, ids, tasks)
}

async fn end(simulated: Shared, tasks: Vec<JoinHandle<()>>) {
    simulated.lock().unwrap().stop = true;
    for task in tasks {
        task.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_store_is_replaced_also_by_another_leader() {
    let settings = Settings {
        disconnected_after: Duration::from_millis(600),
        down_after: Duration::from_millis(1500),
        ..Settings::default()
    };
    let meta = Meta::begin(settings).await;
    let (simulated, ids, tasks) = cluster(&meta, 4).await;
    let client = meta.client();
    // Every slot has one owner, each Region three voters.
    let mut slots: Vec<SlotRange> =
        simulated.lock().unwrap().regions.values().map(|(region, ..)| region.slots).collect();
    slots.sort_by_key(|slots| slots.start);
    assert_eq!(slots.iter().map(|slots| u32::from(slots.len())).sum::<u32>(), 16384);
    assert!(slots.windows(2).all(|pair| pair[0].end == pair[1].start));
    // The leader of the meta servers is cut off, and then a store falls silent for good. It is one
    // that leads nothing: a Region without leader cannot be changed by anybody.
    let leader = meta.servers.leader().await.id;
    meta.servers.network.isolate(leader);
    let lost = ids[3];
    {
        let mut simulated = simulated.lock().unwrap();
        for (region, leader, term) in simulated.regions.values_mut() {
            let other = region.peers.iter().find(|peer| peer.store != lost).unwrap();
            (*leader, *term) = (other.id, *term + 1);
        }
        simulated.silent.insert(lost);
    }
    until("its replicas elsewhere", async || {
        let simulated = simulated.lock().unwrap();
        let fits = |region: &Descriptor| {
            let voters = region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
            voters.count() == 3 && region.peers.iter().all(|peer| peer.store != lost)
        };
        simulated.regions.values().all(|(region, ..)| fits(region))
    })
    .await;
    meta.servers.network.heal_all();
    until("the end of all operators", async || {
        client.describe().await.unwrap().operators.is_empty()
    })
    .await;
    // Also by a leader that has counted from the beginning again.
    until("the states of the stores", async || {
        let described = client.describe().await.unwrap();
        let is =
            |id, state| described.stores.iter().any(|store| store.id == id && store.state == state);
        is(ids[0], "up") && is(lost, "down")
    })
    .await;
    let peers: BTreeSet<u64> = {
        let simulated = simulated.lock().unwrap();
        simulated
            .regions
            .values()
            .flat_map(|(region, ..)| &region.peers)
            .map(|peer| peer.id)
            .collect()
    };
    assert_eq!(peers.len(), 12, "every peer has an id of its own");
    end(simulated, tasks).await;
    meta.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stores_are_numbered_consecutively_across_a_failover() {
    let meta = Meta::begin(Settings::default()).await;
    let (simulated, ids, tasks) = cluster(&meta, 3).await;
    assert_eq!(ids, [1, 2, 3]);
    let client = meta.client();
    let add = async |host: &str| {
        let request = api::JoinRequest { directory: host.as_bytes().to_vec().into(), ..join(host) };
        client.join(request).await.unwrap().store
    };
    assert_eq!(add("d").await, 4);
    let leader = meta.servers.leader().await.id;
    meta.servers.network.isolate(leader);
    while meta.servers.leader().await.id == leader {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    meta.servers.network.heal_all();
    assert_eq!(add("e").await, 5);
    assert_eq!(add("d").await, 4, "a repeated request gets the same id");
    end(simulated, tasks).await;
    meta.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn people_drain_a_store_and_it_leaves() {
    let meta = Meta::begin(Settings::default()).await;
    let (simulated, ids, tasks) = cluster(&meta, 4).await;
    let client = meta.client();
    let leave = client.change(Change::Leave(ids[1])).await.unwrap_err();
    assert_eq!(leave, MetaError::Refused(format!("drain store {} first", ids[1])));
    let wish = api::StoreWish { store: ids[1], wish: Wish::Drain.into() };
    client.change(Change::Wish(wish)).await.unwrap();
    until("an empty store", async || client.change(Change::Leave(ids[1])).await.is_ok()).await;
    let regions: Vec<Descriptor> =
        simulated.lock().unwrap().regions.values().map(|(region, ..)| region.clone()).collect();
    assert!(regions.iter().flat_map(|region| &region.peers).all(|peer| peer.store != ids[1]));
    // It is told so when it comes back.
    let again = api::JoinRequest {
        store: ids[1],
        cluster: client.describe().await.unwrap().cluster.unwrap().id,
        ..join("b")
    };
    let MetaError::Refused(why) = client.join(again).await.unwrap_err() else { panic!("it joins") };
    assert!(why.contains("has left the cluster"), "{why}");
    end(simulated, tasks).await;
    meta.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_hears_of_namespaces_when_they_are_news() {
    let meta = Meta::begin(Settings::default()).await;
    let client = meta.client();
    let api::JoinReply { cluster, store, .. } = client.join(join("a")).await.unwrap();
    let mut known = String::new();
    let mut hear = async || {
        let namespaces_version = known.clone();
        let request =
            api::HeartbeatRequest { cluster, store, namespaces_version, ..Default::default() };
        let news = client.heartbeat(request).await.unwrap().namespaces?;
        known = news.version;
        Some(news.namespaces)
    };
    assert_eq!(hear().await, Some(vec![]), "that there are none is news too");
    assert_eq!(hear().await, None);
    let namespace = |name: &str, commands_per_second| proto::Namespace {
        name: name.into(),
        token_sha256: vec![name.as_bytes()[0]; 32].into(),
        commands_per_second,
        ..Default::default()
    };
    let put = async |id, namespace: proto::Namespace| {
        let put = api::PutNamespace { id, namespace: Some(namespace) };
        client.change(Change::PutNamespace(put)).await.unwrap();
    };
    let (shop, wiki) = (namespace("shop", 0), namespace("wiki", 5));
    let entry = |id, namespace: &proto::Namespace| api::KnownNamespace {
        id,
        namespace: Some(namespace.clone()),
    };
    put(3, shop.clone()).await;
    put(4, wiki.clone()).await;
    assert_eq!(hear().await, Some(vec![entry(3, &shop), entry(4, &wiki)]));
    assert_eq!(hear().await, None);
    let slower = namespace("wiki", 2);
    put(4, slower.clone()).await;
    assert_eq!(hear().await, Some(vec![entry(3, &shop), entry(4, &slower)]));
    client.change(Change::RemoveNamespace(3)).await.unwrap();
    assert_eq!(hear().await, Some(vec![entry(4, &slower)]));
    assert_eq!(hear().await, None);
    meta.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_does_not_fit_is_refused_with_a_sentence() {
    let meta = Meta::begin(Settings::default()).await;
    let client = meta.client();
    let here = client.join(join("a")).await.unwrap();
    let refused = async |request: api::JoinRequest| match client.join(request).await {
        Err(MetaError::Refused(why)) => why,
        other => panic!("{other:?}"),
    };
    let (cluster, store) = (here.cluster, here.store);
    assert_eq!(
        refused(api::JoinRequest { cluster: 7, store, ..join("a") }).await,
        format!(
            "the store belongs to cluster 0000000000000007, but this is cluster {cluster:016x}"
        )
    );
    assert_eq!(
        refused(api::JoinRequest { store_address: "nowhere".into(), ..join("b") }).await,
        "invalid address \"nowhere\": expected host:port"
    );
    assert_eq!(
        refused(api::JoinRequest { cluster, store: 0, ..join("b") }).await,
        "a join request must have both a store id and a cluster id, or neither"
    );
    // The same store, started again.
    let again = client.join(api::JoinRequest { cluster, store, ..join("a2") }).await.unwrap();
    assert_eq!((again.cluster, again.store), (cluster, store));
    let unheard = async |request: api::HeartbeatRequest| match client.heartbeat(request).await {
        Err(MetaError::Refused(why)) => why,
        other => panic!("{other:?}"),
    };
    let heartbeat = api::HeartbeatRequest { cluster, store, ..Default::default() };
    assert_eq!(
        unheard(api::HeartbeatRequest { cluster: 7, ..heartbeat.clone() }).await,
        "store 1 belongs to another cluster"
    );
    assert_eq!(
        unheard(api::HeartbeatRequest { store: 99, ..heartbeat.clone() }).await,
        "store 99 is not a member of the cluster; it must join first"
    );
    let strange = api::LedRegion { descriptor: vec![9].into(), ..Default::default() };
    let strange = unheard(api::HeartbeatRequest { regions: vec![strange], ..heartbeat }).await;
    assert!(strange.starts_with("invalid Region descriptor: "), "{strange}");
    let none = client.change(Change::CancelOperator(5)).await.unwrap_err();
    assert_eq!(none, MetaError::Refused("Region 5 has no operator".into()));
    // One store is too few for three replicas: there is a cluster, and it has not begun.
    assert!(client.describe().await.unwrap().regions.is_empty());
    meta.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_address_is_refused_only_while_its_store_sends_heartbeats() {
    let settings = Settings { disconnected_after: Duration::from_secs(5), ..Settings::default() };
    let meta = Meta::begin(settings).await;
    let client = meta.client();
    let api::JoinReply { cluster, store, .. } = client.join(join("a")).await.unwrap();
    let heartbeat = api::HeartbeatRequest { cluster, store, ..Default::default() };
    client.heartbeat(heartbeat.clone()).await.unwrap();
    let beating = async {
        loop {
            client.heartbeat(heartbeat.clone()).await.unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let join_at = async |name| loop {
        match client.join(join(name)).await {
            Err(MetaError::Retry { .. }) => tokio::time::sleep(Duration::from_millis(50)).await,
            outcome => return outcome,
        }
    };
    let refused = tokio::select! { it = join_at("a") => it, () = beating => unreachable!() };
    let why = "address a:16379 or a:8110 is already used by store 1; each store needs its own";
    assert_eq!(refused, Err(MetaError::Refused(why.into())));

    // The disk of another store is replaced, and it is started again at once.
    let store = client.join(join("b")).await.unwrap().store;
    client.heartbeat(api::HeartbeatRequest { store, ..heartbeat }).await.unwrap();
    assert!(join_at("b").await.unwrap().store > store);
    meta.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_one_new_store_gets_the_address_of_a_dead_one() {
    let settings = Settings { disconnected_after: Duration::from_secs(5), ..Settings::default() };
    let meta = Meta::begin(settings).await;
    let client = meta.client();
    client.join(join("a")).await.unwrap();
    until("the store counts as dead", async || {
        client.describe().await.unwrap().stores[0].state != "up"
    })
    .await;
    let joins = futures_util::future::join_all([(); 3].map(|()| client.join(join("a"))));
    let beating = async {
        loop {
            // A store opens its directory before its first heartbeat.
            tokio::time::sleep(Duration::from_secs(1)).await;
            let known = client.describe().await.unwrap();
            let cluster = known.cluster.unwrap().id;
            for store in known.stores.iter().skip(1).map(|store| store.id) {
                let heartbeat = api::HeartbeatRequest { cluster, store, ..Default::default() };
                client.heartbeat(heartbeat).await.unwrap();
            }
        }
    };
    let replies = tokio::select! { it = joins => it, () = beating => unreachable!() };
    let joined: Vec<u64> = replies.iter().flatten().map(|reply| reply.store).collect();
    assert_eq!(joined, [2], "{replies:?}");
    meta.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_and_replies_may_exceed_the_default_limit_of_grpc() {
    const COUNT: u32 = 150_000;
    // One entry holds all of them, which the quick timers leave no time for.
    let meta = Meta::on(Servers::steady().await, Settings::default());
    let client = meta.client();
    until("a cluster", async || client.describe().await.unwrap().cluster.is_some()).await;
    let change = |name: Name, kind| proto::Change {
        name: name.to_string(),
        record: Some(proto::Record { kind: Some(kind) }),
    };
    let namespace = |id: u32| {
        let namespace = proto::Namespace {
            name: format!("{id:064}"),
            token_sha256: format!("{id:032}").into(),
            ..Default::default()
        };
        change(Name::Namespace(id), Kind::Namespace(namespace))
    };
    let cluster = proto::Cluster { id: 7, replicas: 3, ..Default::default() };
    let cluster = change(Name::Cluster, Kind::Cluster(cluster));
    let region = Descriptor {
        id: 1,
        slots: SlotRange::ALL,
        epoch: FIRST_EPOCH,
        peers: vec![Peer { id: 2, store: 3, role: PeerRole::Voter }],
        state: RegionState::Normal,
    };
    let region = proto::Region { descriptor: region.encode().into() };
    let region = change(Name::Region(1), Kind::Region(region));
    let records = (1..=COUNT).map(namespace).chain([cluster, region]).collect();
    client.change(Change::Rebuild(api::Rebuild { records })).await.unwrap();

    let api::JoinReply { cluster, store, .. } = client.join(join("a")).await.unwrap();
    let heartbeat = api::HeartbeatRequest { cluster, store, ..Default::default() };
    // A client repeats a call whose reply it cannot take.
    let reply = tokio::time::timeout(Duration::from_secs(120), client.heartbeat(heartbeat)).await;
    let news = reply.expect("the reply is never taken").unwrap().namespaces.unwrap();
    assert_eq!(news.namespaces.len(), COUNT as usize);
    assert_eq!(client.describe().await.unwrap().namespaces.len(), COUNT as usize);
    meta.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_server_gets_its_place_also_from_another_leader() {
    let mut meta = Meta::begin(Settings::default()).await;
    let client = meta.client();
    let leader = meta.servers.leader().await.id;
    let old = leader % 3 + 1;
    let other = 6 - leader - old;
    let new = meta.servers.stranger().await.id;
    meta.servers.network.isolate(new);
    let members = |of: u64| {
        let peers = meta.servers.all[usize::try_from(of).unwrap() - 1].region().descriptor();
        peers.peers.iter().map(|peer| (peer.id, peer.role)).collect::<BTreeSet<_>>()
    };
    let (address, known) = ("d:8011".to_owned(), vec![1, 2, 3]);
    let asked = api::ReplaceServer { old, new, address, known };
    client.change(Change::ReplaceServer(asked)).await.unwrap();
    let learner = (new, PeerRole::Learner);
    until("a learner", async || members(other).contains(&learner)).await;
    // It has nothing yet, and the leader is lost.
    meta.servers.network.isolate(leader);
    meta.servers.network.heal(new, old);
    meta.servers.network.heal(new, other);
    let expected = BTreeSet::from([leader, other, new].map(|id| (id, PeerRole::Voter)));
    until("its vote", async || members(other) == expected).await;
    meta.servers.network.heal_all();
    meta.stop().await;
}

/// Whichever server is asked first, and while leaders change.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_finds_the_leader() {
    let meta = Meta::begin(Settings::default()).await;
    let mut last = 0;
    for turn in 0..6 {
        let mut addresses = meta.addresses.clone();
        addresses.rotate_left(turn % 3);
        // And one that nobody listens on.
        addresses.insert(0, "127.0.0.1:1".into());
        let client = Client::new(&addresses, None, DEADLINE).unwrap();
        let first = client.timestamps(10).await.unwrap();
        assert!(first > last, "{first} after {last}");
        last = first + 9;
        if turn % 2 == 1 {
            let leader = meta.servers.leader().await.id;
            meta.servers.network.heal_all();
            meta.servers.network.isolate(leader);
        }
    }
    meta.servers.network.heal_all();
    assert!(Client::new(&[], None, DEADLINE).is_err());
    assert!(Client::new(&["no address".into()], None, DEADLINE).is_err());
    meta.stop().await;
}

#[tokio::test]
async fn a_hung_server_leaves_only_a_change_unknown() {
    let hung = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = hung.local_addr().unwrap().to_string();
    let client = Client::new(&[address], None, Duration::from_millis(400)).unwrap();
    assert!(matches!(client.describe().await, Err(MetaError::Unreachable { .. })));
    assert!(matches!(client.rules().await, Err(MetaError::Unreachable { .. })));
    assert!(matches!(client.timestamps(1).await, Err(MetaError::Unreachable { .. })));
    assert!(matches!(client.change(Change::Leave(1)).await, Err(MetaError::Unknown { .. })));
}
