//! Function libraries as the catalog keeps them, and calls of their functions as leaders get them.
//!
//! ```text
//! section    name                     value
//! library    the library's            its source
//! loaded     the library's            its stamp
//! function   a function's, lower-case NAME FLAGS LIBRARY [DESCRIPTION]
//!
//! client     FCALL name   numkeys key … arg …
//! leader     FCALL source numkeys key … arg … "NAME FLAGS LIBRARY"
//! ```
//!
//! The node that receives FCALL puts the source into the call, as it does for EVALSHA. So a client
//! always runs what it has loaded, and a leader needs no catalog. Only a change runs Lua to learn a
//! library's functions; a start, a list or an export does not.

use std::collections::BTreeSet;

use bytes::Bytes;
use neokv_encoding::catalog::{Catalog, LIBRARIES};
use neokv_resp::Reply;
use neokv_script::{Flags, Library};

use crate::error::CommandError;

/// The section of the catalog that indexes the functions of all libraries.
const FUNCTIONS: &str = "function";

/// The section that tells two loads of one source apart, also for a store that has missed the
/// deletion between them.
pub(crate) const STAMPS: &str = "loaded";

/// The stamp for a load that arrives while this catalog is in effect. Workers that start together
/// and load the same library get the same stamp, so only the first one writes the catalog.
pub(crate) fn stamp(catalog: &Catalog) -> u64 {
    catalog.version
}

/// What the catalog says about a function.
pub(crate) struct Entry<'e> {
    pub(crate) name: &'e str,
    /// Separated by commas.
    pub(crate) flags: &'e str,
    pub(crate) library: &'e str,
    pub(crate) description: Option<&'e [u8]>,
}

impl<'e> Entry<'e> {
    fn parse(value: &'e [u8]) -> Option<Entry<'e>> {
        let mut parts = value.splitn(4, |byte| *byte == b' ');
        let mut text = || str::from_utf8(parts.next()?).ok();
        let (name, flags, library) = (text()?, text()?, text()?);
        Some(Entry { name, flags, library, description: parts.next() })
    }

    fn encode(&self) -> Vec<u8> {
        let fields = [self.name, self.flags, self.library].map(str::as_bytes);
        fields.into_iter().chain(self.description).collect::<Vec<_>>().join(&b' ')
    }
}

/// The functions of a namespace, ordered by their lower-case names.
pub(crate) fn entries(catalog: &Catalog, namespace: u32) -> impl Iterator<Item = Entry<'_>> {
    catalog.entries(namespace, FUNCTIONS).filter_map(|(_, value)| Entry::parse(value))
}

/// A function as a call needs it. Both parts share the catalog's memory.
pub(crate) struct Function {
    pub(crate) source: Bytes,
    /// Its [`Entry`], without the description.
    entry: Bytes,
}

impl Function {
    /// The function of this name, in any case.
    pub(crate) fn find(catalog: &Catalog, namespace: u32, name: &[u8]) -> Option<Function> {
        let name = str::from_utf8(name).ok()?.to_ascii_lowercase();
        let value = catalog.get(namespace, FUNCTIONS, &name)?;
        let entry = Entry::parse(value)?;
        let length = value.len() - entry.description.map_or(0, |text| text.len() + 1);
        let source = catalog.get(namespace, LIBRARIES, entry.library)?.clone();
        Some(Function { source, entry: value.slice(..length) })
    }

    /// Turns the words of a client's FCALL into those for the leader.
    pub(crate) fn bind(self, words: &mut Vec<Bytes>) {
        words.iter_mut().skip(1).take(1).for_each(|name| *name = self.source.clone());
        words.push(self.entry);
    }
}

/// The words of an FCALL on the leader.
pub(crate) struct BoundCall<'w> {
    pub(crate) source: &'w Bytes,
    pub(crate) name: &'w str,
    pub(crate) flags: Flags,
    /// As many as the client has sent. The second is not the function's name.
    pub(crate) words: &'w [Bytes],
}

impl<'w> BoundCall<'w> {
    pub(crate) fn of(words: &'w [Bytes]) -> Option<BoundCall<'w>> {
        let ((last, words), second) = (words.split_last()?, words.get(1)?);
        // See `count_source`. No function's name begins like a library.
        let (source, entry) =
            if second.starts_with(b"#!") { (second, last) } else { (last, second) };
        let Entry { name, flags, .. } = Entry::parse(entry)?;
        Some(BoundCall { source, name, flags: Flags::from_list(flags), words })
    }
}

/// Makes the source of a forwarded FCALL count towards its weight, because it is a copy and not the
/// catalog's. Only the second word of such a command weighs nothing, so the source goes last.
pub(crate) fn count_source(words: &mut [Bytes]) {
    if let [_, second, .., last] = words {
        std::mem::swap(second, last);
    }
}

/// What becomes of the existing libraries when others are added.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Policy {
    /// They stay, and none may have the name of a new one.
    Append,
    /// Those with the name of a new one go.
    Replace,
    /// They all go.
    Flush,
}

/// A change of a namespace's libraries. `L` is a library's source, later with what it registers.
pub(crate) enum Change<L = Bytes> {
    Load(L, Policy),
    Restore(Vec<L>, Policy),
    Delete(String),
}

/// A library that has loaded, and its source.
pub(crate) type Loaded = (Library, Bytes);

impl Change {
    /// Whether [`Change::load`] has any library to run.
    pub(crate) fn has_sources(&self) -> bool {
        match self {
            Change::Load(..) => true,
            Change::Restore(sources, _) => !sources.is_empty(),
            Change::Delete(_) => false,
        }
    }

