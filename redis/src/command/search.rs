//! The `FT.*` commands. Their handlers check the arguments and the user, and leave the search
//! itself to the connection.
//!
//! A user must be allowed to read every key that an index can have. To change the index or one of
//! its aliases, the user must be allowed to write those keys too.

use std::sync::Arc;

use bytes::Bytes;
use neokv_commands::command::documents::check_path;
use neokv_encoding::catalog::{Catalog, INDEXES};
use neokv_resp::Reply;
use neokv_search::{Definition, KeyType, Search};

use super::container::subcommand_help;
use super::declare::argument::words::string;
use super::declare::{Argument, SessionCx, commands, session};
use super::{Args, Command, CommandResult, args, catalog};
use crate::access::schema::LOADING;
use crate::catalog::aliases;
use crate::catalog::indexes::{self, Job, Listed, Task, refusal};
use crate::error::CommandError;
use crate::number;
use crate::state::search::IndexId;

const CATEGORY: &[&str] = &["@search"];
const DANGEROUS: &[&str] = &["@dangerous", "@search"];
const INDEX: Argument = string("index");
const ALIAS: Argument = string("alias");
const COST: &str = "O(N) for N matching documents";

const MAX_NAME_BYTES: usize = 1024;

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { Generic;
    "ft.create", -5, session!(create), [Write DenyOom NoScript], "8.0.0",
        "O(1); the existing keys are indexed in the background",
        "Create a search index on the hashes or JSON documents with some prefixes.",
        arguments: &[
            INDEX,
            string("option").optional().multiple(),
            token("SCHEMA"),
            string("field").multiple(),
        ],
        categories: CATEGORY,
        roles: &[UsesIndexes];
    "ft.dropindex", -2, session!(drop_index), [Write NoScript], "8.0.0",
        "O(1), or O(N) for N deleted documents",
        "Delete a search index, and with DD its documents.",
        arguments: &[INDEX, token("DD").optional()],
        categories: DANGEROUS,
        roles: &[UsesIndexes, DropsIndex];
    "ft.alter", -5, session!(alter), [Write DenyOom NoScript], "8.0.0",
        "O(1); the existing keys are indexed again in the background",
        "Add fields to a search index. Searches of its other fields go on meanwhile.",
        arguments: &[
            INDEX,
            token("SCHEMA"),
            token("ADD"),
            string("field").multiple(),
        ],
        categories: CATEGORY,
        roles: &[UsesIndexes];
    "ft.aliasadd", 3, session!(add_alias), [Write DenyOom NoScript], "8.0.0", "O(1)",
        "Give a search index another name.",
        arguments: &[ALIAS, INDEX],
        categories: CATEGORY,
        roles: &[UsesIndexes];
    "ft.aliasupdate", 3, session!(update_alias), [Write DenyOom NoScript], "8.0.0", "O(1)",
        "Move an alias to another search index atomically, or add it.",
        arguments: &[ALIAS, INDEX],
        categories: CATEGORY,
        roles: &[UsesIndexes];
    "ft.aliasdel", 2, session!(delete_alias), [Write NoScript], "8.0.0", "O(1)",
        "Delete an alias of a search index.",
        arguments: &[ALIAS],
        categories: CATEGORY,
        roles: &[UsesIndexes];
    "ft.aliaslist", 2, session!(list_aliases), [NoScript], "8.10.0", "O(N) for N aliases",
        "List the aliases of a search index.",
        arguments: &[INDEX],
        categories: CATEGORY,
        roles: &[UsesIndexes];
    "ft.search", -3, session!(search), [ReadOnly NoScript], "8.0.0", COST,
        "Find the documents that match a query. It sees every acknowledged write.",
        arguments: &[INDEX, string("query"), string("option").optional().multiple()],
        categories: CATEGORY,
        roles: &[UsesIndexes, Searches];
    "ft.aggregate", -3, session!(aggregate), [ReadOnly NoScript], "8.0.0", COST,
        "Group, compute, filter and sort the documents that match a query.",
        arguments: &[INDEX, string("query"), string("step").optional().multiple()],
        categories: CATEGORY,
        roles: &[UsesIndexes, Searches];
    "ft.tagvals", 3, session!(tags), [ReadOnly NoScript], "8.0.0", "O(N) for N tags",
        "List the different tags in a field of a search index.",
        arguments: &[INDEX, string("field")],
        categories: DANGEROUS,
        roles: &[UsesIndexes, Searches];
    "ft.info", 2, session!(info), [NoScript], "8.0.0", "O(1)",
        "Describe a search index, and the progress of its backfill.",
        arguments: &[INDEX],
        categories: CATEGORY,
        roles: &[UsesIndexes, Searches];
    "ft._list", 1, session!(list), [NoScript], "8.0.0", "O(N) for N indexes",
        "List the search indexes that the user may read.",
        categories: &["@admin", "@search"],
        roles: &[UsesIndexes];
    "ft.cursor", -2, Container, [], "8.0.0", "Depends on which subcommand is run",
        "Read the rest of an aggregation.",
        subcommands: commands! { Generic;
            "ft.cursor|del", 4, session!(close_cursor), [ReadOnly NoScript], "8.0.0",
                "O(1)",
                "Discard the rest of an aggregation.",
                arguments: &[INDEX, integer("cursor")],
                categories: CATEGORY,
                help: &["DEL <index> <cursor>", "    Discards the rest of an aggregation."],
                roles: &[UsesIndexes];
            "ft.cursor|help", 2, session!(subcommand_help), [Loading Stale], "8.0.0", "O(1)",
                "List the FT.CURSOR subcommands.",
                categories: CATEGORY;
            "ft.cursor|read", -4, session!(read_cursor), [ReadOnly NoScript], "8.0.0",
                "O(N) for N rows",
                "Return the next rows of an aggregation, on the server that has run it.",
                arguments: &[INDEX, integer("cursor"), integer("count").after("COUNT").optional()],
                categories: CATEGORY,
                help: &["READ <index> <cursor> [COUNT <count>]", "    Returns the next rows."],
                roles: &[UsesIndexes];
        };
};

