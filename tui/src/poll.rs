//! Polls the source once per interval: a [`Survey`] of all replicas, and a [`Sample`] of the
//! servers' own measurements. This blocks.

use std::collections::BTreeMap;
use std::time::Instant;

use neoctl::CliError;
use neoctl::cluster::Cluster;
use neoctl::concurrent::Calls;
use neoctl::health::Signs;
use neoctl::survey::{SourceKind, Survey, Surveyor};
use neoctl::target::{About, Target};
use neokv_encoding::meta::proto::Step;
use neokv_encoding::meta::proto::step::Kind;
use neokv_inspect::online::{DiskReads, Metrics, Readiness, Session, Usage, WriteFlow};
use neokv_inspect::storage;

/// Counting a store's keys is repeated after this many times its own duration.
const USAGE_BACKOFF: u32 = 100;

/// The longest delay of that, in milliseconds: a slow network is not work for the store.
const USAGE_MAX_DELAY_MS: u64 = 10_000;

/// What the servers report at one poll, in addition to the survey.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Sample {
    /// By store. A store that did not answer is absent.
    pub metrics: BTreeMap<u64, Metrics>,
    /// The read pools, by store.
    pub reads: BTreeMap<u64, DiskReads>,
    /// Stores that are being drained or whose leaders are evicted, with a word for that state.
    pub states: BTreeMap<u64, &'static str>,
    /// The number of keys that each Region's leader last reported to the meta servers.
    pub region_keys: BTreeMap<u64, u64>,
    /// The running operators, by Region: the steps, and the reason.
    pub operators: BTreeMap<u64, (String, String)>,
    /// Problems of the meta servers, and those that they know of, a sentence each.
    pub warnings: Vec<String>,
    /// What the verdict on the health needs.
    pub signs: Signs,
}

/// Polls one source repeatedly, and keeps its connections in between.
pub struct Poller {
    target: Target,
    surveyor: Surveyor,
    cluster: Option<Cluster>,
    sessions: BTreeMap<u64, Connected>,
    calls: Calls<(Connected, Option<Metrics>)>,
    /// The usage of a directory without a server, and the survey that it belongs to.
    files: Option<(Survey, Option<Usage>)>,
}

struct Connected {
    session: Session,
    /// When to request the store's usage again, in milliseconds since 1970.
    usage_due_ms: u64,
    reads: Option<DiskReads>,
    flow: WriteFlow,
    readiness: Readiness,
}

impl Poller {
    /// Prepares to poll. Nothing is sent yet.
    ///
    /// # Errors
    /// The options conflict, or a certificate or secret cannot be read.
    pub fn new(target: &Target) -> Result<Poller, CliError> {
        let open = || Cluster::open_with_secret(&target.cluster, &target.secret);
        Ok(Poller {
            target: target.clone(),
            surveyor: Surveyor::new(target)?,
            cluster: target.asks_cluster()?.then(open).transpose()?,
            sessions: BTreeMap::new(),
            calls: Calls::default(),
            files: None,
        })
    }

    /// Stops waiting for stores that hang; see [`Surveyor::keep_live`].
    pub fn keep_live(&mut self) {
        self.surveyor.keep_live();
        // A store may begin to hang between the survey and its measurements.
        self.calls.is_live = self.cluster.is_some();
    }

    /// Queries every server.
    ///
    /// # Errors
    /// Those of [`Surveyor::survey`]. Measurements that are unavailable are left out.
    pub fn poll(&mut self, at_ms: u64) -> Result<(Survey, Sample), CliError> {
        // Concurrently, because a server that hangs takes the whole timeout.
        let (survey, meta_servers) = std::thread::scope(|scope| {
            let meta = self.cluster.as_mut().map(|it| scope.spawn(move || it.all_statuses()));
            (self.surveyor.survey(at_ms), meta.and_then(|thread| thread.join().ok()))
        });
        let survey = survey?;
        let signs = Signs::of_cluster(&self.target, &survey, &meta_servers.unwrap_or_default());
        let warnings = signs.of_meta.iter().map(|finding| finding.what.clone()).collect();
        let mut sample = Sample { warnings, signs, ..Sample::default() };
        sample.metrics = match survey.kind {
            SourceKind::Files => self.of_files(&survey),
            SourceKind::Server | SourceKind::Cluster => self.of_servers(&survey),
        };
        sample.reads = self.sessions.iter().filter_map(|(id, it)| Some((*id, it.reads?))).collect();
        for (id, connected) in &self.sessions {
            let own = sample.signs.stores.entry(*id).or_default();
            (own.readiness, own.flow) = (connected.readiness.clone(), connected.flow.clone());
        }
        if survey.kind == SourceKind::Cluster && survey.problem.is_none() {
            self.add_schedule(&mut sample);
        }
        Ok((survey, sample))
    }

