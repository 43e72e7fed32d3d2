//! Starts the systems that are measured, and copies their logs.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::plan::{Kind, Plan};
use crate::bench::peers::{KVROCKS, VALKEY, version};
use crate::cluster::{Cluster, Options, Release};
use crate::process::{Server, built_binary};

/// A running system.
pub enum System {
    Server(Box<Server>),
    Cluster(Box<Cluster>),
}

/// The version or path of a system's program, or the reason why the system is skipped.
pub fn describe(kind: Kind, plan: &Plan) -> Result<String, String> {
    let path = match kind {
        Kind::Kvrocks => return version(&KVROCKS),
        Kind::Valkey => return version(&VALKEY),
        Kind::Standalone(release) => program("neokv", release, plan),
        Kind::Cluster(release) => program("neostore", release, plan),
    };
    path.map(|it| it.display().to_string()).map_err(|error| error.to_string())
}

fn program(name: &str, release: Release, plan: &Plan) -> io::Result<PathBuf> {
    if release == Release::Current {
        return built_binary(name);
    }
    let hint = "pass --previous, or run `dev/scripts/previous-release release`";
    let path = plan.previous.as_ref().map(|dir| dir.join(name)).filter(|it| it.is_file());
    path.ok_or_else(|| io::Error::other(format!("`{name}` was not found; {hint}")))
}

impl System {
    /// Starts an empty system, and waits until it serves.
    pub fn start(kind: Kind, plan: &Plan) -> io::Result<System> {
        let memory = format!("--memory={}", plan.memory);
        let mut arguments = vec![memory.as_str()];
        if kind.is_current() {
            arguments.extend(plan.neokv.iter().map(String::as_str));
        }
        let server = match kind {
            Kind::Standalone(release) => {
                Server::neokv_at(&program("neokv", release, plan)?, &arguments)?
            }
            Kind::Valkey => VALKEY.start_with("1")?,
            Kind::Kvrocks => {
                // Its memtables take about the other half.
                let cache_mib = ((plan.memory / 2) >> 20).to_string();
                let options = [
                    ["--workers", "50"],
                    ["--rocksdb.write_options.sync", "yes"],
                    ["--rocksdb.block_cache_size", &cache_mib],
                ];
                Server::kvrocks(&[], options.as_flattened())?
            }
            Kind::Cluster(release) => {
                if let Some(folder) = &plan.previous {
                    Release::choose_previous_folder(folder);
                }
                arguments.extend(["--proxy", "--cluster-mode=no"]);
                let store_arguments = arguments.into_iter().map(String::from).collect();
                let options = Options { store_arguments, release, ..Options::default() };
                let cluster = Cluster::start(options)?;
                cluster.wait_until_whole()?;
                return Ok(System::Cluster(Box::new(cluster)));
            }
        };
        Ok(System::Server(Box::new(server)))
    }

    /// The running processes that store data. Each accepts any key.
    pub fn stores(&self) -> io::Result<Vec<&Server>> {
        match self {
            System::Server(server) => Ok(vec![server]),
            System::Cluster(cluster) => {
                cluster.running().into_iter().map(|it| cluster.server(it)).collect()
            }
        }
    }

    /// Copies each store's own log and its `LOG` files to `out`, under names with this prefix.
    pub fn copy_logs(&self, out: &Path, prefix: &str) -> io::Result<()> {
        for (number, store) in self.stores()?.into_iter().enumerate() {
            fs::write(out.join(format!("{prefix}-{number}-server.log")), store.log())?;
            copy_info_logs(store.data(), out, &format!("{prefix}-{number}"))?;
        }
        Ok(())
    }
}

fn copy_info_logs(dir: &Path, out: &Path, prefix: &str) -> io::Result<()> {
    // The server is running, and may have deleted the directory.
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let (path, name) = (entry.path(), entry.file_name());
        let target = format!("{prefix}-{}", name.display());
        if path.is_dir() {
            copy_info_logs(&path, out, &target)?;
        } else if name.as_encoded_bytes().starts_with(b"LOG") {
            fs::copy(path, out.join(target))?;
        }
    }
    Ok(())
}
