//! The two sides of an export, as the [comparison](crate::compare) lists and reads them.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use neokv_encoding::journal::{Change, Id};
use neokv_inspect::show;
use neokv_resp::client::{Value, decode};

use super::deadline;
use super::expiring::Expiring;
use super::exporter::{Exporter, FEED_WAIT, Replay};
use super::halt::{Halt, Result, failed, not_cut_over, too_slow};
use super::nodes;
use super::origin::each_key;
use crate::compare::sides::{KEY_BYTES, Key, MAX_WRITTEN_BYTES, Request, Rules, Side, Sides};
use crate::compare::{BATCH_KEYS, Comparison};
use crate::redis::is_about_value;

/// The least time for which a scan goes on between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_secs(2);

/// An export during its comparison.
pub(super) struct Export<'e, 'o, 'a> {
    pub exporter: &'e mut Exporter<'o, 'a>,
    /// Its position is what the target had when the last round began.
    pub replay: Replay<'static>,
    is_dry_run: bool,
    /// Every key that may have a deadline.
    pub expiring: Expiring,
    round_began: Instant,
    /// Set when the scan goes on after a round.
    next_round: Option<Instant>,
    /// When the fence must be lifted, once this run has set it.
    pub pause_end: Option<Instant>,
}

impl<'e, 'o, 'a> Comparison<Export<'e, 'o, 'a>> {
    /// Compares all keys of both sides, and those that are written meanwhile.
    pub(super) fn of_export(
        exporter: &'e mut Exporter<'o, 'a>,
        replay: Replay<'static>,
        is_dry_run: bool,
    ) -> Result<Self> {
        let nodes = &mut exporter.target.nodes;
        let rules = Rules {
            max_element_size: usize::MAX,
            skips_unsupported: false,
            allows_uncompared: false,
            allows_rounding: !nodes.is_neokv,
            target_deadline: if nodes.is_neokv { |ms| ms } else { deadline::unshifted },
        };
        let expiring = Expiring::default();
        let sides = Export {
            exporter,
            replay,
            is_dry_run,
            expiring,
            round_began: Instant::now(),
            next_round: None,
            pause_end: None,
        };
        let mut comparison = Comparison::new(sides, rules);
        comparison.scan_cut()?;
        comparison.scan_masters()?;
        comparison.end_scans().map(|()| comparison)
    }

    /// Lists the source. Unlike SCAN, a cut has the expired keys that the target still holds.
    fn scan_cut(&mut self) -> Result<()> {
        let (cut, scope) = (self.sides.exporter.origin.cut()??, self.sides.exporter.scope.clone());
        let mut batch = BTreeSet::new();
        each_key(&cut.keyspace, &scope, |key, elements| {
            let mut has_expiring_fields = false;
            elements.elements_with_expiry(|_, expire_ms| {
                has_expiring_fields |= expire_ms.is_some();
                Ok::<(), Halt>(())
            })?;
            if has_expiring_fields || key.expire_ms.is_some() {
                self.sides.expiring.insert(key.database, &key.name, has_expiring_fields)?;
            }
            batch.insert((key.database, key.name.clone()));
            if batch.len() < BATCH_KEYS {
                return Ok(());
            }
            self.source_keys(&std::mem::take(&mut batch))
        })?;
        self.source_keys(&batch)
    }

    /// Lists the target.
    fn scan_masters(&mut self) -> Result<()> {
        for database in self.sides.exporter.target.nodes.databases()? {
            for master in self.sides.exporter.target.nodes.masters() {
                let mut cursor = "0".to_owned();
                while !self.is_full() {
                    let (nodes, names);
                    nodes = &mut self.sides.exporter.target.nodes;
                    (cursor, names) = nodes.page((master, database), &[b"SCAN"], &cursor)?;
                    self.target_keys(database, names)?;
                    if cursor == "0" {
                        break;
                    }
                }
            }
        }
        Ok(())
    }
}

