//! Stores joined over gRPC on loopback, each with its own server and transport, as on machines of
//! their own.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use neokv_encoding::raft::{Peer, PeerRole};
use neokv_encoding::slot::SlotRange;
use neokv_raftstore::monitor::Monitor;
use neokv_raftstore::transport::grpc::{AddressTable, GrpcServer, GrpcSettings, GrpcTransport};
use neokv_raftstore::{Clock, Config, ProposeError, Region, StoreError};
use neokv_raftstore::{SystemTimeSource, TimeSource};

use crate::node::{Node, region_on, write};
use crate::threads::{assert_same, steady, until, wait_for};
use crate::toy::{Command, Reply, Toy, is_filled, slot, sum};

/// A store with its two ends.
struct Member {
    node: Node,
    transport: GrpcTransport,
    server: Option<GrpcServer>,
}

fn settings(store: u64) -> GrpcSettings {
    let mut settings = GrpcSettings::new(0xC1, store);
    settings.backoff_max = Duration::from_millis(100);
    settings
}

/// Nobody is elected because of a silence.
fn patient(config: &mut Config) {
    steady(config);
    config.election_min = Duration::from_secs(3600);
    config.election_max = Duration::from_secs(7200);
    // No timer follows a takeover that fails, so a turn must be enough on a machine under load.
    config.takeover_turn = Duration::from_secs(3);
}

impl Member {
    /// Opens a store, which listens on a free port that the others find.
    async fn open(dir: tempfile::TempDir, id: u64, addresses: &AddressTable) -> Member {
        Member::open_with(dir, id, addresses, steady).await
    }

    async fn open_with(
        dir: tempfile::TempDir,
        id: u64,
        addresses: &AddressTable,
        tune: fn(&mut Config),
    ) -> Member {
        let transport = GrpcTransport::new(settings(id), Arc::new(addresses.clone())).unwrap();
        let node = Node::open(dir, id, Arc::new(transport.clone()), tune).await;
        let endpoint = node.store.endpoint();
        let server = GrpcServer::start("127.0.0.1:0", settings(id), endpoint).await.unwrap();
        addresses.set(id, server.address());
        Member { node, transport, server: Some(server) }
    }

    fn id(&self) -> u64 {
        self.node.store.id()
    }

    /// Ends both ends and the store; the directory remains.
    async fn close(self) -> tempfile::TempDir {
        self.transport.stop().await;
        if let Some(server) = self.server {
            server.stop().await;
        }
        self.node.close().await
    }
}

/// The one that serves.
async fn leader(members: &[Member]) -> usize {
    let serving = || members.iter().position(|member| member.node.region().is_serving());
    wait_for("a leader", serving).await
}

/// Waits until all have applied what `from` has, byte by byte.
async fn compare(from: &Node, members: &[Member]) {
    for member in members {
        assert_same(from, &member.node).await;
    }
}

