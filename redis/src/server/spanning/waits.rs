//! Waiting for locked keys, on the store that is about to run a request.
//!
//! The request itself checks the locks, and comes back if it meets one. Waiting beforehand spares
//! it that, and gives it a **claim**: no transaction locks the key again until it has had its turn.

use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::{UserKey, decode_metadata_prefix, prefix_end};
use neokv_encoding::slot::SlotRange;
use neokv_encoding::spanning::{
    TransactionId, lock_bounds, lock_key, locked_key, region_lock_namespace, region_lock_prefix,
};
use neokv_engine::Read;
use neokv_raftstore::Region;
use tokio::time::{Instant, timeout, timeout_at};

use crate::command::declare::keys::keys;
use crate::command::{Args, Command};
use crate::error::CommandError;
use crate::evaluate::contention::{Claimed, Claims};
use crate::keyspace::lock_index::ANY_REGION;
use crate::machine::{LogCommand, RedisMachine};
use crate::peers::rpc::{Body, Call};
use crate::server::Context;

/// Why a request has not run.
pub(crate) const LOCKED: &str = "a key is locked by a transaction across Regions";

/// How long a transaction gives way to claims. Their owner may be waiting for its other locks.
const GIVE_WAY: Duration = Duration::from_millis(50);

/// How long a coordinator may take to say that its transaction is large.
const ANSWER_WAIT: Duration = Duration::from_secs(1);

/// The claims to keep while the request runs, or the error if its time is over.
pub(crate) type Waited<'c> = Result<Claims<'c>, CommandError>;

/// Whether the store has any lock or record.
#[inline]
pub(crate) fn has_locks(context: &Context) -> bool {
    !context.locks.is_empty()
}

/// Until when a request waits.
pub(crate) fn deadline(context: &Context) -> Instant {
    Instant::now() + context.settings.config.write_timeout / 2
}

/// The rows in `metadata` of the keys that a request declares.
pub(super) fn declared_keys(request: &LogCommand) -> Vec<Bytes> {
    let statements = match request {
        LogCommand::Client { namespace, command, args } => {
            return keys_of((*namespace, command, args)).collect();
        }
        LogCommand::Transaction(transaction) => &transaction.statements[..],
        LogCommand::Blocking { statement, .. } => std::slice::from_ref(&**statement),
        LogCommand::Purge { .. } | LogCommand::Restore(_) => &[],
    };
    statements.iter().flat_map(|it| keys_of((it.namespace, it.command, &it.args))).collect()
}

/// The rows in `metadata` of a call's keys.
pub(crate) fn keys_of(
    (namespace, command, args): (u32, &Command, &Args),
) -> impl Iterator<Item = Bytes> {
    keys(command.keys, args).map(move |key| UserKey::new(namespace, key.clone()).metadata().into())
}

/// The slot of a row.
pub(super) fn slot_of_row(row: &[u8]) -> u16 {
    row.first_chunk().map_or(0, |slot| u16::from_be_bytes(*slot))
}

/// Waits before a write, a transaction or a script runs in a Region.
pub(crate) async fn before_request<'c>(
    context: &'c Context,
    region: &Region<RedisMachine>,
    request: Option<&LogCommand>,
) -> Waited<'c> {
    let contention = &context.evaluator.contention;
    match request {
        Some(LogCommand::Client { namespace, command, .. }) if command.is_alone() => {
            Box::pin(before_flush(context, region.descriptor().slots, *namespace)).await
        }
        Some(request) if has_locks(context) => {
            let mut keys = declared_keys(request);
            keys.extend(contention.take_met(request));
            Box::pin(claim(context, &keys, deadline(context))).await
        }
        _ => Ok(contention.claims()),
    }
}

/// Waits before a read of these keys, or of all in a stored namespace.
///
/// A large transaction, such as the RENAME of a long list, needs its locks for longer than a write
/// may take. A read waits for that as long as its coordinator works on it.
pub(crate) async fn before_read<'c>(
    context: &'c Context,
    place: (SlotRange, u32),
    keys: Option<&[Bytes]>,
    mut until: Instant,
) -> Waited<'c> {
    // An earlier read of its pipeline has waited in vain.
    let has_given_up = until <= Instant::now();
    loop {
        let waited = match keys {
            Some(keys) => claim(context, keys, until).await,
            None => before_scan(context, place, until).await,
        };
        match &waited {
            Err(CommandError::Locked(key))
                if !has_given_up && has_large_holder(context, key).await =>
            {
                until = deadline(context);
            }
            _ => return waited,
        }
    }
}

