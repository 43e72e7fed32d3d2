//! The client of the workloads. It follows redirections, and never repeats a request that may have
//! had an effect.
//!
//! Each session draws its habits: whether it pipelines, whether it reads from followers, and how
//! long it waits. Whether the stores are proxies is the scenario's choice.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddrV4;
use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use neokv_encoding::slot::slot_of;
use neokv_resp::client::Value;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::async_client::Connection;
use crate::clients::{REFUSALS, any_store, call, connect};
use crate::clock;
use crate::machine::CLIENT_PORT;
use crate::network::address;
use crate::scenario::{FAULTS, Scenario, Workload, host_name, pick};

/// Parts of the errors of a script or transaction that NeoKV has stopped and undone.
const UNDONE: [&str; 2] = ["Script attempted to access", "time limit"];

/// How long after the faults a key may stay unavailable.
const SERVED_WITHIN_MS: u64 = 120_000;

thread_local! {
    /// How many calls were answered, and a hash of all.
    static TOTALS: Cell<(usize, u64)> = const { Cell::new((0, 0)) };
    static LAST_SLOT: Cell<u16> = const { Cell::new(0) };
}

pub fn totals() -> (usize, u64) {
    TOTALS.get()
}

/// The slot that a workload has used last.
pub fn last_slot() -> u16 {
    LAST_SLOT.get()
}

/// One command, or a transaction. Spaces separate the words.
#[derive(Clone, Debug, Default)]
pub struct Request {
    commands: Vec<String>,
    is_read: bool,
}

impl Request {
    pub fn plain(command: String) -> Request {
        Request { commands: vec![command], is_read: false }
    }

    pub fn transaction(commands: &[String]) -> Request {
        Request {
            commands: [&["MULTI".into()], commands, &["EXEC".into()]].concat(),
            is_read: false,
        }
    }

    /// A script that runs commands, and replies as their transaction would. Spaces separate the
    /// keys that it declares.
    pub fn script(keys: &str, commands: &[String]) -> Request {
        let call =
            |command: &String| format!("redis.call(unpack{{'{}'}})", command.replace(' ', "','"));
        let calls = Vec::from_iter(commands.iter().map(call)).join(",");
        Request::plain(format!("EVAL return{{{calls}}} {} {keys}", keys.split(' ').count()))
    }

    /// Runs commands atomically, in either way.
    pub fn atomic(rng: &mut Rng, key: &str, commands: &[String], is_read: bool) -> Request {
        let mut request = if rng.bool() {
            Request::transaction(commands)
        } else {
            Request::script(key, commands)
        };
        if is_read && rng.bool() {
            request.commands.iter_mut().for_each(|it| *it = it.replacen("EVAL ", "EVAL_RO ", 1));
        }
        request.reading(is_read)
    }

    /// Sets whether it may be sent to a follower.
    pub fn reading(self, is_read: bool) -> Request {
        Request { is_read, ..self }
    }
}

/// What has become of a request.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Reply {
    Done(Value),
    /// It has had no effect.
    Refused(String),
    /// It may have had an effect, or may still have one.
    #[default]
    Unknown,
}

/// A request with its reply.
#[derive(Clone, Debug, Default)]
pub struct Call {
    pub request: Request,
    pub host: usize,
    pub called: u64,
    /// When the reply came, or the client gave up.
    pub ended: u64,
    pub reply: Reply,
}

impl Call {
    pub fn value(&self) -> Option<&Value> {
        if let Reply::Done(value) = &self.reply { Some(value) } else { None }
    }

    pub fn is_done(&self) -> bool {
        self.value().is_some()
    }

    pub fn is_refused(&self) -> bool {
        matches!(self.reply, Reply::Refused(_))
    }

    /// Whether it was answered before the other was sent.
    pub fn precedes(&self, other: &Call) -> bool {
        self.is_done() && self.ended <= other.called
    }
}

/// A client with a connection to each store that it has used.
pub struct Session {
    pub rng: Rng,
    pub timeout_ms: u64,
    /// Commands that begin each connection.
    pub greeting: Vec<&'static str>,
    depth: usize,
    reads_followers: bool,
    drops_tags: bool,
    stores: Range<usize>,
    connections: BTreeMap<usize, Connection<TcpStream>>,
    /// By slot: the store that has served it last.
    leaders: BTreeMap<u16, usize>,
}

