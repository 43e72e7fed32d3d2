//! The sending end: a Region whose leader is another store, as connections see it.
//!
//! It offers what a Region of this store offers, with the same outcomes, so that a connection
//! hardly knows the difference.
//!
//! Who leads is known here from routes that may be a second old. So a store that says who leads by
//! now is believed: that one is asked at once. A store that says nothing, because it has stopped,
//! stays connected for some seconds. A read does not wait for that once another leader is known.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use neokv_encoding::region::Descriptor;
use neokv_raftstore::Attachments;
use neokv_raftstore::transport::{Transport, TransportError};
use neokv_raftstore::{Done, Outcome, Progress, ProposeError, ReadError};
use neokv_resp::Reply;

use super::{Origin, requests};
use crate::command::Args;
use crate::machine::{LogCommand, Statement};
use crate::peers::rpc::{
    Body, Call, FormatError, Forwarded, Head, Outcomes, Refusal, Requests, Response,
};
use crate::peers::topology::Topology;
use crate::server::Context;
use crate::server::blocking::attempt::{Attempt, WaitTerms};
use crate::server::routing::refusals::write_refused;

/// How often a read that waits for its answer looks whether another store leads by now.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// What a store that was reached has said.
pub(crate) type Answer = Result<Response, Refusal>;

/// The way to a store that leads a Region.
#[derive(Clone)]
pub struct RemoteLeader {
    pub(crate) store: u64,
    /// The store that asks.
    pub(crate) here: u64,
    transport: Arc<dyn Transport>,
    pub(crate) topology: Arc<dyn Topology>,
}

impl RemoteLeader {
    /// The way to a store.
    pub fn new(store: u64, context: &Context) -> RemoteLeader {
        RemoteLeader {
            store,
            here: context.store.id(),
            transport: Arc::clone(&context.transport),
            topology: Arc::clone(&context.topology),
        }
    }

