//! FUNCTION and FCALL. Libraries are in the catalog (`functions`), the connection changes them
//! (`server::execution::libraries`), and their functions run as scripts do (`evaluate::script`).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use neokv_encoding::catalog::{LIBRARIES, MAX_BYTES};
use neokv_resp::Reply;

use super::container::subcommand_help;
use super::declare::{SessionCx, commands, session};
use super::script::{ARGS, NUMKEYS, keys_and_args, kill_elsewhere};
use super::{Args, Command, CommandResult, args};
use crate::catalog::functions::{self, Change, Entry, Function, Policy};
use crate::error::{CommandError, shown};
use crate::keyspace::glob::Pattern;
use crate::machine::Statement;
use crate::number;
use crate::peers::rpc::{Question, Response, RunningFunction};

/// The commands of this file.
pub(crate) const COMMANDS: &[Command] = commands! { Scripting;
    "fcall", -3, Evaluated, [NoScript Stale SkipMonitor NoMandatoryKeys], "7.0.0",
        "Depends on the function",
        "Run a function of a library atomically on the leader; only its writes are replicated.",
        keys: &[counted_at(2, &[Rw, Access, Update]).note("A function may write any key")],
        arguments: &[string("function"), NUMKEYS, KEYS.optional(), ARGS],
        roles: &[CallsFunction],
        with_source: Some("fcall");
    "fcall_ro", -3, Evaluated, [ReadOnly NoScript Stale SkipMonitor NoMandatoryKeys], "7.0.0",
        "Depends on the function",
        "Run a function that has the flag no-writes.",
        keys: &[counted_at(2, &[Ro, Access]).note("A function may read any of its keys")],
        arguments: &[string("function"), NUMKEYS, KEYS.optional(), ARGS],
        roles: &[CallsFunction],
        with_source: Some("fcall_ro");
    "function", -2, Container, [], "7.0.0", "Depends on which subcommand is run",
        "Manage the function libraries of this namespace.",
        subcommands: commands! { Scripting;
            "function|delete", 3, session!(delete), [Write NoScript], "7.0.0",
                "O(N) for N bytes of libraries",
                "Delete a library and its functions on all stores.",
                arguments: &[string("library-name")],
                tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
                help: &["DELETE <library>", "    Deletes a library."],
                roles: &[ChangesLibraries];
            "function|dump", 2, session!(dump), [NoScript], "7.0.0",
                "O(N) for N bytes of libraries",
                "Return all libraries as a payload for FUNCTION RESTORE.",
                help: &["DUMP", "    Returns all libraries as a payload for RESTORE."];
            "function|flush", -2, session!(flush), [Write NoScript], "7.0.0",
                "O(N) for N bytes of libraries",
                "Delete all libraries on all stores.",
                arguments: &[one_of("async", &[token("ASYNC"), token("SYNC")]).optional()],
                tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
                help: &["FLUSH [ASYNC|SYNC]", "    Deletes all libraries."],
                roles: &[ChangesLibraries];
            "function|help", 2, session!(subcommand_help), [Loading Stale], "7.0.0", "O(1)",
                "List the FUNCTION subcommands.";
            "function|kill", 2, session!(kill), [NoScript AllowBusy], "7.0.0", "O(1)",
                "End and undo running functions on all stores. A tenant ends only its own.",
                tips: &["request_policy:all_shards", "response_policy:one_succeeded"],
                help: &["KILL", "    Ends the running functions and discards their writes."];
            "function|list", -2, session!(list), [NoScript], "7.0.0",
                "O(N) for N functions",
                "List the libraries and their functions.",
                arguments: &[
                    string("library-name-pattern").after("LIBRARYNAME").optional(),
                    token("WITHCODE").optional(),
                ],
                tips: &["nondeterministic_output_order"],
                help: &[
                    "LIST [LIBRARYNAME <pattern>] [WITHCODE]",
                    "    Lists the libraries and their functions.",
                ];
            "function|load", -3, session!(load), [Write DenyOom NoScript], "7.0.0",
                "O(N) for N bytes of libraries",
                "Store a library durably, for all stores, and return its name.",
                arguments: &[token("REPLACE").optional(), string("function-code")],
                tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
                help: &["LOAD [REPLACE] <code>", "    Adds a library, or replaces one."],
                roles: &[ChangesLibraries];
            "function|restore", -3, session!(restore), [Write DenyOom NoScript], "7.0.0",
                "O(N) for N bytes of libraries",
                "Store all libraries of a FUNCTION DUMP payload, or none.",
                arguments: &[
                    string("serialized-value"),
                    one_of("policy", &[token("FLUSH"), token("APPEND"), token("REPLACE")])
                        .optional(),
                ],
                tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
                help: &[
                    "RESTORE <payload> [FLUSH|APPEND|REPLACE]",
                    "    Adds the libraries that DUMP has returned.",
                ],
                roles: &[ChangesLibraries];
            "function|stats", 2, session!(stats), [NoScript AllowBusy], "7.0.0",
                "O(N) for N functions",
                "Show the function that has been running longest, and count the libraries.",
                tips: &["nondeterministic_output", "request_policy:all_shards",
                    "response_policy:special"],
                help: &["STATS", "    Shows a running function, and counts the libraries."];
        };
};

