//! Who is asked: the options that name a source, and the store that follows from them.
//!
//! | options | answers |
//! | --- | --- |
//! | `--dir` | the server that runs on it; its files if none answers, or with `--offline` |
//! | `--server` | the server at this address |
//! | `--meta` and `--store` | that store of the cluster |
//! | `--meta` | the meta servers; about keys and logs, the leaders of their Regions |

mod choice;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use clap::Args;
use neokv_encoding::slot::SlotRange;
use neokv_inspect::key_list::Part;
use neokv_inspect::online::Session;
use neokv_inspect::parts::Parts;
use neokv_inspect::{InspectError, Source};
use neokv_meta::api::DescribeReply;
use neokv_meta::client::Backoff;
use neokv_meta::decide::regions::owners;

use crate::cluster::{self, Cluster};
use crate::concurrent::each;
use crate::error::{CliError, missing};
use crate::input;
use crate::leadership;
use crate::model::{ClusterModel, Region};
use crate::output::GLOBAL;
use crate::output::header::{Header, StoreHeader};
use crate::redis::tls;
use crate::replay;

/// Interval between queries to the meta servers while a Region has no known leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How many such intervals a read waits for the successor of a deposed leader.
const SUCCESSOR_POLLS: usize = 10;

/// Where answers come from.
#[derive(Clone, Debug, Args)]
#[group(skip)]
pub struct Target {
    /// Data directory of the store; a store in DIR/data is also detected
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        display_order = GLOBAL,
        value_parser = input::path(),
        default_value = input::DEFAULT_DIR
    )]
    pub dir: PathBuf,
    /// Read the stored rows without the log, even if a server is running on the directory
    #[arg(long, global = true, display_order = GLOBAL)]
    pub offline: bool,
    /// Replay the Raft log on a temporary copy, to show the state after a restart
    #[arg(long, global = true, display_order = GLOBAL)]
    pub replay: bool,
    /// Whether the answer is the current value of keys, for which the stored rows may be too old
    #[arg(skip)]
    pub(crate) needs_log: bool,
    /// The live cluster
    #[command(flatten)]
    pub cluster: cluster::Options,
    /// Its secret
    #[command(flatten)]
    pub secret: cluster::Secret,
    /// How its Redis ports are reached
    #[command(flatten)]
    pub redis: tls::Options,
    /// What of it was on the command line
    #[arg(skip)]
    pub given: Given,
    /// Whether `dir` is the default, and the working directory holds a store too.
    #[arg(skip)]
    is_dir_ambiguous: bool,
    /// What the meta servers have told the last survey. Clones share it, and so find the stores
    /// also while no meta server answers.
    #[arg(skip)]
    surveyed: Arc<Mutex<Option<Arc<ClusterModel>>>>,
}

/// Which sources of answers were named on the command line, and not by the environment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Given {
    /// The directory of a store: `--dir`, or an option that needs one.
    pub dir: bool,
    /// A live cluster: `--meta`.
    pub meta: bool,
}

/// What a question is about. In a cluster that tells which store is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum About {
    /// A store as a whole.
    Store,
    /// A Region; `None` for the only one.
    Region(Option<u64>),
    /// The keys of a slot.
    Slot(u16),
}

const NOT_ASKED: &str = "keys may be out of date: the server on this directory does not answer, \
                         and its latest writes are only in its log";
const UNDECIDED: &str = "keys may be out of date: only a quorum can tell whether the last entries \
                         of this store's log are committed; ask the cluster with --meta";

/// The stores that together have some slots.
pub struct Keyspace {
    /// Who answers.
    pub header: Header,
    parts: Parts,
}

