//! A client for tasks, over any stream. The simulator and the unit tests of `neokv-redis` include
//! this file by its path, so it names nothing else of this crate.

use std::io;

use bytes::BytesMut;
use neokv_resp::client::{Decoder, Value, encode_command};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// One connection to a server that speaks RESP.
pub struct Connection<S> {
    stream: S,
    decoder: Decoder,
    input: BytesMut,
    output: BytesMut,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    /// A client on a stream that is connected.
    pub fn over(stream: S) -> Connection<S> {
        let (decoder, input, output) = Default::default();
        Connection { stream, decoder, input, output }
    }

    /// Adds a command to what [`Connection::flush`] sends.
    pub fn queue(&mut self, args: &[impl AsRef<[u8]>]) {
        encode_command(args, &mut self.output);
    }

    /// Sends the queued commands.
    pub async fn flush(&mut self) -> io::Result<()> {
        self.stream.write_all_buf(&mut self.output).await
    }

    /// Waits for the next reply. It may be cancelled.
    pub async fn receive(&mut self) -> io::Result<Value> {
        loop {
            if let Some(reply) = self.decoder.next(&mut self.input).map_err(io::Error::other)? {
                return Ok(reply);
            }
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}
