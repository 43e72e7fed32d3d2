//! A session with the inspection service of a running `neokv`, `neostore` or `neometa`.
//!
//! ```text
//!   Session::local(directory) ─┐              ┌─▶ Source::online: rows, those in memory too
//!   Session::remote(address) ──┴─▶ Session ───┴─▶ roles, events, messages, load, flush
//! ```
//!
//! Calls block. After a call that got no answer the session is over: open another one. Each call is
//! a debug event of `tracing`.

mod rows;
mod tools;

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::{Arc, LazyLock, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper_util::rt::TokioIo;
use neokv_encoding::family::Family;
use neokv_encoding::marker;
use neokv_engine::recovery::wal::dump::WalTail;
use neokv_engine::{EngineError, KeyRange};
use tokio::net::UnixStream;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc;
use tonic::Streaming;
pub use tonic::transport::ClientTlsConfig;
use tonic::transport::{Channel, Endpoint};

use crate::error::{InspectError, ReadError};
use crate::proto::inspection_client::InspectionClient;
use crate::proto::question::Kind;
use crate::proto::{Answer, Empty, Failure, Question, Range, ReadWal};
pub use crate::proto::{AskProcess, DiskReads, ProcessReport, Readiness, WriteFlow};
pub use crate::proto::{
    Bucket, Clients, Disk, Event, EventKind, Exchange, FamilyStats, Metrics, Outcome,
    ReplicaStatus, Request, Restore, SlotCounts, StoreStatus, Usage,
};

/// Largest answer. One row may be a log entry with the largest argument that a server takes.
const LARGEST: usize = 2 << 30;

/// How long a server may work on its files.
const MAINTENANCE: Duration = Duration::from_secs(24 * 3600);

/// It has a thread, because connections must answer pings between two calls.
static RUNTIME: LazyLock<std::io::Result<Runtime>> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).enable_all().build());

type Failed = Box<dyn std::error::Error + Send + Sync>;

/// Work on the files of a store. It changes no value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Maintenance {
    /// The rows of the row table go to RocksDB.
    WriteBehind,
    /// All rows go to files.
    Flush,
    /// The files of a range are written anew, without what is deleted.
    Compact(Family, KeyRange),
}

/// See the module. Clones are the same session.
#[derive(Clone)]
pub struct Session {
    /// The directory or the address, as it was given.
    pub place: String,
    timeout: Duration,
    /// `None` once it is over.
    streams: Arc<Mutex<Option<Streams>>>,
    /// The highest format level that the server supports, once it has said that.
    max_level: Arc<OnceLock<u32>>,
}

struct Streams {
    questions: mpsc::Sender<Question>,
    answers: Streaming<Answer>,
}

impl Session {
    /// With the server that runs on a directory of this machine. Each answer may take `timeout`.
    ///
    /// # Errors
    /// None runs, it does not serve yet, or it belongs to another user.
    pub fn local(dir: &Path, timeout: Duration) -> Result<Session, InspectError> {
        let marker = dir.join(marker::FILE_NAME);
        let connector = tower::service_fn(move |_| {
            let marker = marker.metadata();
            async move {
                let marker = marker?;
                let socket =
                    UnixStream::connect(marker::socket_name(marker.dev(), marker.ino())).await?;
                // Anybody can listen under such a name.
                if ![marker.uid(), 0].contains(&socket.peer_cred()?.uid()) {
                    return Err(std::io::Error::other(
                        "the server's socket is owned by another user",
                    ));
                }
                Ok(TokioIo::new(socket))
            }
        });
        Session::open(dir.display().to_string(), None, timeout, async {
            Ok(Endpoint::from_static("http://localhost").connect_with_connector(connector).await?)
        })
    }

    /// With the server that stores reach at this address, `host:port`.
    ///
    /// # Errors
    /// It cannot be reached, or refuses.
    pub fn remote(
        address: &str,
        tls: Option<ClientTlsConfig>,
        timeout: Duration,
    ) -> Result<Session, InspectError> {
        Session::authorized(address, tls, None, timeout)
    }

    /// As [`remote`](Self::remote), with the `authorization` header that a cluster secret requires.
    ///
    /// # Errors
    /// It cannot be reached, or refuses.
    pub fn authorized(
        address: &str,
        tls: Option<ClientTlsConfig>,
        authorization: Option<&str>,
        timeout: Duration,
    ) -> Result<Session, InspectError> {
        Session::open(address.to_owned(), authorization, timeout, async {
            let endpoint = match tls {
                Some(tls) => {
                    Endpoint::from_shared(format!("https://{address}"))?.tls_config(tls)?
                }
                None => Endpoint::from_shared(format!("http://{address}"))?,
            };
            Ok(endpoint.connect_with_connector(neokv_net::Connector::new(timeout)).await?)
        })
    }

