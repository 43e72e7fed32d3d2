//! FT.ALTER: a definition with more fields.

use std::collections::BTreeSet;

use bytes::Bytes;
use neokv_encoding::search::decode_strings;

use crate::definition::Definition;
use crate::error::{Result, invalid};
use crate::words::Words;

impl Definition {
    /// This definition with more fields, from the arguments of FT.ALTER that follow the index's
    /// name. Its encoding starts with that of this one.
    ///
    /// # Errors
    /// As for [`Definition::parse`].
    pub fn altered(&self, words: &[Bytes]) -> Result<Definition> {
        let mut added = Words(words);
        if added.eat("SKIPINITIALSCAN") {
            return invalid(
                "SKIPINITIALSCAN is not supported in FT.ALTER, which indexes all keys again in \
                 the background; leave it out",
            );
        } else if !added.eat_schema_add() {
            return invalid("FT.ALTER takes SCHEMA ADD, and then the new fields");
        } else if added.is_empty() {
            return invalid("No fields provided");
        }
        let own = decode_strings(self.encoded())?;
        let mut all = Vec::from_iter(own.into_iter().map(Bytes::copy_from_slice));
        // These words end the last field. A new field named `weight` would be its option otherwise.
        all.extend(["SCHEMA", "ADD"].map(Bytes::from));
        all.extend_from_slice(added.0);
        Definition::parse(&all)
    }

    /// Whether the arguments of a search may name a field that was added since `former`.
    ///
    /// It reads the words, and not the parsed search, because an unknown name is not always an
    /// error: RETURN would take it for a path. In doubt it says yes, and the search waits.
    pub fn is_named_since(&self, former: &Definition, words: &[Bytes]) -> bool {
        let added = self.fields.get(former.fields.len()..).unwrap_or_default();
        let heads = BTreeSet::from_iter(added.iter().map(|field| head(&field.name)));
        let names = BTreeSet::from_iter(added.iter().map(|field| field.name.as_str()));
        let texts = words.iter().map(|word| str::from_utf8(word).unwrap_or_default());
        // The first word is the query, in which a bare word is no name.
        let is_argument = texts.clone().skip(1).any(|text| names.contains(text));
        is_argument || texts.flat_map(mentioned).any(|name| heads.contains(&name))
    }
}

/// The [`head`] of each name in a query or an expression: `@name`, or `@other|name:`.
fn mentioned(text: &str) -> impl Iterator<Item = String> {
    let lists = text.split('@').skip(1).map(|rest| match rest.split_once(':') {
        Some((list, _)) => list,
        None => rest.split('|').next().unwrap_or_default(),
    });
    lists.flat_map(|list| list.split('|')).map(|name| head(name.trim_start()))
}

/// A name without its backslashes, up to the first character that may follow one in a search.
fn head(name: &str) -> String {
    let is_inside = |it: &char| !it.is_ascii() || it.is_alphanumeric() || "_.$".contains(*it);
    name.chars().filter(|it| *it != '\\').take_while(is_inside).collect()
}
