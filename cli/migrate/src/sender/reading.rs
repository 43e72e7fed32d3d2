//! Reading from the leaders, with the routes and the retries of writes.

use std::collections::BTreeMap;
use std::time::Instant;

use neokv_inspect::show;
use neokv_resp::client::Value;

use super::{Batch, Queued, RETRY_INTERVAL, Sender, TEMPORARY};
use crate::error::{ErrorKind, MigrateError};
use crate::redis;

impl Sender<'_> {
    /// Runs a batch of reads, and returns their replies in order. The only errors among them
    /// [are about a value](redis::is_about_value).
    pub(crate) fn read(&mut self, batch: &Batch) -> Result<Vec<Value>, MigrateError> {
        // By the position of the command in the batch.
        let mut replies: BTreeMap<usize, Value> = BTreeMap::new();
        let mut progress = Instant::now();
        loop {
            let is_open = |command: &&Queued| !replies.contains_key(&command.bytes.start);
            let parts = self.stores.split(batch.commands.iter().filter(is_open).collect());
            let sent: Vec<Result<(), MigrateError>> =
                parts.iter().map(|(address, part)| self.write(address, batch, part)).collect();
            let (before, mut failure) = (replies.len(), None);
            for ((address, part), sent) in parts.into_iter().zip(sent) {
                let why =
                    match sent.and_then(|()| self.collect(&address, batch, &part, &mut replies)) {
                        Ok(why) => why,
                        Err(MigrateError::Redis { why, .. }) => {
                            self.connections.remove(&address);
                            self.stores.routes().avoid(&address);
                            Some(why)
                        }
                        Err(error) => {
                            // They may have unread replies.
                            self.connections.clear();
                            return Err(error);
                        }
                    };
                failure = why.map(|why| MigrateError::Redis { address, why }).or(failure);
            }
            match failure {
                None => return Ok(replies.into_values().collect()),
                Some(_) if replies.len() > before => progress = Instant::now(),
                Some(error) if progress.elapsed() >= self.stores.timeout => return Err(error),
                Some(_) => std::thread::sleep(RETRY_INTERVAL),
            }
        }
    }

    /// Reads the replies of one store. Returns the latest temporary failure among them.
    fn collect(
        &mut self,
        address: &str,
        batch: &Batch,
        part: &[&Queued],
        replies: &mut BTreeMap<usize, Value>,
    ) -> Result<Option<String>, MigrateError> {
        let (stores, mut failure) = (self.stores, None);
        let connection = self.connection(address, batch.database)?;
        for command in part {
            let reply = connection.reply()?;
            let leader = redis::moved(&reply);
            leader.map_or(Ok(()), |leader| stores.redirect(command.slot, leader))?;
            let is_moved = leader.is_some();
            match reply {
                Value::Error(why) if is_moved || TEMPORARY.iter().any(|it| why.starts_with(it)) => {
                    failure = Some(why);
                }
                Value::Error(why) if !redis::is_about_value(&why) => {
                    return Err(MigrateError::Failed {
                        code: ErrorKind::Redis,
                        what: "failed to read a key of the target",
                        place: address.to_owned(),
                        why: format!("key {}: {why}", show::quoted(&command.key)),
                        hint: "fix the cause above, then run the command again",
                    });
                }
                reply => drop(replies.insert(command.bytes.start, reply)),
            }
        }
        Ok(failure)
    }
}
