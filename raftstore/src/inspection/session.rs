//! The answers of one session. All of it runs on the session's thread, and may wait for the disk.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::{self, RaftStateKind};
use neokv_engine::histogram::Histogram;
use neokv_engine::recovery::wal::dump::{self, LoggedWrite};
use neokv_engine::sst::{Entries, SstFile};
use neokv_engine::{Direction, Engine, EngineError, KeyRange, Read as _, Result, Snapshot, Space};

use super::events::{Recorder, Trace};
use super::proto::question::Kind;
use super::proto::{self, Answer, Disk, Failure, Question, Range, ReadSst, Row, StoreStatus};
use super::{Inspected, Process, Traffic, now_us};
use crate::base::state_file::StateFile;

/// An answer ends with the row that brings it over so many bytes. Heartbeats may share the thread
/// that sends it.
const PAGE_BYTES: usize = 256 << 10;

/// What a session keeps between two questions.
pub(super) struct Session<'a> {
    store: &'a dyn Inspected,
    traffic: Option<Weak<dyn Traffic>>,
    pub(super) process: Option<Arc<dyn Process>>,
    snapshot: Option<Snapshot<'a>>,
    trace: Option<Trace>,
    /// Keeps writes paused between the two steps of a cut.
    pause: Option<Box<dyn Send>>,
}

