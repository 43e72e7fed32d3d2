//! The target as the writes of one source reach it: through IMPORTAPPLY, range by range.
//!
//! Each range of slots lies in one Region and has its own position key. There is one range at
//! first. It is cut whenever the target replies that its Region ends earlier, so the tool needs no
//! map of the Regions, and follows their splits. Ranges are joined when a write spans them.

mod advance;
mod bookkeeping;

use std::ops::Range;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use neokv_encoding::slot::SLOTS;
use neokv_redis::command::import::{CONFLICT, MORE, SPLIT};
use neokv_resp::client::{Value, encode_command};

use super::record::{self, Mark, Record};
use crate::error::{ErrorKind, MigrateError};
use crate::redis;
use crate::sender::{Request, Sender};

/// Keys that one request of a flush deletes.
const FLUSH_KEYS: u64 = 4096;

/// Part of the refusal of a write with keys in several ranges.
pub(super) const ACROSS_REGIONS: &str = "are in different Regions of the target";

/// A range of slots, with what its position key holds.
#[derive(Clone)]
pub(crate) struct Part {
    pub start: u16,
    pub record: Record,
}

/// A write of the source, ready to be sent.
pub(crate) struct Write {
    pub name: &'static str,
    /// Its database, the number of its words, and those, in the buffer of its batch.
    pub bytes: Range<usize>,
    pub words: usize,
    /// The lowest and the highest slot of its keys.
    pub slots: [u16; 2],
    /// Where it ends, or its transaction does.
    pub mark: Mark,
    /// Where its own command ends.
    pub end: Mark,
    /// Its database in the target, and its words.
    pub database: u64,
    pub call: Vec<Bytes>,
}

impl Write {
    /// Encodes a command into the buffer of a batch. It has no position yet.
    pub(crate) fn new(
        name: &'static str,
        (database, slots): (u64, [u16; 2]),
        call: Vec<Bytes>,
        buffer: &mut BytesMut,
    ) -> Write {
        let head = [database.to_string(), call.len().to_string()];
        let all = head.iter().map(String::as_bytes).chain(call.iter().map(|word| &word[..]));
        let (bytes, mark) = (encode_words(&all.collect::<Vec<_>>(), buffer), Mark::default());
        Write { name, bytes, words: call.len() + 2, slots, mark, end: mark, database, call }
    }
}

/// What the target has made of a request.
enum Outcome {
    Done,
    /// The Region ends at this slot.
    Split(u16),
    /// A flush has stopped at this slot.
    More(u16),
    /// The position key holds something else, or is missing.
    Conflict {
        is_missing: bool,
    },
    Refused(String),
}

/// See the module.
pub(crate) struct Target<'a> {
    pub sender: Sender<'a>,
    /// How long the target may be unavailable.
    patience: Duration,
    source: usize,
    /// The source in words.
    place: String,
    /// In the order of their slots.
    pub parts: Vec<Part>,
    /// Whether the position was found removed, which is how an import is told to end.
    pub has_ended: bool,
    /// Whether a position was found removed or changed.
    pub is_fenced: bool,
}

/// Appends the words of a command without the header of their array, and returns where they are.
pub(super) fn encode_words(words: &[&[u8]], out: &mut BytesMut) -> Range<usize> {
    let start = out.len();
    encode_command(words, out);
    let header = out.iter().skip(start).position(|byte| *byte == b'\n').map_or(0, |at| at + 1);
    start + header..out.len()
}

impl<'a> Target<'a> {
    pub(crate) fn new(sender: Sender<'a>, patience: Duration, source: usize, place: &str) -> Self {
        let (place, parts) = (place.to_owned(), Vec::new());
        Target { sender, patience, source, place, parts, has_ended: false, is_fenced: false }
    }

    /// Runs a command on the leader of a slot. An error is a reply.
    pub(super) fn call(&mut self, slot: u16, words: &[&[u8]]) -> Result<Value, MigrateError> {
        let mut replies = self.sender.exchange(&[(slot, redis::encode(words))], self.patience)?;
        Ok(replies.pop().unwrap_or(Value::Nil))
    }

    /// Runs a command that must succeed.
    pub(super) fn require(&mut self, slot: u16, words: &[&[u8]]) -> Result<Value, MigrateError> {
        match self.call(slot, words)? {
            Value::Error(why) => Err(unusable(why)),
            reply => Ok(reply),
        }
    }

    /// What the position key of this slot holds; empty if it is missing.
    fn stored(&mut self, slot: u16) -> Result<String, MigrateError> {
        let key = record::key(slot, self.source);
        Ok(self.require(slot, &[b"GET", key.as_bytes()])?.as_text().unwrap_or_default().to_owned())
    }

