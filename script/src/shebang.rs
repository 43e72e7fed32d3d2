//! The first line of a script: `#!lua flags=no-writes,allow-oom`.

use neokv_resp::{Reply, text};

/// What a script declares about itself. The server enforces it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Flags {
    /// The script has a `#!lua` line. Redis is more lenient with those that have none.
    pub declared: bool,
    /// `no-writes`: it only reads.
    pub no_writes: bool,
    /// `allow-oom`: it may run when memory is full.
    pub allow_oom: bool,
    /// `allow-stale`: it may run on a replica that lost its leader.
    pub allow_stale: bool,
    /// `no-cluster`: it must not run in cluster mode.
    pub no_cluster: bool,
    /// `allow-cross-slot-keys`: it may touch keys of several slots.
    pub allow_cross_slot_keys: bool,
}

/// Reads the flags of a script.
///
/// # Errors
///
/// The reply for a first line that begins with `#!` and is not understood.
pub fn flags(body: &[u8]) -> Result<Flags, Reply> {
    split(body).map(|(flags, _)| flags)
}

/// The flags and the source, which keeps the first line's end so that line numbers stay right.
pub(crate) fn split(body: &[u8]) -> Result<(Flags, &[u8]), Reply> {
    if !body.starts_with(b"#!") {
        return Ok((Flags::default(), body));
    }
    let end = body.iter().position(|byte| *byte == b'\n');
    let (line, source) = body.split_at(end.ok_or(Reply::error("ERR Invalid script shebang"))?);
    let line = text::from_bytes(line);
    let mut words = line.split_ascii_whitespace();
    let refuse = |what: &str, word: &str| Err(Reply::error(format!("ERR {what}: {word}")));
    let engine = words.next().unwrap_or_default();
    if engine != "#!lua" {
        return refuse("Unexpected engine in script shebang", engine);
    }
    let mut flags = Flags { declared: true, ..Flags::default() };
    for word in words {
        let Some(names) = word.strip_prefix("flags=") else {
            return refuse("Unknown lua shebang option", word);
        };
        for name in names.split(',').filter(|_| !names.is_empty()) {
            match name {
                "no-writes" => flags.no_writes = true,
                "allow-oom" => flags.allow_oom = true,
                "allow-stale" => flags.allow_stale = true,
                "no-cluster" => flags.no_cluster = true,
                "allow-cross-slot-keys" => flags.allow_cross_slot_keys = true,
                _ => return refuse("Unexpected flag in script shebang", name),
            }
        }
    }
    Ok((flags, source))
}
