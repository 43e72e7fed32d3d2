//! Keeping Redis from expiring keys and fields.
//!
//! An export may be behind, and the source may since have extended a deadline. So deadlines move
//! into a window 557 years ahead, and the source's purges do the deleting. Nothing else is in that
//! window, so moving them back can be repeated and needs no source.

use std::ops::Range;

use bytes::Bytes;
use neokv_encoding::slot::slot_of;

use super::expiring::Expiring;
use super::halt::Result;
use super::nodes::{Nodes, Request};
use crate::compare::sides::{bytes, unsigned};
use crate::redis::items;

/// It has room for deadlines until 2109, and ends below Redis's limit for fields, which is 2^46.
const WINDOW: Range<u64> = 1 << 44..(1 << 44) + (1 << 42);

/// A deadline as the target has it while it follows. One inside the window moves to its end.
pub(super) fn shifted(ms: u64) -> u64 {
    match ms.saturating_add(WINDOW.start) {
        shifted if WINDOW.contains(&shifted) => shifted,
        _ if WINDOW.contains(&ms) => WINDOW.end,
        _ => ms,
    }
}

/// The deadline of the source, if this one is shifted.
fn original(ms: u64) -> Option<u64> {
    WINDOW.contains(&ms).then(|| ms - WINDOW.start)
}

/// The deadline that one in the target has after the cut-over.
pub(super) fn unshifted(ms: u64) -> u64 {
    original(ms).unwrap_or(ms)
}

/// The deadline of a write, if it has one.
pub(super) fn argument(words: &mut [Bytes]) -> Option<&mut Bytes> {
    let index = match &*words {
        [name, _, _, option, _] if *name == "set" && *option == "pxat" => 4,
        [name, ..] if *name == "pexpireat" || *name == "hpexpireat" => 2,
        _ => return None,
    };
    words.get_mut(index)
}

/// Shifts the deadline of a write, if it has one.
pub(super) fn shift(words: &mut [Bytes]) {
    let Some(word) = argument(words) else { return };
    if let Some(ms) = str::from_utf8(word).ok().and_then(|ms| ms.parse().ok()) {
        *word = shifted(ms).to_string().into();
    }
}

/// Moves all shifted deadlines back. Unless their keys are known, it scans for them.
pub(super) fn restore(nodes: &mut Nodes<'_>, known: Option<&Expiring>) -> Result<()> {
    let has_field_expiry = nodes.has_field_expiry()?;
    if let Some(known) = known {
        return known.each(|(database, has_fields), keys| {
            restore_keys(nodes, database, keys, has_fields && has_field_expiry)
        });
    }
    for database in nodes.databases()? {
        nodes
            .scan(database, |nodes, keys| restore_keys(nodes, database, &keys, has_field_expiry))?;
    }
    nodes.expect_no_moving_slot()
}

fn restore_keys(
    nodes: &mut Nodes<'_>,
    database: u64,
    keys: &[Bytes],
    with_fields: bool,
) -> Result<()> {
    if with_fields {
        restore_hashes(nodes, database, keys)?;
    }
    let times = keys.iter().map(|key| Request::new("PEXPIRETIME", key, &[]));
    let times = nodes.pipeline(database, times)?;
    let moves = keys.iter().zip(&times).filter_map(|(key, time)| {
        let ms = original(unsigned(time)?)?.to_string();
        Some(Request::new("PEXPIREAT", key, &[ms.as_bytes(), b"XX"]))
    });
    nodes.pipeline(database, moves).map(drop)
}

/// Small hashes share their round trips, and the others are scanned.
fn restore_hashes(nodes: &mut Nodes<'_>, database: u64, keys: &[Bytes]) -> Result<()> {
    const SMALL_FIELDS: u64 = 128;
    let lengths =
        nodes.pipeline(database, keys.iter().map(|key| Request::new("HLEN", key, &[])))?;
    let mut small = Vec::new();
    for (key, length) in keys.iter().zip(&lengths) {
        match unsigned(length) {
            None | Some(0) => {}
            Some(1..=SMALL_FIELDS) => small.push(key),
            Some(_) => {
                let place = (nodes.owner(slot_of(key)), database);
                nodes.pages(place, &[b"HSCAN", key], |nodes, pairs| {
                    let fields = pairs.iter().step_by(2).map(AsRef::as_ref).collect();
                    restore_fields(nodes, database, vec![(key, fields)])
                })?;
            }
        }
    }
    let names =
        nodes.pipeline(database, small.iter().map(|key| Request::new("HKEYS", key, &[])))?;
    let names = names.iter().map(|names| items(names).iter().filter_map(bytes).collect());
    restore_fields(nodes, database, small.into_iter().zip(names).collect())
}

fn restore_fields(
    nodes: &mut Nodes<'_>,
    database: u64,
    mut hashes: Vec<(&Bytes, Vec<&[u8]>)>,
) -> Result<()> {
    hashes.retain(|(_, fields)| !fields.is_empty());
    let times = hashes.iter().map(|(key, fields)| {
        let count = fields.len().to_string();
        Request::new("HPEXPIRETIME", key, &[&[b"FIELDS", count.as_bytes()], &fields[..]].concat())
    });
    let times = nodes.pipeline(database, times)?;
    let moves = hashes.iter().zip(&times).flat_map(|((key, fields), times)| {
        fields.iter().zip(items(times)).filter_map(|(field, time)| {
            let ms = original(unsigned(time)?)?.to_string();
            Some(Request::new("HPEXPIREAT", key, &[ms.as_bytes(), b"XX", b"FIELDS", b"1", field]))
        })
    });
    nodes.pipeline(database, moves).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moving_back_twice_is_moving_back_once() {
        let back = unshifted;
        for ms in [1, 1_767_000_000_000, (1 << 42) - 1, 1 << 42, WINDOW.end, u64::MAX] {
            assert!(shifted(ms) >= 1 << 42);
            assert_eq!((back(shifted(ms)), back(back(shifted(ms)))), (ms, ms));
        }
        assert_eq!(back(shifted(WINDOW.start + 1)), WINDOW.end);
    }
}
