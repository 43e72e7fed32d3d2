//! The rows that a command without a trial run probably reads: all of a small collection, and of a
//! large one the elements that an argument names.

use neokv_encoding::family::Family;
use neokv_encoding::metadata::KeyType;
use neokv_encoding::slot::slot_of;
use neokv_engine::{Direction, Engine, KeyRange, Tier};

use super::{AHEAD, Call};
use crate::command::declare::keys::keys;
use crate::error::CommandError;
use crate::keyspace::{OpenKey, View};

/// Maximum elements of a collection that is read whole.
const SMALL: u64 = 128;

/// Maximum arguments that are tried as the names of elements. Bloom filters reject the others.
const MAX_NAMES: usize = 16;

/// Maximum keys of one command whose elements are read.
const MAX_KEYS: usize = 128;

/// Reads them for each key, and returns whether the budget and the tier have sufficed.
pub(super) fn read_keys(call: &Call, engine: &Engine, tier: Tier) -> bool {
    // Asking for the sizes of files may wait for the disk.
    let sizes = (tier == Tier::Disk && engine.has_large_rows()).then_some(engine);
    let mut read = engine.read_within(AHEAD, tier);
    for name in keys(call.command.keys, &call.args).take(MAX_KEYS) {
        if tier == Tier::Disk {
            // On the read pool each key has a budget. Elsewhere all together must take little time.
            read = engine.read_within(AHEAD, tier);
        }
        drop(read_key(call, call.view(&read, AHEAD), name, sizes));
    }
    !read.is_spent()
}

/// With `sizes`, a collection is read whole only if it has few bytes in that engine's files.
fn read_key(
    call: &Call,
    view: View<'_>,
    name: &bytes::Bytes,
    sizes: Option<&Engine>,
) -> Result<(), CommandError> {
    let Some(key) = view.open_any(name)? else {
        // A write that creates the key changes the count of its slot.
        let is_new = call.command.is_write() && !view.exists(name)?;
        return if is_new { view.slot_keys(slot_of(name)).map(drop) } else { Ok(()) };
    };
    if key.is_packed() || key.meta.kind.is_blob() {
        return Ok(());
    }
    let is_heavy = |engine: &Engine| {
        let rows = [(Family::Subkey, KeyRange::prefix(key.prefix()))];
        engine.file_bytes(&rows).is_ok_and(|bytes| bytes > AHEAD.bytes as u64)
    };
    if key.size() <= SMALL && !sizes.is_some_and(is_heavy) {
        return read_all(view, &key);
    }
    for element in call.args.iter().skip(2).rev().take(MAX_NAMES) {
        view.stored_expiry(&key, element)?;
        view.has_part(&key, element)?;
    }
    Ok(())
}

fn read_all(view: View<'_>, key: &OpenKey) -> Result<(), CommandError> {
    let scan = |family, prefix: &[u8]| -> Result<(), CommandError> {
        let mut rows = view.read().cursor(family, KeyRange::prefix(prefix), Direction::Forward)?;
        while rows.next()?.is_some() {}
        Ok(())
    };
    if key.meta.kind == KeyType::Zset {
        scan(Family::ZsetScore, key.prefix())?;
    }
    scan(Family::Subkey, key.prefix())?;
    if key.meta.has_side_rows() {
        scan(Family::Subkey, key.side().prefix())?;
    }
    Ok(())
}
