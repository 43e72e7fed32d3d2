//! JSON documents.
//!
//! A document is a blob of compact text. The leader evaluates each write, and the log holds only
//! the bytes that change:
//!
//! ```text
//! stored   {"name":"Ada","visits":9}
//! client   JSON.NUMINCRBY user $.visits 1
//! log      JSONSPLICE user 0 23 1 10
//! ```
//!
//! * [`input`] checks a client's JSON, and [`text`] finds values in stored text.
//! * [`path`] parses a path, and [`search`] finds its matches, with [`compare`] and [`regex`].
//! * [`locate`] follows static paths, any number in one pass, and [`multi_set`] writes them so.
//! * [`query`] limits the work of a command, and [`imported`] what an import may repeat.
//! * [`indexed`] reads what a search index asks for.
//! * [`edit`] turns a write into a [`splice`], which is all that apply runs.

mod arrays;
mod compare;
mod edit;
mod get;
mod imported;
pub(super) mod indexed;
mod input;
mod locate;
mod multi_set;
mod path;
mod query;
mod read;
mod regex;
mod scalars;
mod search;
pub(super) mod splice;
mod text;
mod write;

use neokv_encoding::level::JSON;
use neokv_resp::Reply;

pub(super) use self::write::restore;
use super::declare::argument::words::string;
use super::declare::keys::FindKeys;
use super::declare::{Argument, KeySpec, commands};
use super::{Args, Command, CommandResult};
use crate::keyspace::View;

const CATEGORY: &[&str] = &["@json"];
const COST: &str = "O(N) for documents of N bytes";
const PATH: Argument = string("path");
const VALUE: Argument = string("json");