impl<'a> Session<'a> {
    pub(super) fn new(store: &'a dyn Inspected, traffic: Option<Weak<dyn Traffic>>) -> Session<'a> {
        Session { store, traffic, process: None, snapshot: None, trace: None, pause: None }
    }

    pub(super) fn answer(&mut self, question: Question) -> Answer {
        let mut answer = Answer::default();
        // Rows that were read before a failure stay in the answer.
        if let Err(error) = self.fill(question, &mut answer) {
            answer.failure = Some(match error {
                EngineError::Corruption { detail, .. } => Failure { why: detail, is_damage: true },
                other => Failure { why: other.to_string(), is_damage: false },
            });
        }
        answer
    }

    fn fill(&mut self, question: Question, answer: &mut Answer) -> Result<()> {
        let engine = self.store.engine();
        match question.kind.ok_or_else(|| unknown("request type"))? {
            Kind::Status(after) => {
                answer.status = Some(self.status());
                answer.events = self.store.sessions().events.after(after);
            }
            Kind::Get(get) => answer.rows.extend(self.get(&get)?),
            Kind::RegionRows(_) => answer.region_rows = Some(self.region_rows()?),
            Kind::Scan(scan) => self.scan(scan, answer)?,
            Kind::Release(_) => self.snapshot = None,
            Kind::Storage(_) => {
                answer.families = Family::ALL.map(|family| family_stats(engine, family)).into();
                answer.files = engine.sst_files()?.into_iter().map(sst_file).collect();
            }
            Kind::ReadSst(read) => read_sst(engine, &read, Entries::Rows, answer)?,
            Kind::ReadTombstones(read) => read_sst(engine, &read, Entries::Tombstones, answer)?,
            Kind::ReadWal(read) => read_wal(engine, &read, answer)?,
            Kind::Size(asked) => answer.size = engine.file_bytes(&[range(&asked)?])?,
            Kind::Trace(region) => {
                let recorder = self.recorder(region)?;
                answer.events = self.trace.insert(Trace::begin(recorder)).steps();
            }
            Kind::Messages(region) => answer.exchanges = self.recorder(region)?.exchanges.all(),
            Kind::SlotCounts(_) => {
                answer.status = Some(self.status());
                answer.slot_counts = self.traffic().map(|traffic| traffic.slot_counts());
            }
            Kind::StoreAddress(asked) => {
                answer.store_address = self.traffic().and_then(|it| it.store_address(&asked));
            }
            Kind::WriteBehind(_) => engine.drain()?,
            Kind::Flush(_) => engine.flush()?,
            Kind::Compact(asked) => {
                // What a snapshot sees would stay.
                self.snapshot = None;
                let (family, range) = range(&asked)?;
                engine.compact(family, &range)?;
            }
            Kind::PauseWrites(millis) => self.pause_writes(Duration::from_millis(millis.into())),
            Kind::Confirm(_) => answer.regions = self.confirm(),
            Kind::LiveRows(asked) => {
                let (family, range) = range(&asked)?;
                let page = self.snapshot().live_rows(family, range)?;
                (answer.run, answer.next) = (page.rows.into(), page.next.map(Bytes::from));
            }
            Kind::ToolRequest(request) => self.tool_request(request, answer)?,
            Kind::Restore(rows) => {
                let failed = self.traffic().ok_or_else(|| unknown("service"))?.restore(rows).err();
                answer.failure = failed.map(|why| Failure { why, is_damage: false });
            }
            Kind::Journal(request) => {
                let reply = self.traffic().and_then(|traffic| traffic.journal(&request));
                answer.run = reply.ok_or_else(|| unknown("service"))?.into();
            }
            Kind::StateFile(name) => read_state_file(engine, &name, answer)?,
            Kind::Metrics(with_usage) => {
                answer.metrics = Some(self.metrics(with_usage));
                answer.disk_reads = Some(self.disk_reads());
                answer.write_flow = Some(self.write_flow());
            }
            Kind::Process(asked) => self.report(&asked, answer)?,
            Kind::Readiness(_) => answer.readiness = Some(self.readiness()),
        }
        Ok(())
    }

    fn get(&mut self, get: &proto::Get) -> Result<Option<Row>> {
        let value = match get.behind {
            true => self.store.engine().get_behind(family(&get.family)?, &get.key)?,
            false => self.snapshot().get(family(&get.family)?, &get.key)?,
        };
        Ok(value.map(|value| row(&get.key, &value)))
    }

    fn scan(&mut self, scan: proto::Scan, answer: &mut Answer) -> Result<()> {
        let (family, range) = range(&scan.range.unwrap_or_default())?;
        let mut cursor = match scan.reverse {
            true => self.snapshot().cursor(family, range, Direction::Reverse)?,
            false => self.snapshot().scan(family, range)?,
        };
        let mut add = page(answer, scan.rows);
        while cursor.next()?.is_some_and(|(key, value)| add(key, value)) {}
        Ok(())
    }

    fn region_rows(&mut self) -> Result<proto::RegionRows> {
        let snapshot = self.snapshot();
        let mut rows = proto::RegionRows::default();
        let mut records = snapshot.scan(Family::Region, KeyRange::all())?;
        while let Some((key, value)) = records.next()? {
            rows.records.push(row(key, value));
            let Ok((region, _)) = key::decode_region(key) else { continue };
            if rows.logs.last().is_none_or(|log| log.region != region) {
                rows.logs.push(log_end(snapshot, region)?);
            }
        }
        Ok(rows)
    }

    fn tool_request(&self, request: Bytes, answer: &mut Answer) -> Result<()> {
        match self.traffic().ok_or_else(|| unknown("service"))?.tool_request(request) {
            Ok(response) => answer.run = response.into(),
            Err(why) => answer.failure = Some(Failure { why, is_damage: false }),
        }
        Ok(())
    }

    fn report(&self, asked: &proto::AskProcess, answer: &mut Answer) -> Result<()> {
        match self.process.as_ref().ok_or_else(|| unknown("service"))?.report(asked) {
            Ok(report) => answer.process = Some(report),
            Err(why) => answer.failure = Some(Failure { why, is_damage: false }),
        }
        Ok(())
    }

    fn readiness(&self) -> proto::Readiness {
        let reasons = self.traffic().map(|traffic| traffic.not_ready()).unwrap_or_default();
        proto::Readiness { reasons, troubled: self.store.troubled_regions() }
    }

    fn metrics(&self, with_usage: bool) -> proto::Metrics {
        let (engine, traffic) = (self.store.engine(), self.traffic());
        let traffic = traffic.as_deref();
        proto::Metrics {
            started_us: self.store.sessions().started_us,
            now_us: now_us(),
            latency: buckets(traffic.and_then(Traffic::latency)),
            fsync: buckets(engine.sync_times()),
            silent_peers: self.store.silent_peers(),
            usage: with_usage.then(|| proto::Usage {
                keys: traffic.and_then(Traffic::keys),
                memory: traffic.and_then(Traffic::memory),
                wal: engine.wal_file_bytes(),
                families: Family::ALL.map(|family| family_stats(engine, family)).into(),
                disk: disk(engine),
            }),
        }
    }

    fn disk_reads(&self) -> proto::DiskReads {
        let stats = self.store.read_pool().stats();
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        proto::DiskReads {
            commands: self.traffic().map_or(0, |traffic| traffic.clients().commands),
            missed_commands: stats.missed_commands,
            wait_us: micros(stats.wait),
            queued: stats.queued as u64,
            running: stats.running as u64,
            oldest_us: micros(stats.oldest),
            refused_us: stats.last_refusal.map(micros),
        }
    }

    fn write_flow(&self) -> proto::WriteFlow {
        let stats = self.store.flow_stats();
        let (cause, rate) = stats.limit.map_or(("", 0), |limit| (limit.cause.name(), limit.rate));
        let expiry_lag_ms = u64::try_from(stats.expiry_lag.as_millis()).unwrap_or(u64::MAX);
        let (index_lag_ms, backfill_percent_left) =
            self.traffic().map_or((0, 0), |traffic| traffic.index_backlog());
        let (cause, shed) = (cause.to_owned(), stats.refused);
        proto::WriteFlow { cause, rate, shed, expiry_lag_ms, index_lag_ms, backfill_percent_left }
    }

    fn pause_writes(&mut self, limit: Duration) {
        self.pause = Some(self.store.pause_writes(limit));
        self.snapshot = Some(self.store.engine().snapshot());
    }

    fn confirm(&mut self) -> Vec<u64> {
        let store = self.store;
        let regions = store.confirm(self.snapshot());
        self.pause = None;
        regions
    }

    fn recorder(&self, region: u64) -> Result<Arc<Recorder>> {
        self.store.recorder(region).ok_or_else(|| unknown("Region"))
    }

    fn traffic(&self) -> Option<Arc<dyn Traffic>> {
        self.traffic.as_ref()?.upgrade()
    }

    fn snapshot(&mut self) -> &Snapshot<'a> {
        self.snapshot.get_or_insert_with(|| self.store.engine().snapshot())
    }

