//! A read of one Region, once it is permitted.
//!
//! Only the Region reads rows. It compares its shape after the read with its shape before: if it
//! was split meanwhile, the result is discarded and the read starts again.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use neokv_commands::machine::loads::NOW;
use neokv_encoding::region::{Descriptor, Epoch};
use neokv_engine::simulation::{self, Place};
use neokv_engine::{FrozenEngine, Read, ReadBudget};
use neokv_raftstore::delay_at;
use neokv_raftstore::{ReadError, ReadPoint, Region};
use tokio::time::Instant;

use crate::command::declare::{ReadHandler, ReadMode};
use crate::command::{Args, Command, CommandResult, table};
use crate::error::CommandError;
use crate::keyspace::cursor_table::CursorTable;
use crate::keyspace::reply_limit::reply_bytes;
use crate::keyspace::{Latest, Lookups, View, ViewSource};
use crate::machine::RedisMachine;
use crate::server::Context;
use crate::server::remote::Origin;
use crate::server::routing::destination::{Destination, Replica};
use crate::server::spanning::waits::{self, LOCKED, Waited};
use crate::state::host::Host;

/// The most that a budgeted read may read on the connection's thread, which other connections
/// share.
const BUDGET: ReadBudget = ReadBudget { rows: 1024, bytes: 256 << 10 };

/// A simulation has few rows, so it sometimes makes a budget small enough to be exceeded.
fn budget(usual: ReadBudget) -> ReadBudget {
    if simulation::chooses(Place::SmallBudget) { ReadBudget { rows: 20, ..usual } } else { usual }
}

/// A read of one Region that may happen now.
#[derive(Clone)]
pub struct RegionRead {
    region: Arc<Region<RedisMachine>>,
    point: ReadPoint,
    /// The slot of the command, for MOVED.
    pub slot: u16,
    /// The stored namespace.
    pub(crate) namespace: u32,
    seed: u64,
}

/// What came of a handler that ran on a connection's thread.
pub struct Ran {
    /// Its outcome. `None`: its budget was not enough, so it has to run again.
    pub outcome: Option<CommandResult>,
    /// The rows that a budgeted read has read; they took time even if there is no outcome.
    pub rows: u32,
    /// Whether it has no outcome because a row is not in memory.
    pub needs_disk: bool,
}

/// The result of a handler that ran on the read pool, before it is checked and counted.
pub(crate) struct Finished {
    outcome: CommandResult,
    lookups: Lookups,
    expired_by_ms: u64,
}

impl Finished {
    /// About how much memory its reply takes.
    pub(crate) fn reply_bytes(&self) -> u64 {
        self.outcome.as_ref().map_or(0, reply_bytes)
    }
}

impl RegionRead {
    /// Asks the Region for permission, for any number of reads.
    pub async fn permitted(
        region: Arc<Region<RedisMachine>>,
        epoch: Epoch,
        origin: Origin,
    ) -> Result<RegionRead, ReadError> {
        let point = if origin.is_readonly {
            region.read_index_from_leader(epoch).await?
        } else {
            region.read_index(epoch).await?
        };
        delay_at(Place::Permitted).await;
        Ok(RegionRead { region, point, slot: 0, namespace: origin.namespace, seed: 0 })
    }

    /// The permission of a Region whose only voter is here. `None` if it has to be waited for, or
    /// is refused.
    pub fn permitted_now(region: &Arc<Region<RedisMachine>>, epoch: Epoch) -> Option<RegionRead> {
        let point = region.read_now(epoch).ok()?;
        Some(RegionRead { region: Arc::clone(region), point, slot: 0, namespace: 0, seed: 0 })
    }

    /// The same for a Region that may have other voters, or be led elsewhere.
    pub(crate) fn permitted_alone(destination: &Destination) -> Option<RegionRead> {
        match &destination.replica {
            Replica::Here(region) if !destination.has_to_wait() => {
                RegionRead::permitted_now(region, destination.descriptor.epoch)
            }
            _ => None,
        }
    }

    /// A read by an earlier permission, in this stored namespace.
    pub(crate) fn at(region: Arc<Region<RedisMachine>>, point: ReadPoint, namespace: u32) -> Self {
        RegionRead { region, point, slot: 0, namespace, seed: 0 }
    }

