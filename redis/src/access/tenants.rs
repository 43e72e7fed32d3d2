//! What keeps one namespace from using up a node.
//!
//! A tenant is a namespace other than the default one. Two mechanisms keep tenants apart:
//!
//! * A [`Quota`] limits rates: commands, bytes and run time. Work that may take long runs under a
//!   [`Meter`].
//! * Whatever tenants share is counted by namespace in a [`Budget`], and divided by
//!   [`budget::is_within_share`].
//!
//! [`Tenants`] finds both by the stored namespace of a command, for code that has no connection.
//! `docs/tenants.md` lists the shares.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::RwLock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use crate::access::databases::Databases;
use crate::access::quota::{self, Meter, Quota, Quotas};
use crate::error::CommandError;
use crate::keyspace::cursor_table::CursorTable;
use crate::machine::LogCommand;
use crate::namespace::OPEN_NAMESPACE;
use crate::process::budget::{self, Budget, Reservation, Shares};

/// A tenant's table of cursors is this many times smaller than the default namespace's.
const CURSOR_DIVISOR: usize = 8;

const TOO_MANY_WRITES: &str =
    "BUSY the namespace has too many writes in progress; the command was not executed, retry later";

/// The quotas and shares of all namespaces on this node. Methods take stored namespaces.
pub(crate) struct Tenants {
    quotas: Arc<Quotas>,
    databases: Arc<Databases>,
    /// The input and output of connections above the high water mark.
    pub(crate) buffers: Arc<Budget>,
    /// The writes that wait for their replies, in a proposer or at another store.
    writes: Arc<Budget>,
    /// How many reads, and how many read-only scripts, of one tenant may run at a time.
    read_share: usize,
    script_share: usize,
    private: RwLock<HashMap<u32, Private>>,
}

/// What a tenant has to itself.
#[derive(Clone)]
struct Private {
    reads: Arc<Semaphore>,
    spanning_reads: Arc<Semaphore>,
    spanning_sorts: Arc<Semaphore>,
    scripts: Arc<Semaphore>,
    cursors: Arc<CursorTable>,
}

/// A place on the blocking pool, until it is dropped.
pub(crate) struct ReadTurn<'p> {
    _place: Option<SemaphorePermit<'p>>,
    _share: Option<OwnedSemaphorePermit>,
}

impl Default for Tenants {
    fn default() -> Tenants {
        Tenants::new(Arc::default(), Arc::default(), &Shares::default())
    }
}

impl Tenants {
    pub(crate) fn new(quotas: Arc<Quotas>, databases: Arc<Databases>, shares: &Shares) -> Tenants {
        Tenants {
            quotas,
            databases,
            buffers: Budget::new(shares.buffers),
            writes: Budget::new(shares.writes),
            read_share: (shares.blocking_reads / 2).max(1),
            // One slot is kept for scripts that write.
            script_share: ((shares.scripts / shares.script).saturating_sub(1) / 2).max(1),
            private: RwLock::default(),
        }
    }

    /// Whether any namespace has a quota.
    #[inline]
    pub(crate) fn has_quotas(&self) -> bool {
        self.quotas.has_any()
    }

    /// The quota of a namespace, if it has one.
    #[inline]
    pub(crate) fn quota(&self, stored: u32) -> Option<Arc<Quota>> {
        self.has_quotas().then(|| self.quotas.get(self.databases.owner(stored)))?
    }

    /// Counts the time until the result is dropped against a namespace's quota.
    #[inline]
    pub(crate) fn meter(&self, stored: u32) -> Option<Meter> {
        self.quota(stored).map(Meter::new)
    }

    /// Checks that a namespace has run time left. Work that has waited since its admission asks
    /// again, because the work before it may have used up the quota.
    pub(crate) fn check_time(&self, stored: u32) -> Result<(), CommandError> {
        let Some(quota) = self.quota(stored) else { return Ok(()) };
        quota.check_time().map_err(|error| CommandError::custom(error.to_string()))
    }

    /// How long a script or transaction of a namespace may run, if its quota limits that.
    pub(crate) fn time_limit(&self, stored: u32) -> Option<Duration> {
        self.quota(stored).map(|_| quota::LONGEST_RUN)
    }

