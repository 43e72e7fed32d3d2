//! Decides between an option that a server starts with, and what CONFIG SET has stored for it.
//!
//! The directory records the options of its last start, so a start knows which ones have changed.
//!
//! | the option | standalone | in a cluster | `maxmemory` and its policy, in a cluster |
//! | --- | --- | --- | --- |
//! | is unchanged | the stored value holds | the same | the same; without one, it is stored |
//! | has changed | it wins | it wins, on all stores | the store refuses to start |
//!
//! A limit deletes data, so one store's options never change that of a cluster. Only the first
//! store of a new cluster sets it. Without a record, as after an upgrade or a restore, the options
//! count as unchanged.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use neokv_encoding::catalog::{Catalog, SETTINGS};
use neokv_engine::Engine;
use neokv_raftstore::state_file::StateFile;
use tokio::time::{Instant, sleep};

use super::{NodeError, home, unreadable};
use crate::catalog::{self, ChangeError, Until};
use crate::command::info::config::STORED_OPTIONS;
use crate::config::{EventClasses, Settings, Source};
use crate::error::CommandError;
use crate::server::Context;
use crate::state::maxmemory::limit::Setting;
use crate::state::maxmemory::{BYTES_OPTION, POLICY_OPTION};

/// Name of the file in the data directory.
const FILE: &str = "flags";

/// How long a new store waits for the first one to store the limit that both were started with.
const FIRST_STORE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The id of a cluster's first store.
const FIRST_STORE: u64 = 1;

/// The options of one start that CONFIG SET can store.
#[derive(Clone, PartialEq, prost::Message)]
struct Start {
    /// Those that were given, with their values as the catalog spells them.
    #[prost(btree_map = "string, string", tag = "1")]
    options: BTreeMap<String, String>,
    /// Set until a new store has started for the first time.
    #[prost(bool, tag = "2")]
    is_new: bool,
}

/// The options of this start, beside those of the last.
#[derive(Clone)]
pub(crate) struct Flags {
    file: StateFile,
    this: Start,
    last: Option<Start>,
}

/// The catalog of a standalone server, without the settings that changed options replace. Blocks on
/// disk.
pub(super) fn own_catalog(engine: &Engine, settings: &Settings) -> Result<Catalog, NodeError> {
    let mut catalog = home::read_catalog(engine)?;
    let flags = Flags::read(engine.dir(), settings);
    let before = catalog.clone();
    for name in flags.this.options.keys().filter(|name| flags.has_changed(name)) {
        catalog.unset(SETTINGS, name);
    }
    if catalog != before {
        catalog.version = catalog.version.saturating_add(1);
        let written = catalog::write(engine.dir(), &catalog);
        written.map_err(|error| unreadable(engine, Some(catalog::FILE), &error))?;
    }
    flags.finish(&catalog);
    Ok(catalog)
}

impl Flags {
    fn read(dir: &Path, settings: &Settings) -> Flags {
        let given = settings.list.iter().filter(|setting| setting.source != Source::Default);
        let stored = given.filter(|setting| STORED_OPTIONS.contains(&setting.option.name));
        let options = stored.map(|setting| {
            let text = match setting.option.name {
                EventClasses::OPTION => {
                    let classes = EventClasses::parse(&settings.config.notify_keyspace_events);
                    classes.unwrap_or_default().to_string()
                }
                _ => setting.option.kind.text(&setting.value),
            };
            (setting.option.name.to_owned(), text)
        });
        let file = StateFile::new(dir, FILE);
        let last = file.read().ok().flatten();
        Flags { file, this: Start { options: options.collect(), is_new: false }, last }
    }

    /// Those of a store, before it joins its cluster. Blocks on disk.
    pub(crate) fn of_store(
        engine: &Engine,
        settings: &Settings,
        is_new: bool,
    ) -> Result<Flags, NodeError> {
        let mut flags = Flags::read(engine.dir(), settings);
        if is_new {
            // A store that is refused must not pass for one of an earlier release next time.
            let start = flags.last.insert(Start { is_new, ..Start::default() });
            flags.file.write(start).map_err(|error| unreadable(engine, Some(FILE), &error))?;
        }
        Ok(flags)
    }

