//! The scripts of this node: those that it knows by digest, those that are running, and the
//! interpreters that run them. Nothing here is stored, and namespaces share nothing.

mod libraries;

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use neokv_resp::Reply;
use neokv_script::{Abort, Interpreter, KillSwitch, Limits, sha1_hex};
use parking_lot::{Mutex, RwLock};

use self::libraries::Loads;
pub use self::libraries::check_library;
use crate::access::tenants::Tenants;
use crate::error::CommandError;
use crate::namespace::OPEN_NAMESPACE;
use crate::process::budget::{self, Shares, Slot, Slots};

/// How long a script may run, unless its namespace has a quota.
pub const TIME_LIMIT: Duration = Duration::from_secs(30);

/// The operator's SCRIPT KILL spares the scripts of other namespaces that have run for less than
/// this: they are not the ones that hold something up.
const SPARED: Duration = Duration::from_millis(100);

/// How long a script waits for another one to end, if no memory is left for it.
const SLOT_TIMEOUT: Duration = Duration::from_secs(2);

/// Bytes of scripts that are kept for one namespace.
const CACHE_BYTES: usize = 64 << 20;

/// Bytes that a cached script takes besides its text, about.
const OVERHEAD: usize = 512;

/// Maximum interpreters that are kept while they are not in use.
const MOST_IDLE: usize = 32;

/// How long a script may run on a node that stops, and how often that is checked.
const STOP_LIMIT: Duration = Duration::from_secs(5);
const STOP_CHECK: Duration = Duration::from_millis(100);

const NO_SLOT: &str = "OOM the script was not executed, because other running scripts hold all \
                       memory for scripts; retry later, or raise --memory";

/// The cached and the running scripts of all namespaces.
pub struct Scripts {
    shares: Shares,
    tenants: Arc<Tenants>,
    /// One for each script that may run at the same time.
    slots: Slots,
    caches: RwLock<HashMap<u32, Cache>>,
    /// Bytes of all scripts that are cached, or evicted and still held by a call.
    source_bytes: Arc<AtomicUsize>,
    /// With their namespaces; the one used last is last.
    idle: Mutex<VecDeque<(u32, Interpreter)>>,
    loads: RwLock<Loads>,
    /// By an id that is never used again.
    running: Mutex<HashMap<u64, Running>>,
    last_id: AtomicU64,
    running_count: AtomicUsize,
    is_stopping: AtomicBool,
    /// `busy-reply-threshold`, in milliseconds; 0 is never.
    pub busy_after_ms: AtomicU64,
}

#[derive(Default)]
struct Cache {
    by_digest: HashMap<Bytes, Bytes>,
    /// Spares the digest of a script that EVAL sends again and again.
    bodies: HashSet<Bytes>,
    /// Digests in the order of eviction.
    order: VecDeque<Bytes>,
    bytes: usize,
    /// Those bytes, and the bytes of its evicted scripts that calls still hold.
    held: Arc<AtomicUsize>,
}

/// The text of a cached script. It is counted until the cache and all calls have dropped it.
struct Source {
    text: Box<[u8]>,
    totals: [Arc<AtomicUsize>; 2],
}

impl Source {
    fn share(text: &[u8], totals: [&Arc<AtomicUsize>; 2]) -> Bytes {
        for total in totals {
            total.fetch_add(text.len() + OVERHEAD, Ordering::Relaxed);
        }
        Bytes::from_owner(Source { text: text.into(), totals: totals.map(Arc::clone) })
    }
}

impl AsRef<[u8]> for Source {
    fn as_ref(&self) -> &[u8] {
        &self.text
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        for total in &self.totals {
            total.fetch_sub(self.text.len() + OVERHEAD, Ordering::Relaxed);
        }
    }
}

struct Running {
    /// The Region whose writes it holds up, if any.
    region: Option<u64>,
    namespace: u32,
    since: Instant,
    kill: KillSwitch,
    /// Of a function: the words that FUNCTION STATS shows.
    call: Option<Vec<Bytes>>,
}

impl Running {
    /// Whether a kill by a client of this namespace ends it. The default namespace is the
    /// operator's: it also ends the slow scripts of all others.
    fn may_be_killed_by(&self, killer: u32) -> bool {
        killer == self.namespace || (killer == OPEN_NAMESPACE && self.since.elapsed() >= SPARED)
    }

    /// The error that tells how to end it.
    fn busy(&self) -> CommandError {
        let command = if self.call.is_some() { "FUNCTION" } else { "SCRIPT" };
        CommandError::custom(format!(
            "BUSY Redis is busy running a script. You can only call {command} KILL or SHUTDOWN \
             NOSAVE."
        ))
    }
}