    /// Waits for one of the `places` on the blocking pool, of which a tenant gets at most half.
    ///
    /// # Errors
    /// The reads before this one have used up the namespace's run time.
    pub(crate) async fn read_turn<'p>(
        &self,
        stored: u32,
        places: &'p Semaphore,
    ) -> Result<ReadTurn<'p>, CommandError> {
        self.turn(stored, self.private(stored).map(|own| own.reads), places).await
    }

    /// Like [`Tenants::read_turn`], for a further part of a read that has begun.
    pub(crate) async fn further_turn<'p>(
        &self,
        stored: u32,
        places: &'p Semaphore,
    ) -> ReadTurn<'p> {
        let _share = match self.private(stored) {
            Some(own) => own.reads.acquire_owned().await.ok(),
            None => None,
        };
        ReadTurn { _share, _place: places.acquire().await.ok() }
    }

    /// Like [`Tenants::read_turn`], for the `places` of read-only scripts.
    pub(crate) async fn script_turn<'p>(
        &self,
        stored: u32,
        places: &'p Semaphore,
    ) -> Result<ReadTurn<'p>, CommandError> {
        self.turn(stored, self.private(stored).map(|own| own.scripts), places).await
    }

    /// Like [`Tenants::read_turn`], for the `places` of spanning reads.
    pub(crate) async fn spanning_turn<'p>(
        &self,
        stored: u32,
        places: &'p Semaphore,
    ) -> Result<ReadTurn<'p>, CommandError> {
        self.turn(stored, self.private(stored).map(|own| own.spanning_reads), places).await
    }

    /// Like [`Tenants::read_turn`], for the `places` of spanning SORT calls with patterns.
    pub(crate) async fn sort_turn<'p>(
        &self,
        stored: u32,
        places: &'p Semaphore,
    ) -> Result<ReadTurn<'p>, CommandError> {
        self.turn(stored, self.private(stored).map(|own| own.spanning_sorts), places).await
    }

    async fn turn<'p>(
        &self,
        stored: u32,
        share: Option<Arc<Semaphore>>,
        places: &'p Semaphore,
    ) -> Result<ReadTurn<'p>, CommandError> {
        // Nothing closes these semaphores.
        let _share = match share {
            Some(share) => share.acquire_owned().await.ok(),
            None => None,
        };
        self.check_time(stored)?;
        Ok(ReadTurn { _share, _place: places.acquire().await.ok() })
    }

    /// The SCAN cursors of a tenant. `None` for the default namespace.
    pub(crate) fn cursors(&self, stored: u32) -> Option<Arc<CursorTable>> {
        self.private(stored).map(|it| it.cursors)
    }

    /// Counts a tenant's writes until the result is dropped.
    pub(crate) fn reserve_writes<'w>(
        &self,
        stored: u32,
        writes: impl IntoIterator<Item = &'w LogCommand>,
    ) -> Result<Reservation, CommandError> {
        let Some(tenant) = self.tenant(stored) else { return Ok(Reservation::default()) };
        let calls = writes.into_iter().flat_map(LogCommand::calls);
        let bytes = calls.map(|(_, args)| budget::bytes_of(args, size_of::<Bytes>())).sum();
        let reserved = self.writes.reserve_any_size(tenant, bytes);
        reserved.ok_or_else(|| CommandError::custom(TOO_MANY_WRITES))
    }

    /// The namespace of a stored one, unless that is the default namespace.
    #[inline]
    pub(crate) fn tenant(&self, stored: u32) -> Option<u32> {
        let owner = (stored != OPEN_NAMESPACE).then(|| self.databases.owner(stored));
        owner.filter(|owner| *owner != OPEN_NAMESPACE)
    }

    fn private(&self, stored: u32) -> Option<Private> {
        let tenant = self.tenant(stored)?;
        if let Some(known) = self.private.read().get(&tenant) {
            return Some(known.clone());
        }
        let new = || Private {
            reads: Arc::new(Semaphore::new(self.read_share)),
            spanning_reads: Arc::new(Semaphore::new(self.read_share)),
            spanning_sorts: Arc::new(Semaphore::new(self.read_share)),
            scripts: Arc::new(Semaphore::new(self.script_share)),
            cursors: Arc::new(CursorTable::divided_by(CURSOR_DIVISOR)),
        };
        Some(self.private.write().entry(tenant).or_insert_with(new).clone())
    }
}
