//! Forwarded commands and their outcomes.

use bytes::{Bytes, BytesMut};
use neokv_raftstore::Outcome;
use neokv_resp::client::encode_command;
use neokv_resp::{Protocol, Reply};

use super::outcome::NotExecuted;
use super::wait_end::End;
use super::{Empty, FormatError, Request, Requests, RespReader, Results, User};
use crate::clients::pubsub::Message;

/// What has become of the first requests.
pub(crate) type Outcomes = Vec<Outcome<Reply>>;

/// A request as a Region takes it. `W` is the words of a command.
pub(crate) enum Forwarded<W = Vec<Bytes>> {
    Command(W),
    Transaction {
        watches: Vec<u64>,
        /// Each with its namespace.
        commands: Vec<(u32, W)>,
    },
}

/// What a leader must know of the client of one request. It is attached to the request.
#[derive(Clone, Default)]
pub(crate) struct Requester {
    /// Set if the calls of its scripts must be checked.
    pub(crate) user: Option<Box<User>>,
    /// Whether the client caches, and needs to know which keys were read.
    pub(crate) report_keys: bool,
    /// Whether the calls of its scripts are no uses of their keys.
    pub(crate) no_touch: bool,
    /// Of the Commit of a spanning transaction: what that has published.
    pub(crate) messages: Vec<Message>,
}

impl Requester {
    /// `None` for an ordinary client.
    pub(crate) fn new(user: Option<Box<User>>, report_keys: bool, no_touch: bool) -> Option<Self> {
        let is_special = user.is_some() || report_keys || no_touch;
        is_special.then_some(Requester { user, report_keys, no_touch, messages: Vec::new() })
    }
}

impl Request {
    pub(crate) fn set_requester(&mut self, requester: &Requester) {
        self.user.clone_from(&requester.user);
        self.report_keys = requester.report_keys;
        self.no_touch = requester.no_touch;
    }
}

impl Requests {
    pub(crate) fn new<W: AsRef<[Bytes]>>(all: impl IntoIterator<Item = Forwarded<W>>) -> Requests {
        let mut out = BytesMut::new();
        let mut put = |words: &W| {
            out.reserve(words.as_ref().iter().map(|word| word.len() + 32).sum());
            encode_command(words.as_ref(), &mut out);
        };
        let requests = all.into_iter().map(|forwarded| match forwarded {
            Forwarded::Command(words) => {
                put(&words);
                Request::default()
            }
            Forwarded::Transaction { watches, commands } => {
                commands.iter().for_each(|(_, words)| put(words));
                let namespaces = commands.iter().map(|(namespace, _)| *namespace).collect();
                Request { is_transaction: true, namespaces, watches, ..Request::default() }
            }
        });
        Requests { requests: requests.collect(), commands: out.freeze() }
    }

    /// Parses the commands.
    pub(crate) fn parse(self) -> Result<Vec<(Forwarded, Option<Requester>)>, FormatError> {
        let mut reader = RespReader::new(self.commands);
        let mut all = Vec::with_capacity(self.requests.len());
        for request in self.requests {
            let Request { is_transaction, namespaces, watches, user, report_keys, no_touch } =
                request;
            let forwarded = if is_transaction {
                let commands = namespaces.into_iter().map(|it| Ok((it, reader.command()?)));
                let commands = commands.collect::<Result<_, FormatError>>()?;
                Forwarded::Transaction { watches, commands }
            } else {
                Forwarded::Command(reader.command()?)
            };
            all.push((forwarded, Requester::new(user, report_keys, no_touch)));
        }
        reader.end()?;
        Ok(all)
    }
}

impl Results {
    pub(crate) fn new(outcomes: Outcomes, protocol: Protocol) -> Results {
        let mut out = BytesMut::new();
        let outcomes = outcomes.into_iter().map(|outcome| match outcome {
            Outcome::Misrouted => Some(NotExecuted::Misrouted(Empty {})),
            Outcome::Needs { slot } => Some(NotExecuted::Reroute(slot.into())),
            Outcome::Reply(reply) => {
                reply.write(protocol, &mut out);
                None
            }
        });
        let outcomes = outcomes.map(|not_executed| super::Outcome { not_executed }).collect();
        Results { outcomes, replies: out.freeze() }
    }

    pub(crate) fn parse(self) -> Result<Outcomes, FormatError> {
        let mut reader = RespReader::new(self.replies);
        let outcomes = self.outcomes.into_iter().map(|outcome| match outcome.not_executed {
            None => reader.reply().map(Outcome::Reply),
            Some(NotExecuted::Misrouted(_)) => Ok(Outcome::Misrouted),
            Some(NotExecuted::Reroute(slot)) => {
                let slot = slot.try_into().map_err(|_| FormatError::Malformed("slot"))?;
                Ok(Outcome::Needs { slot })
            }
        });
        let outcomes = outcomes.collect::<Result<_, _>>()?;
        reader.end()?;
        Ok(outcomes)
    }
}

impl End {
    pub(crate) fn served(reply: &Reply, protocol: Protocol) -> End {
        let mut out = BytesMut::new();
        reply.write(protocol, &mut out);
        End::Served(out.freeze())
    }
}
