//! The options of a run, and the servers and workloads that they choose from.

use std::path::PathBuf;
use std::time::Duration;

use crate::bench::generator::Pace;
use crate::cluster::Release;

/// What to measure.
pub struct Plan {
    /// Names of the workloads.
    pub workloads: Vec<&'static str>,
    /// Names of the servers.
    pub servers: Vec<&'static str>,
    /// Bytes of a bulk load. The default depends on the server.
    pub data: Option<u64>,
    /// Length of the other workloads.
    pub duration: Duration,
    /// Maximum wait for background writes after a workload.
    pub settle: Duration,
    /// Memory budget of each server or store, in bytes.
    pub memory: u64,
    /// Number of loaders. The default depends on the workload.
    pub loaders: Option<u32>,
    /// Requests per second of all paced clients.
    pub paced_rate: u16,
    /// Directory of the previous release's programs.
    pub previous: Option<PathBuf>,
    /// Directory for the results.
    pub out: PathBuf,
    /// Whether the servers' logs are copied there.
    pub keeps_log: bool,
    /// Whether a restart, a repair, a backup and a restore are timed after a load.
    pub times_operations: bool,
    /// Extra arguments for the current `neokv` and `neostore`.
    pub neokv: Vec<String>,
}

impl Default for Plan {
    fn default() -> Plan {
        Plan {
            workloads: WORKLOADS.map(|it| it.name).into(),
            servers: SERVERS.map(|it| it.0).into(),
            data: None,
            duration: Duration::from_mins(2),
            settle: Duration::from_mins(1),
            memory: 512 << 20,
            loaders: None,
            paced_rate: 800,
            previous: Release::optimised_previous_folder(),
            out: "target/bench-sustained".into(),
            keeps_log: false,
            times_operations: false,
            neokv: Vec::new(),
        }
    }
}

impl Plan {
    /// The chosen workloads, grouped by the server that they share. Overwrites need the load that
    /// precedes them, chosen or not.
    pub(super) fn sequences(&self) -> Vec<Vec<Workload>> {
        let is_chosen = |it: &Workload| self.workloads.contains(&it.name);
        let is_needed = |it: &Workload| is_chosen(it) || it.request != Request::Overwrite;
        WORKLOADS
            .chunk_by(|_, next| next.request == Request::Overwrite)
            .filter(|sequence| sequence.iter().any(is_chosen))
            .map(|sequence| sequence.iter().copied().filter(is_needed).collect())
            .collect()
    }
}

/// Which system.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Standalone(Release),
    /// Three proxy stores.
    Cluster(Release),
    Kvrocks,
    Valkey,
}

impl Kind {
    pub fn is_cluster(self) -> bool {
        matches!(self, Kind::Cluster(_))
    }

    pub fn is_current(self) -> bool {
        matches!(self, Kind::Standalone(Release::Current) | Kind::Cluster(Release::Current))
    }
}

pub(super) const SERVERS: [(&str, Kind); 6] = [
    ("neokv", Kind::Standalone(Release::Current)),
    ("previous", Kind::Standalone(Release::Previous)),
    ("kvrocks", Kind::Kvrocks),
    ("valkey", Kind::Valkey),
    ("cluster", Kind::Cluster(Release::Current)),
    ("previous-cluster", Kind::Cluster(Release::Previous)),
];

/// What a client sends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    NewString,
    NewHash,
    Overwrite,
    Session,
    Increment,
}

#[derive(Clone, Copy)]
pub(super) struct Workload {
    pub name: &'static str,
    pub request: Request,
    pub pace: Pace,
    /// Default number of loaders for one server, and for a cluster.
    pub loaders: (u32, u32),
}

const BULK: Pace = Pace::Pipeline(200);

const WORKLOADS: [Workload; 5] = [
    Workload { name: "strings", request: Request::NewString, pace: BULK, loaders: (32, 4) },
    Workload {
        name: "trickle",
        request: Request::Overwrite,
        pace: Pace::Rate(1000),
        loaders: (4, 4),
    },
    Workload { name: "overwrites", request: Request::Overwrite, pace: BULK, loaders: (32, 4) },
    Workload { name: "hashes", request: Request::NewHash, pace: BULK, loaders: (32, 4) },
    Workload {
        name: "sessions",
        request: Request::Session,
        pace: Pace::Pipeline(16),
        loaders: (50, 50),
    },
];
