//! CLIENT LIST, KILL and UNBLOCK: the subcommands about other connections.
//!
//! A proxy also sends their arguments to the other stores, which [`answer`] for their own clients.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Instant;

use bytes::Bytes;
use neokv_resp::{Reply, parse_integer};

use crate::clients::{self, Client, Clients, Unblock};
use crate::command::declare::SessionCx;
use crate::command::{Args, CommandResult, args};
use crate::error::{CommandError, shown};
use crate::keyspace::ReplyLimit;
use crate::notice::{ClientAction, Item};
use crate::number;

/// Which clients a command means. All conditions must hold.
#[derive(Default)]
struct Filter<'a> {
    ids: Option<BTreeSet<u64>>,
    peer: Option<&'a Bytes>,
    local: Option<&'a Bytes>,
    kind: Option<&'static str>,
    skip_me: bool,
}

impl<'a> Filter<'a> {
    /// The arguments of CLIENT LIST, and the ids among them in their order.
    fn of_list(options: &Args) -> Result<(Filter<'a>, Option<Vec<u64>>), CommandError> {
        match options {
            [] => Ok((Filter::default(), None)),
            [option, kind] if args::is(option, "type") => {
                Ok((Filter { kind: Some(client_type(kind)?), ..Filter::default() }, None))
            }
            [option, ids @ ..] if args::is(option, "id") && !ids.is_empty() => {
                let invalid = |_| CommandError::custom("ERR Invalid client ID");
                let ids = ids.iter().map(|text| id_of(text).map_err(invalid));
                let ids = ids.collect::<Result<Vec<_>, _>>()?;
                Ok((Filter::of_ids(ids.iter().copied()), Some(ids)))
            }
            _ => Err(CommandError::Syntax),
        }
    }

