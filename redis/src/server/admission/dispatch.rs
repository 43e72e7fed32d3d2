//! Whether a command may run: the checks between its bytes and its handler, in Redis's order.
//!
//! ```text
//! known? ─ arity? ─ logged in? ─ permitted? ─ a database? ─ quota? ─► Call
//!   │        │          │            │            │           │
//!   └────────┴──────────┴────────────┴────────────┴───────────┴──► Refusal
//! ```
//!
//! A command that may run is then routed to the Region of its keys:
//! [`routing`](crate::server::routing). Whether the disk has space is asked after that
//! ([`checks`](crate::server::leader::checks)): a client whose key is elsewhere must hear so,
//! also from a store that is full.

use bytes::{BufMut, Bytes, BytesMut};
use neokv_encoding::slot::slot_of;
use neokv_resp::Protocol;

use crate::access::schema::LOADING;
use crate::catalog;
use crate::command::acl::check::{NOT_FOR_TENANTS, authorize, is_available};
use crate::command::connection::{protected, refused};
use crate::command::declare::{CommandGroup, Flag, NotFound, Role};
use crate::command::{Args, Command, Handler, args, nested, sentinel, table};
use crate::error::{CommandError, shown};
use crate::session::Session;
use crate::session::queue::{Queue, Watched};
use crate::state::feed::ONLY_XREAD;
use crate::state::host::Host;

/// The reply to a client that has not authenticated.
pub(super) const NOAUTH: &str = "NOAUTH Authentication required.";

/// How much of an unknown command is repeated to its sender, in bytes.
const PREVIEW: usize = 128;

/// A command that may run.
#[derive(Clone, Copy)]
pub struct Call {
    /// Its declaration.
    pub command: &'static Command,
    /// Its position in the table, under which it is counted.
    pub position: usize,
}

/// Why a command may not run. [`Refusal::write`] is the reply.
#[derive(Debug, PartialEq, Eq)]
pub enum Refusal {
    /// There is no such command.
    Unknown,
    /// Any other reason, with its code.
    Error {
        /// Where the refused command is counted, if it is in the table.
        position: Option<usize>,
        /// The text of the reply.
        text: String,
    },
}

/// The reply to a command about keys while no database is selected.
pub(crate) const NO_DATABASE: &str =
    "ERR command not executed because the last SELECT failed; send SELECT 0 to continue";

/// Commands of Redis that are refused with advice.
const UNSUPPORTED: &[(&str, &str)] = &[
    (
        "the log is trimmed automatically; for a copy of the data, use BGSAVE or neoctl backup \
         create",
        "bgrewriteaof",
    ),
    (
        "Redis replication is not supported; copy data with neoctl import or neoctl export",
        "psync replicaof slaveof",
    ),
    (
        "this search command is not supported; see docs/search.md",
        "ft.add ft.config ft.del ft.dictadd ft.dictdel ft.dictdump ft.drop ft.explain \
         ft.explaincli ft.get ft.hybrid ft.mget ft.profile ft.spellcheck ft.sugadd ft.sugdel \
         ft.sugget ft.suglen ft.syndump ft.synupdate",
    ),
];

/// What the checks depend on besides the session.
#[derive(Clone, Copy)]
pub(crate) struct ServerState<'a> {
    /// The active format level.
    pub(crate) level: u32,
    /// Whether a backup is being restored.
    pub(crate) is_loading: bool,
    /// Whether the store was sure of its users and tokens when the command had arrived.
    pub(crate) has_lease: bool,
    /// Without it, a user with rules may run nothing.
    pub(crate) host: Option<&'a dyn Host>,
}

/// Finds the command that `args` calls, and checks whether it may run on a server in this state.
pub(crate) fn resolve(
    state: ServerState<'_>,
    session: &mut Session,
    args: &Args,
) -> Result<Call, Refusal> {
    check(state, session, args).map_err(|refusal| abort_transaction(session, args, refusal))
}

/// A refused command dooms the open transaction; a refused EXEC also ends it.
#[cold]
fn abort_transaction(session: &mut Session, args: &Args, refusal: Refusal) -> Refusal {
    match refusal {
        Refusal::Error { position, text }
            if table::find_logged(args).is_some_and(|it| it.is(Role::RunsTransaction)) =>
        {
            session.queue = None;
            session.unwatch();
            Refusal::Error { position, text: discarded(&text) }
        }
        other => {
            session.queue.iter_mut().for_each(Queue::abort);
            other
        }
    }
}

/// The reply to an EXEC that was refused with this error.
pub(crate) fn discarded(error: &str) -> String {
    let why = error.strip_prefix("ERR ").unwrap_or(error);
    format!("EXECABORT Transaction discarded because of: {why}")
}

