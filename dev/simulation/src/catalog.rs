//! Users and function libraries: administrators change them through any store, and every store is
//! watched.
//!
//! Each name is added once and removed at most once, so the replies alone say which names a store
//! must have, and which it must not.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use neokv_resp::client::Value;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::async_client::Connection;
use crate::clients::{call, connect};
use crate::machine::CLIENT_PORT;
use crate::network::address;
use crate::scenario::{FAULTS, Scenario, host_name};
use crate::{clock, liveness, trace};

/// How long a store may serve without news, and so how long a change may wait for it.
const LEASE_MS: u64 = 10_000;

/// How long after the stores' last fault they must serve users, with or without meta servers.
const RENEWAL_MS: u64 = 8_000;

/// Time between two changes of an administrator. All act at once, so that they conflict.
const PERIOD_MS: u64 = 1500;

/// How long a client waits for a reply.
const TIMEOUT: Duration = Duration::from_secs(3);

/// How long an administrator does: a change may wait for a lease to end.
const CHANGE_TIMEOUT: Duration = Duration::from_millis(2 * LEASE_MS);

/// The user that stores are watched as. It also collects the key patterns.
const WATCHER: &str = "watcher";

const PASSWORD: &str = "secret";

/// What a name stands for.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    User,
    Library,
    /// A key pattern of [`WATCHER`]: several stores change this one entry.
    Pattern,
}

/// What the replies say about a name. Times are those of the replies.
#[derive(Clone, Copy, PartialEq)]
enum State {
    Unknown,
    Added(u64),
    /// Also if the reply to its addition was that nothing has changed.
    Removed(u64),
}

/// All names that were sent to a store.
#[derive(Clone, Default)]
pub struct Names(Arc<Mutex<BTreeMap<String, (Kind, State)>>>);

/// A connection that ends at its first failure.
struct Session(Connection<TcpStream>);

impl Session {
    async fn open(host: usize) -> Option<Session> {
        connect(address(host, CLIENT_PORT)).await.ok().map(Session)
    }

    async fn call(&mut self, words: &[&str]) -> Option<Value> {
        timeout(TIMEOUT, call(&mut self.0, words)).await.ok()?.ok()
    }

    /// A connection of this user, or the error that refuses it.
    async fn log_in(host: usize, user: &str) -> Option<Result<Session, String>> {
        let mut session = Session::open(host).await?;
        Some(match session.call(&["AUTH", user, PASSWORD]).await? {
            Value::Error(error) => Err(error),
            _ => Ok(session),
        })
    }

    /// All words in the store's lists of users and libraries, or the error that refuses them.
    async fn listed(&mut self) -> Option<Result<BTreeSet<String>, String>> {
        let mut words = BTreeSet::new();
        for command in [["ACL", "LIST"], ["FUNCTION", "LIST"]] {
            let mut values = vec![self.call(&command).await?];
            while let Some(value) = values.pop() {
                match value {
                    Value::Error(error) => return Some(Err(error)),
                    Value::Array(inner) => values.extend(inner),
                    text => words.extend(text.as_text().unwrap_or("").split(' ').map(String::from)),
                }
            }
        }
        Some(Ok(words))
    }
}

impl Names {
    /// Changes the catalog until the faults end.
    pub async fn administer(self, id: usize, stores: Range<usize>) {
        let (mut rng, password) = (clock::draw(Rng::fork), format!(">{PASSWORD}"));
        while clock::now_ms() < FAULTS.end {
            sleep(Duration::from_millis(PERIOD_MS - clock::now_ms() % PERIOD_MS)).await;
            let Some(mut session) = Session::open(rng.usize(stores.clone())).await else {
                continue;
            };
            let (name, kind, is_removal) = self.draw_change(&mut rng, id);
            let source =
                format!("#!lua name={name}\nredis.register_function('{name}', function() end)");
            let words = match (kind, is_removal) {
                (Kind::User, false) => vec!["ACL", "SETUSER", &name, "on", &password, "+@all"],
                (Kind::User, true) => vec!["ACL", "DELUSER", &name],
                (Kind::Library, false) => vec!["FUNCTION", "LOAD", &source],
                (Kind::Library, true) => vec!["FUNCTION", "DELETE", &name],
                (Kind::Pattern, _) => {
                    vec!["ACL", "SETUSER", WATCHER, "on", &password, "+@all", &name]
                }
            };
            let before = self.0.lock().insert(name.clone(), (kind, State::Unknown));
            let reply = timeout(CHANGE_TIMEOUT, call(&mut session.0, &words)).await;
            let reply = reply.ok().and_then(Result::ok);
            let now = clock::now_ms();
            let verb = if is_removal { "remove" } else { "add" };
            trace::note("catalog", format!("{verb} {kind:?} {name}: {reply:?}"));
            let state = match reply {
                Some(Value::Error(error)) if error.starts_with("ERR nothing was changed") => {
                    before.map_or(State::Removed(0), |(_, state)| state)
                }
                Some(Value::Error(_)) | None => State::Unknown,
                Some(_) if is_removal => State::Removed(now),
                Some(_) => State::Added(now),
            };
            self.0.lock().insert(name, (kind, state));
        }
    }

