//! What an exporter needs of its target, whichever server that is.

use std::time::{Duration, Instant};

use bytes::Bytes;
use neokv_encoding::journal::{Id, Position};
use neokv_encoding::opaque::Opaque;
use neokv_encoding::slot::{SlotRange, slot_of};
use neokv_inspect::show;
use neokv_rdb::Dump;

use super::halt::{Halt, Result, failed};
use super::nodes::{Nodes, Request};
use super::record::{self, MARKER, Phase, Record};
use crate::status::Status;

/// What a word takes in memory besides its bytes.
pub(super) const WORD_BYTES: usize = 64;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// How much of a failed step counts as waiting. A longer one has mostly been working.
const STEP_WAIT: Duration = Duration::from_secs(3);

/// How often progress, or a failure that lasts, is noted.
pub(super) const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A command that changes one key. Its name and options are in lower case.
pub(super) struct Write {
    pub position: Position,
    pub database: u64,
    pub key: Bytes,
    pub words: Vec<Bytes>,
    /// Whether the next write belongs to the same unit.
    pub has_more: bool,
}

impl Write {
    /// A unit of one command, whose key follows its name.
    pub(super) fn new(
        position: Position,
        (database, key): (u64, Bytes),
        name: &'static str,
        rest: impl IntoIterator<Item = Bytes>,
    ) -> Write {
        let words = [name.into(), key.clone()].into_iter().chain(rest).collect();
        Write { position, database, key, words, has_more: false }
    }

    pub(super) fn slot(&self) -> u16 {
        slot_of(&self.key)
    }

    pub(super) fn weight(&self) -> usize {
        self.words.iter().map(|word| WORD_BYTES + word.len()).sum()
    }

    /// The opaque type that it writes. Redis may have the command, but stores other rows.
    fn opaque_type(&self) -> Option<&'static Opaque> {
        match &self.words[..] {
            [name, _, _, payload, ..] if name == "restore" => {
                Opaque::of_module(Dump::opaque_id(payload)?)
            }
            words => Opaque::of_command(words.first()?),
        }
    }

    /// The write for an error, without its values.
    pub(super) fn in_words(&self) -> String {
        let name = self.words.first().map(|name| name.to_ascii_uppercase()).unwrap_or_default();
        let key = show::quoted(&self.key);
        format!("{} on key {key} of database {}", name.escape_ascii(), self.database)
    }
}

/// The deletion of a database's keys in some slots.
pub(super) struct Flush {
    pub position: Position,
    pub database: u64,
    pub slots: SlotRange,
}

/// Which positions move besides those that have writes. Redis Cluster has too many to move all with
/// every batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Idle {
    None,
    /// The next few in turn, so that none falls out of the journal's retention.
    Some,
    All,
}

/// Writes that positions guard. Every method can be repeated after a failure.
pub(super) trait Sink {
    /// Reads the record of each range. Later calls fail if one is found to have gone back.
    fn read(&mut self, nodes: &mut Nodes<'_>) -> Result<Vec<Option<Record>>>;

    /// Gives every range this record, whatever it had.
    fn reset(&mut self, nodes: &mut Nodes<'_>, record: Record) -> Result<()>;

    /// Applies the writes that their ranges lack, and moves those to `goal`.
    fn apply(
        &mut self,
        nodes: &mut Nodes<'_>,
        writes: &[Write],
        goal: Record,
        idle: Idle,
    ) -> Result<()>;

    /// Applies the flushes that directly follow `applied`, in the ranges that are before them.
    fn flush(&mut self, nodes: &mut Nodes<'_>, flushes: &[Flush], applied: Record) -> Result<()>;

    /// Removes the positions.
    fn remove(&mut self, nodes: &mut Nodes<'_>) -> Result<()>;
}

/// A sink with its connections.
pub(super) struct Target<'a> {
    pub nodes: Nodes<'a>,
    pub sink: Box<dyn Sink + 'a>,
    pub status: Status<'a>,
    /// How long either side may be unavailable.
    pub patience: Duration,
    /// The cursor of the range that had come furthest at the last read.
    pub furthest: Id,
}

impl<'a> Target<'a> {
    /// The [`record::summary`] of the positions, or the marker if the export has ended.
    pub(super) fn read(&mut self) -> Result<Option<Record>> {
        let ranges = self.sink.read(&mut self.nodes)?;
        let cursors = ranges.iter().flatten().map(|record| record.cursor);
        self.furthest = cursors.max_by_key(|cursor| cursor.position).unwrap_or_default();
        let summary = record::summary(&ranges);
        Ok(self.marker()?.filter(|it| it.phase == Phase::Ended).or(summary))
    }

    pub(super) fn marker(&mut self) -> Result<Option<Record>> {
        let stored = self.nodes.pipeline(0, [Request::new("GET", MARKER.as_bytes(), &[])])?;
        Ok(stored.first().and_then(|text| Record::parse(text.as_text()?)))
    }

    pub(super) fn apply(&mut self, writes: &[Write], goal: Record, idle: Idle) -> Result<()> {
        writes.iter().try_for_each(|write| self.nodes.expect_database(write.database))?;
        if !self.nodes.is_neokv
            && let Some((write, opaque)) =
                writes.iter().find_map(|it| Some((it, it.opaque_type()?)))
        {
            let key = show::quoted(&write.key);
            let why = format!("key {key} of database {} is a {}", write.database, opaque.title);
            let hint = "delete such keys from the source and add --full-copy; afterwards, add \
                        their items to the target";
            let what = "only NeoKV can take a key of this type";
            return Err(failed(what, &self.nodes.place, why, hint).into());
        }
        self.sink.apply(&mut self.nodes, writes, goal, idle)
    }
}

/// Whatever has a [`Target`].
pub(super) trait Retry<'a>: Sized {
    fn target(&mut self) -> &mut Target<'a>;

    /// Repeats a step on new connections, for as long as either side may be unavailable.
    fn retry<T>(&mut self, mut step: impl FnMut(&mut Self) -> Result<T>) -> Result<T> {
        let mut outcome = step(self);
        let (mut waited, mut noted) = (Duration::ZERO, None::<Instant>);
        while let Err(Halt::Unavailable(error)) = &outcome
            && waited < self.target().patience
        {
            if noted.is_none_or(|noted| noted.elapsed() >= LOG_INTERVAL) {
                noted = Some(Instant::now());
                self.target().status.note(&format!("{error}: {}; reconnecting", error.why()));
            }
            let began = Instant::now();
            std::thread::sleep(RETRY_INTERVAL);
            let connected = self.target().nodes.reconnect();
            let most = began.elapsed() + STEP_WAIT;
            outcome = connected.and_then(|()| step(self));
            waited += began.elapsed().min(most);
        }
        outcome
    }
}

impl<'a> Retry<'a> for Target<'a> {
    fn target(&mut self) -> &mut Target<'a> {
        self
    }
}
