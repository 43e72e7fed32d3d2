//! The steps of a transaction that spans Regions, as apply runs them. No client can send them.
//!
//! `neokv_redis::server::spanning` has the protocol, and [`neokv_encoding::spanning`] the rows. The
//! leader evaluates every step. So one that writes nothing is confirmed by a quorum too, and one
//! that is malformed never enters the log.

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::hlc;
use neokv_encoding::journal::Effect;
use neokv_encoding::key::UserKey;
use neokv_encoding::level::SPANNING;
use neokv_encoding::spanning::{
    TransactionId, Writes, is_committed, pending_record, region_lock, region_lock_namespace,
};
use neokv_resp::Reply;

use super::declare::{Role, commands};
use super::{Args, Command, CommandResult};
use crate::error::CommandError;
use crate::keyspace::{Tx, journal};
use crate::number;

/// Their scope keeps them from a Region that is frozen, or has changed since they were proposed.
pub(crate) const COMMANDS: &[Command] = commands! { Server, level: SPANNING;
    "txnbegin", -2, Write(apply), [Write Fast], "7.2.0", "O(N) for N keys",
        "Write a pending record, and lock all of these keys or none.",
        scope: Some(Slot(|_| None)),
        roles: &[Coordinates];
    "txnlock", -3, Write(apply), [Write Fast], "7.2.0", "O(N) for N keys",
        "Lock all of these keys or none.",
        scope: Some(Slot(|_| None)),
        roles: &[Coordinates];
    "txncommit", 6, Write(apply), [Write Fast], "7.2.0", "O(N) for N rows",
        "Store the writes in a pending record, and resolve the keys of its Region.",
        scope: Some(Slot(|_| None)),
        roles: &[Coordinates];
    "txnresolve", 4, Write(apply), [Write Fast], "7.2.0", "O(N) for N rows",
        "Replace the locks of a committed transaction by its writes.",
        scope: Some(Slot(|_| None)),
        roles: &[Coordinates];
    "txnforget", 2, Write(apply), [Write Fast], "7.2.0", "O(1)",
        "Delete a record whose keys are all resolved.",
        scope: Some(Slot(|_| None)),
        roles: &[Coordinates];
    "txnabort", 2, Write(apply), [Write Fast], "7.2.0", "O(1)",
        "Delete a pending record, or return a committed one.",
        scope: Some(Slot(|_| None)),
        roles: &[Coordinates];
    "txnrelease", -3, Write(apply), [Write Fast], "7.2.0", "O(N) for N keys",
        "Delete the locks of a transaction that cannot commit.",
        scope: Some(Slot(|_| None)),
        roles: &[Coordinates];
};

/// What a Region does for a transaction. Keys are given by their rows in `metadata`.
///
/// The reply is nil if the step is refused, and else the Region's clock. Only an Abort that finds
/// a committed record returns that instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// At the home: writes the pending record, and locks keys. Refused if one is locked.
    Begin(Vec<Bytes>),
    /// Locks further keys. Refused if one is locked, or another transaction has a Region lock.
    /// A Region lock is taken whatever keys are locked, and may be taken again.
    Lock(Vec<Bytes>),
    /// At the home: the decision. Refused unless the record is pending.
    Commit(Writes, Journaled),
    /// Writes changes and unlocks their keys. With the home's journal clock after the Commit.
    Resolve(Writes, u64),
    /// At the home: deletes the committed record.
    Forget,
    /// At the home: deletes the pending record. Refused if there is no record.
    Abort,
    /// Unlocks keys without a change.
    Release(Vec<Bytes>),
}

/// What a Commit adds to the change journal of its home.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Journaled {
    /// That of all its Regions; 0 if the journal was off at the home.
    pub generation: u8,
    /// The latest journal clock of its Regions.
    pub clock: u64,
    /// The effects on all its keys.
    pub effects: Bytes,
}

impl Command {
    /// Whether it is a [`Step`].
    #[inline]
    pub fn is_step(&self) -> bool {
        self.scope.is_some() && self.is(Role::Coordinates)
    }
}

