//! The rank index of a collection against its members.

use std::error::Error;

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::UserKey;
use neokv_encoding::metadata::Header;
use neokv_encoding::rank::{self, IndexRows};
use neokv_encoding::side::{self, Subkey};
use neokv_engine::{Direction, KeyRange};

use crate::error::InspectError;
use crate::source::Source;

/// Checks the index of a key. Returns the number of side rows that it consists of.
pub(super) fn check(
    source: &Source,
    user: &UserKey,
    record: &Header,
) -> Result<u64, Box<dyn Error>> {
    let family = record.ranked_family();
    let version = record.version;
    let prefix = user.subkey_prefix(version);
    let mut members = source.cursor(family, KeyRange::prefix(&prefix), Direction::Forward)?;
    let next = || -> Result<_, InspectError> {
        let row = members.next().map_err(|error| source.failed(family, error))?;
        Ok(row.map(|(key, _)| key.get(prefix.len()..).unwrap_or_default().to_vec()))
    };
    rank::check(&mut Rows { source, user, version, next })
}

struct Rows<'a, F> {
    source: &'a Source,
    user: &'a UserKey,
    version: u64,
    next: F,
}

impl<F: FnMut() -> Result<Option<Vec<u8>>, InspectError>> IndexRows for Rows<'_, F> {
    type Error = Box<dyn Error>;

    fn side_row(&mut self, subkey: Subkey) -> Result<Option<Bytes>, Self::Error> {
        let row = self.user.subkey(side::version_of(self.version), &subkey.encode());
        Ok(self.source.get(Family::Subkey, &row)?)
    }

    fn next_position(&mut self) -> Result<Option<Vec<u8>>, Self::Error> {
        Ok((self.next)()?)
    }
}
