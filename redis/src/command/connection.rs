//! Commands about the connection itself: PING, HELLO, AUTH, SELECT, CLIENT, RESET, QUIT and their
//! like.
//!
//! They read and change the [`Session`](crate::session::Session), never the keyspace, and answer
//! without leaving the connection's task. Some differ from Redis on purpose:
//!
//! * Where there may be tenants, a [`refused`] login logs the client out.
//! * A refused SELECT holds the commands behind it off.
//! * READONLY, READWRITE and ASKING are accepted also without `--cluster-mode`, because clients
//!   that found CLUSTER working send them on their own.
//!
//! CLIENT is a file of its own, [`mod@client`].

pub mod client;
mod filter;
pub(crate) mod others;
pub(crate) mod protected;
pub(crate) mod refused;
pub(crate) mod tracking;

use std::time::Duration;

use bytes::Bytes;
use neokv_resp::{Protocol, Reply};

use super::acl::check;
use super::declare::{SessionCx, commands, session};
use super::{Args, Command, CommandResult, args};
use crate::error::{CommandError, shown};
use crate::number;
use crate::process::clock;

/// The connection's commands. CLIENT is in [`mod@client`].
pub(crate) const COMMANDS: &[Command] = commands! { Connection;
    "ping", -1, session!(ping), [Fast], "1.0.0", "O(1)",
        "Reply with PONG, or with the message if there is one.",
        arguments: &[string("message").optional()],
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        roles: &[ForSubscribers, IgnoresWrites],
        in_script: Some(|_, args| pong(args));
    "echo", 2, session!(|_, args| pong(args)), [Loading Stale Fast], "1.0.0", "O(1)",
        "Echo the given message back to the client.",
        arguments: &[string("message")],
        roles: &[IgnoresWrites],
        in_script: Some(|_, args| pong(args));
    "hello", -1, session!(hello), [NoScript Loading Stale Fast NoAuth AllowBusy], "6.0.0", "O(1)",
        "Select RESP2 or RESP3, optionally authenticate, and return server details.",
        arguments: &[
            block("arguments", &[
                integer("protover"),
                block("username_password", &[
                    string("username"), string("password")
                ]).after("AUTH").optional(), string("clientname").after("SETNAME").optional()
            ]).optional()
        ],
        history: &[
            ("6.2.0", "`HELLO` without arguments is valid and keeps the current protocol."),
        ],
        roles: &[NotQueued],
        is_secret: Some(follows_auth);
    "auth", -2, session!(auth), [NoScript Loading Stale Fast NoAuth AllowBusy], "1.0.0",
        "O(N) for N namespaces",
        "Authenticate as an ACL user, or with the server password or a namespace token.",
        arguments: &[string("username").optional().since("6.0.0"), string("password")],
        history: &[("6.0.0", "A user name may precede the password.")],
        roles: &[NotQueued],
        is_secret: Some(|_, at| at > 0);
    "quit", -1, session!(quit), [NoScript Loading Stale Fast NoAuth AllowBusy], "1.0.0", "O(1)",
        "Reply with OK, then disconnect.",
        roles: &[Resets, ForSubscribers];
    "reset", 1, session!(reset), [NoScript Loading Stale Fast NoAuth AllowBusy], "6.2.0", "O(1)",
        "Restore this connection's initial state, including its authentication.",
        roles: &[Resets, ForSubscribers];
    "select", 2, session!(select), [Loading Stale Fast], "1.0.0", "O(1)",
        "Switch this connection to one of the databases 0 to 15.",
        arguments: &[integer("index")],
        roles: &[Selects];
    "readonly", 1, session!(readonly), [Loading Stale Fast], "3.0.0", "O(1)",
        "Let followers serve this connection's reads.",
        categories: &["@connection"],
        group: CommandGroup::Cluster;
    "readwrite", 1, session!(readwrite), [Loading Stale Fast], "3.0.0", "O(1)",
        "Undo READONLY, so that this connection's reads go to leaders.",
        categories: &["@connection"],
        group: CommandGroup::Cluster;
    "asking", 1, session!(asking), [Fast], "3.0.0", "O(1)",
        "Let this node accept the next command even if it is a follower of the key's Region.",
        categories: &["@connection"],
        group: CommandGroup::Cluster,
        roles: &[Asks];
    "time", 1, session!(time), [Loading Stale Fast], "2.6.0", "O(1)",
        "Return this node's clock as Unix seconds and microseconds.",
        tips: &["nondeterministic_output"],
        group: CommandGroup::Server,
        in_script: Some(|now_ms, _| Ok(time_reply(Duration::from_millis(now_ms))));
};