    /// Whether it is for this Region, at this epoch.
    pub fn is_for(&self, descriptor: &Descriptor) -> bool {
        let own = &self.point.descriptor;
        own.id == descriptor.id && own.epoch == descriptor.epoch
    }

    /// Prepares it for another read, in this stored namespace.
    pub fn reuse(&mut self, namespace: u32, seed: u64) {
        (self.namespace, self.seed) = (namespace, seed);
    }

    /// One of them: the slot is for MOVED, and random choices start from the seed.
    #[must_use]
    pub fn of(self, slot: u16, seed: u64) -> RegionRead {
        RegionRead { slot, seed, ..self }
    }

    /// Brings the instant of the read up to date, after a wait.
    pub fn renew(&mut self) {
        self.region.renew(&mut self.point);
    }

    /// Waits for the locks that are in a call's way. A wait that fails leaves its deadline for the
    /// next ones, so that a pipeline does not wait once for each command.
    pub(crate) async fn wait_for_locks<'c>(
        &mut self,
        context: &'c Context,
        (command, args): (&Command, &Args),
        passed: &mut Option<Instant>,
    ) -> Waited<'c> {
        if !waits::has_locks(context) {
            return Ok(context.evaluator.contention.claims());
        }
        let place = (self.point.descriptor.slots, self.namespace);
        let keys = Vec::from_iter(waits::keys_of((self.namespace, command, args)));
        let keys = (!command.keys.is_empty()).then_some(&keys[..]);
        let deadline = passed.unwrap_or_else(|| waits::deadline(context));
        let waited = Box::pin(waits::before_read(context, place, keys, deadline)).await;
        self.renew();
        waited.inspect_err(|_| *passed = Some(deadline))
    }

    /// Fails if a handler has met a lock, so that the read starts again.
    #[inline]
    fn check_unlocked(&self, outcome: Option<&CommandResult>) -> Result<(), ReadError> {
        match outcome {
            Some(Err(CommandError::Locked(_))) => {
                Err(ReadError::NotReady { region: self.region.id(), why: LOCKED })
            }
            _ => Ok(()),
        }
    }

    /// Runs a handler here, on rows that are in memory.
    pub fn run(
        &self,
        mode: ReadMode,
        context: &Context,
        handler: ReadHandler,
        args: &Args,
    ) -> Result<Ran, ReadError> {
        let (expired, tenants) = (AtomicU64::new(0), context.services.tenants());
        let ran = match mode {
            // One look-up: the newest state is one state. A string in chunks takes more.
            ReadMode::Latest => {
                let outcome = self.region.read_cached(&self.point, |read, now| {
                    let (latest, lookups) = (Latest::new(read), Lookups::default());
                    let view = self.view(context, &context.cursors, &latest, now);
                    let outcome = handler(&view.noting(&expired).counting(&lookups), args);
                    (!latest.has_refused()).then(|| {
                        let needs_disk = read.needs_disk();
                        if needs_disk {
                            return Ran { outcome: None, rows: 0, needs_disk };
                        }
                        self.count(context, &lookups);
                        Ran { outcome: Some(outcome), rows: 0, needs_disk }
                    })
                })?;
                match outcome {
                    Some(ran) => Ok(ran),
                    None => self.run(ReadMode::Budgeted, context, handler, args),
                }
            }
            // Only what is in memory, and not more than the budget.
            _ => self.region.read_budgeted(&self.point, budget(BUDGET), |read, now| {
                let (_meter, own) =
                    (tenants.meter(self.namespace), tenants.cursors(self.namespace));
                let view =
                    self.view(context, own.as_deref().unwrap_or(&context.cursors), read, now);
                let lookups = Lookups::default();
                let outcome = handler(&view.noting(&expired).counting(&lookups), args);
                let outcome = (!read.is_spent()).then(|| {
                    self.count(context, &lookups);
                    outcome
                });
                let needs_disk = read.needs_disk();
                Ran { outcome, rows: read.rows_read(), needs_disk }
            }),
        }?;
        self.check_unlocked(ran.outcome.as_ref())?;
        self.found_expired(context, args, expired.into_inner()).map(|()| ran)
    }

    /// Runs a handler on one state for all that it reads.
    pub fn run_on_snapshot(
        &self,
        context: &Context,
        handler: ReadHandler,
        args: &Args,
    ) -> Result<CommandResult, ReadError> {
        self.run_on(None, context, handler, args)
    }

    /// The same, on the rows that were `pinned` with its permission if there are such.
    pub(crate) fn run_on(
        &self,
        pinned: Option<&FrozenEngine>,
        context: &Context,
        handler: ReadHandler,
        args: &Args,
    ) -> Result<CommandResult, ReadError> {
        let (expired, tenants) = (AtomicU64::new(0), context.services.tenants());
        let (_meter, own) = (tenants.meter(self.namespace), tenants.cursors(self.namespace));
        let cursors = own.as_deref().unwrap_or(&context.cursors);
        let lookups = Lookups::default();
        let work = |read: &dyn Read, now| {
            let view = self.view(context, cursors, read, now);
            handler(&view.noting(&expired).counting(&lookups), args)
        };
        let outcome = match pinned {
            Some(rows) => work(rows.snapshot(), self.point.now_ms),
            None => self.region.read_snapshot(&self.point, work)?,
        };
        self.check_unlocked(Some(&outcome))?;
        self.count(context, &lookups);
        self.found_expired(context, args, expired.into_inner()).map(|()| outcome)
    }

    /// Runs a handler on the read pool. `None` if its budget was not enough.
    pub(crate) fn run_on_pool(
        &self,
        context: &Context,
        handler: ReadHandler,
        args: &Args,
    ) -> Option<Finished> {
        let own = context.services.tenants().cursors(self.namespace);
        let cursors = own.as_deref().unwrap_or(&context.cursors);
        let ran = self.region.read_on_pool(&self.point, budget(NOW), |loading, now| {
            let expired = AtomicU64::new(0);
            let lookups = Lookups::default();
            let view = self.view(context, cursors, loading, now);
            let outcome = handler(&view.noting(&expired).counting(&lookups), args);
            let finished = Finished { outcome, lookups, expired_by_ms: expired.into_inner() };
            (!loading.is_spent()).then_some(finished)
        });
        // If the Region has changed, the next attempt finds that too.
        ran.ok().flatten()
    }

    /// The outcome of a read that has finished on the pool, if it counts.
    pub(crate) fn accept(
        &self,
        context: &Context,
        args: &Args,
        ran: Finished,
    ) -> Option<CommandResult> {
        self.check_unlocked(Some(&ran.outcome)).ok()?;
        self.found_expired(context, args, ran.expired_by_ms).ok()?;
        self.count(context, &ran.lookups);
        Some(ran.outcome)
    }

    /// Counts the hits and misses of a read.
    #[inline]
    fn count(&self, context: &Context, lookups: &Lookups) {
        context.services.admin.keyspace.add(lookups);
        if let Some(tenant) = context.services.tenants().tenant(self.namespace) {
            context.stats.tenants.update(tenant, |it| it.count_lookups(lookups.counts()));
        }
    }

    /// Checks a read for which keys have expired by this deadline, if it is not 0, and has them
    /// purged.
    #[inline]
    fn found_expired(&self, context: &Context, args: &Args, by_ms: u64) -> Result<(), ReadError> {
        if by_ms == 0 {
            return Ok(());
        }
        self.region.check_expiry(&self.point, by_ms)?;
        if let Ok((_, command)) = table::find(args) {
            context.evaluator.purge_touched(
                &context.engine.cached_read(),
                (self.namespace, command, args),
                by_ms,
            );
        }
        Ok(())
    }

    fn view<'a>(
        &self,
        context: &'a Context,
        cursors: &'a CursorTable,
        read: &'a dyn Read,
        now_ms: u64,
    ) -> View<'a> {
        View::new(ViewSource {
            read,
            now_ms,
            namespace: self.namespace,
            slots: self.point.descriptor.slots,
            seed: self.seed,
            cursors: Some(cursors),
            max_reply_bytes: context.max_reply_bytes(),
        })
        .reporting(context.evaluator.index_queue())
        .at_level(context.level())
    }
}
