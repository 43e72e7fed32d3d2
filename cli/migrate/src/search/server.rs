//! The indexes of a running server. Every change can be repeated.

use bytes::Bytes;
use neokv_resp::client::Value;

use super::{Index, Product, info};
use crate::error::{ErrorKind, MigrateError};
use crate::redis::Connection;
use crate::redis::items;
use crate::sender::Sender;

/// The codes of errors that say nothing about an index, but about the server or the user.
const OF_SERVER: [&str; 4] = ["NOPERM", "OOM", "NOREPLICAS", "READONLY"];

/// The codes of errors that may pass.
const TEMPORARY: [&str; 5] = ["TRYAGAIN", "LOADING", "BUSY", "CLUSTERDOWN", "MASTERDOWN"];

/// What a server that can have no indexes answers to FT._LIST: without a module, a NeoKV below
/// level 8, and a Kvrocks in cluster mode. After any other error it may have some.
const LACKS_SEARCH: [&str; 3] = ["unknown command", "format level", "cluster mode"];

/// The outer error is a failure of the server, and the inner one its refusal of this index.
pub(crate) type Answer<T = ()> = Result<Result<T, String>, MigrateError>;

/// An index as FT.INFO describes it.
#[derive(PartialEq)]
pub(crate) struct Described {
    pub index: Index,
    pub product: Product,
}

/// A way to run commands in database 0 of a server.
pub(crate) trait Server {
    /// Runs a command. An error that the server answers is a reply.
    fn reply_to(&mut self, words: &[Bytes]) -> Result<Value, MigrateError>;

    /// The server in words.
    fn place(&self) -> String;

    /// Runs the command `name` with these arguments.
    fn ask(&mut self, name: &'static str, arguments: &[Bytes]) -> Answer<Value> {
        let why = match self.reply_to(&[&[name.into()], arguments].concat())? {
            Value::Error(why) => why,
            reply => return Ok(Ok(reply)),
        };
        // An unknown command is repeated with its arguments.
        let why = why.split(", with args").next().unwrap_or_default().to_owned();
        let code = why.split(' ').next().unwrap_or_default();
        if TEMPORARY.contains(&code) {
            return Err(MigrateError::Redis { address: self.place(), why });
        } else if !OF_SERVER.contains(&code) {
            return Ok(Err(why));
        }
        Err(refused(self.place(), name, &why))
    }

    /// The names of its indexes, or why it cannot have any.
    fn index_names(&mut self) -> Answer<Vec<Bytes>> {
        let names = |list: Value| items(&list).iter().filter_map(info::word).collect();
        Ok(self.ask("FT._LIST", &[])?.map(names))
    }

    /// All its indexes, in the order of their names.
    fn indexes(&mut self) -> Result<Vec<Described>, MigrateError> {
        let mut names = match self.index_names()? {
            Ok(names) => names,
            Err(why) if LACKS_SEARCH.iter().any(|it| why.to_lowercase().contains(it)) => Vec::new(),
            Err(why) => return Err(refused(self.place(), "FT._LIST", &why)),
        };
        names.sort();
        names.into_iter().filter_map(|name| self.describe(name).transpose()).collect()
    }

    /// The index that has this name, and not merely as an alias.
    fn describe(&mut self, name: Bytes) -> Result<Option<Described>, MigrateError> {
        let reply = match self.ask("FT.INFO", std::slice::from_ref(&name))? {
            Ok(reply) if info::name(&reply).is_none_or(|it| it == name) => reply,
            Ok(_) => return Ok(None),
            Err(why) if is_missing(&why) => return Ok(None),
            Err(why) => {
                let index = Index { schema: Err(why), ..info::index(name, &Value::Nil) };
                return Ok(Some(Described { index, product: Product::RediSearch }));
            }
        };
        Ok(Some(Described { product: info::product(&reply), index: info::index(name, &reply) }))
    }

    /// All its indexes, with whether they have synonyms. A server that does not tell has none.
    fn indexes_with_synonyms(&mut self) -> Result<Vec<Described>, MigrateError> {
        let mut found = self.indexes()?;
        for Described { index, .. } in &mut found {
            let synonyms = self.reply_to(&["FT.SYNDUMP".into(), index.name.clone()])?;
            index.has_synonyms = !items(&synonyms).is_empty();
        }
        Ok(found)
    }

