//! A meta server: its store, the transport to the other members, and the API in front.
//!
//! ```text
//! Node::open   engine (claims the directory) ─▶ identity ─▶ transport ─▶ store ─▶ the Region of
//!              the records: found, or made at the first start ─▶ listens for members
//! Node::serve  API ─▶ port; looks after the cluster while it leads
//! Node::stop   API first, then the transport, then the store, the engine last
//! ```
//!
//! # The first start
//!
//! Every member makes its own replica of the Region, from the same descriptor, so all are alike
//! from their first moment. A member that did this a second time, because its directory was lost,
//! would vote again in terms in which it has voted before, and the group could lose what it has
//! acknowledged. So an empty directory is not enough: the operator says `--bootstrap`.
//!
//! # In place of a lost member
//!
//! A new server, under a number that none has had, asks the others first: [`servers`] has the
//! rules. Then it begins with an empty replica, which the leader fills. The others find its address
//! in the records; their options need not change.
//!
//! [`servers`]: crate::decide::servers

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use neokv_encoding::epoch::Epoch;
use neokv_encoding::raft::{Peer, PeerRole};
use neokv_encoding::region::{Descriptor, RegionState};
use neokv_encoding::slot::SlotRange;
use neokv_engine::{Engine, EngineError, Options, identity};
use neokv_raftstore::fence::{Fence, FenceError};
use neokv_raftstore::inspection::WithInspection;
use neokv_raftstore::monitor::Monitor;
use neokv_raftstore::task;
use neokv_raftstore::transport::grpc::{
    Addresses, GrpcError, GrpcServer, GrpcSettings, GrpcTransport,
};
use neokv_raftstore::{ActiveLevel, Clock, FatalHook, Store, StoreError, Trouble};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::api::ReplaceServer;
use crate::api::change_request::Change;
use crate::client::{Client, is_loopback};
use crate::config::{Config, bootstrap};
use crate::decide::levels;
use crate::machine::MetaMachine;
use crate::observe::Export;
use crate::observe::health;
use crate::observe::process::ThisProcess;
use crate::observe::troubles::{self, Troubles};
use crate::owner::{self, Owner, WrongOwner};
use crate::ports::{ADVICE, BYPASSED};
use crate::registry::{MetaError, Registry};
use crate::service::MetaService;

/// The Region of the records.
const REGION: u64 = 1;

/// Longest TLS handshake of a client.
const HANDSHAKE: Duration = Duration::from_secs(5);

/// Connections of stores and tools at the same time.
const CONNECTIONS: usize = 16_384;

/// How often the records are checked for a higher format level.
const LEVEL_INTERVAL: Duration = Duration::from_millis(100);

/// How often the server checks whether it is ready.
const HEALTH_INTERVAL: Duration = Duration::from_millis(250);

/// How long a new server asks for its place.
const ASKING: Duration = Duration::from_secs(20);

