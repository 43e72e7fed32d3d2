//! Following one master: its snapshot, its stream, and a new link whenever the last one is lost.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::applier::Applier;
use super::history::{MasterInfo, NO_BACKLOG};
use super::json::EmptiedJson;
use super::link::{Gauges, Link, POLL_INTERVAL, Snapshot, Start};
use super::record::Mark;
use super::spans::{Placement, Spans};
use super::{needs_full_copy, unapplied};
use crate::error::MigrateError;
use crate::live::{self, Live};
use crate::loader::Counts;
use crate::options::Options;
use crate::slot_map::Master;
use crate::status::Status;

/// How often an import that has nothing to write checks that its position is still there.
const VERIFY_INTERVAL: Duration = Duration::from_millis(500);

const RECONNECT_INTERVAL: Duration = Duration::from_millis(250);

const SHUTS_DOWN: &str = "the source is shutting down";

/// What the threads of all masters share.
pub(super) struct Shared<'a> {
    pub live: &'a Live,
    pub options: &'a Options,
    pub masters: &'a [Master],
    pub placement: &'a Placement,
    /// How long a source may be unavailable.
    pub patience: Duration,
    pub stops: AtomicBool,
    /// Whether any snapshot has begun to arrive.
    pub has_begun: AtomicBool,
    /// What the snapshots held. It is locked while one loads, which bounds memory and spool.
    pub counts: Mutex<Counts>,
}

/// The replica of one master.
pub(super) struct Replica<'s, 'a> {
    pub shared: &'s Shared<'a>,
    /// Which of the masters it follows.
    pub index: usize,
    pub address: String,
    pub applier: Applier<'a>,
    pub gauges: Arc<Gauges>,
    /// To the main thread, which alone reports to the caller.
    pub notes: SyncSender<String>,
}

/// Why a stream was not resumed.
enum Refusal {
    Temporary(MigrateError),
    Lasting(MigrateError),
}