impl Session {
    pub fn new(scenario: &Scenario) -> Session {
        Session::reading_followers(scenario, clock::draw(|rng| rng.u8(..3) == 0))
    }

    pub fn reading_followers(scenario: &Scenario, reads_followers: bool) -> Session {
        let mut rng = clock::draw(Rng::fork);

        Session {
            timeout_ms: pick(&mut rng, [1000, 2000, 10_000]),
            greeting: Vec::from_iter(reads_followers.then_some("READONLY")),
            depth: pick(&mut rng, [1, 1, 4]),
            reads_followers,
            // The feed names the keys, so its writers mix tags instead.
            drops_tags: scenario.data_path.spans
                && scenario.data_path.workloads != [Workload::Feed],
            stores: scenario.stores(),
            connections: BTreeMap::new(),
            leaders: BTreeMap::new(),
            rng,
        }
    }

    /// Draws the number of requests for the next pipeline.
    pub fn depth(&mut self) -> usize {
        self.rng.usize(1..=self.depth)
    }

    pub async fn call(&mut self, key: &str, request: Request) -> Call {
        self.pipeline(key, &[request]).await.pop().unwrap_or_default()
    }

    /// Repeats a request until it is answered.
    pub async fn insist(&mut self, key: &str, request: Request) -> Result<Call, String> {
        loop {
            let call = self.call(key, request.clone()).await;
            if call.is_done() {
                return Ok(call);
            }
            back_off(&call).await?;
        }
    }

    /// Sends requests for the slot of a key together.
    pub async fn pipeline(&mut self, key: &str, requests: &[Request]) -> Vec<Call> {
        let (slot, any) = (slot_of(key.as_bytes()), any_store(&mut self.rng, &self.stores));
        LAST_SLOT.set(slot);
        // Clients also ask stores that have led before: those must not answer from old data.
        let strays =
            self.reads_followers && requests.iter().all(|it| it.is_read) || self.rng.u8(..16) == 0;
        let mut host = self.leaders.remove(&slot).filter(|_| !strays).unwrap_or(any);
        let mut calls = Vec::new();
        for _ in 0..3 {
            if !self.connections.contains_key(&host)
                && let Some(connection) = self.connect(host).await
            {
                self.connections.insert(host, connection);
            }
            calls = self.continue_on(host, requests).await;
            match calls.first().and_then(moved_to) {
                Some(to) if calls.iter().all(Call::is_refused) => {
                    // After a WATCH that has failed, the connection's next EXEC fails too.
                    if requests
                        .iter()
                        .flat_map(|it| &it.commands)
                        .any(|it| it.starts_with("WATCH "))
                    {
                        self.disconnect(host);
                    }
                    host = to;
                }
                _ => break,
            }
        }
        if calls.iter().all(Call::is_done) {
            self.leaders.insert(slot, host);
        }
        calls
    }

    /// Opens a connection, and sends the greeting.
    pub async fn connect(&self, host: usize) -> Option<Connection<TcpStream>> {
        let mut connection = connect(address(host, CLIENT_PORT)).await.ok()?;
        for command in &self.greeting {
            let words = Vec::from_iter(command.split(' '));
            let reply = timeout(Duration::from_secs(1), call(&mut connection, &words)).await;
            reply.ok()?.ok().filter(|reply| !reply.is_error())?;
        }
        Some(connection)
    }

    /// Sends requests on the open connection to a store.
    pub async fn continue_on(&mut self, host: usize, requests: &[Request]) -> Vec<Call> {
        let (called, mut replies) = (clock::now_ms(), Vec::new());
        let mut rest = Reply::Refused("no connection".into());
        let mut requests = requests.to_vec();
        for command in
            requests.iter_mut().flat_map(|it| &mut it.commands).filter(|_| self.drops_tags)
        {
            *command = without_tags(command);
        }
        if let Some(mut connection) = self.connections.remove(&host) {
            rest = Reply::Unknown;
            let exchanged = exchange(&mut connection, &requests, &mut replies);
            if let Ok(Ok(())) = timeout(Duration::from_millis(self.timeout_ms), exchanged).await {
                self.connections.insert(host, connection);
            }
        }
        replies.resize(requests.len(), (clock::now_ms(), rest));
        let call = |(request, (ended, reply))| Call { request, host, called, ended, reply };
        requests.into_iter().zip(replies).map(call).inspect(count).collect()
    }