    fn status(&self) -> StoreStatus {
        StoreStatus {
            store: self.store.id(),
            pid: std::process::id(),
            started_us: self.store.sessions().started_us,
            now_us: now_us(),
            clients: self.traffic().map(|traffic| traffic.clients()),
            disk: disk(self.store.engine()),
            replicas: self.store.replicas(),
            max_level: neokv_encoding::level::MAX,
        }
    }
}

fn log_end(snapshot: &Snapshot<'_>, region: u64) -> Result<proto::LogEnd> {
    let committed = key::raft_state(region, RaftStateKind::Committed);
    let committed = snapshot.get(Family::RaftState, &committed)?;
    let committed = Bytes::copy_from_slice(committed.as_deref().unwrap_or_default());
    let log = KeyRange::new(key::raft_log(region, 0), key::prefix_end(&key::region_prefix(region)));
    let mut log = snapshot.cursor(Family::RaftLog, log, Direction::Reverse)?;
    let last_key = log.next()?.map(|(key, _)| Bytes::copy_from_slice(key)).unwrap_or_default();
    Ok(proto::LogEnd { region, committed, last_key })
}

fn disk(engine: &Engine) -> Option<Disk> {
    engine.space().ok().map(|Space { free, total, low, full }| Disk { free, total, low, full })
}

