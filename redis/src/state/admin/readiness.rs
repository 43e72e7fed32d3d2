//! Why this node should get no clients: the one source of `/readyz`, INFO, CLUSTER INFO and
//! `neoctl status`. No data command reads it.

use std::collections::BTreeSet;

use neokv_meta::observe::health::Reason;
use parking_lot::Mutex;

use crate::access::schema::Schema;

/// The result of the node's last check of itself.
#[derive(Default)]
pub(crate) struct Readiness(Mutex<State>);

#[derive(Default)]
struct State {
    reasons: Vec<Reason>,
    /// The Regions that those reasons are about.
    unserved: BTreeSet<u64>,
    /// Why the next store must not stop yet. This one serves all the same.
    rejoining: Option<Reason>,
    is_stopping: bool,
}

impl Readiness {
    /// Replaces the result of the last check.
    pub(crate) fn set(&self, reasons: Vec<Reason>, unserved: BTreeSet<u64>) {
        let mut state = self.0.lock();
        (state.reasons, state.unserved) = (reasons, unserved);
    }

    /// Says what the node waits for before it accepts clients.
    pub(crate) fn set_starting(&self, step: &'static str) {
        neokv_meta::observe::health::starting(step);
        self.set(vec![Reason::new("starting", step)], BTreeSet::new());
    }

    /// Sets what the store still waits for after its start.
    pub(crate) fn set_rejoining(&self, reason: Option<Reason>) {
        self.0.lock().rejoining = reason;
    }

    /// The node is shutting down, and is never ready again.
    pub(crate) fn stop(&self) {
        self.0.lock().is_stopping = true;
    }

    /// Why the node is not ready; nothing if it is.
    pub(crate) fn reasons(&self, schema: &Schema) -> Vec<Reason> {
        let outages = self.outages(schema);
        if outages.is_empty() { Vec::from_iter(self.0.lock().rejoining.clone()) } else { outages }
    }

    /// The reasons that also keep it from serving. Cluster clients refuse a node that has any.
    pub(crate) fn outages(&self, schema: &Schema) -> Vec<Reason> {
        let state = self.0.lock();
        if state.is_stopping {
            return vec![Reason::stopping()];
        }
        let restoring = || Reason::new("restoring", "a backup is being restored");
        schema.is_loading().then(restoring).into_iter().chain(state.reasons.clone()).collect()
    }

    /// The Regions that the node cannot serve.
    pub(crate) fn unserved(&self) -> BTreeSet<u64> {
        self.0.lock().unserved.clone()
    }
}
