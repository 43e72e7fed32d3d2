//! CLIENT: a connection's name and settings, and the list of all connections.
//!
//! Everything that Redis 7.0 has is answered, and SETINFO and NO-TOUCH of 7.2, because client
//! libraries send them on connecting. TRACKING can be switched off, not on.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use neokv_resp::{Reply, parse_integer};

use crate::clients::{Client, Unblock};
use crate::command::container::subcommand_help;
use crate::command::declare::{SessionCx, commands, session};
use crate::command::{Args, Command, CommandResult, admin, args};
use crate::error::{CommandError, shown};
use crate::keyspace::ReplyLimit;
use crate::number;
use crate::session::ReplyMode;

/// CLIENT.
pub const COMMANDS: &[Command] = commands! { Connection;
    "client", -2, Container, [], "2.4.0", "Depends on which subcommand is run",
        "Inspect, configure and close connections.",
        subcommands: commands! { Connection;
            "client|caching", 3, session!(caching), [NoScript Loading Stale], "6.0.0", "O(1)",
                "Always return an error, because key tracking is not supported.",
                arguments: &[one_of("mode", &[token("YES"), token("NO")])],
                help: &[
                    "CACHING (YES|NO)",
                    "    Always fails: key tracking is not supported.",
                ];
            "client|getname", 2, session!(get_name), [NoScript Loading Stale], "2.6.9", "O(1)",
                "Return the name set with CLIENT SETNAME, or nil.",
                help: &["GETNAME", "    Returns the name set with SETNAME, or nil."];
            "client|getredir", 2, session!(get_redirect), [NoScript Loading Stale], "6.0.0", "O(1)",
                "Reply with -1, because key tracking is not supported.",
                help: &[
                    "GETREDIR",
                    "    Always -1: key tracking is not supported.",
                ];
            "client|help", 2, session!(subcommand_help), [Loading Stale], "5.0.0", "O(1)",
                "List the CLIENT subcommands with their syntax.";
            "client|id", 2, session!(id), [NoScript Loading Stale], "5.0.0", "O(1)",
                "Return this connection's ID, which is unique on this node.",
                help: &["ID", "    Returns this connection's ID, which is unique on this node."];
            "client|info", 2, session!(info), [NoScript Loading Stale], "6.2.0", "O(1)",
                "Return the CLIENT LIST entry for this connection.",
                tips: &["nondeterministic_output"],
                help: &["INFO", "    Returns the CLIENT LIST entry for this connection."];
            "client|kill", -3, session!(kill), [Admin NoScript Loading Stale], "2.4.0",
                "O(N) for N open connections",
                "Disconnect the clients that match an address or a set of filters.",
                arguments: &[
                    one_of("filter", &[
                        string("ip:port").deprecated("2.8.12"),
                        one_of("new-format", &[
                            integer("client-id").after("ID").optional().since("2.8.12"),
                            one_of("normal_master_slave_pubsub", &[
                                token("NORMAL"), token("MASTER").since("3.2.0"), token("SLAVE"),
                                token("REPLICA").since("5.0.0"), token("PUBSUB")
                            ]).after("TYPE").optional().since("2.8.12"),
                            string("username").after("USER").optional(),
                            string("ip:port").after("ADDR").optional(),
                            string("ip:port").after("LADDR").optional().since("6.2.0"),
                            string("yes/no").after("SKIPME").optional()
                        ]).multiple()
                    ])
                ],
                history: &[
                    ("2.8.12", "Accepts filters as an alternative to a single address."),
                    ("2.8.12", "Can filter by `ID`."),
                    ("3.2.0", "`TYPE` takes `master`."),
                    ("5.0.0", "`TYPE` takes `replica` as a synonym of `slave`."),
                    ("6.2.0", "Can filter by `LADDR`."),
                ],
                help: &[
                    "KILL <ip:port>",
                    "    Disconnects the client with that remote address.",
                    "KILL <option> <value> [<option> <value> [...]]",
                    "    Disconnects the clients that match every filter and returns the count:",
                    "    * ADDR <ip:port>",
                    "      Remote address of the client.",
                    "    * LADDR <ip:port>",
                    "      Local address that the client connected to.",
                    "    * TYPE (NORMAL|MASTER|REPLICA|PUBSUB)",
                    "      PUBSUB matches subscribers, and NORMAL all other clients.",
                    "    * USER <username>",
                    "      Only the user 'default' is accepted; it matches every client.",
                    "    * SKIPME (YES|NO)",
                    "      Whether to skip the calling client (default: YES).",
                ];
            "client|list", -2, session!(list), [Admin NoScript Loading Stale], "2.4.0",
                "O(N) for N open connections",
                "Describe this node's open connections, one per line.",
                arguments: &[
                    one_of("normal_master_replica_pubsub", &[
                        token("NORMAL"), token("MASTER"), token("REPLICA"), token("PUBSUB")
                    ]).after("TYPE").optional().since("5.0.0"),
                    block("id", &[
                        integer("client-id").multiple()
                    ]).after("ID").optional().since("6.2.0")
                ],
                history: &[
                    ("2.8.12", "Lines include `id`."),
                    ("5.0.0", "Can filter by `TYPE`."),
                    ("6.0.0", "Lines include `user`."),
                    ("6.2.0", "Can filter by `ID`; lines include `laddr`, `redir`, `argv-mem`, \
                     `tot-mem`."),
                    ("7.0.0", "Lines include `rbs`, `rbp`, `multi-mem`, `resp`."),
                    ("7.0.3", "Lines include `ssub`."),
                ],
                tips: &["nondeterministic_output"],
                help: &[
                    "LIST [options ...]",
                    "    Describes open connections, one per line. Takes one filter:",
                    "    * TYPE (NORMAL|MASTER|REPLICA|PUBSUB)",
                    "      PUBSUB matches subscribers, and NORMAL all other clients.",
                    "    * ID <id> [...]",
                    "      Lists only the connections with these IDs.",
                ];
            "client|no-evict", 3, session!(no_evict), [Admin NoScript Loading Stale], "7.0.0",
                "O(1)",
                "Set or clear the 'e' flag shown by CLIENT LIST; it has no other effect.",
                arguments: &[one_of("enabled", &[token("ON"), token("OFF")])],
                help: &[
                    "NO-EVICT (ON|OFF)",
                    "    Sets or clears the 'e' flag in CLIENT LIST; no other effect.",
                ];
            "client|no-touch", 3, session!(no_touch), [NoScript Loading Stale], "7.2.0", "O(1)",
                "Set or clear the 'T' flag shown by CLIENT LIST; it has no other effect.",
                arguments: &[one_of("enabled", &[token("ON"), token("OFF")])],
                help: &[
                    "NO-TOUCH (ON|OFF)",
                    "    Sets or clears the 'T' flag in CLIENT LIST; no other effect.",
                ];
            "client|pause", -3, session!(admin::pause), [Admin NoScript Loading Stale], "2.9.50",
                "O(1)",
                "Hold back this node's commands, or only its writes, for some milliseconds.",
                arguments: &[
                    integer("timeout"),
                    one_of("mode", &[token("WRITE"), token("ALL")]).optional().since("6.2.0")
                ],
                history: &[("6.2.0", "Takes `WRITE` or `ALL`.")],
                help: &["PAUSE <ms> [WRITE|ALL]", "    Holds back all commands, or writes."],
                level: APPLICATIONS;
            "client|reply", 3, session!(reply), [NoScript Loading Stale], "3.2.0", "O(1)",
                "Turn replies off or on for this connection, or skip the next one.",
                arguments: &[one_of("on_off_skip", &[token("ON"), token("OFF"), token("SKIP")])],
                help: &[
                    "REPLY (ON|OFF|SKIP)",
                    "    OFF suppresses replies until ON; SKIP suppresses only the next one.",
                ],
                +roles: &[NotQueued];
            "client|setinfo", 4, session!(set_info), [NoScript Loading Stale], "7.2.0", "O(1)",
                "Record the client library's name or version for CLIENT LIST.",
                arguments: &[
                    one_of("attr", &[
                        string("libname").after("LIB-NAME"), string("libver").after("LIB-VER")
                    ])
                ],
                tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
                help: &[
                    "SETINFO <option> <value>",
                    "    Records the client library's LIB-NAME or LIB-VER for CLIENT LIST.",
                ];
            "client|setname", 3, session!(set_name), [NoScript Loading Stale], "2.6.9", "O(1)",
                "Name this connection in CLIENT LIST; an empty string clears the name.",
                arguments: &[string("connection-name")],
                help: &["SETNAME <name>", "    Names this connection in CLIENT LIST."];
            "client|tracking", -3, session!(tracking), [NoScript Loading Stale], "6.0.0", "O(1)",
                "Accept OFF and reject ON, because key tracking is not supported.",
                arguments: &[
                    one_of("status", &[token("ON"), token("OFF")]),
                    integer("client-id").after("REDIRECT").optional(),
                    string("prefix").after("PREFIX").optional().multiple().multiple_token(),
                    token("BCAST").optional(), token("OPTIN").optional(),
                    token("OPTOUT").optional(), token("NOLOOP").optional()
                ],
                help: &[
                    "TRACKING OFF",
                    "    OFF has no effect. ON fails because key tracking is not supported.",
                ];
            "client|trackinginfo", 2, session!(tracking_info), [NoScript Loading Stale], "6.2.0",
                "O(1)",
                "Report the key tracking state, which is always off.",
                help: &["TRACKINGINFO", "    Shows the tracking status, which is always off."];
            "client|unblock", -3, session!(unblock), [Admin NoScript Loading Stale], "5.0.0",
                "O(1)",
                "End another client's wait in a blocking command; returns 1 if it was blocked.",
                arguments: &[
                    integer("client-id"),
                    one_of("timeout_error", &[token("TIMEOUT"), token("ERROR")]).optional()
                ],
                help: &[
                    "UNBLOCK <clientid> [TIMEOUT|ERROR]",
                    "    Ends a blocked client's wait, as a timeout (the default) or an error.",
                ];
            "client|unpause", 2, session!(admin::unpause), [Admin NoScript Loading Stale], "6.2.0",
                "O(N) for N waiting clients", "End a CLIENT PAUSE before its time is over.",
                help: &["UNPAUSE", "    Ends a pause."],
                level: APPLICATIONS,
                +roles: &[EndsPause];
        };
};

