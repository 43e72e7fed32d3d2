//! What a leader checks before it proposes, for its own clients and for those of other stores.
//!
//! 1. **Refusals:** a restore, a disk that is nearly full or a busy script refuses a write.
//! 2. **Indexes:** a write to an indexed key waits while the indexer is behind.
//! 3. **Loads:** while writes miss memory, their rows are loaded first, so that apply need not
//!    wait for the disk.
//! 4. **Locks:** the first write waits for its keys. Each Region does that by itself, in
//!    [`Proposal::propose`].
//!
//! The cheapest comes first, and the wait for locks last, because a claim holds up transactions. A
//! leader in another store checks when the writes arrive there.
//!
//! A flush and a step of a transaction load nothing, so they only ask [`Leader::admit`].

use std::sync::atomic::Ordering;

use neokv_commands::machine::loads::add_request;
use neokv_engine::read_pool::Purpose;
use neokv_engine::reserve::Shortage;
use neokv_raftstore::loader::Plan;
use tokio::time::{Instant, timeout_at};

use super::Leader;
use super::loads::{self, Loaded};
use super::proposal::Proposal;
use crate::command::declare::keys::keys;
use crate::command::table::Declared;
use crate::error::CommandError;
use crate::machine::LogCommand;
use crate::server::Context;
use crate::state::search::MIN_QUEUE_LIMIT;

/// The checks of a batch of writes, over all its attempts.
#[derive(Default)]
pub(crate) struct Checks {
    admits_all: bool,
    /// The writes that were taken out of their proposals.
    pub(crate) refused: Vec<Refused>,
    /// By place: whether an earlier attempt has loaded its rows.
    is_loaded: Vec<bool>,
}

/// A write that was not admitted.
pub(crate) struct Refused {
    pub(crate) place: usize,
    pub(crate) region: u64,
    pub(crate) error: CommandError,
}

impl Leader<'_> {
    /// Whether it takes a write now. One in another store decides when the write arrives.
    ///
    /// # Errors
    /// It may need more space on a disk that is nearly full, a script has the Region busy, or a
    /// restore has begun since the write was accepted.
    pub(crate) fn admit(&self, write: &LogCommand) -> Result<(), CommandError> {
        let context = self.context;
        if self.to.is_elsewhere() {
            return Ok(());
        }
        if context.schema.is_loading() {
            return Err(CommandError::custom(crate::access::schema::LOADING));
        }
        if context.disk.shortage() > Shortage::None
            && let Some(least) = write.calls().filter_map(|(it, _)| it.refused_from()).min()
        {
            context.disk.check_below(least)?;
        }
        context.services.scripts.check_not_busy(self.descriptor().id)
    }
}

impl Checks {
    /// For a waiter that takes nothing.
    pub(crate) fn without_admission() -> Checks {
        Checks { admits_all: true, ..Checks::default() }
    }

