//! Turning the forms in which Redis and Valkey replicate writes into those that NeoKV applies.
//!
//! A source replicates only the writes that had an effect, so a condition on a whole command has
//! held and can be dropped.

use bytes::Bytes;
use neokv_rdb::{Difference, Dump, DumpBuilder};

/// The longest string that Redis takes by default.
const MAX_ELEMENT_BYTES: usize = 512 << 20;

/// A command of the source, as the target takes it.
pub(super) struct Form {
    /// `None` if it changes nothing that NeoKV stores.
    pub words: Option<Vec<Bytes>>,
    /// What the source's client has used, if NeoKV refuses that from clients.
    pub lacking: Option<&'static str>,
}

/// Translates a command. One that is unknown or malformed stays as it is.
pub(super) fn translate(mut words: Vec<Bytes>) -> Form {
    const NAMES: [&str; 13] = [
        "SET",
        "RESTORE",
        "XADD",
        "XTRIM",
        "HSETEX",
        "HPEXPIREAT",
        "DELEX",
        "XDELEX",
        "XACKDEL",
        "XNACK",
        "XCFGSET",
        "XIDMPRECORD",
        "PFDEBUG",
    ];
    let lacking = match one_of(words.first(), &NAMES) {
        Some("SET") => {
            drop_comparison(&mut words);
            None
        }
        Some("RESTORE") => {
            if let Some(payload) = words.get_mut(3).filter(|it| Dump::is_of_redis_8_10(it))
                && let Some(older) = in_older_version(payload)
            {
                *payload = older.into();
            }
            None
        }
        Some("XADD" | "XTRIM") => drop_stream_options(&mut words),
        Some("HSETEX") => put_fields_last(&mut words, 2),
        Some("HPEXPIREAT") => put_fields_last(&mut words, 1),
        name @ Some("XCFGSET" | "XIDMPRECORD" | "PFDEBUG") => {
            return Form { words: None, lacking: name };
        }
        Some(name) => {
            words = replacement(name, &words).unwrap_or(words);
            (name == "XNACK").then_some(name)
        }
        None => None,
    };
    Form { words: Some(words), lacking }
}

/// The commands that do the same as this one key by key, if there are any.
pub(super) fn key_by_key(words: &[Bytes]) -> Option<Vec<Vec<Bytes>>> {
    let rest = words.get(1..)?;
    let (name, step, (groups, options)) =
        match one_of(words.first(), &["DEL", "UNLINK", "MSET", "MSETNX", "MSETEX", "JSON.MSET"])? {
            "DEL" | "UNLINK" => ("DEL", 1, (rest, &[][..])),
            "JSON.MSET" => return Some(super::json::mset_by_key(rest)),
            "MSETEX" => ("SET", 2, counted(rest, 2)?),
            _ => ("SET", 2, (rest, &[][..])),
        };
    Some(Vec::from_iter(groups.chunks(step).map(|group| {
        let expiry = options.iter().filter(|word| one_of(Some(word), &["NX", "XX"]).is_none());
        std::iter::once(Bytes::from(name)).chain(group.iter().chain(expiry).cloned()).collect()
    })))
}