/// Puts the function that an FCALL names, if it was found, into the call.
///
/// # Errors
/// There is no such function, or the number of keys is invalid.
pub(crate) fn resolve(
    function: Option<Function>,
    statement: &mut Statement,
) -> Result<(), CommandError> {
    let function = function.ok_or_else(|| CommandError::custom("ERR Function not found"))?;
    number::integer(args::get(&statement.args, 2)?)
        .map_err(|_| CommandError::custom("ERR Bad number of keys provided"))?;
    keys_and_args(&statement.args)?;
    function.bind(&mut statement.args);
    Ok(())
}

/// Leaves a change to the connection, which replaces the reply. The handlers that call this do
/// nothing else, so a transaction can run them early to plan its calls.
fn request(cx: &mut SessionCx<'_>, change: Change) -> CommandResult {
    cx.session.library_change = Some(Box::new(change));
    Ok(Reply::Nil)
}

fn too_many_words(args: &Args) -> CommandError {
    let word = args.get(1).map(|word| shown(word)).unwrap_or_default();
    CommandError::custom(format!(
        "ERR unknown subcommand or wrong number of arguments for '{word}'. Try FUNCTION HELP."
    ))
}

fn load(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let (source, options) = args::rest(args, 2).split_last().ok_or(CommandError::Syntax)?;
    if let Some(unknown) = options.iter().find(|word| !args::is(word, "REPLACE")) {
        return Err(CommandError::custom(format!("ERR Unknown option given: {}", shown(unknown))));
    }
    cx.host.services().scripts.check_library_size(source)?;
    let policy = if options.is_empty() { Policy::Append } else { Policy::Replace };
    // A copy, because an argument shares the connection's read buffer.
    request(cx, Change::Load(Bytes::copy_from_slice(source), policy))
}

fn restore(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let policy = match args::rest(args, 3) {
        [] => Policy::Append,
        [word] if args::is(word, "APPEND") => Policy::Append,
        [word] if args::is(word, "REPLACE") => Policy::Replace,
        [word] if args::is(word, "FLUSH") => Policy::Flush,
        [_] => {
            return Err(CommandError::custom(
                "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
            ));
        }
        _ => return Err(too_many_words(args)),
    };
    let sources = neokv_rdb::parse_libraries(args::get(args, 2)?, MAX_BYTES).map_err(|error| {
        CommandError::custom(match error {
            neokv_rdb::Error::Checksum | neokv_rdb::Error::Version(_) => {
                "ERR DUMP payload version or checksum are wrong".to_owned()
            }
            neokv_rdb::Error::UnknownType(_) => "ERR given type is not a function".to_owned(),
            other => format!("ERR failed to read the libraries of the payload: {other}"),
        })
    })?;
    sources.iter().try_for_each(|it| cx.host.services().scripts.check_library_size(it))?;
    request(cx, Change::Restore(sources.into_iter().map(Bytes::from).collect(), policy))
}

fn delete(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    request(cx, Change::Delete(String::from_utf8_lossy(args::get(args, 2)?).into_owned()))
}

fn flush(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    match args::rest(args, 2) {
        [mode] if !args::is(mode, "SYNC") && !args::is(mode, "ASYNC") => {
            Err(CommandError::custom("ERR FUNCTION FLUSH only supports SYNC|ASYNC option"))
        }
        [] | [_] => request(cx, Change::Restore(Vec::new(), Policy::Flush)),
        _ => Err(too_many_words(args)),
    }
}

fn dump(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    let catalog = cx.host.schema().catalog().current();
    let sources = catalog.entries(cx.session.namespace(), LIBRARIES).map(|(_, it)| &it[..]);
    Ok(Reply::bulk(neokv_rdb::dump_libraries(sources)))
}

