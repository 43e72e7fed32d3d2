//! Carries the faults out. They overlap, so the state of machines and links is computed anew from
//! those that are active.

use std::io;
use std::path::Path;

use crate::clock::{self, Context, Disk};
use crate::machine::Machine;
use crate::network::{self, Links};
use crate::operator::Operator;
use crate::process::Process;
use crate::scenario::{CLIENTS, FAULTS, Fault, Kind, METAS, Moment, Scenario, host_name};
use crate::{clients, liveness, pace, places, recover, trace};

/// The servers, and the faults that they are under.
pub struct Cluster<'a> {
    scenario: &'a Scenario,
    machines: Vec<Machine>,
    /// The faults to come, with their numbers, the next one last.
    coming: Vec<(usize, Fault)>,
    /// Those that wait for an event, and how much of the trace they have seen.
    armed: (Vec<(usize, Fault)>, usize),
    active: Vec<Fault>,
}

impl<'a> Cluster<'a> {
    /// Starts every server. `only` names the faults that happen, if not all.
    pub fn start(scenario: &'a Scenario, root: &Path, only: Option<&[usize]>) -> io::Result<Self> {
        let machines = (METAS.start..scenario.stores().end).map(|host| Machine::new(root, host));
        let faults = scenario.faults.iter().cloned().enumerate().rev();
        let coming =
            faults.filter(|(number, _)| only.is_none_or(|it| it.contains(number))).collect();
        let machines = machines.collect::<io::Result<_>>()?;
        let (armed, active) = Default::default();
        let mut cluster = Cluster { scenario, machines, coming, armed, active };
        cluster.reconcile()?;
        Ok(cluster)
    }

    /// Begins and ends the faults that are due. Commands run in the process of the `clients`.
    pub fn inject(&mut self, clients: &Process, operator: &Operator) -> io::Result<()> {
        let now = clock::now_ms();
        let mut has_changed = false;
        for fault in self.active.extract_if(.., |fault| fault.during.end <= now) {
            has_changed = true;
            if matches!(fault.kind, Kind::Drain | Kind::EvictLeaders) {
                fault.hosts.iter().for_each(|host| clients.spawn(operator.clone().undo(*host)));
            }
        }
        if let Some(loss) = operator.take_loss() {
            recover::apply(&loss, &mut self.machines)?;
            has_changed = true;
        }
        for (number, mut fault) in self.take_due(now) {
            if fault.hosts.is_empty() {
                fault.hosts.push(meta_leader());
            }
            clock::enter(Context::default());
            trace::note("fault", format!("#{number} {fault}"));
            pace::burst();
            if fault.kind == Kind::Recover {
                clients.spawn(operator.clone().declare_lost(fault.hosts.clone()));
            }
            for machine in
                self.machines.iter_mut().filter(|it| fault.hosts.contains(&it.context.host))
            {
                begin(fault.kind, machine, clients, operator)?;
            }
            self.active.push(fault);
            has_changed = true;
        }
        if has_changed { self.reconcile() } else { Ok(()) }
    }

    /// The faults whose time has come, and whose event if they wait for one.
    fn take_due(&mut self, now: u64) -> Vec<(usize, Fault)> {
        let (mut due, (armed, seen)) = (Vec::new(), &mut self.armed);
        while let Some(next) = self.coming.pop_if(|(_, it)| it.during.start <= now) {
            if let Some(Moment::Place(place)) = next.1.after {
                places::set_trap(place);
            }
            if next.1.after.is_some() { armed.push(next) } else { due.push(next) }
        }
        let mut fire = |host: usize, is_it: &dyn Fn(Moment) -> bool| {
            let at = armed.iter().position(|(_, it)| it.after.is_some_and(is_it));
            let Some(at) = at.filter(|_| now < FAULTS.end) else { return };
            let (number, mut fault) = armed.remove(at);
            fault.during = now..FAULTS.end.min(now + fault.during.end - fault.during.start);
            if fault.hosts.is_empty() {
                fault.hosts.push(host);
            }
            due.push((number, fault));
        };
        if let Some((host, place)) = places::take_trapped() {
            fire(host, &|moment| moment == Moment::Place(place));
        }
        trace::with(|events| {
            for event in events.get(std::mem::replace(seen, events.len())..).unwrap_or_default() {
                if event.is("SPLIT") {
                    pace::force_burst();
                } else if event.message == "operator started" || event.is("LEADS") {
                    pace::burst();
                }
                if let Some(host) =
                    self.scenario.stores().find(|host| host_name(*host) == event.host)
                {
                    fire(host, &|moment| match moment {
                        Moment::Event(kind) => event.is(kind),
                        Moment::JointChange => event.is_joint(),
                        Moment::Place(_) => false,
                    });
                }
            }
        });
        due
    }

    /// The machines whose stores are running.
    pub fn running_stores(&self) -> impl Iterator<Item = &Machine> {
        let stores = self.scenario.stores();
        self.machines.iter().filter(move |it| it.is_running() && stores.contains(&it.context.host))
    }