impl Step {
    /// The command that takes this step for a transaction.
    pub fn words(&self, id: TransactionId) -> Vec<Bytes> {
        let text = |number: u64| Bytes::from(number.to_string());
        let (name, rest) = match self {
            Step::Begin(keys) => ("txnbegin", keys.clone()),
            Step::Lock(keys) => ("txnlock", keys.clone()),
            Step::Commit(writes, Journaled { generation, clock, effects }) => {
                let (writes, generation) = (writes.encode().into(), text((*generation).into()));
                ("txncommit", vec![writes, text(*clock), generation, effects.clone()])
            }
            Step::Resolve(writes, clock) => {
                ("txnresolve", vec![writes.encode().into(), text(*clock)])
            }
            Step::Forget => ("txnforget", Vec::new()),
            Step::Abort => ("txnabort", Vec::new()),
            Step::Release(keys) => ("txnrelease", keys.clone()),
        };
        [name.into(), id.encode().into()].into_iter().chain(rest).collect()
    }

    /// The reverse of [`Step::words`]; `None` for any other words.
    pub fn parse(words: &Args) -> Option<(TransactionId, Step)> {
        let [name, id, rest @ ..] = words else { return None };
        let number = |word: &Bytes| number::positive_count(word).ok();
        let writes = |word| Writes::decode(word).ok().flatten();
        let step = match (&name[..], rest) {
            (b"txnbegin", keys) => Step::Begin(keys.to_vec()),
            (b"txnlock", [_, ..]) => Step::Lock(rest.to_vec()),
            (b"txncommit", [record, clock, generation, effects]) => {
                let (clock, generation) = (number(clock)?, number(generation)?.try_into().ok()?);
                let effects = effects.clone();
                Step::Commit(writes(record)?, Journaled { generation, clock, effects })
            }
            (b"txnresolve", [record, clock]) => Step::Resolve(writes(record)?, number(clock)?),
            (b"txnforget", []) => Step::Forget,
            (b"txnabort", []) => Step::Abort,
            (b"txnrelease", [_, ..]) => Step::Release(rest.to_vec()),
            _ => return None,
        };
        Some((TransactionId::decode(id).ok()?, step))
    }

    /// The keys that it names. Those of a Commit may be in other Regions.
    pub fn keys(&self) -> Vec<UserKey> {
        let rows = match self {
            Step::Begin(keys) | Step::Lock(keys) | Step::Release(keys) => keys.iter().collect(),
            _ => Vec::from_iter(self.writes().iter().flat_map(|it| &it.changes).map(|it| &it.key)),
        };
        rows.into_iter().filter_map(|row| UserKey::decode_metadata(row).ok()).collect()
    }

    /// The writes that it carries. Its entry must be stamped at or after their clock.
    pub fn writes(&self) -> Option<&Writes> {
        let (Step::Commit(writes, _) | Step::Resolve(writes, _)) = self else { return None };
        Some(writes)
    }
}

/// Whether these words are a step that others may be waiting for.
pub(crate) fn frees_locks(words: &Args) -> bool {
    Step::parse(words).is_some_and(|(_, step)| !matches!(step, Step::Begin(_) | Step::Lock(_)))
}

/// Whether a transaction has its clock from before a Region's was rewound. Its versions are then
/// below the Region's, and its time would undo the rewind.
pub(crate) fn predates_rewind(transaction: u64, region: u64) -> bool {
    hlc::era(transaction) < hlc::era(region)
        && hlc::ms(transaction) >= hlc::ms(region) + hlc::MIN_REWIND_MS
}

fn apply(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    let (id, step) = Step::parse(args).ok_or(CommandError::Syntax)?;
    let is_for_home = !matches!(step, Step::Lock(_) | Step::Resolve(..) | Step::Release(_));
    if is_for_home && !tx.view().slots().contains(id.home) {
        return Err(CommandError::Syntax);
    }
    let is_done = match step {
        Step::Begin(keys) => begin(tx, id, &keys)?,
        Step::Lock(keys) => lock(tx, id, &keys)?,
        Step::Commit(writes, journaled) => commit(tx, id, writes, journaled)?,
        Step::Resolve(writes, journal_clock) => {
            // A repeated Resolve writes no row, so it is not logged, and must change nothing else.
            if resolve(tx, id, &writes)? {
                let is_stale = predates_rewind(writes.clock, tx.clock());
                let journal_clock = if is_stale { 0 } else { journal_clock };
                tx.journal().0.record_spanning(journal_clock, &[]);
            }
            true
        }
        Step::Abort => match record(tx, id)? {
            Some(found) if is_committed(&found) => return Ok(Reply::Bulk(found)),
            pending => pending.map(|_| tx.put_transaction(id, None)).is_some(),
        },
        Step::Forget => {
            tx.put_transaction(id, None);
            true
        }
        Step::Release(keys) => release(tx, id, &keys).map(|()| true)?,
    };
    Ok(if is_done { Reply::count(tx.clock()) } else { Reply::Nil })
}

