//! The probe by which stores compare their clocks and learn each other's health.
//!
//! ```text
//!   probe    (nothing)
//!   answer   time u64 · highest level u32 · directory's level u32 · eligible u8 · bytes (address)
//! ```
//!
//! Bytes after an answer are ignored, so that a later release can add fields.

use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::level;

use super::wire::{Reader, Writer};
use super::{Message, MessageKind, Transport, TransportError};
use crate::monitor::{Monitor, PeerStatus};

/// How long a probe waits for its answer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Probes a store, and tells the monitor the outcome.
pub(crate) async fn probe(transport: &dyn Transport, monitor: &Monitor, store: u64) {
    let message =
        Message { kind: MessageKind::Probe, ..Message::command(0, Writer::new().finish()) };
    let sent_ms = monitor.clock().now_ms();
    let answer = tokio::time::timeout(TIMEOUT, transport.call(store, message)).await;
    match answer.map(|answer| answer.and_then(answer_in)) {
        Ok(Ok((their_ms, status))) => monitor.answered(store, status, Some((sent_ms, their_ms))),
        // The store is there, and its release does not know probes.
        Ok(Err(TransportError::Garbled(_))) => monitor.answered(store, PeerStatus::default(), None),
        Ok(Err(_)) | Err(_) => monitor.failed(store),
    }
}

/// The answer of a store whose directory has this format level.
pub(crate) fn answer_out(now_ms: u64, directory_level: u32, monitor: Option<&Monitor>) -> Bytes {
    let is_eligible = monitor.is_none_or(|monitor| monitor.ineligible().is_none());
    let address = monitor.map(Monitor::address).unwrap_or_default();
    let mut out = Writer::new();
    out.u64(now_ms).u32(level::MAX).u32(directory_level);
    out.u8(is_eligible.into()).bytes(address.as_bytes()).finish()
}

fn answer_in(body: Bytes) -> Result<(u64, PeerStatus), TransportError> {
    let mut from = Reader::new(body)?;
    let (now_ms, max_level, level) = (from.u64()?, from.u32()?, from.u32()?);
    let is_eligible = from.flag()?;
    let address = String::from_utf8_lossy(&from.bytes()?).into_owned();
    Ok((now_ms, PeerStatus { max_level, level, is_eligible, address }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_has_these_bytes_and_may_grow() {
        let bytes = b"\x01\0\0\0\0\0\0\0\x09\0\0\0\x03\0\0\0\x02\x01\0\0\0\0";
        assert_eq!(answer_out(9, 2, None), bytes[..]);
        let (now_ms, status) = answer_in([&bytes[..], b"more"].concat().into()).unwrap();
        assert_eq!((now_ms, status), (9, PeerStatus { max_level: 3, ..PeerStatus::default() }));
    }
}