    fn open(
        place: String,
        authorization: Option<&str>,
        timeout: Duration,
        channel: impl Future<Output = Result<Channel, Failed>>,
    ) -> Result<Session, InspectError> {
        let streams = within(timeout, async {
            let mut client =
                InspectionClient::new(channel.await?).max_decoding_message_size(LARGEST);
            let (questions, mut asked) = mpsc::channel(1);
            let mut request =
                tonic::Request::new(futures_util::stream::poll_fn(move |cx| asked.poll_recv(cx)));
            if let Some(value) = authorization.and_then(|value| value.parse().ok()) {
                request.metadata_mut().insert("authorization", value);
            }
            let answers = client.session(request).await?;
            Ok(Streams { questions, answers: answers.into_inner() })
        });
        let streams = streams.map_err(|error| error.of("from the server", &place))?;
        let streams = Arc::new(Mutex::new(Some(streams)));
        Ok(Session { place, timeout, streams, max_level: Arc::default() })
    }

    /// How the store is, and its events with a greater number than `after`.
    ///
    /// # Errors
    /// There is no answer.
    pub fn status(&self, after: u64) -> Result<(StoreStatus, Vec<Event>), InspectError> {
        let answer =
            self.ask(Kind::Status(after)).map_err(|error| error.of("the status", &self.place))?;
        let status = answer.status.unwrap_or_default();
        self.max_level.get_or_init(|| status.max_level);
        Ok((status, answer.events))
    }

    /// Tells the server that the session is still needed: it ends one that is silent for a minute.
    /// If there is no answer, the next call fails.
    pub fn keepalive(&self) {
        // A call that is under way says the same, and a scan may hold the lock nearly all the time.
        let is_idle = self.streams.try_lock().is_ok();
        if is_idle {
            drop(self.status(u64::MAX));
        }
    }

    /// The steps that the entries of a Region have made since the first such call.
    ///
    /// # Errors
    /// There is no answer, or no such Region.
    pub fn trace(&self, region: u64) -> Result<Vec<Event>, InspectError> {
        Ok(self
            .ask(Kind::Trace(region))
            .map_err(|error| error.of("the trace", &self.place))?
            .events)
    }

    /// The last messages that the replica of a Region has sent, with their answers.
    ///
    /// # Errors
    /// There is no answer, or no such Region.
    pub fn messages(&self, region: u64) -> Result<Vec<Exchange>, InspectError> {
        let answer = self.ask(Kind::Messages(region));
        Ok(answer.map_err(|error| error.of("the messages", &self.place))?.exchanges)
    }

    /// How the store is, and how many commands each slot has had since its start.
    ///
    /// # Errors
    /// There is no answer.
    pub fn slot_counts(&self) -> Result<(StoreStatus, SlotCounts), InspectError> {
        let answer = self
            .ask(Kind::SlotCounts(Empty {}))
            .map_err(|error| error.of("the per-slot command counts", &self.place))?;
        Ok((answer.status.unwrap_or_default(), answer.slot_counts.unwrap_or_default()))
    }

    /// The store's latency histograms and, if requested, its usage. `None` if the server's release
    /// does not measure them.
    ///
    /// # Errors
    /// There is no answer.
    pub fn metrics(&self, with_usage: bool) -> Result<Option<Metrics>, InspectError> {
        Ok(self.metrics_and_load(with_usage)?.0)
    }

    /// The same, with the state of the store's read pool and flow control if its release has them.
    pub fn metrics_and_load(
        &self,
        with_usage: bool,
    ) -> Result<(Option<Metrics>, Option<DiskReads>, WriteFlow), InspectError> {
        let answer = self.exchange(Kind::Metrics(with_usage));
        let answer = answer.map_err(|error| error.of("the metrics", &self.place))?;
        Ok((answer.metrics, answer.disk_reads, answer.write_flow.unwrap_or_default()))
    }

    /// Has the server change its log level if that is asked, and describe its process.
    ///
    /// # Errors
    /// There is no answer, or the server's release does not know the question.
    pub fn process(&self, asked: AskProcess) -> Result<ProcessReport, InspectError> {
        let answer = self.ask(Kind::Process(asked)).map_err(|error| match error {
            ReadError::Server(why) => why_no_report(&why, self.status(u64::MAX).is_ok()),
            other => other,
        });
        Ok(answer
            .map_err(|error| error.of("the process", &self.place))?
            .process
            .unwrap_or_default())
    }

