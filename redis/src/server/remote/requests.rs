//! Between what a Region takes and what travels to its leader.

use std::time::Duration;

use bytes::Bytes;
use neokv_raftstore::Attachments;
use neokv_resp::Protocol;

use crate::command::declare::Role;
use crate::command::{Args, Handler, table};
use crate::evaluate::joined::{is_message, is_short_read};
use crate::machine::{LogCommand, Statement, Transaction};
use crate::peers::rpc::wait_end::End;
use crate::peers::rpc::{
    Block, Empty, FormatError, Forwarded, Requester, Requests, RespReader, command_bytes,
};
use crate::server::admission::nested;
use crate::server::blocking::attempt::{Attempt, WaitTerms};

/// Each request of a call has its own copy of the ACL rules. A call ends after this many bytes.
const MAX_RULE_BYTES: usize = 1 << 20;

/// Why a call was not executed, whatever the state of its Region.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    #[error(transparent)]
    Format(#[from] FormatError),
    #[error("cannot run the forwarded command {0:?}; run the same release on all nodes")]
    Unknown(String),
    #[error(transparent)]
    Command(#[from] crate::error::CommandError),
}

impl Rejection {
    pub(crate) fn unknown(words: &Args) -> Rejection {
        Rejection::Unknown(words.iter().take(1).map(|it| it.escape_ascii().to_string()).collect())
    }
}

/// The first commands, as far as a call for this namespace can carry them.
pub(crate) fn encode(commands: &[LogCommand], requesters: &Attachments, target: u32) -> Requests {
    let mut rule_bytes = 0;
    let fitting = commands.iter().enumerate().take_while(|(index, _)| {
        let fits = rule_bytes < MAX_RULE_BYTES;
        let user = requesters.get::<Requester>(*index).and_then(|it| it.user.as_ref());
        rule_bytes += user.map_or(0, |user| user.rules.len());
        fits
    });
    let mut requests = Requests::new(fitting.map_while(|(_, command)| match command {
        LogCommand::Client { namespace, args, .. } if *namespace == target => {
            Some(Forwarded::Command(args))
        }
        LogCommand::Transaction(transaction) => Some(Forwarded::Transaction {
            watches: transaction.watches.clone(),
            commands: transaction.statements.iter().map(|it| (it.namespace, &it.args)).collect(),
        }),
        _ => None,
    }));
    for (index, request) in requests.requests.iter_mut().enumerate() {
        if let Some(requester) = requesters.get(index) {
            request.set_requester(requester);
        }
    }
    requests
}

/// Requests, and the requester of each.
pub(crate) type Arrived = (Vec<LogCommand>, Vec<Option<Requester>>);

/// Finds the commands of requests.
pub(crate) fn decode(requests: Requests, namespace: u32) -> Result<Arrived, Rejection> {
    let one = |request| match request {
        Forwarded::Command(words) => {
            let Statement { command, args, .. } = statement(namespace, words)?;
            Ok(LogCommand::Client { namespace, command, args })
        }
        Forwarded::Transaction { watches, commands } => {
            let statements = commands.into_iter().map(|(namespace, it)| statement(namespace, it));
            let statements = statements.collect::<Result<_, Rejection>>()?;
            Ok(LogCommand::Transaction(Box::new(Transaction { statements, watches })))
        }
    };
    requests.parse()?.into_iter().map(|(request, from)| one(request).map(|it| (it, from))).collect()
}

pub(crate) fn is_plain_read(request: &LogCommand) -> bool {
    let LogCommand::Client { command, .. } = request else { return false };
    matches!(command.handler, Handler::Read(..))
}

/// Whether a Region's proposer takes the request.
pub(crate) fn is_proposal(request: &LogCommand) -> bool {
    let LogCommand::Client { command, args, .. } = request else { return true };
    command.is_write()
        || matches!(command.handler, Handler::Evaluated)
        || is_short_read(command, args)
        || is_message(command)
}

pub(crate) fn encode_block(statement: &Statement, terms: WaitTerms) -> Block {
    let WaitTerms { arrived, takes, is_resumed, limit } = terms;
    // Rounded up, so that the timeout has passed when the response comes.
    let limit_ms = limit.unwrap_or_default().as_micros().div_ceil(1000);
    let limit_ms = limit_ms.try_into().unwrap_or(u64::MAX);
    Block { command: command_bytes(&statement.args), arrived, takes, is_resumed, limit_ms }
}

pub(crate) fn decode_block(it: Block, namespace: u32) -> Result<(Statement, WaitTerms), Rejection> {
    let Block { command, arrived, takes, is_resumed, limit_ms } = it;
    let statement = statement(namespace, RespReader::new(command).command()?)?;
    if statement.command.blocks.is_none() || limit_ms > u16::MAX.into() {
        return Err(Rejection::unknown(&statement.args));
    }
    let limit = Some(Duration::from_millis(limit_ms));
    Ok((statement, WaitTerms { arrived, takes, is_resumed, limit }))
}

/// How an attempt has ended; `None` if it must be routed again.
pub(crate) fn encode_end<I>(it: &Attempt<I>, words: &Args, protocol: Protocol) -> Option<End> {
    match it {
        Attempt::Served { reply, .. } => Some(End::served(reply, protocol)),
        Attempt::Ready => Some(End::Ready(Empty {})),
        Attempt::TimedOut => Some(End::TimedOut(command_bytes(words))),
        Attempt::Retry | Attempt::Interrupted(_) => None,
    }
}

/// After a timeout the statement gets the words with which it has waited.
pub(crate) fn decode_end<I>(
    end: Option<End>,
    statement: &mut Statement,
) -> Result<Attempt<I>, FormatError> {
    Ok(match end {
        None => Attempt::Retry,
        Some(End::Served(reply)) => {
            Attempt::Served { reply: RespReader::new(reply).reply()?, waited: false }
        }
        Some(End::Ready(_)) => Attempt::Ready,
        Some(End::TimedOut(command)) => {
            statement.args = RespReader::new(command).command()?;
            Attempt::TimedOut
        }
    })
}

fn statement(namespace: u32, mut args: Vec<Bytes>) -> Result<Statement, Rejection> {
    let command = nested::from_proxy(&args).ok_or_else(|| Rejection::unknown(&args))?;
    if command.is(Role::CallsFunction) {
        crate::catalog::functions::count_source(&mut args);
    }
    // A forwarded EVALSHA brings its own copy of the source, so it weighs what an EVAL does.
    let with_source = command.with_source.and_then(|it| table::lookup(it.as_bytes()));
    Ok(Statement { namespace, command: with_source.unwrap_or(command), args })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::words;

    #[test]
    fn the_source_of_a_forwarded_evalsha_counts() {
        let source = "x".repeat(5000);
        for line in ["evalsha S 0", "evalsha_ro S 0", "fcall S 0 f"] {
            let call = words(&line.replace('S', &source));
            let queued = Forwarded::Transaction { watches: vec![], commands: vec![(0, &call)] };
            let requests = decode(Requests::new([Forwarded::Command(&call), queued]), 0).unwrap().0;
            assert_eq!(
                requests.iter().filter(|it| it.weight() > source.len()).count(),
                2,
                "{line}"
            );
        }
    }

    #[test]
    fn only_a_blocking_command_waits_and_not_for_long() {
        let is_accepted = |line, limit_ms| {
            let command = command_bytes(&words(line));
            decode_block(Block { command, limit_ms, ..Block::default() }, 0).is_ok()
        };
        assert!(is_accepted("BLPOP a 0", 30_000));
        assert!(!is_accepted("BLPOP a 0", 1 << 16));
        assert!(!is_accepted("LPOP a", 0) && !is_accepted("BLPOP", 0));
    }
}
