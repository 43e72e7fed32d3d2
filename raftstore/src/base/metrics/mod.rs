//! Metrics, each declared once in a [`table`]: its name there is its name at the endpoint, in the
//! documentation and in dashboards.
//!
//! [`METRICS`] counts the events of all stores of the process:
//!
//! ```
//! use neokv_raftstore::metrics::{METRICS, table};
//!
//! assert!(table::render(METRICS, &()).contains("\nneokv_raft_splits_total 0\n"));
//! ```

pub mod table;
mod values;

use std::time::Duration;

use self::table::{Metric, Read};

/// Declares the values and the table from one list.
macro_rules! declare {
    ($($id:ident, $name:literal, $kind:ident, $help:literal;)*) => {
        $(pub(crate) static $id: values::$kind = values::$kind::new();)*
        /// Every metric of this crate.
        pub const METRICS: &[Metric<()>] =
            &[$(Metric { name: $name, help: $help, read: Read::$kind(|()| $id.read()) },)*];
    };
}

declare! {
    LOG_WRITES, "neokv_raft_log_writes_total", Counter,
        "Batches written to the Raft log. With --sync always, each batch needs one fsync.";
    LOG_OPS, "neokv_raft_log_operations_total", Counter,
        "Raft log operations written: appends, votes, truncations and purges.";
    LOG_WRITE_SECONDS, "neokv_raft_log_write_seconds", Summary,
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
    APPLY_SECONDS, "neokv_raft_apply_seconds", Summary,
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

pub(crate) fn log_write(took: Duration, operations: usize) {
    LOG_WRITES.add(1);
    LOG_OPS.add(operations as u64);
    LOG_WRITE_SECONDS.record(took);
}

pub(crate) fn reads_confirmed(reads: usize) {
    READS_CONFIRMED.add(reads as u64);
}

pub(crate) fn reads_fell_back(reads: usize) {
    READ_FALLBACKS.add(reads as u64);
}

pub(crate) fn hibernating(replicas: usize) {
    ASLEEP.set(replicas as f64);
}

pub(crate) fn proposed(commands: usize, queue_bytes: usize) {
    ENTRIES.add(1);
    COMMANDS.add(commands as u64);
    QUEUE_BYTES.set(queue_bytes as f64);
}

pub(crate) fn unknown(submissions: usize) {
    UNKNOWN.add(submissions as u64);
}

pub(crate) fn misrouted(commands: usize) {
    MISROUTED.add(commands as u64);
}

pub(crate) fn log_bytes(bytes: u64) {
    LOG_BYTES.set(bytes as f64);
}

pub(crate) fn clock_offset(ms: i64) {
    CLOCK_OFFSET.set(ms as f64 / 1000.0);
}

pub(crate) fn left_out(commands: usize) {
    LEFT_OUT.add(commands as u64);
}

pub(crate) fn applied(took: Duration, entries: usize) {
    APPLIED.add(entries as u64);
    APPLY_WRITES.add(1);
    APPLY_SECONDS.record(took);
}

pub(crate) fn stalled(full: bool) {
    STALLED.set(if full { 1.0 } else { 0.0 });
}

pub(crate) fn regions(all: usize, stopped: usize) {
    REGIONS.set(all as f64);
    STOPPED.set(stopped as f64);
}

pub(crate) fn taken_over(regions: u64) {
    TAKEN_OVER.add(regions);
}

pub(crate) fn compared(different: bool) {
    COMPARED.add(1);
    DIFFERENT.add(u64::from(different));
}

pub(crate) fn transport_sent(calls: usize, bytes: usize) {
    TRANSPORT_CALLS.add(calls as u64);
    TRANSPORT_FRAMES.add(1);
    TRANSPORT_BYTES.add(bytes as u64);
}

pub(crate) fn transport_received(calls: usize, bytes: usize) {
    TRANSPORT_RECEIVED.add(calls as u64);
    TRANSPORT_RECEIVED_BYTES.add(bytes as u64);
}

#[cfg(test)]
thread_local! {
    /// Makes this thread panic where it sets a gauge.
    pub(crate) static ARE_GAUGES_BROKEN: std::cell::Cell<bool> = false.into();
}
