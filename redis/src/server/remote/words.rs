//! Transactions and blocking commands as the words of a forwarded write.
//!
//! ```text
//! transaction   exec · tokens · token … · (namespace · words · word …) …
//! blocking      block · arrived · takes · milliseconds · word …
//! once parked   resume · arrived · takes · milliseconds · word …
//! its reply     [served, reply] or [ready] or [timeout, word …]
//! relayed       park · session · token · resume · …    leave · session · token …
//!               poll · session · number
//! its reply     [[token, its reply or nil] …]
//! ```
//!
//! They are sent only from the format level on at which every store knows them.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use neokv_resp::Reply;

use super::attempt::{Attempt, WaitTerms};
use crate::command::declare::Role;
use crate::command::{Args, Command, Handler, table};
use crate::machine::{LogCommand, Statement, Transaction};
use crate::server::admission::nested;

const EXEC: &str = "exec";
const BLOCK: &str = "block";
const RESUME: &str = "resume";
const PARK: &str = "park";
const POLL: &str = "poll";
const LEAVE: &str = "leave";

/// A call of a proxy's session: see [`relay`](super::relay).
pub(super) enum RelayCall {
    Park { token: u64, statement: Statement, terms: WaitTerms },
    Poll { number: u64 },
    Leave { tokens: Vec<u64> },
}

/// Whether the words of a forwarded read stand for a transaction or a script.
pub(super) fn is_evaluated(words: &Args) -> bool {
    let is_script = |it: &Command| matches!(it.handler, Handler::Evaluated);
    words.first().is_some_and(|name| name == EXEC)
        || nested::from_proxy(words).is_some_and(is_script)
}

/// The words of a call of this session.
pub(super) fn of_relay(session: u64, call: &RelayCall) -> Vec<Bytes> {
    let (name, rest) = match call {
        RelayCall::Park { token, statement, terms } => {
            (PARK, [vec![word(token)], of_blocking(statement, *terms)].concat())
        }
        RelayCall::Poll { number } => (POLL, vec![word(number)]),
        RelayCall::Leave { tokens } => (LEAVE, tokens.iter().map(word).collect()),
    };
    [word(name), word(session)].into_iter().chain(rest).collect()
}

/// The session and the call that these words stand for, if they stand for one.
pub(super) fn to_relay(namespace: u32, words: &Args) -> Option<(u64, RelayCall)> {
    let [name, session, rest @ ..] = words else { return None };
    let parse = |word: &Bytes| number(Some(word.clone()));
    let call = match rest {
        [token, blocking @ ..] if name == PARK => {
            let (statement, terms) = to_blocking(namespace, blocking).filter(|it| !it.1.takes)?;
            RelayCall::Park { token: parse(token)?, statement, terms }
        }
        [number] if name == POLL => RelayCall::Poll { number: parse(number)? },
        _ if name == LEAVE => {
            RelayCall::Leave { tokens: rest.iter().map(parse).collect::<Option<_>>()? }
        }
        _ => return None,
    };
    Some((parse(session)?, call))
}

/// The part of a poll's reply that tells how one attempt has ended: see [`of_attempt`].
pub(super) fn of_end(token: u64, end: Option<Reply>) -> Reply {
    Reply::Array(vec![Reply::Bulk(word(token)), end.unwrap_or(Reply::Nil)])
}

/// The token and the reply in such a part.
pub(super) fn to_end(part: Reply) -> Option<(u64, Reply)> {
    let Reply::Array(parts) = part else { return None };
    let Ok([Reply::Bulk(token), end]) = <[Reply; 2]>::try_from(parts) else { return None };
    Some((number(Some(token))?, end))
}

/// The words of a command, if a request for this namespace can carry it.
pub(super) fn of_write(command: &LogCommand, request: u32) -> Option<Cow<'_, Args>> {
    let transaction = match command {
        LogCommand::Client { namespace, args, .. } if *namespace == request => {
            return Some(Cow::Borrowed(args));
        }
        LogCommand::Transaction(transaction) => transaction,
        _ => return None,
    };
    let mut words = vec![Bytes::from_static(EXEC.as_bytes()), word(transaction.watches.len())];
    words.extend(transaction.watches.iter().map(word));
    for Statement { namespace, args, .. } in &transaction.statements {
        words.extend([word(namespace), word(args.len())]);
        words.extend_from_slice(args);
    }
    Some(Cow::Owned(words))
}

/// The write that these words stand for; `None` if this release does not know it as one.
pub(super) fn to_write(namespace: u32, words: Vec<Bytes>) -> Option<LogCommand> {
    if words.first()? != EXEC {
        let Statement { command, args, .. } = statement(namespace, words)?;
        let is_write = command.is_write() || matches!(command.handler, Handler::Evaluated);
        return is_write.then_some(LogCommand::Client { namespace, command, args });
    }
    let mut words = words.into_iter().skip(1);
    let tokens: usize = number(words.next())?;
    let watches = (0..tokens).map(|_| number(words.next())).collect::<Option<_>>()?;
    let mut statements = Vec::new();
    while let Some(namespace) = words.next() {
        let (namespace, count): (u32, usize) = (number(Some(namespace))?, number(words.next())?);
        let args = (0..count).map(|_| words.next()).collect::<Option<_>>()?;
        statements.push(statement(namespace, args)?);
    }
    Some(LogCommand::Transaction(Box::new(Transaction { statements, watches })))
}

