//! Carries the marks of a store's own [fence](crate::health::fence) with its promises.
//!
//! ```text
//!   question   2 · the store that asks u64 · mark · the plain body
//!   answer     2 · knows the run that asks u8 · mark · the plain body
//!   mark       generation u64 · incarnation u64 · synced sequence number u64
//! ```
//!
//! A plain body begins with 1. An answer leaves after the sync of what it promises, so the store
//! that relies on it holds a mark that covers it. A mark counts only for a run whose lineage a
//! [greeting](super::greeter) has shown. So if either store does not know the other's run, the one
//! that asks greets before it uses the answer.

use std::sync::{Arc, Weak};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use neokv_encoding::meta::proto::Mark;
use tokio::sync::watch;

use super::greeter::Greeter;
use super::{Connected, Message, MessageKind, Transport, TransportError};
use crate::health::fence::Fence;

/// The first byte of a body with a mark.
const MARKED: u8 = 2;

/// The bytes before the plain body, at most.
const HEADER_BYTES: usize = 33;

/// The store that asks, and its mark.
pub(crate) struct Asker {
    store: u64,
    mark: Mark,
}

/// What precedes the plain body of an answer.
struct Receipt {
    knows_asker: bool,
    mark: Mark,
}

/// Whether a message of this kind, or its answer, promises a vote or an entry.
fn promises(kind: MessageKind) -> bool {
    use MessageKind::{Append, Heartbeat, SnapshotEnd, Vote};
    matches!(kind, Append | Heartbeat | Vote | SnapshotEnd)
}

impl Asker {
    fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(HEADER_BYTES);
        out.put_u8(MARKED);
        out.put_u64(self.store);
        put_mark(&mut out, self.mark);
        out.freeze()
    }

    /// Takes it off the front of a message. A body without a whole header stays as it is.
    pub(crate) fn take(message: &mut Message) -> Option<Asker> {
        if !promises(message.kind) {
            return None;
        }
        let mut rest = message.body.strip_prefix(&[MARKED])?;
        let asker = Asker { store: rest.try_get_u64().ok()?, mark: get_mark(&mut rest)? };
        message.body = message.body.slice_ref(rest);
        Some(asker)
    }

    /// Witnesses the asker's mark, and puts this store's before the answer once that is there.
    pub(crate) fn answer(
        self,
        fence: Arc<Fence>,
        answering: BoxFuture<'static, Result<Bytes, TransportError>>,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let knows_asker = fence.advance(self.store, self.mark);
        Box::pin(async move {
            let body = answering.await?;
            Ok(Receipt { knows_asker, mark: fence.shown_mark() }.encode(&body))
        })
    }
}

impl Receipt {
    fn encode(&self, body: &[u8]) -> Bytes {
        let mut out = BytesMut::with_capacity(HEADER_BYTES + body.len());
        out.put_u8(MARKED);
        out.put_u8(self.knows_asker.into());
        put_mark(&mut out, self.mark);
        out.put_slice(body);
        out.freeze()
    }

    /// Takes it off the front of an answer. A body without a whole header stays as it is.
    fn take(answer: &mut Bytes) -> Option<Receipt> {
        let mut rest = answer.strip_prefix(&[MARKED])?;
        let knows_asker = rest.try_get_u8().ok()? == 1;
        let mark = get_mark(&mut rest)?;
        *answer = answer.slice_ref(rest);
        Some(Receipt { knows_asker, mark })
    }
}

fn put_mark(out: &mut BytesMut, mark: Mark) {
    out.put_u64(mark.generation);
    out.put_u64(mark.incarnation);
    out.put_u64(mark.sequence);
}

fn get_mark(from: &mut &[u8]) -> Option<Mark> {
    Some(Mark {
        generation: from.try_get_u64().ok()?,
        incarnation: from.try_get_u64().ok()?,
        sequence: from.try_get_u64().ok()?,
    })
}

/// Adds marks to the messages of another transport.
pub(crate) struct Marking {
    plain: Arc<dyn Transport>,
    /// Weak, because a greeter keeps the directory locked, and Raft's tasks may outlive the store.
    greeter: Weak<Greeter>,
}