fn check(state: ServerState<'_>, session: &mut Session, args: &Args) -> Result<Call, Refusal> {
    let (position, command) = match table::find(args) {
        Ok(found) => found,
        Err(NotFound::Command) => return Err(unlisted(session, args)),
        Err(NotFound::Subcommand { position, container }) => {
            let text = unknown_subcommand(container, args);
            return Err(Refusal::Error { position: Some(position), text });
        }
    };
    let refuse = |text: String| Refusal::Error { position: Some(position), text };
    if session.client.is_for_sentinel
        && let Some(text) = sentinel::port::refusal(command)
    {
        return Err(refuse(text));
    }
    // A wrong number of arguments is refused before a missing password, as in Redis.
    command.check_arity(args).map_err(|error| refuse(error.to_string()))?;
    if !session.is_authenticated() && !is_for_anyone(command, session) {
        return Err(refuse(not_logged_in(state, session)));
    }
    if !is_available(command, session.namespace()) {
        return Err(refuse(format!("NOPERM {NOT_FOR_TENANTS}")));
    }
    if !state.has_lease && needs_lease(command, session) {
        return Err(refuse(catalog::stale().to_string()));
    }
    if let Some(user) = session.user() {
        let host = state.host.ok_or_else(|| refuse(NOAUTH.to_owned()))?;
        authorize(host, (session, user), (command, args), command)
            .map_err(|error| refuse(error.to_string()))?;
    }
    if session.is_subscribed()
        && session.protocol == Protocol::Resp2
        && !command.is(Role::ForSubscribers)
    {
        return Err(refuse(format!(
            "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET \
             are allowed in this context",
            command.name
        )));
    }
    command.check_level(state.level).map_err(|error| refuse(error.to_string()))?;
    if state.is_loading && touches_keys(command) {
        return Err(refuse(LOADING.to_owned()));
    }
    if misuses_feed(state, session, command, args) {
        return Err(refuse(ONLY_XREAD.to_owned()));
    }
    if session.no_database
        && session.queue.is_none()
        && !matches!(command.handler, Handler::Session(_))
    {
        return Err(refuse(NO_DATABASE.to_owned()));
    }
    // Before it reaches the queue, so that it ends like every other login that is refused.
    if session.queue.is_some() && refused::is_login(args) {
        return Err(refuse(nested::not_in_transaction(command.name)));
    }
    // Last, because what is refused here is not taken out of the quota.
    if let Some(quota) = session.quota() {
        let begun = super::quota::charge(quota, command, args).map_err(|it| refuse(it.to_string()));
        if begun.is_err() && command.is(Role::Watches) {
            note_refused_watch(session, args);
        }
        begun?;
    }
    Ok(Call { command, position })
}

/// Whether a client without a grant may run a command. One that was logged out in a transaction
/// must leave that before it can log in.
#[cold]
fn is_for_anyone(command: &Command, session: &Session) -> bool {
    command.has(Flag::NoAuth) || session.queue.is_some() && command.is(Role::DiscardsTransaction)
}

/// The reply to a client without a grant.
#[cold]
fn not_logged_in(state: ServerState<'_>, session: &mut Session) -> String {
    let denied = state.host.and_then(|host| protected::check_anonymous(host, session).err());
    denied.map_or_else(|| NOAUTH.to_owned(), |error| error.to_string())
}

/// The error for a subcommand that its container lacks.
fn unknown_subcommand(container: &'static str, args: &Args) -> String {
    let word = args.get(1).map(|word| &word[..]).unwrap_or_default();
    let unknown = || CommandError::unknown_subcommand(container, word).to_string();
    table::lookup(container.as_bytes())
        .and_then(|it| it.unsupported)
        .map_or_else(unknown, Into::into)
}

#[inline]
fn misuses_feed(state: ServerState<'_>, session: &Session, command: &Command, args: &Args) -> bool {
    command.group == CommandGroup::Stream
        && state.host.is_some_and(|host| host.services().feed().is_named(command, args))
        && (session.queue.is_some() || !command.is(Role::ReadsFeed))
}

/// EXEC counts, because its commands may have been queued before a restore began.
pub(crate) fn touches_keys(command: &Command) -> bool {
    !matches!(command.handler, Handler::Session(_)) || command.is(Role::RunsTransaction)
}

/// Whether a command is refused while the store may have missed a change of its client's rights.
/// The others let an operator see what is wrong, and a client find another store.
#[cold]
pub(super) fn needs_lease(command: &Command, session: &Session) -> bool {
    const ROLES: [Role; 5] =
        [Role::Publishes, Role::Subscribes, Role::ShowsTraffic, Role::SendsRdb, Role::ForTenants];
    let has_rules = session.user().is_some() && !command.has(Flag::NoAuth);
    has_rules || touches_keys(command) || ROLES.into_iter().any(|role| command.is(role))
}

