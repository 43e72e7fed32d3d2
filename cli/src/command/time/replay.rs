//! Applies a lineage to an empty store, and tracks which keys are what they really were.

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::hlc;
use neokv_encoding::key::UserKey;
use neokv_encoding::raft::Payload;
use neokv_encoding::region::{Descriptor, RegionState};
use neokv_encoding::slot::{SlotRange, slot_of};
use neokv_encoding::spanning::{RowKey, lock_bounds};
use neokv_engine::{Engine, Options};
use neokv_inspect::Source;
use neokv_inspect::key_dump::{self, KeyRows};
use neokv_redis::command::table;
use neokv_redis::keyspace::lock_index::LockIndex;
use tempfile::TempDir;

use super::ELEMENTS;
use super::lineage::{Change, Lineage, Step};
use crate::command::changed_rows::COMPARED;
use crate::command::get::{Got, get};
use crate::command::raft::entry;
use crate::error::CliError;

/// Whether a command that succeeds leaves its keys the same whatever they were before.
fn overwrites(words: &[Bytes]) -> bool {
    let overwrites = table::find_logged(words).and_then(|command| command.overwrites);
    overwrites.is_some_and(|overwrites| overwrites(words))
}

/// An empty store that gets the entries of a log, and which of its keys are what they really were.
pub(super) struct Replay {
    // Dropped in this order.
    engine: Engine,
    _dir: TempDir,
    locks: Arc<LockIndex>,
    pub(super) clock: u64,
    /// Whether the Region was empty before the log's first entry.
    is_whole: bool,
    /// The slots that each merge since has brought, with rows that no entry here explains.
    merged: Vec<SlotRange>,
    /// For a namespace that is known to have been emptied, how many merges came before that.
    emptied: BTreeMap<u32, Option<usize>>,
    /// Whether keys that were written since are known, by namespace and name.
    known: BTreeMap<(u32, Bytes), bool>,
}

impl Replay {
    pub(super) fn new(lineage: &Lineage) -> Result<Replay, CliError> {
        let failed =
            |why: &dyn ToString| CliError::local("create a temporary store", why.to_string());
        let dir = tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir();
        let dir = dir.map_err(|why| failed(&why))?;
        let engine = Engine::open(dir.path(), &Options::default()).map_err(|why| failed(&why))?;
        Ok(Replay {
            locks: LockIndex::of(&engine).map_err(|why| failed(&why))?,
            engine,
            _dir: dir,
            clock: 0,
            is_whole: lineage.is_whole,
            merged: Vec::new(),
            emptied: BTreeMap::new(),
            known: BTreeMap::new(),
        })
    }

    pub(super) fn apply(&mut self, step: &Step) -> Result<(), CliError> {
        let entry = &step.entry;
        if !entry.problems.is_empty() || step.follows_gap {
            self.forget();
        }
        if let Some(Change::Merge { slots, clock, .. }) = step.change {
            self.known.retain(|(_, key), _| !slots.contains(slot_of(key)));
            self.merged.push(slots);
            self.clock = hlc::merge(self.clock, clock);
        }
        let Some(Payload::Command { epoch, command }) = &entry.payload else { return Ok(()) };
        let knows_all = self.is_whole && self.merged.is_empty();
        if !knows_all {
            self.drop_locks()?;
        }
        // A frozen Region turns everything away, as this one did.
        let is_refused = step.is_refused();
        let state = if is_refused { RegionState::Merging } else { RegionState::Normal };
        let region =
            Descriptor { id: 0, slots: step.slots, epoch: *epoch, peers: Vec::new(), state };
        let succeeded =
            neokv_redis::node::replay::apply(&self.engine, region, &mut self.clock, command)
                .map_err(|why| CliError::local(format!("apply entry {}", entry.index), why))?;
        if is_refused {
            return Ok(());
        }
        // An entry ends early when its commands have written or answered much. So after a command
        // on an unknown value nobody can tell whether the others were carried out.
        // An evaluated entry has one outcome, and needs a clock that a partial replay may lack.
        let evaluated = entry::evaluated_at(entry).map(|_| succeeded.first() == Some(&true));
        let mut is_known = evaluated != Some(false);
        let commands = if knows_all { &[] } else { entry::commands(entry) };
        for (position, command) in commands.iter().enumerate() {
            let keys = entry::keys(command);
            let succeeded = evaluated.unwrap_or(succeeded.get(position) == Some(&true));
            is_known &= !entry::has_unnamed_keys(command);
            is_known &= (succeeded && overwrites(entry::words(command)))
                || keys.iter().all(|key| self.knows(key));
            for namespace in entry::flushed(command) {
                self.known.retain(|(other, _), _| *other != namespace);
                self.emptied
                    .insert(namespace, (is_known && succeeded).then_some(self.merged.len()));
            }
            self.known.extend(keys.into_iter().map(|key| ((key.namespace, key.key), is_known)));
        }
        Ok(())
    }

    /// Deletes all locks, because the entries that release them may be missing.
    fn drop_locks(&mut self) -> Result<(), CliError> {
        for row in self.locks.rows(lock_bounds(SlotRange::ALL)) {
            if let Ok(RowKey::Lock(user)) = RowKey::decode(&row) {
                self.known.insert((user.namespace, user.key), false);
            }
            let mut batch = self.engine.batch();
            batch.delete(Family::Expire, row);
            let written = self.engine.write_behind(vec![batch]);
            written.map_err(|why| CliError::local("delete a lock", why.to_string()))?;
        }
        Ok(())
    }

    /// An entry that is missing or cannot be read may have written any key.
    fn forget(&mut self) {
        self.is_whole = false;
        self.emptied.clear();
        self.known.clear();
    }

    fn knows(&self, user: &UserKey) -> bool {
        let known = self.known.get(&(user.namespace, user.key.clone()));
        let empty_at =
            self.emptied.get(&user.namespace).copied().unwrap_or(self.is_whole.then_some(0));
        let merged_since = empty_at.and_then(|merges| self.merged.get(merges..));
        let was_empty =
            merged_since.is_some_and(|all| !all.iter().any(|it| it.contains(user.slot)));
        known.copied().unwrap_or(was_empty)
    }

    /// The store as of some time, if the key is known.
    fn source(&self, user: &UserKey, now_ms: u64) -> Result<Option<Source>, CliError> {
        Ok(self.knows(user).then(|| Source::of_engine(&self.engine, now_ms)).transpose()?)
    }

    pub(super) fn value(&self, user: &UserKey, now_ms: u64) -> Result<Option<Got>, CliError> {
        self.source(user, now_ms)?.map(|source| get(user.clone(), ELEMENTS, &source)).transpose()
    }

    pub(super) fn dump(&self, user: &UserKey) -> Result<Option<KeyRows>, CliError> {
        let source = self.source(user, hlc::ms(self.clock))?;
        Ok(source
            .map(|source| key_dump::read_stored(&source, user.clone(), COMPARED))
            .transpose()?)
    }
}
