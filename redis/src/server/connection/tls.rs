//! TLS for clients: certificates and the handshake.
//!
//! ```text
//! --redis-tls-cert, --redis-tls-key    what the server shows
//! --redis-tls-ca                       whose certificates clients must show; none without it
//! ```
//!
//! The files are read when the server starts, and again after SIGHUP. A client that speaks no TLS
//! is told so in the protocol that it speaks.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use neokv_raftstore::transport::grpc::TlsFiles;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};

use super::stream::Stream;
use crate::config::Config;

/// The first byte of a handshake.
const HANDSHAKE: u8 = 0x16;

/// The reply to a client that speaks no TLS.
const TLS_ONLY: &[u8] = b"-ERR this port requires TLS (use redis-cli --tls)\r\n";

/// Why clients cannot be served with TLS.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// An option is missing.
    #[error("--redis-tls-port requires --redis-tls-cert and --redis-tls-key")]
    Incomplete,
    /// A file cannot be read, or is no PEM of the kind that it should be.
    #[error("cannot use {}: {why}", file.display())]
    File {
        /// Which.
        file: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// Certificate and key do not fit each other, or are of a kind that is not supported.
    #[error("invalid TLS certificate configuration: {0}")]
    Certificates(String),
}

/// What makes handshakes, from the files that the options name.
///
/// # Errors
/// [`TlsError`].
pub fn acceptor(config: &Config) -> Result<TlsAcceptor, TlsError> {
    let (Some(certificate), Some(key)) = (&config.redis_tls_cert, &config.redis_tls_key) else {
        return Err(TlsError::Incomplete);
    };
    let provider = Arc::new(ring::default_provider());
    let verifier =
        config.redis_tls_ca.as_ref().map(|file| verifier(file, &provider)).transpose()?;
    let key = PrivateKeyDer::from_pem_file(key).map_err(|error| wrong(key, &error))?;
    let builder = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| TlsError::Certificates(error.to_string()))?;
    let builder = match verifier {
        Some(verifier) => builder.with_client_cert_verifier(verifier),
        None => builder.with_no_client_auth(),
    };
    let server = builder.with_single_cert(certificates(certificate)?, key);
    let server = server.map_err(|error| TlsError::Certificates(error.to_string()))?;
    Ok(TlsAcceptor::from(Arc::new(server)))
}

/// An acceptor that is rebuilt after [`TlsFiles::reload_all`].
pub(crate) struct Reloading(Mutex<(u64, TlsAcceptor)>);

impl Reloading {
    pub(crate) fn new(acceptor: TlsAcceptor) -> Reloading {
        Reloading(Mutex::new((TlsFiles::reloads(), acceptor)))
    }

    /// The acceptor for a new connection. If the new files are unusable, the old one stays.
    pub(crate) fn current(&self, config: &Config) -> TlsAcceptor {
        let (mut loaded, reloads) = (self.0.lock(), TlsFiles::reloads());
        if std::mem::replace(&mut loaded.0, reloads) != reloads {
            match acceptor(config) {
                Ok(new) => loaded.1 = new,
                Err(error) => tracing::error!(%error, "failed to reload certificates"),
            }
        }
        loaded.1.clone()
    }
}

/// What asks clients for a certificate of one of the authorities in a file.
fn verifier(
    file: &Path,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let mut authorities = RootCertStore::empty();
    for authority in certificates(file)? {
        let added = authorities.add(authority);
        added.map_err(|error| TlsError::File { file: file.into(), why: error.to_string() })?;
    }
    WebPkiClientVerifier::builder_with_provider(Arc::new(authorities), Arc::clone(provider))
        .build()
        .map_err(|error| TlsError::File { file: file.into(), why: error.to_string() })
}

/// The certificates in a file, at least one.
fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let read = CertificateDer::pem_file_iter(file).and_then(Iterator::collect);
    let certificates: Vec<_> = read.map_err(|error| wrong(file, &error))?;
    if certificates.is_empty() {
        Err(wrong(file, &pem::Error::NoItemsFound))
    } else {
        Ok(certificates)
    }
}

fn wrong(file: &Path, error: &pem::Error) -> TlsError {
    TlsError::File { file: file.into(), why: error.to_string() }
}

/// Makes the handshake with a client that has just come.
///
/// # Errors
/// It has gone, speaks no TLS, or does not show what it must.
pub async fn accept(acceptor: &TlsAcceptor, mut socket: TcpStream) -> io::Result<Stream> {
    let mut first = [HANDSHAKE];
    socket.peek(&mut first).await?;
    if first != [HANDSHAKE] {
        // What it has sent is read: a socket that ends with unread bytes is reset, and the client
        // would not see the reply.
        let _read = socket.try_read(&mut [0; 16 << 10]);
        socket.write_all(TLS_ONLY).await?;
        socket.shutdown().await?;
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the client did not start a TLS handshake",
        ));
    }
    Ok(Stream::Tls(Box::new(acceptor.accept(socket).await?)))
}