    /// Sends a request to this store, and follows no redirection.
    pub async fn call_on(&mut self, host: usize, request: Request) -> Call {
        self.pipeline_on(host, &[request]).await.pop().unwrap_or_default()
    }

    /// The same for several requests.
    pub async fn pipeline_on(&mut self, host: usize, requests: &[Request]) -> Vec<Call> {
        if !self.connections.contains_key(&host) {
            let connection = self.connect(host).await;
            self.connections.extend(connection.map(|it| (host, it)));
        }
        self.continue_on(host, requests).await
    }

    /// Closes the connection to a store, which ends its watches.
    pub fn disconnect(&mut self, host: usize) {
        self.connections.remove(&host);
    }
}

/// A command without the braces of its hash tags. Those of Lua's tables stay.
pub fn without_tags(command: &str) -> String {
    let inner = command.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
    let tags = inner.filter(|tag| tag.chars().all(char::is_alphanumeric));
    tags.fold(command.into(), |text, tag| text.replace(&format!("{{{tag}}}"), tag))
}

/// Waits before a call is repeated, unless the cluster has had time enough.
pub async fn back_off(call: &Call) -> Result<(), String> {
    sleep(Duration::from_millis(200)).await;
    match clock::now_ms() < FAULTS.end + SERVED_WITHIN_MS {
        true => Ok(()),
        false => Err(format!("no store serves a request: {call}")),
    }
}

async fn exchange(
    connection: &mut Connection<TcpStream>,
    requests: &[Request],
    replies: &mut Vec<(u64, Reply)>,
) -> std::io::Result<()> {
    for command in requests.iter().flat_map(|request| &request.commands) {
        connection.queue(&Vec::from_iter(command.split(' ')));
    }
    connection.flush().await?;
    for request in requests {
        // The cause of an EXECABORT is the reply to a queued command.
        let (mut cause, mut last) = (None, Value::Nil);
        for _ in &request.commands {
            last = connection.receive().await?;
            cause = cause.or_else(|| last.is_error().then(|| last.clone()));
        }
        replies
            .push((clock::now_ms(), classify(cause.filter(|_| last.is_error()).unwrap_or(last))));
    }
    Ok(())
}

/// An error that the manual does not explain counts as an answer, which no workload accepts.
pub fn classify(value: Value) -> Reply {
    let Value::Error(error) = &value else { return Reply::Done(value) };
    let cause = error.trim_start_matches("EXECABORT Transaction discarded because of: ");
    if REFUSALS.iter().any(|it| cause.starts_with(it)) || UNDONE.iter().any(|it| cause.contains(it))
    {
        Reply::Refused(cause.into())
    } else if cause.starts_with("ERR outcome unknown") {
        Reply::Unknown
    } else {
        Reply::Done(value)
    }
}

/// The host that a reply redirects to.
pub fn moved_to(call: &Call) -> Option<usize> {
    let Reply::Refused(error) = &call.reply else { return None };
    let to: SocketAddrV4 = error.strip_prefix("MOVED ")?.split_once(' ')?.1.parse().ok()?;
    to.ip().octets().last().copied().map(usize::from)
}

fn count(call: &Call) {
    let ((answered, digest), mut hasher) = (TOTALS.get(), DefaultHasher::new());
    (digest, call.host, call.called, call.ended, call.value().map(show)).hash(&mut hasher);
    TOTALS.set((answered + usize::from(call.is_done()), hasher.finish()));
}

/// A reply on one line.
pub fn show(value: &Value) -> String {
    match value {
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(show)).join(" ")),
        Value::Bulk(bytes) => bytes.escape_ascii().to_string(),
        Value::Integer(number) => number.to_string(),
        Value::Simple(text) | Value::Error(text) => text.clone(),
        Value::Nil | Value::NilArray | Value::Null => "nil".into(),
        other => format!("{other:?}"),
    }
}

/// The two ends of a long text.
pub fn shorten(text: &str) -> String {
    match text.get(..100).zip(text.get(text.len().saturating_sub(100)..)) {
        Some((start, end)) if text.len() > 200 => format!("{start} ... {end}"),
        _ => text.into(),
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Call { request, host, called, ended, reply } = self;
        let reply = match reply {
            Reply::Done(value) => shorten(&show(value)),
            Reply::Refused(error) => shorten(error),
            Reply::Unknown => "unknown".into(),
        };
        let request = shorten(&request.commands.join("; "));
        write!(f, "{called}..{ended} ms on {}: {request} = {reply}", host_name(*host))
    }
}
