//! COMMAND: the command table, told to clients.
//!
//! Everything here is derived from the declarations in the tables, so that a client library that
//! asks for key positions (`COMMAND INFO`, `COMMAND GETKEYS`) or redis-cli that asks for hints
//! (`COMMAND DOCS`) learns what the server really does.
//!
//! ```text
//! declaration                          COMMAND INFO zadd
//! ───────────                          ─────────────────
//! name, arity                          "zadd", -4
//! flags: Write, DenyOom, Fast          write denyoom fast
//! keys: one(&[Rw, Update])             1 1 1, and the key specification at the end
//! group, flags                         @write @sortedset @fast
//! ```

use std::borrow::Cow;

use bytes::Bytes;
use neokv_resp::Reply;

use super::container::subcommand_help;
use super::declare::argument::{Argument, ArgumentKind};
use super::declare::keys::{self, FindKeys, KeyFlag, KeySpec};
use super::declare::{Change, Flag, SessionCx, commands, session};
use super::{Args, Command, CommandResult, args};
use crate::access::acl::categories;
use crate::error::CommandError;
use crate::keyspace::glob::Pattern;
use crate::keyspace::reply_limit::{ReplyLimit, reply_bytes};

/// COMMAND.
pub(crate) const COMMANDS: &[Command] = commands! { Server;
    "command", -1, session!(command), [Loading Stale], "2.8.13", "O(N) for N supported commands",
        "Describe every supported command, as COMMAND INFO does.",
        tips: &["nondeterministic_output_order"],
        categories: &["@connection"],
        subcommands: commands! { Server;
            "command|count", 2, session!(count), [Loading Stale], "2.8.13", "O(1)",
                "Report how many commands are supported, not counting subcommands.",
                categories: &["@connection"],
                help: &["COUNT", "    Reports how many commands are supported."];
            "command|docs", -2, session!(docs), [Loading Stale], "7.0.0",
                "O(N) for N commands described",
                "Show the summary, complexity and syntax of the given commands (default: all).",
                arguments: &[string("command-name").optional().multiple()],
                tips: &["nondeterministic_output_order"],
                categories: &["@connection"],
                help: &[
                    "DOCS [<command-name> ...]",
                    "    Shows summary, complexity and syntax (default: all commands).",
                ];
            "command|getkeys", -4, session!(get_keys), [Loading Stale], "2.8.13",
                "O(N) for a command with N arguments",
                "Return the keys that a command would access, without running it.",
                categories: &["@connection"],
                help: &[
                    "GETKEYS <full-command>",
                    "    Returns the keys that a command would access, without running it.",
                ];
            "command|getkeysandflags", -4, session!(get_keys_and_flags), [Loading Stale], "7.0.0",
                "O(N) for a command with N arguments",
                "Return the keys that a command would access, each with its access flags.",
                categories: &["@connection"],
                help: &[
                    "GETKEYSANDFLAGS <full-command>",
                    "    Like GETKEYS, but also returns each key's access flags.",
                ];
            "command|help", 2, session!(subcommand_help), [Loading Stale], "5.0.0", "O(1)",
                "List the COMMAND subcommands with their syntax.",
                categories: &["@connection"];
            "command|info", -2, session!(info), [Loading Stale], "2.8.13",
                "O(N) for N commands described",
                "Show the arity, flags and key positions of the given commands (default: all).",
                arguments: &[string("command-name").optional().multiple()],
                history: &[
                    ("7.0.0", "Without arguments, describes every command."),
                ],
                tips: &["nondeterministic_output_order"],
                categories: &["@connection"],
                help: &[
                    "INFO [<command-name> ...]",
                    "    Shows arity, flags and key positions (default: all commands).",
                ];
            "command|list", -2, session!(list), [Loading Stale], "7.0.0",
                "O(N) for N supported commands",
                "List the names of supported commands and subcommands, optionally filtered.",
                arguments: &[
                    one_of("filterby", &[
                        string("module-name").after("MODULE"), string("category").after("ACLCAT"),
                        pattern("pattern").after("PATTERN")
                    ]).after("FILTERBY").optional()
                ],
                tips: &["nondeterministic_output_order"],
                categories: &["@connection"],
                help: &[
                    "LIST [FILTERBY <MODULE name|ACLCAT category|PATTERN pattern>]",
                    "    Lists the names of supported commands and subcommands.",
                ];
        };
};

/// COMMAND without a subcommand: as COMMAND INFO.
fn command(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    describe_all(cx, &[])
}

fn info(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    describe_all(cx, args::rest(args, 2))
}

fn count(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    Ok(integer(commands(cx).count()))
}

