//! What the target must be told about a source's JSON commands, which are replicated as sent.

use std::collections::BTreeMap;

use bytes::Bytes;
use neokv_redis::command::import::{DELETE_EMPTY, KEEP_EMPTY};

/// What a source does with a document that JSON.DEL has emptied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EmptiedJson {
    Kept,
    Deleted,
    /// The target refuses a command that empties a document.
    Unknown,
}

impl EmptiedJson {
    /// Of a server with this reply to INFO.
    pub(super) fn of_info(info: &str) -> EmptiedJson {
        let line = info.lines().find_map(|line| line.strip_prefix("module:name=ReJSON,ver="));
        // The deletion came with 8.0, and was backported to 2.4.18. Later patches of 2.6 and 2.8
        // may get it too, and every unreleased build is 99.99.
        match line.and_then(|it| it.split(',').next()?.parse::<u32>().ok()) {
            Some(..=20417 | 20600..=20624 | 20800..=20819) => EmptiedJson::Kept,
            Some(20418..20500 | 80000..990_000) => EmptiedJson::Deleted,
            _ => EmptiedJson::Unknown,
        }
    }

    /// Of an append-only file that this major version of Redis has begun.
    pub(crate) fn of_redis(major: Option<u8>) -> EmptiedJson {
        match major {
            // Unreleased builds are 255.
            Some(8..=254) => EmptiedJson::Deleted,
            // Redis 7 keeps such documents, but Redis 8 may have appended to its file.
            _ => EmptiedJson::Unknown,
        }
    }

    /// The words of a command, with the option that makes the target do the same.
    pub(super) fn applied_to(self, name: &str, words: &[Bytes]) -> Vec<Bytes> {
        let option = match self {
            _ if !matches!((name, words.len()), ("json.del" | "json.forget", 3)) => None,
            EmptiedJson::Kept => Some(KEEP_EMPTY),
            EmptiedJson::Deleted => Some(DELETE_EMPTY),
            EmptiedJson::Unknown => None,
        };
        words.iter().cloned().chain(option.map(Bytes::from)).collect()
    }
}

/// One JSON.MSET for each key of these triples. Those of a key stay together, because the target
/// checks whether they depend on each other.
pub(super) fn mset_by_key(triples: &[Bytes]) -> Vec<Vec<Bytes>> {
    let mut calls = BTreeMap::<_, Vec<Bytes>>::new();
    for triple in triples.chunks(3) {
        let call = calls.entry(triple.first()).or_insert_with(|| vec!["JSON.MSET".into()]);
        call.extend_from_slice(triple);
    }
    calls.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::EmptiedJson;

    #[test]
    fn only_known_releases_of_the_module_decide_about_emptied_documents() {
        for (module, expected) in [
            ("ReJSON,ver=20803", EmptiedJson::Kept),
            ("ReJSON,ver=20418", EmptiedJson::Deleted),
            ("ReJSON,ver=80201", EmptiedJson::Deleted),
            ("ReJSON,ver=999999", EmptiedJson::Unknown),
            ("json,ver=10002", EmptiedJson::Unknown),
        ] {
            let info = format!("module:name=bf,ver=80000,api=1\r\nmodule:name={module},api=1\r\n");
            assert_eq!(EmptiedJson::of_info(&info), expected, "{module}");
        }
    }
}
