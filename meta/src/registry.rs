//! The records of the meta servers, as their leader reads and changes them.
//!
//! ```text
//!   edit(decide)   1 read: the majority confirms this leader; records as of now
//!                  2 decide(draft): a plain function looks and writes down what shall change
//!                  3 write: one log entry, with the revisions that the decision rests on
//!                  4 a record has changed meanwhile? from 1 again
//! ```
//!
//! Edits of one server come one after the other, and only the leader's take effect. So an edit sees
//! all of those before it, also where it looks at records that it does not change. The revisions
//! are for the one case that this leaves: an entry whose outcome was unknown, and which takes
//! effect late.
//!
//! What an edit has returned is on the disks of a majority. What failed with [`MetaError::Unknown`]
//! may have happened: read before the same is tried again.

use std::sync::Arc;

use neokv_encoding::meta::proto::Write;
use neokv_raftstore::{Done, ProposeError, ReadError, Region, Status};
use tokio::sync::Mutex;

use crate::machine::{MetaMachine, Written};
use crate::ports::{ADVICE, BYPASSED};
use crate::records::{Draft, Records};

/// Attempts at one edit before its caller is told that others are always faster.
const ATTEMPTS: usize = 16;

/// Why the meta servers did not do or answer something.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MetaError {
    /// Another meta server leads. Ask it.
    #[error("this meta server is not the leader: {}", leader_text(*.leader))]
    NotLeader {
        /// Its id, if known.
        leader: Option<u64>,
    },
    /// There is no leader now, or its majority does not answer. Nothing happened. Retry.
    #[error("the meta servers are temporarily unavailable: {why}; try again")]
    Retry {
        /// What is known.
        why: String,
    },
    /// None of the meta servers can be reached. Nothing happened. Check their addresses, and
    /// whether they run.
    #[error("no meta server is reachable: {why}")]
    Unreachable {
        /// Which one was tried last, and what the system says.
        why: String,
    },
    /// The change may have happened. Look before you try it again.
    #[error("outcome unknown, the change may or may not have been applied: {why}")]
    Unknown {
        /// What happened.
        why: String,
    },
    /// The change does not fit what the cluster is. Nothing happened. Change the request.
    #[error("{0}")]
    Refused(String),
    /// This process must not run as this store: its directory is stale, the store is running
    /// already, or it was declared lost.
    #[error("{0}")]
    Fenced(String),
    /// This meta server has stopped.
    #[error("this meta server has stopped: {why}")]
    Stopped {
        /// Why.
        why: String,
    },
}

fn leader_text(leader: Option<u64>) -> String {
    leader.map_or("no leader is known".into(), |id| format!("the leader is server {id}"))
}

impl From<ReadError> for MetaError {
    fn from(error: ReadError) -> MetaError {
        match error {
            ReadError::NotLeader { leader, .. } => MetaError::NotLeader { leader },
            ReadError::Stopped { why, .. } => MetaError::Stopped { why: why.to_string() },
            other => MetaError::Retry { why: other.to_string() },
        }
    }
}

impl From<ProposeError> for MetaError {
    fn from(error: ProposeError) -> MetaError {
        match error {
            ProposeError::NotLeader { leader, .. } => MetaError::NotLeader { leader },
            ProposeError::Unknown { why } => MetaError::Unknown { why: why.to_string() },
            ProposeError::Stopped { why, .. } => MetaError::Stopped { why: why.to_string() },
            error @ ProposeError::TooBig { .. } => MetaError::Refused(error.to_string()),
            other => MetaError::Retry { why: other.to_string() },
        }
    }
}

/// The records, through the Raft group that keeps them. Clones share it.
#[derive(Clone, Debug)]
pub struct Registry {
    region: Arc<Region<MetaMachine>>,
    machine: Arc<MetaMachine>,
    /// Held from an edit's look at the records to the outcome of its write.
    edits: Arc<Mutex<()>>,
    /// Whether this server's [ports](crate::ports) are unprotected. It then takes no credentials.
    pub(crate) is_unprotected: bool,
}

impl Registry {
    /// The registry of a meta server: its replica, and the machine of its store.
    pub fn new(region: Arc<Region<MetaMachine>>, machine: Arc<MetaMachine>) -> Registry {
        Registry { region, machine, edits: Arc::default(), is_unprotected: false }
    }

    /// All records, with every change that was acknowledged before this call. Concurrent calls
    /// share the question to the majority.
    ///
    /// # Errors
    ///
    /// [`MetaError`].
    pub async fn read(&self) -> Result<Arc<Records>, MetaError> {
        self.region.read_index(self.region.descriptor().epoch).await?;
        Ok(self.machine.records())
    }

    /// The records as they are applied here, without asking the others.
    pub(crate) fn unconfirmed(&self) -> Arc<Records> {
        self.machine.records()
    }

    /// Whether this server leads, as far as it knows without asking the others.
    pub fn is_leading(&self) -> bool {
        self.region.is_serving()
    }

    /// The term of the group, as far as this server knows.
    pub fn term(&self) -> u64 {
        self.region.status().term
    }

    /// Where this server's replica stands.
    pub fn status(&self) -> Status {
        self.region.status()
    }

    /// This server's id.
    pub fn server(&self) -> u64 {
        self.region.peer()
    }

    /// The group that keeps the records. A server and its peer have one number.
    pub(crate) fn region(&self) -> &Region<MetaMachine> {
        &self.region
    }

    /// The ids of all meta servers.
    pub fn members(&self) -> Vec<u64> {
        self.region.descriptor().peers.iter().map(|peer| peer.store).collect()
    }

    /// The time of the leader, by which its entries are stamped. Milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        self.region.now_ms()
    }

    /// Decides on a change and makes it. `decide` may run several times, each time on newer
    /// records. A draft without changes is not written. Returns what `decide` returned, and the
    /// revision of the records that were written.
    ///
    /// # Errors
    ///
    /// [`MetaError`]; [`MetaError::Refused`] with what `decide` has against it.
    pub async fn edit<T>(
        &self,
        mut decide: impl FnMut(&mut Draft<'_>) -> Result<T, String>,
    ) -> Result<(T, Option<u64>), MetaError> {
        let _one_at_a_time = self.edits.lock().await;
        let mut last = String::new();
        for _ in 0..ATTEMPTS {
            let records = self.read().await?;
            let mut draft = Draft::new(&records);
            let decided = decide(&mut draft).map_err(MetaError::Refused)?;
            if draft.is_empty() {
                return Ok((decided, None));
            }
            if self.is_unprotected && draft.adds_first_credentials() {
                return Err(MetaError::Refused(format!("{BYPASSED}; {ADVICE}")));
            }
            draft.assert_monotonic();
            match self.write(draft.into_write()).await? {
                Written::Done { revision } => return Ok((decided, Some(revision))),
                Written::Conflict { name } => last = name,
            }
        }
        Err(MetaError::Retry { why: format!("too many conflicting updates to {last}") })
    }

    /// Makes a change, if the records are what it expects.
    async fn write(&self, write: Write) -> Result<Written, MetaError> {
        let epoch = self.region.descriptor().epoch;
        let done = self.region.propose(epoch, vec![write]).await?;
        match done.into_iter().next() {
            Some(Done::Reply(written)) => Ok(written),
            // The servers of the group changed at this moment.
            Some(Done::Misrouted { .. } | Done::Needs { .. }) => {
                Err(MetaError::Retry { why: "a membership change is in progress".into() })
            }
            None => Err(MetaError::Unknown { why: "the Raft proposal returned no result".into() }),
        }
    }
}
