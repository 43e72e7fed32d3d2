//! How S3 is spoken to: retries, timeouts, checksums and CA certificates.
//!
//! By default object_store gives up after ten quick retries, and allows 30 s for a request of any
//! size. A backup must outlast throttling and slow links, but a wrong address should still fail at
//! once.
//!
//! Every request of a backup is safe to repeat: it reads, replaces a whole object, or deletes.
//! object_store retries only some failures, so [`Transport`] reports the others as one of those.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::client::{
    DnsFuture, DnsResolver, HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest,
    HttpResponse, HttpService, ReqwestConnector,
};
use object_store::{BackoffConfig, Certificate, ClientConfigKey, ClientOptions, RetryConfig};
use reqwest::Method;
use reqwest::header::{ETAG, HeaderMap, HeaderName, HeaderValue};

use crate::error::BackupError;

/// How long a request is retried. Its signature and credentials must stay valid meanwhile.
const RETRY_TIMEOUT: Duration = Duration::from_secs(300);

/// The longest pause between two attempts.
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// Failed attempts after which a server that has never responded is given up.
const FIRST_CONTACT_ATTEMPTS: usize = 5;

/// How long one attempt waits for a name lookup. It is below object_store's 5 s for connecting,
/// which include the lookup, and after which only idempotent requests are retried.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The slowest upload that does not time out, in bytes per second. Four may share the link.
const MIN_UPLOAD_RATE: u64 = 25_000;

/// Codes of errors that pass by themselves, although their status may be 400 or 409.
const TRANSIENT_CODES: &str = "RequestTimeout RequestTimeoutException IncompleteBody BadDigest \
    PriorRequestNotComplete OperationAborted ConditionalRequestConflict InternalError \
    ServiceUnavailable SlowDown Throttling ThrottlingException RequestThrottled \
    RequestLimitExceeded IDPCommunicationError";

/// Sets up the transport. `is_plain`: the endpoint is an `http://` URL.
pub(crate) fn configure(
    builder: AmazonS3Builder,
    is_plain: bool,
) -> Result<AmazonS3Builder, BackupError> {
    let timeout = builder.get_config_value(&AmazonS3ConfigKey::Client(ClientConfigKey::Timeout));
    let timeout = humantime::parse_duration(&timeout.unwrap_or_default())
        .map_err(|why| BackupError::usage("invalid AWS_TIMEOUT", why, "use a time such as 30s"))?;
    // Whoever writes http:// means it, and may have no CA certificates installed.
    let roots = if is_plain { Some(Vec::new()) } else { ca_bundle()? };
    let retry = RetryConfig {
        backoff: BackoffConfig { max_backoff: MAX_BACKOFF, ..BackoffConfig::default() },
        // More than fit into the time.
        max_retries: 10_000,
        retry_timeout: RETRY_TIMEOUT,
    };
    let connector = Connector { timeout, roots };
    Ok(builder.with_allow_http(is_plain).with_retry(retry).with_http_connector(connector))
}

/// Like [`AmazonS3Builder::from_env`], for a client that only uploads.
///
/// A bucket with Object Lock refuses an upload without a checksum, and some storage also asks for a
/// header that names its algorithm. object_store can add that only to all requests of a client.
/// SHA-256 costs nothing, because the signature needs it anyway.
pub(crate) fn for_uploads() -> AmazonS3Builder {
    // Amazon's own tools read this variable, for storage that refuses their checksums.
    let wanted = std::env::var("AWS_REQUEST_CHECKSUM_CALCULATION").unwrap_or_default();
    if wanted.eq_ignore_ascii_case("when_required") {
        return AmazonS3Builder::from_env();
    }
    let mut headers = HeaderMap::new();
    let algorithm = HeaderName::from_static("x-amz-sdk-checksum-algorithm");
    headers.insert(algorithm, HeaderValue::from_static("SHA256"));
    // These options replace all earlier ones, so the variables must come after them.
    let options = ClientOptions::new().with_default_headers(headers);
    let mut builder = AmazonS3Builder::new().with_client_options(options);
    for (name, value) in std::env::vars_os() {
        if let Some(name) = name.to_str().filter(|name| name.starts_with("AWS_"))
            && let Ok(key) = name.to_ascii_lowercase().parse::<AmazonS3ConfigKey>()
            && let Some(value) = value.to_str()
        {
            builder = builder.with_config(key, value);
        }
    }
    builder.with_checksum_algorithm(Checksum::SHA256)
}

/// The certificates in the file that `AWS_CA_BUNDLE` names.
fn ca_bundle() -> Result<Option<Vec<Certificate>>, BackupError> {
    let path = std::env::var_os("AWS_CA_BUNDLE").filter(|path| !path.is_empty());
    let Some(path) = path.map(|path| neokv_options::expand_home(path.as_ref())) else {
        return Ok(None);
    };
    let invalid = |why: String| {
        let why = format!("{}: {why}", path.display());
        BackupError::usage("invalid AWS_CA_BUNDLE", why, "name a PEM file with CA certificates")
    };
    let pem = std::fs::read(&path).map_err(|why| invalid(why.to_string()))?;
    let found = Certificate::from_pem_bundle(&pem).ok().filter(|found| !found.is_empty());
    found.map(Some).ok_or_else(|| invalid("the file holds no valid PEM certificate".into()))
}