    /// Has reads run there, one after the other. Returns the replies to the first ones, as many as
    /// the request has room for. The future does its part when it is first polled.
    pub fn read(
        &self,
        region: &Arc<Descriptor>,
        head: Head,
        commands: &[&Args],
    ) -> BoxFuture<'static, Result<Vec<Reply>, ReadError>> {
        let asking = self.ask(region, head, Requests::new(commands.iter().map(Forwarded::Command)));
        // A read is answered, or it is not among them.
        Box::pin(
            async move { Ok(asking.await?.into_iter().filter_map(Outcome::into_reply).collect()) },
        )
    }

    /// Has read-only transactions or scripts run there. Returns the outcomes of the first ones.
    pub(crate) fn run_read_only(
        &self,
        region: &Arc<Descriptor>,
        origin: Origin,
        requests: &[LogCommand],
        requesters: &Attachments,
    ) -> BoxFuture<'static, Result<Outcomes, ReadError>> {
        let requests = requests::encode(requests, requesters, origin.namespace);
        Box::pin(self.ask(region, Head::new(region, origin), requests))
    }

    /// Asks whether the Region may be read there now, which is to say that it is served.
    pub fn check(
        &self,
        region: &Arc<Descriptor>,
        origin: Origin,
    ) -> BoxFuture<'static, Result<(), ReadError>> {
        let asking = self.ask(region, Head::new(region, origin), Requests::default());
        Box::pin(async move { asking.await.map(drop) })
    }

    fn ask(
        &self,
        region: &Arc<Descriptor>,
        head: Head,
        requests: Requests,
    ) -> impl Future<Output = Result<Outcomes, ReadError>> + use<> {
        let asking = self.ask_for(region, head, Body::Read(requests));
        let leader = self.clone();
        let region = Arc::clone(region);
        async move { outcomes(asking.await?).map_err(|error| leader.not_ready(&region, &error)) }
    }

    /// Makes a call that changes no data, and returns its response.
    pub(crate) fn ask_for(
        &self,
        region: &Arc<Descriptor>,
        head: Head,
        body: Body,
    ) -> impl Future<Output = Result<Response, ReadError>> + use<> {
        let call = self.call(head, body);
        let (leader, region) = (self.clone(), Arc::clone(region));
        async move {
            let answer = tokio::select! {
                biased;
                answer = leader.send(&call) => answer,
                // As if the silent store had said so itself.
                store = leader.successor(&region) => Ok(Err(Refusal::NotLeader(Some(store)))),
            };
            let answer = leader.follow(answer, &call).await;
            // Whatever has happened: a read does no harm when it is repeated.
            let answer = answer.map_err(|error| leader.not_ready(&region, &error))?;
            answer.map_err(|refusal| refusal.of_read(&region))
        }
    }

    /// Makes a call that may change data. `None` if nothing has happened, and it may go again.
    pub(crate) async fn write_for(
        &self,
        region: &Descriptor,
        head: Head,
        body: Body,
    ) -> Result<Option<Response>, ProposeError> {
        let call = self.call(head, body);
        let answer = tokio::select! {
            biased;
            answer = self.send(&call) => answer,
            _ = self.successor(region) => return Err(unknown("the leader was replaced")),
        };
        written(region.id, self.follow(answer, &call).await)
    }

    /// Returns when another store is known to lead the Region.
    async fn successor(&self, region: &Descriptor) -> u64 {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let known = self.topology.region_of_slot(region.slots.start);
            let known = known.filter(|known| known.id == region.id).and_then(|known| known.leader);
            if let Some(leader) = known.filter(|leader| *leader != self.store) {
                return leader;
            }
        }
    }

    fn not_ready(&self, region: &Descriptor, why: &dyn std::fmt::Display) -> ReadError {
        tracing::debug!(region = region.id, store = self.store, %why, "failed to forward a read to \
            the leader");
        ReadError::NotReady { region: region.id, why: "its leader is not responding" }
    }

    /// Has writes carried out there, as [`Region::propose_some`] does here. What was not done
    /// because the Region is led elsewhere by now, or because nothing has left this node, comes
    /// back to be routed again.
    ///
    /// [`Region::propose_some`]: neokv_raftstore::Region::propose_some
    pub fn propose_some(
        &self,
        region: &Arc<Descriptor>,
        origin: Origin,
        commands: Vec<LogCommand>,
    ) -> BoxFuture<'static, Result<Progress<LogCommand, Reply>, ProposeError>> {
        self.propose_for(region, origin, commands, &Attachments::default())
    }

    /// Like [`RemoteLeader::propose_some`], with the requesters of the commands.
    pub(crate) fn propose_for(
        &self,
        region: &Arc<Descriptor>,
        origin: Origin,
        mut commands: Vec<LogCommand>,
        requesters: &Attachments,
    ) -> BoxFuture<'static, Result<Progress<LogCommand, Reply>, ProposeError>> {
        // A request has one namespace. What has another one goes with the next.
        let requests = requests::encode(&commands, requesters, origin.namespace);
        let mut rest = commands.split_off(requests.requests.len());
        let call = self.call(Head::new(region, origin), Body::Write(requests));
        let answer = self.send(&call);
        let (leader, region) = (self.clone(), Arc::clone(region));
        Box::pin(async move {
            let outcomes = match written(region.id, leader.follow(answer.await, &call).await)? {
                Some(response) => outcomes(response).map_err(unknown)?,
                None => vec![Outcome::Misrouted; commands.len()],
            };
            if outcomes.is_empty() || outcomes.len() > commands.len() {
                let why =
                    format!("the leader sent an unexpected number of replies ({})", outcomes.len());
                return Err(ProposeError::Unknown { why: why.into() });
            }
            let mut left = commands.split_off(outcomes.len());
            left.append(&mut rest);
            let done = commands
                .into_iter()
                .zip(outcomes)
                .map(|(command, outcome)| Done::of(outcome, command, &region));
            Ok(Progress { done: done.collect(), rest: left })
        })
    }

    /// Has one attempt of a blocking command made there, and waits at most `limit` for its end.
    pub(in crate::server) async fn attempt<I>(
        &self,
        region: &Descriptor,
        origin: Origin,
        statement: &mut Statement,
        terms: WaitTerms,
        limit: Duration,
    ) -> Attempt<I> {
        let head = Head::new(region, origin);
        let call = self.call(head, Body::Block(requests::encode_block(statement, terms)));
        let asking = async {
            let answer = self.send(&call).await;
            match written(region.id, self.follow(answer, &call).await)? {
                None => Ok(None),
                Some(Response::WaitEnd(it)) => Ok(it.end),
                Some(_) => Err(unknown(FormatError::Malformed("body"))),
            }
        };
        let answered = tokio::time::timeout(limit, asking).await;
        let end = answered.unwrap_or_else(|_| Err(unknown("the leader did not answer")));
        let error = match end.and_then(|end| requests::decode_end(end, statement).map_err(unknown))
        {
            Ok(attempt) => return attempt,
            Err(error) => error,
        };
        let is_harmless = !terms.takes || !statement.command.is_write();
        if is_harmless && matches!(error, ProposeError::Unknown { .. }) {
            return Attempt::Retry;
        }
        Attempt::Served { reply: write_refused(&*self.topology, 0, &error), waited: false }
    }

    /// Asks the store that an answer names as the leader, if it is a third one. Where the request
    /// was refused nothing has happened.
    async fn follow(
        &self,
        answer: Result<Answer, TransportError>,
        call: &Call,
    ) -> Result<Answer, TransportError> {
        match answer {
            Ok(Err(Refusal::NotLeader(Some(store))))
                if store != self.store && store != self.here =>
            {
                RemoteLeader { store, ..self.clone() }.send(call).await
            }
            answer => answer,
        }
    }

    pub(crate) fn call(&self, head: Head, request: Body) -> Call {
        Call::new(Some(head.target()), request)
    }

    /// Sends a request, which is on its way when this returns.
    pub(crate) fn send(
        &self,
        call: &Call,
    ) -> impl Future<Output = Result<Answer, TransportError>> + use<> {
        let response = call.send(&*self.transport, self.store);
        let topology = Arc::clone(&self.topology);
        async move {
            let refusal = match response.await? {
                Response::Refused(refused) => refused.refusal(),
                response => return Ok(Ok(response)),
            };
            // After a split the Region has changed; after a merge it is led nowhere.
            if matches!(refusal, Refusal::Changed | Refusal::NotLeader(None)) {
                topology.refresh();
            }
            Ok(Err(refusal))
        }
    }
}

