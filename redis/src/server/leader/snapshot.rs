//! Running read-only transactions and scripts on a snapshot.
//!
//! They are gathered, routed and answered like [writes](super::proposal), but get a read's
//! permission instead of a place in the log. A follower serves them after READONLY.

use std::sync::Arc;
use std::time::Duration;

use neokv_encoding::region::Epoch;
use neokv_engine::simulation;
use neokv_raftstore::Attachments;
use neokv_raftstore::{Done, Outcome, Progress, ProposeError, ReadError, ReadPoint, Region};
use neokv_resp::Reply;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Leader;
use crate::evaluate::has_script;
use crate::machine::{LogCommand, RedisMachine};
use crate::peers::rpc::Outcomes;
use crate::server::Context;
use crate::server::remote::Origin;
use crate::server::routing::destination::{Destination, Replica, WriteOutcome};
use crate::server::spanning::waits;

/// How long requests are run again because a write in flight may extend a deadline that they saw.
const SETTLING: Duration = Duration::from_secs(2);

const CRASHED: &str = "ERR internal error in a read-only transaction or script; see the log";

impl Leader<'_> {
    /// Runs the first of these requests. The others come back, as after a proposal.
    pub(super) async fn run_on_snapshot(
        &self,
        origin: Origin,
        mut requests: Vec<LogCommand>,
        requesters: Attachments,
    ) -> WriteOutcome {
        let Destination { replica, descriptor } = &self.to;
        let replies = match replica {
            Replica::Here(region) => {
                let place = (region, descriptor.epoch);
                run_here(self.context, place, origin, requests.clone(), requesters).await
            }
            Replica::There(leader) => {
                leader.run_read_only(descriptor, origin, &requests, &requesters).await
            }
        };
        match replies {
            Ok(replies) if (1..=requests.len()).contains(&replies.len()) => {
                let rest = requests.split_off(replies.len());
                let done = replies.into_iter().zip(requests);
                let done = done.map(|(outcome, request)| Done::of(outcome, request, descriptor));
                Ok(Progress { done: done.collect(), rest })
            }
            Err(ReadError::NotLeader { region, leader: leader @ Some(_) })
                if !origin.is_proxied =>
            {
                Err(ProposeError::NotLeader { region, leader })
            }
            Err(ReadError::Stopped { region, why }) => Err(ProposeError::Stopped { region, why }),
            // Whatever has happened, it does no harm to route them again.
            _ => Ok(self.to.give_back(requests)),
        }
    }
}

/// Runs the first of these requests on a replica of this store, and returns their outcomes.
pub(crate) async fn run_here(
    context: &Arc<Context>,
    (region, epoch): (&Arc<Region<RedisMachine>>, Epoch),
    origin: Origin,
    requests: Vec<LogCommand>,
    requesters: Attachments,
) -> Result<Outcomes, ReadError> {
    let point = match origin.is_readonly {
        true => region.read_index_from_leader(epoch).await?,
        false => region.read_index(epoch).await?,
    };
    let _claims = match waits::before_request(context, region, requests.first()).await {
        Ok(claims) => claims,
        Err(error) => return Ok(vec![Outcome::Reply(error.reply()); requests.len()]),
    };
    let (context, region, (mut sender, outcome)) =
        (Arc::clone(context), Arc::clone(region), oneshot::channel());
    // In a task of its own, which keeps the turn until the work ends, also if the client leaves.
    tokio::spawn(async move {
        let (tenants, Origin { namespace, .. }) = (context.services.tenants(), origin);
        let turn = async {
            match requests.iter().any(has_script) {
                true => tenants.script_turn(namespace, &context.evaluator.read_only_scripts).await,
                false => super::loads::read_turn(&context, namespace).await,
            }
        };
        let turn = tokio::select! {
            biased;
            () = sender.closed() => return,
            turn = turn => turn,
        };
        let replies = match &turn {
            Ok(_) => read(&context, &region, point, requests.into(), requesters).await,
            Err(refusal) => Ok(vec![Outcome::Reply(refusal.reply())]),
        };
        let _client_has_left = sender.send(replies);
    });
    outcome.await.unwrap_or_else(|_| Ok(vec![Outcome::Reply(Reply::error(CRASHED))]))
}

/// Runs requests on the blocking pool until their view of expiry is final.
async fn read(
    context: &Arc<Context>,
    region: &Arc<Region<RedisMachine>>,
    mut point: ReadPoint,
    requests: Arc<[LogCommand]>,
    requesters: Attachments,
) -> Result<Outcomes, ReadError> {
    region.renew(&mut point);
    let (now_ms, mut give_up) = (point.now_ms, None);
    loop {
        let owned = (Arc::clone(context), Arc::clone(region), point.clone(), Arc::clone(&requests));
        let requesters = requesters.clone();
        let ran = neokv_raftstore::spawn_blocking(move || {
            let (context, region, point, requests) = owned;
            let _misses = context.engine.count_misses();
            simulation::with_stalls(|| {
                context.evaluator.read(&context.engine, (&region, &point), &requests, &requesters)
            })
        });
        let Ok(ran) = ran.await else { return Ok(vec![Outcome::Reply(Reply::error(CRASHED))]) };
        let (replies, expired_ms) = ran?;
        if region.check_expiry(&point, expired_ms).is_ok() {
            for pair in requests.iter().zip(&replies) {
                if let (LogCommand::Transaction(transaction), Outcome::Reply(_)) = pair {
                    context.evaluator.interests().use_up(region.id(), &transaction.watches);
                }
            }
            return Ok(replies);
        }
        // The next run keeps its instant. Otherwise a request that reads many keys could always
        // find one more that has just expired.
        let give_up = *give_up.get_or_insert_with(|| Instant::now() + SETTLING);
        while let Err(error) = region.check_expiry(&point, expired_ms) {
            if Instant::now() >= give_up {
                return Err(error);
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
            region.renew(&mut point);
            point.now_ms = now_ms;
        }
    }
}
