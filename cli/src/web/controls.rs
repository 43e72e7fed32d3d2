//! What the console can do to a playground.
//!
//! A server ends with the thread that started it. So the console only sends requests, and the
//! playground's own thread carries them out.

use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot, watch};

use crate::error::CliError;

/// One button.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(tag = "action", rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) enum Control {
    /// SIGKILL. The store stays down until `Start`.
    Kill { store: u16 },
    /// Starts a store unless it runs.
    Start { store: u16 },
    /// SIGSTOP.
    Pause { store: u16 },
    /// SIGCONT.
    Resume { store: u16 },
    /// Restarts the stores behind relays, which `Partition` needs.
    Relay,
    /// Cuts a store off from the other stores, and ends any other partition.
    Partition { store: u16 },
    /// Ends the partition.
    Heal,
    /// Starts one more store.
    AddStore,
    /// Starts or stops the load generator.
    Load { on: bool },
}

/// The state of a playground.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Status {
    pub(crate) stores: Vec<StoreStatus>,
    pub(crate) relayed: bool,
    pub(crate) load: bool,
}

/// The state of one of its stores.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct StoreStatus {
    pub(crate) id: u16,
    /// `running`, `paused` or `stopped`.
    pub(crate) process: &'static str,
    pub(crate) isolated: bool,
}

/// A control, and where its outcome goes.
pub(crate) type Request = (Control, oneshot::Sender<Result<Status, CliError>>);

/// The console's end of its channels to a playground.
pub(crate) struct Controls {
    pub(crate) requests: mpsc::Sender<Request>,
    pub(crate) status: watch::Receiver<Status>,
}

impl Controls {
    /// Has the playground carry out a control, and returns its state afterwards.
    pub(super) async fn send(&self, control: Control) -> Result<Status, CliError> {
        let stopping = || CliError::local("reach the playground", "it is shutting down");
        let (outcome, done) = oneshot::channel();
        self.requests.send((control, outcome)).await.map_err(|_| stopping())?;
        done.await.map_err(|_| stopping())?
    }
}
