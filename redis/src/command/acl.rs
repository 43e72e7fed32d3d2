//! ACL: managing the users of the client's namespace.
//!
//! [`check`] applies their rules, [`external`] guards the passwords that no rule can remove, and
//! [`file`](mod@file) reads the ACL file of Redis.

pub(crate) mod check;
pub(crate) mod external;
pub mod file;

use std::sync::Arc;

use bytes::Bytes;
use neokv_encoding::catalog::USERS;
use neokv_resp::Reply;
use tokio_rustls::rustls::crypto::ring::default_provider;

use super::container::subcommand_help;
use super::declare::{SessionCx, commands, session};
use super::{Args, Command, CommandResult, args, audit, catalog};
use crate::access::acl::{self, AT, CATEGORIES, DEFAULT, DEFAULT_ID, RuleError, Selector, User};
use crate::access::schema::OPEN_NAMESPACE;
use crate::error::{CommandError, shown};
use crate::keyspace::reply_limit::ReplyLimit;
use crate::number;
use crate::process::identity;

/// ACL.
pub(crate) const COMMANDS: &[Command] = commands! { Server;
    "acl", -2, Container, [], "6.0.0", "Depends on which subcommand is run",
        "Manage the users of this namespace and their permissions.",
        subcommands: commands! { Server;
            "acl|cat", -2, session!(categories), [NoScript Loading Stale], "6.0.0",
                "O(N) for N supported commands",
                "List the command categories, or the commands of one.",
                arguments: &[string("categoryname").optional()],
                help: &["CAT [<category>]", "    Lists the categories, or the commands of one."];
            "acl|deluser", -3, session!(delete), [Admin NoScript Loading Stale], "6.0.0",
                "O(N) for N users",
                "Delete users, and close their connections on all stores.",
                arguments: &[string("username").multiple()],
                help: &["DELUSER <name> [...]", "    Deletes users and closes their connections."],
                roles: &[ForTenants],
                is_secret: Some(|_, at| at > 1);
            "acl|dryrun", -4, session!(dry_run), [Admin NoScript Loading Stale], "7.0.0",
                "O(N) for N rules",
                "Tell whether a user may run a command, without running it.",
                arguments: &[
                    string("username"), string("command"), string("arg").optional().multiple()
                ],
                help: &[
                    "DRYRUN <name> <command> [<arg> ...]",
                    "    Returns OK if the user may run the command, or else the reason.",
                ],
                roles: &[ForTenants],
                is_secret: Some(|_, at| at > 3);
            "acl|genpass", -2, session!(generate), [NoScript Loading Stale], "6.0.0", "O(1)",
                "Return a random password in hexadecimal, of 256 bits by default.",
                arguments: &[integer("bits").optional()],
                help: &["GENPASS [<bits>]", "    Returns a random password; 256 bits by default."];
            "acl|getuser", 3, session!(get), [Admin NoScript Loading Stale], "6.0.0",
                "O(N) for N rules",
                "Show a user's flags, password hashes and rules.",
                arguments: &[string("username")],
                history: &[
                    ("6.2.0", "Shows the channel rules."),
                    ("7.0.0", "Shows selectors, and key and channel patterns as rules."),
                ],
                help: &["GETUSER <name>", "    Shows a user's flags, password hashes and rules."],
                roles: &[ForTenants],
                is_secret: Some(|_, at| at > 1);
            "acl|help", 2, session!(subcommand_help), [Loading Stale], "6.0.0", "O(1)",
                "List the ACL subcommands.";
            "acl|list", 2, session!(list), [Admin NoScript Loading Stale], "6.0.0",
                "O(N) for N users",
                "Describe every user by a line of an ACL file.",
                help: &["LIST", "    Describes every user by a line of an ACL file."],
                roles: &[ForTenants];
            "acl|load", 2, session!(|_, _| Err(CommandError::custom(NO_LOAD))),
                [Admin NoScript Loading Stale], "6.0.0", "O(1)",
                "Not supported; load an ACL file with neoctl import-users.",
                help: &["LOAD", "    Not supported; load an ACL file with neoctl import-users."],
                roles: &[ForTenants];
            "acl|log", -2, session!(log), [Admin NoScript Loading Stale], "6.0.0",
                "O(N) for N entries in the reply",
                "Return or clear the commands and logins that this node has refused.",
                arguments: &[one_of("operation", &[integer("count"), token("RESET")]).optional()],
                help: &[
                    "LOG [<count>|RESET]",
                    "    Returns the latest refusals, 10 by default, or removes all.",
                ],
                roles: &[ForTenants];
            "acl|save", 2, session!(|_, _| Err(CommandError::custom(NO_SAVE))),
                [Admin NoScript Loading Stale], "6.0.0", "O(1)",
                "Not supported, because every change of a user is durable already.",
                help: &["SAVE", "    Not supported; every change is durable already."],
                roles: &[ForTenants];
            "acl|setuser", -3, session!(set), [Admin NoScript Loading Stale], "6.0.0",
                "O(N) for N rules",
                "Create or change a user, durably and on all stores.",
                arguments: &[string("username"), string("rule").optional().multiple()],
                history: &[
                    ("6.2.0", "Takes channel rules."),
                    ("7.0.0", "Takes selectors, and key rules for only reading or writing."),
                ],
                help: &["SETUSER <name> [<rule> ...]", "    Creates a user, or changes its rules."],
                roles: &[ForTenants],
                is_secret: Some(|_, at| at > 1);
            "acl|users", 2, session!(names), [Admin NoScript Loading Stale], "6.0.0",
                "O(N) for N users",
                "List the names of all users.",
                help: &["USERS", "    Lists the names of all users."],
                roles: &[ForTenants];
            "acl|whoami", 2, session!(who_am_i), [NoScript Loading Stale], "6.0.0", "O(1)",
                "Return the name of this connection's user.",
                help: &["WHOAMI", "    Returns the name of this connection's user."];
        };
};

