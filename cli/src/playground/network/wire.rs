//! Just enough of the protocol between stores to tell who sends what.
//!
//! ```text
//!   TCP bytes ─▶ HTTP/2 DATA frames ─▶ gRPC messages ─▶ Request, Response
//! ```
//!
//! The structs have the few fields of `raftstore/proto/transport.proto` that a relay needs.
//! Protobuf skips the others.

use bytes::{Buf as _, Bytes, BytesMut};
use prost::Message;

/// Length of the preface that an HTTP/2 client sends before its first frame.
const PREFACE_BYTES: usize = 24;

/// Length of an HTTP/2 frame header: length (3), type (1), flags (1) and stream (4).
const FRAME_HEADER_BYTES: usize = 9;

/// The type of the HTTP/2 frames that carry gRPC messages.
const DATA_FRAME: u8 = 0;

/// Length of a gRPC message header: compression flag (1) and length (4).
const MESSAGE_HEADER_BYTES: usize = 5;

/// [`Call::kind`] of a vote request.
pub(super) const VOTE: i32 = 2;

/// [`Call::kind`] of a pre-vote request.
pub(super) const PRE_VOTE: i32 = 3;

/// A message from the store that opened the connection.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Request {
    #[prost(message, optional, tag = "1")]
    pub(super) hello: Option<Hello>,
    #[prost(message, optional, tag = "2")]
    pub(super) calls: Option<Calls>,
}

/// The handshake.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Hello {
    #[prost(uint64, tag = "3")]
    pub(super) from_store: u64,
    #[prost(uint64, tag = "4")]
    pub(super) to_store: u64,
}

/// A batch of calls.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Calls {
    #[prost(message, repeated, tag = "1")]
    pub(super) calls: Vec<Call>,
}

/// One Raft message.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Call {
    #[prost(uint64, tag = "1")]
    pub(super) number: u64,
    #[prost(int32, tag = "5")]
    pub(super) kind: i32,
}

/// A message from the store that accepted the connection.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Response {
    #[prost(message, optional, tag = "2")]
    pub(super) answers: Option<Answers>,
}

/// A batch of answers.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Answers {
    #[prost(message, repeated, tag = "1")]
    pub(super) answers: Vec<Answer>,
}

/// The answer to the call with the same number.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Answer {
    #[prost(uint64, tag = "1")]
    pub(super) number: u64,
}

/// Extracts the gRPC messages from one direction of a connection with a single stream.
#[derive(Default)]
pub(super) struct Decoder {
    /// Bytes of the preface that have not arrived yet.
    skip: usize,
    frames: BytesMut,
    data: BytesMut,
}

impl Decoder {
    /// A decoder for the direction from client to server.
    pub(super) fn after_preface() -> Decoder {
        Decoder { skip: PREFACE_BYTES, ..Decoder::default() }
    }

    /// Returns the messages that these bytes complete. One of another type has no fields set.
    pub(super) fn push<M: Message + Default>(&mut self, bytes: &[u8]) -> Vec<M> {
        let (preface, bytes) = bytes.split_at(self.skip.min(bytes.len()));
        self.skip -= preface.len();
        self.frames.extend_from_slice(bytes);
        while let Some(&[a, b, c, kind, ..]) = self.frames.first_chunk::<FRAME_HEADER_BYTES>()
            && let Some(payload) = take(&mut self.frames, FRAME_HEADER_BYTES, [0, a, b, c])
        {
            if kind == DATA_FRAME {
                self.data.extend_from_slice(&payload);
            }
        }
        let mut messages = Vec::new();
        while let Some(&[_, length @ ..]) = self.data.first_chunk::<MESSAGE_HEADER_BYTES>()
            && let Some(message) = take(&mut self.data, MESSAGE_HEADER_BYTES, length)
        {
            messages.push(M::decode(message).unwrap_or_default());
        }
        messages
    }
}

/// Removes a header and its payload from a buffer, if the payload is complete.
fn take(buffer: &mut BytesMut, header_bytes: usize, length: [u8; 4]) -> Option<Bytes> {
    let length = usize::try_from(u32::from_be_bytes(length)).ok()?;
    (buffer.len().checked_sub(header_bytes)? >= length).then(|| {
        buffer.advance(header_bytes);
        buffer.split_to(length).freeze()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
        [&[0, 0, u8::try_from(payload.len()).unwrap(), kind, 0, 0, 0, 0, 1], payload].concat()
    }

    #[test]
    fn messages_are_found_however_the_bytes_arrive() {
        // A handshake from store 2 to store 3, in two frames, and then vote request 7.
        let bytes = [
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
            frame(4, b"settings"),
            frame(DATA_FRAME, b"\0\0\0\0\x08\x0a\x06\x08\x01"),
            frame(6, b"pingping"),
            frame(DATA_FRAME, b"\x18\x02\x20\x03\0\0\0\0\x08\x12\x06\x0a\x04\x08\x07\x28\x02"),
        ]
        .concat();
        let expected = [
            Request { hello: Some(Hello { from_store: 2, to_store: 3 }), calls: None },
            Request {
                hello: None,
                calls: Some(Calls { calls: vec![Call { number: 7, kind: VOTE }] }),
            },
        ];
        for size in 1..=bytes.len() {
            let mut decoder = Decoder::after_preface();
            let found: Vec<Request> = bytes.chunks(size).flat_map(|it| decoder.push(it)).collect();
            assert_eq!(found, expected, "in chunks of {size}");
        }
    }
}