    /// Lets every server run. Returns why one has exited that must not.
    pub fn step(&mut self) -> io::Result<Option<String>> {
        let mut has_changed = false;
        for machine in &mut self.machines {
            match machine.step() {
                None => continue,
                Some(Ok(())) => machine.crash(false)?,
                Some(Err(why)) if machine.is_restored && why.contains("stale") => {
                    trace::note("operator", format!("wiped the directory after: {why}"));
                    machine.wipe()?;
                }
                Some(Err(why)) if machine.disk == Disk::Full && why.contains("No space") => {
                    machine.crash(false)?
                }
                Some(Err(why)) => {
                    let name = host_name(machine.context.host);
                    return Ok(Some(format!("a server exited: {name}: {why}")));
                }
            }
            has_changed = true;
        }
        if has_changed {
            self.reconcile()?;
        }
        Ok(None)
    }

    fn reconcile(&mut self) -> io::Result<()> {
        let Scenario { delay_ms, disk_ms, .. } = *self.scenario;
        let mut links = Links { delay_ms, ..Links::default() };
        for machine in &mut self.machines {
            let (host, mut is_down) = (machine.context.host, false);
            machine.context = Context { host, disk_ms, ..Context::default() };
            (machine.disk, machine.is_paused) = (Disk::Free, false);
            for fault in self.active.iter().filter(|fault| fault.hosts.contains(&host)) {
                match fault.kind {
                    Kind::Kill | Kind::Shutdown | Kind::RestoreDirectory => is_down = true,
                    Kind::PowerLoss => drop(links.off.insert(host)),
                    Kind::Pause => machine.is_paused = true,
                    Kind::FullDisk(disk) => machine.disk = disk,
                    Kind::Stall(place) => places::hold(host, place, &fault.during),
                    Kind::SlowNetwork(ms) => drop(links.slow_ms.insert(host, ms)),
                    Kind::SlowDisk(ms) => machine.context.disk_ms = ms,
                    Kind::ClockOffset(ms) => machine.context.offset_ms = ms,
                    _ => links.cut.extend(cuts(fault, host, self.scenario.stores().end)),
                }
            }
            // A server does not start on a full disk, and its supervisor tries again.
            is_down |= machine.disk == Disk::Full;
            if !is_down && !links.off.contains(&host) && !machine.is_running() {
                machine.start(self.scenario)?;
            }
            let faults = self.active.iter().filter(|fault| fault.hosts.contains(&host));
            let faults = Vec::from_iter(faults.map(|fault| format!("{:?}", fault.kind)));
            trace::machine(host, machine.is_running(), &faults);
        }
        let harmful = self.active.iter().filter(|fault| !fault.kind.is_command());
        liveness::set_faulty(harmful.flat_map(|fault| fault.hosts.clone()).collect());
        network::with(|it| it.set_links(links));
        Ok(())
    }
}

/// Does what happens once, at the start of a fault.
fn begin(
    kind: Kind,
    machine: &mut Machine,
    clients: &Process,
    operator: &Operator,
) -> io::Result<()> {
    let host = machine.context.host;
    match kind {
        Kind::Shutdown if !METAS.contains(&host) => clients.spawn(clients::shut_down(host)),
        Kind::Kill | Kind::Shutdown => machine.crash(false)?,
        Kind::PowerLoss => {
            machine.crash(true)?;
            network::with(|it| it.lose_sent(host));
        }
        Kind::ResetConnections => network::with(|it| it.reset(host)),
        Kind::CopyDirectory => machine.copy_directory()?,
        Kind::RestoreDirectory => machine.restore_directory()?,
        Kind::LendLeader => clients.spawn(operator.clone().lend_leader()),
        _ if kind.is_command() => clients.spawn(operator.clone().command(kind, host)),
        _ => {}
    }
    Ok(())
}

/// The directions that a fault cuts between one of its hosts and the others. Clients reach every
/// server, so that they can ask a deposed leader.
fn cuts(fault: &Fault, host: usize, hosts: usize) -> impl Iterator<Item = (usize, usize)> {
    let others = (CLIENTS + 1..hosts).filter(|other| !fault.hosts.contains(other));
    others.flat_map(move |other| match fault.kind {
        Kind::Partition => vec![(host, other), (other, host)],
        Kind::PartitionFromMeta if METAS.contains(&other) => vec![(host, other), (other, host)],
        Kind::Mute => vec![(host, other)],
        Kind::Deafen => vec![(other, host)],
        _ => Vec::new(),
    })
}

/// The meta server that was elected last.
fn meta_leader() -> usize {
    let elected = |event: &trace::Event| {
        event.host.strip_prefix("meta-").filter(|_| event.is("LEADS"))?.parse().ok()
    };
    trace::with(|events| events.iter().rev().find_map(elected)).unwrap_or(METAS.start)
}