const NO_LOAD: &str = "ERR This instance is not configured to use an ACL file; load one with \
                       neoctl import-users FILE";

const NO_SAVE: &str = "ERR This instance is not configured to use an ACL file, and needs none: \
                       every change is durable already; ACL LIST returns the lines of such a file";

const TOKEN_HAS_ALL: &str = "ERR the user 'default' of a namespace is its token, which keeps all \
                             rights; create another user";

const GENPASS_BITS: &str = "ERR ACL GENPASS argument must be the number of bits for the output \
                            password, a positive number up to 4096";

impl From<RuleError> for CommandError {
    fn from(error: RuleError) -> CommandError {
        CommandError::custom(format!("ERR {error}"))
    }
}

fn set(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let (namespace, commands) = (cx.session.namespace(), cx.commands);
    let name = User::check_name(args::get(args, 2)?);
    let name = name.map_err(|why| CommandError::custom(format!("ERR {why}")))?.to_owned();
    if namespace != OPEN_NAMESPACE && name.contains(AT) {
        return Err(CommandError::custom(format!(
            "ERR a user name cannot contain '{AT}' here, because clients log in as \
             name{AT}namespace"
        )));
    }
    User::check_size(args::rest(args, 3))?;
    let rules = acl::join_selectors(args::rest(args, 3))?;
    let is_protected = cx.host.schema().is_protected(namespace);
    let new = match name.as_str() {
        DEFAULT => User::unchanged_default(is_protected),
        _ => User::new(&name, identity::random().max(DEFAULT_ID + 1)),
    };
    let checked =
        (name == DEFAULT).then(|| external::check_rules(cx.host, namespace, rules.clone()));
    let changed = catalog::audited(cx.host, audit::actor(cx.session), move |catalog| {
        let known = catalog.get(namespace, USERS, &name).map(|record| User::decode(&name, record));
        let user = known.unwrap_or_else(|| new.clone()).with(&rules, commands)?;
        // A record may have had `nopass` before there was `--requirepass` or a token.
        if user == User::unchanged_default(is_protected) || user == User::unchanged_default(false) {
            catalog.remove(namespace, USERS, &name);
        } else if name == DEFAULT && namespace != OPEN_NAMESPACE {
            return Err(CommandError::custom(TOKEN_HAS_ALL));
        } else {
            catalog.insert(namespace, USERS, &name, user.encode());
        }
        Ok(Reply::Ok)
    });
    cx.session.defer(async move {
        if let Some(checked) = checked {
            checked.await?;
        }
        Ok(changed.await?)
    })
}

fn delete(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let (namespace, names) = (cx.session.namespace(), args::rest(args, 2).to_vec());
    if names.iter().any(|name| name == DEFAULT) {
        return Err(CommandError::custom("ERR The 'default' user cannot be removed"));
    }
    catalog::change(cx, move |catalog| {
        let names = names.iter().filter_map(|name| User::check_name(name).ok());
        Ok(Reply::count(names.filter(|name| catalog.remove(namespace, USERS, name)).count() as u64))
    })
}

/// The user of the client's namespace that the third word names.
fn named(cx: &SessionCx<'_>, args: &Args) -> Option<Arc<User>> {
    cx.host.schema().user(cx.session.namespace(), std::str::from_utf8(args.get(2)?).ok()?)
}

