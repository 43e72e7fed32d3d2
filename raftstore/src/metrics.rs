//! Metrics, declared once: the names here are the names in the exporter, in the documentation and
//! in dashboards.
//!
//! Values are recorded through the [`metrics`] facade: without a recorder they cost next to
//! nothing.

use std::cell::RefCell;
use std::thread::LocalKey;
use std::time::Duration;

use metrics::{Counter, Gauge, Histogram};

/// How a metric's values move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricKind {
    /// Only grows while the process lives.
    Counter,
    /// Goes up and down.
    Gauge,
    /// Many values of which quantiles are kept.
    Distribution,
}

/// One metric.
#[derive(Debug, Clone, Copy)]
pub struct Metric {
    /// Name, with the unit last.
    pub name: &'static str,
    /// Kind.
    pub kind: MetricKind,
    /// What it means, in one sentence.
    pub help: &'static str,
}

/// Declares the constants and the table from one list.
macro_rules! declare {
    ($($id:ident, $name:literal, $kind:ident, $help:literal;)*) => {
        $(const $id: &str = $name;)*
        /// Every metric of this crate.
        pub const METRICS: &[Metric] =
            &[$(Metric { name: $name, kind: MetricKind::$kind, help: $help },)*];
    };
}

declare! {
    LOG_WRITES, "neokv_raft_log_writes_total", Counter,
        "Batches written to the Raft log. With --sync always, each batch needs one fsync.";
    LOG_OPS, "neokv_raft_log_operations_total", Counter,
        "Raft log operations written: appends, votes, truncations and purges.";
    LOG_WRITE_SECONDS, "neokv_raft_log_write_seconds", Distribution,
        "Time to write and, if required, sync one Raft log batch.";
    LOG_BYTES, "neokv_raft_log_bytes", Gauge,
        "Approximate size of all Raft logs on this store, in bytes.";
    STALLED, "neokv_raft_log_stalled", Gauge,
        "1 while the disk is full and writes are rejected, otherwise 0.";
    PURGES, "neokv_raft_log_purges_total", Counter, "Number of times applied entries were purged \
        from a Raft log.";
    ENTRIES, "neokv_raft_entries_proposed_total", Counter, "Log entries proposed.";
    COMMANDS, "neokv_raft_commands_proposed_total", Counter, "Client commands proposed to Raft.";
    QUEUE_BYTES, "neokv_raft_queue_bytes", Gauge, "Bytes of writes queued for proposal.";
    REFUSED, "neokv_raft_proposals_refused_total", Counter,
        "Write requests rejected before reaching the Raft log.";
    UNKNOWN, "neokv_raft_proposals_unknown_total", Counter,
        "Write requests whose outcome is unknown.";
    LEFT_OUT, "neokv_raft_commands_left_out_total", Counter,
        "Commands proposed again because their log entry reached its size limit.";
    MISROUTED, "neokv_raft_commands_misrouted_total", Counter,
        "Commands rerouted because their Region descriptor was stale.";
    CONFIRMATIONS, "neokv_raft_read_confirmations_total", Counter,
        "Messages sent to confirm leadership for reads. One covers all Regions shared with a \
         store.";
    READS_CONFIRMED, "neokv_raft_reads_confirmed_total", Counter,
        "Reads that a quorum confirmed in one round trip.";
    READ_FALLBACKS, "neokv_raft_read_fallbacks_total", Counter,
        "Reads that fell back to a round of heartbeats because their confirmation failed.";
    APPLIED, "neokv_raft_entries_applied_total", Counter, "Log entries applied.";
    APPLY_WRITES, "neokv_raft_apply_writes_total", Counter,
        "Write batches issued to the storage engine by Raft apply. One batch may cover several \
         Regions.";
    APPLY_SECONDS, "neokv_raft_apply_seconds", Distribution,
        "Time to build and write one batch of applied log entries.";
    PANICS, "neokv_raft_panics_total", Counter,
        "Panics in Region tasks. Any value above 0 means an internal error has stopped a Region.";
    RESTARTS, "neokv_raft_restarts_total", Counter,
        "Replicas restarted after a panic.";
    REGIONS, "neokv_raft_regions", Gauge, "Regions with a replica on this store.";
    STOPPED, "neokv_raft_regions_stopped", Gauge, "Regions that have stopped after a failure.";
    ASLEEP, "neokv_raft_regions_hibernating", Gauge, "Hibernating replicas.";
    SPLITS, "neokv_raft_splits_total", Counter, "Splits applied.";
    MERGES, "neokv_raft_merges_total", Counter, "Merges applied.";
    MERGES_ABORTED, "neokv_raft_merges_aborted_total", Counter, "Merges rolled back.";
    TAKEN_OVER, "neokv_raft_regions_taken_over_total", Counter,
        "Fast failovers: Regions given a new leader immediately after the leader's process exited.";
    COMPARED, "neokv_raft_consistency_checks_total", Counter,
        "Replica consistency checks run.";
    DIFFERENT, "neokv_raft_inconsistencies_total", Counter,
        "Consistency checks that found a mismatch. Any value above 0 means that replicas have \
         diverged.";
    SNAPSHOTS_SENT, "neokv_raft_snapshots_sent_total", Counter, "Snapshots sent to peers.";
    SNAPSHOTS_INSTALLED, "neokv_raft_snapshots_installed_total", Counter, "Snapshots installed.";
    TRANSPORT_CALLS, "neokv_raft_transport_calls_total", Counter,
        "Messages sent to other stores.";
    TRANSPORT_FRAMES, "neokv_raft_transport_frames_total", Counter,
        "Frames (message batches) sent to other stores.";
    TRANSPORT_BYTES, "neokv_raft_transport_bytes_total", Counter,
        "Bytes of messages sent to other stores.";
    TRANSPORT_RECEIVED, "neokv_raft_transport_received_total", Counter,
        "Messages received from other stores.";
    TRANSPORT_RECEIVED_BYTES, "neokv_raft_transport_received_bytes_total", Counter,
        "Bytes of messages received from other stores.";
    TRANSPORT_CONNECTED, "neokv_raft_transport_connected_total", Counter,
        "Connections opened to other stores.";
    TRANSPORT_FAILED, "neokv_raft_transport_failed_total", Counter,
        "Connections to other stores that could not be opened or were lost.";
    TRANSPORT_REFUSED, "neokv_raft_transport_refused_total", Counter,
        "Incoming connections rejected for a wrong cluster id, protocol version or store id.";
    TRANSPORT_FULL, "neokv_raft_transport_full_total", Counter,
        "Messages dropped because the send queue for the destination store was full.";
    CLOCK_OFFSET, "neokv_raft_clock_offset_seconds", Gauge,
        "Offset of the wall clock from the clock used for key expiry, in seconds; positive if the \
         wall clock is ahead.";
}

