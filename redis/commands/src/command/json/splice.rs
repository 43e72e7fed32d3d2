//! What the log holds in place of a JSON write. Apply only copies bytes, so no release of a
//! parser can change what an entry does.
//!
//! ```text
//! JSONSPLICE [key expire-ms offset length text] …
//! ```
//!
//! `text` takes the place of `length` bytes at `offset`. If `length` is `all`, it takes the place
//! of whatever the key holds, and an empty one deletes the key. No client can send this command.

use std::ops::Range;

use bytes::Bytes;
use neokv_encoding::level::JSON;
use neokv_encoding::metadata::KeyType;
use neokv_resp::Reply;

use crate::command::declare::keys::FindKeys;
use crate::command::declare::{KeySpec, commands};
use crate::command::{Args, Command, CommandResult, args};
use crate::error::CommandError;
use crate::keyspace::Tx;
use crate::number;

pub(crate) const NAME: &str = "jsonsplice";
const ALL: &str = "all";

/// The commands that only the leader proposes.
pub(crate) const COMMANDS: &[Command] = commands! { Generic, level: JSON;
    "jsonsplice", -1, Write(jsonsplice), [Write], "7.2.0", "O(N) for documents of N bytes",
        "Replace bytes of JSON documents.",
        keys: &[KeySpec { find: FindKeys::ToLast { step: 5 }, ..one(&[Rw, Update]) }],
        overwrites: Some(|args| args.iter().skip(4).step_by(5).all(|length| length == ALL));
};

/// One change to the text of a document.
pub(super) struct Splice {
    /// The bytes that go; `None` for the whole value.
    pub(super) range: Option<Range<u64>>,
    pub(super) text: Bytes,
    pub(super) expire_ms: u64,
}

impl Splice {
    /// Makes the change, and has it logged in place of the client's command.
    pub(super) fn store(self, tx: &mut Tx<'_>, key: &Bytes) -> Result<(), CommandError> {
        self.apply(tx, key)?;
        let word = |number: u64| Bytes::from(number.to_string());
        let (offset, length) = match self.range {
            Some(range) => (range.start, word(range.end - range.start)),
            None => (0, ALL.into()),
        };
        tx.log_instead(NAME, [key.clone(), word(self.expire_ms), word(offset), length, self.text]);
        Ok(())
    }

    fn apply(&self, tx: &mut Tx<'_>, key: &Bytes) -> Result<(), CommandError> {
        let Splice { range, text, expire_ms } = self;
        let Some(Range { start, end }) = *range else {
            return match text.is_empty() {
                true => tx.delete(key).map(drop),
                false => tx.set_blob(key, (KeyType::Json, text), *expire_ms),
            };
        };
        let entry = tx.edit_blob(key, KeyType::Json)?;
        let old = entry.current.as_ref().filter(|(old, _)| end <= old.length());
        let (old, _) = old.ok_or(CommandError::OutOfRange)?;
        // If nothing moves, only the chunks of the range are written.
        if text.len() as u64 == end - start {
            return tx.write_into_blob(entry, start, text).map(drop);
        }
        let after = tx.view().blob_bytes(old, end..old.length())?;
        if text.len() as u64 > end - start {
            return tx.write_into_blob(entry, start, &[&text[..], &after].concat()).map(drop);
        }
        let before = tx.view().blob_bytes(old, 0..start)?;
        tx.put_blob(&entry, &[&before[..], text, &after].concat(), *expire_ms)
    }
}

fn jsonsplice(tx: &mut Tx<'_>, args: &Args) -> CommandResult {
    for words in args::rest(args, 1).chunks(5) {
        let [key, expire_ms, offset, length, text] = words else {
            return Err(CommandError::Syntax);
        };
        let start = number::positive_count(offset)?;
        let length = (length != ALL).then(|| number::positive_count(length)).transpose()?;
        let range = length.map(|length| start..start.saturating_add(length));
        let expire_ms = number::positive_count(expire_ms)?;
        Splice { range, text: text.clone(), expire_ms }.apply(tx, key)?;
    }
    Ok(Reply::Ok)
}
