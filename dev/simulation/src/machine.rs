//! A server's machine: its directory, and the real `neometa` or `neostore` that runs on it.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use neokv_redis::config::{Program, Request, load_for};

use crate::clock::{self, Context, Disk};
use crate::network::address;
use crate::process::{Exit, Process};
use crate::scenario::{METAS, Scenario, host_name};
use crate::{disk, trace};

/// The port of a store for clients.
pub const CLIENT_PORT: u16 = 6379;
/// The port of a meta server for stores and tools.
pub const META_PORT: u16 = 8010;
/// The port of any server for Raft.
pub const RAFT_PORT: u16 = 8011;

/// Seconds without a heartbeat after which a store's replicas are replaced.
const DOWN_AFTER: u64 = 15;

/// One machine.
pub struct Machine {
    pub context: Context,
    pub disk: Disk,
    pub is_paused: bool,
    /// Whether its directory is an old copy.
    pub is_restored: bool,
    process: Option<Process>,
    /// Holds its directories: each crash makes a new one, which the dead process cannot write.
    root: PathBuf,
    generation: u32,
}

impl Machine {
    pub fn new(root: &Path, host: usize) -> io::Result<Machine> {
        let (context, root) = (Context { host, ..Context::default() }, root.join(host_name(host)));
        std::fs::create_dir_all(root.join("0"))?;
        let (disk, is_paused, is_restored, process, generation) = Default::default();
        Ok(Machine { context, disk, is_paused, is_restored, process, root, generation })
    }

    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    pub fn dir(&self) -> PathBuf {
        self.root.join(self.generation.to_string())
    }

    pub fn start(&mut self, scenario: &Scenario) -> io::Result<()> {
        clock::enter(self.context);
        let (host, dir) = (self.context.host, self.dir().into_os_string());
        let arguments = |flags: String| {
            flags.split_whitespace().map(OsString::from).chain(["--dir".into(), dir]).collect()
        };
        self.process = Some(match scenario.zone(host) {
            Some(zone) => Process::start(store(arguments(store_flags(scenario, host, zone))))?,
            None => {
                let is_first = self.generation == 0;
                Process::start(meta(arguments(meta_flags(scenario, host, is_first))))?
            }
        });
        Ok(())
    }

    /// Lets the process run, and returns its exit if it has ended.
    pub fn step(&mut self) -> Option<Exit> {
        clock::enter(Context { disk: self.disk, ..self.context });
        let exit = self.process.as_mut().filter(|_| !self.is_paused).and_then(Process::step);
        // The simulator has files to write too.
        clock::enter(self.context);
        exit
    }

    /// Ends the process at once.
    pub fn crash(&mut self, loses_power: bool) -> io::Result<()> {
        self.replace_directory(|old, new| disk::crash(old, new, loses_power))
    }

    pub fn copy_directory(&self) -> io::Result<()> {
        disk::image(&self.dir(), &self.root.join("copy"), false)
    }

    pub fn restore_directory(&mut self) -> io::Result<()> {
        let copy = self.root.join("copy");
        if copy.exists() {
            self.is_restored = true;
            self.replace_directory(|_, new| std::fs::rename(copy, new))?;
        }
        Ok(())
    }

    pub fn wipe(&mut self) -> io::Result<()> {
        self.is_restored = false;
        self.replace_directory(|_, new| std::fs::create_dir(new))
    }

    /// Makes the next directory, and only then drops the process: its destructors write.
    fn replace_directory(
        &mut self,
        make: impl FnOnce(&Path, &Path) -> io::Result<()>,
    ) -> io::Result<()> {
        let old = self.dir();
        self.generation += 1;
        make(&old, &self.dir())?;
        clock::enter(self.context);
        trace::silently(|| self.process = None);
        // RocksDB's threads may still write there.
        let _left_for_the_end = std::fs::remove_dir_all(old);
        Ok(())
    }
}

fn meta_flags(scenario: &Scenario, host: usize, is_first: bool) -> String {
    let members: String =
        METAS.map(|id| format!(" --member {id}={}", address(id, RAFT_PORT))).collect();
    format!(
        "neometa --id {host}{members} --bind {} --replicas {} --initial-regions {} --labels zone \
         --disconnected-after 5 --down-after {DOWN_AFTER} --merge-delay 10 \
         --cluster-secret-optional=yes {}",
        address(host, META_PORT),
        scenario.replicas,
        scenario.regions,
        if is_first { "--bootstrap" } else { "" },
    )
}

fn store_flags(scenario: &Scenario, host: usize, zone: char) -> String {
    let metas = Vec::from_iter(METAS.map(|id| address(id, META_PORT).to_string())).join(",");
    let ip = *address(host, 0).ip();
    format!(
        "neostore --meta {metas} --bind {ip} --port {CLIENT_PORT} --store-bind {ip} --store-port \
         {RAFT_PORT} --labels zone={zone} --memory 256mb --disk-reserve 64mb \
         --raft-log-entries {} --raft-log-retention 0 --background-io-limit 0 \
         --snapshot-io-limit 0 --hibernate-after 3s --apply-threads 2 --packed-bytes {} \
         --cluster-secret-optional=yes --protected-mode=no --proxy {} {}",
        scenario.log_entries,
        scenario.packed_bytes.iter().cycle().nth(host).unwrap_or(&0),
        if scenario.is_proxy { "yes" } else { "no" },
        scenario.data_path.flags,
    )
}

async fn store(arguments: Vec<OsString>) -> Exit {
    match load_for(Program::Neostore, arguments, []).map_err(|error| error.to_string())? {
        Request::Serve(settings) => neokv_redis::programs::serve_in_cluster_boxed(settings)
            .await
            .map_err(|error| error.to_string()),
        _ => Ok(()),
    }
}

async fn meta(arguments: Vec<OsString>) -> Exit {
    use neokv_meta::config::{Request, load};
    let Request::Serve { config, .. } = load(arguments, []).map_err(|error| error.to_string())?
    else {
        return Ok(());
    };
    let fatal = Arc::new(|error: &neokv_raftstore::FatalError| panic!("{error}"));
    let opened = neokv_meta::node::Node::open(*config, fatal).await;
    let mut node = opened.map_err(|error| error.to_string())?;
    node.serve().await.map_err(|error| error.to_string())?;
    Err(node.failed().await)
}