    fn of_servers(&mut self, survey: &Survey) -> BTreeMap<u64, Metrics> {
        self.files = None;
        let mut sessions = std::mem::take(&mut self.sessions);
        for (store, (connected, _old)) in self.calls.take_late() {
            // Counting its keys may be what was late, so that is asked for again.
            sessions.insert(store, Connected { usage_due_ms: 0, ..connected });
        }
        for store in survey.answering() {
            let connected = sessions.remove(&store);
            let target = self.target.on_store(self.cluster.is_some().then_some(store));
            let now_ms = survey.at_ms;
            self.calls.start(store, move || measure(connected, &target, now_ms));
        }
        let mut measured = BTreeMap::new();
        for (store, (connected, metrics)) in self.calls.wait() {
            self.sessions.insert(store, connected);
            measured.extend(metrics.map(|metrics| (store, metrics)));
        }
        measured
    }

    /// The directory is opened again only when its Regions' logs have changed.
    fn of_files(&mut self, survey: &Survey) -> BTreeMap<u64, Metrics> {
        self.files.take_if(|(known, _)| known.regions != survey.regions);
        let (_, usage) = self.files.get_or_insert_with(|| {
            let mut files = self.target.clone();
            files.offline = true;
            let source = files.open(About::Store, survey.at_ms).ok();
            (survey.clone(), source.and_then(|(source, _)| storage::usage(&source).ok()))
        });
        let metrics = Metrics { usage: usage.clone(), ..Metrics::default() };
        survey.answering().map(|store| (store, metrics.clone())).collect()
    }

    /// Adds what the meta servers told the survey. It sends no request.
    fn add_schedule(&self, sample: &mut Sample) {
        let Ok(known) = self.target.model() else { return };
        for store in known.present_stores() {
            let state = match &store.record {
                _ if store.is_drained() => "drained",
                record if record.drain => "draining",
                record if record.evict_leaders => "evicting",
                _ => continue,
            };
            sample.states.insert(store.id, state);
        }
        let keys = known.regions.iter().filter_map(|(id, it)| Some((*id, it.report.usage?.keys)));
        sample.region_keys = keys.collect();
        for (&region, operator) in &known.operators {
            let steps: Vec<_> = operator.steps.iter().map(step).collect();
            let reason = operator.reason.strip_prefix(&format!("region {region}: "));
            let reason = reason.unwrap_or(&operator.reason).to_owned();
            sample.operators.insert(region, (steps.join(", "), reason));
        }
    }
}

/// Queries one store, in a new session if there is none. `None` if that fails.
fn measure(
    connected: Option<Connected>,
    target: &Target,
    now_ms: u64,
) -> Option<(Connected, Option<Metrics>)> {
    let ask = |mut connected: Connected| {
        let (began, with_usage) = (Instant::now(), connected.usage_due_ms <= now_ms);
        let (metrics, reads, flow) = connected.session.metrics_and_load(with_usage).ok()?;
        (connected.reads, connected.flow) = (reads, flow);
        connected.readiness = connected.session.readiness().ok()?.unwrap_or_default();
        if with_usage {
            let delay_ms = u64::try_from((began.elapsed() * USAGE_BACKOFF).as_millis());
            connected.usage_due_ms = now_ms + delay_ms.unwrap_or(u64::MAX).min(USAGE_MAX_DELAY_MS);
        }
        Some((connected, metrics))
    };
    connected.and_then(ask).or_else(|| {
        ask(Connected {
            session: target.session(About::Store).ok()??,
            usage_due_ms: 0,
            reads: None,
            flow: WriteFlow::default(),
            readiness: Readiness::default(),
        })
    })
}

fn step(step: &Step) -> String {
    match &step.kind {
        Some(Kind::AddLearner(store)) => format!("add store {store}"),
        Some(Kind::Promote(store)) => format!("promote store {store}"),
        Some(Kind::TransferLeader(store)) => format!("transfer to store {store}"),
        Some(Kind::Remove(replica)) => format!("remove store {}", replica.store),
        Some(Kind::Split(cut)) if cut.slot != 0 => format!("split at slot {}", cut.slot),
        Some(Kind::Split(_)) => "split".into(),
        Some(Kind::MergeInto(region)) => format!("merge into Region {region}"),
        None => "unknown step".into(),
    }
}