/// A script is running for as long as this lives.
pub struct RunningScript<'s> {
    scripts: &'s Scripts,
    id: u64,
    /// Set by SCRIPT KILL.
    pub kill: KillSwitch,
}

impl Default for Scripts {
    fn default() -> Scripts {
        Scripts::new(&Shares::default())
    }
}

impl Scripts {
    pub(crate) fn new(shares: &Shares) -> Scripts {
        Scripts::of_tenants(shares, Arc::default())
    }

    pub(crate) fn of_tenants(shares: &Shares, tenants: Arc<Tenants>) -> Scripts {
        let (caches, source_bytes, idle, running, running_count) = Default::default();
        let (slots, busy_after_ms) = (Slots::new(slot_count(shares)), AtomicU64::new(5000));
        Scripts {
            shares: *shares,
            tenants,
            last_id: AtomicU64::new(0),
            slots,
            caches,
            source_bytes,
            idle,
            loads: RwLock::default(),
            running,
            running_count,
            is_stopping: AtomicBool::new(false),
            busy_after_ms,
        }
    }

    /// Refuses a source that is too long, before it is hashed, copied or compiled.
    pub(crate) fn check_size(&self, body: &[u8]) -> Result<(), CommandError> {
        let limit = self.shares.script_source;
        if body.len() <= limit {
            return Ok(());
        }
        Err(CommandError::custom(format!(
            "ERR Error compiling script (new function): source is longer than {limit} bytes"
        )))
    }

