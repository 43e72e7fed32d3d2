//! The changes of indexes in a replication stream or an append-only file.
//!
//! RediSearch replicates most of them under other names, such as `FT._CREATEIFNX`, and Redis 8 puts
//! `_` before those. It replicates the documents that a drop deletes as DEL.

use bytes::Bytes;

use super::check_words;
use super::server::{Answer, Server};

/// What a command does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Create,
    Alter,
    Drop,
    SetAlias,
    RemoveAlias,
}

const NAMES: [(&str, Change); 13] = [
    ("FT.CREATE", Change::Create),
    ("FT._CREATEIFNX", Change::Create),
    ("FT.ALTER", Change::Alter),
    ("FT._ALTERIFNX", Change::Alter),
    ("FT.DROPINDEX", Change::Drop),
    ("FT._DROPINDEXIFX", Change::Drop),
    ("FT.DROP", Change::Drop),
    ("FT._DROPIFX", Change::Drop),
    ("FT.ALIASADD", Change::SetAlias),
    ("FT._ALIASADDIFNX", Change::SetAlias),
    ("FT.ALIASUPDATE", Change::SetAlias),
    ("FT.ALIASDEL", Change::RemoveAlias),
    ("FT._ALIASDELIFX", Change::RemoveAlias),
];

impl Change {
    /// The change that a command makes, if it is about an index.
    pub(crate) fn of(words: &[Bytes]) -> Option<Change> {
        let name = words.first()?;
        let name = name.strip_prefix(b"_").unwrap_or(name);
        let (name, change) = NAMES.iter().find(|it| name.eq_ignore_ascii_case(it.0.as_bytes()))?;
        // A drop that deletes documents by itself could not be applied exactly once.
        let deletes_documents = match words.get(2) {
            Some(option) => option.eq_ignore_ascii_case(b"DD"),
            None => !name.contains("INDEX"),
        };
        (*change != Change::Drop || !deletes_documents).then_some(*change)
    }

    /// Fails with the reason if NeoKV refuses the command, whatever indexes it has.
    pub(crate) fn check(self, words: &[Bytes]) -> Result<(), String> {
        match (self, words) {
            (Change::Create, [_, _, definition @ ..]) => check_words(definition),
            _ => Ok(()),
        }
    }

    /// Applies the command, in a form that has the same result if it is repeated.
    pub(crate) fn apply(self, words: &[Bytes], target: &mut impl Server) -> Answer {
        let arguments = match self {
            Change::Create | Change::Alter => without_skipping(words),
            _ => words.get(1..).unwrap_or_default().to_vec(),
        };
        match (self, &arguments[..]) {
            // The source had no index of this name, so that of the target is out of date.
            (Change::Create, [name, definition @ ..]) => {
                if let Err(why) = self.check(words) {
                    return Ok(Err(why));
                } else if target.describe(name.clone())?.is_some()
                    && let Err(why) = target.drop_index(name)?
                {
                    return Ok(Err(why));
                }
                target.create_index(name, definition)
            }
            (Change::Alter, arguments) => Ok(match target.ask("FT.ALTER", arguments)? {
                Err(why) if !why.contains("Duplicate field") => Err(why),
                _ => Ok(()),
            }),
            (Change::Drop, [name, ..]) => target.drop_index(name),
            (Change::SetAlias, [alias, index]) => target.set_alias(alias, index),
            (Change::RemoveAlias, [alias]) => target.remove_alias(alias),
            _ => Ok(Err("wrong number of arguments".to_owned())),
        }
    }
}

/// The arguments of a command, without SKIPINITIALSCAN. A snapshot loses that option too, and a
/// cluster would refuse it.
fn without_skipping(words: &[Bytes]) -> Vec<Bytes> {
    let mut arguments = words.get(1..).unwrap_or_default().to_vec();
    let after_name = arguments.iter().enumerate().skip(1);
    let mut options = after_name.take_while(|(_, word)| !word.eq_ignore_ascii_case(b"SCHEMA"));
    if let Some((at, _)) = options.find(|(_, word)| word.eq_ignore_ascii_case(b"SKIPINITIALSCAN")) {
        arguments.remove(at);
    }
    arguments
}
