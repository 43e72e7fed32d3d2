//! Documents with a field that is [oversized](crate::extract), and so indexed only in part.
//!
//! Their vectors are all read from the documents themselves ([`super::vectors`]). Reading megabytes
//! of text for each word of each query would take too long. So a query is first evaluated on them
//! in three-valued logic, and fails if the index cannot tell whether one of them matches.

use std::collections::BTreeMap;

use neokv_encoding::search::WHOLE_KEY;
use roaring::RoaringBitmap;

use super::Run;
use crate::error::{Result, invalid, shown};
use crate::extract::{MAX_DOCUMENT_BYTES, MAX_ENTRIES};
use crate::index::postings;
use crate::keys::{oversized_field, oversized_prefix};
use crate::query::Node;

/// What the index tells of some documents and a query.
#[derive(Default)]
struct Verdict {
    /// Those that match.
    certain: RoaringBitmap,
    /// Those, and the ones that may match.
    possible: RoaringBitmap,
}

impl Run<'_> {
    /// The documents of the universe by their oversized fields. Under [`WHOLE_KEY`] are those for
    /// which the index's FILTER could not be evaluated.
    pub(super) fn find_oversized(&self) -> Result<BTreeMap<u16, RoaringBitmap>> {
        let keys = &self.index.keys;
        let mut oversized = BTreeMap::<u16, RoaringBitmap>::new();
        self.rows.scan_prefix(&keys.of_entry(&oversized_prefix(), &[]), &mut |key, block| {
            let (entry, number) = keys.split(key)?;
            let field = oversized_field(entry)?;
            let listed = RoaringBitmap::from_iter(postings(number, block).map(|(id, _)| id));
            let live = listed & &*self.universe;
            *oversized.entry(field).or_default() |= &*self.unexpired(field, &live);
            self.spend(1).map(|()| true)
        })?;
        Ok(oversized)
    }

    /// Those of these documents in which one of these fields is oversized.
    pub(super) fn oversized_in(&self, fields: &[u16], ids: &RoaringBitmap) -> RoaringBitmap {
        let listed = fields.iter().filter_map(|field| self.oversized.get(field));
        listed.fold(RoaringBitmap::new(), |all, listed| all | (listed & ids))
    }

    /// Fails unless the index tells of every document whether it matches a query.
    pub(super) fn check_decidable(&self, query: &Node) -> Result<()> {
        if self.oversized.is_empty() {
            return Ok(());
        }
        let ids = self.oversized.values().fold(RoaringBitmap::new(), |all, listed| all | listed);
        let Verdict { certain, possible } = self.verdict(query, &ids)?;
        let unfiltered = self.oversized_in(&[WHOLE_KEY], &possible);
        self.refuse_any(&((possible - certain) | unfiltered))
    }

    /// Fails if there is one of these documents, on whose oversized fields a result depends.
    pub(super) fn refuse_any(&self, ids: &RoaringBitmap) -> Result<()> {
        let Some(id) = ids.min() else { return Ok(()) };
        invalid(format!(
            "the result depends on the key {}, which is too large to index whole ({} MiB, \
             {MAX_ENTRIES} different terms); split it, or exclude it by another field",
            shown(self.key(id)?),
            MAX_DOCUMENT_BYTES >> 20
        ))
    }

    fn verdict(&self, node: &Node, ids: &RoaringBitmap) -> Result<Verdict> {
        let unknown = match node {
            Node::Weighted(_, child) => return self.verdict(child, ids),
            Node::Not(child) => {
                let Verdict { certain, possible } = self.verdict(child, ids)?;
                return Ok(Verdict { certain: ids - possible, possible: ids - certain });
            }
            Node::And(children) => {
                let mut all = Verdict { certain: ids.clone(), possible: ids.clone() };
                for child in children {
                    let verdict = self.verdict(child, &all.possible)?;
                    all.certain &= verdict.certain;
                    all.possible = verdict.possible;
                }
                return Ok(all);
            }
            Node::Or(children) => {
                let mut any = Verdict::default();
                for child in children {
                    let verdict = self.verdict(child, ids)?;
                    any.certain |= verdict.certain;
                    any.possible |= verdict.possible;
                }
                return Ok(any);
            }
            Node::Word(word) => self.oversized_in(&word.fields, ids),
            Node::Tags { field, .. } | Node::Range { field, .. } | Node::Circle { field, .. } => {
                self.oversized_in(&[*field], ids)
            }
            // These read the documents, or need no values.
            Node::Near(_)
            | Node::Ball { .. }
            | Node::All
            | Node::Ignored
            | Node::Missing { .. }
            | Node::Keys(_)
            | Node::Optional(_) => RoaringBitmap::new(),
        };
        let certain = self.matches(node, ids)?;
        Ok(Verdict { possible: &certain | unknown, certain })
    }
}
