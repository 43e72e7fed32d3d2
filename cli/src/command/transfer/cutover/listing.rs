//! Listing the keys of the target, to find those that the source lacks.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use neokv_encoding::slot::SlotRange;
use neokv_resp::client::Value;

use super::super::live::scan_page;
use super::super::sender::MIN_REPLY_TIMEOUT;
use super::source::{SCAN_COUNT, databases_in};
use crate::environment;
use crate::error::CliError;
use crate::redis::{self, Connection, Credentials};
use crate::survey::{Survey, Surveyor};

const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Finds the stores of the target.
pub(in super::super) struct Lister {
    pub surveyor: Surveyor,
    pub credentials: Credentials,
    pub timeout: Duration,
}

/// A SCAN of the slots that one store led when it began.
pub(in super::super) struct Scan {
    address: String,
    connection: Connection,
    timeout: Duration,
    cursor: String,
    first_page: Option<Vec<Bytes>>,
}

impl Lister {
    pub(in super::super) fn survey(&mut self) -> Result<Survey, CliError> {
        self.surveyor.survey(environment::now_ms())
    }

    /// The databases that have keys.
    pub(in super::super) fn databases(&mut self) -> Result<BTreeSet<u64>, CliError> {
        let listed = self.on_each_leader(|scan| scan.call(&["INFO", "keyspace"]))?;
        Ok(listed.iter().flat_map(|(_, info)| databases_in(info)).chain([0]).collect())
    }

    /// Scans that together cover a database.
    pub(in super::super) fn scans(&mut self, database: u64) -> Result<Vec<Scan>, CliError> {
        let begun = self.on_each_leader(|scan| {
            if database != 0 {
                scan.call(&["SELECT", &database.to_string()])?;
            }
            scan.page()
        })?;
        Ok(begun.into_iter().map(|(scan, page)| Scan { first_page: Some(page), ..scan }).collect())
    }

    /// Runs `ask` on each store that leads a Region. It begins again if a leader has changed
    /// meanwhile, because a slot may then be in no answer.
    fn on_each_leader<T>(
        &mut self,
        ask: impl Fn(&mut Scan) -> Result<T, CliError>,
    ) -> Result<Vec<(Scan, T)>, CliError> {
        let end = Instant::now() + self.timeout;
        loop {
            let survey = self.survey()?;
            let stores: BTreeSet<u64> = leaders(&survey).filter_map(|(_, store)| store).collect();
            let answers = stores.iter().filter_map(|store| survey.stores.get(store)?.as_ref());
            let answers = answers.map(|store| {
                let address = self.credentials.address(store)?;
                let timeout = self.timeout.max(MIN_REPLY_TIMEOUT);
                let connection = Connection::open(&address, &self.credentials, timeout)?;
                let (timeout, cursor) = (self.timeout, "0".to_owned());
                let mut scan = Scan { address, connection, timeout, cursor, first_page: None };
                ask(&mut scan).map(|answer| (scan, answer))
            });
            let answers: Result<Vec<(Scan, T)>, CliError> = answers.collect();
            let is_stable = leaders(&survey).all(|(_, store)| store.is_some())
                && leaders(&survey).eq(leaders(&self.survey()?));
            if is_stable {
                return answers;
            }
            if Instant::now() >= end {
                let why = "a Region has no leader, or leaders keep changing".to_owned();
                return Err(CliError::Redis { address: survey.asked, why });
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
    }
}

fn leaders(survey: &Survey) -> impl Iterator<Item = (SlotRange, Option<u64>)> {
    survey.regions.values().map(|region| (region.descriptor.slots, region.leader()))
}

impl Scan {
    /// The next keys, or `None` at the end.
    pub(in super::super) fn next(&mut self) -> Result<Option<Vec<Bytes>>, CliError> {
        match self.first_page.take() {
            None if self.cursor != "0" => self.page().map(Some),
            page => Ok(page),
        }
    }

    fn page(&mut self) -> Result<Vec<Bytes>, CliError> {
        let reply = self.call(&["SCAN", &self.cursor.clone(), "COUNT", SCAN_COUNT])?;
        let (cursor, keys) = scan_page(&reply).ok_or_else(|| CliError::Redis {
            address: self.address.clone(),
            why: "unexpected reply to SCAN".to_owned(),
        })?;
        self.cursor = cursor;
        Ok(keys)
    }

    /// Runs a command, and repeats it during an election.
    fn call(&mut self, words: &[&str]) -> Result<Value, CliError> {
        let end = Instant::now() + self.timeout;
        loop {
            match self.connection.call(words)? {
                reply if redis::is_unserved(&reply) && Instant::now() < end => {
                    std::thread::sleep(RETRY_INTERVAL);
                }
                Value::Error(why) => {
                    return Err(CliError::Redis { address: self.address.clone(), why });
                }
                reply => return Ok(reply),
            }
        }
    }
}