async fn three(addresses: &AddressTable) -> Vec<Member> {
    let mut members = Vec::new();
    for id in 1..=3 {
        members.push(Member::open(tempfile::tempdir().unwrap(), id, addresses).await);
    }
    for member in &members {
        member.node.store.bootstrap(region_on(&[1, 2, 3])).await.unwrap();
    }
    members
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_replicates_loses_its_leader_and_takes_it_back() {
    let addresses = AddressTable::new();
    let mut members = three(&addresses).await;
    let old = leader(&members).await;
    for number in 1..=20 {
        let commands = [Command::Add(1, 1), Command::Fill(2, number), Command::Fail];
        assert_eq!(members[old].node.write(&commands).await.unwrap().len(), 3);
    }
    compare(&members[old].node, &members).await;

    // Without its server it still reaches the others: nobody takes its place.
    members[old].server.take().unwrap().stop().await;
    assert_eq!(members[old].node.add(1, 10).await, 30);
    let term = members[old].node.region().status().term;

    let gone = members.remove(old);
    let id = gone.id();
    let dir = gone.close().await;
    let new = leader(&members).await;
    assert_eq!(members[new].node.add(1, 5).await, 35, "what was acknowledged is there");
    assert!(members[new].node.region().status().term > term);

    // It comes back on another port, follows, and catches up.
    let back = Member::open(dir, id, &addresses).await;
    members.push(back);
    let new = leader(&members).await;
    members[new].node.add(1, 5).await;
    compare(&members[new].node, &members).await;
    assert_eq!(sum(&members.last().unwrap().node.engine, 1), 40);
    for member in members {
        member.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_store_is_found_stale_without_a_fence_in_the_settings() {
    let addresses = AddressTable::new();
    let mut members = three(&addresses).await;
    let first = leader(&members).await;
    members[first].node.add(1, 1).await;
    compare(&members[first].node, &members).await;
    members.pop().unwrap().close().await;

    let emptied = Member::open(tempfile::tempdir().unwrap(), 3, &addresses).await;
    let refused = emptied.node.store.bootstrap(region_on(&[1, 2, 3])).await;
    assert!(matches!(refused, Err(StoreError::Stale { .. })), "{refused:?}");
    members.push(emptied);
    for member in members {
        member.close().await;
    }
}

/// Opens stores 1 to 3 with so many Regions, all led by store 1.
async fn led_by_one(regions: u16, tune: fn(&mut Config)) -> Vec<Member> {
    let addresses = AddressTable::new();
    let mut members = Vec::new();
    for id in 1..=3 {
        let dir = tempfile::tempdir().unwrap();
        members.push(Member::open_with(dir, id, &addresses, tune).await);
    }
    let width = 16384 / regions;
    for part in 0..regions {
        let mut descriptor = region_on(&[1, 2, 3]);
        descriptor.id = u64::from(part) + 1;
        descriptor.slots = SlotRange::new(part * width, (part + 1) * width).unwrap();
        for member in &members {
            member.node.store.bootstrap(descriptor.clone()).await.unwrap();
        }
    }
    for region in members[0].node.store.regions() {
        // A campaign ends the one before it, so each gets more time than the last.
        let mut limit = Duration::from_millis(200);
        while !region.is_serving() {
            lead_by_one(&members, &region).await;
            let _ = tokio::time::timeout(limit, region.wait_serving()).await;
            limit *= 2;
        }
    }
    members
}

/// Whoever leads the Region hands it over; if nobody does, store 1 campaigns.
async fn lead_by_one(members: &[Member], region: &Region<Toy>) {
    let others = members[1..].iter().filter_map(|member| member.node.store.region(region.id()));
    match others.into_iter().find(|region| region.is_serving()) {
        Some(leader) => drop(leader.transfer_leadership(region.peer(), "a test").await),
        None if region.status().leader.is_none() => region.campaign().await.unwrap(),
        None => {}
    }
}

/// Without it, nobody would be elected within an hour.
#[tokio::test(flavor = "multi_thread")]
async fn regions_of_a_store_that_is_gone_get_new_leaders_at_once() {
    let mut members = led_by_one(32, patient).await;
    let keys: Vec<u8> = (0..100).collect();
    for key in &keys {
        let region = members[0].node.store.region_of_slot(slot(*key)).unwrap();
        assert_eq!(write(&region, &[Command::Add(*key, 1)]).await.unwrap(), [Reply::Sum(1)]);
    }

    // Once a second a store looks which others it has to watch, and connects to them.
    tokio::time::sleep(Duration::from_millis(2500)).await;
    // As long as it is connected to the others, its leadership is not touched.
    members[0].server.take().unwrap().stop().await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(members[0].node.store.regions().iter().all(|region| region.is_serving()));

    members.remove(0).close().await;
    let leads = |member: &Member| {
        let regions = member.node.store.regions();
        regions.iter().filter(|region| region.is_serving()).count()
    };
    until("all regions are led", || members.iter().map(leads).sum::<usize>() == 32).await;
    assert!(members.iter().all(|member| leads(member) > 0), "both take their share");
    for key in &keys {
        let regions = members.iter().filter_map(|one| one.node.store.region_of_slot(slot(*key)));
        let region = regions.into_iter().find(|region| region.is_serving()).unwrap();
        assert_eq!(write(&region, &[Command::Add(*key, 1)]).await.unwrap(), [Reply::Sum(2)]);
    }
    for member in members {
        member.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_replica_answers_with_what_was_acknowledged() {
    let members = three(&AddressTable::new()).await;
    let leader = leader(&members).await;
    for number in 1..=50 {
        members[leader].node.add(1, 1).await;
        let reads = members.iter().map(|member| async {
            let region = member.node.region();
            let point = region.read_index_from_leader(region.descriptor().epoch).await.unwrap();
            region.read_latest(&point, |rows, _| sum(rows, 1)).unwrap()
        });
        assert_eq!(futures_util::future::join_all(reads).await, [number; 3]);
    }
    for member in members {
        member.close().await;
    }
}

/// Writes to whoever leads, until told to stop; returns how many writes took effect.
async fn write_on(regions: Vec<Arc<Region<Toy>>>, stop: Arc<AtomicBool>) -> u64 {
    let mut written = 0;
    while !stop.load(Ordering::Relaxed) {
        for region in regions.iter().filter(|region| region.is_serving()) {
            match write(region, &[Command::Add(1, 1)]).await {
                Ok(_) => written += 1,
                Err(error) => {
                    assert!(!matches!(error, ProposeError::Unknown { .. }), "{error}");
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            }
        }
        tokio::task::yield_now().await;
    }
    written
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_moves_under_writes_and_no_outcome_is_unknown() {
    let members = led_by_one(1, patient).await;
    let regions: Vec<_> = members.iter().map(|member| member.node.region()).collect();
    let stop = Arc::new(AtomicBool::new(false));
    let writers = (0..8).map(|_| tokio::spawn(write_on(regions.clone(), Arc::clone(&stop))));
    let writers: Vec<_> = writers.collect();
    for turn in 0..12 {
        let (from, to) = (&regions[turn % 3], &regions[(turn + 1) % 3]);
        // Under a heavy load the other one may lack the end of the log for a while.
        while let Err(error) = from.transfer_leadership(to.peer(), "a test").await {
            assert!(matches!(error, StoreError::Refused { .. }), "{error}");
        }
        to.wait_serving().await.unwrap();
    }
    stop.store(true, Ordering::Relaxed);
    let mut written = 0;
    for writer in writers {
        written += writer.await.unwrap();
    }
    assert!(written > 0);
    assert_eq!(members[0].node.add(1, 0).await, written);
    drop(regions);
    for member in members {
        member.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_stops_hands_its_leaderships_to_those_that_live() {
    let mut members = led_by_one(12, patient).await;
    let gone = members.remove(2);
    gone.close().await;
    let limit = Duration::from_secs(60);
    assert_eq!(members[0].node.store.hand_over_leaderships(limit).await, 0);
    let regions = members[1].node.store.regions();
    until("store 2 leads all", || regions.iter().all(|region| region.is_serving())).await;
    drop(regions);
    for member in members {
        member.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_catches_up_by_a_snapshot_and_becomes_a_voter() {
    let addresses = AddressTable::new();
    let mut members = three(&addresses).await;
    let first = leader(&members).await;
    let from = members[first].node.region();
    for number in 1..=50 {
        let pad = Command::Pad(100_000);
        let commands = [Command::Fill(3, number), pad, Command::Add(4, 1)];
        members[first].node.write(&commands).await.unwrap();
    }
    // What the learner needs is not in the log any more.
    assert!(from.compact_log(0, 0).await.unwrap());

    let joining = Member::open(tempfile::tempdir().unwrap(), 4, &addresses).await;
    joining.node.store.create_empty(1, 14).await.unwrap();
    let learner = Peer { id: 14, store: 4, role: PeerRole::Learner };
    from.add_learner(from.descriptor().epoch, learner).await.unwrap();
    assert!(joining.node.toy.loaded.load(std::sync::atomic::Ordering::Relaxed) > 0);
    let voters = BTreeSet::from([1, 2, 3, 14]);
    from.change_voters(from.descriptor().epoch, voters).await.unwrap();
    members.push(joining);
    compare(&members[first].node, &members).await;
    let engine = &members[3].node.engine;
    assert!((1..=50).all(|number| is_filled(engine, 3, number)));
    assert_eq!(sum(engine, 4), 50);
    for member in members {
        member.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_message_before_the_handshake_is_refused_unread() {
    use tonic::codegen::http::uri::PathAndQuery;

    let addresses = AddressTable::new();
    let member = Member::open(tempfile::tempdir().unwrap(), 1, &addresses).await;
    let address = format!("http://{}", member.server.as_ref().unwrap().address());
    let channel = tonic::transport::Endpoint::from_shared(address).unwrap().connect().await;
    let mut client = tonic::client::Grpc::new(channel.unwrap());
    client.ready().await.unwrap();
    let (path, codec) = (
        PathAndQuery::from_static("/neokv.transport.Stores/Lane"),
        tonic_prost::ProstCodec::default(),
    );
    let request = tonic::Request::new(vec![0_u8; 9 << 10]);
    let refusal = client.unary::<Vec<u8>, (), _>(request, path, codec).await.unwrap_err();
    assert_eq!(refusal.message(), "the first message exceeds the limit of 8192 bytes");
    member.close().await;
}

/// The machine's clocks, with the wall clock a year ahead.
struct YearAhead;

impl TimeSource for YearAhead {
    fn wall_ms(&self) -> u64 {
        SystemTimeSource.wall_ms() + 365 * 86_400_000
    }

    fn monotonic(&self) -> Duration {
        SystemTimeSource.monotonic()
    }
}

/// Stores compare clocks with each other and with a meta server. That of store 2 is wrong.
fn with_clocks(config: &mut Config) {
    steady(config);
    if config.store_id == 2 {
        config.clock = Clock::new(YearAhead);
    }
    let monitor = Monitor::new(config.clock.clone(), Duration::from_secs(5));
    let watched = Arc::downgrade(config.monitor.insert(monitor));
    tokio::spawn(async move {
        while let Some(monitor) = watched.upgrade() {
            monitor.compare_with_meta(monitor.clock().now_ms(), SystemTimeSource.wall_ms());
            drop(monitor);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_with_a_wrong_clock_never_serves_but_passes_its_log_on() {
    let (addresses, mut members) = (AddressTable::new(), Vec::new());
    for id in [2, 1, 3] {
        let dir = tempfile::tempdir().unwrap();
        members.push(Member::open_with(dir, id, &addresses, with_clocks).await);
    }
    for member in &members {
        member.node.store.bootstrap(region_on(&[1, 2, 3])).await.unwrap();
    }
    let old = members.remove(leader(&members).await);
    assert_ne!(old.id(), 2);
    let behind = members.pop().unwrap();
    let (id, dir) = (behind.id(), behind.close().await);
    assert_eq!(old.node.add(1, 7).await, 7);
    old.close().await;

    // Only store 2 has that write, so only it can win an election.
    members.push(Member::open_with(dir, id, &addresses, with_clocks).await);
    assert_eq!(leader(&members).await, 1);
    assert_eq!(members[1].node.add(1, 1).await, 8);
    assert!(members[1].node.region().clock_ahead() < Duration::from_secs(60));
}
