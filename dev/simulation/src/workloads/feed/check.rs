//! The feed's invariant, checked on what all consumers have read.
//!
//! A reply claims to hold everything between two IDs. A call belongs after every ID that was
//! delivered before it, and before every `$` that was asked for after it. If replies cover that
//! window, its write must be there, and its read must equal the replayed feed somewhere in it. So a
//! CHANGESLOST excuses only the calls around it.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};

use neokv_encoding::journal::{FLUSH, Id, Position};
use neokv_encoding::slot::slot_of;

use crate::session::Call;
use crate::workloads::{Checked, leaves, violation};

/// How long a write may stay hidden from a reader, which may ask a leader that was just replaced.
const HIDDEN_MS: u64 = 1000;

/// An ID that can be sorted. Its order means something only within a generation.
type Point = (u8, Position);

fn point(id: Id) -> Point {
    (id.generation, id.position)
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Entry {
    pub id: Id,
    pub database: u32,
    pub key: String,
    pub op: String,
    pub arguments: Vec<String>,
    pub has_more: bool,
}

impl Entry {
    pub fn command(&self) -> String {
        format!("{} {} {}", self.op, self.key, self.arguments.join(" "))
    }

    fn flushes(&self, key: &str) -> bool {
        let bound = |at: usize| self.arguments.get(at).and_then(|it| it.parse().ok()).unwrap_or(0);
        self.op == FLUSH
            && self.database == 0
            && (bound(0)..bound(1)).contains(&slot_of(key.as_bytes()))
    }
}

/// An XREAD that has returned entries.
pub struct Read {
    pub after: Id,
    pub end: Id,
    call: Call,
    /// Whether it has asked for `$`.
    is_mark: bool,
    /// Whether nothing excuses it from reading to the end: no COUNT, no BLOCK and no fault.
    pub is_unlimited: bool,
    entries: Vec<Entry>,
}

impl Read {
    /// `cursor` is `None` for `$`. There must be an entry.
    pub fn new(call: Call, cursor: Option<Id>, mut entries: Vec<Entry>) -> Option<Read> {
        let (first, end) = (entries.first()?.id, entries.last()?.id);
        let after = match cursor {
            None | Some(Id::OLDEST) => Id { position: first.position.previous(), ..first },
            Some(Id { generation: 0, position }) => Id { position, ..first },
            Some(cursor) => cursor,
        };
        entries.retain(|entry| entry.op != "progress");
        Some(Read { after, end, call, is_mark: cursor.is_none(), is_unlimited: false, entries })
    }
}

/// One unit. Each of its commands is its own effect, and occurs in no other.
#[derive(Clone)]
pub struct Write {
    pub commands: Vec<String>,
    pub call: Call,
}

/// A read of a whole string or list.
pub struct Look {
    pub key: String,
    pub call: Call,
}

pub struct History {
    /// A cursor from before the first write.
    pub start: Id,
    pub reads: Vec<Read>,
    pub writes: Vec<Write>,
    pub looks: Vec<Look>,
    /// Whether requests across Regions may share a unit, as a group.
    pub has_groups: bool,
}

/// An entry, and a call that has returned it.
type Seen<'a> = (&'a Entry, &'a Call);

/// The feed, as far as any consumer has seen it.
struct Feed<'a> {
    history: &'a History,
    entries: BTreeMap<Point, Seen<'a>>,
    /// The stretches that replies cover without a gap.
    spans: Vec<(Point, Point)>,
}

/// Where a call belongs, within a span.
struct Window<'a> {
    span_start: Point,
    before: &'a Read,
    mark: &'a Read,
}