    /// Finds out with `load` what each library registers.
    pub(crate) fn load(
        self,
        mut load: impl FnMut(&Bytes) -> Result<Library, CommandError>,
    ) -> Result<Change<Loaded>, CommandError> {
        let mut load = |source: Bytes| Ok::<_, CommandError>((load(&source)?, source));
        Ok(match self {
            Change::Load(source, policy) => Change::Load(load(source)?, policy),
            Change::Restore(sources, policy) => {
                Change::Restore(sources.into_iter().map(load).collect::<Result<_, _>>()?, policy)
            }
            Change::Delete(name) => Change::Delete(name),
        })
    }
}

impl Change<Loaded> {
    /// Edits a catalog, and returns the client's reply. After an error the catalog is half changed.
    ///
    /// Cluster clients send a change to every master, and here all masters share one catalog. So if
    /// it `may_repeat`, a change whose result is already there succeeds.
    pub(crate) fn apply(
        &self,
        catalog: &mut Catalog,
        namespace: u32,
        may_repeat: bool,
        stamp: u64,
    ) -> Result<Reply, CommandError> {
        let (libraries, policy, quotes, reply) = match self {
            Change::Load(it, policy) => {
                (std::slice::from_ref(it), *policy, "'", Reply::bulk(it.0.name.clone()))
            }
            Change::Restore(libraries, policy) => (libraries.as_slice(), *policy, "", Reply::Ok),
            Change::Delete(name) if remove(catalog, namespace, [name.as_str()]) || may_repeat => {
                return Ok(Reply::Ok);
            }
            Change::Delete(_) => return Err(CommandError::custom("ERR Library not found")),
        };
        let is_there = |it: &Loaded| catalog.get(namespace, LIBRARIES, &it.0.name) == Some(&it.1);
        if may_repeat && policy == Policy::Append && libraries.iter().all(is_there) {
            return Ok(reply);
        }
        add(catalog, namespace, libraries, policy, quotes)?;
        for (library, _) in libraries {
            catalog.insert(namespace, STAMPS, &library.name, stamp.to_string());
        }
        Ok(reply)
    }
}

/// Adds libraries. Redis puts the name of an existing one in `quotes` for LOAD only.
fn add(
    catalog: &mut Catalog,
    namespace: u32,
    libraries: &[Loaded],
    policy: Policy,
    quotes: &str,
) -> Result<(), CommandError> {
    let exists = |what: String| Err(CommandError::custom(format!("ERR {what} already exists")));
    match policy {
        Policy::Append => {}
        // All go first, so that a function can move from one library to another.
        Policy::Replace => drop(remove(catalog, namespace, libraries.iter().map(|it| &*it.0.name))),
        Policy::Flush => {
            catalog.clear(namespace, LIBRARIES);
            catalog.clear(namespace, FUNCTIONS);
            catalog.clear(namespace, STAMPS);
        }
    }
    for (Library { name: library, functions, .. }, source) in libraries {
        if catalog.get(namespace, LIBRARIES, library).is_some() {
            return exists(format!("Library {quotes}{library}{quotes}"));
        }
        catalog.insert(namespace, LIBRARIES, library, source.clone());
        for function in functions {
            let (name, key) = (&function.name, function.name.to_ascii_lowercase());
            if catalog.get(namespace, FUNCTIONS, &key).is_some() {
                return exists(format!("Function {name}"));
            }
            let (flags, description) = (&function.flags.to_list(), function.description.as_deref());
            let entry = Entry { name, flags, library, description };
            catalog.insert(namespace, FUNCTIONS, &key, entry.encode());
        }
    }
    Ok(())
}

/// Removes libraries with their functions. False if none of them exists.
fn remove<'n>(
    catalog: &mut Catalog,
    namespace: u32,
    names: impl IntoIterator<Item = &'n str>,
) -> bool {
    let removed = names.into_iter().filter(|name| catalog.remove(namespace, LIBRARIES, name));
    let removed: BTreeSet<&str> = removed.collect();
    if removed.is_empty() {
        return false;
    }
    for name in &removed {
        catalog.remove(namespace, STAMPS, name);
    }
    let orphans = entries(catalog, namespace).filter(|entry| removed.contains(entry.library));
    for key in Vec::from_iter(orphans.map(|entry| entry.name.to_ascii_lowercase())) {
        catalog.remove(namespace, FUNCTIONS, &key);
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::words;

    /// Stores of two releases must agree on them.
    #[test]
    fn a_call_has_these_words_on_the_leader() {
        let mut catalog = Catalog::default();
        catalog.insert(7, LIBRARIES, "lib", "#!source");
        catalog.insert(7, FUNCTIONS, "get", "Get no-writes,allow-oom lib Gets a key");
        assert!(Function::find(&catalog, 0, b"get").is_none());
        let mut call = words("fcall GET 1 k");
        Function::find(&catalog, 7, b"GET").unwrap().bind(&mut call);
        assert_eq!(call, ["fcall", "#!source", "1", "k", "Get no-writes,allow-oom lib"]);
        for _ in 0..2 {
            let BoundCall { source, name, flags, words } = BoundCall::of(&call).unwrap();
            assert_eq!((&source[..], name, words.len()), (&b"#!source"[..], "Get", 4));
            assert!(flags.no_writes && flags.allow_oom && !flags.no_cluster);
            count_source(&mut call);
        }
    }
}