impl<'s> Replica<'s, '_> {
    /// Follows until the position is removed, another master's thread stops, or an error occurs.
    /// `offered` is the snapshot, if that has been requested already.
    pub(super) fn run(mut self, offered: Option<Snapshot<'s>>) -> Result<(), MigrateError> {
        let outcome = self.follow(offered);
        self.show_journal();
        // Only the first to stop knows why.
        let is_first = !self.shared.stops.swap(true, Ordering::Relaxed);
        let counts = &self.shared.counts;
        counts.lock().unwrap_or_else(PoisonError::into_inner).unsupported +=
            self.applier.journal.skipped;
        let has_ended = self.applier.target.has_ended && self.applier.target.is_loaded();
        if is_first && !has_ended { outcome } else { Ok(()) }
    }

    fn note(&mut self, text: &str) {
        Status::new(&mut self.notes).note(text);
    }

    fn show_journal(&mut self) {
        std::mem::take(&mut self.applier.journal.lines).iter().for_each(|line| self.note(line));
    }

    fn follow(&mut self, offered: Option<Snapshot<'s>>) -> Result<(), MigrateError> {
        let mut link = match self.applier.target.is_loaded() {
            true => self.resume().map_err(|(Refusal::Temporary(it) | Refusal::Lasting(it))| it)?,
            false => self.copy(offered)?,
        };
        loop {
            let offset = self.applier.rewind();
            self.applier.copy_from(self.shared.live, &self.address);
            let info = MasterInfo::read(self.shared.live, &self.address);
            self.applier.emptied_json = info.map_or(EmptiedJson::Unknown, |it| it.emptied_json());
            link.begin_stream(offset);
            self.gauges.is_following.store(true, Ordering::Relaxed);
            self.note(&format!("following {} from offset {offset}", self.address));
            let why = self.stream(&mut link)?;
            drop(link);
            if self.shared.stops.load(Ordering::Relaxed) {
                return Ok(());
            }
            self.note(&format!("lost {} ({why}); reconnecting", self.address));
            self.gauges.is_reconnecting.store(true, Ordering::Relaxed);
            link = self.reconnect()?;
            self.gauges.is_reconnecting.store(false, Ordering::Relaxed);
        }
    }

    fn open(&self, after: Option<(&str, u64)>) -> Result<Link<'s>, MigrateError> {
        let Shared { live, options, stops, .. } = self.shared;
        Link::open((live, &self.address), after, options, (&self.gauges, stops))
    }

    /// Loads a snapshot, and returns the link at the beginning of the stream.
    fn copy(&mut self, offered: Option<Snapshot<'s>>) -> Result<Link<'s>, MigrateError> {
        let shared = self.shared;
        // The first master goes first, because its snapshot may be arriving already.
        let is_set = |flag: &AtomicBool| flag.load(Ordering::Relaxed);
        while self.index > 0 && !is_set(&shared.has_begun) && !is_set(&shared.stops) {
            std::thread::sleep(POLL_INTERVAL);
        }
        let mut total = shared.counts.lock().unwrap_or_else(PoisonError::into_inner);
        if shared.stops.load(Ordering::Relaxed) {
            return Err(live::failed(&self.address, "the import is stopping"));
        }
        let mut snapshot = offered.map_or_else(|| self.open(None)?.await_snapshot(), Ok)?;
        self.note(&format!("copying the snapshot of {}", self.address));
        let address = self.address.as_str();
        shared.has_begun.store(true, Ordering::Relaxed);
        let leads_indexes = self.applier.leads_indexes();
        let counts = self.applier.load(Status::new(&mut self.notes), |loader| {
            if leads_indexes {
                shared.live.copy_indexes(address, true, loader)?;
            } else {
                loader.counts.has_index_list = true;
            }
            let ended = loader.file(&mut snapshot, address, None)?.expect_end();
            ended.map_err(|why| live::failed(address, why))
        })?;
        let Snapshot { link, replication_id: id, offset, .. } = snapshot;
        self.applier.target.rewrite(|record| {
            (record.replication_id, record.mark) = (id.clone(), Mark { offset, ..Mark::default() });
        })?;
        total.keys += counts.keys;
        total.unsupported += counts.unsupported;
        total.other_databases += counts.other_databases;
        total.libraries.extend(counts.libraries);
        total.indexes.extend(counts.indexes);
        total.databases.extend(counts.databases);
        Ok(link)
    }

    /// Applies the stream until the link is lost, and returns why it was.
    fn stream(&mut self, link: &mut Link<'_>) -> Result<io::Error, MigrateError> {
        let (mut verified, mut wait) = (Instant::now(), Duration::ZERO);
        let (mut spans, mut is_awaited) = (Spans::read(&mut self.applier.target)?, false);
        loop {
            loop {
                match link.command() {
                    Ok(Some((words, end))) => {
                        is_awaited |= words.first().is_some_and(|name| **name == *b"REPLCONF");
                        self.note_spans(&mut spans, &words)?;
                        self.applier.push_at(words, end)?;
                    }
                    Ok(None) => break,
                    Err(why) => {
                        self.applier.flush()?;
                        let why = format!("{why}; it may exceed --max-element-size");
                        return Err(unapplied(&self.address, "the next command", &why));
                    }
                }
            }
            // A batch is what has arrived while the last one was applied.
            let filled = link.fill(wait);
            let has_more = matches!(filled, Ok(true));
            if !has_more {
                self.applier.flush()?;
            }
            wait = if has_more { Duration::ZERO } else { POLL_INTERVAL };
            self.show_journal();
            link.acknowledge(self.applier.applied());
            self.gauges.writes.store(self.applier.writes(), Ordering::Relaxed);
            if let Err(why) = filled {
                return Ok(why);
            }
            if verified.elapsed() >= VERIFY_INTERVAL {
                self.applier.target.verify()?;
                verified = Instant::now();
                if !has_more && std::mem::take(&mut is_awaited) && self.delays_shutdown() {
                    return Ok(io::Error::other(SHUTS_DOWN));
                }
            }
        }
    }

    /// A master that shuts down sends a GETACK, and holds back writes until every replica reports
    /// its exact offset. This one never does, so it must disconnect once it has everything.
    fn delays_shutdown(&self) -> bool {
        let info = MasterInfo::read(self.shared.live, &self.address);
        info.is_ok_and(|info| info.shuts_down_at(self.applier.applied()))
    }

    /// Stores a new example before its command is applied, so that no cut-over can miss it.
    fn note_spans(&mut self, spans: &mut Spans, words: &[Bytes]) -> Result<(), MigrateError> {
        let Shared { options, placement, .. } = self.shared;
        if !spans.note(words, options.database) {
            return Ok(());
        }
        let refusal = |spans: &Spans| spans.examples.iter().find_map(|it| placement.refusal(it));
        let was_refused = refusal(&Spans::read(&mut self.applier.target)?).is_some();
        if let Some(why) = refusal(spans).filter(|_| !was_refused) {
            self.note(&format!("a cut-over will be refused: {why}"));
        }
        spans.store(&mut self.applier.target)
    }

    fn reconnect(&mut self) -> Result<Link<'s>, MigrateError> {
        let began = Instant::now();
        loop {
            self.applier.target.verify()?;
            match self.find_master().and_then(|()| self.resume()) {
                Ok(link) => return Ok(link),
                Err(Refusal::Temporary(_))
                    if began.elapsed() < self.shared.patience
                        && !self.shared.stops.load(Ordering::Relaxed) => {}
                Err(Refusal::Temporary(error) | Refusal::Lasting(error)) => return Err(error),
            }
            std::thread::sleep(RECONNECT_INTERVAL);
        }
    }

    /// Asks the nodes that are known which one serves these slots now.
    fn find_master(&mut self) -> Result<(), Refusal> {
        let Shared { live, masters, .. } = self.shared;
        let known = masters.iter().map(|master| &master.address);
        let found = live.slot_map(known).map_err(Refusal::Temporary)?.masters();
        if !found.iter().map(|it| &it.slots).eq(masters.iter().map(|it| &it.slots)) {
            let why = "slots have moved between the masters of the source";
            return Err(Refusal::Lasting(needs_full_copy(&self.address, why)));
        }
        if let Some(master) = found.into_iter().nth(self.index) {
            self.address = master.address;
        }
        Ok(())
    }

    /// Asks for the stream from the position that is furthest behind.
    fn resume(&mut self) -> Result<Link<'s>, Refusal> {
        let lasting = |why| Refusal::Lasting(needs_full_copy(&self.address, why));
        let info = MasterInfo::read(self.shared.live, &self.address).map_err(Refusal::Temporary)?;
        if info.shuts_down_at(self.applier.applied()) {
            return Err(Refusal::Temporary(live::failed(&self.address, SHUTS_DOWN)));
        }
        let target = &mut self.applier.target;
        info.check_resumable(target).map_err(lasting)?;
        let rewound = target.rewrite(|it| it.mark = info.place_of(it).unwrap_or(it.mark));
        rewound.map_err(Refusal::Lasting)?;
        let oldest = self.applier.target.oldest().ok_or_else(|| lasting("it has no position"))?;
        let after = (oldest.replication_id.as_str(), oldest.mark.offset);
        let mut link = self.open(Some(after)).map_err(Refusal::Temporary)?;
        let Start::Continue(id) = link.start().map_err(Refusal::Temporary)? else {
            return Err(lasting(NO_BACKLOG));
        };
        if let Some(id) = id {
            let renamed = self.applier.target.rewrite(|it| it.replication_id.clone_from(&id));
            renamed.map_err(Refusal::Lasting)?;
        }
        Ok(link)
    }
}
