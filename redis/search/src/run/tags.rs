//! FT.TAGVALS: the different tags of a field.

use std::collections::BTreeSet;

use bytes::Bytes;
use neokv_encoding::search::{Kind, WHOLE_KEY};
use neokv_resp::Reply;

use super::Run;
use crate::definition::{Definition, Type};
use crate::error::{Result, corrupt, invalid};
use crate::index::postings;
use crate::keys::{entry, parts};
use crate::memory::Memory;
use crate::part::{Hit, Part};
use crate::search::{Purpose, Search};

impl Search {
    /// Parses the argument of FT.TAGVALS that follows the index's name.
    ///
    /// # Errors
    /// It is not the name of a TAG field.
    pub fn parse_tags(definition: &Definition, words: &[Bytes]) -> Result<Search> {
        let name = words.first().and_then(|word| str::from_utf8(word).ok());
        let Some(field) = name.and_then(|name| definition.field(name)) else {
            return invalid("No such field");
        };
        if !matches!(field.kind, Type::Tag { .. }) {
            return invalid("Not a tag field");
        }
        let mut search = Search::info();
        search.purpose = Purpose::Tags(field.number);
        Ok(search)
    }

    /// The reply to FT.TAGVALS, in the order of the tags.
    ///
    /// # Errors
    /// It does not fit into the memory.
    pub fn reply_tags(parts: Vec<Part>, memory: &Memory) -> Result<Reply> {
        let mut tags = BTreeSet::new();
        let mut held = memory.empty();
        for hit in parts.into_iter().flat_map(|part| part.hits) {
            let size = hit.bytes();
            if tags.insert(hit.key) {
                held.grow(size)?;
            }
        }
        Ok(Reply::Set(tags.into_iter().map(Reply::Bulk).collect()))
    }
}

impl Run<'_> {
    /// The tags that some document of the universe has in a field. Each is the key of a hit.
    pub(super) fn tags(&self, field: u16) -> Result<Part> {
        let keys = &self.index.keys;
        let within = self.unexpired(field, &self.universe);
        self.refuse_any(&self.oversized_in(&[field, WHOLE_KEY], &within))?;
        let mut hits = Vec::<Hit>::new();
        let mut bytes = 0;
        let prefix = keys.of_entry(&entry(Kind::Term, field, &[]), &[]);
        self.rows.scan_prefix(&prefix, &mut |key, block| {
            let (entry, number) = keys.split(key)?;
            let (_, tag) = parts(entry)?.2.split_last().ok_or(corrupt("a term has no end"))?;
            // A frequent tag has several rows.
            let is_new = hits.last().is_none_or(|last| last.key != tag);
            if is_new && postings(number, block).any(|(id, _)| within.contains(id)) {
                let hit = Hit { key: Bytes::copy_from_slice(tag), ..Hit::default() };
                bytes += hit.bytes();
                self.check_bytes(bytes)?;
                hits.push(hit);
            }
            self.spend(1 + block.len() / 64).map(|()| true)
        })?;
        Part { hits, ..Part::default() }.counted_in(self.take_working_memory())
    }
}