/// The commands of this module.
pub(super) const COMMANDS: &[Command] = commands! { Generic, level: JSON;
    "json.set", -4, Write(write::set), [Write DenyOom], "8.0.0", COST,
        "Store a document, or write a value at a path of one.",
        keys: &[one(&[Rw, Update])],
        arguments: &[
            KEY,
            PATH,
            VALUE,
            one_of("condition", &[token("NX"), token("XX")]).optional(),
        ],
        categories: CATEGORY,
        is_leader_only: Some(|_| true),
        events: Some(|it| it.each_changed('d', "json.set"));
    "json.mset", -4, Write(write::mset), [Write DenyOom], "8.0.0", COST,
        "Write values at paths of several documents atomically.",
        keys: &[KeySpec { find: FindKeys::ToLast { step: 3 }, ..one(&[Rw, Update]) }],
        arguments: &[block("triple", &[KEY, PATH, VALUE]).multiple()],
        categories: CATEGORY,
        is_leader_only: Some(|_| true),
        events: Some(|it| it.each_changed('d', "json.mset"));
    "json.merge", 4, Write(write::merge), [Write DenyOom], "8.0.0", COST,
        "Apply a merge patch (RFC 7396) to each match of a path.",
        keys: &[one(&[Rw, Update])],
        arguments: &[KEY, PATH, VALUE],
        categories: CATEGORY,
        is_leader_only: Some(|_| true),
        events: Some(|it| it.each_changed('d', "json.merge"));
    "json.del", -2, Write(write::del), [Write], "8.0.0", COST,
        "Remove the matches of a path, and count them.",
        keys: &[one(&[Rw, Delete])],
        arguments: &[KEY, PATH.optional()],
        categories: CATEGORY,
        roles: &[MayGrow],
        is_leader_only: Some(|_| true),
        events: Some(|it| it.each_changed('d', "json.del"));
    "json.forget", -2, Write(write::del), [Write], "8.0.0", COST,
        "Do the same as JSON.DEL.",
        keys: &[one(&[Rw, Delete])],
        arguments: &[KEY, PATH.optional()],
        categories: CATEGORY,
        roles: &[MayGrow],
        is_leader_only: Some(|_| true),
        events: Some(|it| it.each_changed('d', "json.del"));
    "json.clear", -2, Write(write::clear), [Write], "8.0.0", COST,
        "Empty the arrays and objects that a path matches, and make its numbers 0.",
        keys: &[one(&[Rw, Update])],
        arguments: &[KEY, PATH.optional()],
        categories: CATEGORY,
        roles: &[MayGrow],
        is_leader_only: Some(|_| true),
        events: Some(|it| it.each_changed('d', "json.clear"));
    "json.numincrby", 4, Write(scalars::numincrby), [Write DenyOom], "8.0.0", COST,
        "Add to each number that a path matches.",
        keys: &[one(&[Rw, Access, Update])],
        arguments: &[KEY, PATH, double("number")],
        answers: Stored,
        categories: CATEGORY,
        is_leader_only: Some(|_| true),
        events: Some(|it| it.each_changed('d', "json.numincrby")),
        in_resp3: Some(scalars::results_in_resp3);
    "json.nummultby", 4, Write(scalars::nummultby), [Write DenyOom], "8.0.0", COST,
        "Multiply each number that a path matches.",
        keys: &[one(&[Rw, Access, Update])],
        arguments: &[KEY, PATH, double("number")],
        answers: Stored,
        categories: CATEGORY,
        is_leader_only: Some(|_| true),
        events: Some(|it| it.each_changed('d', "json.nummultby")),
        in_resp3: Some(scalars::results_in_resp3);
    "json.strappend", -3, Write(scalars::strappend), [Write DenyOom], "8.0.0", COST,
        "Extend each string that a path matches; returns the new lengths.",
        keys: &[one(&[Rw, Update])],
        arguments: &[KEY, PATH.optional(), VALUE],
        categories: CATEGORY,
        is_leader_only: Some(|_| true),
        events: Some(|it| it.each_changed('d', "json.strappend"));
    "json.toggle", -2, Write(scalars::toggle), [Write DenyOom], "8.0.0", COST,
        "Negate each boolean that a path matches.",
        keys: &[one(&[Rw, Access, Update])],
        arguments: &[KEY, PATH.optional()],
        answers: Stored,
        categories: CATEGORY,
        is_leader_only: Some(|_| true),
        events: Some(|it| it.each_changed('d', "json.toggle"));
    "json.arrappend", -4, Write(arrays::arrappend), [Write DenyOom], "8.0.0", COST,
        "Add values at the end of each array that a path matches.",
        keys: &[one(&[Rw, Update])],
        arguments: &[KEY, PATH, VALUE.multiple()],
        categories: CATEGORY,
        is_leader_only: Some(|_| true),
        events: Some(|it| it.each_changed('d', "json.arrappend"));
    "json.arrinsert", -5, Write(arrays::arrinsert), [Write DenyOom], "8.0.0", COST,
        "Add values before an index of each array that a path matches.",
        keys: &[one(&[Rw, Update])],
        arguments: &[KEY, PATH, integer("index"), VALUE.multiple()],
        categories: CATEGORY,
        is_leader_only: Some(|_| true),
        events: Some(|it| it.each_changed('d', "json.arrinsert"));
    "json.arrpop", -2, Write(arrays::arrpop), [Write], "8.0.0", COST,
        "Take one element, by default the last, from each array that a path matches.",
        keys: &[one(&[Rw, Access, Delete])],
        arguments: &[KEY, block("place", &[PATH, integer("index").optional()]).optional()],
        answers: Stored,
        categories: CATEGORY,
        roles: &[MayGrow],
        is_leader_only: Some(|_| true),
        events: Some(|it| it.each_changed('d', "json.arrpop"));
    "json.arrtrim", 5, Write(arrays::arrtrim), [Write], "8.0.0", COST,
        "Keep only a range of indexes of each array that a path matches.",
        keys: &[one(&[Rw, Delete])],
        arguments: &[KEY, PATH, integer("start"), integer("stop")],
        categories: CATEGORY,
        roles: &[MayGrow],
        is_leader_only: Some(|_| true),
        events: Some(|it| it.each_changed('d', "json.arrtrim"));
    "json.get", -2, Read(get::get, Budgeted), [ReadOnly], "8.0.0", COST,
        "Read a document, or the matches of paths, as JSON text.",
        keys: &[one(&[Ro, Access])],
        arguments: &[
            KEY,
            string("indent").after("INDENT").optional(),
            string("newline").after("NEWLINE").optional(),
            string("space").after("SPACE").optional(),
            PATH.optional().multiple(),
        ],
        categories: CATEGORY;
    "json.mget", -3, Read(get::mget, Budgeted), [ReadOnly], "8.0.0", COST,
        "Read the matches of one path in several documents.",
        keys: &[but_last(&[Ro, Access])],
        arguments: &[KEYS, PATH],
        categories: CATEGORY;
    "json.type", -2, Read(read::type_of, Budgeted), [ReadOnly], "8.0.0", COST,
        "Name the JSON type of each match of a path.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, PATH.optional()],
        categories: CATEGORY,
        in_resp3: Some(|reply| Reply::Array(vec![reply.clone()]));
    "json.strlen", -2, Read(read::strlen, Budgeted), [ReadOnly], "8.0.0", COST,
        "Measure each string that a path matches, in bytes.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, PATH.optional()],
        categories: CATEGORY;
    "json.arrlen", -2, Read(read::arrlen, Budgeted), [ReadOnly], "8.0.0", COST,
        "Count the elements of each array that a path matches.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, PATH.optional()],
        categories: CATEGORY;
    "json.arrindex", -4, Read(read::arrindex, Budgeted), [ReadOnly], "8.0.0", COST,
        "Find a value in each array that a path matches; -1 if it is not there.",
        keys: &[one(&[Ro, Access])],
        arguments: &[
            KEY,
            PATH,
            VALUE,
            block("range", &[integer("start"), integer("stop").optional()]).optional(),
        ],
        categories: CATEGORY;
    "json.objlen", -2, Read(read::objlen, Budgeted), [ReadOnly], "8.0.0", COST,
        "Count the members of each object that a path matches.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, PATH.optional()],
        categories: CATEGORY;
    "json.objkeys", -2, Read(read::objkeys, Budgeted), [ReadOnly], "8.0.0", COST,
        "List the member names of each object that a path matches.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, PATH.optional()],
        categories: CATEGORY;
    "json.resp", -2, Read(read::resp, Budgeted), [ReadOnly], "8.0.0", COST,
        "Read the matches of a path as nested replies.",
        keys: &[one(&[Ro, Access])],
        arguments: &[KEY, PATH.optional()],
        categories: CATEGORY;
    "json.debug", -2, Container, [], "8.0.0", "Depends on which subcommand is run",
        "Measure the parts of a document.",
        categories: CATEGORY,
        subcommands: DEBUG;
};

const DEBUG: &[Command] = commands! { Generic, level: JSON;
    "json.debug|memory", -3, Read(read::memory, Budgeted), [ReadOnly], "8.0.0", COST,
        "Count the stored bytes of each match of a path.",
        keys: &[at(2, &[Ro, Access])],
        arguments: &[KEY, PATH.optional()],
        categories: CATEGORY,
        help: &["MEMORY <key> [<path>]", "    Count the stored bytes of each match."];
    "json.debug|help", 2, Read(help, Latest), [Loading Stale], "8.0.0", "O(1)",
        "List the subcommands of JSON.DEBUG.",
        categories: CATEGORY,
        scope: Some(Slot(|_| None));
};

fn help(_: &View<'_>, _: &Args) -> CommandResult {
    Ok(super::object::help("JSON.DEBUG", DEBUG))
}

#[cfg(test)]
mod tests;