/// The words of an attempt of a blocking command.
pub(super) fn of_blocking(statement: &Statement, terms: WaitTerms) -> Vec<Bytes> {
    // Rounded up, so that the timeout has passed when the answer comes.
    let millis = terms.limit.unwrap_or_default().as_micros().div_ceil(1000);
    let name = if terms.is_resumed { RESUME } else { BLOCK };
    let head = [word(name), word(terms.arrived), word(terms.takes), word(millis)];
    head.into_iter().chain(statement.args.iter().cloned()).collect()
}

/// The attempt that these words stand for, if they stand for one.
pub(super) fn to_blocking(namespace: u32, words: &Args) -> Option<(Statement, WaitTerms)> {
    let [name, arrived, takes, millis, args @ ..] = words else { return None };
    if name != BLOCK && name != RESUME {
        return None;
    }
    let limit = Duration::from_millis(number::<u16>(Some(millis.clone()))?.into());
    let (arrived, takes) = (number(Some(arrived.clone()))?, number(Some(takes.clone()))?);
    let statement = statement(namespace, args.to_vec()).filter(|it| it.command.blocks.is_some())?;
    Some((statement, WaitTerms { arrived, takes, is_resumed: name == RESUME, limit: Some(limit) }))
}

/// The reply that tells how an attempt has ended; `None` if it must be routed again.
pub(super) fn of_attempt<I>(attempt: Attempt<I>, statement: Statement) -> Option<Reply> {
    Some(Reply::Array(match attempt {
        Attempt::Served { reply, .. } => vec![Reply::bulk("served"), reply],
        Attempt::Ready => vec![Reply::bulk("ready")],
        Attempt::TimedOut => {
            std::iter::once(word("timeout")).chain(statement.args).map(Reply::Bulk).collect()
        }
        Attempt::Retry | Attempt::Interrupted(_) => return None,
    }))
}

/// The attempt that a reply tells of. After a timeout the statement gets the words with which it
/// has waited.
pub(super) fn to_attempt<I>(reply: Reply, statement: &mut Statement) -> Option<Attempt<I>> {
    let Reply::Array(parts) = reply else { return None };
    let mut parts = parts.into_iter();
    let bulk = |reply| if let Reply::Bulk(bytes) = reply { Some(bytes) } else { None };
    Some(match &bulk(parts.next()?)?[..] {
        b"served" => Attempt::Served { reply: parts.next()?, waited: false },
        b"ready" => Attempt::Ready,
        b"timeout" => {
            statement.args = parts.map(bulk).collect::<Option<_>>()?;
            Attempt::TimedOut
        }
        _ => return None,
    })
}

fn statement(namespace: u32, mut args: Vec<Bytes>) -> Option<Statement> {
    let command = nested::from_proxy(&args)?;
    if command.is(Role::CallsFunction) {
        crate::functions::count_source(&mut args);
    }
    // A forwarded EVALSHA brings its own copy of the source, so it weighs what an EVAL does.
    let command = match command.extras().with_source {
        Some(name) => table::lookup(name.as_bytes())?,
        None => command,
    };
    Some(Statement { namespace, command, args })
}

fn word(value: impl ToString) -> Bytes {
    value.to_string().into()
}

fn number<T: std::str::FromStr>(word: Option<Bytes>) -> Option<T> {
    std::str::from_utf8(&word?).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::words;

    #[test]
    fn the_source_of_a_forwarded_evalsha_counts() {
        let source = "x".repeat(5000);
        for line in ["evalsha S 0", "evalsha_ro S 0", "exec 0 0 3 evalsha S 0", "fcall S 0 f"] {
            let write = to_write(0, words(&line.replace('S', &source))).unwrap();
            assert!(write.weight() > source.len(), "{line}");
        }
    }

    /// Stores of two releases must agree on them.
    #[test]
    fn a_transaction_has_these_words() {
        let expected = words("exec 1 77 0 3 SET a 1 16777216 2 GET a");
        let transaction = to_write(9, expected.clone()).unwrap();
        assert_eq!(of_write(&transaction, 9).unwrap().as_ref(), expected);
        let names: Vec<_> = transaction.calls().map(|(command, _)| command.name).collect();
        assert_eq!(names, ["set", "get"]);
        for line in ["exec", "exec 2 77", "exec 0 0 9 SET a 1", "exec 0 0 1 GET", "GET a"] {
            assert!(to_write(0, words(line)).is_none(), "{line}");
        }
    }

    #[test]
    fn the_calls_of_a_session_have_these_words() {
        for line in ["park 7 1 resume 123 false 30000 BLPOP a 0", "poll 7 2", "leave 7 1 3"] {
            let (session, call) = to_relay(0, &words(line)).unwrap();
            assert_eq!(of_relay(session, &call), words(line));
        }
        for line in ["park 7 1 resume 123 true 0 BLPOP a 0", "park 7", "poll 7", "leave x 1"] {
            assert!(to_relay(0, &words(line)).is_none(), "{line}");
        }
    }

    #[test]
    fn a_blocking_command_has_these_words() {
        for (name, is_resumed) in [("block", false), ("resume", true)] {
            let expected = words(&format!("{name} 123 false 1000 BLPOP a 0"));
            let (statement, terms) = to_blocking(0, &expected).unwrap();
            assert_eq!((terms.limit, terms.is_resumed), (Some(Duration::from_secs(1)), is_resumed));
            assert_eq!(of_blocking(&statement, terms), expected);
        }
        assert!(to_blocking(0, &words("block 123 true 0 LPOP a")).is_none());
    }
}