    /// A new name to add, or an added one to remove.
    fn draw_change(&self, rng: &mut Rng, id: usize) -> (String, Kind, bool) {
        let kind = rng.choice([Kind::User, Kind::User, Kind::Library, Kind::Pattern]);
        let kind = kind.unwrap_or(Kind::User);
        let added = self.select(kind, |state| matches!(state, State::Added(_)));
        match rng.choice(added).filter(|_| kind != Kind::Pattern && rng.bool()) {
            Some(name) => (name, kind, true),
            None => {
                let prefix = if kind == Kind::Pattern { "~" } else { "" };
                (format!("{prefix}n{id}_{}", clock::now_ms()), kind, false)
            }
        }
    }

    fn select(&self, kind: Kind, is_chosen: impl Fn(State) -> bool) -> Vec<String> {
        let names = self.0.lock();
        let chosen = names.iter().filter(|(_, it)| it.0 == kind && is_chosen(it.1));
        chosen.map(|(name, _)| name.clone()).collect()
    }

    /// Compares what a store has listed, when asked at `asked`, with the changes that it must have.
    fn compare(&self, host: usize, asked: u64, listed: &BTreeSet<String>) -> Result<(), String> {
        for (name, (_, state)) in &*self.0.lock() {
            let (at, what) = match (*state, listed.contains(name)) {
                (State::Added(at), false) => (at, "lacks"),
                (State::Removed(at), true) => (at, "still has"),
                _ => continue,
            };
            if at < asked {
                let host = host_name(host);
                return Err(format!(
                    "a change of the catalog is lost: {host} {what} {name} at \
                    {asked} ms; the reply was at {at} ms"
                ));
            }
        }
        Ok(())
    }

    /// Watches every store. Returns the first violation, if there is one.
    pub async fn watch(&self, scenario: &Arc<Scenario>) -> String {
        let watch = |host| self.clone().watch_store(Arc::clone(scenario), host);
        let mut watches: JoinSet<_> = scenario.stores().map(watch).collect();
        while let Some(watched) = watches.join_next().await {
            if let Err(violation) = watched.unwrap_or_else(|error| Err(error.to_string())) {
                return violation;
            }
        }
        std::future::pending().await
    }

    async fn watch_store(self, scenario: Arc<Scenario>, host: usize) -> Result<(), String> {
        let (mut watcher, mut user) = (None, None);
        // Afterwards nothing changes, and the end has a check of its own.
        while clock::now_ms() < FAULTS.end + 2 * LEASE_MS {
            sleep(Duration::from_secs(1)).await;
            self.check_lists(&scenario, host, &mut watcher).await?;
            self.check_logins(host, &mut user).await?;
        }
        Ok(())
    }

    /// A store that serves a user has all acknowledged changes, and healthy stores serve.
    async fn check_lists(
        &self,
        scenario: &Scenario,
        host: usize,
        watcher: &mut Option<Session>,
    ) -> Result<(), String> {
        let asked = clock::now_ms();
        if watcher.is_none() {
            *watcher = Session::log_in(host, WATCHER).await.and_then(Result::ok);
        }
        let Some(session) = watcher else { return Ok(()) };
        let is_healthy = |since| since + RENEWAL_MS < asked;
        match session.listed().await {
            Some(Ok(listed)) => self.compare(host, asked, &listed),
            Some(Err(error))
                if liveness::stores_healthy_since(scenario).is_some_and(is_healthy) =>
            {
                Err(format!("a healthy store refuses users: {}: {error}", host_name(host)))
            }
            Some(Err(_)) => Ok(()),
            None => {
                *watcher = None;
                Ok(())
            }
        }
    }

    /// A user whose deletion was acknowledged cannot log in, nor use a connection it has `held`.
    async fn check_logins(
        &self,
        host: usize,
        held: &mut Option<(String, Session)>,
    ) -> Result<(), String> {
        let asked = clock::now_ms();
        let is_deleted = |state| matches!(state, State::Removed(at) if at < asked);
        let deleted = self.select(Kind::User, is_deleted);
        let served = |user| Err(format!("a deleted user is served: {user} by {}", host_name(host)));
        if let Some(user) = clock::draw(|rng| rng.choice(&deleted))
            && let Some(Ok(_)) = Session::log_in(host, user).await
        {
            return served(user);
        }
        let Some((user, session)) = held else {
            let added = self.select(Kind::User, |state| matches!(state, State::Added(_)));
            if let Some(user) = clock::draw(|rng| rng.choice(added))
                && let Some(Ok(session)) = Session::log_in(host, &user).await
            {
                *held = Some((user, session));
            }
            return Ok(());
        };
        match session.call(&["ACL", "WHOAMI"]).await {
            Some(reply) if reply.as_text() == Some(user) && deleted.contains(user) => {
                return served(user);
            }
            Some(reply) if reply.as_text() == Some(user) => {}
            Some(Value::Error(error)) if error.starts_with("TRYAGAIN") => {}
            _ => *held = None,
        }
        Ok(())
    }

    /// Checks that the stores of a cluster at rest agree, and have every acknowledged change.
    ///
    /// # Errors
    /// The invariant that does not hold.
    pub async fn converged(&self, stores: Range<usize>) -> Result<(), String> {
        let mut lists = BTreeSet::new();
        for host in stores {
            // A store that is lost for good does not answer.
            let Some(mut session) = Session::open(host).await else { continue };
            let Some(listed) = session.listed().await else { continue };
            let listed =
                listed.map_err(|error| format!("no list of users or libraries: {error}"))?;
            self.compare(host, u64::MAX, &listed)?;
            lists.insert(listed);
        }
        match lists.len() {
            1 => Ok(()),
            count => Err(format!("the stores do not agree: they have {count} catalogs")),
        }
    }
}
