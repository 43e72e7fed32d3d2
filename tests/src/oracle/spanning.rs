//! The same commands on a server of many Regions, where every read of a key spans them.

use std::error::Error;

use neokv_resp::client::Value;

use super::Run;
use super::generator::Generated;
use crate::client::Connection;

impl Run {
    /// For a server of many Regions. Writes that it refuses with CROSSSLOT are left out.
    #[must_use]
    pub fn spanning(mut self) -> Run {
        self.spans = true;
        self
    }

    pub(super) fn send_spanning(&mut self, next: &Generated) -> Result<(), Box<dyn Error>> {
        let (ours, theirs) = if self.reads_keys(next)? {
            (beside_others(&mut self.ours, next)?, beside_others(&mut self.theirs, next)?)
        } else {
            match self.ours.call(&next.args)? {
                Value::Error(text) if text.starts_with("CROSSSLOT") => return Ok(()),
                ours => (ours, self.theirs.call(&next.args)?),
            }
        };
        if next.settle {
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
        Ok(self.check(next.shape.rule, &next.args, &ours, &theirs)?)
    }

    /// Whether the oracle finds keys in a command, and takes it for a read.
    fn reads_keys(&mut self, next: &Generated) -> std::io::Result<bool> {
        let mut ask = |what: &str, words: &[Vec<u8>]| {
            self.theirs.call(&[&["COMMAND".into(), what.into()], words].concat())
        };
        let info = ask("INFO", next.args.get(..1).unwrap_or_default())?;
        Ok(has_word(&info, "readonly") && !ask("GETKEYS", &next.args)?.is_error())
    }
}

fn has_word(value: &Value, word: &str) -> bool {
    match value {
        Value::Array(items) | Value::Set(items) => items.iter().any(|it| has_word(it, word)),
        other => other.as_text() == Some(word),
    }
}

/// The reply to a read, in a transaction that also reads both ends of the slots.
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
