//! Where a command's keys are among its words, and what happens to them.
//!
//! | row | keys |
//! | --- | --- |
//! | `one(&[Ro, Access])` | the first word after the name |
//! | `at(2, …)` | the word at this index; the name has index 0 |
//! | `two(…)` | the first two words after the name |
//! | `all(…)`, `from(2, …)` | every word from the first, or from this index, to the last |
//! | `pairs(…)` | every second word, beginning with the first |
//! | `counted(…)`, `counted_at(2, …)` | the first word, or this one, counts the keys behind it |
//! | `but_last(…)` | every word but the last |
//! | `option("STORE", 6, …)` | the word after this option, which is searched from this index |
//! | `streams(1, …)` | the first half of the words after `STREAMS` |
//! | `unknown(…)` | those that the row's `find_keys` returns; without it only the data tells, and the handler checks that they are in its Region |
//!
//! A command may have several specifications (`SUNIONSTORE destination key …`): the first flag of
//! each says how the keys are used, the others what for.

use bytes::Bytes;

use neokv_resp::parse_integer;

use crate::command::Args;
use crate::command::args::is;
pub use crate::command::call_keys::keys;
pub use crate::command::call_keys::retain_awaited;

/// What a command does with keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyFlag {
    /// Reads the value.
    Ro,
    /// Changes the value, depending on what it was.
    Rw,
    /// Replaces the value, whatever it was.
    Ow,
    /// Removes the key.
    Rm,
    /// Tells the client about the value, its parts or its existence in a way that depends on it.
    Access,
    /// Changes the value by data from the client.
    Update,
    /// Adds data to the value without changing what is there.
    Insert,
    /// Removes parts of the value, or all.
    Delete,
    /// The other flags depend on the arguments.
    Variable,
    /// It is no key, but cluster clients route the command by its slot.
    NotKey,
}

impl KeyFlag {
    /// The flag's name in `COMMAND INFO`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            KeyFlag::Ro => "RO",
            KeyFlag::Rw => "RW",
            KeyFlag::Ow => "OW",
            KeyFlag::Rm => "RM",
            KeyFlag::Access => "access",
            KeyFlag::Update => "update",
            KeyFlag::Insert => "insert",
            KeyFlag::Delete => "delete",
            KeyFlag::Variable => "variable_flags",
            KeyFlag::NotKey => "not_key",
        }
    }
}

/// Where some of a command's keys are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeySpec {
    /// The index where they begin; the command's name has index 0.
    pub first: u16,
    /// How they go on from there.
    pub find: FindKeys,
    /// What happens to them.
    pub flags: &'static [KeyFlag],
    /// A remark for readers of `COMMAND INFO`; mostly empty.
    pub note: &'static str,
}

/// How the keys of a specification go on from its first index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FindKeys {
    /// There is one.
    One,
    /// There are two, side by side.
    Two,
    /// Every `step`-th word up to the last.
    ToLast {
        /// Distance between keys.
        step: u16,
    },
    /// The word at the first index is their number, and they follow it.
    Counted,
    /// Every word but the last.
    ButLast,
    /// The word after this option; after the last one, if it is repeated.
    Option(&'static str),
    /// Of the words after `STREAMS`, the first half.
    Streams,
    /// The arguments do not tell.
    Unknown,
}

impl KeySpec {
    /// Adds a remark.
    #[must_use]
    pub const fn note(self, note: &'static str) -> KeySpec {
        KeySpec { note, ..self }
    }

