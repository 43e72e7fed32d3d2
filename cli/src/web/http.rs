//! Connections, access checks and routes.
//!
//! | Check | Keeps out |
//! | --- | --- |
//! | the listener is on loopback | other machines |
//! | the token, on `/api` | other users of this machine |
//! | Host | a site whose name is rebound to 127.0.0.1 |
//! | Origin | scripts and forms of other sites |
//! | Content-Security-Policy | markup in a key or a value, should a page ever fail to escape it |

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::{self, HeaderName, HeaderValue};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use serde::de::DeserializeOwned;
use subtle::ConstantTimeEq as _;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use super::cache::{Cache, LIFETIME};
use super::files;
use super::reply::Reply;
use super::requests::{Action, Backend, Query};

/// Maximum number of open connections. Further ones wait in the listener's backlog.
const MAX_CONNECTIONS: usize = 64;

/// Maximum number of queries and actions in progress. Further ones wait.
const WORKERS: usize = 4;

/// Maximum size of a request's headers. Cookies of all local ports come with it.
const MAX_HEAD_BYTES: usize = 64 << 10;

/// Maximum size of a request's body.
const MAX_BODY_BYTES: usize = 1 << 20;

/// How long a client may take for its headers, and then for its body. Also the idle timeout.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Pause after a failure to accept, such as a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Headers of every response.
const HEADERS: [(HeaderName, &str); 5] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    // With `no-referrer`, some browsers send `Origin: null` in the pages' own requests.
    (header::REFERRER_POLICY, "same-origin"),
    (header::CACHE_CONTROL, "no-store"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

/// What the handlers share.
struct Server {
    /// The value that `Authorization` must have.
    authorization: String,
    backend: Arc<Backend>,
    states: Cache<()>,
    queries: Cache<Query>,
}

type Shared = State<Arc<Server>>;

/// Serves until the runtime shuts down.
pub(super) async fn serve(listener: TcpListener, token: String, backend: Arc<Backend>) {
    let (states, queries) = (Cache::new(1, LIFETIME), Cache::new(WORKERS, LIFETIME));
    let authorization = format!("Bearer {token}");
    let server = Arc::new(Server { authorization, backend, states, queries });
    let router = Router::new()
        .route("/api/state", get(state))
        .route("/api/query", post(query))
        .route("/api/action", post(action))
        .route("/api/playground", post(control))
        .route_layer(middleware::from_fn_with_state(Arc::clone(&server), check_token))
        .fallback(get(file))
        .layer(middleware::from_fn(check_site))
        .with_state(server);
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(READ_TIMEOUT)
            .max_buf_size(MAX_HEAD_BYTES)
            .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router.clone()));
        tokio::spawn(async move {
            let _closed = connection.await;
            drop(permit);
        });
    }
}

/// Refuses requests that another site has made a browser send, and adds [`HEADERS`].
async fn check_site(request: Request, next: Next) -> Response {
    let mut response = match foreign(request.headers()) {
        None => next.run(request).await,
        Some(why) => {
            let hint = "open the address that neoctl printed";
            Reply::error(StatusCode::FORBIDDEN, "request refused", why, hint).into_response()
        }
    };
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Why a request is not from the console's own pages. Any port will do, for the sake of tunnels.
fn foreign(headers: &HeaderMap) -> Option<&'static str> {
    let host = headers.get(header::HOST).and_then(|it| it.to_str().ok()).unwrap_or_default();
    let with_port = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    if !["127.0.0.1", "localhost", "[::1]"].contains(&with_port.map_or(host, |(name, _)| name)) {
        return Some("the Host header must be 127.0.0.1, localhost or [::1]");
    }
    let own = format!("http://{host}");
    let is_foreign = headers.get_all(header::ORIGIN).iter().any(|origin| *origin != *own);
    is_foreign.then_some("the Origin header names another site")
}

async fn check_token(State(server): Shared, request: Request, next: Next) -> Response {
    let given = request.headers().get(header::AUTHORIZATION).map_or(&[][..], HeaderValue::as_bytes);
    if bool::from(given.ct_eq(server.authorization.as_bytes())) {
        return next.run(request).await;
    }
    let (why, hint) =
        ("each start of neoctl makes a new token", "open the address that it printed");
    let refusal = Reply::error(StatusCode::UNAUTHORIZED, "missing or wrong token", why, hint);
    ([(header::WWW_AUTHENTICATE, "Bearer")], refusal).into_response()
}

async fn file(uri: Uri) -> Result<Response, Reply> {
    let (content_type, content) = files::find(uri.path()).ok_or_else(|| {
        Reply::error(StatusCode::NOT_FOUND, "not found", "there is no such file", "open /")
    })?;
    Ok(([(header::CONTENT_TYPE, content_type)], content).into_response())
}

async fn state(State(server): Shared) -> Reply {
    server.poll().await
}

async fn query(State(server): Shared, body: Body) -> Result<Reply, Reply> {
    let query: Query = read(body).await?;
    if !matches!(query, Query::Explain(_)) {
        server.locate_regions().await?;
    }
    let worker = Arc::clone(&server);
    Ok(server.queries.get(query.clone(), move || worker.backend.query(query)).await)
}

async fn action(State(server): Shared, body: Body) -> Result<Reply, Reply> {
    let action: Action = read(body).await?;
    server.locate_regions().await?;
    let worker = Arc::clone(&server);
    let reply = server.queries.run(move || worker.backend.act(action)).await;
    server.queries.clear();
    Ok(reply)
}

async fn control(State(server): Shared, body: Body) -> Result<Reply, Reply> {
    let control = read(body).await?;
    let controls = server.backend.controls.as_ref().ok_or_else(|| {
        let why = "this console did not start the servers";
        Reply::error(StatusCode::NOT_FOUND, "not a playground", why, "neoctl playground")
    })?;
    let status = controls.send(control).await?;
    server.states.clear();
    server.queries.clear();
    Ok(Reply::of(&status)?)
}

impl Server {
    async fn poll(self: &Arc<Server>) -> Reply {
        let worker = Arc::clone(self);
        self.states.get((), move || worker.backend.state()).await
    }

    /// Polls, unless a page has just done so.
    async fn locate_regions(self: &Arc<Server>) -> Result<(), Reply> {
        if !self.backend.needs_poll() {
            return Ok(());
        }
        let state = self.poll().await;
        if state.status.is_success() { Ok(()) } else { Err(state) }
    }
}

/// Reads a request from its body.
async fn read<T: DeserializeOwned>(body: Body) -> Result<T, Reply> {
    let invalid = |status, why: &str| {
        Reply::error(status, "invalid request", why, "send one JSON object of at most 1 MiB")
    };
    let bytes = tokio::time::timeout(READ_TIMEOUT, to_bytes(body, MAX_BODY_BYTES))
        .await
        .map_err(|_| invalid(StatusCode::REQUEST_TIMEOUT, "the body did not arrive in time"))?
        .map_err(|why| invalid(StatusCode::PAYLOAD_TOO_LARGE, &why.to_string()))?;
    serde_json::from_slice(&bytes).map_err(|why| invalid(StatusCode::BAD_REQUEST, &why.to_string()))
}
