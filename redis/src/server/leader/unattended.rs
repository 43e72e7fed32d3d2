//! Writes of the server itself. They go wherever the leader is: nobody could follow a redirection.

use std::slice;
use std::sync::Arc;
use std::time::Duration;

use neokv_raftstore::ProposeError;
use neokv_resp::Reply;
use tokio::time::Instant;

use super::Leader;
use super::checks::Checks;
use super::loads::Loaded;
use super::proposal::{Fate, Proposal, Terms, WriteError};
use crate::machine::LogCommand;
use crate::server::Context;
use crate::server::connection::link::Link;
use crate::server::driver::{Failed, RouteWait, Routes, Task, drive};
use crate::server::remote::Origin;
use crate::server::routing::{NoRoute, changing, write_refused};
use crate::server::spanning::waits;

/// How long a write waits for a locked key. The holder may need an election.
const LOCK_PATIENCE: Duration = Duration::from_secs(30);

/// A write for which no client waits.
pub(crate) struct Unattended<'c> {
    pub(crate) context: &'c Arc<Context>,
    pub(crate) origin: Origin,
    pub(crate) slot: u16,
    pub(crate) command: LogCommand,
}

impl Unattended<'_> {
    /// Has it carried out, and returns its reply or the last refusal.
    pub(crate) async fn run(self) -> Reply {
        let (routes, began) = (Routes::default(), Instant::now());
        let driven = drive(&mut Attempts { write: self, routes, began, is_locked: false }).await;
        // It has no connection that could close.
        driven.map_or_else(|_| changing(), |reply| reply.unwrap_or_else(|refusal| refusal))
    }
}

struct Attempts<'c> {
    write: Unattended<'c>,
    routes: Routes,
    began: Instant,
    is_locked: bool,
}

impl Attempts<'_> {
    async fn propose(&mut self) -> Result<Reply, NoRoute> {
        let Unattended { context, origin, slot, ref command } = self.write;
        let is_essential = origin.is_essential;
        let refused = if is_essential { NoRoute::NotYet } else { NoRoute::Refused };
        let leader = Leader::of_slot(context, slot)
            .map_err(|(NoRoute::NotYet(reply) | NoRoute::Refused(reply))| refused(reply))?;
        let mut proposal = Proposal::new(leader, vec![command.clone()], Terms::unattended(origin));
        if !is_essential {
            let mut checks = Checks::default();
            let loaded = checks.run(slice::from_mut(&mut proposal), &mut Loaded::default()).await;
            if let Some(error) = checks.refused.pop().map(|it| it.error).or(loaded.err()) {
                return Err(NoRoute::Refused(error.reply()));
            }
        }
        let began = Instant::now();
        Err(match Fate::of_only(proposal.propose().await) {
            Ok(Fate::Replied(reply)) => return Ok(reply),
            Ok(Fate::Misrouted(_) | Fate::Needs(_)) => {
                self.is_locked = waits::has_locks(context);
                NoRoute::NotYet(changing())
            }
            Err(WriteError::Locked(reply)) => {
                self.is_locked = true;
                self.routes.wait.came_back(began.elapsed());
                NoRoute::NotYet(reply)
            }
            // It may have taken effect, so it must not go again.
            Err(WriteError::Region(error @ ProposeError::Unknown { .. })) => {
                return Ok(write_refused(&*context.topology, slot, &error));
            }
            Err(WriteError::Region(error)) => {
                refused(write_refused(&*context.topology, slot, &error))
            }
        })
    }
}

impl Task for Attempts<'_> {
    type Output = Reply;

    async fn attempt(&mut self) -> Result<Reply, Failed> {
        let outcome = self.propose().await;
        if self.is_locked && self.routes.wait.is_over() && self.began.elapsed() < LOCK_PATIENCE {
            self.routes.wait = RouteWait::default();
        }
        Ok(outcome?)
    }

    fn batch(&mut self) -> (&mut Routes, Option<&Link>) {
        (&mut self.routes, None)
    }
}
