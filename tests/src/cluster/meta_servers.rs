//! The meta servers of a cluster: how they start, fail and are replaced.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use super::member::{Member, Node, Release};
use super::meta::Meta;
use super::network::{Network, Place};
use super::{Cluster, METAS, Options};

/// A namespace that is written only to add an entry to the log of the meta servers.
const SCRATCH_NAMESPACE: u32 = 99;

/// Starts the meta servers, each with the addresses of all.
pub(super) fn start(network: &mut Network, options: &Options) -> io::Result<Vec<Member>> {
    let places = (0..METAS).map(|_| network.place()).collect::<io::Result<Vec<_>>>()?;
    let ports = places.iter().map(|place| place.port(8011)).collect::<io::Result<Vec<_>>>()?;
    let members = places.into_iter().zip(ports).enumerate();
    let mut arguments: Vec<String> = members
        .clone()
        .map(|(number, (place, port))| member_option(number, &place, port))
        .collect();
    arguments.push("--begin".to_owned());
    if options.release == Release::Previous {
        arguments.push(format!("--format-level={}", Release::PREVIOUS_LEVEL));
    }
    let start = |(number, at)| start_one(network, (number, number), at, arguments.clone(), options);
    members.map(start).collect()
}

/// Starts a meta server at a place in a zone, where the others reach it at a port.
fn start_one(
    network: &mut Network,
    (number, zone): (usize, usize),
    (place, port): (Place, u16),
    mut arguments: Vec<String>,
    options: &Options,
) -> io::Result<Member> {
    let address = SocketAddr::from((place.ip, place.port(8010)?));
    let bound = network.bind_address(&place, address.port())?;
    arguments.extend([format!("--id={}", number + 1), format!("--bind={bound}")]);
    if bound != address {
        let listen = network.bind_address(&place, port)?;
        arguments.extend([format!("--advertise={address}"), format!("--listen={listen}")]);
    }
    arguments.extend(options.has_zones.then(|| "--labels=zone".to_owned()));
    arguments.extend(options.open_ports());
    arguments.extend(options.meta_arguments.iter().cloned());
    Member::start(Node::Meta(number), zone, options.release, place, address, arguments)
}

fn member_option(number: usize, place: &Place, port: u16) -> String {
    format!("--member={}={}:{port}", number + 1, place.ip)
}

/// Where stores and tools ask the current members.
pub(super) fn addresses(metas: &[Member]) -> Vec<String> {
    metas.iter().filter(|meta| !meta.is_replaced).map(|meta| meta.address.to_string()).collect()
}

/// A client of the current members.
pub(super) fn connect(metas: &[Member], options: &Options) -> io::Result<Meta> {
    Ok(Meta::new(&addresses(metas), options.tls.as_ref())?.with_secret(options.secret.clone()))
}

impl Cluster {
    /// The numbers of the meta servers that run.
    pub fn running_metas(&self) -> Vec<usize> {
        let metas = self.metas.iter().enumerate();
        metas.filter(|(_, meta)| meta.runs).map(|(number, _)| number).collect()
    }

    /// Where stores and tools ask one meta server.
    pub fn meta_address(&self, number: usize) -> io::Result<SocketAddr> {
        Ok(self.member(Node::Meta(number))?.address)
    }

    /// The number of the meta server that leads.
    pub fn leading_meta(&self) -> io::Result<usize> {
        let id = usize::try_from(self.meta.describe()?.leader).map_err(io::Error::other)?;
        Ok(id.saturating_sub(1))
    }

    /// Kills the meta server that leads, and returns its number.
    pub fn kill_leading_meta(&mut self) -> io::Result<usize> {
        let number = self.leading_meta()?;
        self.kill_meta(number).map(|()| number)
    }

    /// Kills a meta server.
    pub fn kill_meta(&mut self, number: usize) -> io::Result<()> {
        self.member_mut(Node::Meta(number))?.kill()
    }