    /// Reads the position keys, up to the first that is missing.
    pub(crate) fn read(&mut self) -> Result<(), MigrateError> {
        self.sender.check_level()?;
        // A running import may join two ranges meanwhile, so a key must be missing twice.
        let mut missing = 0;
        loop {
            let end = self.read_once()?;
            if end == SLOTS || end == std::mem::replace(&mut missing, end) {
                return Ok(());
            }
        }
    }

    /// Returns the end of the last range.
    fn read_once(&mut self) -> Result<u16, MigrateError> {
        self.parts.clear();
        let mut start = 0;
        while start < SLOTS {
            let record = Record::parse(&self.stored(start)?);
            let Some(record) = record.filter(|it| (start + 1..=SLOTS).contains(&it.end)) else {
                break;
            };
            let end = record.end;
            self.parts.push(Part { start, record });
            start = end;
        }
        Ok(start)
    }

    /// Whether every slot has a position in the stream.
    pub(crate) fn is_loaded(&self) -> bool {
        self.parts.last().is_some_and(|part| part.record.end == SLOTS)
            && !self.parts.iter().any(|part| part.record.is_loading())
    }

    /// The record of the range that is furthest behind.
    pub(super) fn oldest(&self) -> Option<&Record> {
        self.parts.iter().map(|part| &part.record).min_by_key(|record| record.mark.offset)
    }

    /// Deletes the position keys. The last goes first, so that the rest can still be found.
    pub(crate) fn remove(&mut self) -> Result<(), MigrateError> {
        // A running import may cut a range meanwhile.
        loop {
            self.read()?;
            if self.parts.is_empty() {
                return Ok(());
            }
            while let Some(Part { start, .. }) = self.parts.pop() {
                let keys = (record::key(start, self.source), record::spans_key(self.source));
                let (copies, mut words) =
                    (self.copies_key(), vec![b"DEL".as_slice(), keys.0.as_bytes()]);
                if start == 0 {
                    words.extend([keys.1.as_bytes(), copies.as_bytes()]);
                }
                self.require(start, &words)?;
            }
        }
    }

    /// The name of the set of keys that are ahead of the positions.
    pub(super) fn copies_key(&self) -> String {
        record::key(0, self.source) + ":copies"
    }

    /// Stores a first position for all slots.
    pub(crate) fn create(&mut self, record: Record) -> Result<(), MigrateError> {
        let part = Part { start: 0, record };
        self.store(&part, "")?;
        self.parts = vec![part];
        Ok(())
    }

    /// Makes the positions that were read this run's own. False if the earlier run has moved one
    /// since: they must be read again.
    pub(super) fn claim(&mut self, run: u64) -> Result<bool, MigrateError> {
        let mut requests = Vec::new();
        for part in &mut self.parts {
            let expected = part.record.to_string();
            part.record.run = run;
            let new = part.record.to_string();
            requests.push(request((self.source, part.start, 0), (&expected, &new), (0, &[])));
        }
        let mut is_claimed = true;
        for outcome in self.exchange(&requests)? {
            match outcome {
                Outcome::Conflict { .. } => is_claimed = false,
                outcome => self.expect_done(outcome)?,
            }
        }
        Ok(is_claimed)
    }

    /// Fails if the position is no longer this run's.
    pub(super) fn verify(&mut self) -> Result<(), MigrateError> {
        let stored = self.stored(0)?;
        if self.parts.first().is_some_and(|part| part.record.to_string() == stored) {
            return Ok(());
        }
        self.expect_done(Outcome::Conflict { is_missing: stored.is_empty() })
    }

    /// Changes every record, without any write. `change` may see a record twice.
    pub(crate) fn rewrite(&mut self, change: impl Fn(&mut Record)) -> Result<(), MigrateError> {
        loop {
            let plan = self.parts.iter().map(|part| {
                let mut new = part.record.clone();
                change(&mut new);
                (new != part.record).then(|| (self.request(part, &new, (0, &[])), new))
            });
            match self.round(plan.collect())? {
                Outcome::Split(_) => {}
                outcome => return self.expect_done(outcome),
            }
        }
    }

    /// Applies the writes that their ranges lack, and moves all positions to `goal`. If a range
    /// refuses its writes, it stays as it was, and the reason is returned.
    pub(super) fn apply(
        &mut self,
        writes: &[&Write],
        buffer: &[u8],
        goal: Mark,
    ) -> Result<Option<String>, MigrateError> {
        loop {
            let plan = match self.plan(writes, buffer, goal) {
                Ok(plan) => plan,
                Err(_) if self.join_for(writes)? => continue,
                Err(why) => return Ok(Some(why)),
            };
            match self.round(plan)? {
                Outcome::Split(_) => {}
                Outcome::Refused(why) => return Ok(Some(why)),
                outcome => return self.expect_done(outcome).map(|()| None),
            }
        }
    }

