//! What the directed tests of a cluster share.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, Ordering};

use neokv_tests::cluster::{Cluster, Options};

use crate::support::show;

/// Lines of each log that a failed test prints.
const LOG_LINES: usize = 30;

/// A cluster that prints the ends of its logs when the test fails.
pub struct Scenario(Cluster);

impl Scenario {
    /// Three stores with this many Regions, and further arguments of the stores.
    pub fn start(regions: u32, stores: &[&str]) -> Scenario {
        Scenario::with_meta(&[&format!("--initial-regions={regions}")], stores)
    }

    /// Three stores, with further arguments of the meta servers and of the stores.
    pub fn with_meta(metas: &[&str], stores: &[&str]) -> Scenario {
        // The disks of a sandbox are small.
        let arguments = ["--disk-reserve=20mb"].iter().chain(stores);
        let options = Options {
            meta_arguments: metas.iter().map(ToString::to_string).collect(),
            store_arguments: arguments.map(ToString::to_string).collect(),
            ..Options::default()
        };
        let cluster = Scenario(Cluster::start(options).unwrap());
        cluster.wait_until_whole().unwrap();
        cluster
    }

    /// The answer of the leader to a command that may take effect twice.
    pub fn call(&self, line: &str) -> String {
        show(&self.client().insist(&line.split(' ').collect::<Vec<_>>()).unwrap())
    }

    /// The reply of one store, or why there is none.
    pub fn reply(&self, store: usize, line: &str) -> String {
        self.ask(store, line).map_or_else(|error| format!("-{error}"), |reply| show(&reply))
    }

    /// The stores that run, but for one.
    pub fn others(&self, store: usize) -> Vec<usize> {
        self.running().into_iter().filter(|other| *other != store).collect()
    }
}

impl Deref for Scenario {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.0
    }
}

impl DerefMut for Scenario {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.0
    }
}

impl Drop for Scenario {
    fn drop(&mut self) {
        for (name, log) in self.logs().filter(|_| std::thread::panicking()) {
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("--- {name}\n{}", lines[lines.len().saturating_sub(LOG_LINES)..].join("\n"));
        }
    }
}

/// Repeats `background` on another thread while `during` runs.
pub fn repeating(mut background: impl FnMut() + Send, during: impl FnOnce()) {
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::SeqCst) {
                background();
            }
        });
        // The scope waits for the thread, so that must stop also after a panic.
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(during));
        is_over.store(true, Ordering::SeqCst);
        outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
}