    /// Checks the proposals that this store will run. Some may be empty afterwards.
    ///
    /// # Errors
    /// The disk has not delivered their rows in time.
    pub(crate) async fn run(
        &mut self,
        proposals: &mut [Proposal<'_>],
        loaded: &mut Loaded,
    ) -> Result<(), CommandError> {
        for proposal in proposals.iter_mut() {
            // What runs on a snapshot writes nothing, and passes a busy script.
            if !(self.admits_all || proposal.is_for_snapshot) {
                self.admit(proposal);
            }
        }
        if let Some(context) = proposals.first().map(|it| it.leader.context)
            && let changed = context.engine.changed_keys()
            && (changed.len() > MIN_QUEUE_LIMIT || changed.has_backlog())
            && (context.services.state().indexes.is_behind(changed.len()) || changed.has_backlog())
        {
            Box::pin(wait_for_indexer(context, proposals)).await;
        }
        let Some(first) = proposals.first().filter(|it| loads::in_advance(it.leader.context))
        else {
            return Ok(());
        };
        Box::pin(self.load(first, proposals, loaded)).await
    }

    #[inline]
    fn admit(&mut self, proposal: &mut Proposal<'_>) {
        let Proposal { leader, places, commands, .. } = proposal;
        assert_eq!(places.len(), commands.len(), "a reply would reach the wrong command");
        let region = leader.descriptor().id;
        if commands.iter().all(|command| leader.admit(command).is_ok()) {
            return;
        }
        for (place, command) in std::mem::take(places).into_iter().zip(std::mem::take(commands)) {
            match leader.admit(&command) {
                Ok(()) => {
                    places.push(place);
                    commands.push(command);
                }
                Err(error) => self.refused.push(Refused { place, region, error }),
            }
        }
    }

    /// Loads the rows of all Regions at once, in the turn of the `first` proposal's namespace.
    async fn load(
        &mut self,
        first: &Proposal<'_>,
        proposals: &[Proposal<'_>],
        loaded: &mut Loaded,
    ) -> Result<(), CommandError> {
        let mut planned = Vec::new();
        let add = |plan: &mut Plan<'_>| {
            // The loader may ask for a new plan after a wait.
            planned.clear();
            let local = proposals.iter().filter(|it| !it.leader.to.is_elsewhere());
            for (place, command) in local.flat_map(|it| it.places.iter().zip(&it.commands)) {
                if !plan.is_full() && self.is_loaded.get(*place) != Some(&true) {
                    add_request(plan, command);
                    planned.push(*place);
                }
            }
        };
        let turn = (first.terms.origin.namespace, Purpose::Advance);
        let outcome = loaded.wait(first.leader.context, turn, add).await;
        for place in planned {
            self.is_loaded.resize(self.is_loaded.len().max(place + 1), false);
            if let Some(is_loaded) = self.is_loaded.get_mut(place) {
                *is_loaded = true;
            }
        }
        outcome
    }
}

/// Slows writes of indexed keys down to the rate of the indexer. Other writes pass. After half of
/// their time they all do, and the backlog takes what the indexer has no time for.
async fn wait_for_indexer(context: &Context, proposals: &[Proposal<'_>]) {
    let (queue, indexes) = (context.engine.changed_keys(), &context.services.state().indexes);
    let count = count_writes(proposals, |namespace, key| queue.follows(namespace, key));
    if count == 0 {
        return;
    }
    let deadline = Instant::now() + context.settings.config.write_timeout / 2;
    // A backlog may take minutes, so its writers wait only until it has lost twice what they add.
    let due = indexes.worked_off.load(Ordering::Relaxed) + 2 * count as u64;
    let is_beside = |namespace, key: &[u8]| queue.has_backlog_beside(namespace, key);
    let mut has_waited = false;
    while indexes.is_working() {
        // First, so that no pass is missed.
        let passed = indexes.passed.notified();
        let adds_to_backlog = queue.has_backlog()
            && !context.disk.refusing()
            && indexes.worked_off.load(Ordering::Relaxed) < due
            && count_writes(proposals, is_beside) > 0;
        if !adds_to_backlog {
            if indexes.admit(queue.len(), count) {
                return;
            }
            indexes.wake.notify_one();
        }
        if !std::mem::replace(&mut has_waited, true) {
            indexes.throttled.fetch_add(1, Ordering::Relaxed);
        }
        if timeout_at(deadline, passed).await.is_err() {
            return;
        }
    }
}

/// How many keys that pass the test are written by the proposals that this store runs.
fn count_writes(proposals: &[Proposal<'_>], test: impl Fn(u32, &[u8]) -> bool) -> usize {
    let own = proposals.iter().filter(|it| !(it.leader.to.is_elsewhere() || it.is_for_snapshot));
    let count = |proposal: &Proposal<'_>| {
        let calls = proposal.commands.iter().flat_map(LogCommand::calls);
        let written = calls.flat_map(|(command, args)| keys(command.keys, args));
        written.filter(|key| test(proposal.terms.origin.namespace, key)).count()
    };
    own.map(count).sum()
}
