//! The masters of the source: reading their keys, and stopping their writes.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use neokv_encoding::slot::slot_of;
use neokv_resp::client::{Value, encode_command};

use crate::compare::sides::Request;
use crate::error::{ErrorKind, MigrateError};
use crate::fence::{self, FENCE};
use crate::listing::{SCAN_COUNT, databases_in};
use crate::live::{Live, scan_page};
use crate::redis::Connection;
use crate::search::Index;
use crate::search::server::Server as _;

/// All masters. A standalone server is one that has every slot.
pub(super) struct Source {
    pub masters: Vec<Master>,
}

/// A connection to a master.
pub(super) struct Master {
    pub address: String,
    pub replication_id: String,
    /// An earlier cut-over has left its fence.
    pub was_fenced: bool,
    slots: Vec<Range<u16>>,
    connection: Connection,
    database: u64,
    /// The settings that [`FENCE`] replaces, once they have been read.
    settings: Vec<(&'static str, String)>,
}

impl Source {
    pub(super) fn open(live: &Live) -> Result<Source, MigrateError> {
        let mut masters = Vec::new();
        for found in live.masters()? {
            let mut master = Master {
                connection: live.connect(&found.address)?,
                was_fenced: fence::is_set(live, &found.address)?,
                address: found.address,
                replication_id: String::new(),
                slots: found.slots,
                database: 0,
                settings: Vec::new(),
            };
            master.replication_id = master.replication()?.0;
            masters.push(master);
        }
        Ok(Source { masters })
    }

    /// Fails if a slot has another master by now.
    pub(super) fn check_slots(&self, live: &Live) -> Result<(), MigrateError> {
        let (now, before) = (live.masters()?, self.masters.iter());
        if now
            .iter()
            .map(|it| (&it.address, &it.slots))
            .eq(before.map(|it| (&it.address, &it.slots)))
        {
            return Ok(());
        }
        Err(failed(&live.url.address(), "slots moved during the comparison"))
    }

    /// The databases that have keys.
    pub(super) fn databases(&mut self) -> Result<BTreeSet<u64>, MigrateError> {
        let mut databases = BTreeSet::new();
        for master in &mut self.masters {
            databases.extend(databases_in(&master.call(&["INFO", "keyspace"])?));
        }
        Ok(databases)
    }

    /// Runs commands on the masters of their keys. An error reply is a failure, except WRONGTYPE:
    /// a key may have been replaced since its type was read.
    pub(super) fn read(
        &mut self,
        database: u64,
        requests: &[Request<'_>],
    ) -> Result<Vec<Value>, MigrateError> {
        let mut replies = vec![Value::Nil; requests.len()];
        let slots: Vec<u16> = requests.iter().map(|request| slot_of(request.key)).collect();
        for master in &mut self.masters {
            let (mut bytes, mut open) = (BytesMut::new(), Vec::new());
            for ((request, slot), reply) in requests.iter().zip(&slots).zip(&mut replies) {
                if master.slots.iter().any(|slots| slots.contains(slot)) {
                    encode_command(&request.words, &mut bytes);
                    open.push(reply);
                }
            }
            master.select(database)?;
            let sent = master.connection.send_encoded(&bytes);
            sent.map_err(|error| failed(&master.address, error.why()))?;
            let mut outcome = Ok(());
            // Every reply is read, so that the connection can still end the pause.
            for reply in open {
                *reply = master.reply()?;
                match reply {
                    Value::Error(why) if !why.starts_with("WRONGTYPE") => {
                        outcome = outcome.and(Err(failed(&master.address, why)));
                    }
                    _ => {}
                }
            }
            outcome?;
        }
        Ok(replies)
    }
}

impl Master {
    /// Runs a command, whose error reply is a failure.
    pub(super) fn call(&mut self, words: &[&str]) -> Result<Value, MigrateError> {
        match self.connection.call(words).map_err(|error| failed(&self.address, error.why()))? {
            Value::Error(why) => {
                let name = words.first().copied().unwrap_or_default();
                Err(failed(&self.address, format!("{name}: {why}")))
            }
            reply => Ok(reply),
        }
    }

    fn reply(&mut self) -> Result<Value, MigrateError> {
        self.connection.reply().map_err(|error| failed(&self.address, error.why()))
    }

