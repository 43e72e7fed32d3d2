//! The codes by which error replies are counted.
//!
//! A script chooses the first word of its errors, and that may be a key or a value. Only INFO in
//! the default namespace shows such a code, as Redis does.

use std::collections::BTreeMap;

/// Stands for every code that the server does not have itself.
const OTHER: &str = "OTHER";

/// The codes that anyone may see.
pub(crate) const PUBLIC_CODES: &[&str] = &[
    "BUSY",
    "BUSYGROUP",
    "BUSYKEY",
    "CHANGESLOST",
    "CLUSTERDOWN",
    "CROSSSLOT",
    "DENIED",
    "ERR",
    "EXECABORT",
    "INVALIDOBJ",
    "LOADING",
    "MOVED",
    "NOAUTH",
    "NOGROUP",
    "NOPERM",
    "NOPROTO",
    "NOREPLICAS",
    "NOSCRIPT",
    "NOTBUSY",
    "OOM",
    "THROTTLED",
    "TRYAGAIN",
    "UNBLOCKED",
    "WRONGPASS",
    "WRONGTYPE",
    OTHER,
];

/// Once this many codes are counted, further ones of scripts count as [`OTHER`].
pub(super) const MAX_CODES: usize = 128;

/// So do those that are longer than this.
const MAX_CODE_BYTES: usize = 64;

/// Counts an error reply by its first word.
pub(super) fn count(counts: &mut BTreeMap<String, u64>, text: &str) {
    let code = text.split(' ').next().unwrap_or_default();
    if let Some(count) = counts.get_mut(code) {
        *count += 1;
        return;
    }
    let fits = counts.len() < MAX_CODES && code.len() <= MAX_CODE_BYTES;
    *counts.entry(if fits { code } else { public(code) }.to_owned()).or_default() += 1;
}

/// The same counts, by [`PUBLIC_CODES`] only.
pub(crate) fn without_script_codes(counts: BTreeMap<String, u64>) -> BTreeMap<String, u64> {
    let mut merged = BTreeMap::new();
    for (code, count) in counts {
        *merged.entry(public(&code).to_owned()).or_default() += count;
    }
    merged
}

fn public(code: &str) -> &str {
    if PUBLIC_CODES.contains(&code) { code } else { OTHER }
}
