//! Transactions and scripts that only read. They run on a snapshot of any replica, and never enter
//! the proposer, so they delay no write and need no disk space.

use std::sync::Arc;

use neokv_encoding::region::Descriptor;
use neokv_engine::{Engine, Unapplied};
use neokv_raftstore::Attachments;
use neokv_raftstore::{EvaluationContext, Outcome, ReadError, ReadPoint, Region, Stamp};
use neokv_resp::Reply;

use super::RedisEvaluator;
use super::run::Run;
use crate::catalog::functions::BoundCall;
use crate::command::declare::{CommandGroup, Flag, Role};
use crate::command::{Args, Command, Handler};
use crate::machine::{LogCommand, RedisMachine};
use crate::process::identity;

/// Whether a request is a script or a transaction that cannot write or publish.
#[inline]
pub(crate) fn is_read_only(request: &LogCommand) -> bool {
    match request {
        LogCommand::Client { command, args, .. } => is_read_only_script(command, args),
        LogCommand::Transaction(transaction) => transaction.statements.iter().all(|it| {
            matches!(it.command.handler, Handler::Read(..))
                || is_read_only_script(it.command, &it.args)
        }),
        _ => false,
    }
}

/// Whether a request runs a script.
pub(crate) fn has_script(request: &LogCommand) -> bool {
    request.calls().any(|(command, _)| command.group == CommandGroup::Scripting)
}

/// The first argument is the script's source, also for a command that took its digest.
#[inline]
fn is_read_only_script(command: &Command, args: &Args) -> bool {
    let has_flag = || match command.is(Role::CallsFunction) {
        true => BoundCall::of(args).is_some_and(|call| call.flags.no_writes),
        false => args.get(1).is_some_and(|it| neokv_script::flags(it).is_ok_and(|it| it.no_writes)),
    };
    matches!(command.handler, Handler::Evaluated)
        && command.group == CommandGroup::Scripting
        && (command.has(Flag::ReadOnly) || has_flag())
}

impl RedisEvaluator {
    pub(super) fn read_context(
        &self,
        engine: &Engine,
        of: Arc<Descriptor>,
        term: u64,
    ) -> EvaluationContext {
        EvaluationContext {
            engine: engine.clone(),
            descriptor: of,
            term,
            clock: 0,
            stamp: Stamp { hlc: 0, seed: identity::random() },
            level: self.services.level.get(),
        }
    }

    /// Runs the first of these read-only requests on one snapshot. It may block. Returns their
    /// outcomes, and the deadline for [`Region::check_expiry`].
    pub(crate) fn read(
        &self,
        engine: &Engine,
        (region, point): (&Region<RedisMachine>, &ReadPoint),
        requests: &[LogCommand],
        requesters: &Attachments,
    ) -> Result<(Vec<Outcome<Reply>>, u64), ReadError> {
        let term = region.serving_term();
        let cx = self.read_context(engine, Arc::clone(&point.descriptor), term.unwrap_or(0));
        let mut run = Run::new(self, &cx, Unapplied::default(), requesters);
        run.holds_writes = false;
        // A watch vouches only for a snapshot that was taken in its term.
        if region.serving_term() != term {
            return Err(ReadError::NotReady { region: region.id(), why: "its leader is changing" });
        }
        // The draft has taken the snapshot, so the Region's instant is not behind any of its rows.
        region.read_latest(point, |_, now_ms| {
            run.draft.advance_to(now_ms);
            let outcomes = run.requests(requests).into_iter();
            let outcomes = outcomes.take_while(|outcome| *outcome != Outcome::Misrouted);
            (outcomes.collect(), run.draft.expired_ms())
        })
    }
}
