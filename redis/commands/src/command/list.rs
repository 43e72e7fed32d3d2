//! Lists: LPUSH, LPOP, LRANGE, LINSERT, LMOVE and their relatives.
//!
//! An element is a row whose subkey is an absolute position. The header knows the span of positions
//! that are taken, and a new list starts in the middle of the `u64` space, so both ends can grow
//! (positions shortened here):
//!
//! ```text
//! RPUSH l a b c    header [500, 503)     500 → a   501 → b   502 → c
//! LPUSH l z        header [499, 503)     499 → z   500 → a   501 → b   502 → c
//! RPOP l           header [499, 502)     499 → z   500 → a   501 → b
//! LREM l 0 a       header [500, 502)                500 → z   501 → b
//! ```
//!
//! So an index is a position at once ([`elements::position`]), and LINDEX, LSET and both kinds of
//! push and pop cost the same on any list. Only a change in the middle, LINSERT or LREM, moves
//! elements, and it moves those of the shorter side.
//!
//! The span has no holes: `tail - head` is the size, and every position in between has a row.
//! [`elements::ElementCursor`] checks it on every row that it reads, because a hole would shift all
//! indexes behind it.
//!
//! | file | commands |
//! | --- | --- |
//! | `ends` | those that work at the ends: pushes, pops, LMOVE, LMPOP |
//! | `read` | those that only look |
//! | `edit` | those that change what is inside: LSET, LINSERT, LREM, LTRIM |
//! | `elements` | rows and positions, for the other three |

mod edit;
mod elements;
pub(super) mod ends;
mod read;
#[cfg(test)]
mod tests;

use super::declare::argument::words::token;
use super::declare::{Argument, commands};
use super::{Command, args};
use crate::error::CommandError;

/// One end of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The head, index 0.
    Left,
    /// The tail, index -1.
    Right,
}

impl End {
    /// Reads LEFT or RIGHT.
    pub(super) fn parse(arg: &[u8]) -> Result<End, CommandError> {
        if args::is(arg, "LEFT") {
            Ok(End::Left)
        } else if args::is(arg, "RIGHT") {
            Ok(End::Right)
        } else {
            Err(CommandError::Syntax)
        }
    }
}

/// LEFT or RIGHT.
pub(super) const SIDES: &[Argument] = &[token("LEFT"), token("RIGHT")];

/// What a push costs.
const EACH_ELEMENT: &str = "O(1) per element";