    /// Reserves the memory for one run of a script. It may block.
    pub(crate) fn admit(&self, namespace: u32, body: &[u8]) -> Result<Slot<'_>, CommandError> {
        self.check_size(body)?;
        self.slots.take_for(namespace, SLOT_TIMEOUT).ok_or_else(|| CommandError::custom(NO_SLOT))
    }

    /// Whether there is memory for another run at this moment.
    pub(crate) fn has_room(&self) -> bool {
        self.slots.has_free()
    }

    /// The script with this digest, in either case.
    pub fn get(&self, namespace: u32, digest: &[u8]) -> Option<Bytes> {
        let mut digest = <[u8; 40]>::try_from(digest).ok()?;
        digest.make_ascii_lowercase();
        self.caches.read().get(&namespace)?.by_digest.get(&digest[..]).cloned()
    }

    /// Keeps a script for EVALSHA, and returns the copy that is kept.
    pub fn remember(&self, namespace: u32, body: &Bytes) -> Bytes {
        if let Some(known) = self.caches.read().get(&namespace).and_then(|it| it.bodies.get(body)) {
            return known.clone();
        }
        // An argument shares the connection's read buffer.
        let (digest, limit) = (Bytes::from(sha1_hex(body)), self.shares.script_cache);
        let mut caches = self.caches.write();
        let own = caches.entry(namespace).or_default();
        let body = Source::share(body, [&self.source_bytes, &own.held]);
        own.insert(digest, body.clone());
        // A namespace whose calls hold evicted scripts pays for them with its own cache.
        while self.source_bytes.load(Ordering::Relaxed) > limit
            && (1..own.held.load(Ordering::Relaxed)).contains(&own.bytes)
        {
            own.evict_oldest();
        }
        // The largest cache makes room, so that one namespace cannot empty those of the others.
        while caches.values().map(|cache| cache.bytes).sum::<usize>() > limit
            && let Some(largest) = caches.values_mut().max_by_key(|cache| cache.bytes)
        {
            largest.evict_oldest();
        }
        body
    }

    /// SCRIPT LOAD: compiles a script and keeps it.
    ///
    /// # Errors
    /// The reply that says why it does not compile.
    pub fn load(&self, namespace: u32, body: &Bytes) -> Result<(), Reply> {
        self.compile(namespace, body).map(|()| drop(self.remember(namespace, body)))
    }

    /// Checks that a script compiles.
    pub(crate) fn compile(&self, namespace: u32, body: &Bytes) -> Result<(), Reply> {
        self.check_size(body).map_err(|error| error.reply())?;
        let mut interpreter =
            self.take_interpreter(namespace).map_err(|abort| Reply::error(abort.to_string()))?;
        let compiled = neokv_script::flags(body).and_then(|_| interpreter.compile(body));
        self.return_interpreter(namespace, interpreter);
        compiled
    }

    /// SCRIPT FLUSH.
    pub fn flush(&self, namespace: u32) {
        if let Some(cache) = self.caches.write().get_mut(&namespace) {
            *cache = Cache { held: Arc::clone(&cache.held), ..Cache::default() };
        }
        self.idle.lock().retain(|(owner, _)| *owner != namespace);
    }

    /// The number of scripts that are kept for a namespace.
    pub fn count(&self, namespace: u32) -> usize {
        self.caches.read().get(&namespace).map_or(0, |cache| cache.order.len())
    }

    /// An interpreter that has run only scripts of this namespace, with its time limit.
    ///
    /// # Errors
    /// A new one could not be made.
    pub fn take_interpreter(&self, namespace: u32) -> Result<Interpreter, Abort> {
        let mut idle = self.idle.lock();
        let found = idle.iter().rposition(|(owner, _)| *owner == namespace);
        let found = found.and_then(|at| idle.remove(at));
        drop(idle);
        let time = self.tenants.time_limit(namespace).unwrap_or(TIME_LIMIT);
        let mut interpreter = match found {
            Some((_, interpreter)) => interpreter,
            None => Interpreter::new(Limits { memory: self.shares.script, time })?,
        };
        self.loads.read().update(namespace, &mut interpreter);
        interpreter.set_time_limit(time);
        Ok(interpreter)
    }

    /// Keeps an interpreter for the next script of its namespace.
    pub fn return_interpreter(&self, namespace: u32, interpreter: Interpreter) {
        let mut idle = self.idle.lock();
        idle.push_back((namespace, interpreter));
        let kept = (2 * slot_count(&self.shares)).min(MOST_IDLE);
        let evicted = if idle.len() > kept { idle.pop_front() } else { None };
        // Closing it may take a while.
        drop((idle, evicted));
    }

    /// Notes that a script begins in a Region.
    pub fn begin(&self, region: u64, namespace: u32) -> RunningScript<'_> {
        self.begin_in(Some(region), namespace, None)
    }

    /// Notes that a script begins. It holds up the writes of a Region, or of none. A function
    /// has the words of its `call`.
    pub(crate) fn begin_in(
        &self,
        region: Option<u64>,
        namespace: u32,
        call: Option<Vec<Bytes>>,
    ) -> RunningScript<'_> {
        let (id, kill) = (self.last_id.fetch_add(1, Ordering::Relaxed), KillSwitch::default());
        let running =
            Running { region, namespace, since: Instant::now(), kill: kill.clone(), call };
        self.running.lock().insert(id, running);
        self.running_count.fetch_add(1, Ordering::Relaxed);
        RunningScript { scripts: self, id, kill }
    }

    /// Ends the scripts that SCRIPT KILL in a namespace ends, or all scripts and functions. False
    /// if there are none.
    pub fn kill(&self, namespace: Option<u32>) -> bool {
        match namespace {
            Some(namespace) => self.kill_kind(namespace, false).is_ok(),
            None => self.running.lock().values().map(|script| script.kill.kill()).count() > 0,
        }
    }

    /// Lets scripts finish while the node stops, except those that would hold it up.
    pub(crate) async fn kill_slow_during(&self, stop: impl Future<Output = ()>) {
        self.is_stopping.store(true, Ordering::Relaxed);
        let busy = Duration::from_millis(self.busy_after_ms.load(Ordering::Relaxed));
        let limit = if busy.is_zero() { STOP_LIMIT } else { busy.min(STOP_LIMIT) };
        let mut stop = std::pin::pin!(stop);
        while tokio::time::timeout(STOP_CHECK, &mut stop).await.is_err() {
            let running = self.running.lock();
            let slow = running.values().filter(|it| it.since.elapsed() >= limit);
            slow.for_each(|script| script.kill.kill());
        }
        // Nothing has waited for the read-only scripts of a proxy's clients.
        self.kill(None);
    }

    /// Whether the node has begun to stop.
    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    /// FUNCTION KILL if `functions`, else SCRIPT KILL. If only the other kind is running, the error
    /// names the other command.
    pub(crate) fn kill_kind(&self, namespace: u32, functions: bool) -> Result<(), CommandError> {
        let running = self.running.lock();
        let candidates = running.values().filter(|it| it.may_be_killed_by(namespace));
        let (chosen, others): (Vec<_>, Vec<_>) =
            candidates.partition(|it| it.call.is_some() == functions);
        chosen.iter().for_each(|script| script.kill.kill());
        match others.first() {
            _ if !chosen.is_empty() => Ok(()),
            Some(other) => Err(other.busy()),
            None => Err(CommandError::custom("NOTBUSY No scripts in execution right now.")),
        }
    }

    /// Whether a script is running.
    #[cfg(test)]
    pub(crate) fn is_any_running(&self) -> bool {
        self.running_count.load(Ordering::Relaxed) > 0
    }

    /// Checks that no script has held up a Region's writes for too long.
    ///
    /// # Errors
    /// BUSY.
    #[inline]
    pub fn check_not_busy(&self, region: u64) -> Result<(), CommandError> {
        self.check_running(|it| it.region == Some(region))
    }

    /// Checks that no script of a namespace has held up any Region's writes for too long.
    pub(crate) fn check_none_busy(&self, namespace: u32) -> Result<(), CommandError> {
        self.check_running(|it| it.region.is_some() && it.namespace == namespace)
    }

    #[inline]
    fn check_running(&self, counts: impl Fn(&Running) -> bool) -> Result<(), CommandError> {
        if self.running_count.load(Ordering::Relaxed) == 0 {
            return Ok(());
        }
        let limit = Duration::from_millis(self.busy_after_ms.load(Ordering::Relaxed));
        let running = self.running.lock();
        let is_slow = |it: &Running| !limit.is_zero() && it.since.elapsed() >= limit;
        running.values().find(|it| counts(it) && is_slow(it)).map_or(Ok(()), |it| Err(it.busy()))
    }
}

