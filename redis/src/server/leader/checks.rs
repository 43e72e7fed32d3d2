//! What a leader checks before it proposes, for its own clients and for those of other stores.
//!
//! 1. **Refusals:** a restore, a disk that is nearly full, `maxmemory` or a busy script refuses a
//!    write. Before that, a write waits while the eviction in its namespace is behind, and a
//!    namespace that seems full has its bytes confirmed.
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

use std::collections::BTreeSet;

use neokv_commands::machine::loads::add_request;
use neokv_engine::read_pool::Purpose;
use neokv_engine::reserve::Shortage;
use neokv_raftstore::loader::Plan;
use tokio::time::Instant;

use super::loads::{self, Loaded};
use super::proposal::Proposal;
use super::{Leader, eviction, indexing};
use crate::error::CommandError;
use crate::evaluate::joined::{is_joined, only_joins};
use crate::machine::LogCommand;
use crate::server::Context;
use crate::state::maxmemory::limit::{self, Limit};

/// The checks of a batch of writes, over all its attempts.
#[derive(Default)]
pub(crate) struct Checks {
    admits_all: bool,
    /// Whether another store waits for the writes, until its timeout.
    is_forwarded: bool,
    /// The writes that were taken out of their proposals.
    pub(crate) refused: Vec<Refused>,
    /// The last commands of the batch, by place, if they must wait for the earlier ones to run.
    pub(crate) postponed: Vec<(usize, LogCommand)>,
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
    /// Whether its writes wait for something that its reads do not.
    pub(crate) fn is_held_up(&self) -> bool {
        let id = self.descriptor().id;
        self.context.services.scripts.check_not_busy(id).is_err()
            || self.context.store.region(id).is_some_and(|region| region.held_up_by().is_some())
    }

    /// Whether it takes a write now. One in another store decides when the write arrives.
    ///
    /// # Errors
    /// It may need more space in a full namespace or on a disk that is nearly full, a script has
    /// the Region busy, or a restore has begun since the write was accepted.
    pub(crate) fn admit(&self, write: &LogCommand) -> Result<(), CommandError> {
        if self.to.is_elsewhere() {
            return Ok(());
        }
        match self.check_writable(write) {
            // Reads and messages pass a full disk and a busy script.
            Err(_) if only_joins(write) => Ok(()),
            outcome => outcome,
        }
    }

    #[inline]
    fn check_writable(&self, write: &LogCommand) -> Result<(), CommandError> {
        let context = self.context;
        if context.schema.is_loading() {
            return Err(CommandError::custom(crate::access::schema::LOADING));
        }
        if context.disk.shortage() > Shortage::None
            && let Some(least) = write.calls().filter_map(|(it, _)| it.refused_from()).min()
        {
            context.disk.check_below(least)?;
        }
        if context.services.maxmemory.has_limits()
            && let Some(stored) = write.stored_namespace()
        {
            eviction::check(context, stored, write)?;
        }
        context.services.scripts.check_not_busy(self.descriptor().id)
    }
}

impl Checks {
    /// For a waiter that takes nothing.
    pub(crate) fn without_admission() -> Checks {
        Checks { admits_all: true, ..Checks::default() }
    }

    /// For the writes of another store's clients.
    pub(crate) fn of_forwarded_writes() -> Checks {
        Checks { is_forwarded: true, ..Checks::default() }
    }

