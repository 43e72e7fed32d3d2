//! Slows writes of indexed keys down to the rate of the indexer. Other writes pass.
//!
//! A write waits on its client's store, which has no timeout to meet, for as long as the indexer
//! makes progress. So the keys that await indexing are at most what all connections have in flight.
//!
//! The queue's limit counts keys, by the rate of the last ones. Long texts may follow short ones at
//! any time, so the bytes of large writes have a limit too.

use std::sync::atomic::Ordering;

use tokio::time::{Instant, timeout_at};

use crate::command::declare::keys::keys;
use crate::machine::LogCommand;
use crate::server::Context;
use crate::state::search::MIN_QUEUE_LIMIT;

/// A stored namespace, and a write in it.
pub(crate) type Write<'w> = (u32, &'w LogCommand);

/// Fewer bytes in a batch are not counted.
const MIN_COUNTED_BYTES: usize = 1 << 10;

/// Whether these writes may have to [`wait`]. It takes no lock.
#[inline]
pub(crate) fn may_wait<'w>(
    context: &Context,
    writes: impl Iterator<Item = &'w LogCommand>,
) -> bool {
    context.changed_keys.is_active()
        && (is_behind(context)
            || writes.map(LogCommand::weight).sum::<usize>() >= MIN_COUNTED_BYTES)
}

fn is_behind(context: &Context) -> bool {
    let queue = &context.changed_keys;
    let indexes = &context.services.indexes;
    queue.has_backlog() || queue.len() > MIN_QUEUE_LIMIT && indexes.is_behind(queue.len())
}

/// Waits until the indexer has room for these writes, but not beyond `limit`.
pub(crate) async fn wait(context: &Context, writes: &[Write<'_>], limit: Option<Instant>) {
    let queue = &context.changed_keys;
    let indexes = &context.services.indexes;
    let count = count_keys(writes, |namespace, key| queue.follows(namespace, key));
    if count == 0 {
        return;
    }
    let is_beside = |namespace, key: &[u8]| queue.has_backlog_beside(namespace, key);
    let mut ticket = None;
    let mut has_waited = false;
    while indexes.is_working() {
        // First, so that no pass is missed.
        let passed = indexes.passed.notified();
        // A backlog may take minutes, so its writers wait only until it has lost twice their keys.
        let waits_for_backlog = queue.has_backlog()
            && !context.disk.refusing()
            && count_keys(writes, is_beside) > 0
            && !indexes.is_due(*ticket.get_or_insert_with(|| indexes.take_ticket(2 * count)));
        if !waits_for_backlog {
            let is_in_line = has_waited || is_behind(context);
            if indexes.has_room_for_bytes() && (!is_in_line || indexes.admit(queue.len(), count)) {
                return indexes.add_bytes(writes.iter().map(|(_, write)| write.weight()).sum());
            }
            indexes.wake.notify_one();
        }
        if !std::mem::replace(&mut has_waited, true) {
            indexes.throttled.fetch_add(1, Ordering::Relaxed);
        }
        // An indexer that hangs must not stop the writes too.
        let stalled = Instant::now() + context.settings.config.write_timeout;
        if timeout_at(limit.map_or(stalled, |it| it.min(stalled)), passed).await.is_err() {
            return;
        }
    }
}

/// How many of the written keys pass the test.
fn count_keys(writes: &[Write<'_>], test: impl Fn(u32, &[u8]) -> bool) -> usize {
    let count = |(namespace, write): &Write<'_>| {
        let written = write.calls().flat_map(|(command, args)| keys(command.keys, args));
        written.filter(|key| test(*namespace, key)).count()
    };
    writes.iter().map(count).sum()
}