impl History {
    /// Returns how much could be checked.
    pub fn check(&self) -> Checked<String> {
        let feed = Feed::new(self)?;
        self.reads.iter().try_for_each(|read| feed.check_complete(read))?;
        let mut found = BTreeMap::<String, Vec<Seen<'_>>>::new();
        for seen in feed.entries.values() {
            found.entry(seen.0.command()).or_default().push(*seen);
        }
        self.writes.iter().try_for_each(|write| feed.check_write(write, &found))?;
        self.looks.iter().try_for_each(|look| feed.check_look(look))?;
        let calls = self.writes.iter().map(|it| &it.call);
        let calls = calls.chain(self.looks.iter().map(|it| &it.call)).filter(|it| it.is_done());
        Ok(format!(
            "{} replies with {} entries cover {} of {} acknowledged calls",
            self.reads.len(),
            feed.entries.len(),
            calls.clone().filter_map(|call| feed.window(call)).count(),
            calls.count()
        ))
    }

    /// The entries of a key that only one call has written. `None` if a gap may hide some.
    pub fn effects(&self, key: &str, call: &Call) -> Checked<Option<Vec<&Entry>>> {
        let feed = Feed::new(self)?;
        let own = feed.entries.values().map(|seen| seen.0).filter(|entry| entry.key == key);
        Ok(feed.window(call).map(|_| own.collect()))
    }

    /// The furthest reply of a generation that came before a call.
    fn before(&self, call: &Call, generation: u8) -> Option<&Read> {
        let is_before = |it: &&Read| it.end.generation == generation && it.call.precedes(call);
        self.reads.iter().filter(is_before).max_by_key(|it| it.end.position)
    }

    /// The first `$` after a call was answered.
    fn mark(&self, call: &Call) -> Option<&Read> {
        let later = self.reads.iter().filter(|it| it.is_mark && call.precedes(&it.call));
        later.min_by_key(|it| it.call.called)
    }
}

impl<'a> Feed<'a> {
    fn new(history: &'a History) -> Checked<Feed<'a>> {
        let (mut entries, mut spans) = (BTreeMap::new(), Vec::new());
        for Read { after, end, call, entries: own, .. } in &history.reads {
            let ids = [*after].into_iter().chain(own.iter().map(|it| it.id)).map(point);
            let is_forward = after.generation == end.generation && after.position <= end.position;
            if !is_forward || !ids.is_sorted_by(|one, next| one < next) {
                return violation("the IDs of the feed do not increase", [call]);
            }
            for entry in own {
                let (known, other) = *entries.entry(point(entry.id)).or_insert((entry, call));
                if known != entry {
                    return violation(
                        &format!("two entries share an ID: {}", entry.id),
                        [other, call],
                    );
                }
            }
            spans.push((point(*after), point(*end)));
        }
        spans.sort();
        spans.dedup_by(|next, span| {
            let is_joined = next.0 <= span.1;
            if is_joined {
                span.1 = span.1.max(next.1);
            }
            is_joined
        });
        Ok(Feed { history, entries, spans })
    }

    fn between(&self, after: Point, end: Point) -> impl Iterator<Item = Seen<'a>> {
        self.entries.range((Excluded(after), Included(end.max(after)))).map(|(_, seen)| *seen)
    }

    /// The start of the span that covers everything after one point and up to another.
    fn span_start(&self, after: Point, end: Point) -> Option<Point> {
        self.spans.iter().find(|span| span.0 <= after && end <= span.1).map(|span| span.0)
    }