fn begin(tx: &mut Tx<'_>, id: TransactionId, keys: &[Bytes]) -> Result<bool, CommandError> {
    let has_begun = record(tx, id)?.is_none() && lock(tx, id, keys)?;
    if has_begun {
        tx.put_transaction(id, Some(pending_record()));
    }
    Ok(has_begun)
}

fn lock(tx: &mut Tx<'_>, id: TransactionId, keys: &[Bytes]) -> Result<bool, CommandError> {
    let Some(first) = keys.first() else { return Ok(true) };
    // All keys of a transaction belong to databases of one namespace.
    let whole = region_lock_namespace(first);
    let namespace = whole.unwrap_or(own_key(tx, first)?.namespace);
    let own_lock = region_lock(tx.view().slots().start, namespace, id);
    if whole.is_some() && keys != [&own_lock[..]] {
        return Err(CommandError::Syntax);
    } else if tx.view().region_locks(namespace)?.iter().any(|it| *it != own_lock) {
        return Ok(false);
    }
    let keys = keys.iter().map(|key| own_key(tx, key)).collect::<Result<Vec<_>, _>>()?;
    for key in keys.iter().filter(|_| whole.is_none()) {
        if tx.view().holder(key)?.is_some() {
            return Ok(false);
        }
    }
    keys.iter().for_each(|key| tx.lock(key, id));
    Ok(true)
}

fn commit(
    tx: &mut Tx<'_>,
    id: TransactionId,
    Writes { clock, changes }: Writes,
    mut journaled: Journaled,
) -> Result<bool, CommandError> {
    let is_pending = record(tx, id)?.is_some_and(|record| !is_committed(&record));
    let head = journal::head(tx.view().read(), tx.view().slots())?;
    // A journal that has started since the locks were taken would miss the effects.
    if !is_pending || head.is_on && head.generation != journaled.generation {
        return Ok(false);
    }
    let mut effects = Vec::new();
    while !journaled.effects.is_empty() {
        effects.push(Effect::take(&mut journaled.effects).map_err(|_| CommandError::Syntax)?);
    }
    let (own, others) = changes.into_iter().partition(|it| own_key(tx, &it.key).is_ok());
    resolve(tx, id, &Writes { clock, changes: own })?;
    tx.put_transaction(id, Some(Writes { clock, changes: others }.encode()));
    tx.journal().0.record_spanning(journaled.clock, &effects);
    Ok(true)
}

/// Returns whether any of the keys was still locked.
fn resolve(tx: &mut Tx<'_>, id: TransactionId, writes: &Writes) -> Result<bool, CommandError> {
    assert!(tx.clock() > writes.clock, "a later command could reuse a transaction's version");
    let mut has_written = false;
    for change in &writes.changes {
        let key = own_key(tx, &change.key)?;
        let is_unresolved = tx.view().holder(&key)? == Some(id);
        if is_unresolved {
            tx.write_change(&key, change)?;
            tx.unlock(&key);
            has_written = true;
        }
    }
    Ok(has_written)
}

fn release(tx: &mut Tx<'_>, id: TransactionId, keys: &[Bytes]) -> Result<(), CommandError> {
    for key in keys {
        let key = own_key(tx, key)?;
        if tx.view().holder(&key)?.is_some_and(|holder| holder == id) {
            tx.unlock(&key);
        }
    }
    Ok(())
}

fn record(tx: &Tx<'_>, id: TransactionId) -> Result<Option<Bytes>, CommandError> {
    let record = tx.view().read().get(Family::Expire, &id.record_key())?;
    Ok(record.as_deref().map(Bytes::copy_from_slice))
}

/// The key of a row in `metadata`, which must be in the Region.
fn own_key(tx: &Tx<'_>, row: &[u8]) -> Result<UserKey, CommandError> {
    let key = UserKey::decode_metadata(row).ok();
    key.filter(|key| tx.view().slots().contains(key.slot)).ok_or(CommandError::Syntax)
}

#[cfg(test)]
mod tests;
