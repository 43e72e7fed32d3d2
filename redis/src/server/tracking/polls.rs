//! How a proxy reads the journal of another store. It has one poll in progress for each store.

use std::time::Duration;

use futures_util::future::join_all;
use neokv_encoding::key::UserKey;
use neokv_encoding::region::Epoch;
use neokv_encoding::slot::SlotRange;
use neokv_raftstore::DataChange;
use tokio::time::Instant;

use crate::peers::rpc::{Body, ChangedKey, Changes, Cursor, PollChanges, Response, Slots};
use crate::process::identity;
use crate::server::Context;
use crate::state::slots::SlotSet;

/// The time between two checks.
pub(super) const INTERVAL: Duration = Duration::from_millis(500);

/// How long a replica may take to catch up with its quorum.
const CHECK_TIMEOUT: Duration = Duration::from_millis(1500);

/// A Region as a feed knows it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Source {
    pub(super) region: u64,
    /// That of its epoch.
    pub(super) version: u64,
    pub(super) leader: Option<u64>,
    pub(super) slots: (u16, u16),
}

impl Source {
    pub(super) fn slots(&self) -> SlotRange {
        SlotRange { start: self.slots.0, end: self.slots.1 }
    }
}

impl From<SlotRange> for Slots {
    fn from(slots: SlotRange) -> Slots {
        Slots { start: slots.start.into(), end: slots.end.into() }
    }
}

/// The range with these bounds, if there is one.
pub(crate) fn slots((start, end): (u32, u32)) -> Option<SlotRange> {
    let (start, end) = (u16::try_from(start).ok()?, u16::try_from(end).ok()?);
    (start <= end && end <= SlotRange::ALL.end).then_some(SlotRange { start, end })
}

impl Changes {
    pub(super) fn changes(&self) -> Vec<DataChange> {
        let keys = self.keys.iter().map(|ChangedKey { namespace, name, version }| {
            DataChange::Key { key: UserKey::new(*namespace, name.clone()), version: *version }
        });
        let unknown = self.unknown.iter().map(|it| slots((it.start, it.end)));
        let unknown = unknown.map(|slots| DataChange::Unknown(slots.unwrap_or(SlotRange::ALL)));
        keys.chain(self.flushed.iter().copied().map(DataChange::Flush)).chain(unknown).collect()
    }

    fn add(&mut self, change: DataChange) {
        match change {
            DataChange::Key { key, version } => {
                self.keys.push(ChangedKey { namespace: key.namespace, name: key.key, version });
            }
            DataChange::Flush(namespace) => self.flushed.push(namespace),
            DataChange::Unknown(slots) => self.unknown.push(slots.into()),
        }
    }
}

/// Polls a store. `None` if it does not answer in time.
pub(super) async fn ask(
    context: &Context,
    store: u64,
    (since, wait): (Option<Cursor>, Duration),
    (slots, checked): (&SlotSet, &[Source]),
) -> Option<Changes> {
    let poll = PollChanges {
        since,
        slots: slots.ranges().iter().copied().map(Slots::from).collect(),
        regions: checked.iter().map(|it| it.region).collect(),
        versions: checked.iter().map(|it| it.version).collect(),
        // Rounded up, or the last millisecond would be spent polling.
        wait_ms: u64::try_from(wait.as_micros().div_ceil(1000)).unwrap_or(0),
    };
    let answers = context.services.peers.ask(Body::PollChanges(poll), move |it| it == store);
    if let Response::Changes(changes) = answers.await.pop()? { Some(changes) } else { None }
}

/// Answers a poll. `None` if it is malformed.
pub(crate) async fn answer(context: &Context, poll: PollChanges) -> Option<Changes> {
    let wanted = poll.slots.iter().map(|it| slots((it.start, it.end)));
    let wanted = wanted.collect::<Option<SlotSet>>()?;
    let is_wanted = |change: &DataChange| match change {
        DataChange::Key { key, .. } => wanted.contains(key.slot),
        DataChange::Flush(_) => true,
        DataChange::Unknown(slots) => wanted.overlaps(*slots),
    };
    let deadline = Instant::now() + Duration::from_millis(poll.wait_ms).min(INTERVAL);
    // Before the journal is read, which then holds every write that the check has waited for.
    let lagging = lagging(context, poll.regions.into_iter().zip(poll.versions)).await;
    let mut answer = Changes { cursor: poll.since, lagging, ..Changes::default() };
    let run = identity::random();
    loop {
        let (changes, cursor, mut grown) =
            context.services.tracking().read_journal((answer.cursor, run), is_wanted);
        (answer.cursor, answer.is_complete) = (Some(cursor), changes.is_some());
        let has_news = changes.as_ref().is_none_or(|changes| !changes.is_empty());
        changes.into_iter().flatten().for_each(|change| answer.add(change));
        let is_over = has_news || Instant::now() >= deadline;
        if is_over || tokio::time::timeout_at(deadline, grown.changed()).await.is_err() {
            return Some(answer);
        }
    }
}

/// Waits until the replicas here have applied what is committed now. Returns the Regions, given
/// with the versions of their epochs, for which that fails.
pub(super) async fn lagging(
    context: &Context,
    regions: impl Iterator<Item = (u64, u64)>,
) -> Vec<u64> {
    let checks = regions.map(|(id, version)| async move {
        let Some(region) = context.store.region(id) else { return Some(id) };
        let epoch = Epoch { version, ..region.descriptor().epoch };
        let checked = tokio::time::timeout(CHECK_TIMEOUT, region.read_index_from_leader(epoch));
        (!matches!(checked.await, Ok(Ok(_)))).then_some(id)
    });
    join_all(checks).await.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    /// Stores of two releases must agree on them.
    #[test]
    fn an_answer_has_these_bytes() {
        let changes = vec![
            DataChange::Key { key: UserKey::new(7, "k".into()), version: 9 },
            DataChange::Flush(3),
            DataChange::Unknown(SlotRange { start: 1, end: 2 }),
        ];
        let mut answer = Changes { is_complete: true, lagging: vec![5], ..Changes::default() };
        changes.iter().for_each(|change| answer.add(change.clone()));
        let bytes = b"\x10\x01\x1a\x01\x05\x22\x0e\x08\x07\x12\x01k\x19\x09\0\0\0\0\0\0\0\
                      \x2a\x01\x03\x32\x04\x08\x01\x10\x02";
        assert_eq!(answer.encode_to_vec(), bytes);
        assert_eq!(Changes::decode(&bytes[..]).unwrap().changes(), changes);
    }
}