    /// Whether the server is ready. `None` if its release does not tell.
    ///
    /// # Errors
    /// There is no answer.
    pub fn readiness(&self) -> Result<Option<Readiness>, InspectError> {
        let answer = self.exchange(Kind::Readiness(Empty {}));
        Ok(answer.map_err(|error| error.of("the readiness", &self.place))?.readiness)
    }

    /// Where tools reach the store that a `MOVED` of this server names, if it knows.
    ///
    /// # Errors
    /// There is no answer.
    pub fn store_address(&self, client_address: &str) -> Result<Option<String>, InspectError> {
        let answer = self.ask(Kind::StoreAddress(client_address.into()));
        Ok(answer.map_err(|error| error.of("the routes", &self.place))?.store_address)
    }

    /// The encoded message in a state file of the server's directory, if there is such a file.
    ///
    /// # Errors
    /// There is no answer, the file is corrupt, or the server's release does not send it.
    pub fn state_file(&self, name: &str) -> Result<Option<Bytes>, InspectError> {
        let answer = self.ask(Kind::StateFile(name.into()));
        let answer = answer.map_err(|error| error.of("a state file", &self.place))?;
        Ok(answer.rows.into_iter().next().map(|row| row.value))
    }

    /// The last writes in the write-ahead log. A server sends about 2500 at most.
    ///
    /// # Errors
    /// There is no answer.
    pub fn wal(&self, family: Option<Family>, most: usize) -> Result<WalTail, InspectError> {
        let family = family.map(Family::name).unwrap_or_default().into();
        let read = ReadWal { family, writes: most.try_into().unwrap_or(u32::MAX) };
        let Answer { writes, more, problems, .. } = self
            .ask(Kind::ReadWal(read))
            .map_err(|error| error.of("the write-ahead log", &self.place))?;
        Ok(WalTail {
            writes: writes.into_iter().filter_map(rows::logged_write).collect(),
            more,
            problems,
        })
    }

