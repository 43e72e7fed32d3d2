//! The cluster secret: a password for the ports between servers, where TLS is too much to set up.
//!
//! Every call carries a hash of the secret in its `authorization` header. That keeps out whoever
//! can merely reach a port. It does not help against someone who can read the traffic: TLS does.

use std::fmt;
use std::net::SocketAddr;

use parking_lot::RwLock;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;
use tonic::codegen::http::{HeaderMap, HeaderValue, header};
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::{Request, Status};

/// What has replaced the secret that this process started with. See [`ClusterSecret::rotate`].
static ROTATION: RwLock<Option<Rotation>> = RwLock::new(None);

/// Values of the `authorization` header.
struct Rotation {
    original: String,
    sent: String,
    also_accepted: Option<String>,
}

/// The secret that all servers and tools of a cluster share.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterSecret {
    authorization: String,
    is_required: bool,
}

impl ClusterSecret {
    /// The secret with this text; `None` if that is blank. White space around it does not count,
    /// because a secret that comes from a file usually ends in a line feed.
    pub fn new(text: &str) -> Option<ClusterSecret> {
        let text = Some(text.trim()).filter(|text| !text.is_empty())?;
        let hash = Sha256::new().chain_update("neokv cluster secret\0").chain_update(text);
        let digits: String = hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect();
        Some(ClusterSecret { authorization: format!("Bearer {digits}"), is_required: true })
    }

    /// Whether a server refuses callers without it. A running cluster gets a secret in two rolling
    /// restarts: first every server presents it, then every server requires it.
    #[must_use]
    pub fn required(self, is_required: bool) -> ClusterSecret {
        ClusterSecret { is_required, ..self }
    }

    /// The value of the `authorization` header.
    pub fn authorization(&self) -> &str {
        &self.authorization
    }

    /// From now on, every server and client of this process that was given this secret sends and
    /// accepts `sent` instead, and accepts `also_accepted` too. A stream that has shown neither
    /// ends at its next message.
    pub fn rotate(&self, sent: ClusterSecret, also_accepted: Option<ClusterSecret>) {
        *ROTATION.write() = Some(Rotation {
            original: self.authorization.clone(),
            sent: sent.authorization,
            also_accepted: also_accepted.map(|secret| secret.authorization),
        });
    }

    /// Calls `with` with the header to send now, and another one to accept.
    fn current<T>(&self, with: impl FnOnce(&str, Option<&str>) -> T) -> T {
        match ROTATION.read().as_ref().filter(|it| it.original == self.authorization) {
            Some(rotation) => with(&rotation.sent, rotation.also_accepted.as_deref()),
            None => with(&self.authorization, None),
        }
    }

    /// The header to send now, unless it is the one that was sent `last`, which it then replaces.
    pub(super) fn renewal(&self, last: &mut String) -> Option<String> {
        let changed = self.current(|sent, _| (sent != last).then(|| sent.to_owned()));
        changed.inspect(|sent| last.clone_from(sent))
    }

    /// Checks the headers of a call.
    pub(super) fn admit(&self, headers: &HeaderMap) -> Result<Admission, Status> {
        let given = headers.get(header::AUTHORIZATION).map(HeaderValue::as_bytes);
        if self.accepts(given.unwrap_or_default()) {
            return Ok(Admission { secret: self.clone(), shown: given.unwrap_or_default().into() });
        }
        Err(Status::unauthenticated(match given {
            Some(_) => "the cluster secret is wrong",
            None => "this port requires --cluster-secret",
        }))
    }

    fn accepts(&self, given: &[u8]) -> bool {
        let matches = |known: &str| bool::from(given.ct_eq(known.as_bytes()));
        !self.is_required || self.current(|sent, other| matches(sent) | other.is_some_and(matches))
    }
}

/// The secret that a call has shown. A stream may outlive it, so each message is checked.
#[derive(Clone)]
pub(super) struct Admission {
    secret: ClusterSecret,
    shown: Vec<u8>,
}

impl Admission {
    /// Takes a later header of the caller instead, if that is accepted.
    pub(super) fn renew(&mut self, authorization: String) {
        if self.secret.accepts(authorization.as_bytes()) {
            self.shown = authorization.into_bytes();
        }
    }

    /// Fails once the secret is no longer accepted.
    pub(super) fn check(&self) -> Result<(), Status> {
        if self.secret.accepts(&self.shown) {
            return Ok(());
        }
        Err(Status::unauthenticated("the cluster secret of this stream has been revoked"))
    }
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret(…)")
    }
}

/// Adds the cluster secret, if there is one, to every call of a gRPC client.
#[derive(Clone, Debug, Default)]
pub struct Credentials(Option<AsciiMetadataValue>);

impl Credentials {
    /// The credentials of a client with this secret.
    pub fn new(secret: Option<&ClusterSecret>) -> Credentials {
        let mut value: Option<AsciiMetadataValue> =
            secret.and_then(|secret| secret.current(|sent, _| sent.parse().ok()));
        value.iter_mut().for_each(|value| value.set_sensitive(true));
        Credentials(value)
    }
}

impl Interceptor for Credentials {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(value) = &self.0 {
            request.metadata_mut().insert("authorization", value.clone());
        }
        Ok(request)
    }
}

/// Warns if other machines can reach an internal port that has neither TLS nor a required secret.
pub fn warn_if_exposed(address: SocketAddr, has_tls: bool, secret: Option<&ClusterSecret>) {
    let is_protected = has_tls || secret.is_some_and(|secret| secret.is_required);
    if !is_protected && !address.ip().to_canonical().is_loopback() {
        tracing::warn!(
            %address,
            "this internal port is unprotected: anyone who reaches it can read and change all \
             data, even if --requirepass is set; set --cluster-secret or --tls-ca"
        );
    }
}