fn create(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    if cx.session.database() != 0 {
        return Err(CommandError::custom("Cannot create index on db != 0"));
    }
    check_available(cx)?;
    let name = new_name(args::get(args, 1)?)?;
    let definition = Definition::parse(args::rest(args, 2)).map_err(refusal)?;
    check_paths(&definition)?;
    authorize(cx, args, &definition, true)?;
    let index = Arc::new(Listed::new(name, definition));
    if index.definition.skips_initial_scan() {
        return leave(cx, index, Task::CreateEmpty);
    }
    let namespace = cx.session.namespace();
    catalog::change(cx, move |it| index.add_to(it, namespace).map(|()| Reply::Ok))
}

/// The name of a new index or alias.
fn new_name(word: &[u8]) -> Result<String, CommandError> {
    let name = str::from_utf8(word).ok().filter(|it| it.len() <= MAX_NAME_BYTES);
    let invalid = || {
        CommandError::custom(format!(
            "ERR an index's name is up to {MAX_NAME_BYTES} bytes of UTF-8"
        ))
    };
    name.map(str::to_owned).ok_or_else(invalid)
}

fn check_paths(definition: &Definition) -> Result<(), CommandError> {
    if definition.key_type() == KeyType::Json {
        definition.paths().into_iter().try_for_each(check_path)?;
    }
    Ok(())
}

fn drop_index(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let index = find(cx, args, 1)?;
    authorize(cx, args, &index.definition, true)?;
    let namespace = cx.session.namespace();
    match args::rest(args, 2) {
        [word] if args::is(word, "DD") => leave(cx, index, Task::DropWithKeys),
        // Some clients send an empty word in place of DD.
        words if words.len() > 1 || words.iter().any(|word| !word.is_empty()) => {
            Err(CommandError::Syntax)
        }
        _ => catalog::change(cx, move |it| {
            indexes::remove(it, namespace, &index).map(|()| Reply::Ok)
        }),
    }
}

fn alter(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let index = find(cx, args, 1)?;
    authorize(cx, args, &index.definition, true)?;
    let words = args::rest(args, 2);
    check_paths(&index.definition.altered(words).map_err(refusal)?)?;
    leave(cx, index, Task::Alter(words.to_vec()))
}

fn add_alias(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    set_alias(cx, args, false)
}

fn update_alias(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    set_alias(cx, args, true)
}

fn set_alias(cx: &mut SessionCx<'_>, args: &Args, replaces: bool) -> CommandResult {
    check_database(cx)?;
    let alias = new_name(args::get(args, 1)?)?;
    let index = new_name(args::get(args, 2)?)?;
    let namespace = cx.session.namespace();
    let authorize = change_check(cx, args);
    catalog::change(cx, move |it| {
        if replaces && let Some(before) = aliases::remove(it, namespace, &alias) {
            authorize(it, &before)?;
        }
        authorize(it, &index)?;
        aliases::add(it, namespace, &alias, &index).map(|()| Reply::Ok)
    })
}

fn delete_alias(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    check_database(cx)?;
    let alias = new_name(args::get(args, 1)?)?;
    let namespace = cx.session.namespace();
    let authorize = change_check(cx, args);
    catalog::change(cx, move |it| {
        let unknown = || CommandError::custom("Alias does not exist");
        let index = aliases::remove(it, namespace, &alias).ok_or_else(unknown)?;
        authorize(it, &index).map(|()| Reply::Ok)
    })
}

fn list_aliases(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let index = find(cx, args, 1)?;
    // As in Redis, an alias does not do here.
    if *args::get(args, 1)? != index.name {
        return Err(indexes::unknown());
    }
    let catalog = cx.host.schema().catalog().current();
    let aliases = aliases::of(&catalog, cx.session.namespace(), &index.name);
    Ok(Reply::Set(aliases.into_iter().map(Reply::bulk).collect()))
}