fn one_of(word: Option<&Bytes>, names: &[&'static str]) -> Option<&'static str> {
    let word = word?;
    names.iter().copied().find(|name| word.eq_ignore_ascii_case(name.as_bytes()))
}

/// Splits `count item … rest …` into the items, of `width` words each, and the rest.
fn counted(words: &[Bytes], width: usize) -> Option<(&[Bytes], &[Bytes])> {
    let (count, rest) = words.split_first()?;
    rest.split_at_checked(str::from_utf8(count).ok()?.parse::<usize>().ok()?.checked_mul(width)?)
}

/// The index of the first of these options, from word `first` on.
fn find(words: &[Bytes], first: usize, names: &[&'static str]) -> Option<usize> {
    (first..words.len()).find(|at| one_of(words.get(*at), names).is_some())
}

fn remove(words: &mut Vec<Bytes>, at: usize, count: usize) {
    words.drain(at..words.len().min(at + count));
}

/// SET. The operand is missing if it was "get", because sources strip that word.
fn drop_comparison(words: &mut Vec<Bytes>) {
    if let Some(at) = find(words, 3, &["IFEQ", "IFNE", "IFDEQ", "IFDNE"]) {
        remove(words, at, 2);
    }
}

/// RESTORE. The same value in a payload that a target below format level 10 takes too. `None` if
/// no target takes all of it.
fn in_older_version(payload: &[u8]) -> Option<Vec<u8>> {
    let dump = Dump::open(payload, MAX_ELEMENT_BYTES).ok()?;
    let mut older = DumpBuilder::of(dump.value_type());
    let read = dump.elements_with_expiry(|element, ms| older.push_with_expiry(element, ms));
    if read.ok()?.iter().any(|it| matches!(it, Difference::LeftOut(_))) {
        return None;
    }
    older.finish().ok()
}

/// XADD and XTRIM. A source makes a trim with `~` exact, but leaves its LIMIT for replicas to
/// ignore.
fn drop_stream_options(words: &mut Vec<Bytes>) -> Option<&'static str> {
    const IDMP: &str = "XADD with IDMP or IDMPAUTO";
    const OPTIONS: [&str; 9] = [
        "MAXLEN",
        "MINID",
        "LIMIT",
        "NOMKSTREAM",
        "KEEPREF",
        "DELREF",
        "ACKED",
        "IDMP",
        "IDMPAUTO",
    ];
    let (mut at, mut lacking) = (2, None);
    while let Some(option) = one_of(words.get(at), &OPTIONS) {
        let (kept, dropped, what) = match option {
            "MAXLEN" | "MINID" if one_of(words.get(at + 1), &["=", "~"]).is_some() => (3, 0, None),
            "MAXLEN" | "MINID" => (2, 0, None),
            "LIMIT" => (0, 2, None),
            "KEEPREF" => (0, 1, None),
            "IDMP" => (0, 3, Some(IDMP)),
            "IDMPAUTO" => (0, 2, Some(IDMP)),
            _ => (1, 0, None),
        };
        remove(words, at, dropped);
        (at, lacking) = (at + kept, lacking.or(what));
    }
    lacking
}

/// Redis 8 also takes options after `FIELDS count …`.
fn put_fields_last(words: &mut [Bytes], width: usize) -> Option<&'static str> {
    let at = find(words, 2, &["FIELDS"])?;
    let options = counted(words.get(at + 1..)?, width)?.1.len();
    words.get_mut(at..)?.rotate_right(options);
    (options > 0).then_some("options after the FIELDS of a hash command")
}

/// What stands for a command that level 6 lacks. Only IMPORTAPPLY takes these forms of XDEL and
/// XCLAIM.
fn replacement(name: &str, words: &[Bytes]) -> Option<Vec<Bytes>> {
    let key = words.get(1)?.clone();
    if name == "DELEX" {
        return Some(vec!["DEL".into(), key]);
    }
    let (group, first) = (words.get(2)?.clone(), if name == "XDELEX" { 2 } else { 3 });
    let ids = counted(words.get(find(words, first, &["IDS"])? + 1..)?, 1)?.0;
    // No id or number can be taken for an option.
    let option = |names: &[&'static str]| one_of(words.get(find(words, first, names)?), names);
    let policy = option(&["DELREF", "ACKED"]);
    let mut new = match name {
        "XDELEX" => ["XDEL".into(), key].into_iter().chain(policy.map(Bytes::from)).collect(),
        "XACKDEL" => {
            vec!["XDEL".into(), key, policy.unwrap_or("KEEPREF").into(), "GROUP".into(), group]
        }
        _ => {
            let deliveries = match find(words, first, &["RETRYCOUNT"]) {
                Some(at) => words.get(at + 1)?.clone(),
                None if option(&["FATAL"]).is_some() => i64::MAX.to_string().into(),
                None => option(&["SILENT", "FAIL"])?.into(),
            };
            let which = option(&["FORCE"]).unwrap_or("PENDING").into();
            let [claim, nobody, idle, nack] = ["XCLAIM", "", "0", "NACK"].map(Bytes::from);
            vec![claim, key, group, nobody, idle, nack, deliveries, which]
        }
    };
    new.extend_from_slice(ids);
    Some(new)
}
