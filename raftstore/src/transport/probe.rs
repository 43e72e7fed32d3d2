//! The probe by which stores compare their clocks and learn each other's health.
//!
//! ```text
//!   probe    the store that asks u64
//!   answer   time u64 · highest level u32 · directory's level u32 · eligible u8 · bytes (address)
//!            · reaches the store that asks u8 · shortage of disk space u8
//! ```
//!
//! Further bytes are ignored, so that a later release can add fields. The field of a probe
//! and the last two of an answer may be missing. A [greeting](super::greeter) follows both.

use std::time::Duration;

use bytes::Bytes;
use neokv_encoding::level;
use neokv_engine::reserve::Shortage;

use super::wire::{Reader, Writer};
use super::{Message, MessageKind, Transport, TransportError};
use crate::health::monitor::{Monitor, PeerStatus};

/// How long a probe waits for its answer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Probes a store for the store `asker`, and tells the monitor the outcome.
pub(crate) async fn probe(transport: &dyn Transport, monitor: &Monitor, asker: u64, store: u64) {
    let message = Message {
        kind: MessageKind::Probe,
        ..Message::command(0, Writer::new().u64(asker).finish())
    };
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
pub(crate) fn answer_out(
    probe: Bytes,
    now_ms: u64,
    directory_level: u32,
    shortage: Shortage,
    monitor: Option<&Monitor>,
) -> Bytes {
    let is_eligible = monitor.is_none_or(|monitor| monitor.ineligible().is_none());
    let address = monitor.map(Monitor::address).unwrap_or_default();
    let asker = Reader::new(probe).and_then(|mut from| from.u64()).ok();
    let reaches = monitor.zip(asker).is_none_or(|(monitor, asker)| !monitor.is_unreachable(asker));
    let mut out = Writer::new();
    out.u64(now_ms).u32(level::MAX).u32(directory_level);
    out.u8(is_eligible.into()).bytes(address.as_bytes()).u8(reaches.into());
    out.u8(shortage as u8).finish()
}

fn answer_in(body: Bytes) -> Result<(u64, PeerStatus), TransportError> {
    read_answer(&mut Reader::new(body)?)
}

/// Reads the fields of an answer, and leaves what follows them.
pub(super) fn read_answer(from: &mut Reader) -> Result<(u64, PeerStatus), TransportError> {
    let (now_ms, max_level, level) = (from.u64()?, from.u32()?, from.u32()?);
    let is_eligible = from.flag()?;
    let address = String::from_utf8_lossy(&from.bytes()?).into_owned();
    let reaches_asker = from.flag().unwrap_or(true);
    let shortage = from.u8().map(Shortage::from).unwrap_or_default();
    Ok((now_ms, PeerStatus { max_level, level, is_eligible, reaches_asker, address, shortage }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_has_these_bytes_and_may_grow() {
        let bytes = b"\x01\0\0\0\0\0\0\0\x09\0\0\0\x0a\0\0\0\x02\x01\0\0\0\0\x01\x02";
        let shortage = Shortage::Critical;
        assert_eq!(answer_out(Bytes::new(), 9, 2, shortage, None), bytes[..]);
        let (now_ms, status) = answer_in([&bytes[..], b"more"].concat().into()).unwrap();
        let earlier = PeerStatus { max_level: 10, ..PeerStatus::default() };
        assert_eq!((now_ms, status), (9, PeerStatus { shortage, ..earlier.clone() }));
        assert_eq!(answer_in(bytes[..bytes.len() - 1].into()).unwrap().1, earlier);
    }

    #[test]
    fn a_store_that_answers_and_cannot_call_out_is_not_fit_to_lead() {
        let [leader, follower] = [(); 2].map(|()| Monitor::new(Default::default(), Duration::ZERO));
        let is_fit = || {
            let answer =
                answer_out(Writer::new().u64(2).finish(), 9, 4, Shortage::None, Some(&leader));
            follower.answered(1, answer_in(answer).unwrap().1, None);
            follower.is_fit_to_lead(1, Duration::MAX)
        };
        leader.failed(3);
        assert!(is_fit());
        leader.failed(2);
        assert!(!is_fit());
    }
}