fn caching(_: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    Err(CommandError::custom(
        "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or \
         OPTOUT mode enabled",
    ))
}

/// No client redirects to another: -1.
fn get_redirect(_: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    Ok(Reply::Integer(-1))
}

fn id(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    Ok(Reply::count(cx.session.client.id))
}

/// Checks that a name has no blanks and nothing unprintable, which would break the lines of CLIENT
/// LIST.
pub(super) fn check_text(text: &[u8], what: &str) -> Result<(), CommandError> {
    if text.iter().all(u8::is_ascii_graphic) {
        return Ok(());
    }
    Err(CommandError::custom(format!(
        "ERR {what} cannot contain spaces, newlines or special characters."
    )))
}

/// Sets the connection's name; the empty one removes it. The bytes are copied: an argument shares
/// the read buffer.
pub(super) fn rename(cx: &mut SessionCx<'_>, name: &Bytes) -> Result<(), CommandError> {
    cx.session.reserve_name(|names| &names.name, name)?;
    cx.session.set_name(name);
    Ok(())
}

fn set_name(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let name = args::get(args, 2)?;
    check_text(name, "Client names")?;
    rename(cx, name)?;
    Ok(Reply::Ok)
}

fn get_name(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    let name = cx.session.client.names().name;
    Ok(if name.is_empty() { Reply::Nil } else { Reply::Bulk(name) })
}

