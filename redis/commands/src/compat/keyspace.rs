//! Deprecated names of earlier releases. Each deprecation note names the replacement.

use neokv_encoding::family::Family;

use crate::error::CommandError;
use crate::keyspace::{Collection, View};

#[allow(clippy::needless_lifetimes, reason = "the released signatures name it")]
impl<'a> View<'a> {
    /// Shows the values of subkeys, in their order, if memory has all of them: see
    /// [`neokv_engine::Read::get_cached`]. False if their keys together are long.
    #[deprecated(note = "use `View::parts_between`: scans use and fill the cache")]
    pub fn subkeys_cached<const LEN: usize>(
        &self,
        c: &Collection,
        subkeys: impl Iterator<Item = [u8; LEN]>,
        show: &mut dyn FnMut(&[u8]),
    ) -> Result<bool, CommandError> {
        const MOST_BYTES: usize = 256 << 10;
        let row = c.prefix_len() + LEN;
        let mut keys = Vec::new();
        for subkey in subkeys {
            if keys.len() + row > MOST_BYTES {
                return Ok(false);
            }
            keys.extend_from_slice(c.prefix());
            keys.extend_from_slice(&subkey);
        }
        Ok(self.read().get_cached(Family::Subkey, &keys, row, show)?)
    }

    /// Keeps a subkey's value in memory: see [`neokv_engine::Read::keep`].
    #[deprecated(note = "use `View::parts_between`: scans use and fill the cache")]
    pub fn keep_subkey(&self, c: &Collection, subkey: &[u8], value: &[u8]) {
        // A packed key has no such row, so no write would update or remove it.
        if !c.is_packed() {
            self.read().keep(Family::Subkey, &[c.prefix(), subkey].concat(), value);
        }
    }
}

/// Former name of `neokv_raftstore::SplitMix64`.
#[deprecated(note = "use `neokv_raftstore::SplitMix64`")]
pub type SplitMix64 = neokv_raftstore::SplitMix64;

/// Former name of `neokv_redis::keyspace::ReplyLimit`.
#[deprecated(note = "use `neokv_redis::keyspace::ReplyLimit`")]
pub type Tally = crate::keyspace::ReplyLimit;

/// Deprecated: use `neokv_raftstore::SplitMix64`.
pub mod random {
    /// Former name of `neokv_raftstore::SplitMix64`.
    #[deprecated(note = "use `neokv_raftstore::SplitMix64`")]
    pub type SplitMix64 = neokv_raftstore::SplitMix64;
}

/// Deprecated: use `neokv_redis::keyspace::reply_limit`.
pub mod tally {
    use neokv_resp::Reply;

    /// Former name of `neokv_redis::keyspace::ReplyLimit`.
    #[deprecated(note = "use `neokv_redis::keyspace::ReplyLimit`")]
    pub type Tally = crate::keyspace::ReplyLimit;

    /// Former name of `neokv_redis::keyspace::reply_limit::reply_bytes`.
    #[deprecated(note = "use `neokv_redis::keyspace::reply_limit::reply_bytes`")]
    pub fn weight(reply: &Reply) -> u64 {
        crate::keyspace::reply_limit::reply_bytes(reply)
    }
}

/// Deprecated: use `neokv_redis::keyspace::sample`.
pub mod walk {
    use neokv_raftstore::SplitMix64;

    use crate::error::CommandError;
    use crate::keyspace::{Collection, View, sample};

    /// Former name of `neokv_redis::keyspace::sample::Element`.
    #[deprecated(note = "use `neokv_redis::keyspace::sample::Element`")]
    pub type Element = crate::keyspace::sample::Element;

    /// Former name of `neokv_redis::keyspace::sample::MAX_REPEATED`.
    #[deprecated(note = "use `neokv_redis::keyspace::sample::MAX_REPEATED`")]
    pub const MAX_REPEATED: u64 = crate::keyspace::sample::MAX_REPEATED;

    /// Former name of `neokv_redis::keyspace::sample::one`.
    #[deprecated(note = "use `neokv_redis::keyspace::sample::one`")]
    pub fn one(
        view: &View<'_>,
        from: &Collection,
        random: &mut SplitMix64,
    ) -> Result<Option<sample::Element>, CommandError> {
        crate::keyspace::sample::one(view, from, random)
    }

    /// Former name of `neokv_redis::keyspace::sample::draw`.
    #[deprecated(note = "use `neokv_redis::keyspace::sample::draw`")]
    pub fn sample(
        view: &View<'_>,
        from: &Collection,
        count: i64,
        random: &mut SplitMix64,
    ) -> Result<Vec<sample::Element>, CommandError> {
        crate::keyspace::sample::draw(view, from, count, random)
    }

    /// Former name of `neokv_redis::keyspace::sample::distinct`.
    #[deprecated(note = "use `neokv_redis::keyspace::sample::distinct`")]
    pub fn distinct(
        view: &View<'_>,
        from: &Collection,
        count: u64,
        random: &mut SplitMix64,
    ) -> Result<Vec<sample::Element>, CommandError> {
        crate::keyspace::sample::distinct(view, from, count, random)
    }

    /// Former name of `neokv_redis::keyspace::sample::repeated`.
    #[deprecated(note = "use `neokv_redis::keyspace::sample::repeated`")]
    pub fn repeated(
        view: &View<'_>,
        from: &Collection,
        count: u64,
        random: &mut SplitMix64,
    ) -> Result<Vec<sample::Element>, CommandError> {
        crate::keyspace::sample::repeated(view, from, count, random)
    }
}