/// How many scripts fit the memory for all.
pub(crate) fn slot_count(shares: &Shares) -> usize {
    (shares.scripts / shares.script).max(1)
}

impl Drop for RunningScript<'_> {
    fn drop(&mut self) {
        self.scripts.running.lock().remove(&self.id);
        self.scripts.running_count.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Cache {
    fn insert(&mut self, digest: Bytes, body: Bytes) {
        if !self.bodies.insert(body.clone()) {
            return;
        }
        self.bytes += body.len() + OVERHEAD;
        self.by_digest.insert(digest.clone(), body);
        self.order.push_back(digest);
        while self.bytes > CACHE_BYTES {
            self.evict_oldest();
        }
    }

    fn evict_oldest(&mut self) {
        let Some(body) = self.order.pop_front().and_then(|it| self.by_digest.remove(&it)) else {
            return;
        };
        self.bytes -= body.len() + OVERHEAD;
        self.bodies.remove(&body);
        if budget::shrink(&mut self.by_digest) {
            self.bodies.shrink_to_fit();
            self.order.shrink_to_fit();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_is_bounded_and_private_to_its_namespace() {
        let scripts = Scripts::default();
        let bodies = [b'a', b'b', b'c'].map(|byte| Bytes::from(vec![byte; CACHE_BYTES / 3]));
        bodies.iter().for_each(|body| drop(scripts.remember(1, body)));
        let is_kept = |namespace, body: &Bytes| {
            scripts.get(namespace, sha1_hex(body).to_uppercase().as_bytes()).is_some()
        };
        assert_eq!([0, 2].map(|at| is_kept(1, &bodies[at])), [false, true]);
        assert!(!is_kept(2, &bodies[2]));
    }

    #[test]
    fn all_namespaces_share_one_limit_and_the_largest_cache_makes_room() {
        let scripts = Scripts::new(&Shares { script_cache: 100 << 10, ..Shares::default() });
        let body = |byte| Bytes::from(vec![byte; 10 << 10]);
        scripts.remember(0, &body(0));
        for namespace in [1, 2] {
            (0..20).for_each(|byte| drop(scripts.remember(namespace, &body(byte))));
        }
        let counts = [0, 1, 2].map(|namespace| scripts.count(namespace));
        assert_eq!((counts[0], counts[1] + counts[2]), (1, 8));
    }

    #[test]
    fn scripts_that_one_namespace_holds_do_not_empty_the_cache_of_another() {
        let scripts = Scripts::new(&Shares { script_cache: 100 << 10, ..Shares::default() });
        let body = |byte| Bytes::from(vec![byte; 10 << 10]);
        scripts.remember(0, &body(0));
        let _held: Vec<Bytes> = (0..100).map(|byte| scripts.remember(1, &body(byte))).collect();
        scripts.remember(0, &body(1));
        assert_eq!([0, 1].map(|namespace| scripts.count(namespace)), [2, 0]);
    }

    #[test]
    fn a_script_counts_against_the_limit_while_a_call_holds_it() {
        let scripts = Scripts::new(&Shares { script_cache: 100 << 10, ..Shares::default() });
        let load_and_call = |byte| {
            let body = Bytes::from(vec![byte; 10 << 10]);
            scripts.remember(0, &body);
            scripts.get(0, sha1_hex(&body).as_bytes())
        };
        let calls: Vec<Bytes> = (0..100).filter_map(load_and_call).collect();
        // Nine fit. The tenth evicts the first, which frees nothing, and no other gets in after it.
        assert_eq!(calls.len(), 10);
        drop(calls);
        assert!(load_and_call(0).is_some());
    }
}
