//! The clients that read the feed. A refusal is checked at once, and entries are kept for the end.

use std::sync::OnceLock;

use neokv_encoding::journal::Id;
use neokv_encoding::journal::feed::{FeedError, STREAM};
use neokv_encoding::slot::SLOTS;
use neokv_resp::client::Value;

use super::check::{Entry, Read};
use crate::clients::any_store;
use crate::scenario::{Kind, Plot, Scenario, pick};
use crate::session::{Call, Request, Session, back_off, shorten, show};
use crate::workloads::{Checked, unexpected, violation};
use crate::{clock, pace, trace};

/// How long a consumer may take to reach the last write, once the cluster serves again.
const CATCH_UP_MS: u64 = 30_000;

pub struct Consumer<'a> {
    pub reads: Vec<Read>,
    scenario: &'a Scenario,
    session: Session,
    host: usize,
    last: Call,
}

impl<'a> Consumer<'a> {
    pub fn new(scenario: &'a Scenario) -> Consumer<'a> {
        let mut session = Session::new(scenario);
        let host = any_store(&mut session.rng, &scenario.stores());
        Consumer { reads: Vec::new(), scenario, session, host, last: Call::default() }
    }

    /// Asks for `$` until it is answered.
    pub async fn insist_on_now(&mut self) -> Checked<Id> {
        let before = self.reads.len();
        loop {
            self.read("", None).await?;
            if let Some(read) = self.reads.get(before) {
                return Ok(read.after);
            }
            back_off(&self.last).await?;
        }
    }

    /// Asks for `$` while the faults last.
    pub async fn mark(&mut self) -> Checked {
        while self.next_turn(1500).await {
            let options = pick(&mut self.session.rng, ["", "", "COUNT 1 ", "BLOCK 100 "]);
            self.read(options, None).await?;
        }
        Ok(())
    }

    /// Reads everything up to an end, which is set with its time after the last write.
    pub async fn follow(&mut self, start: Id, end: &OnceLock<(Id, u64)>) -> Checked {
        let (mut cursor, mut saved) = (start, start);
        while end.get().is_none_or(|(end, _)| cursor.position < end.position) {
            if end.get().is_some_and(|(_, at_ms)| clock::now_ms() > at_ms + CATCH_UP_MS) {
                return violation("the feed does not catch up", [&self.last]);
            }
            let options = match self.next_turn(300).await {
                true => self.draw_options(["", "", "COUNT 3 ", "COUNT 50 "]),
                false => String::new(),
            };
            cursor = self.read(&options, Some(cursor)).await?.unwrap_or(cursor);
            match self.session.rng.u8(..32) {
                0 => {
                    self.crash();
                    cursor = saved;
                }
                1..16 => saved = cursor,
                _ => {}
            }
        }
        Ok(())
    }

    /// Reads a little from old cursors and times, while the faults last.
    pub async fn roam(&mut self, start: Id) -> Checked {
        let mut cursors = vec![start];
        while self.next_turn(800).await {
            let rng = &mut self.session.rng;
            let old = rng.choice(&cursors).copied().unwrap_or(start);
            let recent_ms = clock::EPOCH_MS + clock::now_ms() - rng.u64(..5000);
            let time = Id::before_ms(recent_ms.max(start.position.ms() + 1));
            let mut cursor = pick(rng, [old, old, time, Id::OLDEST]);
            if rng.u8(..4) == 0 {
                self.crash();
            }
            for _ in 0..2 {
                let options = self.draw_options(["COUNT 1 ", "COUNT 2 ", "COUNT 9 ", "COUNT 20 "]);
                cursor = self.read(&options, Some(cursor)).await?.unwrap_or(cursor);
            }
            cursors.push(cursor);
            self.read_foreign(cursor).await?;
        }
        Ok(())
    }

    /// Reads after a record that only another copy of the data has, which must be refused.
    async fn read_foreign(&mut self, mut cursor: Id) -> Checked {
        if cursor.generation == 0 || self.session.rng.u8(..4) != 0 {
            return Ok(());
        }
        // No key of the workloads is in the last slot, so no record is in its lane.
        (cursor.position.lane, cursor.position.index) = (SLOTS - 1, 1);
        let request = Request::plain(format!("XREAD COUNT 1 STREAMS {STREAM} {cursor}"));
        let call = self.session.call_on(self.host, request).await;
        match call.value() {
            None => self.crash(),
            Some(Value::Error(_)) => {}
            Some(_) => return violation("a cursor of another history is accepted", [&call]),
        }
        Ok(())
    }

    fn draw_options(&mut self, counts: [&str; 4]) -> String {
        let rng = &mut self.session.rng;
        [pick(rng, counts), pick(rng, ["", "BLOCK 1 ", "BLOCK 500 ", "BLOCK 0 "])].concat()
    }

    async fn next_turn(&self, longest_ms: u64) -> bool {
        let goes_on = pace::next_turn(longest_ms).await;
        if let Some(end) = self.scenario.plot.and_then(|it| it.unread_until_ms(clock::now_ms())) {
            pace::sleep_until(end).await;
        }
        goes_on
    }

    fn crash(&mut self) {
        self.session.disconnect(self.host);
        self.host = any_store(&mut self.session.rng, &self.scenario.stores());
    }

    /// One XREAD, after a cursor or `$`. Returns the cursor to go on from, if there is a new one.
    async fn read(&mut self, options: &str, cursor: Option<Id>) -> Checked<Option<Id>> {
        let id = cursor.map_or("$".into(), |id| id.to_string());
        let request = Request::plain(format!("XREAD {options}STREAMS {STREAM} {id}"));
        self.last = self.session.call_on(self.host, request).await;
        match self.last.value() {
            None => self.crash(),
            Some(Value::NilArray) if cursor.is_some() => {}
            Some(Value::Error(error)) => {
                return self.check_error(error, cursor.unwrap_or(Id::OLDEST));
            }
            Some(reply) => {
                let read = entries(reply).and_then(|it| Read::new(self.last.clone(), cursor, it));
                let Some(mut read) = read else { return unexpected(&self.last) };
                let has_no_faults = self.scenario.plot == Some(Plot::UnreadMerges);
                read.is_unlimited = options.is_empty() && has_no_faults;
                let end = read.end;
                self.reads.push(read);
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    /// Accepts an error only if the scenario explains it. Returns the oldest cursor that it names.
    fn check_error(&self, error: &str, cursor: Id) -> Checked<Option<Id>> {
        if self.scenario.data_path.journal.is_switched && error == FeedError::Off.to_string() {
            return Ok(None);
        }
        let oldest = error.split(' ').nth(1).and_then(|id| id.parse().ok());
        let Some(oldest) = oldest.filter(|id| error == FeedError::Lost(*id).to_string()) else {
            return unexpected(&self.last);
        };
        if !may_be_lost(self.scenario, cursor, oldest, self.last.ended) {
            return violation("changes are lost without a trim or a restart", [&self.last]);
        }
        trace::note("debug", "a consumer has lost changes".into());
        Ok(Some(oldest))
    }
}

fn may_be_lost(scenario: &Scenario, cursor: Id, oldest: Id, now_ms: u64) -> bool {
    let journal = scenario.data_path.journal;
    let may_restart = journal.is_switched || scenario.has_had(now_ms, |it| it == Kind::Recover);
    let latest_ms = clock::EPOCH_MS + now_ms + scenario.skew_ms(now_ms);
    let may_trim = journal.max_bytes.is_some()
        || oldest.position.ms() + journal.retention_ms <= latest_ms
        || scenario.has_had(now_ms, |it| matches!(it, Kind::FullDisk(_)));
    // A trim leaves the horizon on an effect.
    let is_trimmed = may_trim && cursor.position < oldest.position && oldest.position.index != 0;
    may_restart && cursor.generation != oldest.generation
        || is_trimmed && [0, oldest.generation].contains(&cursor.generation)
}

fn items(value: &Value) -> Option<&[Value]> {
    if let Value::Array(items) = value { Some(items) } else { None }
}

fn entries(reply: &Value) -> Option<Vec<Entry>> {
    let [stream] = items(reply)? else { return None };
    items(items(stream)?.get(1)?)?.iter().map(entry).collect()
}

fn entry(value: &Value) -> Option<Entry> {
    let [id, fields] = items(value)? else { return None };
    let mut entry = Entry { id: id.as_text()?.parse().ok()?, ..Entry::default() };
    for [name, value] in items(fields)?.as_chunks().0 {
        let value = shorten(&show(value));
        match name.as_text()? {
            "db" => entry.database = value.parse().ok()?,
            "key" => entry.key = value,
            "op" => entry.op = value,
            "more" => entry.has_more = true,
            "expired" => {}
            _ => entry.arguments.push(value),
        }
    }
    Some(entry)
}

#[cfg(test)]
mod tests {
    use neokv_encoding::journal::Position;

    use super::*;
    use crate::scenario::Mode;

    #[test]
    fn a_loss_needs_a_cause() {
        let id = |generation, ms| {
            let position = Position { index: 1, ..Position::before_ms(clock::EPOCH_MS + ms) };
            Id { generation, position }
        };
        let mut scenario = Scenario::draw(0, None, Mode::Plain);
        scenario.faults.clear();
        scenario.data_path.journal.retention_ms = 4000;
        assert!(may_be_lost(&scenario, id(1, 10), id(1, 20), 4020));
        assert!(!may_be_lost(&scenario, id(1, 10), id(1, 20), 4019));
        assert!(!may_be_lost(&scenario, id(1, 20), id(1, 20), 9000));
        assert!(!may_be_lost(&scenario, id(1, 10), id(2, 20), 9000));
        scenario.data_path.journal.is_switched = true;
        assert!(may_be_lost(&scenario, id(1, 10), id(2, 20), 30));
    }
}