/// Makes one [`Transport`] for the storage, and one for the source of credentials if there is any.
#[derive(Debug)]
struct Connector {
    timeout: Duration,
    /// The certificates to trust in place of the system's.
    roots: Option<Vec<Certificate>>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let mut options = options.clone().with_timeout_disabled();
        // object_store adds and signs these itself. The transport would add them unsigned.
        options = options.with_default_headers(HeaderMap::new());
        let shuffles = options.get_config_value(&ClientConfigKey::RandomizeAddresses);
        let shuffles = shuffles.is_none_or(|it| neokv_options::parse_bool(&it).unwrap_or(true));
        options = options.with_dns_resolver(Arc::new(Resolver { shuffles }));
        if let Some(roots) = &self.roots {
            options = options.with_no_system_certificates(true);
            options = roots.iter().cloned().fold(options, ClientOptions::with_root_certificate);
        }
        let connector = ReqwestConnector::default();
        Ok(HttpClient::new(Transport {
            uploads: connector.connect(&options)?,
            downloads: connector.connect(&options.with_read_timeout(self.timeout))?,
            timeout: self.timeout,
            has_responded: AtomicBool::new(false),
            failures: AtomicUsize::new(0),
        }))
    }
}

/// Looks names up so that a retry gets the answer that came too late for the attempt before it.
#[derive(Debug)]
struct Resolver {
    /// Whether connections are spread over the addresses of a name.
    shuffles: bool,
}

impl DnsResolver for Resolver {
    fn resolve(&self, host: &str) -> DnsFuture {
        let (host, shuffles) = (host.to_owned(), self.shuffles);
        Box::pin(async move {
            let mut addresses = neokv_net::resolve(&host, LOOKUP_TIMEOUT).await?;
            if shuffles {
                fastrand::shuffle(&mut addresses);
            }
            Ok(addresses.iter().map(|address| address.ip()).collect())
        })
    }
}

/// Sends one attempt of a request.
#[derive(Debug)]
struct Transport {
    /// Has no read timeout, because reqwest counts the time spent sending against it.
    uploads: HttpClient,
    /// Times out only when nothing arrives, so a download may be of any size.
    downloads: HttpClient,
    timeout: Duration,
    has_responded: AtomicBool,
    failures: AtomicUsize,
}

impl Transport {
    async fn upload(&self, request: HttpRequest, bytes: u64) -> Result<HttpResponse, HttpError> {
        let limit = self.timeout.saturating_add(Duration::from_secs(bytes / MIN_UPLOAD_RATE));
        let exchange = async {
            // The reply to a request to delete has status 200, and an error for each key.
            let lists_errors = request.method() == Method::POST;
            let response = self.uploads.execute(request).await?;
            self.receive(response, lists_errors).await
        };
        tokio::time::timeout(limit, exchange).await.unwrap_or_else(|_| {
            let why = format!("failed to send {bytes} bytes within {limit:?}");
            Err(HttpError::new_boxed(HttpErrorKind::Timeout, why.into()))
        })
    }

    async fn download(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_object = request.uri().query().is_none();
        let response = self.downloads.execute(request).await?;
        // object_store resumes such a body where it broke off, and no other.
        if is_object && response.status().is_success() && response.headers().contains_key(ETAG) {
            self.has_responded.store(true, Ordering::Relaxed);
            return Ok(response);
        }
        self.receive(response, false).await
    }

    /// Reads the whole body, so that a failure in it is one of this attempt.
    async fn receive(
        &self,
        response: HttpResponse,
        lists_errors: bool,
    ) -> Result<HttpResponse, HttpError> {
        self.has_responded.store(true, Ordering::Relaxed);
        let (head, body) = response.into_parts();
        let body = body.bytes().await?;
        if (lists_errors || !head.status.is_success())
            && let Some(code) = transient_code(&body)
        {
            let why = format!("the server replied {code} with status {}", head.status);
            return Err(HttpError::new_boxed(HttpErrorKind::Request, why.into()));
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

fn transient_code(body: &[u8]) -> Option<&str> {
    let elements = str::from_utf8(body).ok()?.split("<Code>").skip(1);
    let mut codes = elements.filter_map(|rest| Some(rest.split_once("</Code>")?.0));
    codes.find(|code| TRANSIENT_CODES.split(' ').any(|listed| listed == *code))
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = match request.body().content_length() {
            0 => self.download(request).await,
            bytes => self.upload(request, bytes as u64).await,
        };
        response.map_err(|error| {
            let failures = self.failures.fetch_add(1, Ordering::Relaxed).saturating_add(1);
            // object_store retries the first kind whatever the method, and never the second.
            match self.has_responded.load(Ordering::Relaxed) || failures < FIRST_CONTACT_ATTEMPTS {
                true => HttpError::new(HttpErrorKind::Request, error),
                false => HttpError::new(HttpErrorKind::Unknown, error),
            }
        })
    }
}