fn get(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let Some(user) = named(cx, args) else { return Ok(Reply::Nil) };
    let field = |name: &'static str, value: Reply| (Reply::bulk(name), value);
    let rules = |selector: &Selector| {
        [
            field("commands", Reply::bulk(selector.command_rules().join(&b' '))),
            field("keys", Reply::bulk(selector.key_rules().join(&b' '))),
            field("channels", Reply::bulk(selector.channel_rules().join(&b' '))),
        ]
    };
    let mut fields = vec![
        field("flags", Reply::Set(user.flags().map(Reply::bulk).collect())),
        field("passwords", Reply::Array(user.hashes().map(Reply::bulk).collect())),
    ];
    fields.extend(rules(&user.permissions.root));
    let others = user.permissions.others.iter().map(|it| Reply::Map(rules(it).into()));
    fields.push(field("selectors", Reply::Array(others.collect())));
    Ok(Reply::Map(fields))
}

fn list(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    describe_users(cx, |user| {
        [vec![b"user".to_vec(), user.name.clone().into()], user.rules()].concat().join(&b' ')
    })
}

fn names(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    describe_users(cx, |user| user.name.clone().into())
}

fn describe_users(cx: &SessionCx<'_>, describe: fn(&User) -> Vec<u8>) -> CommandResult {
    let mut limit = ReplyLimit::new(cx.host.max_reply_bytes());
    let users = cx.host.schema().users_of(cx.session.namespace());
    let texts = users.iter().map(|user| describe(user));
    let texts = texts.map(|text| limit.add(text.len()).map(|()| Reply::bulk(text)));
    Ok(Reply::Array(texts.collect::<Result<_, _>>()?))
}

fn who_am_i(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    Ok(Reply::bulk(cx.session.user().map_or(DEFAULT, |user| &user.name).to_owned()))
}

fn dry_run(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let missing = |what: &str, at: usize| {
        let name = shown(args.get(at).map_or(&[], |name: &Bytes| name));
        CommandError::custom(format!("ERR {what} '{name}' not found"))
    };
    let (user, call) = (named(cx, args).ok_or_else(|| missing("User", 2))?, args::rest(args, 3));
    let (_, command) = cx.commands.find(call).map_err(|_| missing("Command", 3))?;
    command.check_arity(call)?;
    Ok(match user.permissions.check(command, call) {
        _ if !check::is_available(command, cx.session.namespace()) => {
            Reply::bulk(check::NOT_FOR_TENANTS)
        }
        Ok(()) => Reply::Ok,
        Err(denial) => Reply::bulk(denial.explain(&user.name, command, call)),
    })
}

/// The optional third word.
fn option(args: &Args) -> Result<Option<&Bytes>, CommandError> {
    match args {
        [_, subcommand, _, _, ..] => Err(CommandError::custom(format!(
            "ERR unknown subcommand or wrong number of arguments for '{}'. Try ACL HELP.",
            shown(subcommand)
        ))),
        _ => Ok(args.get(2)),
    }
}

fn categories(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let bare = |category: &'static str| category.trim_start_matches('@');
    let Some(name) = option(args)? else {
        return Ok(Reply::Array(CATEGORIES.map(|category| Reply::bulk(bare(category))).into()));
    };
    let unknown = || CommandError::custom(format!("ERR Unknown category '{}'", shown(name)));
    let wanted = CATEGORIES.into_iter().find(|it| args::is(name, bare(it))).ok_or_else(unknown)?;
    let members = cx.commands.all().iter().filter(|it| acl::categories(it).any(|it| it == wanted));
    Ok(Reply::Array(members.map(|command| Reply::bulk(command.name)).collect()))
}

fn generate(_: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let bits = option(args)?.map_or(Ok(256), |bits| number::integer(bits))?;
    let bits = usize::try_from(bits).ok().filter(|bits| (1..=4096).contains(bits));
    let bits = bits.ok_or_else(|| CommandError::custom(GENPASS_BITS))?;
    let mut random = vec![0; bits.div_ceil(8)];
    let filled = default_provider().secure_random.fill(&mut random);
    filled.map_err(|_| CommandError::custom("ERR failed to get random bytes from the system"))?;
    let mut digits = hex::encode(random);
    digits.truncate(bits.div_ceil(4));
    Ok(Reply::bulk(digits))
}

fn log(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let (log, namespace) = (&cx.host.services().admin.denials, cx.session.namespace());
    let count = match option(args)? {
        None => 10,
        Some(word) if args::is(word, "reset") => {
            log.reset(namespace);
            return Ok(Reply::Ok);
        }
        Some(count) => usize::try_from(number::integer(count)?).unwrap_or(0),
    };
    Ok(Reply::Array(log.newest(namespace, count)))
}