fn map<const N: usize>(fields: [(&'static str, Reply); N]) -> Vec<(Reply, Reply)> {
    fields.into_iter().map(|(name, value)| (Reply::bulk(name), value)).collect()
}

fn list(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let (mut words, mut pattern, mut with_code) = (args::rest(args, 2).iter(), None, false);
    while let Some(word) = words.next() {
        if args::is(word, "WITHCODE") && !with_code {
            with_code = true;
        } else if args::is(word, "LIBRARYNAME") && pattern.is_none() {
            let missing = || CommandError::custom("ERR library name argument was not given");
            pattern = Some(Pattern::ignoring_case(words.next().ok_or_else(missing)?));
        } else {
            return Err(CommandError::custom(format!("ERR Unknown argument {}", shown(word))));
        }
    }
    let (catalog, namespace) = (cx.host.schema().catalog().current(), cx.session.namespace());
    let mut by_library: BTreeMap<&str, Vec<Reply>> = BTreeMap::new();
    for entry in functions::entries(&catalog, namespace) {
        by_library.entry(entry.library).or_default().push(describe(&entry));
    }
    let is_listed = |name: &str| pattern.as_ref().is_none_or(|it| it.matches(name.as_bytes()));
    let listed = catalog.entries(namespace, LIBRARIES).filter(|(name, _)| is_listed(name));
    let libraries = listed.map(|(name, source)| {
        let mut fields = map([
            ("library_name", Reply::bulk(name.to_owned())),
            ("engine", Reply::bulk("LUA")),
            ("functions", Reply::Array(by_library.remove(name).unwrap_or_default())),
        ]);
        if with_code {
            fields.extend(map([("library_code", Reply::Bulk(source.clone()))]));
        }
        Reply::Map(fields)
    });
    Ok(Reply::Array(libraries.collect()))
}

fn describe(entry: &Entry<'_>) -> Reply {
    let flags = entry.flags.split_terminator(',').map(|flag| Reply::simple(flag.to_owned()));
    Reply::Map(map([
        ("name", Reply::bulk(entry.name.to_owned())),
        ("description", entry.description.map_or(Reply::Nil, |text| Reply::bulk(text.to_vec()))),
        ("flags", Reply::Set(flags.collect())),
    ]))
}

fn kill(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    let (services, namespace) = (cx.host.services(), cx.session.namespace());
    let here = services.scripts.kill_kind(namespace, true).map(|()| Reply::Ok);
    let killing = kill_elsewhere(&services.peers, Question::KillFunctions(namespace).into(), here);
    cx.session.defer(killing)
}

fn stats(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    let (services, namespace) = (cx.host.services(), cx.session.namespace());
    let catalog = cx.host.schema().catalog().current();
    let counts = map([
        ("libraries_count", Reply::count(catalog.entries(namespace, LIBRARIES).count() as u64)),
        ("functions_count", Reply::count(functions::entries(&catalog, namespace).count() as u64)),
    ]);
    let here = services.scripts.running_function(namespace);
    // The functions of a proxy's clients run on other stores.
    let stores = if cx.host.is_proxy() { services.peers.up() } else { BTreeSet::new() };
    let expected = stores.len();
    let answers = services.peers.ask_each(Question::RunningFunction(namespace).into(), stores);
    cx.session.defer(async move {
        let answers = answers.await;
        let missing = expected.saturating_sub(answers.len());
        let others = answers.into_iter().filter_map(|response| match response {
            Response::RunningFunction(it) if !it.words.is_empty() => Some(it),
            _ => None,
        });
        let longest = others.chain(here).max_by_key(|it| it.duration_ms);
        // One answer proves that a function runs, but it takes all to prove that none does.
        if longest.is_none() && missing > 0 {
            return Err(CommandError::custom(format!(
                "TRYAGAIN failed to check for running functions: {missing} of the stores did not \
                 answer"
            )));
        }
        let running = longest.map_or(Reply::Nil, |RunningFunction { duration_ms, words }| {
            Reply::Map(map([
                ("name", words.get(1).cloned().map_or(Reply::Nil, Reply::Bulk)),
                ("command", Reply::Array(words.into_iter().map(Reply::Bulk).collect())),
                ("duration_ms", Reply::count(duration_ms)),
            ]))
        });
        let engines = Reply::Map(map([("LUA", Reply::Map(counts))]));
        Ok(Reply::Map(map([("running_script", running), ("engines", engines)])))
    })
}
