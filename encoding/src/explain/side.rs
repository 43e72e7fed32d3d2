//! Explains side rows. Their keys say what they are, whatever the type of their collection.

use bytes::Bytes;

use super::Explained;
use super::record::{Format, record};
use crate::key::SubkeyRef;
use crate::layout::Field;
use crate::rank;
use crate::side::{self, Subkey};

const ROOT: Format = Format { name: "rank index root", why: "counts a sorted set's members" };
const NODE: Format = Format { name: "rank index node", why: "counts a part of a sorted set" };
const OVERFLOW: Format = Format { name: "rank index separator", why: "too long for its node" };
const REST: &Field = &Field::new("rest", "what follows the 48 bytes in the node");

/// What a row is, if it is a side row of a known kind.
pub(super) fn subkey(part: SubkeyRef<'_>) -> Option<Subkey> {
    side::is_side(part.version).then(|| Subkey::decode(part.subkey).ok()).flatten()
}

/// Explains the value of a side row.
pub(super) fn value(subkey: Subkey, bytes: &[u8]) -> Explained {
    let keep = Bytes::copy_from_slice;
    match subkey {
        Subkey::RankRoot => record(&ROOT, bytes, |r| rank::read_root(r, keep)).0,
        Subkey::RankNode(_) => record(&NODE, bytes, |r| rank::read_node(r, keep)).0,
        Subkey::RankOverflow(_) => record(&OVERFLOW, bytes, |r| Ok(r.rest(REST))).0,
    }
}
