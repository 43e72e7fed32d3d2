//! One process of a cluster: which program of which release it runs, and where.

use std::ffi::{OsStr, OsString};
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use super::machine::Machine;
use super::network::Place;
use super::sandbox;
use crate::process::{Server, built_binary};

/// Where `dev/scripts/previous-release` puts its programs, below the home directory.
const PREVIOUS: &str = ".cache/neokv/releases/958e203";

/// Overrides [`PREVIOUS`].
static CHOSEN_PREVIOUS: OnceLock<PathBuf> = OnceLock::new();

/// A member of a cluster, by its number in the order of first starts, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Node {
    /// A meta server. Its id is its number plus one.
    Meta(usize),
    /// A store.
    Store(usize),
}

impl Node {
    /// Its number, if it is a store.
    pub fn store(self) -> Option<usize> {
        match self {
            Node::Store(number) => Some(number),
            Node::Meta(_) => None,
        }
    }
}

impl fmt::Display for Node {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Node::Meta(number) => write!(out, "meta-{number}"),
            Node::Store(number) => write!(out, "store-{number}"),
        }
    }
}

/// Whose programs a member runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// Those of this build.
    Current,
    /// Those of the previous release if it is built, and otherwise those of this build.
    Previous,
}

impl Release {
    /// The highest format level of the previous release.
    pub const PREVIOUS_LEVEL: u32 = 9;

    /// The folder with the programs of the previous release, if `make previous-release` has run.
    pub fn previous_folder() -> Option<PathBuf> {
        CHOSEN_PREVIOUS.get().cloned().or_else(|| folder_in_home(PREVIOUS))
    }

    /// The folder of its optimised programs, if `dev/scripts/previous-release release` has run.
    pub(crate) fn optimised_previous_folder() -> Option<PathBuf> {
        folder_in_home(&format!("{PREVIOUS}-release"))
    }

    /// Makes [`Release::Previous`] run the programs in `folder`. Only the first call has an effect.
    pub(crate) fn choose_previous_folder(folder: &Path) {
        CHOSEN_PREVIOUS.get_or_init(|| folder.into());
    }

    /// The command that starts a node at a place, and its arguments.
    pub(super) fn invocation<'a>(
        self,
        node: Node,
        place: &Place,
        arguments: &'a [String],
    ) -> io::Result<(Vec<OsString>, Vec<&'a str>)> {
        let name = match node {
            Node::Meta(_) => "neometa",
            Node::Store(_) => "neostore",
        };
        let previous = Release::previous_folder().filter(|_| self == Release::Previous);
        let mut arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        // In a sandbox, clients are on another machine.
        if node.store().is_some() && !place.ip.is_loopback() {
            arguments.push("--protected-mode=no");
        }
        let program = match previous {
            Some(folder) => folder.join(name),
            None => built_binary(name)?,
        };
        Ok((place.command(program.into()), arguments))
    }
}

fn folder_in_home(path: &str) -> Option<PathBuf> {
    Some(Path::new(&std::env::var_os("HOME")?).join(path)).filter(|it| it.is_dir())
}

/// A process of the cluster.
pub(super) struct Member {
    pub(super) node: Node,
    pub(super) zone: usize,
    /// The release of its next start.
    pub(super) release: Release,
    /// The arguments of its next start.
    pub(super) arguments: Vec<String>,
    pub(super) place: Place,
    /// Its disk and clock, in a sandbox.
    pub(super) machine: Option<Machine>,
    /// Where clients reach it.
    pub(super) address: SocketAddr,
    pub(super) server: Server,
    /// Whether it should run: not while it is killed.
    pub(super) runs: bool,
    /// Whether another member has taken its place for good.
    pub(super) is_replaced: bool,
}

impl Member {
    /// Starts a member on an empty directory, and waits until it listens.
    pub(super) fn start(
        node: Node,
        zone: usize,
        release: Release,
        place: Place,
        address: SocketAddr,
        arguments: Vec<String>,
    ) -> io::Result<Member> {
        let machine = sandbox::is_inside().then(|| Machine::new(&node.to_string())).transpose()?;
        let dir = machine.as_ref().map(Machine::dir);
        let variables: Vec<(&str, OsString)> =
            machine.iter().flat_map(Machine::environment).collect();
        let variables: Vec<(&str, &OsStr)> =
            variables.iter().map(|(name, value)| (*name, value.as_os_str())).collect();
        let (command, words) = release.invocation(node, &place, &arguments)?;
        let server = Server::member(command, &variables, &words, dir.as_deref())?;
        let (runs, is_replaced) = (true, false);
        Ok(Member {
            node,
            zone,
            release,
            arguments,
            place,
            machine,
            address,
            server,
            runs,
            is_replaced,
        })
    }

    /// Starts it again, and waits until it listens.
    pub(super) fn restart(&mut self) -> io::Result<()> {
        self.prepare(self.release)?;
        self.server.restart()?;
        self.runs = true;
        Ok(())
    }

    /// Sets what the next start of its server runs.
    pub(super) fn prepare(&mut self, release: Release) -> io::Result<()> {
        let (command, arguments) = release.invocation(self.node, &self.place, &self.arguments)?;
        self.server.set_command(command);
        self.server.set_arguments(&arguments);
        Ok(())
    }

    /// Kills it (SIGKILL). That it has exited by itself before is an error.
    pub(super) fn kill(&mut self) -> io::Result<()> {
        self.check_running()?;
        self.runs = false;
        self.server.kill()
    }

    /// Stops it cleanly (SIGTERM).
    pub(super) fn stop(&mut self) -> io::Result<()> {
        self.check_running()?;
        self.runs = false;
        match self.server.terminate()? {
            status if status.success() => Ok(()),
            status => Err(io::Error::other(format!("{} stopped with {status}", self.node))),
        }
    }

    /// Fails if it should run and has exited.
    pub(super) fn check_running(&mut self) -> io::Result<()> {
        match self.server.exited()?.filter(|_| self.runs) {
            Some(status) => Err(io::Error::other(format!("{} has exited: {status}", self.node))),
            None => Ok(()),
        }
    }
}