impl Marking {
    pub(crate) fn new(greeter: &Arc<Greeter>) -> Marking {
        Marking { plain: Arc::clone(&greeter.transport), greeter: Arc::downgrade(greeter) }
    }
}

/// Witnesses the mark in the answer of a store, and returns the plain body.
async fn witness(
    greeter: &Greeter,
    store: u64,
    mut answer: Bytes,
) -> Result<Bytes, TransportError> {
    // A store that was given its fence leaves marks to its transport.
    let Some(receipt) = Receipt::take(&mut answer) else { return Ok(answer) };
    if greeter.fence.advance(store, receipt.mark) && receipt.knows_asker {
        return Ok(answer);
    }
    let is_answered = greeter.greet(store, greeter.fence.greeting(store)).await;
    if is_answered && greeter.fence.stale().is_none() && greeter.fence.advance(store, receipt.mark)
    {
        return Ok(answer);
    }
    let why = "the two stores have not accepted each other's data directories".into();
    Err(TransportError::Unreachable { store, why, sent: true })
}

impl Transport for Marking {
    fn call(
        &self,
        store: u64,
        message: Message,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        self.call_gathered(store, message, Vec::new())
    }

    fn call_gathered(
        &self,
        store: u64,
        mut message: Message,
        mut more: Vec<Bytes>,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let is_marked = |it: &Arc<Greeter>| promises(message.kind) && it.keeps_marks(store);
        let Some(greeter) = self.greeter.upgrade().filter(is_marked) else {
            return self.plain.call_gathered(store, message, more);
        };
        let header = Asker { store: greeter.store, mark: greeter.fence.shown_mark() }.encode();
        more.insert(0, std::mem::replace(&mut message.body, header));
        let answering = self.plain.call_gathered(store, message, more);
        let greeter = Weak::clone(&self.greeter);
        Box::pin(async move {
            let answer = answering.await;
            let Some(greeter) = greeter.upgrade() else {
                let why = "this store has closed".into();
                return Err(TransportError::Unreachable { store, why, sent: true });
            };
            if let Err(TransportError::Garbled(_)) = answer {
                // The greeting finds out whether that store can decode marks.
                greeter.greet(store, greeter.fence.greeting(store)).await;
            }
            witness(&greeter, store, answer?).await
        })
    }

    fn lost(&self, store: u64) -> watch::Receiver<bool> {
        self.plain.lost(store)
    }

    fn stores(&self) -> Vec<u64> {
        self.plain.stores()
    }

    fn connections(&self) -> Vec<Connected> {
        self.plain.connections()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MARK: Mark = Mark { generation: 1, incarnation: 2, sequence: 3 };
    const MARK_BYTES: &[u8] = b"\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03";

    fn vote(body: &[u8]) -> Message {
        Message { kind: MessageKind::Vote, ..Message::command(1, body.to_vec().into()) }
    }

    #[test]
    fn a_question_has_these_bytes() {
        let header = [b"\x02\0\0\0\0\0\0\0\x07", MARK_BYTES].concat();
        assert_eq!(Asker { store: 7, mark: MARK }.encode(), header);
        let mut message = vote(&[&header[..], b"\x01plain"].concat());
        let asker = Asker::take(&mut message).unwrap();
        assert_eq!((asker.store, asker.mark, &message.body[..]), (7, MARK, &b"\x01plain"[..]));
        for length in 0..header.len() {
            let mut cut = vote(&header[..length]);
            assert!(Asker::take(&mut cut).is_none());
            assert_eq!(cut.body, header[..length]);
        }
    }

    #[test]
    fn an_answer_has_these_bytes() {
        let mut answer = Receipt { knows_asker: true, mark: MARK }.encode(b"\x01plain");
        assert_eq!(answer, [b"\x02\x01", MARK_BYTES, b"\x01plain"].concat());
        let receipt = Receipt::take(&mut answer).unwrap();
        assert_eq!((receipt.knows_asker, receipt.mark), (true, MARK));
        assert!(Receipt::take(&mut answer).is_none());
        assert_eq!(answer, b"\x01plain"[..]);
    }
}