    /// The arguments of CLIENT KILL.
    fn of_kill(options: &'a Args) -> Result<Filter<'a>, CommandError> {
        if let [address] = options {
            return Ok(Filter { peer: Some(address), ..Filter::default() });
        } else if !options.len().is_multiple_of(2) {
            return Err(CommandError::Syntax);
        }
        let mut filter = Filter { skip_me: true, ..Filter::default() };
        for (option, value) in args::pairs(options, 0) {
            if args::is(option, "id") {
                let id = id_of(value).ok().filter(|id| *id > 0);
                let wrong = || CommandError::custom("ERR client-id should be greater than 0");
                filter.ids = Some([id.ok_or_else(wrong)?].into());
            } else if args::is(option, "type") {
                filter.kind = Some(client_type(value)?);
            } else if args::is(option, "addr") {
                filter.peer = Some(value);
            } else if args::is(option, "laddr") {
                filter.local = Some(value);
            } else if args::is(option, "user") {
                check_user(value)?;
            } else if args::is(option, "skipme") {
                filter.skip_me = super::client::either(value, "yes", "no")?;
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(filter)
    }

    fn of_ids(ids: impl IntoIterator<Item = u64>) -> Filter<'a> {
        Filter { ids: Some(ids.into_iter().collect()), ..Filter::default() }
    }

    fn includes(&self, client: &Client) -> bool {
        let at = |wanted: Option<&Bytes>, address: SocketAddr| {
            wanted.is_none_or(|wanted| wanted == address.to_string().as_bytes())
        };
        let kind = if client.is_subscribed() { "pubsub" } else { "normal" };
        self.kind.is_none_or(|wanted| wanted == kind)
            && self.ids.as_ref().is_none_or(|ids| ids.contains(&client.id))
            && at(self.peer, client.peer)
            && at(self.local, client.local)
    }

    /// The lines of the clients on this node, each with its end.
    fn lines(&self, clients: &Clients, me: Option<u64>) -> String {
        let now = Instant::now();
        let chosen = clients.all().into_iter().filter(|client| self.includes(client));
        let command = |client: &Client| (Some(client.id) == me).then_some("client|list");
        chosen.map(|client| clients.line(&client, now, command(&client)) + "\n").collect()
    }

    /// Ends the connections on this node, except `me`. Returns how many.
    fn kill(&self, clients: &Clients, me: Option<u64>) -> u64 {
        let others = clients.all().into_iter().filter(|client| Some(client.id) != me);
        others.filter(|client| self.includes(client) && client.kill()).count() as u64
    }
}

/// A client id. A negative one becomes 0, which no client has.
fn id_of(text: &[u8]) -> Result<u64, CommandError> {
    Ok(u64::try_from(number::integer(text)?).unwrap_or(0))
}

/// The type of clients that a word names.
fn client_type(name: &[u8]) -> Result<&'static str, CommandError> {
    let mut types = ["normal", "pubsub", "slave", "replica", "master"].into_iter();
    let unknown = || CommandError::custom(format!("ERR Unknown client type '{}'", shown(name)));
    types.find(|known| args::is(name, known)).ok_or_else(unknown)
}

fn check_user(name: &[u8]) -> Result<(), CommandError> {
    if name == b"default" {
        return Ok(());
    }
    Err(CommandError::custom(format!("ERR No such user '{}'", shown(name))))
}

/// Makes the reply from the answers of the other stores, if this one is a proxy. A store that
/// cannot have any of the filter's ids is not asked.
fn with_answers(
    cx: &mut SessionCx<'_>,
    (action, options): (ClientAction, &Args),
    filter: &Filter<'_>,
    reply: impl FnOnce(Vec<Bytes>) -> CommandResult + Send + 'static,
) -> CommandResult {
    let peers = &cx.host.services().peers;
    if !peers.is_one_server() {
        return reply(Vec::new());
    }
    let ids = filter.ids.clone();
    let answers = peers.ask(&Item::Clients(action, options.to_vec()), move |store| {
        ids.as_ref().is_none_or(|ids| ids.iter().any(|id| clients::is_id_of(store, *id)))
    });
    cx.session.defer(async move { reply(answers.await) })
}

/// The sum of answers that are counts.
fn total(answers: &[Bytes]) -> u64 {
    let counts = answers.iter().filter_map(|answer| u64::try_from(parse_integer(answer)?).ok());
    counts.fold(0, u64::saturating_add)
}

pub(super) fn list(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let options = args::rest(args, 2);
    let (filter, order) = Filter::of_list(options)?;
    let here = Bytes::from(filter.lines(cx.host.clients(), Some(cx.session.client.id)));
    let mut limit = ReplyLimit::new(cx.host.max_reply_bytes());
    with_answers(cx, (ClientAction::List, options), &filter, move |answers| {
        let lines = answers.iter().chain([&here]);
        let lines = lines.flat_map(|text| text.split_inclusive(|byte| *byte == b'\n'));
        let id =
            |line: &[u8]| id_of(line.strip_prefix(b"id=")?.split(|it| *it == b' ').next()?).ok();
        let by_id: BTreeMap<u64, &[u8]> = lines.filter_map(|it| Some((id(it)?, it))).collect();
        let (order, mut text) =
            (order.unwrap_or_else(|| by_id.keys().copied().collect()), Vec::new());
        for line in order.iter().filter_map(|id| by_id.get(id)) {
            // An id may be given a million times.
            limit.add(line.len())?;
            text.extend_from_slice(line);
        }
        Ok(Reply::Verbatim("txt", text.into()))
    })
}

pub(super) fn kill(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let options = args::rest(args, 2);
    let (filter, is_old_form) = (Filter::of_kill(options)?, options.len() == 1);
    let mut here = filter.kill(cx.host.clients(), Some(cx.session.client.id));
    if !filter.skip_me && filter.includes(&cx.session.client) {
        // This connection ends after its reply.
        here += u64::from(!std::mem::replace(&mut cx.session.closing, true));
    }
    with_answers(cx, (ClientAction::Kill, options), &filter, move |answers| {
        match total(&answers).saturating_add(here) {
            0 if is_old_form => Err(CommandError::custom("ERR No such client")),
            _ if is_old_form => Ok(Reply::Ok),
            killed => Ok(Reply::count(killed)),
        }
    })
}

pub(super) fn unblock(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let options = args::rest(args, 2);
    let (id, here) = unblock_here(cx.host.clients(), options)?;
    with_answers(cx, (ClientAction::Unblock, options), &Filter::of_ids([id]), move |answers| {
        Ok(Reply::Integer((here || total(&answers) > 0).into()))
    })
}

/// Returns the client's id, and whether it was blocked on this node.
fn unblock_here(clients: &Clients, options: &Args) -> Result<(u64, bool), CommandError> {
    let how = match args::rest(options, 1) {
        [] => Unblock::Timeout,
        [word] if args::is(word, "timeout") => Unblock::Timeout,
        [word] if args::is(word, "error") => Unblock::Error,
        [_] => {
            let text = "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR";
            return Err(CommandError::custom(text));
        }
        _ => return Err(CommandError::Syntax),
    };
    let id = id_of(args::get(options, 0)?)?;
    Ok((id, clients.get(id).is_some_and(|client| client.unblock(how))))
}

/// Does what another store asks of this one's clients. Returns lines or a count, as text.
///
/// # Errors
/// The arguments are invalid.
pub(crate) fn answer(
    clients: &Clients,
    action: ClientAction,
    options: &Args,
) -> Result<String, CommandError> {
    Ok(match action {
        ClientAction::List => Filter::of_list(options)?.0.lines(clients, None),
        ClientAction::Kill => Filter::of_kill(options)?.kill(clients, None).to_string(),
        ClientAction::Unblock => u8::from(unblock_here(clients, options)?.1).to_string(),
    })
}