fn ping(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    // As in Redis, so that a health check by PING keeps clients away.
    if cx.host.schema().is_loading() {
        return Err(CommandError::custom(crate::access::schema::LOADING));
    }
    // Programs detect a runaway script this way. A store of a cluster serves its other Regions, so
    // it must not fail a health check.
    if cx.host.services().peers.stands_alone() {
        cx.host.services().scripts.check_none_busy(cx.session.namespace())?;
    }
    // A subscriber of RESP2 expects every reply in the shape of a message.
    let is_subscriber = cx.session.is_subscribed() && cx.session.protocol == Protocol::Resp2;
    match args {
        [_] | [_, _] if is_subscriber => {
            let message = args.get(1).cloned().unwrap_or_default();
            Ok(Reply::Array(vec![Reply::bulk("pong"), Reply::Bulk(message)]))
        }
        _ => pong(args),
    }
}

/// The reply to PING, or to ECHO.
fn pong(args: &Args) -> CommandResult {
    match args {
        [_] => Ok(Reply::simple("PONG")),
        [_, message] => Ok(Reply::Bulk(message.clone())),
        _ => Err(CommandError::WrongArity("ping")),
    }
}

/// Whether a word of HELLO is the user name or the password after AUTH.
fn follows_auth(args: &Args, at: usize) -> bool {
    args.get(at.saturating_sub(2)..at).unwrap_or_default().iter().any(|it| args::is(it, "AUTH"))
}

/// What HELLO asks for.
#[derive(Default)]
struct Handshake<'a> {
    protocol: Option<Protocol>,
    credentials: Option<(&'a Bytes, &'a Bytes)>,
    name: Option<&'a Bytes>,
}

