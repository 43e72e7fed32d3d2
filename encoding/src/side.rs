//! Side rows: what a collection stores besides its elements, from format level 5 on.
//!
//! They are rows of family `subkey` under the collection's version with the top bit set. No clock
//! reaches that bit, so a scan of the elements never meets them. They live exactly as long as
//! their version does, and a flag in the record says that there are some. Their subkeys begin with
//! a tag:
//!
//! ```text
//! 0            the root of a rank index
//! 1 · id 8     another node of that index
//! 2 · id 8     the rest of a long separator in it
//! 3 …, 4 …     the expiry of a hash field; see `field_expiry`
//! ```
//!
//! No side row contains the key's name or version, so a copy of them is valid for a copy of the
//! elements.

use std::fmt;

use crate::layout::{self, Field, Result, evidence, show};

/// Set in the version of a side row.
const SIDE: u64 = 1 << 63;

const RANK_ROOT: u8 = 0;
const RANK_NODE: u8 = 1;
const RANK_OVERFLOW: u8 = 2;

const TAG: &Field = &Field::new("side row tag", "the kind of row");
const ID: &Field = &Field::new("id", "names the row within its index");

/// The version in the keys of the side rows of a collection that has this version.
pub const fn version_of(owner: u64) -> u64 {
    owner | SIDE
}

/// The version of the collection that a row belongs to, whether or not it is a side row.
pub const fn owner(version: u64) -> u64 {
    version & !SIDE
}

/// Whether a row with this version in its key is a side row.
pub const fn is_side(version: u64) -> bool {
    version & SIDE != 0
}

/// The version in a key of family `subkey`, for people.
pub(crate) fn show_version(version: u64) -> String {
    let shown = show::hlc(owner(version));
    if is_side(version) { format!("side row of {shown}") } else { shown }
}

/// How much a number speaks for being the version in a key of family `subkey`.
pub(crate) fn version_evidence(version: u64) -> i32 {
    evidence::hlc(owner(version))
}

/// A side row of a rank index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Subkey {
    /// The root of a rank index.
    RankRoot,
    /// Another node of a rank index.
    RankNode(u64),
    /// The part of a separator that does not fit into its node.
    RankOverflow(u64),
}

impl Subkey {
    /// What follows the version in the row's key.
    pub fn encode(self) -> Vec<u8> {
        match self {
            Subkey::RankRoot => vec![RANK_ROOT],
            Subkey::RankNode(id) => [&[RANK_NODE][..], &id.to_be_bytes()].concat(),
            Subkey::RankOverflow(id) => [&[RANK_OVERFLOW][..], &id.to_be_bytes()].concat(),
        }
    }

    /// The inverse of [`Subkey::encode`].
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    pub fn decode(bytes: &[u8]) -> Result<Subkey> {
        layout::decode(bytes, "side row subkey", |r| {
            Ok(match r.tag(TAG, |tag| (tag <= RANK_OVERFLOW).then_some(tag))? {
                RANK_ROOT => Subkey::RankRoot,
                RANK_NODE => Subkey::RankNode(r.u64(ID)?),
                _ => Subkey::RankOverflow(r.u64(ID)?),
            })
        })
    }
}

impl fmt::Display for Subkey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subkey::RankRoot => write!(f, "rank index root"),
            Subkey::RankNode(id) => write!(f, "rank index node {id}"),
            Subkey::RankOverflow(id) => write!(f, "rank index separator {id}"),
        }
    }
}