fn buckets(histogram: Option<&Histogram>) -> Vec<proto::Bucket> {
    let buckets = histogram.into_iter().flat_map(Histogram::buckets);
    buckets.map(|(upper_bound_ns, count)| proto::Bucket { upper_bound_ns, count }).collect()
}

fn read_state_file(engine: &Engine, name: &str, answer: &mut Answer) -> Result<()> {
    // No path, and no file of RocksDB, has such a name.
    if !name.bytes().all(|byte| byte.is_ascii_lowercase()) {
        return Err(unknown("state file"));
    }
    match StateFile::new(engine.dir(), name).read_encoded() {
        Ok(message) => answer.rows.extend(message.map(|it| row(name.as_bytes(), &it))),
        Err(error) => answer.failure = Some(Failure { why: error.to_string(), is_damage: false }),
    }
    Ok(())
}

fn read_wal(engine: &Engine, read: &proto::ReadWal, answer: &mut Answer) -> Result<()> {
    let family = (!read.family.is_empty()).then(|| family(&read.family)).transpose()?;
    let tail = dump::tail(engine.dir(), family, read.writes as usize, PAGE_BYTES)?;
    answer.writes = tail.writes.into_iter().map(wal_write).collect();
    (answer.more, answer.problems) = (tail.more, tail.problems);
    Ok(())
}

/// Adds a row to the answer, and tells whether it has room for another one.
fn page(answer: &mut Answer, rows: u32) -> impl FnMut(&[u8], &[u8]) -> bool {
    let mut bytes = 0;
    move |key, value| {
        answer.rows.push(row(key, value));
        bytes += size_of::<Row>() + key.len() + value.len();
        answer.more = answer.rows.len() >= rows as usize || bytes >= PAGE_BYTES;
        !answer.more
    }
}

fn read_sst(engine: &Engine, read: &ReadSst, entries: Entries, answer: &mut Answer) -> Result<()> {
    let properties =
        engine.read_sst(&read.name, entries, &read.from, &mut page(answer, read.rows))?;
    answer.properties = properties;
    Ok(())
}

fn row(key: &[u8], value: &[u8]) -> Row {
    Row { key: Bytes::copy_from_slice(key), value: Bytes::copy_from_slice(value) }
}

fn unknown(what: &str) -> EngineError {
    EngineError::Invalid { detail: format!("this store has no such {what}") }
}

fn family(name: &str) -> Result<Family> {
    Family::from_name(name).ok_or_else(|| unknown("column family"))
}

fn range(asked: &Range) -> Result<(Family, KeyRange)> {
    let range = KeyRange::new(asked.start.clone(), asked.end.clone());
    if range.is_empty() {
        return Err(unknown("the end of the range must be after its start"));
    }
    Ok((family(&asked.family)?, range))
}

fn family_stats(engine: &Engine, family: Family) -> proto::FamilyStats {
    let stats = engine.family_stats(family);
    proto::FamilyStats {
        family: family.name().into(),
        keys: stats.keys,
        live_file_bytes: stats.live_file_bytes,
        total_file_bytes: stats.total_file_bytes,
        memtable_bytes: stats.memtable_bytes,
        level0_files: stats.level0_files,
        pending_compaction_bytes: stats.pending_compaction_bytes,
    }
}

fn sst_file(file: SstFile) -> proto::SstFile {
    let SstFile { name, family, level, bytes, entries, tombstones, first, last, sequence } = file;
    let (family, first, last) = (family.name().into(), first.into(), last.into());
    proto::SstFile { name, family, level, bytes, entries, tombstones, first, last, sequence }
}

fn wal_write(logged: LoggedWrite) -> proto::WalWrite {
    let LoggedWrite { file, offset, sequence, synced, write } = logged;
    let (kind, family) = (write.kind.into(), write.family.name().into());
    let (key, value_bytes) = (write.key.into(), write.value_bytes as u64);
    proto::WalWrite { file, offset, sequence, synced, kind, family, key, value_bytes }
}