    fn select(&mut self, database: u64) -> Result<(), MigrateError> {
        if self.database != database {
            self.call(&["SELECT", &database.to_string()])?;
            self.database = database;
        }
        Ok(())
    }

    /// The next cursor and the keys.
    pub(super) fn scan(
        &mut self,
        database: u64,
        cursor: &str,
    ) -> Result<(String, Vec<Bytes>), MigrateError> {
        self.select(database)?;
        let page = scan_page(&self.call(&["SCAN", cursor, "COUNT", SCAN_COUNT])?);
        page.ok_or_else(|| failed(&self.address, "unexpected reply to SCAN"))
    }

    /// Its search indexes.
    pub(super) fn indexes(&mut self) -> Result<Vec<Index>, MigrateError> {
        self.select(0)?;
        let found =
            self.connection.indexes().map_err(|error| failed(&self.address, error.why()))?;
        Ok(found.into_iter().map(|it| it.index).collect())
    }

    /// The end of its replication stream.
    pub(super) fn offset(&mut self) -> Result<u64, MigrateError> {
        match self.replication()? {
            (id, offset) if id == self.replication_id => Ok(offset),
            _ => Err(failed(&self.address, "its replication id changed during the comparison")),
        }
    }

    fn replication(&mut self) -> Result<(String, u64), MigrateError> {
        let info = self.call(&["INFO", "replication"])?;
        let lines = || info.as_text().unwrap_or_default().lines();
        let field = |name: &str| lines().find_map(|line| line.strip_prefix(name));
        if field("role:") != Some("master") {
            let why = "this is not a master, so pausing it would not stop the writes";
            return Err(failed(&self.address, why));
        }
        let offset = field("master_repl_offset:").and_then(|offset| offset.parse().ok());
        let found = field("master_replid:").map(str::to_owned).zip(offset);
        found.ok_or_else(|| failed(&self.address, "INFO shows no replication offset"))
    }

    /// Reads the settings that the fence replaces, and checks that they may be changed.
    pub(super) fn prepare_fence(&mut self) -> Result<(), MigrateError> {
        let hint = "allow CONFIG GET and CONFIG SET on the source, or stop the application first \
                    and add --keep-source-writable";
        let refused = |address: &str, why: String| failed_with(address, why, hint);
        for (name, _) in FENCE {
            let reply = self.call(&["CONFIG", "GET", name]);
            let value = match reply.map_err(|error| refused(&self.address, error.why()))? {
                Value::Array(pair) => pair.get(1).and_then(Value::as_text).map(str::to_owned),
                _ => None,
            };
            let value = value.ok_or_else(|| refused(&self.address, format!("it has no {name}")))?;
            self.settings.push((name, value));
        }
        self.remove_fence().map_err(|error| refused(&self.address, error.why()))
    }

    /// Makes it refuse all writes, including those of paused clients, if that was prepared.
    pub(super) fn fence(&mut self) -> Result<(), MigrateError> {
        if self.settings.is_empty() {
            return Ok(());
        }
        FENCE
            .iter()
            .try_for_each(|(name, value)| self.call(&["CONFIG", "SET", name, value]).map(drop))
    }

    pub(super) fn remove_fence(&mut self) -> Result<(), MigrateError> {
        for (name, value) in self.settings.clone() {
            self.call(&["CONFIG", "SET", name, &value])?;
        }
        Ok(())
    }

    /// Holds back the writes of all clients. The master itself ends the pause after `limit`.
    pub(super) fn pause(&mut self, limit: Duration) -> Result<(), MigrateError> {
        self.call(&["CLIENT", "PAUSE", &limit.as_millis().to_string(), "WRITE"]).map(drop)
    }

    pub(super) fn unpause(&mut self) -> Result<(), MigrateError> {
        self.call(&["CLIENT", "UNPAUSE"]).map(drop)
    }
}

pub(super) fn failed(address: &str, why: impl ToString) -> MigrateError {
    failed_with(address, why, "keep the application on the source, and run the cut-over again")
}

fn failed_with(address: &str, why: impl ToString, hint: &'static str) -> MigrateError {
    let (place, why) = (address.to_owned(), why.to_string());
    MigrateError::Failed { code: ErrorKind::Redis, what: "failed to cut over", place, why, hint }
}
