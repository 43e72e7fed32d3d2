//! Requests whose replies the caller needs.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use neokv_encoding::level::FLOOR;
use neokv_resp::client::Value;

use super::{AGAIN, MIN_REPLY_TIMEOUT, RETRY_INTERVAL, Sender, TEMPORARY, is_pushback};
use crate::error::{ErrorKind, MigrateError};
use crate::redis;

/// An encoded command for database 0 that can be repeated without harm, and its slot.
pub(crate) type Request = (u16, Vec<u8>);

/// The address and the text of a temporary failure.
type Failure = (String, String);

impl Sender<'_> {
    /// Runs a command that names no key, and can be repeated without harm. An error is a reply.
    pub(crate) fn call_any(&mut self, words: &[impl AsRef<[u8]>]) -> Result<Value, MigrateError> {
        let patience = self.stores.timeout().max(MIN_REPLY_TIMEOUT);
        Ok(self.exchange(&[(0, redis::encode(words))], patience)?.pop().unwrap_or(Value::Nil))
    }

    /// Refuses a server of an earlier release at a level that applies some writes differently.
    pub(crate) fn check_level(&mut self) -> Result<(), MigrateError> {
        let info = self.call_any(&["INFO", "raft"])?;
        let mut lines = info.as_text().unwrap_or_default().lines();
        let level = lines.find_map(|line| line.strip_prefix("raft_format_level:")?.parse().ok());
        match level {
            Some(level @ ..FLOOR) => Err(MigrateError::Failed {
                code: ErrorKind::Redis,
                what: "the target is too old for this neoctl",
                place: "the target".to_owned(),
                why: format!("it is at format level {level}, and an import needs {FLOOR}"),
                hint: "upgrade it first; see docs/upgrading.md",
            }),
            _ => Ok(()),
        }
    }

    /// Sends requests to their leaders at the same time, and returns their replies, lasting errors
    /// included. Fails once none has been answered for `patience`.
    pub(crate) fn exchange(
        &mut self,
        requests: &[Request],
        patience: Duration,
    ) -> Result<Vec<Value>, MigrateError> {
        let (mut replies, mut stalled) = (BTreeMap::new(), None::<Instant>);
        loop {
            let before = replies.len();
            let Some((place, why)) = self.attempt(requests, &mut replies)? else {
                return Ok(replies.into_values().collect());
            };
            if replies.len() > before || is_pushback(&why) {
                stalled = None;
            } else if stalled.get_or_insert_with(Instant::now).elapsed() >= patience {
                let what = "the target does not answer";
                return Err(MigrateError::Failed {
                    code: ErrorKind::Redis,
                    what,
                    place,
                    why,
                    hint: AGAIN,
                });
            }
            if stalled.is_some() || !why.starts_with("MOVED") {
                std::thread::sleep(RETRY_INTERVAL);
            }
        }
    }

    /// Sends the requests that have no reply yet. Returns the last failure, if any is left.
    fn attempt(
        &mut self,
        requests: &[Request],
        replies: &mut BTreeMap<usize, Value>,
    ) -> Result<Option<Failure>, MigrateError> {
        let mut stores = BTreeMap::<String, Vec<(usize, &Request)>>::new();
        for (index, request) in requests.iter().enumerate() {
            if !replies.contains_key(&index) {
                stores.entry(self.leader(request.0)).or_default().push((index, request));
            }
        }
        let sent: Vec<Result<(), MigrateError>> = (stores.iter())
            .map(|(address, open)| {
                let connection = self.connection(address, 0)?;
                open.iter().try_for_each(|(_, (_, bytes))| connection.send_encoded(bytes))
            })
            .collect();
        let mut failure = None;
        for ((address, open), sent) in stores.into_iter().zip(sent) {
            let received = sent.and_then(|()| {
                for (index, (slot, _)) in open {
                    let reply = self.connection(&address, 0)?.reply()?;
                    match self.temporary(*slot, &reply)? {
                        Some(why) => failure = Some((address.clone(), why)),
                        None => drop(replies.insert(index, reply)),
                    }
                }
                Ok(())
            });
            match received {
                Ok(()) => {}
                Err(MigrateError::Redis { why, .. }) => {
                    self.connections.remove(&address);
                    self.stores.routes().avoid(&address);
                    failure = Some((address, why));
                }
                Err(error) => {
                    // They may have unread replies.
                    self.connections.clear();
                    return Err(error);
                }
            }
        }
        Ok(failure)
    }

    fn leader(&self, slot: u16) -> String {
        let routes = self.stores.routes();
        routes.address(routes.owner(slot)).unwrap_or_default().to_owned()
    }

    /// The text of an error that may pass. A redirection is followed.
    fn temporary(&self, slot: u16, reply: &Value) -> Result<Option<String>, MigrateError> {
        let Value::Error(text) = reply else { return Ok(None) };
        let leader = redis::moved(reply);
        if let Some(leader) = leader {
            self.stores.redirect(slot, leader)?;
        }
        let may_pass = TEMPORARY.iter().chain(&["LOADING"]).any(|code| text.starts_with(code));
        Ok((leader.is_some() || may_pass).then(|| text.clone()))
    }
}