/// Whether a key's holder is large and running, or has released it while it was asked.
async fn has_large_holder(context: &Context, key: &[u8]) -> bool {
    let Some(id) = holder(context, key) else { return false };
    let is_large = if id.coordinator == context.store.id() {
        context.evaluator.contention.large.lock().contains(&id)
    } else {
        let call = Call::new(None, Body::IsLarge(id.encode().into()));
        let answer = timeout(ANSWER_WAIT, call.send(&*context.transport, id.coordinator)).await;
        matches!(answer, Ok(Ok(response)) if response.has_effect())
    };
    is_large || holder(context, key).is_none()
}

/// A read without keys must see all that has committed, so it waits for the locks that the Region
/// has now.
async fn before_scan(
    context: &Context,
    (slots, stored): (SlotRange, u32),
    deadline: Instant,
) -> Waited<'_> {
    let mut locked = locked_keys(context, slots, |it| it == stored);
    locked.extend(region_locks(context, slots.start, stored));
    until_all_released(context, &locked, deadline).await?;
    Ok(context.evaluator.contention.claims())
}

/// Waits before the keys of a namespace are counted. A transaction is answered once it has
/// committed, but its keys count only when their locks are gone.
pub(crate) async fn before_count(
    context: &Context,
    owner: u32,
    deadline: Instant,
) -> Result<(), CommandError> {
    let is_owned = |stored| context.services.databases.owner(stored) == owner;
    until_all_released(context, &locked_keys(context, SlotRange::ALL, is_owned), deadline).await
}

/// The same before the bytes of a namespace in one Region are confirmed, also for a flush.
pub(crate) async fn before_confirming(
    context: &Context,
    slots: SlotRange,
    owner: u32,
    deadline: Instant,
) -> Result<(), CommandError> {
    let is_owned = |stored| context.services.databases.owner(stored) == owner;
    let mut locked = locked_keys(context, slots, is_owned);
    locked.extend(region_locks(context, slots.start, owner));
    until_all_released(context, &locked, deadline).await
}

/// Waits until each of these keys has another holder than now, or none.
async fn until_all_released(
    context: &Context,
    locked: &[Bytes],
    deadline: Instant,
) -> Result<(), CommandError> {
    let holders = Vec::from_iter(locked.iter().map(|key| holder(context, key)));
    for (key, holder) in locked.iter().zip(holders) {
        until_released(context, key, holder, deadline).await?;
    }
    Ok(())
}

/// Waits until a Region has no lock in a namespace, and holds back new transactions meanwhile.
/// The sweeper aborts those that take long.
async fn before_flush(context: &Context, slots: SlotRange, namespace: u32) -> Waited<'_> {
    let (databases, deadline) = (&context.services.databases, deadline(context));
    let (owner, since_us) = (databases.owner(namespace), crate::process::clock::now_us());
    let mut claims = context.evaluator.contention.claims();
    claims.add(Claimed::Region { first_slot: slots.start, owner, since_us });
    while let Some(key) = locked_keys(context, slots, |it| databases.owner(it) == owner).pop() {
        until_released(context, &key, holder(context, &key), deadline).await?;
    }
    // A flush of a single Region has taken no Region lock, so a scan may have one.
    for key in region_locks(context, slots.start, owner) {
        if let Some(scan) = holder(context, &key).filter(|it| !it.is_flush()) {
            until_released(context, &key, Some(scan), deadline).await?;
        }
    }
    Ok(claims)
}

/// Whether a flush of a stored namespace has locked the Region of a slot.
pub(crate) fn is_locked_by_flush(context: &Context, slot: u16, namespace: u32) -> bool {
    let locks = region_locks(context, slot, namespace);
    locks.iter().any(|key| holder(context, key).is_some_and(|it| it.is_flush()))
}

/// Whether a flush waits for the lock of a key.
pub(super) fn holds_up_flush(context: &Context, key: &[u8]) -> bool {
    let Ok((slot, namespace)) = decode_metadata_prefix(key) else { return false };
    let owner = context.services.databases.owner(namespace);
    context.store.region_of_slot(slot).is_some_and(|region| {
        context.evaluator.contention.is_flushing(region.descriptor().slots, owner, u64::MAX)
    })
}

/// Waits for those of a Region's keys that are locked, alone or with the Region.
pub(super) async fn claim<'c>(
    context: &'c Context,
    keys: &[Bytes],
    deadline: Instant,
) -> Waited<'c> {
    let contention = &context.evaluator.contention;
    let mut claims = contention.claims();
    let first = keys.first().and_then(|key| decode_metadata_prefix(key).ok());
    let whole = first.map(|(slot, it)| region_locks(context, slot, it)).unwrap_or_default();
    let locked = keys.iter().chain(&whole).filter(|key| holder(context, key).is_some());
    let locked = Vec::from_iter(locked);
    locked.iter().for_each(|key| claims.add(Claimed::key(key)));
    for key in locked {
        // The next holder may have been on its way before the claim.
        while let Some(holder) = holder(context, key) {
            contention.count_wait(key);
            until_released(context, key, Some(holder), deadline).await?;
        }
    }
    Ok(claims)
}

