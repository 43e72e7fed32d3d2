//! The `FT.*` commands. Their handlers check the arguments and the user, and leave the search
//! itself to the connection.

use std::sync::Arc;

use neokv_commands::command::documents::check_path;
use neokv_encoding::catalog::INDEXES;
use neokv_encoding::level::SEARCH;
use neokv_resp::Reply;
use neokv_search::{Definition, KeyType, Search};

use super::container::subcommand_help;
use super::declare::argument::words::string;
use super::declare::{Argument, SessionCx, session, specs};
use super::{Args, CommandResult, CommandSpec, args, catalog};
use crate::access::schema::LOADING;
use crate::catalog::indexes::{self, Job, Listed, Task, refusal};
use crate::error::CommandError;
use crate::number;
use crate::state::search::IndexId;

const CATEGORY: &[&str] = &["@search"];
const INDEX: Argument = string("index");
const COST: &str = "O(N) for N matching documents";

const MAX_NAME_BYTES: usize = 1024;

/// The commands of this file.
pub(crate) const SPECS: &[CommandSpec] = specs! { Generic, level: SEARCH;
    "ft.create", -5, session!(create), [Write DenyOom NoScript NoMulti], "8.0.0",
        "O(1); the existing keys are indexed in the background",
        "Create a search index on the hashes or JSON documents with some prefixes.",
        arguments: &[
            INDEX,
            string("option").optional().multiple(),
            token("SCHEMA"),
            string("field").multiple(),
        ],
        categories: CATEGORY,
        +roles: &[UsesIndexes];
    "ft.dropindex", -2, session!(drop_index), [Write NoScript NoMulti], "8.0.0",
        "O(1), or O(N) for N deleted documents",
        "Delete a search index, and with DD its documents.",
        arguments: &[INDEX, token("DD").optional()],
        categories: CATEGORY,
        +roles: &[UsesIndexes];
    "ft.search", -3, session!(search), [ReadOnly NoScript NoMulti], "8.0.0", COST,
        "Find the documents that match a query. It sees every acknowledged write.",
        arguments: &[INDEX, string("query"), string("option").optional().multiple()],
        categories: CATEGORY,
        +roles: &[UsesIndexes];
    "ft.aggregate", -3, session!(aggregate), [ReadOnly NoScript NoMulti], "8.0.0", COST,
        "Group, compute, filter and sort the documents that match a query.",
        arguments: &[INDEX, string("query"), string("step").optional().multiple()],
        categories: CATEGORY,
        +roles: &[UsesIndexes];
    "ft.info", 2, session!(info), [NoScript NoMulti], "8.0.0", "O(1)",
        "Describe a search index, and the progress of its backfill.",
        arguments: &[INDEX],
        categories: CATEGORY,
        +roles: &[UsesIndexes];
    "ft._list", 1, session!(list), [NoScript NoMulti], "8.0.0", "O(N) for N indexes",
        "List the search indexes that the user may read.",
        categories: &["@admin", "@search"],
        +roles: &[UsesIndexes];
    "ft.cursor", -2, Container, [], "8.0.0", "Depends on which subcommand is run",
        "Read the rest of an aggregation.",
        subcommands: specs! { Generic, level: SEARCH;
            "ft.cursor|del", 4, session!(close_cursor), [ReadOnly NoScript NoMulti], "8.0.0",
                "O(1)",
                "Discard the rest of an aggregation.",
                arguments: &[INDEX, integer("cursor")],
                categories: CATEGORY,
                help: &["DEL <index> <cursor>", "    Discards the rest of an aggregation."],
                +roles: &[UsesIndexes];
            "ft.cursor|help", 2, session!(subcommand_help), [Loading Stale], "8.0.0", "O(1)",
                "List the FT.CURSOR subcommands.",
                categories: CATEGORY;
            "ft.cursor|read", -4, session!(read_cursor), [ReadOnly NoScript NoMulti], "8.0.0",
                "O(N) for N rows",
                "Return the next rows of an aggregation, on the server that has run it.",
                arguments: &[INDEX, integer("cursor"), integer("count").after("COUNT").optional()],
                categories: CATEGORY,
                help: &["READ <index> <cursor> [COUNT <count>]", "    Returns the next rows."],
                +roles: &[UsesIndexes];
        };
};

fn create(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    if cx.session.database() != 0 {
        return Err(CommandError::custom("Cannot create index on db != 0"));
    }
    check_available(cx)?;
    let name = str::from_utf8(args::get(args, 1)?).ok().filter(|it| it.len() <= MAX_NAME_BYTES);
    let invalid = || {
        CommandError::custom(format!(
            "ERR an index's name is up to {MAX_NAME_BYTES} bytes of UTF-8"
        ))
    };
    let name = name.ok_or_else(invalid)?.to_owned();
    let definition = Definition::parse(args::rest(args, 2)).map_err(refusal)?;
    if definition.key_type() == KeyType::Json {
        definition.paths().into_iter().try_for_each(check_path)?;
    }
    authorize(cx, args, &definition, false)?;
    let namespace = cx.session.namespace();
    catalog::change(cx, move |it| {
        indexes::add(it, (namespace, &name), &definition).map(|()| Reply::Ok)
    })
}

