//! Processes that a cluster must refuse: on a copy of a store's directory, or of an old release.

use std::io;
use std::path::Path;
use std::process::{Command, ExitStatus};

use tempfile::TempDir;

use super::Cluster;
use super::machine::run;
use super::member::{Node, Release};
use crate::process::Server;

/// How a process that was refused has exited.
#[derive(Clone, Debug)]
pub struct Exit {
    /// Its status, which is a failure.
    pub status: ExitStatus,
    /// What it wrote to its standard error.
    pub log: String,
}

impl Exit {
    /// Waits until a server exits with one of these reasons in its log.
    ///
    /// # Errors
    ///
    /// It keeps running, succeeds, is killed, panics or gives another reason.
    pub fn refused(server: &mut Server, reasons: &[&str]) -> io::Result<Exit> {
        Exit::after(server, 0, reasons)
    }

    /// As [`Exit::refused`], without the first bytes of the log, which are of earlier runs.
    fn after(server: &mut Server, earlier: usize, reasons: &[&str]) -> io::Result<Exit> {
        let status = server.wait();
        let log = server.log().get(earlier..).unwrap_or_default().to_owned();
        let is_named = reasons.iter().any(|reason| log.contains(reason));
        let is_refusal =
            |status: ExitStatus| status.code().is_some_and(|it| (1..100).contains(&it));
        match status {
            Ok(status) if is_refusal(status) && is_named => Ok(Exit { status, log }),
            other => Err(io::Error::other(format!("expected {reasons:?}, got {other:?}:\n{log}"))),
        }
    }
}

impl Cluster {
    /// Copies the directory of a store as a snapshot of its disk would: a running store is paused
    /// meanwhile.
    pub fn copy_directory(&self, store: usize) -> io::Result<TempDir> {
        let (member, copy) = (self.store(store)?, TempDir::with_prefix("neokv-copy-")?);
        if member.runs {
            self.pause(store)?;
        }
        run(Command::new("cp").arg("-aT").arg(member.server.data()).arg(copy.path()))?;
        if member.runs {
            self.resume(store)?;
        }
        Ok(copy)
    }

    /// Starts a process at the addresses of a store that does not run, but on another directory.
    pub fn spawn_instead_of(&self, store: usize, dir: &Path) -> io::Result<Server> {
        let member = self.store(store)?;
        let (command, arguments) =
            member.release.invocation(member.node, &member.place, &member.arguments)?;
        Server::spawn_member(command, &arguments, dir)
    }

    /// Starts a store of this release on a directory, at addresses that no member has.
    pub fn spawn_elsewhere(&mut self, release: Release, dir: &Path) -> io::Result<Server> {
        let place = match &self.spare {
            Some(place) => place.clone(),
            None => self.spare.insert(self.network.place()?).clone(),
        };
        let (port, store_port) = (place.port(6379)?, place.port(8110)?);
        let arguments = self.store_arguments(&place, &place.ip.to_string(), port, store_port)?;
        let (command, arguments) = release.invocation(Node::Store(0), &place, &arguments)?;
        Server::spawn_member(command, &arguments, dir)
    }

    /// Starts a member that does not run with the program of this release, which must refuse its
    /// directory for one of these reasons.
    pub fn expect_refusal(
        &mut self,
        node: Node,
        release: Release,
        reasons: &[&str],
    ) -> io::Result<Exit> {
        let member = self.member_mut(node)?;
        let earlier = member.server.log().len();
        member.prepare(release)?;
        member.server.spawn()?;
        Exit::after(&mut member.server, earlier, reasons)
    }

    /// Fails if a member that should run has exited.
    pub fn check_running(&mut self) -> io::Result<()> {
        self.metas.iter_mut().chain(&mut self.stores).try_for_each(|it| it.check_running())
    }
}