    /// Applies the first writes, as far as they are in one range, and moves no position. Returns
    /// how many, or why they were refused.
    pub(super) fn insert(
        &mut self,
        writes: &[Write],
        buffer: &[u8],
    ) -> Result<Result<usize, String>, MigrateError> {
        loop {
            let mut count = 0;
            let plan = self.parts.iter().map(|part| {
                let is_here = |it: &&Write| (part.start..part.record.end).contains(&it.slots[0]);
                let here = writes.iter().take_while(is_here);
                count = Some(here.clone().count()).filter(|count| *count > 0)?;
                let bytes = here.clone().filter_map(|write| buffer.get(write.bytes.clone()));
                let bytes = bytes.collect::<Vec<_>>().concat();
                // The record must change, so that a repeated request has no effect.
                let new = Record { run: fastrand::u64(..), ..part.record.clone() };
                let body = (here.map(|write| write.words).sum(), bytes.as_slice());
                Some((self.request(part, &new, body), new))
            });
            match self.round(plan.collect())? {
                Outcome::Split(_) => {}
                Outcome::Refused(why) => return Ok(Err(why)),
                outcome => return self.expect_done(outcome).map(|()| Ok(count)),
            }
        }
    }

    /// For each range that is behind `goal`, its request and its new record.
    fn plan(&self, writes: &[&Write], buffer: &[u8], goal: Mark) -> Result<Plan, String> {
        let mut bodies = vec![(0, Vec::new()); self.parts.len()];
        for Write { bytes, words, slots: [low, high], end, name, .. } in writes {
            let index = self.parts.partition_point(|part| part.record.end <= *low);
            let Some((part, body)) = self.parts.get(index).zip(bodies.get_mut(index)) else {
                continue;
            };
            // A position may be inside a transaction that was applied in parts.
            if end.offset <= part.record.mark.offset {
                continue;
            }
            if *high >= part.record.end {
                return Err(format!(
                    "the keys of '{name}' {ACROSS_REGIONS}; merge those of slots {low} to {high}"
                ));
            }
            body.0 += words;
            body.1.extend_from_slice(buffer.get(bytes.clone()).unwrap_or_default());
        }
        let plan = self.parts.iter().zip(bodies).map(|(part, (words, body))| {
            (part.record.mark.offset < goal.offset).then(|| {
                let new = Record { mark: goal, ..part.record.clone() };
                (self.request(part, &new, (words, &body)), new)
            })
        });
        Ok(plan.collect())
    }

    /// Sends a plan, and cuts the ranges that cross a Region's end. Returns the worst outcome.
    fn round(&mut self, plan: Plan) -> Result<Outcome, MigrateError> {
        let planned = plan.into_iter().enumerate().filter_map(|(index, it)| Some((index, it?)));
        let (requests, news): (Vec<_>, Vec<_>) =
            planned.map(|(index, (request, new))| (request, (index, new))).unzip();
        let (outcomes, mut worst) = (self.exchange(&requests)?, Outcome::Done);
        // Backwards, because a cut shifts the ranges after it.
        for ((index, new), outcome) in news.into_iter().zip(outcomes).rev() {
            match outcome {
                Outcome::Done => {
                    if let Some(part) = self.parts.get_mut(index) {
                        part.record = new;
                    }
                }
                Outcome::Split(slot) => {
                    self.cut(index, slot)?;
                    if matches!(worst, Outcome::Done) {
                        worst = outcome;
                    }
                }
                Outcome::Refused(_) => worst = outcome,
                _ => self.expect_done(outcome)?,
            }
        }
        Ok(worst)
    }

    /// Cuts a range at a slot. The upper half counts only once the lower one has shrunk, so a kill
    /// in between leaves the range whole.
    fn cut(&mut self, index: usize, slot: u16) -> Result<(), MigrateError> {
        let part = self.parts.get(index).filter(|it| (it.start + 1..it.record.end).contains(&slot));
        let whole = part.cloned().ok_or_else(|| unusable(format!("no range has slot {slot}")))?;
        let (left_over, expected) = (self.stored(slot)?, whole.record.to_string());
        // A run that was fenced before that read must not replace the key of its successor.
        self.store(&whole, &expected)?;
        let upper = Part { start: slot, record: whole.record.clone() };
        self.store(&upper, &left_over)?;
        let lower = Part { start: whole.start, record: Record { end: slot, ..whole.record } };
        self.store(&lower, &expected)?;
        self.parts.splice(index..=index, [lower, upper]);
        Ok(())
    }

    /// Writes a position key, wherever its Region ends.
    fn store(&mut self, part: &Part, expected: &str) -> Result<(), MigrateError> {
        let new = part.record.to_string();
        let request = request((self.source, part.start, 0), (expected, &new), (0, &[]));
        self.exchange(&[request])?.into_iter().try_for_each(|outcome| self.expect_done(outcome))
    }