/// Waits until a transaction may try to lock keys. If it `wounds`, it waits for no younger holder.
/// The error names the holder that is in its way, if there is one.
pub(super) async fn before_lock(
    context: &Context,
    (slots, namespace): (SlotRange, u32),
    (id, wounds): (TransactionId, bool),
    keys: &[Bytes],
    deadline: Instant,
) -> Result<(), Option<TransactionId>> {
    let contention = &context.evaluator.contention;
    let (owner, mut gives_way_until) = (context.services.databases.owner(namespace), None);
    loop {
        let unclaimed = contention.unclaimed.notified();
        let whole = region_locks(context, slots.start, namespace);
        let mut held = keys.iter().chain(&whole).filter_map(|it| Some((it, holder(context, it)?)));
        // A transaction may lock keys under its Region lock, or take that again.
        let is_own = |key: &[u8], other| other == id && region_lock_namespace(key).is_some();
        if let Some((key, other)) = held.find(|(key, other)| !is_own(key, *other)) {
            contention.count_wait(key);
            if wounds && id.wounds(other) {
                return Err(Some(other));
            }
            until_released(context, key, Some(other), deadline).await.map_err(|_| other)?;
        } else if contention.is_flushing(slots, owner, id.age_us) {
            timeout_at(deadline, unclaimed).await.map_err(|_| None)?;
        } else {
            let until = *gives_way_until.get_or_insert_with(|| Instant::now() + GIVE_WAY);
            if !contention.is_claimed(keys) || timeout_at(until, unclaimed).await.is_err() {
                return Ok(());
            }
        }
    }
}

/// The transaction that has locked a key, as far as memory shows.
pub(super) fn holder(context: &Context, key: &[u8]) -> Option<TransactionId> {
    if !context.locks.may_be_locked(slot_of_row(key)) {
        return None;
    }
    let read = context.engine.cached_read();
    TransactionId::decode(&read.get(Family::Expire, &lock_key(key)).ok()??).ok()
}

/// The keys of the Region locks that may cover a slot of a stored namespace.
fn region_locks(context: &Context, slot: u16, namespace: u32) -> Vec<Bytes> {
    let locks = &context.locks;
    let region = locks.may_be_locked(ANY_REGION).then(|| context.store.region_of_slot(slot));
    let Some(region) = region.flatten() else { return Vec::new() };
    let start = lock_key(&region_lock_prefix(region.descriptor().slots.start, namespace));
    let rows = locks.rows((start.clone(), prefix_end(&start)));
    rows.iter().filter_map(|row| locked_key(row)).map(Bytes::copy_from_slice).collect()
}

/// The keys that a transaction holds in some slots, if the store has a Region lock. Without one, it
/// can be in the way only with the keys that were asked for.
pub(super) fn held_by(context: &Context, slots: SlotRange, id: TransactionId) -> Vec<Bytes> {
    if !context.locks.may_be_locked(ANY_REGION) {
        return Vec::new();
    }
    let keys = locked_keys(context, slots, |_| true).into_iter();
    keys.filter(|key| holder(context, key) == Some(id)).collect()
}

/// The keys of some slots that may be locked, in the chosen stored namespaces.
pub(crate) fn locked_keys(
    context: &Context,
    slots: SlotRange,
    is_chosen: impl Fn(u32) -> bool,
) -> Vec<Bytes> {
    let rows = context.locks.rows(lock_bounds(slots));
    let keys = rows.iter().filter_map(|row| locked_key(row));
    let chosen = keys.filter(|key| decode_metadata_prefix(key).is_ok_and(|it| is_chosen(it.1)));
    chosen.map(Bytes::copy_from_slice).collect()
}

/// Waits until a key has another holder, or none. If that is not known, it waits for the latter.
pub(super) async fn until_released(
    context: &Context,
    key: &Bytes,
    by: Option<TransactionId>,
    deadline: Instant,
) -> Result<(), CommandError> {
    let (row, by) = (lock_key(key), parking_lot::Mutex::new(by));
    let has_passed_on =
        || holder(context, key).is_some_and(|now| *by.lock().get_or_insert(now) != now);
    let released = context.locks.wait(&row, has_passed_on);
    match Instant::now() < deadline && timeout_at(deadline, released).await.is_ok() {
        true => Ok(()),
        false => Err(CommandError::Locked(key.clone())),
    }
}