    /// Start, end (exclusive) and step of the key indexes, if this specification alone tells them.
    #[inline]
    pub(crate) fn bounds(self, args: &Args) -> Option<(usize, usize, usize)> {
        let first = usize::from(self.first);
        match self.find {
            FindKeys::One => Some((first, (first + 1).min(args.len()), 1)),
            FindKeys::Two => Some((first, (first + 2).min(args.len()), 1)),
            FindKeys::ToLast { step } => Some((first, args.len(), usize::from(step).max(1))),
            FindKeys::Counted => {
                let count = usize::try_from(parse_integer(args.get(first)?)?).ok()?;
                let start = first + 1;
                let end = start.checked_add(count)?;
                (end <= args.len()).then_some((start, end, 1))
            }
            FindKeys::ButLast => Some((first, args.len().checked_sub(1)?, 1)),
            FindKeys::Option(name) => {
                let key = options(args, first).filter(|(_, word)| is(word, name)).last()?.0 + 1;
                Some((key, (key + 1).min(args.len()), 1))
            }
            FindKeys::Streams => {
                let start = options(args, 1).find(|(_, word)| is(word, "STREAMS"))?.0 + 1;
                Some((start, start + (args.len() - start) / 2, 1))
            }
            FindKeys::Unknown => None,
        }
    }

    /// Whether the place of the keys depends on the other arguments.
    #[must_use]
    pub fn is_movable(self) -> bool {
        !matches!(
            self.find,
            FindKeys::One | FindKeys::Two | FindKeys::ToLast { .. } | FindKeys::ButLast
        )
    }
}

/// The words from `first` on, with their indexes, without the names that follow an option: a key,
/// a pattern or a group may be called like an option.
fn options(args: &Args, first: usize) -> impl Iterator<Item = (usize, &Bytes)> {
    const NAMES_AFTER: [(&str, usize); 5] =
        [("BY", 1), ("GET", 1), ("STORE", 1), ("STOREDIST", 1), ("GROUP", 2)];
    let mut next = first;
    std::iter::from_fn(move || {
        let (at, word) = (next, args.get(next)?);
        let names = NAMES_AFTER.iter().find(|(option, _)| is(word, option));
        next += 1 + names.map_or(0, |(_, names)| *names);
        Some((at, word))
    })
}

/// First index, last index and step, as versions of Redis before 7 told them: one range over all
/// specifications, as far as there is one. A negative last index counts from the end.
#[must_use]
pub fn legacy_range(specs: &[KeySpec]) -> (i32, i32, i32) {
    let range = |spec: &KeySpec| match spec.find {
        FindKeys::One => Some((i32::from(spec.first), i32::from(spec.first), 1)),
        FindKeys::Two => Some((i32::from(spec.first), i32::from(spec.first) + 1, 1)),
        FindKeys::ToLast { step } => Some((i32::from(spec.first), -1, i32::from(step))),
        FindKeys::ButLast => Some((i32::from(spec.first), -2, 1)),
        FindKeys::Counted | FindKeys::Option(_) | FindKeys::Streams | FindKeys::Unknown => None,
    };
    let whole: Vec<_> = specs.iter().filter_map(range).collect();
    let first = whole.first().map_or(0, |(first, ..)| *first);
    whole.last().map_or((0, 0, 0), |(_, last, step)| (first, *last, *step))
}

/// The words of a row that declare keys.
pub mod words {
    pub use super::KeyFlag::{Access, Delete, Insert, NotKey, Ow, Rm, Ro, Rw, Update, Variable};
    use super::{FindKeys, KeyFlag, KeySpec};

    /// One key, right after the name.
    pub const fn one(flags: &'static [KeyFlag]) -> KeySpec {
        at(1, flags)
    }

    /// One key, at this index.
    pub const fn at(first: u16, flags: &'static [KeyFlag]) -> KeySpec {
        KeySpec { first, find: FindKeys::One, flags, note: "" }
    }

    /// Two keys, right after the name.
    pub const fn two(flags: &'static [KeyFlag]) -> KeySpec {
        KeySpec { first: 1, find: FindKeys::Two, flags, note: "" }
    }

    /// Every word after the name.
    pub const fn all(flags: &'static [KeyFlag]) -> KeySpec {
        from(1, flags)
    }

    /// Every word from this index on.
    pub const fn from(first: u16, flags: &'static [KeyFlag]) -> KeySpec {
        KeySpec { first, find: FindKeys::ToLast { step: 1 }, flags, note: "" }
    }

    /// Keys and values take turns.
    pub const fn pairs(flags: &'static [KeyFlag]) -> KeySpec {
        KeySpec { first: 1, find: FindKeys::ToLast { step: 2 }, flags, note: "" }
    }