impl Export<'_, '_, '_> {
    /// Fails if the source has refused writes for too long.
    pub(super) fn check_pause(&self) -> Result<()> {
        if self.pause_end.is_none_or(|end| Instant::now() < end) {
            return Ok(());
        }
        Err(too_slow("--max-pause has passed during the last comparison"))
    }

    fn read_source(&mut self, database: u64, requests: &[Request<'_>]) -> Result<Vec<Value>> {
        let Exporter { origin, scope, .. } = self.exporter;
        let stored = scope.databases.iter().find(|(_, index)| u64::from(**index) == database);
        // The target may have more databases than the source.
        let Some((&stored, _)) = stored else { return Ok(vec![Value::Nil; requests.len()]) };
        let unread = |why: String| {
            let hint = "check it with neoctl doctor";
            Halt::from(failed("failed to read the keys", "the source", why, hint))
        };
        let args =
            |it: &Request<'_>| it.words.iter().copied().map(Bytes::copy_from_slice).collect();
        let commands: Vec<Vec<Bytes>> = requests.iter().map(args).collect();
        let replies = origin.run(stored, &commands).map_err(unread)?;
        let decoded = replies.into_iter().zip(requests).map(|(reply, request)| {
            let is_dump = request.words.first().is_some_and(|name| *name == b"DUMP");
            let why = match decode(&mut BytesMut::from(&reply[..])) {
                Ok(Some(Value::Error(why))) if !is_dump && !is_about_value(&why) => why,
                Ok(Some(reply)) => return Ok(reply),
                _ => "the reply is malformed".to_owned(),
            };
            Err(unread(format!("key {}: {why}", show::quoted(request.key))))
        });
        decoded.collect()
    }

    /// The keys of the changes after `cursor`, at least up to `end`.
    fn written(&mut self, mut cursor: Id, end: Id) -> Result<BTreeSet<Key>> {
        let (mut keys, mut bytes) = (BTreeSet::new(), 0);
        let give_up = |why| {
            let hint = "keep export --follow running, and run the cut-over again at a quieter time";
            Err(not_cut_over("failed to compare both sides", "the source", why, hint))
        };
        while cursor.position < end.position || cursor.generation != end.generation {
            let page = self.exporter.origin.read(cursor, FEED_WAIT)??;
            for Change { effect, .. } in &page.changes {
                let Some(database) = self.exporter.scope.database(effect) else { continue };
                if effect.flushed().is_some() {
                    return give_up("a database was flushed meanwhile");
                }
                let mut words = effect.command();
                if deadline::argument(&mut words).is_some() {
                    let is_of_fields = words.first().is_some_and(|name| name == "hpexpireat");
                    self.expiring.insert(database, effect.key(), is_of_fields)?;
                }
                if keys.insert((database, effect.key().to_vec())) {
                    bytes += KEY_BYTES + effect.key().len();
                }
            }
            if bytes > MAX_WRITTEN_BYTES {
                return give_up("keys are written faster than they can be compared");
            }
            cursor.position = page.end;
        }
        Ok(keys)
    }
}

impl Sides for Export<'_, '_, '_> {
    type Error = Halt;

    fn read(&mut self, side: Side, database: u64, requests: &[Request<'_>]) -> Result<Vec<Value>> {
        self.check_pause()?;
        match side {
            Side::Source => self.read_source(database, requests),
            Side::Target => {
                let requests = requests.iter().map(|it| nodes::Request::routed(it.key, &it.words));
                self.exporter.target.nodes.pipeline(database, requests)
            }
        }
    }

    fn has_field_expiry(&mut self) -> Result<bool> {
        self.exporter.target.nodes.has_field_expiry()
    }

    fn catch_up(&mut self) -> Result<BTreeSet<Key>> {
        let known = self.replay.applied;
        (self.round_began, self.next_round) = (Instant::now(), None);
        let end = if self.is_dry_run {
            // It applies nothing, so a key counts as written until another exporter has applied it.
            self.replay = self.exporter.resume(known)?;
            self.exporter.origin.now()??
        } else {
            self.exporter.catch_up(&mut self.replay)?;
            self.replay.applied.cursor
        };
        self.written(known.cursor, end)
    }

    fn is_round_due(&mut self) -> bool {
        // The scan gets at least half of the time, even if every round reads a large, busy key.
        let (now, interval) = (Instant::now(), ROUND_INTERVAL.max(self.round_began.elapsed()));
        now >= *self.next_round.get_or_insert(now + interval)
    }

    fn show(&mut self, text: &str) {
        self.exporter.target.status.show(|| text.to_owned());
    }

    fn note(&mut self, text: &str) {
        self.exporter.target.status.note(text);
    }
}