impl Keyspace {
    /// Hands `read` who is asked about which slots, in their order, and keeps the sessions alive.
    pub fn read<T>(&self, read: impl FnOnce(&[Part<'_>]) -> T) -> T {
        self.parts.read(read)
    }
}

impl Target {
    /// The directory of a store, whatever the environment says.
    #[must_use]
    pub fn of_dir(dir: PathBuf) -> Target {
        Target {
            dir,
            offline: false,
            replay: false,
            needs_log: false,
            cluster: Default::default(),
            secret: Default::default(),
            redis: Default::default(),
            given: Given { dir: true, meta: false },
            is_dir_ambiguous: false,
            surveyed: Default::default(),
        }
    }

    /// The cluster of these meta servers, whatever the environment says.
    #[must_use]
    pub fn of_cluster(meta: Vec<String>) -> Target {
        let cluster = cluster::Options { meta, ..Default::default() };
        Target {
            cluster,
            given: Given { dir: false, meta: true },
            ..Target::of_dir(PathBuf::new())
        }
    }

    /// The same, with this store of the cluster asked.
    #[must_use]
    pub fn on_store(&self, store: Option<u64>) -> Target {
        let store = store.or(self.cluster.store);
        Target { cluster: cluster::Options { store, ..self.cluster.clone() }, ..self.clone() }
    }

    /// The server at this address, with the same certificates and timeout.
    #[must_use]
    pub fn at_server(&self, address: String) -> Target {
        let cluster =
            cluster::Options { server: Some(address), store: None, ..self.cluster.clone() };
        Target { cluster, given: Given::default(), ..self.clone() }
    }

    /// The source in words, for errors.
    #[must_use]
    pub fn place(&self) -> String {
        let cluster::Options { meta, server, store, .. } = &self.cluster;
        match (server, store) {
            (Some(server), _) => server.clone(),
            (_, Some(store)) => format!("store {store} of {}", meta.join(",")),
            _ if self.given.dir || meta.is_empty() => self.dir.display().to_string(),
            _ => meta.join(","),
        }
    }

    /// What the meta servers know.
    ///
    /// # Errors
    /// None of them answers.
    pub fn known(&self) -> Result<Arc<DescribeReply>, CliError> {
        Ok(Arc::clone(&self.model()?.reply))
    }

    /// The same, decoded. After a survey it is what that was told, and nobody is asked.
    ///
    /// # Errors
    /// None of them answers.
    pub fn model(&self) -> Result<Arc<ClusterModel>, CliError> {
        self.surveyed().map_or_else(|| self.open_cluster()?.model().map(Arc::new), Ok)
    }

    /// Prepares to ask the meta servers, with the cluster secret.
    pub(crate) fn open_cluster(&self) -> Result<Cluster, CliError> {
        Cluster::open_with_secret(&self.cluster, &self.secret)
    }

    pub(crate) fn surveyed(&self) -> Option<Arc<ClusterModel>> {
        self.surveyed.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn remember(&self, known: ClusterModel) {
        *self.surveyed.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(known));
    }

    /// A session with the server that has the answer; `None` if the files of a directory have it.
    ///
    /// # Errors
    /// The options do not tell which server it is, or it gives no answer.
    pub fn session(&self, about: About) -> Result<Option<Session>, CliError> {
        if self.asks_cluster()? || self.cluster.store.is_some() {
            return self.session_in_cluster(about).map(Some);
        }
        match &self.cluster.server {
            Some(address) => self.cluster.session(address, &self.secret).map(Some),
            None if self.offline || self.replay => Ok(None),
            None => Ok(Session::local(&self.dir, self.cluster.timeout).ok()),
        }
    }

    /// Asks running stores, all at once. Returns their answers, and a sentence for each that gives
    /// none. Outside a cluster there is one store.
    ///
    /// # Errors
    /// None of them answers.
    pub fn ask_stores<T: Send>(
        &self,
        stores: impl IntoIterator<Item = u64>,
        ask: impl Fn(&Session) -> Result<T, InspectError> + Sync,
    ) -> Result<(BTreeMap<u64, T>, Vec<String>), CliError> {
        let is_cluster = self.asks_cluster()?;
        let ask = &|store| {
            let session = self.on_store(is_cluster.then_some(store)).session(About::Store)?;
            let session = session.ok_or_else(|| CliError::Missing {
                what: "this command requires a running server".into(),
                why: "the requested information exists only in the memory of a running server"
                    .into(),
                hint: "start the server on this directory, or use --meta",
            })?;
            Ok::<T, CliError>(ask(&session)?)
        };
        let (mut answers, mut errors) = (BTreeMap::new(), Vec::new());
        for (store, answer) in each(stores, |store| (store, ask(store))) {
            match answer {
                Ok(answer) => drop(answers.insert(store, answer)),
                Err(error) => errors.push((store, error)),
            }
        }
        if answers.is_empty()
            && let Some((_, error)) = errors.pop()
        {
            return Err(error);
        }
        let silent = errors
            .iter()
            .map(|(store, error)| format!("store {store} did not respond: {}", error.why()));
        Ok((answers, silent.collect()))
    }

    /// A session with the store of `--store`, or else with the leader.
    fn session_in_cluster(&self, about: About) -> Result<Session, CliError> {
        self.with_leader(|| {
            let known = self.model()?;
            if let Some(store) = self.cluster.store {
                return self.session_with(&known, store);
            }
            let (region, store) = leader(&known, about)?;
            self.session_with(&known, store).map_err(|error| error.of_leader(region))
        })
    }

    /// Retries until the timeout while no leader is known: the meta servers learn of a new one only
    /// from its next heartbeat. A survey's result is fixed, and is not waited on.
    fn with_leader<T>(&self, attempt: impl Fn() -> Result<T, CliError>) -> Result<T, CliError> {
        // The last pause must end before the timeout.
        let timeout = self.cluster.timeout.saturating_sub(LEADER_POLL_INTERVAL);
        Backoff::constant(LEADER_POLL_INTERVAL).within(timeout).retry_blocking(attempt, |error| {
            matches!(error, CliError::NoLeader { .. }) && self.surveyed().is_none()
        })
    }

    /// Opens again for a moment while a deposed leader answers, as just after a leader transfer.
    fn prefer_current<T>(
        &self,
        open: impl Fn() -> Result<T, CliError>,
        header: impl Fn(&T) -> &Header,
    ) -> Result<T, CliError> {
        for _ in 0..SUCCESSOR_POLLS {
            let opened = open()?;
            let may_change = self.asks_cluster()? && self.surveyed().is_none();
            if !may_change || !leadership::is_stale(header(&opened)) {
                return Ok(opened);
            }
            drop(opened);
            std::thread::sleep(LEADER_POLL_INTERVAL);
        }
        open()
    }

    pub(crate) fn session_with(
        &self,
        known: &ClusterModel,
        store: u64,
    ) -> Result<Session, CliError> {
        self.session_of(store, &known.store(store)?.record.store_address)
    }

    /// A session with the server at `address`, which must be this store.
    pub(crate) fn session_of(&self, store: u64, address: &str) -> Result<Session, CliError> {
        let session = self.cluster.session(address, &self.secret)?;
        // A new store may have the address of one that is lost.
        match session.status(u64::MAX)?.0.store {
            found if found == store => Ok(session),
            found => Err(InspectError::Server {
                place: session.place,
                why: format!("expected store {store} at this address, but found store {found}"),
            }
            .into()),
        }
    }

    /// Opens the store that has the answer.
    ///
    /// # Errors
    /// Those of [`Target::session`], or the directory cannot be opened.
    pub fn open(&self, about: About, now_ms: u64) -> Result<(Source, Header), CliError> {
        self.prefer_current(|| self.open_once(about, now_ms, true), |opened| &opened.1)
    }

    /// One attempt of [`Target::open`], with or without the check of a key's leader.
    pub(crate) fn open_once(
        &self,
        about: About,
        now_ms: u64,
        checks_leader: bool,
    ) -> Result<(Source, Header), CliError> {
        let (mut source, replayed) = match self.session(about)? {
            Some(session) => (Source::online(&session, now_ms)?, None),
            None => self.open_files(about, now_ms)?,
        };
        let slot = if let About::Slot(slot) = about { Some(slot) } else { None };
        // These options ask for one replica, whatever its role.
        let names_replica =
            self.replay || self.cluster.store.is_some() || self.cluster.server.is_some();
        if self.asks_cluster()? {
            slot.filter(|_| checks_leader)
                .map_or(Ok(()), |slot| leadership::check(&mut source, [slot]))?;
        } else if self.needs_log && !names_replica {
            leadership::check_directory(&mut source, slot)?;
        }
        let region = match about {
            About::Store => None,
            About::Region(region) => region,
            About::Slot(slot) => source.region_of(slot).map(|region| region.id),
        };
        let header = Header::Store(StoreHeader::new(&source, replayed).about(region));
        Ok((source, header))
    }

    /// Opens the directory. Also returns how many entries were applied, if it is a replayed copy.
    ///
    /// Acknowledged writes may be in the log alone, so the rows can have old values. An answer
    /// about keys therefore replays the log unasked, and says so if it still may be old.
    fn open_files(&self, about: About, now_ms: u64) -> Result<(Source, Option<u64>), CliError> {
        if !self.replay {
            let mut source = Source::open(&self.dir, now_ms)?;
            if !self.needs_log || source.progress.values().all(|progress| progress.lag() == 0) {
                return Ok((source, None));
            }
            if source.server.running {
                source.problems.push(NOT_ASKED.into());
                return Ok((source, None));
            }
        }
        let (mut source, entries) = replay::open(&self.dir, now_ms)?;
        let region = if let About::Slot(slot) = about { source.region_of(slot) } else { None };
        let region = region.map(|region| region.id);
        let mut behind = source.progress.iter().filter(|(_, progress)| progress.lag() > 0);
        let is_behind = behind.any(|(id, _)| region.is_none_or(|region| region == *id));
        // A replay that has failed has named its own problem.
        if self.needs_log && is_behind && source.problems.is_empty() {
            source.problems.push(UNDECIDED.into());
        }
        Ok((source, Some(entries)))
    }

    /// Opens one store, or in a cluster all that lead some of these slots. Slots whose leader gives
    /// no answer are left out, and the header names them.
    ///
    /// # Errors
    /// Those of [`Target::open`], if no slot is left.
    pub fn keyspace(&self, slots: SlotRange, now_ms: u64) -> Result<Keyspace, CliError> {
        if !self.asks_cluster()? {
            let (source, header) = self.open(About::Store, now_ms)?;
            return Ok(Keyspace {
                header,
                parts: Parts::new([(0, source)].into(), vec![(0, slots)]),
            });
        }
        self.prefer_current(|| self.with_leader(|| self.leaders_of(slots, now_ms)), |it| &it.header)
    }

    fn leaders_of(&self, slots: SlotRange, now_ms: u64) -> Result<Keyspace, CliError> {
        let known = self.model()?;
        let regions: Vec<_> = known.regions.values().map(|it| it.descriptor.clone()).collect();
        let (mut opened, mut parts, mut gaps) = (BTreeMap::new(), Vec::new(), Vec::new());
        for (part, region) in owners(&regions).into_iter().filter(|(part, _)| part.overlaps(&slots))
        {
            let leader =
                known.regions.get(&region.id).and_then(Region::leader_store).map(|store| {
                    let open = || {
                        let session = self
                            .session_with(&known, store)
                            .map_err(|it| it.of_leader(region.id))?;
                        Ok::<_, CliError>(Source::online(&session, now_ms)?)
                    };
                    (store, &*opened.entry(store).or_insert_with(open))
                });
            // A store that has given the Region away since would answer that there are no keys.
            let has = |source: &Source| {
                [part.start, part.end.saturating_sub(1)]
                    .iter()
                    .all(|slot| source.region_of(*slot).is_some())
            };
            match leader {
                Some((store, Ok(source))) if has(source) => parts.push((store, part)),
                _ => gaps.push((part, region.id)),
            }
        }
        if parts.is_empty()
            && let Some(&(_, region)) = gaps.first()
        {
            return Err(opened
                .into_values()
                .find_map(Result::err)
                .unwrap_or(CliError::NoLeader { region }));
        }
        let mut sources: BTreeMap<_, _> =
            opened.into_iter().filter_map(|(store, source)| Some((store, source.ok()?))).collect();
        for (store, source) in &mut sources {
            let led = parts.iter().filter(|(leader, _)| leader == store);
            leadership::check(source, led.map(|(_, part)| part.start))?;
        }
        let stores = sources.values().map(|source| StoreHeader::new(source, None)).collect();
        let gaps = gaps.iter().map(|(slots, region)| {
            format!("skipped slots {slots}: Region {region} has no reachable leader")
        });
        let header = Header::Leaders { stores, gaps: gaps.collect() };
        Ok(Keyspace { header, parts: Parts::new(sources, parts) })
    }
}

/// The Region that a question is about, and the store that leads it.
fn leader(known: &ClusterModel, about: About) -> Result<(u64, u64), CliError> {
    let which = |what, hint| {
        CliError::usage(
            what,
            "the command needs to know which of the cluster's stores or Regions to query",
            hint,
        )
    };
    let region = match about {
        About::Store => {
            Err(which("a store id is required", "add --store ID; see neoctl store list for ids"))
        }
        About::Region(None) => {
            let only = known.regions.values().next().filter(|_| known.reply.regions.len() == 1);
            only.ok_or_else(|| {
                which(
                    "a Region id is required",
                    "add --region ID; neoctl slot of KEY shows a key's Region",
                )
            })
        }
        About::Region(Some(id)) => known.region(id),
        About::Slot(slot) => known.region_of(slot).ok_or_else(|| {
            missing("Region for slot", slot, known.regions.keys().copied(), "neoctl doctor")
        }),
    }?;
    let id = region.descriptor.id;
    Ok((id, region.leader_store().ok_or(CliError::NoLeader { region: id })?))
}