/// The list commands.
pub(crate) const COMMANDS: &[Command] = commands! { List;
    "lpush", -3, Write(ends::lpush), [Write DenyOom Fast], "1.0.0", EACH_ELEMENT,
        "Push elements onto the head of a list, in order; returns the new length.",
        keys: &[one(&[Rw, Insert])],
        arguments: &[KEY, string("element").multiple()],
        history: &[("2.4.0", "One call can push several elements.")],
        events: Some(|it| it.if_counted('l', "lpush"));
    "rpush", -3, Write(ends::rpush), [Write DenyOom Fast], "1.0.0", EACH_ELEMENT,
        "Push elements onto the tail of a list, in order; returns the new length.",
        keys: &[one(&[Rw, Insert])],
        arguments: &[KEY, string("element").multiple()],
        history: &[("2.4.0", "One call can push several elements.")],
        events: Some(|it| it.if_counted('l', "rpush"));
    "lpushx", -3, Write(ends::lpushx), [Write DenyOom Fast], "2.2.0", EACH_ELEMENT,
        "Like LPUSH, but do nothing if the list does not exist.",
        keys: &[one(&[Rw, Insert])],
        arguments: &[KEY, string("element").multiple()],
        history: &[("4.0.0", "One call can push several elements.")],
        events: Some(|it| it.if_counted('l', "lpush"));
    "rpushx", -3, Write(ends::rpushx), [Write DenyOom Fast], "2.2.0", EACH_ELEMENT,
        "Like RPUSH, but do nothing if the list does not exist.",
        keys: &[one(&[Rw, Insert])],
        arguments: &[KEY, string("element").multiple()],
        history: &[("4.0.0", "One call can push several elements.")],
        events: Some(|it| it.if_counted('l', "rpush"));
    "lpop", -2, Write(ends::lpop), [Write Fast], "1.0.0", "O(N) for N elements popped",
        "Pop one element, or up to count elements, from the head of a list.",
        keys: &[one(&[Rw, Access, Delete])],
        answers: Stored,
        arguments: &[KEY, integer("count").optional().since("6.2.0")],
        history: &[("6.2.0", "Takes a `count`.")],
        events: Some(|it| it.each_changed('l', "lpop"));
    "rpop", -2, Write(ends::rpop), [Write Fast], "1.0.0", "O(N) for N elements popped",
        "Pop one element, or up to count elements, from the tail of a list.",
        keys: &[one(&[Rw, Access, Delete])],
        answers: Stored,
        arguments: &[KEY, integer("count").optional().since("6.2.0")],
        history: &[("6.2.0", "Takes a `count`.")],
        events: Some(|it| it.each_changed('l', "rpop"));
    "lmove", 5, Write(ends::lmove), [Write DenyOom], "6.2.0", "O(1)",
        "Atomically move an element from either end of one list to either end of another.",
        keys: &[one(&[Rw, Access, Delete]), at(2, &[Rw, Insert])],
        answers: Stored,
        arguments: &[
            key("source", 0), key("destination", 1),
            one_of("wherefrom", SIDES),
            one_of("whereto", SIDES)
        ],
        events: Some(ends::move_events);
    "rpoplpush", 3, Write(ends::rpoplpush), [Write DenyOom], "1.2.0", "O(1)",
        "Atomically move the source list's last element to the head of the destination.",
        keys: &[one(&[Rw, Access, Delete]), at(2, &[Rw, Insert])],
        answers: Stored,
        arguments: &[key("source", 0), key("destination", 1)],
        deprecated: Some(("6.2.0", "`LMOVE source destination RIGHT LEFT`")),
        events: Some(ends::move_events);
    "lmpop", -4, Write(ends::lmpop), [Write], "7.0.0",
        "O(N+M) for N keys given and M elements popped",
        "Pop from the head or tail of the first non-empty list among the given keys.",
        keys: &[counted(&[Rw, Access, Delete])],
        answers: Stored,
        arguments: &[
            integer("numkeys"), key("key", 0).multiple(),
            one_of("where", SIDES),
            integer("count").after("COUNT").optional()
        ],
        events: Some(|it| ends::pop_first_events(it, 1));
    "llen", 2, Read(read::llen, Latest), [ReadOnly Fast], "1.0.0", "O(1)",
        "Report how many elements a list holds.",
        keys: &[one(&[Ro])],
        arguments: &[KEY];
    "lindex", 3, Read(read::lindex, Budgeted), [ReadOnly], "1.0.0", "O(1)",
        "Read the list element at an index; negative indexes count from the tail.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, integer("index")];
    "lrange", 4, Read(read::lrange, Budgeted), [ReadOnly], "1.0.0",
        "O(N) for N elements in the reply",
        "Read the list elements from index start to stop, inclusive.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, integer("start"), integer("stop")];
    "lpos", -3, Read(read::lpos, Budgeted), [ReadOnly], "6.0.6",
        "O(N) for N elements compared, up to MAXLEN",
        "Search a list for a value and return the indexes where it occurs.",
        keys: &[one(&[Ro, Access])],
        arguments: &[
            KEY, string("element"), integer("rank").after("RANK").optional(),
            integer("num-matches").after("COUNT").optional(),
            integer("len").after("MAXLEN").optional()
        ];
    "lset", 4, Write(edit::lset), [Write DenyOom], "1.0.0", "O(1)",
        "Overwrite the list element at an existing index.",
        keys: &[one(&[Rw, Update])],
        arguments: &[KEY, integer("index"), string("element")],
        events: Some(|it| it.always('l', "lset"));
    "linsert", 5, Write(edit::linsert), [Write DenyOom], "2.2.0",
        "O(N+M) for N elements before the pivot and M between it and the nearer end",
        "Insert into a list just before or after the first occurrence of a pivot.",
        keys: &[one(&[Rw, Insert])],
        arguments: &[
            KEY, one_of("where", &[token("BEFORE"), token("AFTER")]), string("pivot"),
            string("element")
        ],
        events: Some(|it| it.if_counted('l', "linsert")),
        effects: Some(Rule::Command);
    "lrem", 4, Write(edit::lrem), [Write], "1.0.0",
        "O(N+M) for a list of N elements, M of which are removed",
        "Remove occurrences of a value from a list; count sets the limit and direction.",
        keys: &[one(&[Rw, Delete])],
        arguments: &[KEY, integer("count"), string("element")],
        roles: &[MayGrow],
        events: Some(|it| it.if_counted('l', "lrem")),
        effects: Some(Rule::Command);
    "ltrim", 4, Write(edit::ltrim), [Write], "1.0.0", "O(N) for N elements removed",
        "Keep only the list elements from index start to stop, inclusive.",
        keys: &[one(&[Rw, Delete])],
        arguments: &[KEY, integer("start"), integer("stop")],
        events: Some(|it| it.when(it.existed(), 'l', "ltrim")),
        effects: Some(Rule::Command);
};
