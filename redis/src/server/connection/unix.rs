//! The Unix socket for clients on the same machine.

use std::fs::{self, Permissions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};

use tokio::net::{TcpStream, UnixListener, UnixSocket, UnixStream};

/// A listening socket, whose file is removed with it.
pub(super) struct Socket {
    listener: UnixListener,
    path: PathBuf,
}

impl Socket {
    /// Listens at `path`, with these permissions.
    pub(super) async fn open(path: &Path, mode: u32, backlog: u32) -> io::Result<Socket> {
        remove_stale(path).await?;
        let socket = UnixSocket::new_stream()?;
        socket.bind(path)?;
        // Nobody can connect before `listen`, so nobody does with the permissions of the umask.
        fs::set_permissions(path, Permissions::from_mode(mode))?;
        Ok(Socket { listener: socket.listen(backlog)?, path: path.to_owned() })
    }

    /// Accepts a client.
    pub(super) async fn accept(&self) -> io::Result<TcpStream> {
        let (stream, _) = self.listener.accept().await?;
        as_tcp(stream.into_std()?)
    }
}

/// A connection only reads, writes and polls its socket, which are the same system calls for both
/// families, so it gets the type that it has for TCP.
pub(super) fn as_tcp(stream: std::os::unix::net::UnixStream) -> io::Result<TcpStream> {
    TcpStream::from_std(OwnedFd::from(stream).into())
}

impl Drop for Socket {
    fn drop(&mut self) {
        let _gone = fs::remove_file(&self.path);
    }
}

/// Removes the socket that a killed server has left. Anything else at `path` is an error.
async fn remove_stale(path: &Path) -> io::Result<()> {
    let Ok(found) = fs::symlink_metadata(path) else { return Ok(()) };
    if !found.file_type().is_socket() {
        return Err(io::Error::other("the path exists and is not a socket"));
    }
    match UnixStream::connect(path).await {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => fs::remove_file(path),
        Err(error) => Err(error),
        Ok(_) => Err(io::Error::other("another process is listening on it")),
    }
}
