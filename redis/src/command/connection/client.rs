//! CLIENT: a connection's name and settings, and the list of all connections.
//!
//! Everything that Redis 7.0 has is answered, and SETINFO and NO-TOUCH of 7.2, because client
//! libraries send them on connecting.

use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use neokv_resp::Reply;

use super::{others, tracking};
use crate::command::container::subcommand_help;
use crate::command::declare::{SessionCx, commands, session};
use crate::command::{Args, Command, CommandResult, admin, args};
use crate::error::{CommandError, shown};
use crate::session::ReplyMode;

/// CLIENT.
pub(crate) const COMMANDS: &[Command] = commands! { Connection;
    "client", -2, Container, [], "2.4.0", "Depends on which subcommand is run",
        "Inspect, configure and close connections.",
        subcommands: commands! { Connection;
            "client|caching", 3, session!(tracking::caching), [NoScript Loading Stale], "6.0.0",
                "O(1)",
                "Choose whether the keys of the next command or transaction are tracked.",
                arguments: &[one_of("mode", &[token("YES"), token("NO")])],
                help: &[
                    "CACHING (YES|NO)",
                    "    Tracks the next command's keys in OPTIN mode, or does not in OPTOUT mode.",
                ],
                roles: &[Caching];
            "client|capa", -3, session!(declare_capabilities), [NoScript Loading Stale], "8.0.0",
                "O(N) for N capabilities",
                "Record what the client can handle, for CLIENT LIST.",
                arguments: &[string("capability").multiple()],
                help: &["CAPA <capability> [...]", "    Records REDIRECT, and ignores others."];
            "client|getname", 2, session!(get_name), [NoScript Loading Stale], "2.6.9", "O(1)",
                "Return the name set with CLIENT SETNAME, or nil.",
                help: &["GETNAME", "    Returns the name set with SETNAME, or nil."];
            "client|getredir", 2, session!(tracking::get_redirect), [NoScript Loading Stale],
                "6.0.0", "O(1)",
                "Return the ID that invalidations are redirected to: 0 if none, -1 if off.",
                help: &[
                    "GETREDIR",
                    "    Returns the ID given to REDIRECT: 0 if none, -1 if tracking is off.",
                ];
            "client|help", 2, session!(subcommand_help), [Loading Stale], "5.0.0", "O(1)",
                "List the CLIENT subcommands with their syntax.";
            "client|id", 2, session!(id), [NoScript Loading Stale], "5.0.0", "O(1)",
                "Return this connection's ID, which is unique on this node and among proxies.",
                help: &["ID", "    Returns this connection's unique ID."];
            "client|info", 2, session!(info), [NoScript Loading Stale], "6.2.0", "O(1)",
                "Return the CLIENT LIST entry for this connection.",
                tips: &["nondeterministic_output"],
                help: &["INFO", "    Returns the CLIENT LIST entry for this connection."];
            "client|kill", -3, session!(others::kill), [Admin NoScript Loading Stale], "2.4.0",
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
                            string("yes/no").after("SKIPME").optional(),
                            string("ip").after("IP").optional(),
                            string("name").after("NAME").optional(),
                            string("lib-name").after("LIB-NAME").optional(),
                            string("lib-ver").after("LIB-VER").optional(),
                            integer("db").after("DB").optional(),
                            string("flags").after("FLAGS").optional(),
                            string("capa").after("CAPA").optional(),
                            integer("maxage").after("MAXAGE").optional(),
                            integer("idle").after("IDLE").optional()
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
                    "      The user of the client, as name@namespace if it is a tenant's.",
                    "    * SKIPME (YES|NO)",
                    "      Whether to skip the calling client (default: YES).",
                    "    It also takes the other filters of LIST.",
                ];
            "client|list", -2, session!(others::list), [Admin NoScript Loading Stale], "2.4.0",
                "O(N) for N open connections",
                "Describe the open connections, one per line; with --proxy, those of all stores.",
                arguments: &[
                    one_of("normal_master_replica_pubsub", &[
                        token("NORMAL"), token("MASTER"), token("REPLICA"), token("PUBSUB")
                    ]).after("TYPE").optional().since("5.0.0"),
                    block("id", &[
                        integer("client-id").multiple()
                    ]).after("ID").optional().since("6.2.0"),
                    string("username").after("USER").optional(),
                    string("ip:port").after("ADDR").optional(),
                    string("ip:port").after("LADDR").optional(),
                    string("yes/no").after("SKIPME").optional(),
                    string("ip").after("IP").optional(),
                    string("name").after("NAME").optional(),
                    string("lib-name").after("LIB-NAME").optional(),
                    string("lib-ver").after("LIB-VER").optional(),
                    integer("db").after("DB").optional(),
                    string("flags").after("FLAGS").optional(),
                    string("capa").after("CAPA").optional(),
                    integer("maxage").after("MAXAGE").optional(),
                    integer("idle").after("IDLE").optional()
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
                    "    Describes open connections, one per line. All filters must match:",
                    "    * TYPE (NORMAL|MASTER|REPLICA|PUBSUB)",
                    "      PUBSUB matches subscribers, and NORMAL all other clients.",
                    "    * ID <id> [...]",
                    "      Lists only the connections with these IDs.",
                    "    * ADDR, LADDR, IP, USER, NAME, LIB-NAME, LIB-VER or DB <value>",
                    "      The connection has this value.",
                    "    * FLAGS or CAPA <letters>",
                    "      The connection has all these letters.",
                    "    * NOT-<filter> <value>",
                    "      The opposite of a filter above.",
                    "    * MAXAGE or IDLE <seconds>",
                    "      The connection is at least this old, or idle for at least this long.",
                    "    * SKIPME (YES|NO)",
                    "      Whether to skip the calling client (default: NO).",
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
                "Keep this connection's commands, except TOUCH, from counting as uses of keys.",
                arguments: &[one_of("enabled", &[token("ON"), token("OFF")])],
                help: &[
                    "NO-TOUCH (ON|OFF)",
                    "    When on, only TOUCH counts as a use of a key for eviction.",
                ];
            "client|pause", -3, session!(admin::pause), [Admin NoScript Loading Stale], "2.9.50",
                "O(1)",
                "Hold back all commands, or only writes, for some milliseconds.",
                arguments: &[
                    integer("timeout"),
                    one_of("mode", &[token("WRITE"), token("ALL")]).optional().since("6.2.0")
                ],
                history: &[("6.2.0", "Takes `WRITE` or `ALL`.")],
                help: &["PAUSE <ms> [WRITE|ALL]", "    Holds back all commands, or writes."];
            "client|reply", 3, session!(reply), [NoScript Loading Stale], "3.2.0", "O(1)",
                "Turn replies off or on for this connection, or skip the next one.",
                arguments: &[one_of("on_off_skip", &[token("ON"), token("OFF"), token("SKIP")])],
                help: &[
                    "REPLY (ON|OFF|SKIP)",
                    "    OFF suppresses replies until ON; SKIP suppresses only the next one.",
                ],
                roles: &[NotQueued];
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
            "client|tracking", -3, session!(tracking::tracking), [NoScript Loading Stale], "6.0.0",
                "O(1) plus O(log N) for each of N prefixes",
                "Turn on or off the invalidation messages for a client-side cache.",
                arguments: &[
                    one_of("status", &[token("ON"), token("OFF")]),
                    integer("client-id").after("REDIRECT").optional(),
                    string("prefix").after("PREFIX").optional().multiple().multiple_token(),
                    token("BCAST").optional(), token("OPTIN").optional(),
                    token("OPTOUT").optional(), token("NOLOOP").optional()
                ],
                help: &[
                    "TRACKING (ON|OFF) [options ...]",
                    "    Sends a message when a key changes that this connection has read.",
                    "    * REDIRECT <id>",
                    "      Sends the messages to another connection of the same user.",
                    "    * BCAST [PREFIX <prefix> ...]",
                    "      Reports all keys, or all with these prefixes, whether read or not.",
                    "    * OPTIN, OPTOUT",
                    "      Lets CLIENT CACHING choose which reads count.",
                    "    * NOLOOP",
                    "      Does not report this connection's own writes.",
                ],
                roles: &[Tracks];
            "client|trackinginfo", 2, session!(tracking::info), [NoScript Loading Stale], "6.2.0",
                "O(1)",
                "Return this connection's tracking mode, redirection and prefixes.",
                help: &["TRACKINGINFO", "    Shows the tracking mode, redirection and prefixes."],
                roles: &[Caching];
            "client|unblock", -3, session!(others::unblock), [Admin NoScript Loading Stale],
                "5.0.0", "O(1)",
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
                roles: &[EndsPause];
        };
};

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

/// As in Valkey, unknown capabilities are ignored, so that newer clients can connect.
fn declare_capabilities(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    if args::rest(args, 2).iter().any(|word| args::is(word, "redirect")) {
        cx.session.client.progress.follows_redirects.store(true, Ordering::Relaxed);
    }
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
pub(super) fn either(word: &[u8], one: &str, other: &str) -> Result<bool, CommandError> {
    if args::is(word, one) {
        Ok(true)
    } else if args::is(word, other) {
        Ok(false)
    } else {
        Err(CommandError::Syntax)
    }
}

fn info(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    cx.session.publish();
    let line = cx.host.clients().line(&cx.session.client, Instant::now(), Some("client|info"));
    Ok(Reply::Verbatim("txt", (line + "\n").into()))
}

fn reply(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let word = args::get(args, 2)?;
    let session = &mut *cx.session;
    if args::is(word, "on") {
        session.replies = ReplyMode::On;
    } else if session.client.is_embedded() {
        let text = "ERR an embedded connection waits for every reply, so replies stay on";
        return Err(CommandError::custom(text));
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