/// All commands but the subcommands.
fn commands(cx: &SessionCx<'_>) -> impl Iterator<Item = &'static Command> {
    cx.commands.all().iter().copied().filter(|command| !command.is_subcommand())
}

fn text(text: &'static str) -> Reply {
    Reply::bulk(Bytes::from_static(text.as_bytes()))
}

fn integer(number: usize) -> Reply {
    Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

fn statuses(words: impl IntoIterator<Item = &'static str>) -> Reply {
    Reply::Set(words.into_iter().map(|word| Reply::Simple(word.into())).collect())
}

fn map(fields: Vec<(&'static str, Reply)>) -> Reply {
    Reply::Map(fields.into_iter().map(|(name, value)| (text(name), value)).collect())
}

/// `COMMAND LIST [FILTERBY MODULE name | ACLCAT category | PATTERN pattern]`
fn list(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let matches: Box<dyn Fn(&Command) -> bool> = match args::rest(args, 2) {
        [] => Box::new(|_| true),
        [filter, by, value] if args::is(filter, "filterby") => {
            if args::is(by, "module") {
                let module = super::module::MODULES.iter().find(|it| value == it.name);
                let category = module.map(|module| module.category);
                Box::new(move |command| categories(command).any(|it| Some(it) == category))
            } else if args::is(by, "aclcat") {
                Box::new(|command| {
                    categories(command)
                        .any(|category| args::is(value, category.trim_start_matches('@')))
                })
            } else if args::is(by, "pattern") {
                let pattern = Pattern::ignoring_case(value);
                Box::new(move |command| pattern.matches(command.name.as_bytes()))
            } else {
                return Err(CommandError::Syntax);
            }
        }
        _ => return Err(CommandError::Syntax),
    };
    let listed = cx.commands.all().iter().filter(|command| matches(command));
    Ok(Reply::Array(listed.map(|command| text(command.name)).collect()))
}

/// `COMMAND INFO`: the named commands, or all.
fn describe_all(cx: &SessionCx<'_>, names: &Args) -> CommandResult {
    if names.is_empty() {
        return Ok(Reply::Array(commands(cx).map(describe).collect()));
    }
    let (mut described, mut limit) = (Vec::new(), ReplyLimit::new(cx.host.max_reply_bytes()));
    for name in names {
        // A name may be given a million times.
        let reply = cx.commands.lookup(name).map_or(Reply::Nil, describe);
        limit.add_bytes(reply_bytes(&reply))?;
        described.push(reply);
    }
    Ok(Reply::Array(described))
}

/// The ten fields of `COMMAND INFO`.
fn describe(command: &'static Command) -> Reply {
    let (first, last, step) = keys::legacy_range(command.keys);
    let movable = command.keys.iter().any(|spec| spec.is_movable());
    let flags =
        command.flags.iter().map(|flag| flag.name()).chain(movable.then_some("movablekeys"));
    Reply::Array(vec![
        text(command.name),
        Reply::Integer(i64::from(command.arity)),
        statuses(flags),
        Reply::Integer(i64::from(first)),
        Reply::Integer(i64::from(last)),
        Reply::Integer(i64::from(step)),
        statuses(categories(command)),
        Reply::Set(command.tips.iter().map(|tip| text(tip)).collect()),
        Reply::Set(command.keys.iter().map(key_specification).collect()),
        Reply::Set(command.subcommands.iter().map(describe).collect()),
    ])
}

/// Where keys are, in the form that replaced first, last and step in Redis 7.
fn key_specification(spec: &KeySpec) -> Reply {
    let find = match spec.find {
        FindKeys::Counted => map(vec![
            ("type", text("keynum")),
            (
                "spec",
                map(vec![
                    ("keynumidx", integer(0)),
                    ("firstkey", integer(1)),
                    ("keystep", integer(1)),
                ]),
            ),
        ]),
        FindKeys::One => key_range(0, 1, 0),
        FindKeys::Two => key_range(1, 1, 0),
        FindKeys::ToLast { step } => key_range(-1, step, 0),
        FindKeys::ButLast => key_range(-2, 1, 0),
        FindKeys::Option(_) => key_range(0, 1, 0),
        FindKeys::Streams => key_range(-1, 1, 2),
        FindKeys::Unknown => typed("unknown", Vec::new()),
    };
    let first = Reply::Integer(i64::from(spec.first));
    let keyword =
        |word| typed("keyword", vec![("keyword", text(word)), ("startfrom", first.clone())]);
    let begin = match spec.find {
        FindKeys::Option(word) => keyword(word),
        FindKeys::Streams => keyword("STREAMS"),
        FindKeys::Unknown => typed("unknown", Vec::new()),
        _ => typed("index", vec![("index", first.clone())]),
    };
    let mut fields =
        vec![("flags", key_flags(spec.flags)), ("begin_search", begin), ("find_keys", find)];
    if !spec.note.is_empty() {
        fields.insert(0, ("notes", text(spec.note)));
    }
    map(fields)
}

fn typed(kind: &'static str, spec: Vec<(&'static str, Reply)>) -> Reply {
    map(vec![("type", text(kind)), ("spec", map(spec))])
}

/// `last` counts from the first key on; a negative one counts from the end. A `limit` of 2 takes
/// half of the range.
fn key_range(last: i64, step: u16, limit: usize) -> Reply {
    map(vec![
        ("type", text("range")),
        (
            "spec",
            map(vec![
                ("lastkey", Reply::Integer(last)),
                ("keystep", Reply::Integer(i64::from(step))),
                ("limit", integer(limit)),
            ]),
        ),
    ])
}

fn key_flags(flags: &[KeyFlag]) -> Reply {
    statuses(flags.iter().map(|flag| flag.name()))
}

/// `COMMAND DOCS`: the named commands, or all. Unknown names are left out.
fn docs(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let names = args::rest(args, 2);
    let entry = |command: &'static Command| (text(command.name), document(command));
    if names.is_empty() {
        return Ok(Reply::Map(commands(cx).map(entry).collect()));
    }
    let (mut entries, mut limit) = (Vec::new(), ReplyLimit::new(cx.host.max_reply_bytes()));
    for command in names.iter().filter_map(|name| cx.commands.lookup(name)) {
        let (name, document) = entry(command);
        limit.add_bytes(reply_bytes(&document))?;
        entries.push((name, document));
    }
    Ok(Reply::Map(entries))
}

fn document(command: &'static Command) -> Reply {
    let mut fields = vec![
        ("summary", text(command.summary)),
        ("since", text(command.since)),
        ("group", text(command.group_name())),
        ("complexity", text(command.complexity)),
    ];
    if let Some((since, replacement)) = command.deprecated {
        fields.push(("doc_flags", statuses(["deprecated"])));
        fields.push(("deprecated_since", text(since)));
        fields.push(("replaced_by", text(replacement)));
    }
    if !command.history.is_empty() {
        let change = |(version, change): &Change| Reply::Array(vec![text(version), text(change)]);
        fields.push(("history", Reply::Set(command.history.iter().map(change).collect())));
    }
    if !command.arguments.is_empty() {
        fields.push(("arguments", arguments(command.arguments)));
    }
    if !command.subcommands.is_empty() {
        let entry = |command: &'static Command| (text(command.name), document(command));
        fields.push(("subcommands", Reply::Map(command.subcommands.iter().map(entry).collect())));
    }
    map(fields)
}

fn arguments(list: &'static [Argument]) -> Reply {
    Reply::Array(list.iter().map(document_argument).collect())
}

fn document_argument(argument: &'static Argument) -> Reply {
    let name = if argument.name.is_empty() {
        Cow::Owned(argument.token.to_ascii_lowercase())
    } else {
        Cow::Borrowed(argument.name)
    };
    let mut fields =
        vec![("name", Reply::bulk(name.into_owned())), ("type", text(argument.kind.name()))];
    if let Some(spec) = argument.key_spec {
        fields.push(("key_spec_index", Reply::Integer(i64::from(spec))));
    }
    let texts = [
        ("token", argument.token),
        ("since", argument.since),
        ("deprecated_since", argument.deprecated_since),
    ];
    let given = texts.into_iter().filter(|(_, value)| !value.is_empty());
    fields.extend(given.map(|(name, value)| (name, text(value))));
    let flags = [
        (argument.optional, "optional"),
        (argument.multiple, "multiple"),
        (argument.multiple_token, "multiple_token"),
    ];
    if flags.iter().any(|(set, _)| *set) {
        let set = flags.into_iter().filter_map(|(set, name)| set.then_some(name));
        fields.push(("flags", statuses(set)));
    }
    if matches!(argument.kind, ArgumentKind::OneOf | ArgumentKind::Block) {
        fields.push(("arguments", arguments(argument.members)));
    }
    map(fields)
}

/// The command that `words` call, if it is a valid call with keys.
fn command_with_keys(cx: &SessionCx<'_>, words: &Args) -> Result<&'static Command, CommandError> {
    let (_, command) = cx
        .commands
        .find(words)
        .map_err(|_| CommandError::custom("ERR Invalid command specified"))?;
    if command.keys.iter().all(|spec| spec.flags == [KeyFlag::NotKey]) {
        return Err(CommandError::custom("ERR The command has no key arguments"));
    }
    command.check_arity(words).map_err(|_| {
        CommandError::custom("ERR Invalid number of arguments specified for command")
    })?;
    if keys::keys(command.keys, words).next().is_none() && !command.has(Flag::NoMandatoryKeys) {
        return Err(CommandError::custom("ERR Invalid arguments specified for command"));
    }
    Ok(command)
}

fn get_keys(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let words = args::rest(args, 2);
    let command = command_with_keys(cx, words)?;
    Ok(Reply::Array(keys::keys(command.keys, words).cloned().map(Reply::Bulk).collect()))
}

fn get_keys_and_flags(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let words = args::rest(args, 2);
    let command = command_with_keys(cx, words)?;
    let pairs = command.keys.iter().flat_map(|spec| {
        let flags = command.key_flags.map_or(spec.flags, |in_call| in_call(words));
        let keys = spec.indexes(words).filter_map(|at| words.get(at));
        keys.map(move |key| Reply::Array(vec![Reply::Bulk(key.clone()), key_flags(flags)]))
    });
    Ok(Reply::Array(pairs.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{TestHost, wire};

    fn run(line: &str) -> Result<String, String> {
        let host = TestHost::new();
        host.session(line).map(|reply| wire(&reply)).map_err(|error| error.to_string())
    }

    #[test]
    fn info_has_the_bytes_that_redis_sends() {
        assert_eq!(
            run("command info foo get").as_deref(),
            Ok("*2\r\n$-1\r\n*10\r\n$3\r\nget\r\n:2\r\n*2\r\n+readonly\r\n+fast\r\n\
                :1\r\n:1\r\n:1\r\n*3\r\n+@read\r\n+@string\r\n+@fast\r\n*0\r\n\
                *1\r\n*6\r\n$5\r\nflags\r\n*2\r\n+RO\r\n+access\r\n\
                $12\r\nbegin_search\r\n*4\r\n$4\r\ntype\r\n$5\r\nindex\r\n\
                $4\r\nspec\r\n*2\r\n$5\r\nindex\r\n:1\r\n\
                $9\r\nfind_keys\r\n*4\r\n$4\r\ntype\r\n$5\r\nrange\r\n\
                $4\r\nspec\r\n*6\r\n$7\r\nlastkey\r\n:0\r\n$7\r\nkeystep\r\n:1\r\n\
                $5\r\nlimit\r\n:0\r\n*0\r\n")
        );
    }

    #[test]
    fn docs_name_only_known_commands() {
        assert_eq!(
            run("command docs foo get").as_deref(),
            Ok("*2\r\n$3\r\nget\r\n*10\r\n$7\r\nsummary\r\n\
                $67\r\nReturn the string value of a key, or nil if the key does not exist.\r\n\
                $5\r\nsince\r\n$5\r\n1.0.0\r\n$5\r\ngroup\r\n$6\r\nstring\r\n\
                $10\r\ncomplexity\r\n$4\r\nO(1)\r\n$9\r\narguments\r\n*1\r\n*6\r\n$4\r\nname\r\n\
                $3\r\nkey\r\n$4\r\ntype\r\n$3\r\nkey\r\n$14\r\nkey_spec_index\r\n:0\r\n")
        );
    }

    #[test]
    fn a_million_names_are_too_much_at_once() {
        let mut host = TestHost::new();
        host.max_reply_bytes = 1 << 20;
        let many = format!("command docs{}", " set".repeat(1000));
        assert!(matches!(host.session(&many), Err(CommandError::LimitExceeded)));
        let many = format!("command info{}", " set".repeat(2000));
        assert!(matches!(host.session(&many), Err(CommandError::LimitExceeded)));
    }

    #[test]
    fn keys_of_a_call() {
        let keys = |line: &str| run(&format!("command getkeys {line}"));
        assert_eq!(keys("get a").as_deref(), Ok("*1\r\n$1\r\na\r\n"));
        assert_eq!(keys("mset a 1 b 2").as_deref(), Ok("*2\r\n$1\r\na\r\n$1\r\nb\r\n"));
        assert_eq!(keys("sintercard 1 a").as_deref(), Ok("*1\r\n$1\r\na\r\n"));
        for (line, error) in [
            ("foo a", "ERR Invalid command specified"),
            ("ping a", "ERR The command has no key arguments"),
            ("get a b", "ERR Invalid number of arguments specified for command"),
            ("sintercard 5 a", "ERR Invalid arguments specified for command"),
        ] {
            assert_eq!(keys(line), Err(error.to_owned()), "{line}");
        }
    }

    #[test]
    fn the_list_is_filtered() {
        let names = |line: &str| run(&format!("command list {line}"));
        assert_eq!(names("filterby pattern llen").as_deref(), Ok("*1\r\n$4\r\nllen\r\n"));
        assert_eq!(names("filterby module x").as_deref(), Ok("*0\r\n"));
        assert_eq!(names("filterby aclcat nonsense").as_deref(), Ok("*0\r\n"));
        assert_eq!(names("filterby colour red"), Err("ERR syntax error".to_owned()));
        assert_eq!(names("filterby"), Err("ERR syntax error".to_owned()));
        assert!(names("filterby aclcat sortedset").expect("a list").contains("zadd"));
    }
}