/// Makes the next EXEC answer nil: the client may have sent it already, and it must not run
/// unguarded.
pub(crate) fn note_refused_watch(session: &mut Session, args: &Args) {
    let is_noted = session.watches.last().is_some_and(|last| last.token == Watched::INVALID);
    if session.queue.is_none() && !is_noted {
        let slot = args.get(1).map_or(0, |key| slot_of(key));
        session.watches.push(Watched { token: Watched::INVALID, slots: [slot; 2] });
    }
}

/// The refusal of a command that is not in the table.
fn unlisted(session: &Session, args: &Args) -> Refusal {
    let is_called = |name: &&str| args.first().is_some_and(|word| args::is(word, name));
    let family = UNSUPPORTED.iter().find(|(_, names)| names.split(' ').any(|it| is_called(&it)));
    family.map_or(Refusal::Unknown, |(advice, _)| {
        let name = shown(args.first().map(|word| &word[..]).unwrap_or_default());
        let head = match session.queue {
            Some(_) => nested::not_in_transaction(&name.to_lowercase()) + ":",
            None => "ERR".to_owned(),
        };
        // Clients that probe for a command look for these words.
        let text = format!("{head} unknown command '{name}': {advice}");
        Refusal::Error { position: None, text }
    })
}

/// Whether these are words of an HTTP request. A web page can make a browser send one to any port
/// that the browser reaches, with commands in its body. So the connection ends before the body is
/// run.
#[must_use]
pub fn is_http(args: &Args) -> bool {
    args.first().is_some_and(|name| {
        [&b"post"[..], b"host:"].iter().any(|word| name.eq_ignore_ascii_case(word))
    })
}

impl Refusal {
    /// Appends the error reply. `args` may hold any bytes, so this does not go through text.
    pub fn write(&self, args: &Args, out: &mut BytesMut) {
        match self {
            Refusal::Error { text, .. } => {
                neokv_resp::Reply::error(text.clone()).write(Default::default(), out)
            }
            Refusal::Unknown => write_unknown(args, out),
        }
    }

    /// The text by which the error is counted; its first word is the code.
    #[must_use]
    pub fn text(&self) -> &str {
        match self {
            Refusal::Error { text, .. } => text,
            Refusal::Unknown => "ERR unknown command",
        }
    }
}

/// `unknown command 'x', with args beginning with: 'a' 'b' `, as much as fits the preview. As in
/// Redis, an argument ends at its first zero byte here, and line ends become blanks.
fn write_unknown(args: &Args, out: &mut BytesMut) {
    let until_zero = |text: &Bytes| text.iter().position(|byte| *byte == 0).unwrap_or(text.len());
    let shown = |text: &Bytes, most: usize| text.slice(..until_zero(text).min(most));
    let mut line = BytesMut::new();
    line.put_slice(b"-ERR unknown command '");
    line.put_slice(&args.first().map(|name| shown(name, PREVIEW)).unwrap_or_default());
    line.put_slice(b"', with args beginning with: ");
    let mut used = 0usize;
    for arg in args.iter().skip(1) {
        let Some(room) = PREVIEW.checked_sub(used).filter(|room| *room > 0) else { break };
        let part = shown(arg, room);
        line.put_u8(b'\'');
        line.put_slice(&part);
        line.put_slice(b"' ");
        used += part.len() + 3;
    }
    out.extend(line.iter().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte }));
    out.put_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unknown(args: &[&[u8]]) -> String {
        let args: Vec<Bytes> = args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect();
        let mut out = BytesMut::new();
        Refusal::Unknown.write(&args, &mut out);
        out.escape_ascii().to_string()
    }

    /// The texts of `redis-server` 7.0.15.
    #[test]
    fn unknown_commands_are_named_with_a_preview() {
        let prefix = r"-ERR unknown command \'foo\', with args beginning with: ";
        assert_eq!(unknown(&[b"foo"]), format!(r"{prefix}\r\n"));
        assert_eq!(
            unknown(&[b"foo", b"a", b"b", b"c\0d", b"x\r\ny"]),
            format!(r"{prefix}\'a\' \'b\' \'c\' \'x  y\' \r\n")
        );
        let long = "o".repeat(150);
        assert_eq!(
            unknown(&[long.as_bytes(), long.as_bytes(), b"b"]),
            format!(
                r"-ERR unknown command \'{0}\', with args beginning with: \'{0}\' \r\n",
                "o".repeat(128)
            )
        );
        assert_eq!(
            unknown(&[b"foo", "a".repeat(120).as_bytes(), b"bcdefghij", b"k"]),
            format!(r"{prefix}\'{}\' \'bcdef\' \r\n", "a".repeat(120))
        );
    }
}
