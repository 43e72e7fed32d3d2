//! Certificates: both ends prove who they are.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use sha2::{Digest, Sha256};
use tonic::transport::{Certificate, ClientTlsConfig, Identity, ServerTlsConfig};

use super::settings::{GrpcSettings, TlsFiles};

/// Why a transport did not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum GrpcError {
    /// A file of the certificates cannot be read. Check the path and its permissions.
    #[error("cannot read {file}: {cause}")]
    File {
        /// Its path.
        file: String,
        /// What the system says.
        cause: std::io::Error,
    },
    /// The certificates cannot be used. The files must be PEM, and the key must be the
    /// certificate's.
    #[error("invalid TLS certificates: {0}")]
    Certificates(String),
    /// The address cannot be listened on. Choose another one, or end what listens there.
    #[error("cannot listen on {address}: {cause}")]
    Listen {
        /// The address.
        address: String,
        /// What the system says.
        cause: std::io::Error,
    },
}

/// How often a reload was asked for. It is global, like the signal that asks.
static RELOADS: AtomicU64 = AtomicU64::new(0);

/// What the files hold.
struct Loaded {
    authority: Certificate,
    identity: Identity,
}

fn load(files: &TlsFiles) -> Result<Loaded, GrpcError> {
    let authority = Certificate::from_pem(read(&files.authority)?);
    let identity = Identity::from_pem(read(&files.certificate)?, read(&files.key)?);
    Ok(Loaded { authority, identity })
}

fn read(path: &Path) -> Result<Vec<u8>, GrpcError> {
    std::fs::read(path).map_err(|cause| GrpcError::File { file: path.display().to_string(), cause })
}

impl TlsFiles {
    /// Has every server and client of this process read its certificates again, before its next
    /// connection. Connections that are open stay.
    pub fn reload_all() {
        RELOADS.fetch_add(1, Ordering::AcqRel);
    }

    /// A number that changes with every [`TlsFiles::reload_all`].
    pub fn reloads() -> u64 {
        RELOADS.load(Ordering::Acquire)
    }

    /// What a client checks and shows. The handshake may take as long as `timeout`.
    ///
    /// # Errors
    ///
    /// [`GrpcError::File`].
    pub fn client(&self, timeout: Duration) -> Result<ClientTlsConfig, GrpcError> {
        let Loaded { authority, identity } = load(self)?;
        let tls = ClientTlsConfig::new().ca_certificate(authority).identity(identity);
        let tls = tls.timeout(timeout);
        Ok(match &self.name {
            Some(name) => tls.domain_name(name),
            None => tls,
        })
    }

    /// What a server checks and shows. The handshake may take as long as `timeout`.
    ///
    /// # Errors
    ///
    /// [`GrpcError::File`].
    pub fn server(&self, timeout: Duration) -> Result<ServerTlsConfig, GrpcError> {
        let Loaded { authority, identity } = load(self)?;
        let tls = ServerTlsConfig::new().identity(identity).client_ca_root(authority);
        Ok(tls.timeout(timeout))
    }
}

/// The SHA-256 of the verified certificate with which a call was made, in hex.
pub fn caller_fingerprint<T>(request: &tonic::Request<T>) -> Option<String> {
    let hash = Sha256::digest(request.peer_certs()?.first()?);
    Some(hash.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// What a client checks and shows; `None` without certificates.
pub(super) fn client(settings: &GrpcSettings) -> Result<Option<ClientTlsConfig>, GrpcError> {
    settings.tls.as_ref().map(|files| files.client(settings.connect_timeout)).transpose()
}

/// What a server checks and shows; `None` without certificates.
pub(super) fn server(settings: &GrpcSettings) -> Result<Option<ServerTlsConfig>, GrpcError> {
    settings.tls.as_ref().map(|files| files.server(settings.connect_timeout)).transpose()
}