    /// The first word says how many keys follow it.
    pub const fn counted(flags: &'static [KeyFlag]) -> KeySpec {
        counted_at(1, flags)
    }

    /// The word at this index says how many keys follow it.
    pub const fn counted_at(first: u16, flags: &'static [KeyFlag]) -> KeySpec {
        KeySpec { first, find: FindKeys::Counted, flags, note: "" }
    }

    /// Every word between the name and the last one.
    pub const fn but_last(flags: &'static [KeyFlag]) -> KeySpec {
        KeySpec { first: 1, find: FindKeys::ButLast, flags, note: "" }
    }

    /// The word after an option, which stands at this index or later.
    pub const fn option(name: &'static str, first: u16, flags: &'static [KeyFlag]) -> KeySpec {
        KeySpec { first, find: FindKeys::Option(name), flags, note: "" }
    }

    /// The keys after `STREAMS`, which usually stands at this index or later.
    pub const fn streams(first: u16, flags: &'static [KeyFlag]) -> KeySpec {
        KeySpec { first, find: FindKeys::Streams, flags, note: "" }
    }

    /// Keys that the arguments do not name.
    pub const fn unknown(flags: &'static [KeyFlag]) -> KeySpec {
        KeySpec { first: 0, find: FindKeys::Unknown, flags, note: "" }
    }
}

#[cfg(test)]
mod tests {
    use super::words::*;
    use super::*;
    use crate::testing::words as split;

    #[test]
    fn specifications_find_the_keys() {
        let indexes = |spec: KeySpec, line: &str| spec.indexes(&split(line)).collect::<Vec<_>>();
        assert_eq!(indexes(one(&[Ro]), "get a"), [1]);
        assert_eq!(indexes(one(&[Ro]), "get"), [0usize; 0]);
        assert_eq!(indexes(two(&[Ro]), "lcs a b len"), [1, 2]);
        assert_eq!(indexes(all(&[Rm]), "del a b c"), [1, 2, 3]);
        assert_eq!(indexes(from(2, &[Ro]), "sunionstore d a b"), [2, 3]);
        assert_eq!(indexes(pairs(&[Ow]), "mset a 1 b 2"), [1, 3]);
        assert_eq!(indexes(counted(&[Ro]), "sintercard 2 a b limit 1"), [2, 3]);
        assert_eq!(indexes(but_last(&[Rw]), "blpop a b 0"), [1, 2]);
        assert_eq!(indexes(option("STORE", 2, &[Ow]), "sort a by store store store"), [5]);
        assert_eq!(
            indexes(streams(4, &[Rw]), "xreadgroup group streams c streams a b > >"),
            [5, 6]
        );
        for line in ["sintercard 5 a b", "sintercard -1 a b", "sintercard x a b", "sintercard"] {
            assert_eq!(indexes(counted(&[Ro]), line), [0usize; 0], "{line}");
        }
    }

    #[test]
    fn a_row_may_bring_its_own_rule() {
        let command = crate::command::table::lookup(b"msetex").unwrap();
        let found = |line| keys(command.keys, &split(line)).cloned().collect::<Vec<_>>();
        assert_eq!(found("MSetEx 2 a 1 b 2 EX 10"), ["a", "b"]);
        assert!(found("msetex 3 a 1 b 2").is_empty());
    }

    #[test]
    fn several_specifications_are_one_range_for_older_clients() {
        assert_eq!(legacy_range(&[]), (0, 0, 0));
        assert_eq!(legacy_range(&[one(&[Ro])]), (1, 1, 1));
        assert_eq!(legacy_range(&[one(&[Rw]), at(2, &[Rw])]), (1, 2, 1));
        assert_eq!(legacy_range(&[one(&[Ow]), from(2, &[Ro])]), (1, -1, 1));
        assert_eq!(legacy_range(&[pairs(&[Ow])]), (1, -1, 2));
        assert_eq!(legacy_range(&[counted(&[Ro])]), (0, 0, 0));
    }
}
