//! Metrics and probes, over HTTP/1.
//!
//! ```text
//! GET /metrics          200 and every metric, or 503 while the server starts
//! GET /livez, /readyz   200 and "ok", or 503 and one reason a line
//! other paths   404     other methods   405
//! ```
//!
//! A scraper comes every few seconds and is gone again. So few connections are served at a time,
//! with little time for each request and its answer: a connection that sends nothing is closed
//! soon, and further ones wait in the operating system's queue.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::service::service_fn;
use hyper::{Method, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use super::health::{Probes, Reason};

/// Renders every metric.
pub(super) type Page = Box<dyn Fn() -> String + Send>;

/// The sources of the endpoint's answers.
pub(super) struct Pages {
    probes: &'static Probes,
    /// `None` while the server starts or stops.
    pub(super) metrics: parking_lot::Mutex<Option<Page>>,
    /// Held while a scrape is rendered, so that abandoned scrapes do not queue up.
    rendering: Arc<Semaphore>,
}

impl Pages {
    pub(super) fn new(probes: &'static Probes) -> Pages {
        Pages { probes, metrics: Default::default(), rendering: Arc::new(Semaphore::new(1)) }
    }

    /// Every metric, once the server has started.
    pub(super) fn metrics(&self) -> Option<String> {
        self.metrics.lock().as_ref().map(|page| page())
    }

    /// Renders the metrics on another thread, so that probes do not wait for it.
    async fn scrape(self: Arc<Pages>) -> Option<String> {
        let permit = Arc::clone(&self.rendering).acquire_owned().await.ok()?;
        let render = move || {
            let _permit = permit;
            self.metrics()
        };
        neokv_raftstore::spawn_blocking(render).await.ok()?
    }
}

/// Bounds on connections to the endpoint.
#[derive(Clone, Copy, Debug)]
pub(super) struct EndpointLimits {
    /// Connections at a time.
    pub(super) connections: usize,
    /// Time for a request and its answer.
    pub(super) timeout: Duration,
}

impl Default for EndpointLimits {
    fn default() -> EndpointLimits {
        EndpointLimits { connections: 16, timeout: Duration::from_secs(10) }
    }
}

/// The format's name, with its version.
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");

/// Pause after a connection could not be accepted: most likely the process has no file descriptor
/// left.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);

/// Answers requests until the process ends.
pub(super) async fn answer_all(listener: TcpListener, pages: Arc<Pages>, limits: EndpointLimits) {
    let permits = Arc::new(Semaphore::new(limits.connections));
    loop {
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, _)) => {
                let pages = Arc::clone(&pages);
                tokio::spawn(async move {
                    let _gone = tokio::time::timeout(limits.timeout, serve(stream, pages)).await;
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection on the metrics endpoint");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// One request and its answer. What is no HTTP ends the connection.
async fn serve(stream: TcpStream, pages: Arc<Pages>) -> Result<(), hyper::Error> {
    let answer = service_fn(move |request| {
        let (head, pages) = (request.into_parts().0, Arc::clone(&pages));
        async move { Ok::<_, Infallible>(respond(&head.method, head.uri.path(), pages).await) }
    });
    hyper::server::conn::http1::Builder::new()
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), answer)
        .await
}

async fn respond(method: &Method, path: &str, pages: Arc<Pages>) -> Response<Full<Bytes>> {
    let (status, text) = match path {
        _ if !matches!(*method, Method::GET | Method::HEAD) => {
            (StatusCode::METHOD_NOT_ALLOWED, "Method not allowed. Use GET.\n".into())
        }
        "/metrics" => match pages.scrape().await {
            Some(text) => (StatusCode::OK, text),
            None => (StatusCode::SERVICE_UNAVAILABLE, "No metrics yet. See /readyz.\n".into()),
        },
        "/livez" => verdict(pages.probes.not_live(Instant::now()).as_slice()),
        "/readyz" => verdict(&pages.probes.not_ready(Instant::now())),
        _ => (StatusCode::NOT_FOUND, "Not found. Try /metrics, /livez or /readyz.\n".into()),
    };
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, TEXT);
    response
}

/// The answer to a probe that fails for `reasons`.
fn verdict(reasons: &[Reason]) -> (StatusCode, String) {
    match reasons {
        [] => (StatusCode::OK, "ok\n".into()),
        _ => {
            (StatusCode::SERVICE_UNAVAILABLE, reasons.iter().map(|it| format!("{it}\n")).collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// The endpoint of a server that has started, with one metric, and its port.
    async fn start(limits: EndpointLimits) -> u16 {
        let (port, pages) = starting(limits).await;
        *pages.metrics.lock() = Some(Box::new(|| "answers_total 42\n".into()));
        port
    }

    async fn starting(limits: EndpointLimits) -> (u16, Arc<Pages>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let pages = Arc::new(Pages::new(Box::leak(Box::new(Probes::new()))));
        tokio::spawn(answer_all(listener, Arc::clone(&pages), limits));
        (port, pages)
    }

    /// Everything that is said on a connection until it ends.
    async fn ask(port: u16, request: &str) -> String {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn there_is_one_page_and_a_hint_for_all_else() {
        let port = start(EndpointLimits::default()).await;
        let page = ask(port, "GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n").await;
        assert!(
            page.starts_with("HTTP/1.1 200 OK\r\n") && page.contains("\nanswers_total 42\n"),
            "{page}"
        );
        assert!(page.contains("content-type: text/plain; version=0.0.4"), "{page}");
        let lost = ask(port, "GET / HTTP/1.1\r\nHost: x\r\n\r\n").await;
        assert!(
            lost.starts_with("HTTP/1.1 404 ")
                && lost.ends_with("Not found. Try /metrics, /livez or /readyz.\n"),
            "{lost}"
        );
        let sent =
            ask(port, "POST /metrics HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n\r\n").await;
        assert!(sent.starts_with("HTTP/1.1 405 "), "{sent}");
        assert!(ask(port, "PING\r\n\r\n").await.starts_with("HTTP/1.1 400 "));
    }

    #[tokio::test]
    async fn probes_answer_from_the_start_and_give_their_reasons() {
        let (port, pages) = starting(EndpointLimits::default()).await;
        let expect = async |path: &str, status: u16, body: &str| {
            let answer = ask(port, &format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n")).await;
            assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{answer}");
            assert!(answer.ends_with(&format!("\r\n\r\n{body}")), "{answer}");
        };
        expect("/livez", 200, "ok\n").await;
        expect("/readyz", 503, "starting: opening the data directory\n").await;
        expect("/metrics", 503, "No metrics yet. See /readyz.\n").await;
        pages.probes.report(vec![Reason::new("a", "one\nline"), Reason::new("b", "another")]);
        expect("/readyz", 503, "a: one line\nb: another\n").await;
        expect("/livez", 200, "ok\n").await;
        pages.probes.report(Vec::new());
        expect("/readyz?verbose", 200, "ok\n").await;
    }

    #[tokio::test]
    async fn connections_that_send_nothing_are_closed_and_others_are_served() {
        let port =
            start(EndpointLimits { connections: 2, timeout: Duration::from_millis(50) }).await;
        let mut silent = Vec::new();
        for _ in 0..5 {
            let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            stream.write_all(b"GET /metrics HTTP/1.1\r\n").await.unwrap();
            silent.push(stream);
        }
        let page = ask(port, "GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n").await;
        assert!(page.contains("\nanswers_total 42\n"), "{page}");
        for mut stream in silent {
            // Closed, with or without a reset: it ends.
            let mut rest = Vec::new();
            let _closed = stream.read_to_end(&mut rest).await;
            assert!(rest.is_empty());
        }
    }
}