fn drop_index(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let (index, namespace) = (find(cx, args, 1)?, cx.session.namespace());
    match args::rest(args, 2) {
        [word] if args::is(word, "DD") => {
            authorize(cx, args, &index.definition, true)?;
            leave(cx, index, Task::DropWithKeys)
        }
        // Some clients send an empty word in place of DD.
        words if words.len() > 1 || words.iter().any(|word| !word.is_empty()) => {
            Err(CommandError::Syntax)
        }
        _ => catalog::change(cx, move |it| {
            indexes::remove(it, namespace, &index).map(|()| Reply::Ok)
        }),
    }
}

fn search(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let (index, words) = (find(cx, args, 1)?, args::rest(args, 2));
    let search = Search::parse(&index.definition, words).map_err(refusal)?;
    leave(cx, index, Task::Search(search, words.to_vec()))
}

fn aggregate(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let (index, words) = (find(cx, args, 1)?, args::rest(args, 2));
    let search = Search::parse_aggregate(&index.definition, words).map_err(refusal)?;
    leave(cx, index, Task::Aggregate(search, words.to_vec()))
}

fn info(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let index = find(cx, args, 1)?;
    leave(cx, index, Task::Info)
}

fn list(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    check_available(cx)?;
    let catalog = cx.host.schema().catalog().current();
    let is_readable = |bytes: &[u8]| {
        cx.session.user().is_none()
            || Definition::decode(bytes).is_ok_and(|it| is_allowed(cx, args, &it, false))
    };
    let readable = catalog.entries(cx.session.namespace(), INDEXES).filter(|it| is_readable(it.1));
    Ok(Reply::Set(readable.map(|(name, _)| Reply::bulk(name.to_owned())).collect()))
}

fn read_cursor(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let count = match args::rest(args, 4) {
        [] => None,
        [word, count] if args::is(word, "COUNT") => usize::try_from(number::integer(count)?).ok(),
        _ => return Err(CommandError::Syntax),
    };
    let (indexes, count) = (&cx.host.services().state().indexes, count.filter(|count| *count > 0));
    indexes.read_cursor(cursor(cx, args)?, count, cx.session.protocol).ok_or_else(no_cursor)
}

fn close_cursor(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let was_open = cx.host.services().state().indexes.close_cursor(cursor(cx, args)?);
    was_open.then_some(Reply::Ok).ok_or_else(no_cursor)
}

fn cursor(cx: &SessionCx<'_>, args: &Args) -> Result<(IndexId, u64), CommandError> {
    let stored = cx.host.services().databases.stored(cx.session.namespace(), 0);
    let id = number::integer(args::get(args, 3)?)?.cast_unsigned();
    Ok(((stored, find(cx, args, 2)?.number), id))
}

fn no_cursor() -> CommandError {
    CommandError::custom("Cursor not found: it has ended or expired, or is on another server")
}

fn leave(cx: &mut SessionCx<'_>, index: Arc<Listed>, task: Task) -> CommandResult {
    cx.session.search = Some(Box::new(Job { index, task }));
    Ok(Reply::Nil)
}

/// The index that the word at this position names, if the user may read it.
fn find(cx: &SessionCx<'_>, args: &Args, at: usize) -> Result<Arc<Listed>, CommandError> {
    if cx.session.database() != 0 {
        return Err(CommandError::custom("ERR search indexes are in database 0"));
    }
    check_available(cx)?;
    let catalog = cx.host.schema().catalog().current();
    let recent = &cx.host.services().state().indexes.recent;
    let index = recent.find(&catalog, cx.session.namespace(), args::get(args, at)?)?;
    authorize(cx, args, &index.definition, false).map(|()| index)
}

/// Refuses while this store may not know the current indexes, or the keys are incomplete.
fn check_available(cx: &SessionCx<'_>) -> Result<(), CommandError> {
    if cx.host.schema().is_loading() {
        return Err(CommandError::custom(LOADING));
    } else if !cx.host.schema().catalog().is_fresh() {
        return Err(CommandError::custom(
            "TRYAGAIN this store cannot verify its indexes: it reaches neither the meta servers \
             nor a majority of the stores",
        ));
    }
    Ok(())
}

fn authorize(
    cx: &SessionCx<'_>,
    args: &Args,
    of: &Definition,
    writes: bool,
) -> Result<(), CommandError> {
    let denied = || CommandError::custom("NOPERM No permissions to access the keys of this index");
    is_allowed(cx, args, of, writes).then_some(()).ok_or_else(denied)
}

/// Whether the user may make this call on every key that an index can have.
fn is_allowed(cx: &SessionCx<'_>, args: &Args, of: &Definition, writes: bool) -> bool {
    let Some(user) = cx.session.user() else { return true };
    let is_allowed =
        |(_, command)| user.permissions.allow_prefixes((command, args), of.prefixes(), writes);
    cx.commands.find(args).is_ok_and(is_allowed)
}
