//! The last messages that one replica has sent, with their answers.
//!
//! ```text
//!   sent   vote ✓   append ✗   append ✓   heartbeat ✓   append ✓   append ✓   heartbeat ✓
//!   kept   vote ✓   append ✗   append ✓ ×3   heartbeat ✓ ×2
//! ```
//!
//! A message that fares as the one before it is only counted. So millions of appends do not push an
//! election out, and a tool that comes hours later still sees it.

use std::collections::VecDeque;

use parking_lot::Mutex;

use super::now_us;
use super::proto::{Exchange, Outcome, Request};

/// Most exchanges of a replica: about six elections, in five kilobytes.
const KEPT: usize = 64;

/// See the module. The oldest is first.
#[derive(Debug, Default)]
pub(crate) struct Exchanges {
    region: u64,
    kept: Mutex<VecDeque<Exchange>>,
}

impl Exchanges {
    pub(super) fn new(region: u64) -> Exchanges {
        Exchanges { region, kept: Mutex::default() }
    }

    /// A message leaves for a peer. `after` and `last` are the indexes that [`Exchange`] describes.
    pub(crate) fn begin(
        &self,
        to: u64,
        request: Request,
        term: u64,
        [after, last]: [u64; 2],
    ) -> Sent<'_> {
        let sent_us = now_us();
        let exchange = Exchange {
            to,
            request: request.into(),
            term,
            outcome: Outcome::NoAnswer.into(),
            after,
            last,
            sent_us,
            answered_us: 0,
            count: 1,
            last_sent_us: sent_us,
        };
        Sent { exchanges: self, exchange }
    }

    pub(super) fn all(&self) -> Vec<Exchange> {
        self.kept.lock().iter().copied().collect()
    }

    fn add(&self, new: Exchange) {
        tracing::trace!(
            region = self.region,
            step = "MESSAGE",
            to = new.to,
            request = new.request().as_str_name(),
            term = new.term,
            after = new.after,
            last = new.last,
            outcome = new.outcome().as_str_name(),
            took_us = now_us().saturating_sub(new.sent_us),
            "replica step"
        );
        let mut kept = self.kept.lock();
        // Appends before and after a snapshot are two runs: the entries between were not sent.
        let is_append = new.request() == Request::Append;
        let is_install =
            |it: &Exchange| (it.request(), it.outcome()) == (Request::Snapshot, Outcome::Accepted);
        let mut to_peer = kept.iter_mut().filter(|it| it.to == new.to);
        let before = to_peer.rfind(|it| it.request == new.request || (is_append && is_install(it)));
        let kind = |it: &Exchange| (it.request, it.term, it.outcome);
        if let Some(same) = before.filter(|it| kind(it) == kind(&new) && !is_install(it)) {
            (same.count, same.last_sent_us) = (same.count + 1, new.sent_us);
            if is_append {
                same.last = same.last.max(new.last);
            }
            return;
        }
        if kept.len() == KEPT {
            kept.pop_front();
        }
        kept.push_back(Exchange { answered_us: now_us(), ..new });
    }
}

/// A message under way. If Raft stops waiting and drops it, it is kept as one without an answer.
pub(crate) struct Sent<'a> {
    exchanges: &'a Exchanges,
    exchange: Exchange,
}

impl Sent<'_> {
    pub(crate) fn end(mut self, outcome: Outcome) {
        self.exchange.set_outcome(outcome);
    }
}

impl Drop for Sent<'_> {
    fn drop(&mut self) {
        self.exchanges.add(self.exchange);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_do_not_push_an_election_out() {
        let exchanges = Exchanges::default();
        exchanges.begin(2, Request::Vote, 1, [0, 0]).end(Outcome::Accepted);
        for index in 0..1000 {
            for to in [2, 3] {
                exchanges.begin(to, Request::Append, 1, [index, index + 1]).end(Outcome::Accepted);
            }
        }
        drop(exchanges.begin(3, Request::Append, 1, [1000, 1001]));
        exchanges.begin(3, Request::Append, 1, [1000, 1002]).end(Outcome::Accepted);
        exchanges.begin(3, Request::Snapshot, 1, [0, 0]).end(Outcome::Accepted);
        exchanges.begin(3, Request::Append, 1, [5000, 5001]).end(Outcome::Accepted);
        let kept = exchanges.all().into_iter();
        assert_eq!(
            kept.map(|it| (it.to, it.outcome(), it.after, it.last, it.count)).collect::<Vec<_>>(),
            [
                (2, Outcome::Accepted, 0, 0, 1),
                (2, Outcome::Accepted, 0, 1000, 1000),
                (3, Outcome::Accepted, 0, 1000, 1000),
                (3, Outcome::NoAnswer, 1000, 1001, 1),
                (3, Outcome::Accepted, 1000, 1002, 1),
                (3, Outcome::Accepted, 0, 0, 1),
                (3, Outcome::Accepted, 5000, 5001, 1),
            ]
        );
    }

    #[test]
    fn the_oldest_terms_make_room() {
        let exchanges = Exchanges::default();
        (0..100).for_each(|term| drop(exchanges.begin(2, Request::Vote, term, [0, 0])));
        assert!(exchanges.all().iter().map(|it| it.term).eq(36..100));
    }
}