fn no_evict(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let on = switch(args)?;
    cx.session.client.set_no_evict(on);
    Ok(Reply::Ok)
}

fn no_touch(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let on = switch(args)?;
    cx.session.client.set_no_touch(on);
    Ok(Reply::Ok)
}

fn set_info(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let (option, value) = (args::get(args, 2)?, args::get(args, 3)?);
    if args::is(option, "lib-name") {
        check_text(value, "lib-name")?;
        cx.session.reserve_name(|names| &names.lib_name, value)?;
        cx.session.client.rename(|names| names.lib_name = Bytes::copy_from_slice(value));
    } else if args::is(option, "lib-ver") {
        check_text(value, "lib-ver")?;
        cx.session.reserve_name(|names| &names.lib_ver, value)?;
        cx.session.client.rename(|names| names.lib_ver = Bytes::copy_from_slice(value));
    } else {
        let option = shown(option);
        return Err(CommandError::custom(format!("ERR Unrecognized option '{option}'")));
    }
    Ok(Reply::Ok)
}

/// ON or OFF as the third word.
fn switch(args: &Args) -> Result<bool, CommandError> {
    either(args::get(args, 2)?, "on", "off")
}

/// Whether a word is the first of two.
fn either(word: &[u8], one: &str, other: &str) -> Result<bool, CommandError> {
    if args::is(word, one) {
        Ok(true)
    } else if args::is(word, other) {
        Ok(false)
    } else {
        Err(CommandError::Syntax)
    }
}