/// A metric's handle, with the address of the recorder that it is from.
type Cached<H> = RefCell<Option<(usize, H)>>;

/// Records through a cached handle. The cache follows the recorder, which may be installed late.
fn with_cached<H>(cache: &'static LocalKey<Cached<H>>, register: fn() -> H, record: impl Fn(&H)) {
    let recorder = metrics::with_recorder(|it| std::ptr::from_ref(it).addr());
    let _thread_is_exiting = cache.try_with(|cached| {
        let mut cached = cached.borrow_mut();
        cached.take_if(|(from, _)| *from != recorder);
        record(&cached.get_or_insert_with(|| (recorder, register())).1);
    });
}

/// Records a metric on the path of every entry, without a look-up in the recorder's registry.
macro_rules! cached {
    ($handle:ty, $kind:ident!($name:ident).$method:ident($value:expr)) => {{
        thread_local!(static CACHE: Cached<$handle> = const { RefCell::new(None) });
        with_cached(&CACHE, || metrics::$kind!($name), |handle| handle.$method($value));
    }};
}

pub(crate) fn log_write(took: Duration, operations: usize) {
    cached!(Counter, counter!(LOG_WRITES).increment(1));
    cached!(Counter, counter!(LOG_OPS).increment(operations as u64));
    cached!(Histogram, histogram!(LOG_WRITE_SECONDS).record(took.as_secs_f64()));
}

pub(crate) fn confirmation_sent() {
    cached!(Counter, counter!(CONFIRMATIONS).increment(1));
}

pub(crate) fn reads_confirmed(reads: usize) {
    cached!(Counter, counter!(READS_CONFIRMED).increment(reads as u64));
}

pub(crate) fn reads_fell_back(reads: usize) {
    metrics::counter!(READ_FALLBACKS).increment(reads as u64);
}

pub(crate) fn hibernating(replicas: usize) {
    metrics::gauge!(ASLEEP).set(replicas as f64);
}

pub(crate) fn split() {
    metrics::counter!(SPLITS).increment(1);
}

pub(crate) fn merged() {
    metrics::counter!(MERGES).increment(1);
}

pub(crate) fn merge_aborted() {
    metrics::counter!(MERGES_ABORTED).increment(1);
}

