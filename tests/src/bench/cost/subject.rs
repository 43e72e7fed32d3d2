//! The servers whose costs are counted.

use std::cell::Cell;
use std::ffi::OsString;
use std::io;
use std::time::Duration;

use crate::cluster::client::key_in;
use crate::cluster::{Cluster, Options};
use crate::process::{Server, neokv_binary};

/// Threads as on two cores, whatever this machine has, and no scans for expired keys, which run by
/// the clock.
const FIXED: [&str; 4] =
    ["--threads=2", "--raft-threads=1", "--apply-threads=2", "--expire-interval=1h"];

/// What happens after a time would depend on the speed of the machine.
const NO_TIMERS: [&str; 2] = ["--follower-pause=0ms", "--hibernate-after=0"];

/// Under valgrind every command is slow.
pub(super) fn disable_slow_log(server: &Server) -> io::Result<()> {
    let reply = server.connect()?.words("CONFIG SET slowlog-log-slower-than -1")?;
    if reply.is_error() {
        return Err(io::Error::other(format!("failed to disable the slow log: {reply:?}")));
    }
    Ok(())
}

/// The store that takes writes of this key, as soon as there is one.
fn leader_of(cluster: &Cluster, key: &str) -> io::Result<usize> {
    let store = Cell::new(0);
    cluster.wait_until("a store leads the key's Region", || {
        store.set((store.get() + 1) % cluster.stores());
        Ok(!cluster.server(store.get())?.connect()?.call(&["DEL", key])?.is_error())
    })?;
    Ok(store.get())
}

/// Which servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// `neokv`.
    Alone,
    /// Three stores. Their meta servers are killed before the rounds, so that no leader moves.
    Cluster { regions: usize },
}

/// Running servers.
pub(super) enum Subject {
    Alone(Box<Server>),
    /// With the leader of each Region, and a prefix that puts a key into it.
    Cluster(Box<Cluster>, Vec<(usize, String)>),
}

impl Subject {
    /// Starts the servers through `launcher`, and waits until their leaders stay where they are.
    pub(super) fn start(
        shape: Shape,
        launcher: Vec<OsString>,
        neokv: &[&str],
    ) -> io::Result<Subject> {
        let Shape::Cluster { regions } = shape else {
            let command = launcher.into_iter().chain([neokv_binary()?.into()]).collect();
            let arguments = [&["--port=0"], &FIXED[..], neokv].concat();
            return Ok(Subject::Alone(Box::new(Server::member(command, &[], &arguments, None)?)));
        };
        let arguments = FIXED.iter().chain(&NO_TIMERS).chain(neokv);
        let mut cluster = Cluster::start(Options {
            meta_arguments: vec![format!("--initial-regions={regions}")],
            store_arguments: arguments.map(ToString::to_string).collect(),
            store_launcher: launcher,
            ..Options::default()
        })?;
        cluster.wait_until_whole()?;
        // A cluster's settings need its meta servers.
        (0..cluster.stores()).try_for_each(|store| disable_slow_log(cluster.server(store)?))?;
        cluster.wait_until_at_rest(Duration::from_secs(3))?;
        let mut prefixes = Vec::new();
        for store in 0..cluster.stores() {
            for slots in cluster.led_by(store)? {
                prefixes.push(format!("{{{}}}", key_in(slots)?));
            }
        }
        cluster.running_metas().into_iter().try_for_each(|meta| cluster.kill_meta(meta))?;
        // The scheduler may have moved a leader just before its end.
        let mut leaders = Vec::new();
        for prefix in prefixes {
            leaders.push((leader_of(&cluster, &prefix)?, prefix));
        }
        Ok(Subject::Cluster(Box::new(cluster), leaders))
    }

    /// The processes that serve clients.
    pub(super) fn servers(&self) -> io::Result<Vec<&Server>> {
        match self {
            Subject::Alone(server) => Ok(vec![server]),
            Subject::Cluster(it, _) => (0..it.stores()).map(|store| it.server(store)).collect(),
        }
    }

    /// Their process ids.
    pub(super) fn pids(&self) -> io::Result<Vec<u32>> {
        let pids: Option<_> = self.servers()?.into_iter().map(Server::pid).collect();
        pids.ok_or_else(|| io::Error::other("a server does not run"))
    }

    /// For each Region, its leader and a prefix that puts a key into it.
    pub(super) fn leaders(&self) -> io::Result<Vec<(&Server, String)>> {
        match self {
            Subject::Alone(server) => Ok(vec![(server, String::new())]),
            Subject::Cluster(it, leaders) => {
                leaders.iter().map(|(store, tag)| Ok((it.server(*store)?, tag.clone()))).collect()
            }
        }
    }
}