fn info(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    let line = cx.host.clients().line(&cx.session.client, Instant::now(), Some("client|info"));
    Ok(Reply::Verbatim("txt", (line + "\n").into()))
}

/// The type of clients that a word names.
fn client_type(name: &[u8]) -> Result<&'static str, CommandError> {
    let mut types = ["normal", "pubsub", "slave", "replica", "master"].into_iter();
    let unknown = || CommandError::custom(format!("ERR Unknown client type '{}'", shown(name)));
    types.find(|known| args::is(name, known)).ok_or_else(unknown)
}

fn type_of(client: &Client) -> &'static str {
    if client.is_subscribed() { "pubsub" } else { "normal" }
}

fn list(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let clients = cx.host.clients();
    let chosen: Vec<Arc<Client>> = match args::rest(args, 2) {
        [] => clients.all(),
        [option, kind] if args::is(option, "type") => {
            let kind = client_type(kind)?;
            clients.all().into_iter().filter(|client| type_of(client) == kind).collect()
        }
        [option, ids @ ..] if args::is(option, "id") && !ids.is_empty() => {
            let id = |text: &Bytes| {
                number::integer(text).map_err(|_| CommandError::custom("ERR Invalid client ID"))
            };
            let ids = ids.iter().map(id).collect::<Result<Vec<_>, _>>()?;
            let known = ids.into_iter().filter_map(|id| clients.get(u64::try_from(id).ok()?));
            known.collect()
        }
        _ => return Err(CommandError::Syntax),
    };
    let now = Instant::now();
    let me = cx.session.client.id;
    // An id may be given a million times.
    let (mut text, mut limit) = (String::new(), ReplyLimit::new(cx.host.max_reply_bytes()));
    for client in &chosen {
        let line = clients.line(client, now, (client.id == me).then_some("client|list"));
        limit.add(line.len())?;
        text.push_str(&line);
        text.push('\n');
    }
    Ok(Reply::Verbatim("txt", text.into()))
}

/// Which clients CLIENT KILL means. All conditions must hold.
struct KillFilter<'a> {
    id: Option<u64>,
    peer: Option<&'a Bytes>,
    local: Option<&'a Bytes>,
    kind: Option<&'static str>,
    skip_me: bool,
}