pub(crate) fn proposed(commands: usize, queue_bytes: usize) {
    cached!(Counter, counter!(ENTRIES).increment(1));
    cached!(Counter, counter!(COMMANDS).increment(commands as u64));
    cached!(Gauge, gauge!(QUEUE_BYTES).set(queue_bytes as f64));
}

pub(crate) fn refused() {
    metrics::counter!(REFUSED).increment(1);
}

pub(crate) fn unknown(submissions: usize) {
    metrics::counter!(UNKNOWN).increment(submissions as u64);
}

pub(crate) fn misrouted(commands: usize) {
    metrics::counter!(MISROUTED).increment(commands as u64);
}

pub(crate) fn panicked() {
    metrics::counter!(PANICS).increment(1);
}

pub(crate) fn restarted() {
    metrics::counter!(RESTARTS).increment(1);
}

pub(crate) fn log_bytes(bytes: u64) {
    metrics::gauge!(LOG_BYTES).set(bytes as f64);
}

pub(crate) fn clock_offset(ms: i64) {
    metrics::gauge!(CLOCK_OFFSET).set(ms as f64 / 1000.0);
}

pub(crate) fn left_out(commands: usize) {
    metrics::counter!(LEFT_OUT).increment(commands as u64);
}

pub(crate) fn applied(took: Duration, entries: usize) {
    cached!(Counter, counter!(APPLIED).increment(entries as u64));
    cached!(Counter, counter!(APPLY_WRITES).increment(1));
    cached!(Histogram, histogram!(APPLY_SECONDS).record(took.as_secs_f64()));
}

pub(crate) fn stalled(full: bool) {
    metrics::gauge!(STALLED).set(if full { 1.0 } else { 0.0 });
}

pub(crate) fn regions(all: usize, stopped: usize) {
    metrics::gauge!(REGIONS).set(all as f64);
    metrics::gauge!(STOPPED).set(stopped as f64);
}

pub(crate) fn taken_over(regions: u64) {
    metrics::counter!(TAKEN_OVER).increment(regions);
}

pub(crate) fn compared(different: bool) {
    metrics::counter!(COMPARED).increment(1);
    metrics::counter!(DIFFERENT).increment(u64::from(different));
}

pub(crate) fn snapshot_sent() {
    metrics::counter!(SNAPSHOTS_SENT).increment(1);
}

pub(crate) fn snapshot_installed() {
    metrics::counter!(SNAPSHOTS_INSTALLED).increment(1);
}

pub(crate) fn transport_sent(calls: usize, bytes: usize) {
    cached!(Counter, counter!(TRANSPORT_CALLS).increment(calls as u64));
    cached!(Counter, counter!(TRANSPORT_FRAMES).increment(1));
    cached!(Counter, counter!(TRANSPORT_BYTES).increment(bytes as u64));
}

pub(crate) fn transport_received(calls: usize, bytes: usize) {
    cached!(Counter, counter!(TRANSPORT_RECEIVED).increment(calls as u64));
    cached!(Counter, counter!(TRANSPORT_RECEIVED_BYTES).increment(bytes as u64));
}

pub(crate) fn transport_connected() {
    metrics::counter!(TRANSPORT_CONNECTED).increment(1);
}

pub(crate) fn transport_failed() {
    metrics::counter!(TRANSPORT_FAILED).increment(1);
}

pub(crate) fn transport_refused() {
    metrics::counter!(TRANSPORT_REFUSED).increment(1);
}

pub(crate) fn transport_full() {
    metrics::counter!(TRANSPORT_FULL).increment(1);
}

pub(crate) fn purged() {
    metrics::counter!(PURGES).increment(1);
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_cached_handle_follows_the_recorder() {
        applied(Duration::ZERO, 1);
        let counted = crate::testing::Counted::new(APPLIED);
        metrics::with_local_recorder(&counted, || {
            applied(Duration::ZERO, 2);
            applied(Duration::ZERO, 3);
        });
        applied(Duration::ZERO, 4);
        assert_eq!(counted.count.load(std::sync::atomic::Ordering::SeqCst), 5);
    }

    #[test]
    fn names_are_unique_and_well_formed() {
        let names: BTreeSet<&str> = METRICS.iter().map(|metric| metric.name).collect();
        assert_eq!(names.len(), METRICS.len());
        for metric in METRICS {
            assert!(
                metric.name.starts_with("neokv_raft_") && metric.help.ends_with('.'),
                "{}",
                metric.name
            );
            assert_eq!(
                metric.kind == MetricKind::Counter,
                metric.name.ends_with("_total"),
                "{}",
                metric.name
            );
        }
    }
}