fn search(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let (index, search) = parse(cx, args, Search::parse)?;
    leave(cx, index, Task::Search(search, args::rest(args, 2).to_vec()))
}

fn aggregate(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let (index, search) = parse(cx, args, Search::parse_aggregate)?;
    leave(cx, index, Task::Aggregate(search, args::rest(args, 2).to_vec()))
}

fn tags(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let (index, search) = parse(cx, args, Search::parse_tags)?;
    leave(cx, index, Task::Tags(search, args::rest(args, 2).to_vec()))
}

/// A search, and the definition whose rows it reads. While an altered index is backfilled that is
/// the former one, unless the search needs a new field.
fn parse(
    cx: &SessionCx<'_>,
    args: &Args,
    parser: fn(&Definition, &[Bytes]) -> neokv_search::Result<Search>,
) -> Result<(Arc<Listed>, Search), CommandError> {
    let current = find(cx, args, 1)?;
    let words = args::rest(args, 2);
    let sufficient = former(cx, &current)?.and_then(|former| {
        let search = parser(&former.definition, words).ok()?;
        let needs_more = current.definition.is_named_since(&former.definition, words);
        (!needs_more).then_some((former, search))
    });
    let (index, search) = match sufficient {
        Some(parsed) => parsed,
        None => (Arc::clone(&current), parser(&current.definition, words).map_err(refusal)?),
    };
    cx.host.services().indexes.uses.add(cx.session.namespace(), &index, &search);
    Ok((index, search))
}

fn info(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let index = find(cx, args, 1)?;
    let former = former(cx, &index)?;
    leave(cx, index, Task::Info(former))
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
    let indexes = &cx.host.services().indexes;
    let count = count.filter(|count| *count > 0);
    indexes.cursors.read(cursor(cx, args)?, count, cx.session.protocol).ok_or_else(no_cursor)
}

fn close_cursor(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let was_open = cx.host.services().indexes.cursors.close(cursor(cx, args)?);
    was_open.then_some(Reply::Ok).ok_or_else(no_cursor)
}

fn cursor(cx: &SessionCx<'_>, args: &Args) -> Result<(IndexId, u64), CommandError> {
    let stored = cx.host.services().databases.stored(cx.session.namespace(), 0);
    let id = number::integer(args::get(args, 3)?)?.cast_unsigned();
    Ok(((stored, find(cx, args, 2)?.lineage), id))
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
    check_database(cx)?;
    let catalog = cx.host.schema().catalog().current();
    let recent = &cx.host.services().indexes.recent;
    let index = recent.find(&catalog, cx.session.namespace(), args::get(args, at)?)?;
    authorize(cx, args, &index.definition, false).map(|()| index)
}

/// What an index was before FT.ALTER, while that still serves searches.
fn former(cx: &SessionCx<'_>, index: &Listed) -> Result<Option<Arc<Listed>>, CommandError> {
    let catalog = cx.host.schema().catalog().current();
    let recent = &cx.host.services().indexes.recent;
    let former = recent.former(&catalog, cx.session.namespace(), &index.name)?;
    // The catalog may have changed since the user was checked against the index.
    Ok(former.filter(|it| it.lineage == index.lineage))
}

fn check_database(cx: &SessionCx<'_>) -> Result<(), CommandError> {
    if cx.session.database() != 0 {
        return Err(CommandError::custom("ERR search indexes are in database 0"));
    }
    check_available(cx)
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
    is_allowed(cx, args, of, writes).then_some(()).ok_or_else(denied)
}

/// Returns the check that the user may change the index with some name. An edit runs it on the
/// newest catalog, in which an alias may stand for another index than it does here.
fn change_check(
    cx: &SessionCx<'_>,
    args: &Args,
) -> impl Fn(&Catalog, &str) -> Result<(), CommandError> + Send + use<> {
    let namespace = cx.session.namespace();
    let user = cx.session.shared_user();
    let command = cx.commands.find(args).ok().map(|(_, command)| command);
    let args = args.to_vec();
    move |catalog, name| {
        let Some(user) = &user else { return Ok(()) };
        let Some(bytes) = catalog.get(namespace, INDEXES, name) else { return Ok(()) };
        let definition = Definition::decode(bytes).map_err(refusal)?;
        let is_allowed = |command| {
            user.permissions.allow_prefixes((command, &args), definition.prefixes(), true)
        };
        command.is_some_and(is_allowed).then_some(()).ok_or_else(denied)
    }
}

fn denied() -> CommandError {
    CommandError::custom("NOPERM No permissions to access the keys of this index")
}

/// Whether the user may make this call on every key that an index can have.
fn is_allowed(cx: &SessionCx<'_>, args: &Args, of: &Definition, writes: bool) -> bool {
    let Some(user) = cx.session.user() else { return true };
    let is_allowed =
        |(_, command)| user.permissions.allow_prefixes((command, args), of.prefixes(), writes);
    cx.commands.find(args).is_ok_and(is_allowed)
}
