//! Restores a backup into a new, running cluster.
//!
//! 1. The meta servers record the restore, and every store starts to refuse data commands.
//! 2. The cluster is confirmed to have no keys, and what deleted keys have left is cleared.
//! 3. Namespaces, settings and the catalog are set.
//! 4. The rows go through the Raft log of whichever Region has their slots. Regions split and move
//!    meanwhile as under any other load, so the size of the cluster does not matter.
//! 5. For a restore to a time, the changes are replayed, and then their positions are deleted.
//! 6. The record is removed, and the stores serve.
//!
//! Every step can be repeated, so a restore that was interrupted is run again from the start.
//! But rows would undo changes, and without positions these would be applied twice. So both parts
//! of step 5 are *phases* in the record, before which no run goes back.

use std::collections::btree_map::{BTreeMap, Entry};

use bytes::Bytes;
use neokv_encoding::backup::file::DataFile;
use neokv_encoding::backup::rows;
use neokv_encoding::family::Family;
use neokv_encoding::journal::{Change as KeyChange, Page, Position};
use neokv_encoding::meta::proto;
use neokv_encoding::slot::{SLOTS, SlotRange, slot_of};
use neokv_encoding::tools::{
    ClearRegion, ForgetPositions, Refusal, ReplayPage, ToolRequest, WriteRows,
};
use neokv_inspect::key_list::Part;
use neokv_inspect::online::Session;
use neokv_meta::api::change_request::Change;
use neokv_meta::api::{ChangeSettings, DescribeReply, PutNamespace};
use neokv_meta::decide::restore::NEXT_PHASE;

use crate::catalog::Backup;
use crate::cut::{self, Cut};
use crate::error::{BackupError, ErrorKind};
use crate::location::Location;
use crate::preflight::{self, Contents};
use crate::progress::Progress;
use crate::replay::Replay;
use crate::retry::{AGAIN, retry};
use crate::target::{self, MetaWriter, Target};
use crate::workers::{self, Job};

/// A log entry is closed once its rows have this many bytes.
const ENTRY_BYTES: usize = 512 << 10;

/// Changes are sent by this many threads, each for an equal share of the slots.
const SENDERS: u16 = 4;

/// Slots whose positions one request deletes, in all namespaces.
const FORGET_SLOTS: u16 = 512;

/// Carries out all steps.
pub fn restore(
    target: &dyn Target,
    (location, backup, replay): (&Location, &Backup, Option<&Replay>),
    contents: &Contents,
    progress: &mut dyn Progress,
    meta: &dyn MetaWriter,
) -> Result<(), BackupError> {
    let id = preflight::name(backup, replay);
    let change = |change| meta.change(change);
    let state = |is_loading| proto::Restore { backup: id.clone(), is_loading };
    // The stores refuse clients after the first change, so no later error may say that nothing was
    // changed, unless that change was taken back.
    let unfinished = |error| unfinished(target, error);
    let phases_done = preflight::check(target, (backup, replay), contents)?;
    if phases_done.is_none() {
        progress.say("waiting for the stores to refuse clients");
        change(Change::Restore(state(false)))?;
        let ready = retry(target, || all_stores_say(target, &id, |_| true));
        if let Err(error) = ready.and_then(|()| clear(target, &id)) {
            // Refused if the rows are those of a second run of this restore.
            change(Change::EndRestore(state(false))).map_err(unfinished)?;
            wait_until_served(target);
            return Err(error);
        }
        change(Change::Restore(state(true))).map_err(unfinished)?;
    }
    let mut record = state(true);
    for phase in phases_done.unwrap_or(0)..=if replay.is_some() { 2 } else { 0 } {
        record.backup = id.chars().chain(std::iter::repeat_n(NEXT_PHASE, phase)).collect();
        let id = record.backup.as_str();
        let Some(replay) = replay.filter(|_| phase > 0) else {
            load(target, (location, backup, id), progress, meta).map_err(unfinished)?;
            continue;
        };
        change(Change::Restore(record.clone())).map_err(unfinished)?;
        retry(target, || all_stores_say(target, id, is_running)).map_err(unfinished)?;
        let mut senders: Vec<Loader> = (0..SENDERS).map(|_| Loader::default()).collect();
        if phase == 1 {
            replay.for_each_batch(location, progress, |batch| {
                in_shares(&mut senders, |sender, slots| sender.replay(target, id, slots, batch))
            })
        } else {
            progress.say("deleting the positions of the replay");
            in_shares(&mut senders, |sender, slots| sender.forget(target, id, slots))
        }
        .map_err(unfinished)?;
    }
    change(Change::EndRestore(record)).map_err(unfinished)?;
    wait_until_served(target);
    Ok(())
}