    fn window(&self, call: &Call) -> Option<Window<'a>> {
        let mark = self.history.mark(call)?;
        let before = self.history.before(call, mark.after.generation)?;
        let span_start = self.span_start(point(before.end), point(mark.after))?;
        Some(Window { span_start, before, mark })
    }

    fn check_complete(&self, read: &Read) -> Checked {
        let mut own = read.entries.iter();
        let mut all = self.between(point(read.after), point(read.end));
        all.find(|(entry, _)| own.next() != Some(entry)).map_or(Ok(()), |(entry, other)| {
            let what = format!("a reply skips an entry: {} {}", entry.id, entry.command());
            violation(&what, [&read.call, other])
        })
    }

    fn check_write(&self, write: &Write, found: &BTreeMap<String, Vec<Seen<'a>>>) -> Checked {
        let Write { commands, call } = write;
        leaves(call)?;
        for (number, command) in commands.iter().enumerate() {
            match found.get(command).map_or(&[][..], Vec::as_slice) {
                [] if let Some(Window { before, mark, .. }) = self.window(call) => {
                    let proof = [&before.call, call, &mark.call];
                    return violation("an acknowledged write is not in the feed", proof);
                }
                [] => {}
                [(_, read)] if call.is_refused() => {
                    return violation("a refused write is in the feed", [call, read]);
                }
                [(entry, read)] if !self.is_whole(commands, number, entry) => {
                    return violation("a unit is not whole", [call, read]);
                }
                [(entry, _)] => self.check_order(call, entry.id)?,
                [(_, one), (_, other), ..] => {
                    return violation("a write is in the feed twice", [call, one, other]);
                }
            }
        }
        Ok(())
    }

    /// Whether the other commands of a unit are around the entry of one, as far as that was read.
    fn is_whole(&self, commands: &[String], number: usize, entry: &Entry) -> bool {
        let (generation, position) = point(entry.id);
        let first = u32::try_from(number).ok().and_then(|it| position.index.checked_sub(it));
        let Some(first @ 1..) = first else { return false };
        let is_there = |(index, command): (u32, &String)| {
            let at = (generation, Position { index, ..position });
            match self.entries.get(&at) {
                Some((entry, _)) => entry.command() == *command,
                None => self.span_start((generation, at.1.previous()), at).is_none(),
            }
        };
        let is_last = number + 1 == commands.len();
        (entry.has_more != is_last || is_last && self.history.has_groups)
            && (first..).zip(commands).all(is_there)
    }

    fn check_order(&self, call: &Call, id: Id) -> Checked {
        let before = self.history.before(call, id.generation);
        let mark = self.history.mark(call).filter(|it| it.after.generation == id.generation);
        let is_short = |it: &&Read| {
            let is_later = call.is_done() && call.ended + HIDDEN_MS < it.call.called;
            it.is_unlimited && is_later && point(it.end) < point(id)
        };
        if let Some(read) = self.history.reads.iter().find(is_short) {
            violation(&format!("a reply ends before an old write: {id}"), [call, &read.call])
        } else if let Some(read) = before.filter(|it| id.position <= it.end.position) {
            violation(&format!("a write is behind an earlier cursor: {id}"), [&read.call, call])
        } else if let Some(mark) = mark.filter(|it| it.after.position < id.position) {
            violation(&format!("`$` is before an acknowledged write: {id}"), [call, &mark.call])
        } else {
            Ok(())
        }
    }

    fn check_look(&self, Look { key, call }: &Look) -> Checked {
        let value = String::from_iter(leaves(call)?.into_iter().flatten());
        let Some(Window { span_start, before, mark }) = self.window(call) else { return Ok(()) };
        // After a gap only the end of a value is known, until it is replaced.
        let start = point(self.history.start);
        let mut is_exact = span_start.0 == start.0 && span_start <= start;
        let (mut replayed, mut is_in_unit) = (String::new(), false);
        let entries = self.between(span_start, point(mark.after)).map(|(entry, _)| Some(entry));
        for next in entries.chain([None]) {
            let is_cut = !is_in_unit && next.is_none_or(|it| it.id.position > before.end.position);
            if is_cut && if is_exact { value == replayed } else { value.ends_with(&replayed) } {
                return Ok(());
            }
            let Some(entry) = next else { break };
            if entry.flushes(key) || entry.key == *key && !matches!(&*entry.op, "append" | "rpush")
            {
                (replayed, is_exact) = (String::new(), true);
            }
            if entry.key == *key {
                replayed.extend(entry.arguments.iter().map(String::as_str));
            }
            is_in_unit = entry.has_more;
        }
        let what = format!("the replayed feed differs from a key: {replayed}");
        violation(&what, [&before.call, call, &mark.call])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workloads::testing::{assert_violates, call};

    const UNIT: [&str; 2] = ["5 1 set k a more", "5 2 append k b"];

    fn id(timestamp: u64, index: u32) -> Id {
        Id { generation: 1, position: Position { timestamp, lane: 0, index } }
    }

    /// Each entry is a timestamp, an index and a command.
    fn read(at: u64, after: Option<u64>, entries: &[&str]) -> Read {
        let entries = entries.iter().map(|text| {
            let words = Vec::from_iter(text.trim_end_matches(" more").split(' ').map(String::from));
            Entry {
                id: id(words[0].parse().unwrap(), words[1].parse().unwrap()),
                database: 0,
                op: words[2].clone(),
                key: words[3].clone(),
                arguments: words[4..].into(),
                has_more: text.ends_with(" more"),
            }
        });
        Read::new(call(at..at + 1, "[]"), after.map(|it| id(it, 0)), entries.collect()).unwrap()
    }

    /// A unit with this reply and a look, between `$` at 2 and at 8. The feeds are read afterwards.
    fn check(reply: &str, value: &str, after: u64, feeds: &[&[&str]]) -> Checked {
        let mut reads = vec![read(0, None, &["2 0 progress "]), read(30, None, &["8 0 progress "])];
        let whole = |feed: &&[&str]| read(40, Some(after), &[feed, &["20 1 set x y"][..]].concat());
        reads.extend(feeds.iter().map(whole));
        let commands = vec!["set k a".into(), "append k b".into()];
        let writes = vec![Write { commands, call: call(10..11, reply) }];
        let looks = vec![Look { key: "k".into(), call: call(20..21, &format!("{value:?}")) }];
        History { start: id(2, 0), reads, writes, looks, has_groups: false }.check().map(drop)
    }

    #[test]
    fn only_an_unknown_outcome_or_a_gap_excuses_a_missing_write() {
        assert_eq!(check("[]", "ab", 2, &[&UNIT]), Ok(()));
        assert_eq!(check("?", "", 2, &[&[]]), Ok(()));
        assert_eq!(check("[]", "ab", 6, &[&[]]), Ok(()));
        assert_violates(check("[]", "ab", 2, &[&[]]), "an acknowledged write is not", 3);
        assert_violates(check("refused", "", 2, &[&UNIT]), "a refused write", 2);
    }

    #[test]
    fn replies_must_agree() {
        assert_violates(check("?", "", 2, &[&UNIT, &[]]), "a reply skips", 2);
        assert_violates(check("?", "", 2, &[&UNIT, &["5 1 set k c"]]), "two entries share", 2);
    }

    #[test]
    fn a_unit_is_there_once_whole_and_in_its_window() {
        for (feed, what, calls) in [
            (&[UNIT[1], UNIT[0]][..], "the IDs", 1),
            (&[UNIT[0], UNIT[1], "6 1 set k a"], "a write is in the feed twice", 3),
            (&[UNIT[0]], "a unit is not whole", 2),
            (&["5 1 set k a", UNIT[1]], "a unit is not whole", 2),
            (&["1 1 set k a more", "1 2 append k b"], "a write is behind", 2),
            (&["9 1 set k a more", "9 2 append k b"], "`$` is before", 2),
        ] {
            assert_violates(check("[]", "ab", 1, &[feed]), what, calls);
        }
    }

    #[test]
    fn a_look_equals_the_replay_between_two_units() {
        assert_violates(check("[]", "a", 2, &[&UNIT]), "the replayed feed differs", 3);
        assert_violates(check("?", "ab", 2, &[&[]]), "the replayed feed differs", 3);
        let flushed = |flush| check("[]", "c", 2, &[&[UNIT[0], UNIT[1], flush, "7 1 append k c"]]);
        assert_eq!(flushed("6 1 flush  0 16384"), Ok(()));
        assert_violates(flushed("6 1 flush  0 1"), "the replayed feed differs", 3);
    }
}