    fn is_new(&self) -> bool {
        self.last.as_ref().is_some_and(|last| last.is_new)
    }

    fn has_changed(&self, name: &str) -> bool {
        let differs = |last: &Start| last.options.get(name) != self.this.options.get(name);
        !self.is_new() && self.last.as_ref().is_some_and(differs)
    }

    /// Stores the options that win in a cluster's catalog. The error says which one cannot.
    fn reconcile(&self, catalog: &mut Catalog, store: u64) -> Result<(), String> {
        for (name, value) in &self.this.options {
            let stored = stored_value(catalog, name);
            let Some(default) = default_limit(name) else {
                if stored.is_some() && self.has_changed(name) {
                    catalog.put(SETTINGS, name, value.clone());
                }
                continue;
            };
            let current = stored.as_ref().unwrap_or(&default);
            if current == value {
                continue;
            }
            let has_joined_late = self.is_new() && store != FIRST_STORE;
            if self.has_changed(name) || stored.is_none() && has_joined_late {
                return Err(format!("--{name} is {value}, but the cluster's {name} is {current}"));
            } else if stored.is_none() {
                catalog.put(SETTINGS, name, value.clone());
            }
        }
        Ok(())
    }

    /// Puts the options of a store into effect, once it knows the catalog.
    ///
    /// # Errors
    /// A changed option cannot win.
    pub(crate) async fn settle(self, context: &Context) -> Result<(), NodeError> {
        let copy = context.schema.catalog();
        let store = context.store.id();
        let is_settled = || {
            let mut catalog = Catalog::clone(&copy.current());
            self.reconcile(&mut catalog, store).is_ok() && catalog == *copy.current()
        };
        let deadline = Instant::now() + FIRST_STORE_TIMEOUT;
        while !is_settled() {
            let flags = self.clone();
            let edit =
                move |it: &mut Catalog| flags.reconcile(it, store).map_err(CommandError::custom);
            let why = match context.schema.catalog().change(Until::Sent, edit).await {
                Ok(()) => break,
                Err(_) if self.is_new() && Instant::now() < deadline => {
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
                Err(ChangeError::Rejected(conflict)) => conflict.to_string(),
                Err(error) => format!("failed to store the changed options: {error}"),
            };
            if self.is_new() || self.this.options.keys().any(|name| self.has_changed(name)) {
                return Err(NodeError::Setting { why });
            }
            // An unchanged command line always starts, also without the meta servers.
            tracing::warn!(why, "the options for maxmemory have no effect until the next start");
            break;
        }
        let catalog = copy.current();
        let _logged = neokv_raftstore::spawn_blocking(move || self.finish(&catalog)).await;
        Ok(())
    }

    /// Logs the options that stored values override, and records this start. Blocks on disk.
    fn finish(&self, catalog: &Catalog) {
        for name in STORED_OPTIONS {
            let given = self.this.options.get(name);
            if let Some(value) = stored_value(catalog, name).filter(|it| Some(it) != given)
                && (given.is_some() || self.has_changed(name))
            {
                tracing::warn!(value, "a stored setting overrides --{name}; use CONFIG SET");
            }
        }
        // A full disk must not keep the server from starting.
        if self.last.as_ref() != Some(&self.this)
            && let Err(error) = self.file.write(&self.this)
        {
            tracing::warn!(%error, "failed to record the options of this start");
        }
    }
}

fn stored_value(catalog: &Catalog, name: &str) -> Option<String> {
    let (_, value) = catalog.section(SETTINGS).find(|(stored, _)| *stored == name)?;
    Some(String::from_utf8_lossy(value).into_owned())
}

/// The default of an option, if it is a part of the limit.
fn default_limit(name: &str) -> Option<String> {
    match name {
        BYTES_OPTION => Some(Setting::default().bytes.to_string()),
        POLICY_OPTION => Some(Setting::default().policy.to_string()),
        _ => None,
    }
}
