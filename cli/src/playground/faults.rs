//! Carries out the controls of the web console: kills, pauses, partitions, load and new stores.

use super::network::Network;
use super::traffic::Traffic;
use super::{Playground, Process};
use crate::error::CliError;
use crate::web::controls::{Control, Status, StoreStatus};

/// The loopback address at which a store listens once its relay has its port on 127.0.0.1.
const BEHIND_RELAY: &str = "127.0.0.2";

/// What the console has done to a playground, besides signals to its processes.
#[derive(Default)]
pub(super) struct Faults {
    /// Absent at first: relays slow replication down, and hide that a store's process has exited.
    network: Option<Network>,
    isolated: Option<u16>,
    traffic: Option<Traffic>,
}

impl Faults {
    pub(super) fn apply(
        &mut self,
        control: Control,
        playground: &mut Playground,
    ) -> Result<(), CliError> {
        match control {
            Control::Kill { store } => process(playground, store)?.kill(),
            Control::Start { store } => {
                let process = process(playground, store)?;
                if !process.is_running() {
                    process.spawn()?;
                }
            }
            Control::Pause { store } => process(playground, store)?.set_paused(true),
            Control::Resume { store } => process(playground, store)?.set_paused(false),
            Control::Relay => self.relay(playground)?,
            Control::Partition { store } => {
                process(playground, store)?;
                let network = self.network.as_ref().ok_or_else(|| {
                    let why = "the stores are connected directly, not through relays";
                    CliError::usage("partitions are not enabled", why, "enable them first")
                })?;
                network.isolate(store.into());
                self.isolated = Some(store);
            }
            Control::Heal => {
                self.network.iter().for_each(Network::heal);
                self.isolated = None;
            }
            Control::AddStore => {
                let store = playground.next_store()?;
                if let Some(network) = &self.network {
                    playground.set_store_options(store, relay(network, playground, store)?);
                }
                // It may wait for meta servers, which this very thread must restart.
                playground.store(store).spawn()?;
            }
            Control::Load { on } => {
                let addresses =
                    playground.stores().map(|store| playground.address(store)).collect();
                self.traffic = on.then(|| Traffic::start(addresses));
            }
        }
        Ok(())
    }

    /// Restarts the running stores behind relays. The relays take over the stores' addresses,
    /// because a store would keep using an old address of another for as long as that answers.
    fn relay(&mut self, playground: &mut Playground) -> Result<(), CliError> {
        if self.network.is_some() {
            return Ok(());
        }
        let (network, mut restarts) = (Network::without_relays()?, Vec::new());
        for store in Vec::from_iter(playground.stores()) {
            let process = process(playground, store)?;
            let was_running = process.is_running();
            process.kill();
            restarts.push((store, relay(&network, playground, store)?, was_running));
        }
        self.network = Some(network);
        for (store, options, was_running) in restarts {
            let process = process(playground, store)?;
            process.options.extend(options);
            if was_running {
                process.spawn()?;
            }
        }
        Ok(())
    }

    pub(super) fn status(&self, playground: &Playground) -> Status {
        let stores = playground.stores().map(|id| StoreStatus {
            id,
            process: match playground.processes.get(&format!("store-{id}")) {
                Some(process) if process.is_paused => "paused",
                Some(process) if process.is_running() => "running",
                _ => "stopped",
            },
            isolated: self.isolated == Some(id),
        });
        let (relayed, load) = (self.network.is_some(), self.traffic.is_some());
        Status { stores: stores.collect(), relayed, load }
    }
}

/// Starts a relay at a store's address, and returns the options with which the store hides behind
/// it.
fn relay(network: &Network, playground: &Playground, store: u16) -> Result<Vec<String>, CliError> {
    let public = playground.store_address(store);
    let mut options = network.relay(store, &public, public.replace("127.0.0.1", BEHIND_RELAY))?;
    options.push(format!("--store-bind={BEHIND_RELAY}"));
    Ok(options)
}

fn process(playground: &mut Playground, store: u16) -> Result<&mut Process, CliError> {
    let stores = Vec::from_iter(playground.stores().map(|number| number.to_string()));
    playground.processes.get_mut(&format!("store-{store}")).ok_or_else(|| CliError::Missing {
        what: format!("the playground has no store {store}"),
        why: format!("it has stores {}", stores.join(", ")),
        hint: "choose one of these",
    })
}
