//! Sorted sets: ZADD, ZRANGE, ZRANK, ZPOPMIN and their relatives.
//!
//! A member is stored twice, under its name and under its score, in two families:
//!
//! ```text
//! ZADD z 2 a 1 b     subkey      "a" → 2    "b" → 1            what is the score of a?
//!                    zset_score  1·"b"      2·"a"              who comes first?
//! ZINCRBY z -1.5 a   subkey      "a" → 0.5  "b" → 1
//!                    zset_score  0.5·"a"    1·"b"
//! ```
//!
//! **Invariant**: both families hold the same members with the same scores, and the header's `size`
//! is their number. [`rows::set`], [`rows::remove`] and [`crate::keyspace::Tx::rewrite_as`] are the
//! only code that writes either family, always both. A collection that becomes empty is deleted as
//! a whole instead, by its header.
//!
//! Ranges by score and by name, and pops, seek directly and read only what they return. A rank, an
//! offset or a count is found by scanning, from the nearer end where there is a choice. After a
//! long scan the set gets a rank index (`keyspace::ranks`), which makes them O(log N).
//!
//! **Zero has one form.** ZADD stores -0 as 0, as Redis does in its compact encoding; the reply to
//! the increment itself still says -0.
//!
//! | file | commands |
//! | --- | --- |
//! | `add` | ZADD, ZINCRBY |
//! | `remove` | ZREM, ZPOPMIN, ZPOPMAX, ZMPOP, ZREMRANGEBY… |
//! | `read` | those that ask about single members or numbers: ZSCORE, ZRANK, ZCOUNT, ZSCAN, … |
//! | `range` | ZRANGE and its six relatives, ZRANGESTORE |
//! | `random` | ZRANDMEMBER |
//! | `index` | the steps that build a rank index |
//! | `rows` | reading, writing and selecting rows, for the others |
//! | `survivors` | what is left when most members are removed at once |

pub(super) mod add;
pub(super) mod index;
mod random;
mod range;
mod read;
pub(super) mod remove;
pub(super) mod rows;
mod survivors;
#[cfg(test)]
mod tests;

pub use self::index::build_step;
use super::Command;
use super::declare::argument::words::{block, integer, token};
use super::declare::{Argument, commands};
use super::scan::page;

/// LIMIT of the range commands.
const LIMIT: Argument =
    block("offset_count", &[integer("offset"), integer("count")]).after("LIMIT").optional();

/// MIN or MAX.
pub(super) const ENDS: &[Argument] = &[token("MIN"), token("MAX")];

/// What ZMPOP and BZMPOP cost.
pub(super) const MULTI_POP_COST: &str =
    "O(K) + O(M*log(N)) for K keys given and M members popped from a sorted set of N";

const RANGE_COST: &str = "O(log(N)+M) for M members read in a sorted set of N";
const POP_COST: &str = "O(log(N)*M) for M members popped from a sorted set of N";
const REMOVAL_COST: &str = "O(log(N)+M) for M members removed from a sorted set of N";
const RANK_COST: &str = "O(log(N)) for a sorted set of N members, once it has a rank index";

