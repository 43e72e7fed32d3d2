//! CLIENT LIST, KILL and UNBLOCK: the subcommands about other connections.
//!
//! A proxy also sends their arguments to the other stores, which [`answer`] for their own clients.

use std::collections::BTreeMap;
use std::time::Instant;

use bytes::Bytes;
use neokv_resp::Reply;

use super::filter::{Filter, id_of};
use crate::clients::{self, Client, Clients, Unblock};
use crate::command::declare::SessionCx;
use crate::command::{Args, CommandResult, args};
use crate::error::{CommandError, shown};
use crate::keyspace::reply_limit::ReplyLimit;
use crate::peers::rpc::{Data, Question, RespReader, Response, command_bytes};

/// The lines of the matching clients on this node, each with its end.
fn lines(filter: &Filter<'_>, clients: &Clients, me: Option<u64>) -> String {
    let now = Instant::now();
    let is_me = |client: &Client| Some(client.id) == me;
    let is_chosen = |client: &Client| filter.includes(client) && !(filter.skip_me && is_me(client));
    let chosen = clients.all().into_iter().filter(|client| is_chosen(client));
    chosen.map(|it| clients.line(&it, now, is_me(&it).then_some("client|list")) + "\n").collect()
}

/// Ends the matching connections on this node, except `me`. Returns how many.
fn kill_here(filter: &Filter<'_>, clients: &Clients, me: Option<u64>) -> u64 {
    let others = clients.all().into_iter().filter(|client| Some(client.id) != me);
    others.filter(|client| filter.includes(client) && client.kill()).count() as u64
}

/// Checks that the users of a filter exist.
fn check_users(cx: &SessionCx<'_>, filter: &Filter<'_>) -> Result<(), CommandError> {
    let unknown = filter.users().find(|user| !cx.host.schema().has_login(user));
    let error = |user| CommandError::custom(format!("ERR No such user '{}'", shown(user)));
    unknown.map(error).map_or(Ok(()), Err)
}

/// Makes the reply from the answers of the other stores, if this one is a proxy. A store that
/// cannot have any of the filter's ids is not asked. `reply` also gets the number of stores that
/// count as up, but have not answered.
fn with_answers(
    cx: &mut SessionCx<'_>,
    (question, args): (fn(Bytes) -> Question, &Args),
    filter: &Filter<'_>,
    reply: impl FnOnce(Vec<Response>, usize) -> CommandResult + Send + 'static,
) -> CommandResult {
    let peers = &cx.host.services().peers;
    if !peers.is_one_server() {
        return reply(Vec::new(), 0);
    }
    let mut stores = peers.up();
    if let Some(ids) = &filter.ids {
        stores.retain(|store| ids.iter().any(|id| clients::is_id_of(*store, *id)));
    }
    let (question, expected) = (question(command_bytes(args::rest(args, 1))), stores.len());
    let answers = peers.ask_each(question.into(), stores);
    cx.session.defer(async move {
        let answers = answers.await;
        let missing = expected.saturating_sub(answers.len());
        reply(answers, missing)
    })
}

/// The error for a change that may have missed clients: a store that is cut off keeps its own.
fn incomplete(missing: usize, matched: u64) -> CommandError {
    CommandError::custom(format!(
        "ERR outcome unknown: {missing} of the stores did not answer; clients affected on the \
         rest: {matched}"
    ))
}

/// The sum of answers that are counts.
fn total(answers: &[Response]) -> u64 {
    let counts = answers.iter().map(|it| if let Response::Count(count) = it { *count } else { 0 });
    counts.fold(0, u64::saturating_add)
}

pub(super) fn list(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let options = args::rest(args, 2);
    let (filter, order) = Filter::of_list(options)?;
    check_users(cx, &filter)?;
    cx.session.publish();
    let here = Bytes::from(lines(&filter, cx.host.clients(), Some(cx.session.client.id)));
    let mut limit = ReplyLimit::new(cx.host.max_reply_bytes());
    with_answers(cx, (Question::ListClients, args), &filter, move |answers, missing| {
        if missing > 0 {
            return Err(CommandError::custom(format!(
                "TRYAGAIN failed to list all clients: {missing} of the stores did not answer"
            )));
        }
        let lines = answers.iter().filter_map(Response::data).chain([&here]);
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
    check_users(cx, &filter)?;
    let mut here = kill_here(&filter, cx.host.clients(), Some(cx.session.client.id));
    if !filter.skip_me && filter.includes(&cx.session.client) {
        // This connection ends after its reply.
        here += u64::from(!std::mem::replace(&mut cx.session.closing, true));
    }
    with_answers(cx, (Question::KillClients, args), &filter, move |answers, missing| {
        match total(&answers).saturating_add(here) {
            1.. if is_old_form => Ok(Reply::Ok),
            killed if missing > 0 => Err(incomplete(missing, killed)),
            0 if is_old_form => Err(CommandError::custom("ERR No such client")),
            killed => Ok(Reply::count(killed)),
        }
    })
}

pub(super) fn unblock(cx: &mut SessionCx<'_>, args: &Args) -> CommandResult {
    let options = args::rest(args, 2);
    let (id, here) = unblock_here(cx.host.clients(), options)?;
    with_answers(
        cx,
        (Question::UnblockClient, args),
        &Filter::of_ids([id]),
        move |answers, missing| {
            if missing > 0 && !here {
                return Err(incomplete(missing, 0));
            }
            Ok(Reply::Integer((here || total(&answers) > 0).into()))
        },
    )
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

/// Does what another store asks of this one's clients. `None` if the arguments are invalid.
pub(crate) fn answer(clients: &Clients, question: Question) -> Option<Response> {
    let options = |command| Some(RespReader::new(command).command().ok()?.get(1..)?.to_vec());
    Some(match question {
        Question::ListClients(command) => {
            let lines = lines(&Filter::of_list(&options(command)?).ok()?.0, clients, None);
            Response::Data(Data { bytes: lines.into() })
        }
        Question::KillClients(command) => {
            Response::Count(kill_here(&Filter::of_kill(&options(command)?).ok()?, clients, None))
        }
        Question::UnblockClient(command) => {
            Response::Count(unblock_here(clients, &options(command)?).ok()?.1.into())
        }
        _ => return None,
    })
}
