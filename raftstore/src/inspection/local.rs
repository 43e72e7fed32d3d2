//! The local socket: a tool that knows the directory finds its server, without a port or an option.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use futures_util::stream;
use neokv_encoding::marker;
use tokio::net::{UnixListener, UnixStream};
use tonic::transport::Server;

use super::Inspection;

/// Without it, a process that may not open more files would try again and again.
const PAUSE: Duration = Duration::from_millis(50);

impl Inspection {
    /// Answers tools on this machine until the store ends, on the runtime that this is called on.
    /// Where the system gives no such socket that is logged: tools then read the files.
    pub fn serve_locally(self) {
        let Some(store) = self.store.upgrade() else { return };
        let listener = match listen(store.engine().dir()) {
            Ok(listener) => listener,
            Err(error) => {
                return tracing::warn!(
                    %error,
                    "failed to open the local socket for neoctl and neotui"
                );
            }
        };
        let incoming = stream::unfold(listener, |listener| async {
            Some((io::Result::Ok(accept(&listener).await), listener))
        });
        let closed = store.sessions().closed();
        tokio::spawn(async move {
            let served = Server::builder().serve_with_incoming(self.into_server(), incoming);
            tokio::select! {
                _ = served => {}
                () = closed => {}
            }
        });
    }
}

fn listen(dir: &Path) -> io::Result<UnixListener> {
    let file = dir.join(marker::FILE_NAME).metadata()?;
    UnixListener::bind(marker::socket_name(file.dev(), file.ino()))
}

/// The next connection of this user or of root. Any other is closed.
async fn accept(listener: &UnixListener) -> UnixStream {
    let allowed = [rustix::process::geteuid().as_raw(), 0];
    loop {
        match listener.accept().await {
            Ok((socket, _))
                if socket.peer_cred().is_ok_and(|peer| allowed.contains(&peer.uid())) =>
            {
                return socket;
            }
            Ok(_stranger) => {}
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
}
