//! Forwarded commands and their outcomes.

use bytes::{Bytes, BytesMut};
use neokv_resp::client::encode_command;
use neokv_resp::{Protocol, Reply};

use super::compat::envelope;
use super::outcome::NotExecuted;
use super::wait_end::End;
use super::{Empty, FormatError, Outcome, Request, Requests, Reroute, RespReader, Results};

/// The replies to the first requests; `None` for one whose slots have left the Region.
pub(crate) type Outcomes = Vec<Option<Reply>>;

/// A request as a Region takes it. `W` is the words of a command.
pub(crate) enum Forwarded<W = Vec<Bytes>> {
    Command(W),
    Transaction {
        watches: Vec<u64>,
        /// Each with its namespace.
        commands: Vec<(u32, W)>,
    },
}

impl Requests {
    pub(crate) fn new<W: AsRef<[Bytes]>>(all: impl IntoIterator<Item = Forwarded<W>>) -> Requests {
        let mut out = BytesMut::new();
        let mut put = |request: &mut Request, index: u32, words: &W| {
            let words = envelope::take_user(request, index, words.as_ref());
            out.reserve(words.iter().map(|word| word.len() + 32).sum());
            encode_command(&words, &mut out);
        };
        let requests = all.into_iter().map(|forwarded| {
            let mut request = Request::default();
            match envelope::take_report(&mut request, forwarded) {
                Forwarded::Command(words) => put(&mut request, 0, &words),
                Forwarded::Transaction { watches, commands } => {
                    request.is_transaction = true;
                    request.watches = watches;
                    for (index, (namespace, words)) in (0..).zip(&commands) {
                        request.namespaces.push(*namespace);
                        put(&mut request, index, words);
                    }
                }
            }
            request
        });
        Requests { requests: requests.collect(), commands: out.freeze() }
    }

    /// Parses the commands. `namespace` is that of the target.
    pub(crate) fn parse(self, namespace: u32) -> Result<Vec<Forwarded>, FormatError> {
        let mut reader = RespReader::new(self.commands);
        let mut all = Vec::with_capacity(self.requests.len());
        for Request { is_transaction, namespaces, watches, user, report_keys } in self.requests {
            let mut forwarded = if is_transaction {
                let commands = namespaces.into_iter().map(|it| Ok((it, reader.command()?)));
                let commands = commands.collect::<Result<_, FormatError>>()?;
                Forwarded::Transaction { watches, commands }
            } else {
                Forwarded::Command(reader.command()?)
            };
            if let Some(user) = user {
                envelope::put_user(&mut forwarded, &user).ok_or(FormatError::Malformed("user"))?;
            }
            if report_keys {
                forwarded = envelope::put_report(forwarded, namespace);
            }
            all.push(forwarded);
        }
        reader.end()?;
        Ok(all)
    }
}

impl Results {
    pub(crate) fn new(outcomes: Outcomes, protocol: Protocol) -> Results {
        let mut out = BytesMut::new();
        let outcomes = outcomes.into_iter().map(|reply| match reply {
            None => Some(NotExecuted::Misrouted(Empty {})),
            Some(reply) if let Some(Reroute(slot)) = Reroute::of(&reply) => {
                Some(NotExecuted::Reroute(slot.into()))
            }
            Some(reply) => {
                reply.write(protocol, &mut out);
                None
            }
        });
        let outcomes = outcomes.map(|not_executed| Outcome { not_executed }).collect();
        Results { outcomes, replies: out.freeze() }
    }

    pub(crate) fn parse(self) -> Result<Outcomes, FormatError> {
        let mut reader = RespReader::new(self.replies);
        let outcomes = self.outcomes.into_iter().map(|outcome| match outcome.not_executed {
            None => reader.reply().map(Some),
            Some(NotExecuted::Misrouted(_)) => Ok(None),
            Some(NotExecuted::Reroute(slot)) => {
                let slot = slot.try_into().map_err(|_| FormatError::Malformed("slot"))?;
                Ok(Some(Reroute(slot).reply()))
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
