//! The proxy's end of a wait on another store.
//!
//! ```text
//! proxy                                leader
//!   park  session token command ──►    parks it, and answers at once
//!   poll  session number        ──►    answers when waits have ended, or after a second
//!   leave session token …       ──►    unparks them, or passes their wake-ups on
//! ```
//!
//! All waiters on one store share one poll. A call for each would use up the calls that may be in
//! flight to that store, and other commands would queue behind them.
//!
//! If a poll fails, every waiter of its session is routed again. The leader
//! ([`mailboxes`](super::mailboxes)) drops a session that is not polled.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use neokv_encoding::region::Descriptor;
use neokv_raftstore::ProposeError;
use neokv_raftstore::task;

use super::attempt::{Attempt, WaitTerms};
use crate::machine::Statement;
use crate::peers::rpc::{Body, Head, Leave, Park, PollWaiters, Refusal, Response, WaitEnds};
use crate::server::remote::leader::Answer;
use crate::server::remote::{Origin, RemoteLeader, requests};
use crate::server::routing::refusals::write_refused;
use crate::state::relays::{Relays, Session};

/// How long the leader keeps a poll for which it has nothing.
pub(super) const POLL: Duration = Duration::from_secs(1);

/// After this long without hearing from the other end, each end drops the session.
pub(super) const SESSION_TIMEOUT: Duration = Duration::from_secs(3);

impl RemoteLeader {
    /// Has a blocking command parked there, and waits until its attempt ends.
    pub(crate) async fn relay<I>(
        &self,
        relays: &Relays,
        (region, origin): (&Descriptor, Origin),
        statement: &mut Statement,
        terms: WaitTerms,
    ) -> Attempt<I> {
        let head = Head::new(region, origin);
        let mut leader = self.clone();
        // The second time, to the store that the first has named as the leader.
        for _ in 0..2 {
            let (ticket, is_new) = relays.join(leader.store, region.slots.start);
            if is_new {
                task::spawn(leader.clone().keep_session(head, Arc::clone(&ticket.session)));
            }
            let block = Some(requests::encode_block(statement, terms));
            let park = Park { session: ticket.session.id, token: ticket.token, block };
            match leader.call_in_session(head, Body::Park(park)).await {
                Some(Ok(_)) => {
                    let end = ticket.ended().await.and_then(|it| it.end);
                    return requests::decode_end(end, statement).unwrap_or(Attempt::Retry);
                }
                Some(Err(Refusal::NotLeader(Some(store)))) if store != self.here => {
                    leader.store = store;
                }
                Some(Err(Refusal::Stopped(why))) => {
                    let error = ProposeError::Stopped { region: region.id, why: why.into() };
                    let reply = write_refused(&*self.topology, 0, &error);
                    return Attempt::Served { reply, waited: false };
                }
                _ => break,
            }
        }
        Attempt::Retry
    }

    /// Runs a session until it is idle or fails.
    async fn keep_session(self, head: Head, session: Arc<Session>) {
        let tell_leaves = async {
            loop {
                let tokens = session.next_left().await;
                // If this is lost, they leave again when they are woken.
                self.call_in_session(head, Body::Leave(Leave { session: session.id, tokens }))
                    .await;
            }
        };
        tokio::select! {
            biased;
            _ = self.poll(head, &session) => {}
            () = tell_leaves => {}
            () = self.follow_routes(&session) => {}
        }
        session.close();
    }

    /// Hands the ends of waits to their waiters. `None` if a poll has failed.
    async fn poll(&self, head: Head, session: &Session) -> Option<()> {
        for number in 0.. {
            let poll = Body::PollWaiters(PollWaiters { session: session.id, number });
            let answer = self.call_in_session(head, poll).await?;
            let Ok(Response::WaitEnds(WaitEnds { ends })) = answer else { return None };
            if ends.is_empty() && session.close_if_idle() {
                break;
            }
            ends.into_iter().for_each(|end| session.end(end));
        }
        Some(())
    }

    /// Ends the waits in Regions that another store leads by now. A leader that is cut off from its
    /// followers may not know that.
    async fn follow_routes(&self, session: &Session) {
        let has_moved = |slot| {
            let leader = self.topology.region_of_slot(slot).and_then(|region| region.leader);
            leader.is_some_and(|leader| leader != self.store)
        };
        loop {
            tokio::time::sleep(POLL).await;
            let mut known = BTreeMap::new();
            session.evict(|slot| *known.entry(slot).or_insert_with(|| has_moved(slot)));
        }
    }

    async fn call_in_session(&self, head: Head, request: Body) -> Option<Answer> {
        let answer = self.send(&self.call(head, request));
        tokio::time::timeout(SESSION_TIMEOUT, answer).await.ok()?.ok()
    }
}