    /// Whether an alias stands for this index.
    fn has_alias(&mut self, alias: &Bytes, index: &Bytes) -> Result<bool, MigrateError> {
        let reply = self.ask("FT.INFO", std::slice::from_ref(alias))?;
        Ok(reply.is_ok_and(|reply| info::name(&reply).as_ref() == Some(index)))
    }

    /// Whether an index exists, and is not complete yet.
    fn is_indexing(&mut self, name: &Bytes) -> Result<bool, MigrateError> {
        let reply = self.ask("FT.INFO", std::slice::from_ref(name))?;
        Ok(reply.is_ok_and(|reply| info::is_indexing(&reply)))
    }

    /// Whether it has this index, under all its aliases.
    fn has_index(&mut self, index: &Index) -> Result<bool, MigrateError> {
        let found = self.describe(index.name.clone())?;
        let mut has_all = found.is_some_and(|found| index.is_defined_like(&found.index));
        for alias in &index.aliases {
            has_all = has_all && self.has_alias(alias, &index.name)?;
        }
        Ok(has_all)
    }

    /// Creates an index from the arguments that follow its name. One that exists is left alone: it
    /// is the result of an earlier attempt whose reply was lost, or of another run.
    fn create_index(&mut self, name: &Bytes, words: &[Bytes]) -> Answer {
        Ok(match self.ask("FT.CREATE", &[std::slice::from_ref(name), words].concat())? {
            Err(why) if !why.to_lowercase().contains("already exists") => Err(why),
            _ => Ok(()),
        })
    }

    /// Drops an index if it exists, and keeps its documents.
    fn drop_index(&mut self, name: &Bytes) -> Answer {
        Ok(unless_missing(self.ask("FT.DROPINDEX", std::slice::from_ref(name))?))
    }

    /// Drops all indexes, as a flush does.
    fn drop_indexes(&mut self) -> Answer {
        for name in self.index_names()?.unwrap_or_default() {
            if let Err(why) = self.drop_index(&name)? {
                return Ok(Err(why));
            }
        }
        Ok(Ok(()))
    }

    /// Makes an alias stand for this index, whichever it stood for.
    fn set_alias(&mut self, alias: &Bytes, index: &Bytes) -> Answer {
        Ok(self.ask("FT.ALIASUPDATE", &[alias.clone(), index.clone()])?.map(drop))
    }

    /// Removes an alias if it exists.
    fn remove_alias(&mut self, alias: &Bytes) -> Answer {
        Ok(unless_missing(self.ask("FT.ALIASDEL", std::slice::from_ref(alias))?))
    }
}

fn refused(place: String, command: &str, why: &str) -> MigrateError {
    MigrateError::Failed {
        code: ErrorKind::Redis,
        what: "failed to read or change the search indexes",
        place,
        why: format!("{command}: {why}"),
        hint: "the user needs FT._LIST and FT.INFO, and on the target all of @search",
    }
}

/// Whether a failure is that the server does not show its indexes to this user.
pub(crate) fn is_forbidden(error: &MigrateError) -> bool {
    let why = error.why();
    why.contains("NOPERM") || why.contains("FT._LIST: ")
}

/// Whether an error says that there is no such index or alias, in the words of any server.
fn is_missing(why: &str) -> bool {
    let why = why.to_lowercase();
    let phrases = ["unknown index", "no such index", "not found", "not exist", "unknown command"];
    phrases.iter().any(|phrase| why.contains(phrase))
}

fn unless_missing(reply: Result<Value, String>) -> Result<(), String> {
    reply.map(drop).or_else(|why| if is_missing(&why) { Ok(()) } else { Err(why) })
}

impl Server for Connection {
    fn reply_to(&mut self, words: &[Bytes]) -> Result<Value, MigrateError> {
        self.call(words)
    }

    fn place(&self) -> String {
        self.address().to_owned()
    }
}

impl Server for Sender<'_> {
    fn reply_to(&mut self, words: &[Bytes]) -> Result<Value, MigrateError> {
        self.call_any(words)
    }

    fn place(&self) -> String {
        "the target".to_owned()
    }
}
