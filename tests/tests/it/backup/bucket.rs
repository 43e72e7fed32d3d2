//! An S3 bucket on loopback that can be slow or refuse, which no real one does on request.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::neoctl;

/// The location that [`Bucket::neoctl`] reaches.
pub const LOCATION: &str = "s3://bucket";

/// Bodies move in pieces of this many bytes.
const PIECE: usize = 4000;

/// Given the method and the key, returns the status and the code of an error to reply with.
/// A request to delete is a POST, and then a DELETE for each of its keys.
type Refusal = dyn Fn(&str, &str) -> Option<(u16, &'static str)> + Send + Sync;

/// Given the method and the key, says whether the connection closes in the middle of the reply.
type Cut = dyn Fn(&str, &str) -> bool + Send + Sync;

/// How a bucket behaves.
#[derive(Default)]
pub struct Options {
    pub refusal: Option<Box<Refusal>>,
    pub cut: Option<Box<Cut>>,
    /// The pause before each [`PIECE`].
    pub pause: Duration,
    pub tls: Option<Arc<ServerConfig>>,
    /// An upload needs a checksum, as with a default retention of Object Lock.
    pub has_object_lock: bool,
}

pub struct Bucket {
    pub endpoint: String,
    state: Arc<State>,
}

struct State {
    options: Options,
    /// Each with the minute in which it was written.
    objects: Mutex<BTreeMap<String, (Vec<u8>, u32)>>,
    minute: AtomicU32,
}

impl Bucket {
    pub fn start(options: Options) -> Bucket {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let scheme = if options.tls.is_some() { "https" } else { "http" };
        let endpoint = format!("{scheme}://{}", listener.local_addr().unwrap());
        let state = Arc::new(State { options, objects: Mutex::default(), minute: 0.into() });
        let bucket = Bucket { endpoint, state: Arc::clone(&state) };
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let state = Arc::clone(&state);
                std::thread::spawn(move || match state.options.tls.clone() {
                    Some(tls) => {
                        state.serve(StreamOwned::new(ServerConnection::new(tls).unwrap(), socket))
                    }
                    None => state.serve(socket),
                });
            }
        });
        bucket
    }

    /// Advances the bucket's clock, which otherwise stands still, until every lock has expired.
    pub fn expire_locks(&self) {
        self.state.minute.fetch_add(2, Ordering::SeqCst);
    }

    /// Adds the empty object by which a console shows a folder.
    pub fn make_folder(&self, name: &str) {
        self.state.objects.lock().unwrap().insert(format!("{name}/"), (Vec::new(), 0));
    }

    /// The number of objects whose keys start like this.
    pub fn count(&self, prefix: &str) -> usize {
        self.state.objects.lock().unwrap().keys().filter(|key| key.starts_with(prefix)).count()
    }

    /// `neoctl` with no other endpoint, proxy or source of credentials than this bucket's.
    pub fn neoctl(&self, line: &str) -> Command {
        let mut command = neoctl(line);
        command.env_clear().env("AWS_ENDPOINT_URL", &self.endpoint);
        command.env("AWS_ACCESS_KEY_ID", "test").env("AWS_SECRET_ACCESS_KEY", "test");
        command
    }
}

/// The key that a request names; empty for a listing and for a request to delete.
fn key_of(target: &str) -> &str {
    target.split('?').next().unwrap().trim_start_matches("/bucket").trim_start_matches('/')
}

impl State {
    fn serve(&self, socket: impl Read + Write) -> io::Result<()> {
        let mut socket = BufReader::new(socket);
        loop {
            let lines = socket.by_ref().lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let Some(first) = head.first() else { return Ok(()) };
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
            for piece in body.chunks_mut(PIECE) {
                std::thread::sleep(self.options.pause);
                socket.read_exact(piece)?;
            }
            let words: Vec<&str> = first.split(' ').collect();
            let has = |name: &str| head.iter().any(|line| line.starts_with(name));
            let names_algorithm = has("x-amz-sdk-checksum-algorithm: ");
            let needs_checksum = self.options.has_object_lock && words[0] == "PUT";
            let is_invalid = (needs_checksum && !names_algorithm && !has("content-md5: "))
                || (names_algorithm && !has("x-amz-checksum-"));
            let (mut status, mut body) = if is_invalid {
                (400, b"<Error><Code>InvalidRequest</Code></Error>".to_vec())
            } else {
                self.reply(words[0], words[1], body)
            };
            let mut range = String::new();
            if let Some(asked) = head.iter().find_map(|line| line.strip_prefix("range: bytes=")) {
                range = format!("Content-Range: bytes {asked}/{}\r\n", body.len());
                let start = asked.split_once('-').unwrap().0.parse().unwrap();
                (status, body) = (206, body.split_off(start));
            }
            let head = format!(
                "HTTP/1.1 {status} -\r\nContent-Length: {}\r\nETag: \"1\"\r\n{range}\
                 Last-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n\r\n",
                body.len()
            );
            if self.options.cut.as_ref().is_some_and(|cut| cut(words[0], key_of(words[1]))) {
                let half = &body[..body.len() / 2];
                return socket.get_mut().write_all(&[head.as_bytes(), half].concat());
            }
            for piece in [head.as_bytes(), &body].concat().chunks(PIECE) {
                std::thread::sleep(self.options.pause);
                socket.get_mut().write_all(piece)?;
            }
            socket.get_mut().flush()?;
        }
    }

    fn reply(&self, method: &str, target: &str, body: Vec<u8>) -> (u16, Vec<u8>) {
        let error = |status, code| (status, format!("<Error><Code>{code}</Code></Error>").into());
        let (key, query) = (key_of(target), target.split_once('?').unwrap_or_default().1);
        let refusal = |method: &str, key: &str| self.options.refusal.as_ref()?(method, key);
        if let Some((status, code)) = refusal(method, key) {
            return error(status, code);
        }
        let mut objects = self.objects.lock().unwrap();
        match (method, key) {
            ("PUT", _) => {
                objects.insert(key.into(), (body, self.minute.load(Ordering::SeqCst)));
                (200, Vec::new())
            }
            ("POST", "") => {
                let body = String::from_utf8(body).unwrap();
                let keys = body.split("<Key>").filter_map(|it| Some(it.split_once("</Key>")?.0));
                let deleted = keys.map(|key| {
                    if let Some((_, code)) = refusal("DELETE", key) {
                        let cause = format!("<Code>{code}</Code><Message>-</Message>");
                        return format!("<Error><Key>{key}</Key>{cause}</Error>");
                    }
                    objects.remove(key);
                    format!("<Deleted><Key>{key}</Key></Deleted>")
                });
                (200, format!("<DeleteResult>{}</DeleteResult>", String::from_iter(deleted)).into())
            }
            ("GET", "") => {
                let prefix = query.split('&').find_map(|it| it.strip_prefix("prefix=")).unwrap();
                let prefix = prefix.replace("%2F", "/");
                let found = objects.iter().filter(|(key, _)| key.starts_with(&prefix));
                let listed = String::from_iter(found.map(|(key, (bytes, minute))| {
                    format!(
                        "<Contents><Key>{key}</Key><Size>{}</Size>\
                         <LastModified>2026-01-01T00:{minute:02}:00Z</LastModified></Contents>",
                        bytes.len()
                    )
                }));
                (200, format!("<ListBucketResult>{listed}</ListBucketResult>").into())
            }
            ("GET", _) => {
                objects.get(key).map_or(error(404, "NoSuchKey"), |it| (200, it.0.clone()))
            }
            _ => error(501, "NotImplemented"),
        }
    }
}
