//! Carries out the controls of the web console: kills, pauses, partitions and load.

use std::ops::RangeInclusive;

use super::network::Network;
use super::traffic::Traffic;
use super::{Playground, Process};
use crate::error::CliError;
use crate::web::controls::{Control, Status, StoreStatus};

/// The numbers of the stores, which are also their ids.
const STORES: RangeInclusive<u16> = 1..=3;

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
            Control::Load { on } => {
                let addresses = STORES.map(|store| playground.address(store)).collect();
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
        for store in STORES {
            let public = playground.store_address(store);
            let process = process(playground, store)?;
            let was_running = process.is_running();
            process.kill();
            let options =
                network.relay(store, &public, public.replace("127.0.0.1", BEHIND_RELAY))?;
            restarts.push((store, options, was_running));
        }
        self.network = Some(network);
        for (store, options, was_running) in restarts {
            let process = process(playground, store)?;
            process.options.extend(options);
            process.options.push(format!("--store-bind={BEHIND_RELAY}"));
            if was_running {
                process.spawn()?;
            }
        }
        Ok(())
    }

    pub(super) fn status(&self, playground: &Playground) -> Status {
        let stores = STORES.map(|id| StoreStatus {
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

fn process(playground: &mut Playground, store: u16) -> Result<&mut Process, CliError> {
    playground.processes.get_mut(&format!("store-{store}")).ok_or_else(|| CliError::Missing {
        what: format!("the playground has no store {store}"),
        why: "it started stores 1, 2 and 3".into(),
        hint: "choose one of these",
    })
}
