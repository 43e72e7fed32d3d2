//! The commands that carry encoded data, which NeoKV may refuse although it has the command.
//!
//! These checks need no target, so an append-only file gets them before its first write.

use bytes::Bytes;
use neokv_encoding::catalog::MAX_BYTES;
use neokv_rdb::{Difference, Dump, Error};
use neokv_redis::state::scripts::check_library;

/// Fails with the reason if no NeoKV loads the libraries of a FUNCTION command.
pub(super) fn check_libraries(words: &[Bytes]) -> Result<(), String> {
    let sources = match words {
        [_, verb, .., source] if verb.eq_ignore_ascii_case(b"LOAD") => vec![source.clone()],
        [_, verb, payload, ..] if verb.eq_ignore_ascii_case(b"RESTORE") => {
            let parsed = neokv_rdb::parse_libraries(payload, MAX_BYTES);
            parsed.map_err(|why| why.to_string())?.into_iter().map(Bytes::from).collect()
        }
        _ => Vec::new(),
    };
    sources.iter().try_for_each(check_library).map_err(|why| why.to_string())
}

/// Fails with the reason if a write is a RESTORE whose value no NeoKV takes.
pub(super) fn check_value(words: &[Bytes]) -> Result<(), String> {
    match words {
        [name, _, _, payload, ..] if name.eq_ignore_ascii_case(b"RESTORE") => {
            decode(payload).map_err(|why| why.to_string())
        }
        _ => Ok(()),
    }
}

fn decode(payload: &[u8]) -> Result<(), Error> {
    let dump = Dump::open(payload, usize::MAX)?;
    for difference in dump.elements_with_expiry(|_, _| Ok::<(), Error>(()))? {
        if let Difference::LeftOut(what) = difference {
            return Err(Error::Unsupported(what));
        }
    }
    Ok(())
}