impl<'a> Handshake<'a> {
    /// `HELLO [protover [AUTH username password] [SETNAME clientname]]`
    fn parse(args: &'a Args) -> Result<Handshake<'a>, CommandError> {
        let mut handshake = Handshake::default();
        let Some(version) = args.get(1) else { return Ok(handshake) };
        handshake.protocol = Some(match number::integer(version) {
            Ok(2) => Protocol::Resp2,
            Ok(3) => Protocol::Resp3,
            Ok(_) => return Err(CommandError::custom("NOPROTO unsupported protocol version")),
            Err(_) => {
                return Err(CommandError::custom(
                    "ERR Protocol version is not an integer or out of range",
                ));
            }
        });
        let mut rest = args::rest(args, 2);
        loop {
            rest = match rest {
                [] => return Ok(handshake),
                [option, user, password, rest @ ..] if args::is(option, "auth") => {
                    handshake.credentials = Some((user, password));
                    rest
                }
                [option, name, rest @ ..] if args::is(option, "setname") => {
                    client::check_text(name, "Client names")?;
                    handshake.name = Some(name);
                    rest
                }
                [option, ..] => {
                    let option = shown(option);
                    return Err(CommandError::custom(format!(
                        "ERR Syntax error in HELLO option '{option}'"
                    )));
                }
            };
        }
    }
}

fn hello(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let handshake = Handshake::parse(args)?;
    if let Some((user, password)) = handshake.credentials {
        authenticate(cx, "hello", user, password)?;
    }
    if !cx.session.is_authenticated() {
        protected::check_anonymous(cx.host, cx.session)?;
        return Err(CommandError::custom(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the \
             HELLO AUTH <user> <pass> option can be used to authenticate the client and select \
             the RESP protocol version at the same time",
        ));
    }
    if let Some(name) = handshake.name {
        client::rename(cx, name)?;
    }
    if let Some(protocol) = handshake.protocol {
        cx.session.set_protocol(protocol);
    }
    let session = &*cx.session;
    let is_sentinel = session.client.is_for_sentinel;
    let mode = match cx.host.settings().config.cluster_mode {
        _ if is_sentinel => "sentinel",
        true => "cluster",
        false => "standalone",
    };
    let role = if super::sentinel::replica_of(cx.host).is_some() { "replica" } else { "master" };
    let fields = [
        ("server", Reply::bulk("redis")),
        ("version", Reply::bulk(cx.host.settings().config.redis_version)),
        ("proto", Reply::Integer(i64::from(session.protocol.version()))),
        ("id", Reply::count(session.client.id)),
        ("mode", Reply::bulk(mode)),
        ("role", Reply::bulk(role)),
        ("modules", super::module::available(cx)),
    ];
    let fields = fields.into_iter().filter(|(field, _)| !is_sentinel || *field != "role");
    Ok(Reply::Map(fields.map(|(field, value)| (Reply::bulk(field), value)).collect()))
}

/// The user name with which a tool asks which process it has reached, before it sends a password.
/// AUTH refuses it and names the process id.
pub const IDENTIFY_USER: &str = "neoctl:identify";

fn auth(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    match args {
        [_, password] => {
            if !cx.host.schema().has_secrets() {
                return Err(CommandError::custom(
                    "ERR AUTH <password> called without any password configured for the default \
                     user. Are you sure your configuration is correct?",
                ));
            }
            authenticate(cx, "auth", b"default", password)?;
        }
        [_, user, password] => authenticate(cx, "auth", user, password)?,
        _ => return Err(CommandError::Syntax),
    }
    Ok(Reply::Ok)
}

/// Checks user and password, or a token: it decides the namespace of the client's keys. The
/// connection decides what becomes of a client that is [`refused`].
fn authenticate(
    cx: &mut SessionCx<'_>,
    command: &str,
    user: &[u8],
    secret: &[u8],
) -> Result<(), CommandError> {
    if user == IDENTIFY_USER.as_bytes() {
        return Err(CommandError::custom(format!("WRONGPASS process_id:{}", std::process::id())));
    }
    let schema = cx.host.schema();
    // First, because the users may be replaced and become fresh during the login.
    let is_fresh = schema.are_users_fresh();
    let grant = schema.admit(user, secret);
    // A stale catalog may lack the user or its new password, as well as have a revoked one.
    let is_known = grant.as_ref().map_or(user == b"default", |grant| grant.user.is_none());
    if !is_known && !is_fresh {
        return Err(crate::catalog::stale());
    }
    let Some(grant) = grant else {
        check::log_failed_login(cx.host, cx.session, user, command);
        let text = "WRONGPASS invalid username-password pair or user is disabled.";
        return Err(CommandError::custom(text));
    };
    protected::check_login(cx.host, cx.session, &grant)?;
    if !cx.session.client.try_set_tenant(grant.namespace) {
        // Commands that the client has sent already must not run in another namespace.
        cx.session.closing = true;
        cx.host.stats().tenants.update(grant.namespace, |it| it.rejected_connections += 1);
        return Err(CommandError::custom("ERR max number of clients reached for this namespace"));
    }
    // A change of the namespace ends the subscriptions by itself. A client whose token was revoked
    // has no namespace any more, but its subscriptions still do.
    let subscribed_in = cx.session.subscriber.as_ref().map(|it| it.namespace());
    if grant.namespace == subscribed_in.unwrap_or(cx.session.namespace()) {
        check::stop_listening_unless_allowed(cx.session, grant.user.as_deref());
    }
    cx.session.client.login.set(grant.named_user().map(|named| (named.id, user)));
    cx.session.authenticate(grant);
    Ok(())
}

fn quit(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    cx.session.closing = true;
    Ok(Reply::Ok)
}

fn reset(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    let grant = protected::initial_grant(cx.host, &cx.session.client);
    let grant = grant.filter(|_| !cx.session.needs_login);
    cx.session.reset(grant);
    Ok(Reply::simple("RESET"))
}

/// A refused SELECT keeps this connection's commands away from the keys until another one succeeds:
/// the client, which may have sent them already, means a database that is not there.
fn select(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let selected = cx.host.services().select(cx.session.namespace(), args::get(args, 1)?);
    cx.session.no_database = selected.is_err();
    cx.session.select(selected?);
    Ok(Reply::Ok)
}

fn readonly(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    cx.session.set_readonly(true);
    Ok(Reply::Ok)
}

fn readwrite(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    cx.session.set_readonly(false);
    Ok(Reply::Ok)
}

fn asking(cx: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    cx.session.asking = true;
    Ok(Reply::Ok)
}

/// Seconds since 1970, and the microseconds of the current second.
fn time(_: &mut SessionCx<'_>, _: &Args) -> CommandResult {
    Ok(time_reply(clock::since_epoch()))
}

fn time_reply(now: Duration) -> Reply {
    let parts = [now.as_secs(), now.subsec_micros().into()];
    Reply::Array(parts.map(|part| Reply::bulk(part.to_string())).into())
}