    /// The value that RocksDB has now, without what waits in the row table.
    ///
    /// # Errors
    /// There is no answer.
    pub fn get_behind(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, InspectError> {
        self.row(family, key, true).map_err(|error| error.of(family.name(), &self.place))
    }

    /// Has the server work on its files, and waits until it has.
    ///
    /// # Errors
    /// There is no answer, or the work has failed.
    pub fn maintain(&self, work: Maintenance) -> Result<(), InspectError> {
        let question = match work {
            Maintenance::WriteBehind => Kind::WriteBehind(Empty {}),
            Maintenance::Flush => Kind::Flush(Empty {}),
            Maintenance::Compact(family, range) => Kind::Compact(rows::range(family, range)),
        };
        let patient = Session { timeout: MAINTENANCE, ..self.clone() };
        patient.ask(question).map(drop).map_err(|error| error.of("the files", &self.place))
    }

    /// The first step of a consistent cut: pauses the writes that the store leads, for at most
    /// `limit`, and takes the state that [`Source::of_cut`](crate::Source::of_cut) reads.
    ///
    /// # Errors
    /// There is no answer.
    pub fn pause_writes(&self, limit: Duration) -> Result<(), InspectError> {
        let millis = limit.as_millis().try_into().unwrap_or(u32::MAX);
        self.ask(Kind::PauseWrites(millis))
            .map(drop)
            .map_err(|error| error.of("a cut", &self.place))
    }

    /// The second step: the Regions that the store leads and that have not changed since the
    /// session's state was taken. Writes resume.
    ///
    /// # Errors
    /// There is no answer.
    pub fn confirm(&self) -> Result<Vec<u64>, InspectError> {
        let answer = self.ask(Kind::Confirm(Empty {}));
        Ok(answer.map_err(|error| error.of("a cut", &self.place))?.regions)
    }

    /// Has the store write rows of a backup to a Region that it leads.
    ///
    /// # Errors
    /// They may not have been written. Sending them again is harmless.
    pub fn restore(&self, rows: Restore) -> Result<(), InspectError> {
        let answer = self.ask(Kind::Restore(rows));
        answer.map(drop).map_err(|error| error.of("the result of the write", &self.place))
    }

    /// The next read sees the store as it is then.
    pub(crate) fn release(&self) -> Result<(), ReadError> {
        self.ask(Kind::Release(Empty {})).map(drop)
    }

    fn ask(&self, question: Kind) -> Result<Answer, ReadError> {
        let mut answer = self.exchange(question)?;
        answer.failure.take().map_or(Ok(answer), |failure| Err(failure.into()))
    }

    /// An answer, which may hold a failure.
    fn exchange(&self, question: Kind) -> Result<Answer, ReadError> {
        let mut kept = self.streams.lock().unwrap_or_else(PoisonError::into_inner);
        let began = Instant::now();
        let answer = within(self.timeout, async {
            // Put back with the answer only: a late one would pass for that to the next question.
            let mut streams = kept.take().ok_or("the session has ended")?;
            streams
                .questions
                .send(Question { kind: Some(question.clone()) })
                .await
                .or(Err("the connection is closed"))?;
            let answer = streams.answers.message().await?.ok_or("the server closed the session")?;
            *kept = Some(streams);
            Ok(answer)
        });
        tracing::debug!("{}: {}: {:.1?}", self.place, in_words(&question), began.elapsed());
        answer
    }
}

/// A server that answers other questions but not that about its process is probably too old.
fn why_no_report(why: &str, answers_others: bool) -> ReadError {
    let advice = if answers_others { "; upgrade the server if it is an older release" } else { "" };
    ReadError::Server(format!("{why}{advice}"))
}

/// A question, as `neoctl -v` tells it.
fn in_words(question: &Kind) -> String {
    let range = |it: &Range| {
        format!(
            "{} from \"{}\" to \"{}\"",
            it.family,
            it.start.escape_ascii(),
            it.end.escape_ascii()
        )
    };
    match question {
        Kind::Status(_) => "status".into(),
        Kind::ToolRequest(it) => format!("a request of {} bytes", it.len()),
        Kind::Journal(_) => "change journal".into(),
        Kind::Get(get) => format!("get {} \"{}\"", get.family, get.key.escape_ascii()),
        Kind::Scan(scan) => format!("scan {}", scan.range.as_ref().map(range).unwrap_or_default()),
        Kind::Release(_) => "release the snapshot".into(),
        Kind::Storage(_) => "list the files".into(),
        Kind::ReadSst(read) => format!("read {}", read.name),
        Kind::ReadTombstones(read) => format!("read the tombstones of {}", read.name),
        Kind::ReadWal(_) => "read the write-ahead log".into(),
        Kind::Size(asked) => format!("size of {}", range(asked)),
        Kind::Trace(region) => format!("trace Region {region}"),
        Kind::Messages(region) => format!("messages of Region {region}"),
        Kind::SlotCounts(_) => "commands by slot".into(),
        Kind::Metrics(_) => "metrics".into(),
        Kind::Process(_) => "the process".into(),
        Kind::RegionRows(_) => "the rows of all Regions".into(),
        Kind::Readiness(_) => "readiness".into(),
        Kind::StateFile(name) => format!("read {name}"),
        Kind::StoreAddress(asked) => format!("look up the store at {asked}"),
        Kind::WriteBehind(_) => "flush the row cache".into(),
        Kind::Flush(_) => "flush".into(),
        Kind::Compact(asked) => format!("compact {}", range(asked)),
        Kind::PauseWrites(millis) => format!("pause writes for up to {millis} ms"),
        Kind::Confirm(_) => "confirm the cut".into(),
        Kind::LiveRows(asked) => format!("live rows of {}", range(asked)),
        Kind::Restore(it) => format!("restore {} bytes of {}", it.rows.len(), it.family),
    }
}

impl From<Failure> for ReadError {
    fn from(Failure { why, is_damage }: Failure) -> ReadError {
        match is_damage {
            true => EngineError::Corruption { file: None, detail: why }.into(),
            false => ReadError::Server(why),
        }
    }
}

/// Waits for work on a connection. Of a failure the first cause is told: the layers above it say
/// only that they have failed.
fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, Failed>>,
) -> Result<T, ReadError> {
    let runtime = RUNTIME.as_ref().map_err(|error| ReadError::Server(error.to_string()))?;
    let done = runtime.block_on(async { tokio::time::timeout(limit, work).await });
    done.unwrap_or_else(|_| Err(format!("no response within {limit:?}").into())).map_err(|error| {
        let mut cause: &(dyn std::error::Error + 'static) = &*error;
        while let Some(earlier) = cause.source() {
            cause = earlier;
        }
        ReadError::Server(
            cause
                .downcast_ref::<tonic::Status>()
                .map_or_else(|| cause.to_string(), |it| it.message().into()),
        )
    })
}