impl<'a> KillFilter<'a> {
    fn parse(options: &'a Args) -> Result<KillFilter<'a>, CommandError> {
        let mut filter =
            KillFilter { id: None, peer: None, local: None, kind: None, skip_me: true };
        if !options.len().is_multiple_of(2) {
            return Err(CommandError::Syntax);
        }
        for (option, value) in args::pairs(options, 0) {
            if args::is(option, "id") {
                let id =
                    parse_integer(value).and_then(|id| u64::try_from(id).ok()).filter(|id| *id > 0);
                let wrong = || CommandError::custom("ERR client-id should be greater than 0");
                filter.id = Some(id.ok_or_else(wrong)?);
            } else if args::is(option, "type") {
                filter.kind = Some(client_type(value)?);
            } else if args::is(option, "addr") {
                filter.peer = Some(value);
            } else if args::is(option, "laddr") {
                filter.local = Some(value);
            } else if args::is(option, "user") {
                check_user(value)?;
            } else if args::is(option, "skipme") {
                filter.skip_me = either(value, "yes", "no")?;
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(filter)
    }

    fn include(&self, client: &Client) -> bool {
        let at = |wanted: Option<&Bytes>, address: SocketAddr| {
            wanted.is_none_or(|wanted| wanted == address.to_string().as_bytes())
        };
        self.kind.is_none_or(|kind| kind == type_of(client))
            && self.id.is_none_or(|id| id == client.id)
            && at(self.peer, client.peer)
            && at(self.local, client.local)
    }
}

fn check_user(name: &[u8]) -> Result<(), CommandError> {
    if name == b"default" {
        return Ok(());
    }
    Err(CommandError::custom(format!("ERR No such user '{}'", shown(name))))
}

fn kill(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    if let [_, _, address] = args {
        let filter =
            KillFilter { id: None, peer: Some(address), local: None, kind: None, skip_me: false };
        return match kill_all(cx, &filter) {
            0 => Err(CommandError::custom("ERR No such client")),
            _ => Ok(Reply::Ok),
        };
    }
    let filter = KillFilter::parse(args::rest(args, 2))?;
    Ok(Reply::count(kill_all(cx, &filter)))
}

/// Ends the connections that `filter` means, this one after its reply. Returns how many.
fn kill_all(cx: &mut SessionCx<'_>, filter: &KillFilter<'_>) -> u64 {
    let me = cx.session.client.id;
    let mut killed = 0u64;
    for client in cx.host.clients().all() {
        if !filter.include(&client) || (client.id == me && filter.skip_me) {
            continue;
        }
        // This connection ends after its reply.
        let first = if client.id == me {
            !std::mem::replace(&mut cx.session.closing, true)
        } else {
            client.kill()
        };
        killed += u64::from(first);
    }
    killed
}

fn reply(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let word = args::get(args, 2)?;
    let session = &mut *cx.session;
    if args::is(word, "on") {
        session.replies = ReplyMode::On;
    } else if args::is(word, "off") {
        session.replies = ReplyMode::Off;
    } else if args::is(word, "skip") {
        if session.replies != ReplyMode::Off {
            session.replies = ReplyMode::SkipNext;
        }
    } else {
        return Err(CommandError::Syntax);
    }
    Ok(Reply::Ok)
}

fn unblock(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let how = match args::rest(args, 3) {
        [] => Unblock::Timeout,
        [word] if args::is(word, "timeout") => Unblock::Timeout,
        [word] if args::is(word, "error") => Unblock::Error,
        [_] => {
            return Err(CommandError::custom(
                "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR",
            ));
        }
        _ => return Err(CommandError::Syntax),
    };
    let id = u64::try_from(number::integer(args::get(args, 2)?)?).ok();
    let client = id.and_then(|id| cx.host.clients().get(id));
    Ok(Reply::Integer(client.is_some_and(|client| client.unblock(how)).into()))
}

fn tracking(_: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    if switch(args)? {
        return Err(CommandError::custom(
            "ERR client-side caching is not supported by this server",
        ));
    }
    Ok(Reply::Ok)
}

fn tracking_info(_: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    let fields = [
        ("flags", Reply::Set(vec![Reply::bulk("off")])),
        ("redirect", Reply::Integer(-1)),
        ("prefixes", Reply::Array(Vec::new())),
    ];
    Ok(Reply::Map(fields.into_iter().map(|(field, value)| (Reply::bulk(field), value)).collect()))
}
