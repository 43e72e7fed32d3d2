//! The source's commands and transactions whose keys are in several slots.
//!
//! An import can apply many that the target refuses from clients, so the application would break
//! only after the cut-over. Examples are therefore stored beside the first position key. They are
//! judged when they are read, because the operator may have changed the target by then.

use bytes::Bytes;
use neokv_encoding::slot::slot_of;
use neokv_inspect::show;
use neokv_redis::command::declare::Role;
use neokv_redis::command::declare::keys::keys;
use neokv_redis::command::table;

use super::target::Target;
use crate::error::MigrateError;
use crate::target::Survey;

/// Maximum number of examples. The widest are kept, as the most likely to cross Regions.
const MAX_SPANS: usize = 64;

/// Bytes of a key that an example shows.
const KEY_BYTES: usize = 64;

/// How a source replicates expiry. It wraps these into one transaction with the command that found
/// the keys expired, which may be a SCAN.
const EXPIRY: [&str; 3] = ["del", "unlink", "hdel"];

/// One example.
pub(crate) struct Span {
    /// The lowest and the highest slot of its keys.
    low: u16,
    high: u16,
    /// The command and those two keys, in words.
    text: String,
}

/// Which keys the target lets a client use together.
pub(crate) struct Placement {
    is_cluster_mode: bool,
    /// Whether the keys of a request may be in several Regions.
    may_span: bool,
    /// The first slot of each Region.
    starts: Vec<u16>,
}

impl Placement {
    pub(super) fn read(
        target: &mut Target<'_>,
        survey: &Survey,
    ) -> Result<Placement, MigrateError> {
        let info = target.require(0, &[b"INFO", b"cluster", b"neokv"])?;
        let info = info.as_text().unwrap_or_default();
        Ok(Placement {
            is_cluster_mode: info.contains("cluster_enabled:1"),
            may_span: info.contains("cross_region_enabled:1"),
            starts: survey.regions.iter().map(|(slots, _)| slots.start).collect(),
        })
    }

    /// What the keys of one command must share, if anything.
    pub(crate) fn unit(&self) -> Option<&'static str> {
        if self.is_cluster_mode {
            return Some("slot");
        }
        (!self.may_span && self.starts.iter().any(|start| *start > 0)).then_some("Region")
    }

    /// Why the target refuses this command from a client, if it does.
    pub(crate) fn refusal(&self, Span { low, high, text }: &Span) -> Option<String> {
        let unit = self.unit()?;
        let crosses = self.is_cluster_mode || self.starts.iter().any(|it| low < it && it <= high);
        crosses.then(|| {
            format!(
                "the source ran {text}; the target answers CROSSSLOT to that, because the keys \
                 are not in one {unit}"
            )
        })
    }
}

/// The keys with the lowest and the highest slot so far.
#[derive(Default)]
struct Extremes(Option<[(u16, Bytes); 2]>);

impl Extremes {
    fn add(&mut self, key: &Bytes) {
        let slot = slot_of(key);
        match &mut self.0 {
            None => self.0 = Some([(slot, key.clone()), (slot, key.clone())]),
            Some([low, _]) if slot < low.0 => *low = (slot, key.clone()),
            Some([_, high]) if slot > high.0 => *high = (slot, key.clone()),
            Some(_) => {}
        }
    }
}

/// Collects the examples of one master's stream.
pub(super) struct Spans {
    /// None lies within another.
    pub examples: Vec<Span>,
    /// The database that the stream has selected.
    database: Option<u64>,
    transaction: Option<Extremes>,
}

impl Spans {
    /// What is stored, for a stream that goes on at the target's oldest position.
    pub(super) fn read(target: &mut Target<'_>) -> Result<Spans, MigrateError> {
        let parse = |line: &str| {
            let mut words = line.splitn(3, ' ');
            let (low, high) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
            Some(Span { low, high, text: words.next()?.to_owned() })
        };
        let examples = target.spans()?.lines().filter_map(parse).collect();
        let database = target.oldest().map(|record| record.mark.database);
        Ok(Spans { examples, database, transaction: None })
    }

    pub(super) fn store(&self, target: &mut Target<'_>) -> Result<(), MigrateError> {
        let lines = self.examples.iter().map(|it| format!("{} {} {}", it.low, it.high, it.text));
        target.store_spans(&lines.collect::<Vec<_>>().join("\n"))
    }

    /// Takes the next command, of an import of one database or of all. Returns whether the examples
    /// have changed.
    pub(super) fn note(&mut self, words: &[Bytes], only: Option<u64>) -> bool {
        let Ok((_, command)) = table::find(words) else { return false };
        if command.is(Role::Selects) {
            self.database = words.get(1).and_then(|it| str::from_utf8(it).ok()?.parse().ok());
        } else if command.is(Role::BeginsTransaction) {
            self.transaction = Some(Extremes::default());
        } else if command.is(Role::RunsTransaction) {
            return self.transaction.take().is_some_and(|keys| self.add(None, keys));
        }
        if !command.is_write() || (only.is_some() && only != self.database) {
            return false;
        }
        let has_several = keys(command.keys, words).nth(1).is_some();
        match &mut self.transaction {
            Some(extremes) if has_several || !EXPIRY.contains(&command.name) => {
                keys(command.keys, words).for_each(|key| extremes.add(key));
                false
            }
            None if has_several => {
                let mut extremes = Extremes::default();
                keys(command.keys, words).for_each(|key| extremes.add(key));
                self.add(Some(command.name), extremes)
            }
            _ => false,
        }
    }

    /// Adds the example of a command, or without a name that of a transaction, if it is needed.
    fn add(&mut self, name: Option<&str>, keys: Extremes) -> bool {
        let Some([(low, first), (high, second)]) = keys.0 else { return false };
        if low == high || self.examples.iter().any(|it| it.low <= low && high <= it.high) {
            return false;
        }
        let at = self.examples.partition_point(|it| it.high.abs_diff(it.low) >= high - low);
        if at >= MAX_SPANS {
            return false;
        }
        let name = name.map_or("a transaction or script".to_owned(), str::to_uppercase);
        let shown = |key: &[u8]| show::quoted(key.get(..KEY_BYTES).unwrap_or(key));
        let text = format!("{name} on {} and {}", shown(&first), shown(&second));
        self.examples.insert(at, Span { low, high, text });
        self.examples
            .retain(|it| it.low < low || high < it.high || (it.low, it.high) == (low, high));
        self.examples.truncate(MAX_SPANS);
        true
    }
}
