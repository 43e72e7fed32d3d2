//! The bytes of a client: a socket, with or without TLS.
//!
//! A connection reads and writes without waiting, and waits for the socket itself:
//!
//! ```text
//!            Plain    Tls
//! read       socket   socket ─► decrypted    as far as there is room
//! write      socket   encrypted ─► socket    at most 64 KiB wait in between: has_unsent
//! wait       socket   socket
//! ```

use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

/// See the module.
pub enum Stream {
    /// In the clear.
    Plain(TcpStream),
    /// Encrypted; the handshake is done.
    Tls(Box<TlsStream<TcpStream>>),
}

/// For polls that wake nobody: whoever waits polls the socket again.
fn nobody() -> Context<'static> {
    Context::from_waker(Waker::noop())
}

impl Stream {
    /// The socket, to wait for.
    #[inline]
    #[must_use]
    pub fn socket(&self) -> &TcpStream {
        match self {
            Stream::Plain(socket) => socket,
            Stream::Tls(tls) => tls.get_ref().0,
        }
    }

    /// Reads what has arrived, and returns how many bytes that were; 0 at the end of the stream.
    ///
    /// The read is polled, not tried: after a read that did not fill its room, tokio knows that
    /// nothing is left, which saves a system call per command.
    #[inline]
    pub fn read(&mut self, buffer: &mut BytesMut) -> Poll<io::Result<usize>> {
        match self {
            Stream::Plain(socket) => pin!(socket.read_buf(buffer)).poll(&mut nobody()),
            Stream::Tls(tls) => read_tls(tls, buffer),
        }
    }

    /// Writes as much as is taken without waiting.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`]: nothing is taken now. Others: the connection is broken.
    #[inline]
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.try_write(bytes),
            Stream::Tls(tls) => match Pin::new(&mut **tls).poll_write(&mut nobody(), bytes) {
                Poll::Ready(written) => written,
                Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
            },
        }
    }

    /// Sends what was taken and is not on its way yet, as far as the socket takes it now.
    ///
    /// # Errors
    /// The connection is broken.
    #[inline]
    pub fn flush(&mut self) -> io::Result<()> {
        match self {
            Stream::Plain(_) => Ok(()),
            Stream::Tls(tls) => match Pin::new(&mut **tls).poll_flush(&mut nobody()) {
                Poll::Ready(flushed) => flushed,
                Poll::Pending => Ok(()),
            },
        }
    }

    /// Whether [`Stream::flush`] has something left.
    #[inline]
    #[must_use]
    pub fn has_unsent(&self) -> bool {
        match self {
            Stream::Plain(_) => false,
            Stream::Tls(tls) => tls.get_ref().1.wants_write(),
        }
    }

    /// Tells a client with TLS that nothing follows. For others the socket's end says so.
    ///
    /// # Errors
    /// The connection is broken.
    pub async fn end(&mut self) -> io::Result<()> {
        match self {
            Stream::Plain(_) => Ok(()),
            Stream::Tls(tls) => tls.shutdown().await,
        }
    }
}

/// Reads until the buffer is full or nothing is there. One read gives a record, which is 16 KiB at
/// most.
fn read_tls(tls: &mut TlsStream<TcpStream>, buffer: &mut BytesMut) -> Poll<io::Result<usize>> {
    let before = buffer.len();
    loop {
        let read = pin!(tls.read_buf(buffer)).poll(&mut nobody());
        let got = buffer.len() - before;
        match read {
            Poll::Ready(Ok(1..)) if buffer.len() < buffer.capacity() => {}
            // Whatever ended it, it comes again at the next read.
            _ if got > 0 => return Poll::Ready(Ok(got)),
            // Some clients leave without a word. A command that was cut off does not run anyway.
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Poll::Ready(Ok(0));
            }
            other => return other,
        }
    }
}
