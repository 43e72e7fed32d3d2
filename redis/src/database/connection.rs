//! The client's end of an embedded connection, which keeps replies and messages apart.
//!
//! The node answers each of its commands exactly once, and sends
//! [`MESSAGE_MARK`](crate::clients::MESSAGE_MARK) before every other value.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;

use bytes::BytesMut;
use neokv_resp::client::{Decoder, Value, encode_command};

use super::DatabaseError;

/// The bytes of messages that may wait for [`Connection::receive`], as on a server.
const MAX_WAITING_BYTES: usize = 32 << 20;

/// One client of a [`Database`](super::Database).
pub struct Connection {
    stream: UnixStream,
    decoder: Decoder,
    input: BytesMut,
    /// The messages that have arrived during calls.
    waiting: VecDeque<Incoming>,
    /// The sum of their sizes.
    waiting_bytes: usize,
    /// After an I/O error, the next value might be the reply to an earlier call.
    has_failed: bool,
}

/// A value from the node.
struct Incoming {
    value: Value,
    is_reply: bool,
    /// Its size on the wire.
    bytes: usize,
}

impl Connection {
    pub(super) fn over(stream: UnixStream) -> Connection {
        Connection {
            stream,
            decoder: Decoder::default(),
            input: BytesMut::new(),
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            has_failed: false,
        }
    }

    /// Runs a command, and waits for its reply. A write is on the disk by then.
    ///
    /// SUBSCRIBE and its relatives return the confirmation of their last channel. Messages that
    /// arrive meanwhile are kept for [`Connection::receive`].
    ///
    /// # Errors
    /// The reply is an error, the database was closed, or over 32 MiB of messages have not been
    /// received. After a [`DatabaseError::Io`], every call fails.
    pub fn call(&mut self, words: &[impl AsRef<[u8]>]) -> Result<Value, DatabaseError> {
        if words.is_empty() {
            // A server would not answer.
            return Err(DatabaseError::Reply("ERR empty command".into()));
        }
        let mut command = BytesMut::new();
        encode_command(words, &mut command);
        self.attempt(|connection| connection.exchange(&command))
    }

    /// Waits for the next message: of a subscription, of MONITOR, or an invalidation.
    ///
    /// # Errors
    /// As for [`Connection::call`].
    pub fn receive(&mut self) -> Result<Value, DatabaseError> {
        if let Some(message) = self.waiting.pop_front() {
            self.waiting_bytes -= message.bytes;
            return Ok(message.value);
        }
        self.attempt(|connection| Ok(connection.read()?.value))
    }

    /// Uses the socket, and closes it if that fails.
    fn attempt(
        &mut self,
        work: impl FnOnce(&mut Connection) -> io::Result<Value>,
    ) -> Result<Value, DatabaseError> {
        if self.has_failed {
            return Err(io::Error::from(io::ErrorKind::NotConnected).into());
        }
        match work(self) {
            Ok(Value::Error(text)) => Err(DatabaseError::Reply(text)),
            Ok(value) => Ok(value),
            Err(error) => {
                self.has_failed = true;
                let _already_closed = self.stream.shutdown(Shutdown::Both);
                Err(error.into())
            }
        }
    }

    /// Sends a command, and reads up to its reply.
    fn exchange(&mut self, command: &[u8]) -> io::Result<Value> {
        self.stream.write_all(command)?;
        let mut confirmation = None;
        loop {
            let incoming = self.read()?;
            if incoming.is_reply {
                return Ok(confirmation.unwrap_or(incoming.value));
            } else if is_confirmation(&incoming.value) {
                confirmation = Some(incoming.value);
            } else if self.waiting_bytes > MAX_WAITING_BYTES {
                return Err(io::Error::other(
                    "over 32 MiB of messages wait for Connection::receive",
                ));
            } else {
                self.waiting_bytes += incoming.bytes;
                self.waiting.push_back(incoming);
            }
        }
    }

    fn read(&mut self) -> io::Result<Incoming> {
        let mut chunk = [0; 16 << 10];
        let mut is_reply = true;
        let mut bytes = self.input.len();
        loop {
            match self.decoder.next(&mut self.input).map_err(io::Error::other)? {
                Some(Value::Push(parts)) if parts.is_empty() => is_reply = false,
                Some(value) => {
                    return Ok(Incoming { value, is_reply, bytes: bytes - self.input.len() });
                }
                None => match self.stream.read(&mut chunk) {
                    Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                    Ok(length) => {
                        self.input.extend_from_slice(chunk.split_at(length).0);
                        bytes += length;
                    }
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) => return Err(error),
                },
            }
        }
    }
}

/// Whether a message confirms MONITOR, or the start or end of a subscription.
fn is_confirmation(message: &Value) -> bool {
    match message {
        Value::Simple(text) => text == "OK",
        Value::Array(parts) | Value::Push(parts) => {
            parts.first().and_then(Value::as_text).is_some_and(|kind| kind.ends_with("subscribe"))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests;