    /// Starts a meta server again.
    pub fn restart_meta(&mut self, number: usize) -> io::Result<()> {
        self.member_mut(Node::Meta(number))?.restart()
    }

    /// Stops a meta server (SIGSTOP), until [`resume_meta`](Self::resume_meta).
    pub fn pause_meta(&self, number: usize) -> io::Result<()> {
        self.member(Node::Meta(number))?.server.pause()
    }

    /// Lets a meta server go on that was paused (SIGCONT).
    pub fn resume_meta(&self, number: usize) -> io::Result<()> {
        self.member(Node::Meta(number))?.server.resume()
    }

    /// Waits until another meta server leads. This one is not asked, because it may not answer.
    pub fn wait_until_meta_deposed(&self, number: usize) -> io::Result<()> {
        let (own, mut others) = (self.meta_address(number)?.to_string(), addresses(&self.metas));
        others.retain(|address| *address != own);
        let others = Meta::new(&others, self.options.tls.as_ref())?;
        self.wait_until("another meta server leads", || Ok(others.has_leader()))
    }

    /// A connection that gives up soon, and so turns away soon from a server that hangs.
    pub fn connect_meta_within(&self, patience: Duration) -> io::Result<Meta> {
        Meta::with_patience(&addresses(&self.metas), self.options.tls.as_ref(), patience)
    }

    /// Starts a meta server at a new address in the place of one that was killed, and returns its
    /// number once it votes. Stores are given its address at their next start only.
    pub fn replace_meta(&mut self, lost: usize) -> io::Result<usize> {
        let member = self.member_mut(Node::Meta(lost))?;
        member.is_replaced = true;
        let zone = member.zone;
        std::fs::remove_dir_all(member.server.data())?;
        let (number, place) = (self.metas.len(), self.network.place()?);
        let port = place.port(8011)?;
        let mut arguments = vec![member_option(number, &place, port)];
        for (other, meta) in self.metas.iter().enumerate().filter(|(_, meta)| !meta.is_replaced) {
            let prefix = format!("--member={}=", other + 1);
            arguments.extend(meta.arguments.iter().filter(|it| it.starts_with(&prefix)).cloned());
        }
        let once = [format!("--replace={}", lost + 1), format!("--meta={}", self.meta_addresses())];
        arguments.extend(once.clone());
        let mut new =
            start_one(&mut self.network, (number, zone), (place, port), arguments, &self.options)?;
        new.arguments.retain(|argument| !once.contains(argument));
        self.metas.push(new);
        self.meta = connect(&self.metas, &self.options)?;
        let all = format!("--meta={}", self.meta_addresses());
        let given = self.stores.iter_mut().flat_map(|store| &mut store.arguments);
        given.filter(|it| it.starts_with("--meta=")).for_each(|it| it.clone_from(&all));
        self.wait_until("the new meta server has taken the place of the lost one", || {
            let members = self.meta.describe()?.members;
            let is_member = |number: usize| members.contains(&(number as u64 + 1));
            Ok(is_member(number) && !is_member(lost))
        })?;
        Ok(number)
    }

    /// Makes one of three meta servers lead: it alone has the longest log when the leader is lost.
    pub fn elect_meta(&mut self, number: usize) -> io::Result<()> {
        let leader = self.leading_meta()?;
        if leader == number {
            return Ok(());
        }
        let third = self.running_metas().into_iter().find(|it| ![leader, number].contains(it));
        let third = third.ok_or_else(|| io::Error::other("a meta server is not running"))?;
        self.kill_meta(third)?;
        self.put_namespace(SCRATCH_NAMESPACE, &format!("elect-{number}"), "scratch")?;
        self.kill_meta(leader)?;
        self.restart_meta(third)?;
        let elected = self.leading_meta()?;
        self.restart_meta(leader)?;
        match elected == number {
            true => Ok(()),
            false => Err(io::Error::other(format!("meta-{elected} leads with a shorter log"))),
        }
    }
}