    /// Checks the proposals that this store will run. Some may be empty afterwards.
    ///
    /// # Errors
    /// The disk has not delivered their rows in time, and no write can do without it.
    pub(crate) async fn run(
        &mut self,
        proposals: &mut [Proposal<'_>],
        loaded: &mut Loaded,
    ) -> Result<(), CommandError> {
        if let Some(first) = proposals.first().filter(|_| !self.admits_all)
            && let Some(limit) =
                eviction::limit_to_wait_for(first.leader.context, first.terms.origin.namespace)
        {
            Box::pin(self.wait_for_eviction(&limit, proposals)).await;
        }
        for proposal in proposals.iter_mut() {
            // What runs on a snapshot writes nothing, and passes a busy script.
            if !(self.admits_all || proposal.is_for_snapshot) {
                self.admit(proposal);
            }
        }
        if let Some(context) = proposals.first().map(|it| it.leader.context)
            && indexing::may_wait(context, proposals.iter().flat_map(|it| &it.commands))
        {
            Box::pin(self.wait_for_indexer(context, proposals)).await;
        }
        let Some(first) = proposals.first().filter(|it| loads::in_advance(it.leader.context))
        else {
            return Ok(());
        };
        match Box::pin(self.load(first, proposals, loaded)).await {
            Ok(()) => Ok(()),
            Err(error) => Box::pin(self.refuse_cold(proposals, error)).await,
        }
    }

    /// Refuses the writes whose rows are still missing, or fails if that leaves none. A read that
    /// has joined them stays: it never waits for the disk, but comes back.
    async fn refuse_cold(
        &mut self,
        proposals: &mut [Proposal<'_>],
        error: CommandError,
    ) -> Result<(), CommandError> {
        let mut cold = BTreeSet::new();
        let mut has_warm = false;
        for Proposal { leader, places, commands, terms, .. } in proposals.iter() {
            let writes = places.iter().zip(commands).filter(|(_, command)| !is_joined(command));
            for (place, write) in writes {
                if !leader.to.is_elsewhere()
                    && loads::needs_load(leader.context, terms.origin.namespace, write).await
                {
                    cold.insert(*place);
                } else {
                    has_warm = true;
                }
            }
        }
        if !has_warm {
            return Err(error);
        }
        for proposal in proposals {
            self.refuse(proposal, |place, _| cold.contains(&place).then(loads::too_slow));
        }
        Ok(())
    }

    /// Waits for room in the namespace of these proposals, or refuses their writes that need it.
    async fn wait_for_eviction(&mut self, limit: &Limit, proposals: &mut [Proposal<'_>]) {
        let is_here = |it: &Proposal<'_>| !it.is_for_snapshot && !it.leader.to.is_elsewhere();
        let Some(context) = proposals.first().map(|it| it.leader.context) else { return };
        self.postpone(limit, proposals);
        let requests = proposals.iter().filter(|it| is_here(it)).flat_map(|it| &it.commands);
        let requests = Vec::from_iter(requests);
        if eviction::wait(context, limit, &requests).await.is_ok() {
            // The namespace may have turned out to be full only now.
            return self.postpone(limit, proposals);
        }
        for proposal in proposals.iter_mut().filter(|it| is_here(it)) {
            self.refuse(proposal, |_, it| eviction::may_add_data(it).then(limit::behind));
        }
    }

    /// Takes out the commands from the first that a delete before it may save from a refusal.
    fn postpone(&mut self, limit: &Limit, proposals: &mut [Proposal<'_>]) {
        if !limit.may_be_full() {
            return;
        }
        let writing = proposals.iter().filter(|it| !it.is_for_snapshot);
        let mut requests =
            Vec::from_iter(writing.flat_map(|it| it.places.iter().copied().zip(&it.commands)));
        requests.sort_unstable_by_key(|(place, _)| *place);
        let Some(first) = eviction::first_to_postpone(&requests) else { return };
        for Proposal { places, commands, .. } in proposals {
            let kept = places.partition_point(|place| *place < first);
            self.postponed.extend(places.drain(kept..).zip(commands.drain(kept..)));
        }
    }

    /// Also for the Regions that are led elsewhere, if their replicas here index the same keys.
    async fn wait_for_indexer(&self, context: &Context, proposals: &[Proposal<'_>]) {
        let mut writes = Vec::new();
        let is_here = |it: &Proposal<'_>| context.store.region(it.leader.descriptor().id).is_some();
        for proposal in proposals.iter().filter(|it| !it.is_for_snapshot && is_here(it)) {
            let namespace = proposal.terms.origin.namespace;
            writes.extend(proposal.commands.iter().map(|command| (namespace, command)));
        }
        let half_timeout = Instant::now() + context.settings.config.write_timeout / 2;
        indexing::wait(context, &writes, self.is_forwarded.then_some(half_timeout)).await;
    }

    #[inline]
    fn admit(&mut self, proposal: &mut Proposal<'_>) {
        let Proposal { leader, places, commands, .. } = &*proposal;
        assert_eq!(places.len(), commands.len(), "a reply would reach the wrong command");
        if commands.iter().all(|command| leader.admit(command).is_ok()) {
            return;
        }
        let leader = Leader::new(leader.context, leader.to.clone());
        self.refuse(proposal, |_, command| leader.admit(command).err());
    }

    /// Takes those commands out of a proposal for which there is an error.
    fn refuse(
        &mut self,
        proposal: &mut Proposal<'_>,
        error_of: impl Fn(usize, &LogCommand) -> Option<CommandError>,
    ) {
        let Proposal { leader, places, commands, .. } = proposal;
        let region = leader.descriptor().id;
        for (place, command) in std::mem::take(places).into_iter().zip(std::mem::take(commands)) {
            match error_of(place, &command) {
                None => {
                    places.push(place);
                    commands.push(command);
                }
                Some(error) => self.refused.push(Refused { place, region, error }),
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