/// Why a meta server does not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// The directory cannot be opened, or belongs to another server.
    #[error("cannot open {dir}: {source}")]
    Directory {
        /// The directory.
        dir: String,
        /// Why.
        source: EngineError,
    },
    /// The directory is that of another kind of server.
    #[error("cannot open {dir}: {source}; {}", owner::ADVICE)]
    WrongOwner {
        /// The directory.
        dir: String,
        /// Whose it is.
        source: WrongOwner,
    },
    /// The directory has no records, and nobody said that there shall be none.
    #[error(
        "{dir} is empty. If this is the first start of a new cluster, add --bootstrap. If this \
         server lost its data, bootstrapping is unsafe because its Raft votes are lost too; \
         start it with a new --id and --replace instead"
    )]
    Empty {
        /// The directory.
        dir: String,
    },
    /// It was to take the place of a member, and the others do not let it.
    #[error("failed to join the meta group: {0}")]
    Refused(#[from] MetaError),
    /// The directory is an old copy, or its lineage cannot be written.
    #[error("{0}; replace this server with a new one using --replace")]
    Fence(#[from] FenceError),
    /// The store of the records does not open.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The certificates cannot be used, or an address cannot be listened on.
    #[error(transparent)]
    Grpc(#[from] GrpcError),
    /// Other machines could reach a port that has neither a secret nor TLS.
    #[error("{address} is not a loopback address, and would let anyone read every key; {ADVICE}")]
    ExposedPort {
        /// The address.
        address: String,
    },
    /// The records have users or tokens, and the ports have neither a secret nor TLS.
    #[error("{BYPASSED}; {ADVICE}")]
    BypassedCredentials,
    /// The address for stores and tools cannot be used.
    #[error("cannot listen on {address}: {why}")]
    Listen {
        /// The address.
        address: String,
        /// Why.
        why: String,
    },
}

/// A meta server that is open, and answers after [`Node::serve`].
pub struct Node {
    config: Config,
    store: Store<MetaMachine>,
    registry: Registry,
    transport: GrpcTransport,
    members: GrpcServer,
    api: Option<GrpcServer>,
    fence: Arc<Fence>,
    stop: watch::Sender<bool>,
    tasks: Vec<JoinHandle<()>>,
    metrics: Option<Export>,
}

impl Node {
    /// Opens the directory and joins the other members. `fatal` is called when a write of the log
    /// has failed, and must end the process.
    ///
    /// # Errors
    ///
    /// [`NodeError`].
    pub async fn open(config: Config, fatal: FatalHook) -> Result<Node, NodeError> {
        check_addresses(&config)?;
        let has_place = ask_for_place(&config).await?;
        let engine = open_engine(&config)?;
        let (level, clock) = (ActiveLevel::default(), Clock::default());
        let fence = Fence::open(&engine, config.trust_directory)?;
        // Waiting for every other member would let one that is down block the restart of another.
        fence.trust();
        let settings = GrpcSettings { fence: Some(Arc::clone(&fence)), ..grpc_settings(&config) };
        let machine = Arc::new(MetaMachine::default());
        let addresses = MemberAddresses::new(&config, &machine);
        let transport = GrpcTransport::new(settings.clone(), Arc::new(addresses))?;
        let store_config = neokv_raftstore::Config {
            fatal,
            apply_threads: 1,
            level,
            fence: Some(Arc::clone(&fence)),
            monitor: Some(Monitor::new(
                clock.clone(),
                Duration::from_millis(config.max_clock_offset),
            )),
            clock,
            ..neokv_raftstore::Config::new(config.id, config.dir.join("snapshots"))
        };
        let carrier = Arc::new(transport.clone());
        health::starting("replaying the log");
        let store = Store::open(engine, Arc::clone(&machine), store_config, carrier).await?;
        let opened = async {
            let region = match store.region(REGION) {
                Some(region) => region,
                None if config.begin => store.bootstrap(first(&config)).await?,
                None if has_place => store.create_empty(REGION, config.id).await?,
                None => return Err(NodeError::Empty { dir: config.dir.display().to_string() }),
            };
            bootstrap::update(&config, machine.records().cluster().is_some()).map_err(
                |detail| {
                    let dir = config.dir.display().to_string();
                    NodeError::Directory { dir, source: EngineError::Io { detail } }
                },
            )?;
            let listen = config.listen();
            let members = GrpcServer::start(&listen, settings, store.endpoint()).await?;
            Ok((region, members))
        };
        match opened.await {
            Ok((region, members)) => {
                let mut registry = Registry::new(region, machine);
                registry.is_unprotected = config.is_unprotected();
                let (stop, _) = watch::channel(false);
                let (api, tasks, metrics) = (None, Vec::new(), None);
                Ok(Node {
                    config,
                    store,
                    registry,
                    transport,
                    members,
                    api,
                    fence,
                    stop,
                    tasks,
                    metrics,
                })
            }
            Err(error) => {
                transport.stop().await;
                store.shutdown().await;
                Err(error)
            }
        }
    }

    /// Begins to answer, and returns the address: of stores and tools.
    ///
    /// # Errors
    ///
    /// [`NodeError::Listen`], [`NodeError::Grpc`], [`NodeError::BypassedCredentials`].
    pub async fn serve(&mut self) -> Result<SocketAddr, NodeError> {
        if self.config.is_unprotected() && self.registry.unconfirmed().has_credentials() {
            return Err(NodeError::BypassedCredentials);
        }
        let service = MetaService::new(self.registry.clone(), self.config.wishes());
        self.metrics = service.export_metrics(&self.store, self.config.tls());
        let inspection = self.store.inspection(None).with_process(ThisProcess(String::new));
        inspection.clone().serve_locally();
        let settings = GrpcSettings {
            connect_timeout: HANDSHAKE,
            connections: CONNECTIONS,
            ..grpc_settings(&self.config)
        };
        let api = WithInspection(service.server(), Some(inspection));
        let api = match GrpcServer::start_service(&self.config.bind, settings, api).await {
            Err(GrpcError::Listen { address, cause }) => {
                return Err(NodeError::Listen { address, why: cause.to_string() });
            }
            started => started?,
        };
        let address = self.api.insert(api).address();
        if let Some(monitor) = &self.store.config().monitor {
            monitor.advertise(self.config.advertised(address));
        }
        self.tasks.push(task::spawn(check_health(self.store.clone(), self.stop.subscribe())));
        self.tasks.push(task::spawn(follow_level(self.store.clone(), self.stop.subscribe())));
        self.tasks.push(task::spawn(service.run(self.stop.subscribe())));
        Ok(address)
    }

    /// Waits until the Region of the records has stopped or the directory is found stale, and
    /// returns why.
    pub async fn failed(&self) -> String {
        let Some(region) = self.store.region(REGION) else {
            return "this server no longer has a replica of the cluster metadata".into();
        };
        tokio::select! {
            why = region.wait_stopped() => why.to_string(),
            why = self.fence.found_stale() => NodeError::Fence(FenceError::Stale(why)).to_string(),
        }
    }

    /// Waits until this server's unprotected ports would bypass a user or a token. [`Node::serve`]
    /// cannot see those in entries that are applied only after an election.
    pub async fn found_credentials(&self) -> NodeError {
        if !self.config.is_unprotected() {
            return std::future::pending().await;
        }
        let mut checked = Arc::default();
        loop {
            let records = self.registry.unconfirmed();
            if !Arc::ptr_eq(&records, &checked) && records.has_credentials() {
                return NodeError::BypassedCredentials;
            }
            checked = records;
            tokio::time::sleep(HEALTH_INTERVAL).await;
        }
    }

    /// Stops in order. What was acknowledged is safe either way.
    pub async fn stop(self) {
        let Node { store, transport, members, api, stop, tasks, metrics, .. } = self;
        drop(metrics);
        stop.send_replace(true);
        if let Some(api) = api {
            api.stop().await;
        }
        for mut task in tasks {
            // A tick that waits for a quorum must not keep the server from ending.
            if tokio::time::timeout(Duration::from_secs(1), &mut task).await.is_err() {
                task.abort();
            }
        }
        transport.stop().await;
        members.stop().await;
        store.shutdown().await;
    }
}

/// Where the members are: as the options say, or else the records.
struct MemberAddresses {
    options: BTreeMap<u64, String>,
    machine: Arc<MetaMachine>,
}

impl MemberAddresses {
    fn new(config: &Config, machine: &Arc<MetaMachine>) -> MemberAddresses {
        let options = config.members.iter().map(|member| (member.id, member.address.clone()));
        MemberAddresses { options: options.collect(), machine: Arc::clone(machine) }
    }
}

impl Addresses for MemberAddresses {
    fn address(&self, member: u64) -> Option<String> {
        let records = self.machine.records();
        let mut servers = records.servers();
        let recorded = servers.find(|(id, _)| *id == member).map(|(_, server)| &server.address);
        self.options.get(&member).or(recorded).cloned()
    }
}

/// Refuses to open an unprotected port to other machines.
fn check_addresses(config: &Config) -> Result<(), NodeError> {
    let mut addresses = [config.bind.clone(), config.listen()].into_iter();
    match addresses.find(|address| !is_loopback(address)) {
        Some(address) if config.is_unprotected() => Err(NodeError::ExposedPort { address }),
        _ => Ok(()),
    }
}

/// Asks for the place of a member, if this is the first start of a server that shall have it. One
/// that is refused leaves nothing in its directory, and may ask again under another number.
async fn ask_for_place(config: &Config) -> Result<bool, MetaError> {
    // The root of a fresh file system holds `lost+found`.
    let is_new = std::fs::read_dir(&config.dir).map_or(true, |mut files| {
        files.all(|file| file.is_ok_and(|file| file.file_name() == "lost+found"))
    });
    let Some(old) = config.replace.filter(|_| is_new) else { return Ok(false) };
    let client =
        Client::new(&config.meta, config.tls().as_ref(), ASKING)?.with_secret(config.secret());
    let known = config.members.iter().map(|member| member.id).collect();
    let (new, address) = (config.id, config.address().to_owned());
    client.change(Change::ReplaceServer(ReplaceServer { old, new, address, known })).await?;
    Ok(true)
}

fn grpc_settings(config: &Config) -> GrpcSettings {
    let (tls, secret) = (config.tls(), config.secret());
    GrpcSettings { tls, secret, ..GrpcSettings::new(config.group(), config.id) }
}

/// Reports whether this member takes part in a working group.
async fn check_health(store: Store<MetaMachine>, mut stop: watch::Receiver<bool>) {
    let mut known = Troubles::default();
    while tokio::time::timeout(HEALTH_INTERVAL, stop.wait_for(|stop| *stop)).await.is_err() {
        let found = store.region(REGION).map_or(Some(Trouble::Stopped), |region| region.trouble());
        let found = found.map(|trouble| (REGION, trouble)).into_iter().collect();
        let lasting = known.lasting(found, Instant::now()).into_values();
        health::report(lasting.map(|it| troubles::reason(it, "meta servers")).collect());
    }
}

/// Raises the directory to the format level that the records ask for, on every member.
async fn follow_level(store: Store<MetaMachine>, mut stop: watch::Receiver<bool>) {
    while tokio::time::timeout(LEVEL_INTERVAL, stop.wait_for(|stop| *stop)).await.is_err() {
        let (records, engine) = (store.machine().records(), store.engine().clone());
        let target = levels::target(&records);
        if identity::format_level(&engine) < target {
            let raising = move || identity::raise_format_level(&engine, target);
            if let Ok(Err(error)) = neokv_raftstore::spawn_blocking(raising).await {
                tracing::error!(%error, target, "failed to raise the directory's format level");
                tokio::time::sleep(LEVEL_INTERVAL * 10).await;
            }
        }
        store.config().level.activate(levels::active(&records));
    }
}

fn open_engine(config: &Config) -> Result<Engine, NodeError> {
    let dir = || config.dir.display().to_string();
    owner::check(&config.dir, Owner::MetaServer)
        .map_err(|source| NodeError::WrongOwner { dir: dir(), source })?;
    let at = |source| NodeError::Directory { dir: dir(), source };
    // Records of a large cluster are a few megabytes.
    let options = Options {
        block_cache_bytes: 8 << 20,
        memtable_bytes: 8 << 20,
        dirty_bytes: 8 << 20,
        row_bytes: 32 << 20,
        max_wal_bytes: 64 << 20,
        ..Options::default()
    };
    let engine = Engine::open(&config.dir, &options).map_err(at)?;
    identity::establish(&engine, config.group(), config.id).map_err(at)?;
    Ok(engine)
}

/// The Region of the records, with a replica on every member. Member and peer have one number.
fn first(config: &Config) -> Descriptor {
    let peer = |id| Peer { id, store: id, role: PeerRole::Voter };
    let mut ids: Vec<u64> = config.members.iter().map(|member| member.id).collect();
    ids.sort_unstable();
    Descriptor {
        id: REGION,
        slots: SlotRange::ALL,
        epoch: Epoch { version: 1, conf_ver: 1 },
        peers: ids.into_iter().map(peer).collect(),
        state: RegionState::Normal,
    }
}
