//! A leader's part in [`listing`](crate::server::spanning::listing).

use std::sync::Arc;

use neokv_commands::command::table;
use neokv_engine::{FrozenEngine, simulation};
use neokv_raftstore::{ReadError, spawn_blocking};

use super::{Failure, Local, Outcome};
use crate::command::Handler;
use crate::command::declare::Role;
use crate::error::CommandError;
use crate::evaluate::ReadWatch;
use crate::peers::rpc::{Head, PinRows, ReadPinned, Records, Refusal, Results};
use crate::server::Context;
use crate::server::leader::loads;
use crate::server::leader::region_read::RegionRead;
use crate::server::spanning::stored::check_all_keys;
use crate::server::spanning::waits;
use crate::state::key_watches::KeyWatch;

impl Local<'_> {
    /// Takes a snapshot, and keeps it unless a transaction may have written only some of its keys.
    pub(super) async fn pin(&self, PinRows { holder }: PinRows) -> Outcome<Records> {
        let Local { context, region, head } = self;
        let place = (region.descriptor().slots, head.namespace);
        if holder.is_none() {
            context.services.tenants().check_time(head.namespace).map_err(Failure::Command)?;
            // Without a quorum, or behind a long transaction, it fails before it locks anything.
            region.read_index(head.epoch).await?;
            let waited = waits::before_read(context, place, None, waits::deadline(context)).await;
            waited.map_err(Failure::Command)?;
        }
        let mut point = region.read_applied(head.epoch)?;
        let keys = KeyWatch::new(&context.key_watches);
        keys.add_namespace(head.namespace);
        let rows = FrozenEngine::new(&context.engine);
        point.now_ms = region.read_latest(&point, |_, now_ms| now_ms)?;

        let place = (point.descriptor.slots, head.namespace);
        let check =
            move || check_all_keys(rows.snapshot(), place, holder.as_deref()).map(|()| rows);
        let rows = match spawn_blocking(check).await.or(Err(Failure::Refused(Refusal::NotReady)))? {
            Ok(rows) => Some(rows),
            Err(CommandError::Locked(_)) => return Err(Failure::Changed),
            Err(error) => return Err(Failure::Command(error)),
        };
        let watch = context.evaluator.keep_read_watch(Arc::new(ReadWatch { point, keys, rows }));
        Ok(Records { watch, ..Records::default() })
    }

    /// Runs KEYS on a snapshot, and drops that.
    pub(super) async fn read_pinned(
        &self,
        context: Arc<Context>,
        ReadPinned { watch, words }: ReadPinned,
    ) -> Outcome<Results> {
        let pin = context.evaluator.take_read_watch(watch).filter(|it| it.rows.is_some());
        let pin = pin.ok_or(Failure::Changed)?;
        let command = table::find(&words).ok().filter(|(_, it)| it.is(Role::ListsKeys));
        let Some(Handler::Read(handler, _)) = command.map(|(_, it)| it.handler) else {
            return Err(Failure::Command(CommandError::Syntax));
        };
        let Head { namespace, protocol, reply_bytes, .. } = self.head;
        // Its earlier Regions may have used up the quota, but a refusal now would waste their work.
        let turn =
            self.context.services.tenants().further_turn(namespace, &self.context.blocking_reads);
        let _turn = loads::unless_stalled(self.context, turn).await.map_err(Failure::Command)?;
        let read = RegionRead::at(Arc::clone(&self.region), pin.point.clone(), namespace);
        let work = move || -> Result<_, ReadError> {
            let outcome = read.run_on(pin.rows.as_ref(), &context, handler, &words)?;
            Ok(outcome
                .map(|reply| Results::new(vec![neokv_raftstore::Outcome::Reply(reply)], protocol)))
        };
        let ran = spawn_blocking(|| simulation::with_stalls(work)).await;
        let results = ran.or(Err(Failure::Refused(Refusal::NotReady)))??;
        match results.map_err(Failure::Command)? {
            results if results.replies.len() as u64 <= reply_bytes => Ok(results),
            _ => Err(Failure::Command(CommandError::LimitExceeded)),
        }
    }
}