fn outcomes(response: Response) -> Result<Outcomes, FormatError> {
    let Response::Results(results) = response else { return Err(FormatError::Malformed("body")) };
    results.parse()
}

fn unknown(why: impl ToString) -> ProposeError {
    ProposeError::Unknown { why: why.to_string().into() }
}

/// The response to writes; `None` if nothing has happened and they may go again.
fn written(
    region: u64,
    answer: Result<Answer, TransportError>,
) -> Result<Option<Response>, ProposeError> {
    match answer {
        Ok(Ok(response)) => Ok(Some(response)),
        Ok(Err(Refusal::NotLeader(_) | Refusal::Changed | Refusal::NotReady)) => Ok(None),
        Ok(Err(refusal)) => Err(refusal.of_write(region)),
        Err(
            error @ (TransportError::Unreachable { sent: false, .. }
            | TransportError::Refused { .. }),
        ) => {
            tracing::debug!(region, %error, "failed to forward writes to the leader");
            Ok(None)
        }
        // The transport's own words are for the log, not for a client.
        Err(TransportError::Unreachable { store, why, .. }) => {
            tracing::debug!(region, store, why, "lost the connection to the leader during a write");
            Err(ProposeError::Unknown { why: format!("store {store} is unreachable").into() })
        }
        Err(error) => Err(unknown(error)),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use neokv_encoding::region::{Epoch, RegionState};
    use neokv_encoding::slot::SlotRange;
    use neokv_raftstore::transport::Message;
    use neokv_resp::Protocol;

    use super::*;
    use crate::command::table;
    use crate::peers::rpc::Results;
    use crate::testing::{FixedTopology, words};

    const ORIGIN: Origin = Origin { is_proxied: true, ..Origin::direct(0, Protocol::Resp3) };

    /// Store 1 is silent, store 2 says that store 3 leads, and every other one answers.
    struct Stores;

    impl Transport for Stores {
        fn call(
            &self,
            store: u64,
            _: Message,
        ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
            let answer = match store {
                1 => return Box::pin(std::future::pending()),
                2 => Response::refused(Refusal::NotLeader(Some(3))),
                _ => Response::Results(Results::new(
                    vec![Outcome::Reply(Reply::Ok)],
                    Protocol::Resp3,
                )),
            };
            Box::pin(async move { Ok(answer.into_bytes()) })
        }
    }

    /// The way from one store to another. The topology names store 7 as the leader.
    fn way(here: u64, store: u64) -> RemoteLeader {
        let (transport, topology) = (Arc::new(Stores), Arc::new(FixedTopology));
        RemoteLeader { store, here, transport, topology }
    }

    fn region() -> Arc<Descriptor> {
        Arc::new(Descriptor {
            id: 1,
            slots: SlotRange::ALL,
            epoch: Epoch { version: 1, conf_ver: 1 },
            peers: Vec::new(),
            state: RegionState::Normal,
        })
    }

    async fn get(way: RemoteLeader) -> Result<Vec<Reply>, ReadError> {
        let head = Head::new(&region(), ORIGIN);
        way.read(&region(), head, &[&words("GET a")]).await
    }

    #[tokio::test]
    async fn a_store_that_names_the_leader_is_believed() {
        assert_eq!(get(way(9, 2)).await, Ok(vec![Reply::Ok]));
        let args = words("SET a 1");
        let (_, command) = table::find(&args).unwrap();
        let set = || vec![LogCommand::Client { namespace: 0, command, args: args.clone() }];
        let done = way(9, 2).propose_some(&region(), ORIGIN, set()).await.unwrap().done;
        assert!(matches!(done[..], [Done::Reply(Reply::Ok)]));
        // This store leads by now: the command is routed again.
        let refused = Err(ReadError::NotLeader { region: 1, leader: Some(3) });
        assert_eq!(get(way(3, 2)).await, refused);
        let done = way(3, 2).propose_some(&region(), ORIGIN, set()).await.unwrap().done;
        assert!(matches!(done[..], [Done::Misrouted { .. }]));
    }

    #[tokio::test]
    async fn a_read_leaves_a_silent_store_when_another_one_leads() {
        assert_eq!(get(way(9, 1)).await, Ok(vec![Reply::Ok]));
        let refused = Err(ReadError::NotLeader { region: 1, leader: Some(7) });
        assert_eq!(get(way(7, 1)).await, refused);
    }
}