/// Steps 3 and 4.
fn load(
    target: &dyn Target,
    (location, backup, id): (&Location, &Backup, &str),
    progress: &mut dyn Progress,
    meta: &dyn MetaWriter,
) -> Result<(), BackupError> {
    schema_changes(backup).into_iter().try_for_each(|change| meta.change(change))?;
    if let Some(catalog) = backup.manifest.catalog.as_ref().filter(|it| !it.is_empty()) {
        meta.put_catalog(catalog)?;
    }

    // Metadata first: without it, compaction would drop the other rows as orphans.
    let is_metadata = |(_, file): &Job<'_>| file.family == Family::Metadata.name();
    let (first, rest): (Vec<_>, Vec<_>) = backup.files().partition(is_metadata);
    for (jobs, activity) in [(first, "restoring keys"), (rest, "restoring elements")] {
        workers::for_each(&jobs, (activity, progress), |loader: &mut Loader, job| {
            loader.load(target, id, job.0.clock, &backup.read_file(location, job)?)
        })?;
    }
    Ok(())
}

/// Has each sender work on its share of the slots, and waits for all.
fn in_shares(
    senders: &mut [Loader],
    work: impl Fn(&mut Loader, SlotRange) -> Result<(), BackupError> + Sync,
) -> Result<(), BackupError> {
    let (work, share) = (&work, SLOTS / SENDERS);
    std::thread::scope(|scope| {
        let shares = (0..SENDERS).map(|it| SlotRange { start: it * share, end: (it + 1) * share });
        let all = senders.iter_mut().zip(shares);
        let threads: Vec<_> = all.map(|(it, slots)| scope.spawn(move || work(it, slots))).collect();
        let mut joined = threads.into_iter().map(|thread| thread.join());
        joined.try_for_each(|it| it.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

fn is_running(silent_ms: u64) -> bool {
    silent_ms < 3000
}

/// Cannot fail, because the restore has ended either way: a store that is down serves when it is
/// back.
fn wait_until_served(target: &dyn Target) {
    let _served = retry(target, || all_stores_say(target, "", is_running));
}

/// Deletes the rows that deleted keys have left. The backup may bring back their versions, and they
/// would be part of the restored keys. Refuses if a client has written since the first check.
fn clear(target: &dyn Target, backup: &str) -> Result<(), BackupError> {
    let mut cleared = Vec::new();
    let mut attempt = || {
        let cut = Cut::take_as_it_is(target, cut::MAX_PAUSE)?;
        cut.keyspace.read(|parts| {
            preflight::check_empty(target, &cut.cluster.clone().unwrap_or_default(), parts)?;
            // One Region that splits or moves does not hold up the others.
            let mut outcome = Ok(());
            for part in parts {
                if cleared.contains(&part.1) {
                    continue;
                }
                match clear_region(backup, part) {
                    Ok(()) => cleared.push(part.1),
                    failed => outcome = failed,
                }
            }
            Ok(outcome)
        })
    };
    retry(target, || match attempt() {
        Ok(outcome) => outcome.map(Ok),
        Err(error @ BackupError::Inspect(_)) => Err(error.in_one_line()),
        Err(error) => Ok(Err(error)),
    })?
}

/// The store refuses if the Region is no longer as the cut shows it.
fn clear_region(backup: &str, (source, slots): &Part<'_>) -> Result<(), String> {
    let region = source.region_of(slots.start);
    let found = region.and_then(|it| Some((it.descriptor()?, it.applied()?.clock)));
    let Some(((descriptor, clock), session)) = found.zip(source.session.as_ref()) else {
        return Err(format!("failed to read the Region of slots {slots}"));
    };
    let descriptor = descriptor.encode().into();
    let request =
        ToolRequest::ClearRegion(ClearRegion { backup: backup.into(), descriptor, clock });
    session.call(request).map_err(|error| format!("{}: {}", error.place(), error.why()))
}

/// The error of a restore that has left the cluster refusing clients.
fn unfinished(target: &dyn Target, error: BackupError) -> BackupError {
    let why = match error {
        BackupError::Failed { code: ErrorKind::Unfinished, why, .. } => why,
        other => other.in_one_line(),
    };
    let what = "the restore did not finish, and clients get LOADING until it does";
    BackupError::Failed {
        code: ErrorKind::Unfinished,
        what,
        place: target.place(),
        why,
        hint: AGAIN,
    }
}

/// Checks that stores accept rows of this backup, or with an empty id that they serve. `is_asked`
/// selects them by how many milliseconds the meta servers have not heard from them.
fn all_stores_say(target: &dyn Target, id: &str, is_asked: fn(u64) -> bool) -> Result<(), String> {
    let known = describe(target)?;
    let members = known.stores.iter().filter(|it| it.store.as_ref().is_some_and(|it| !it.left));
    for store in members.filter(|store| is_asked(store.silent_ms)).map(|store| store.id) {
        let session = target.session_with(&known, store).map_err(|error| error.in_one_line())?;
        let (status, _) = session.status(u64::MAX).map_err(|error| error.in_one_line())?;
        if status.clients.unwrap_or_default().restoring != id {
            return Err(format!("store {store} has not learned of the restore"));
        }
    }
    Ok(())
}

/// The namespaces, and the settings that were changed from their defaults. The replica count and
/// the labels describe the machines, so the new cluster keeps its own.
fn schema_changes(Backup { manifest, .. }: &Backup) -> Vec<Change> {
    // A new cluster outside cluster mode would keep its one Region.
    let may_split = manifest.catalog.as_ref().is_some_and(|it| it.has_split_request());
    let settings = manifest.cluster.iter().map(|cluster| {
        Change::Settings(ChangeSettings {
            split_size: Some(cluster.split_size).filter(|size| *size != 0),
            split: (cluster.no_split || may_split).then_some(!cluster.no_split),
            merge: cluster.no_merge.then_some(false),
            min_regions: Some(cluster.min_regions).filter(|count| *count != 0),
            store_limit: Some(cluster.store_limit).filter(|limit| *limit != 0),
            ..ChangeSettings::default()
        })
    });
    let namespaces = manifest.namespaces.iter().cloned();
    let namespaces = namespaces.map(|it| PutNamespace { id: it.id, namespace: it.namespace });
    settings.chain(namespaces.map(Change::PutNamespace)).collect()
}

fn describe(target: &dyn Target) -> Result<DescribeReply, String> {
    target.describe().map_err(|error| error.in_one_line())
}

/// One thread's way to the leaders. Any failure makes it look them up again.
#[derive(Default)]
struct Loader {
    known: Option<DescribeReply>,
    sessions: BTreeMap<u64, Session>,
}

impl Loader {
    fn load(
        &mut self,
        target: &dyn Target,
        backup: &str,
        clock: u64,
        file: &DataFile,
    ) -> Result<(), BackupError> {
        let (family, mut rest) = (file.family.name(), &file.rows[..]);
        while let Some(Ok(first)) = rows::iter(rest).next() {
            let sent = retry(target, || {
                let (slots, session) = self.leader_of(target, first.slot)?;
                let rows = Bytes::from(head(rest, slots));
                let length = rows.len();
                let request = ToolRequest::WriteRows(WriteRows {
                    backup: backup.into(),
                    family: family.into(),
                    rows,
                    clock,
                });
                let sent = session.call(request).inspect_err(|_| *self = Loader::default());
                sent.map(|()| length).map_err(|error| format!("{}: {}", error.place(), error.why()))
            })?;
            rest = rest.get(sent..).unwrap_or_default();
        }
        Ok(())
    }

    /// Applies a batch to some slots. No client looks on, so only the order in each slot matters.
    fn replay(
        &mut self,
        target: &dyn Target,
        backup: &str,
        share: SlotRange,
        batch: &[KeyChange],
    ) -> Result<(), BackupError> {
        if let [flush] = batch
            && let Some(flushed) = flush.effect.flushed()
        {
            let (mut start, end) = (flushed.start.max(share.start), flushed.end.min(share.end));
            while start < end {
                let request = |slots: SlotRange| (page(backup, slots, batch.to_vec()), slots.end);
                start = self.step(target, SlotRange { start, end }, request)?;
            }
            return Ok(());
        }
        let slotted = batch.iter().map(|change| (slot_of(change.effect.key()), change));
        let mut own: Vec<_> = slotted.filter(|(slot, _)| share.contains(*slot)).collect();
        own.sort_by_key(|(slot, _)| *slot);
        let mut rest = &own[..];
        while let Some(&(start, _)) = rest.first() {
            let sent = self.step(target, SlotRange { start, ..share }, |slots| {
                let mut weight = 0;
                let head = rest.iter().take_while(|(slot, change)| {
                    let has_room = weight < ENTRY_BYTES;
                    weight += change.weight();
                    has_room && slots.contains(*slot)
                });
                let head: Vec<KeyChange> = head.map(|&(_, change)| change.clone()).collect();
                let count = head.len();
                (page(backup, slots, head), count)
            })?;
            rest = rest.get(sent..).unwrap_or_default();
        }
        Ok(())
    }

    fn forget(
        &mut self,
        target: &dyn Target,
        backup: &str,
        mut rest: SlotRange,
    ) -> Result<(), BackupError> {
        while !rest.is_empty() {
            let slots = SlotRange { end: rest.end.min(rest.start + FORGET_SLOTS), ..rest };
            rest.start = self.step(target, slots, |slots| {
                let request = ForgetPositions { backup: backup.into(), slots: Some(slots.into()) };
                (ToolRequest::ForgetPositions(request), slots.end)
            })?;
        }
        Ok(())
    }

    /// Carries out a step on as many of these slots as the first one's Region has. `request` is
    /// given those, and makes the step's request and the result.
    fn step<T>(
        &mut self,
        target: &dyn Target,
        wanted: SlotRange,
        request: impl Fn(SlotRange) -> (ToolRequest, T),
    ) -> Result<T, BackupError> {
        loop {
            let outcome = retry(target, || {
                let (owned, session) = self.leader_of(target, wanted.start)?;
                let slots = SlotRange { end: wanted.end.min(owned.end), ..wanted };
                let (request, result) = request(slots);
                match session.try_call(request) {
                    Ok(Ok(())) => Ok(Some(result)),
                    Ok(Err(Refusal::Unfinished(()))) => Ok(None),
                    Ok(Err(refusal)) => Err(format!("{}: {refusal}", session.place)),
                    Err(error) => {
                        *self = Loader::default();
                        Err(format!("{}: {}", error.place(), error.why()))
                    }
                }
            })?;
            if let Some(result) = outcome {
                return Ok(result);
            }
        }
    }

    /// The slots of the Region that has a slot, and a session with its leader.
    fn leader_of(
        &mut self,
        target: &dyn Target,
        slot: u16,
    ) -> Result<(SlotRange, Session), String> {
        let known = self.known.take().map_or_else(|| describe(target), Ok)?;
        let found = target::regions(&known).filter(|(region, _)| region.slots.contains(slot));
        let newest = found.max_by_key(|(region, _)| region.epoch.version);
        let Some((region, Some(store))) = newest else {
            return Err(format!("the Region of slot {slot} has no leader"));
        };
        let session = match self.sessions.entry(store) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(none) => {
                none.insert(target.session_with(&known, store).map_err(|it| it.in_one_line())?)
            }
        };
        self.known = Some(known);
        Ok((region.slots, session.clone()))
    }
}

/// The first rows of a run that are in these slots, up to the size of an entry.
fn head(run: &[u8], slots: SlotRange) -> Vec<u8> {
    let mut head = Vec::new();
    for row in rows::iter(run).flatten() {
        if head.len() >= ENTRY_BYTES || !slots.contains(row.slot) {
            break;
        }
        rows::push(&mut head, row.key, row.value);
    }
    head
}

/// The request that replays these changes.
fn page(backup: &str, slots: SlotRange, mut changes: Vec<KeyChange>) -> ToolRequest {
    changes.sort_unstable_by_key(|change| change.position);
    let end = changes.last().map(|last| last.position).unwrap_or_default();
    let page = Page { after: Position::default(), end, changes }.encode().into();
    ToolRequest::ReplayPage(ReplayPage { backup: backup.into(), slots: Some(slots.into()), page })
}