    /// Deletes a database's keys in these slots, in the ranges that are before `offset`. It moves
    /// no position, and can be repeated. Without `deletes`, it only tells whether there are any.
    pub(crate) fn flush(
        &mut self,
        (database, slots): (u64, Range<u16>),
        offset: u64,
        deletes: bool,
    ) -> Result<bool, MigrateError> {
        let (mut next, limit) = (slots.start, if deletes { FLUSH_KEYS } else { 0 });
        while next < slots.end {
            let index = self.parts.partition_point(|part| part.record.end <= next);
            let Some(part) = self.parts.get(index) else { break };
            let end = part.record.end.min(slots.end);
            if part.record.mark.offset >= offset {
                next = end;
                continue;
            }
            let (line, mut buffer) =
                (format!("{database} 4 FLUSHDB {next} {end} {limit}"), BytesMut::new());
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let body = encode_words(&words, &mut buffer);
            let body = (words.len(), buffer.get(body).unwrap_or_default());
            let request = self.request(part, &part.record, body);
            match self.exchange(&[request])?.pop().unwrap_or(Outcome::Done) {
                Outcome::More(_) if !deletes => return Ok(true),
                Outcome::More(slot) => next = slot,
                Outcome::Split(slot) => self.cut(index, slot)?,
                outcome => self.expect_done(outcome).map(|()| next = end)?,
            }
        }
        Ok(false)
    }

    fn request(&self, part: &Part, new: &Record, body: (usize, &[u8])) -> Request {
        let texts = (part.record.to_string(), new.to_string());
        request((self.source, part.start, part.record.end), (&texts.0, &texts.1), body)
    }

    fn exchange(&mut self, requests: &[Request]) -> Result<Vec<Outcome>, MigrateError> {
        Ok(self.sender.exchange(requests, self.patience)?.iter().map(outcome).collect())
    }

    fn expect_done(&mut self, outcome: Outcome) -> Result<(), MigrateError> {
        let (why, hint) = match outcome {
            Outcome::Done => return Ok(()),
            Outcome::Refused(why) => return Err(unusable(why)),
            Outcome::Split(_) | Outcome::More(_) => return Err(unusable("unexpected reply")),
            Outcome::Conflict { is_missing: true } => {
                self.has_ended = true;
                ("its position was removed from the target", super::START_OVER)
            }
            Outcome::Conflict { is_missing: false } => {
                ("another import has taken over its position", "run one import at a time")
            }
        };
        self.is_fenced = true;
        let (what, place) = ("the import has been fenced", self.place.clone());
        Err(MigrateError::Failed { code: ErrorKind::Redis, what, place, why: why.to_owned(), hint })
    }
}

/// For each range, the request that it needs, if any, and its record afterwards.
type Plan = Vec<Option<(Request, Record)>>;

/// An IMPORTAPPLY for the range of a source from `start` to `end`, with encoded words.
fn request(
    (source, start, end): (usize, u16, u16),
    (expected, new): (&str, &str),
    (words, body): (usize, &[u8]),
) -> Request {
    let (key, end, mut buffer) = (record::key(start, source), end.to_string(), BytesMut::new());
    let head = ["IMPORTAPPLY", &key, expected, new, &end].map(str::as_bytes);
    let encoded = encode_words(&head, &mut buffer);
    let count = format!("*{}\r\n", head.len() + words);
    (start, [count.as_bytes(), buffer.get(encoded).unwrap_or_default(), body].concat())
}

fn outcome(reply: &Value) -> Outcome {
    let declined = match reply {
        Value::Simple(_) => return Outcome::Done,
        Value::Error(why) => return Outcome::Refused(why.clone()),
        Value::Array(items) => match items.as_slice() {
            [why, Value::Integer(number)] => why.as_text().zip(u16::try_from(*number).ok()),
            _ => None,
        },
        _ => None,
    };
    match declined {
        Some((SPLIT, slot)) => Outcome::Split(slot),
        Some((MORE, slot)) => Outcome::More(slot),
        Some((CONFLICT, exists)) => Outcome::Conflict { is_missing: exists == 0 },
        _ => Outcome::Refused(format!("unexpected reply {}", redis::in_words(reply))),
    }
}

/// The error for a target that refuses the commands of an import themselves.
pub(super) fn unusable(why: impl ToString) -> MigrateError {
    let why = why.to_string();
    MigrateError::Failed {
        code: ErrorKind::Redis,
        what: "the target cannot take a stream of writes",
        place: "the target".to_owned(),
        // An unknown command is repeated with its arguments.
        why: why.split(", with args").next().unwrap_or_default().to_owned(),
        hint: "it needs a user who may run every command on every key",
    }
}