/// The sorted set commands.
pub(crate) const COMMANDS: &[Command] = commands! { SortedSet;
    "zadd", -4, Write(add::zadd), [Write DenyOom Fast], "1.2.0",
        "O(log(N)) per member written to a sorted set of N members",
        "Write score-member pairs to a sorted set, subject to optional conditions.",
        keys: &[one(&[Rw, Update])],
        arguments: &[
            KEY, one_of("condition", &[token("NX"), token("XX")]).optional().since("3.0.2"),
            one_of("comparison", &[token("GT"), token("LT")]).optional().since("6.2.0"),
            named_token("change", "CH").optional().since("3.0.2"),
            named_token("increment", "INCR").optional().since("3.0.2"),
            block("score_member", &[double("score"), string("member")]).multiple()
        ],
        history: &[
            ("2.4.0", "Accepts multiple members."),
            ("3.0.2", "Takes a condition (`NX`, `XX`), `CH` to count changes and `INCR` to add."),
            ("6.2.0", "Takes a condition on the current score (`GT`, `LT`)."),
        ],
        events: Some(add::zadd_events);
    "zincrby", 4, Write(add::zincrby), [Write DenyOom Fast], "1.2.0",
        "O(log(N)) for a sorted set of N members",
        "Add a number to a member's score; a missing member starts at 0.",
        keys: &[one(&[Rw, Access, Update])],
        arguments: &[KEY, integer("increment"), string("member")],
        events: Some(|it| it.each_changed('z', "zincr"));
    "zrem", -3, Write(remove::zrem), [Write Fast], "1.2.0",
        "O(M*log(N)) for M members given and a sorted set of N",
        "Delete the given members from a sorted set; returns the number deleted.",
        keys: &[one(&[Rw, Delete])],
        arguments: &[KEY, string("member").multiple()],
        history: &[("2.4.0", "Accepts multiple members.")],
        events: Some(|it| it.if_counted('z', "zrem"));
    "zpopmin", -2, Write(remove::zpopmin), [Write Fast], "5.0.0", POP_COST,
        "Pop the lowest-scoring member, or up to count members, from a sorted set.",
        keys: &[one(&[Rw, Access, Delete])],
        answers: Stored,
        arguments: &[KEY, integer("count").optional()],
        events: Some(|it| it.each_changed('z', "zpopmin"));
    "zpopmax", -2, Write(remove::zpopmax), [Write Fast], "5.0.0", POP_COST,
        "Pop the highest-scoring member, or up to count members, from a sorted set.",
        keys: &[one(&[Rw, Access, Delete])],
        answers: Stored,
        arguments: &[KEY, integer("count").optional()],
        events: Some(|it| it.each_changed('z', "zpopmax"));
    "zmpop", -4, Write(remove::zmpop), [Write], "7.0.0", MULTI_POP_COST,
        "Pop from the low or high end of the first non-empty sorted set among the given keys.",
        keys: &[counted(&[Rw, Access, Delete])],
        answers: Stored,
        arguments: &[
            integer("numkeys"), KEYS, one_of("where", ENDS),
            integer("count").after("COUNT").optional()
        ],
        events: Some(|it| remove::pop_first_events(it, 1));
    "zremrangebyrank", 4, Write(remove::zremrangebyrank), [Write], "2.0.0", REMOVAL_COST,
        "Delete the sorted set members ranked from start to stop.",
        keys: &[one(&[Rw, Delete])],
        arguments: &[KEY, integer("start"), integer("stop")],
        events: Some(|it| it.if_counted('z', "zremrangebyrank")),
        effects: Some(Rule::Command);
    "zremrangebyscore", 4, Write(remove::zremrangebyscore), [Write], "1.2.0", REMOVAL_COST,
        "Delete the sorted set members with scores between min and max.",
        keys: &[one(&[Rw, Delete])],
        arguments: &[KEY, double("min"), double("max")],
        events: Some(|it| it.if_counted('z', "zremrangebyscore")),
        effects: Some(Rule::Command);
    "zremrangebylex", 4, Write(remove::zremrangebylex), [Write], "2.8.9", REMOVAL_COST,
        "Delete the sorted set members between min and max in lexicographic order.",
        keys: &[one(&[Rw, Delete])],
        arguments: &[KEY, string("min"), string("max")],
        events: Some(|it| it.if_counted('z', "zremrangebylex"));
    "zcard", 2, Read(read::zcard, Latest), [ReadOnly Fast], "1.2.0", "O(1)",
        "Report how many members a sorted set holds.",
        keys: &[one(&[Ro])],
        arguments: &[KEY];
    "zscore", 3, Read(read::zscore, Budgeted), [ReadOnly Fast], "1.2.0", "O(1)",
        "Look up one member's score; nil if it is missing.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, string("member")];
    "zmscore", -3, Read(read::zmscore, Budgeted), [ReadOnly Fast], "6.2.0",
        "O(N) for N members given",
        "Look up several members' scores, with nil for each missing one.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, string("member").multiple()];
    "zrank", -3, Read(read::zrank, Budgeted), [ReadOnly Fast], "2.0.0", RANK_COST,
        "Return a member's rank, lowest score first; nil if it is missing.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, string("member"), token("WITHSCORE").optional().since("7.2.0")],
        history: &[("7.2.0", "Can also return the score.")];
    "zrevrank", -3, Read(read::zrevrank, Budgeted), [ReadOnly Fast], "2.0.0", RANK_COST,
        "Return a member's rank, highest score first; nil if it is missing.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, string("member"), token("WITHSCORE").optional().since("7.2.0")],
        history: &[("7.2.0", "Can also return the score.")];
    "zcount", 4, Read(read::zcount, Budgeted), [ReadOnly Fast], "2.0.0", RANK_COST,
        "Count the members with scores between min and max.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, double("min"), double("max")];
    "zlexcount", 4, Read(read::zlexcount, Budgeted), [ReadOnly Fast], "2.8.9", RANK_COST,
        "Count the members between min and max in lexicographic order.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, string("min"), string("max")];
    "zrandmember", -2, Read(random::zrandmember, Budgeted), [ReadOnly], "6.2.0",
        "O(M*log(N)) for M members drawn from a sorted set of N",
        "Draw random members from a sorted set; a negative count allows repeats.",
        keys: &[one(&[Ro, Access])],
        arguments: &[
            KEY, block("options", &[integer("count"), token("WITHSCORES").optional()]).optional()
        ],
        tips: &["nondeterministic_output"];
    "zscan", -3, Read(read::zscan, Budgeted), [ReadOnly], "2.8.0", page::SCAN_COST,
        "Return the next page of a sorted set's member-score pairs, starting at a cursor.",
        keys: &[one(&[Ro, Access])],
        roles: &[IssuesCursors],
        arguments: &page::arguments_with(token("NOSCORES").optional().since("8.0.0")),
        history: &[("8.0.0", "Can leave out the scores, as in Valkey.")],
        tips: &["nondeterministic_output"];
    "zrange", -4, Read(range::zrange, Budgeted), [ReadOnly], "1.2.0", RANGE_COST,
        "Read a range of a sorted set by rank, score or lexicographic order, optionally reversed.",
        keys: &[one(&[Ro, Access])],
        arguments: &[
            KEY, string("start"), string("stop"),
            one_of("sortby", &[token("BYSCORE"), token("BYLEX")]).optional().since("6.2.0"),
            token("REV").optional().since("6.2.0"),
            block("offset_count", &[
                integer("offset"), integer("count")
            ]).after("LIMIT").optional().since("6.2.0"), token("WITHSCORES").optional()
        ],
        history: &[
            ("6.2.0", "Accepts `BYSCORE`, `BYLEX`, `REV` and `LIMIT`."),
        ];
    "zrangestore", -5, Write(range::zrangestore), [Write DenyOom], "6.2.0",
        "O(log(N)+M) for M members copied from a sorted set of N",
        "Replace the destination key with the members that ZRANGE selects; returns their number.",
        keys: &[one(&[Ow, Update]), at(2, &[Ro, Access])],
        arguments: &[
            key("dst", 0), key("src", 1), string("min"), string("max"),
            one_of("sortby", &[token("BYSCORE"), token("BYLEX")]).optional(),
            token("REV").optional(), LIMIT
        ],
        events: Some(|it| it.each_stored('z', "zrangestore"));
    "zrevrange", -4, Read(range::zrevrange, Budgeted), [ReadOnly], "1.2.0", RANGE_COST,
        "Read the members ranked from start to stop, highest score first.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, integer("start"), integer("stop"), token("WITHSCORES").optional()],
        deprecated: Some(("6.2.0", "`ZRANGE key start stop REV`"));
    "zrangebyscore", -4, Read(range::zrangebyscore, Budgeted), [ReadOnly], "1.0.5", RANGE_COST,
        "Read the members with scores between min and max, lowest first.",
        keys: &[one(&[Ro, Access])],
        arguments: &[
            KEY, double("min"), double("max"), token("WITHSCORES").optional().since("2.0.0"),
            LIMIT
        ],
        history: &[("2.0.0", "Can include scores in the reply.")],
        deprecated: Some(("6.2.0", "`ZRANGE key min max BYSCORE`"));
    "zrevrangebyscore", -4, Read(range::zrevrangebyscore, Budgeted), [ReadOnly], "2.2.0",
        RANGE_COST,
        "Read the members with scores between max and min, highest first.",
        keys: &[one(&[Ro, Access])],
        arguments: &[
            KEY, double("max"), double("min"), token("WITHSCORES").optional(),
            LIMIT
        ],
        history: &[("2.1.6", "A leading `(` makes a bound exclusive.")],
        deprecated: Some(("6.2.0", "`ZRANGE key max min BYSCORE REV`"));
    "zrangebylex", -4, Read(range::zrangebylex, Budgeted), [ReadOnly], "2.8.9", RANGE_COST,
        "Read the members between min and max in lexicographic order.",
        keys: &[one(&[Ro, Access])],
        arguments: &[
            KEY, string("min"), string("max"),
            LIMIT
        ],
        deprecated: Some(("6.2.0", "`ZRANGE key min max BYLEX`"));
    "zrevrangebylex", -4, Read(range::zrevrangebylex, Budgeted), [ReadOnly], "2.8.9", RANGE_COST,
        "Read the members between max and min in reverse lexicographic order.",
        keys: &[one(&[Ro, Access])],
        arguments: &[
            KEY, string("max"), string("min"),
            LIMIT
        ],
        deprecated: Some(("6.2.0", "`ZRANGE key max min BYLEX REV`"));
};
