//! The same commands on a server of many Regions, where even commands on one key span them.

use std::collections::BTreeSet;
use std::error::Error;

use neokv_encoding::slot::slot_of;
use neokv_resp::client::Value;

use super::Run;
use super::generator::Generated;
use crate::client::Connection;

impl Run {
    /// For a server of many Regions.
    #[must_use]
    pub fn spanning(mut self) -> Run {
        self.spans = true;
        self
    }

    pub(super) fn send_spanning(&mut self, next: &Generated) -> Result<(), Box<dyn Error>> {
        let (ours, theirs) = if self.needs_other_keys(next)? {
            (beside_others(&mut self.ours, next)?, beside_others(&mut self.theirs, next)?)
        } else {
            (self.ours.call(&next.args)?, self.theirs.call(&next.args)?)
        };
        if next.settle {
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
        Ok(self.check(next.shape.rule, &next.args, &ours, &theirs)?)
    }

    /// Whether the oracle finds keys in a command, but all in one slot.
    fn needs_other_keys(&mut self, next: &Generated) -> std::io::Result<bool> {
        let question = [&["COMMAND".into(), "GETKEYS".into()], &next.args[..]].concat();
        let Value::Array(keys) = self.theirs.call(&question)? else { return Ok(false) };
        let slots = keys.iter().map(|key| key.as_text().map(|key| slot_of(key.as_bytes())));
        Ok(BTreeSet::from_iter(slots).len() == 1)
    }
}

/// The reply to a command, in a transaction that also reads both ends of the slots.
fn beside_others(server: &mut Connection, next: &Generated) -> std::io::Result<Value> {
    server.words("MULTI")?;
    server.words("EXISTS {a}far {b}far")?;
    let queued = server.call(&next.args)?;
    Ok(match server.words("EXEC")? {
        _ if queued.is_error() => queued,
        Value::Array(mut replies) => replies.pop().unwrap_or(Value::Nil),
        error => error,
    })
}
