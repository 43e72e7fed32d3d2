//! Whether a cluster can take a backup. These checks change nothing, so `--dry-run` makes them too.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use neokv_encoding::backup::proto::Manifest;
use neokv_encoding::backup::rows;
use neokv_encoding::family::Family;
use neokv_encoding::key::{self, slot_bounds};
use neokv_encoding::level;
use neokv_encoding::meta::proto::{Namespace, Record, record::Kind};
use neokv_encoding::meta::{Name, Stored};
use neokv_encoding::tools::ToolRequest;
use neokv_engine::KeyRange;
use neokv_inspect::key_list::Part;
use neokv_meta::api::DescribeReply;
use neokv_meta::decide::namespaces;
use neokv_meta::decide::restore::NEXT_PHASE;
use neokv_meta::ports;
use neokv_meta::records::{Draft, Records, has_users};
use neokv_redis::access::databases::Databases;
use neokv_redis::namespace::OPEN_NAMESPACE;

use crate::catalog::{self, Backup};
use crate::create::meta_records;
use crate::cut::{self, Cut};
use crate::error::{BackupError, ErrorKind};
use crate::location::Location;
use crate::progress::Progress;
use crate::replay::Replay;
use crate::retry::retry;
use crate::target::Target;
use crate::workers;

/// The namespaces and databases in which a backup has keys.
#[derive(Default)]
pub struct Contents {
    namespaces: BTreeSet<u32>,
    /// Without database 0, which every server has.
    databases: BTreeSet<u8>,
}

impl Contents {
    /// Reads the key counts, which are a small part of the files.
    pub fn read(
        (location, backup): (&Location, &Backup),
        replay: Option<&Replay>,
        progress: &mut dyn Progress,
    ) -> Result<Contents, BackupError> {
        let databases = Databases::default();
        databases.learn(backup.manifest.namespaces.iter().map(|namespace| namespace.id));
        let counts = backup.files().filter(|(_, file)| file.family == Family::SlotStats.name());
        let found = Mutex::new(replay.map(|it| it.namespaces.clone()).unwrap_or_default());
        workers::for_each(&counts.collect::<Vec<_>>(), ("checking", progress), |(), job| {
            let file = backup.read_file(location, job)?;
            let mut found = found.lock().unwrap_or_else(PoisonError::into_inner);
            for row in rows::iter(&file.rows).flatten() {
                let (_, stored) = key::decode_slot_stats(row.key).map_err(|why| {
                    catalog::corrupt(location, &catalog::data_path(job.1), why.to_string())
                })?;
                found.insert(stored);
            }
            Ok(())
        })?;
        let found = found.into_inner().unwrap_or_else(PoisonError::into_inner);
        Ok(Contents {
            namespaces: found.iter().map(|it| databases.owner(*it)).collect(),
            databases: found.iter().map(|it| databases.index(*it)).filter(|it| *it != 0).collect(),
        })
    }

    /// The databases that cluster mode would hide, as `database 3` or `databases 3, 5`.
    pub fn other_databases(&self) -> Option<String> {
        let indexes: Vec<String> = self.databases.iter().map(u8::to_string).collect();
        let noun = if indexes.len() == 1 { "database" } else { "databases" };
        (!indexes.is_empty()).then(|| format!("{noun} {}", indexes.join(", ")))
    }
}

/// What the meta servers call a restore. Only a run with the same name may resume it.
pub(crate) fn name(Backup { id, .. }: &Backup, replay: Option<&Replay>) -> String {
    // The backup's whole id would not fit beside the goal.
    replay.map_or(id.to_string(), |it| format!("{}-{:08x} {}", id.number, id.history, it.options()))
}

/// Refuses a cluster that cannot take the backup. If it is being loaded, returns how many phases
/// of that are complete.
pub fn check(
    target: &dyn Target,
    (backup, replay): (&Backup, Option<&Replay>),
    contents: &Contents,
) -> Result<Option<usize>, BackupError> {
    let name = name(backup, replay);
    let known = target.describe()?;
    let cluster = known.cluster.clone().unwrap_or_default();
    let has = level::of_field(cluster.level);
    let needs = backup.manifest.level.max(level::FLOOR);
    if has < needs {
        let why = format!("the cluster is at format level {has}, and the restore needs {needs}");
        let hint = format!("neoctl meta level {needs} -w");
        return Err(BackupError::usage("the format level is too low", why, hint));
    }
    if known.is_unprotected && has_credentials(&backup.manifest) {
        return Err(unfit(target, ports::BYPASSED.to_owned(), ports::ADVICE));
    }
    match &cluster.restore {
        // Stores may be down by now: the first run has checked them.
        Some(restore) if restore.is_loading => {
            let begun = restore.backup.trim_end_matches(NEXT_PHASE);
            if begun != name {
                let why = match begun.split_once('-').zip(begun.split_once(' ')) {
                    Some(((number, _), (_, options))) => {
                        format!(
                            "it holds part of a restore; resume with --backup {number} {options}"
                        )
                    }
                    None => format!("it holds part of backup {begun}"),
                };
                return Err(not_empty(target, why));
            }
        }
        // A run was interrupted before its rows. If there are keys, the next one must get far
        // enough to find them and let the stores serve again.
        Some(_) => check_stores(target, &known, contents)?,
        None => {
            let cut = Cut::take_as_it_is(target, cut::MAX_PAUSE)?;
            cut.keyspace.read(|parts| check_empty(target, &known, parts))?;
            check_stores(target, &known, contents)?;
        }
    }
    let mut records = Records::default();
    for (name, stored) in meta_records(target, known.leader)? {
        records.set(name, Some(stored));
    }
    check_namespaces(&records, &backup.manifest, contents).map_err(|why| {
        let hint = "remove or change the cluster's namespace; see neoctl namespace list";
        unfit(target, why, hint)
    })?;
    Ok(cluster.restore.filter(|it| it.is_loading).map(|it| it.backup.matches(NEXT_PHASE).count()))
}

/// Whether a backup has a token or an ACL user.
fn has_credentials(manifest: &Manifest) -> bool {
    let mut namespaces = manifest.namespaces.iter().filter_map(|it| it.namespace.as_ref());
    namespaces.any(|it| !it.token_sha256.is_empty())
        || manifest.catalog.as_ref().is_some_and(has_users)
}

/// Refuses any key, also one that no client can reach now. Orphans are no keys.
pub(crate) fn check_empty(
    target: &dyn Target,
    known: &DescribeReply,
    parts: &[Part<'_>],
) -> Result<(), BackupError> {
    for (source, slots) in parts {
        // Strings of the legacy format have no metadata record.
        for family in [Family::Metadata, Family::Subkey] {
            let (start, end) = slot_bounds(*slots);
            let mut next = Some(start);
            while let Some(from) = next {
                let page = source.live_rows(family, KeyRange::new(from, end.clone()))?;
                if let Some(Ok(row)) = rows::iter(&page.rows).next() {
                    let stored = key::decode_metadata_prefix(row.key).ok();
                    let stored = stored.filter(|_| family == Family::Metadata);
                    let place = in_words(known, stored.map_or(OPEN_NAMESPACE, |(_, id)| id));
                    return Err(not_empty(target, format!("it holds keys in {place}")));
                }
                next = page.next;
            }
        }
    }
    Ok(())
}

/// A stored namespace, as operators know it.
fn in_words(known: &DescribeReply, stored: u32) -> String {
    let (databases, ids) = (Databases::default(), known.namespaces.iter().map(|it| it.id));
    databases.learn(ids.clone());
    let (index, id) = (databases.index(stored), databases.owner(stored));
    let exists = ids.chain([OPEN_NAMESPACE]).any(|known| known == id);
    format!("database {index} of {}namespace {id}", if exists { "" } else { "the removed " })
}

/// Any store may come to lead any Region, so each must be able to clear and to serve it.
fn check_stores(
    target: &dyn Target,
    known: &DescribeReply,
    contents: &Contents,
) -> Result<(), BackupError> {
    let members = known.stores.iter().filter(|it| it.store.as_ref().is_some_and(|it| !it.left));
    for store in members.map(|store| store.id) {
        let open = || target.session_with(known, store).map_err(|error| error.in_one_line());
        let session = retry(target, open)?;
        let Some(databases) = contents.other_databases() else { continue };
        // Its only refusal is that for cluster mode.
        if session.try_call::<()>(ToolRequest::CheckDatabases(()))?.is_err() {
            let why = format!(
                "the backup has keys in {databases}, but store {store} runs in cluster mode, which \
                 serves only database 0"
            );
            let hint = "start every store with --proxy --cluster-mode=no";
            return Err(unfit(target, why, hint));
        }
    }
    Ok(())
}

/// Makes the meta servers' own decision about each namespace, on a copy of their records.
fn check_namespaces(
    records: &Records,
    manifest: &Manifest,
    contents: &Contents,
) -> Result<(), String> {
    let mut after = Records::default();
    for (id, namespace) in records.namespaces() {
        let is_restored = manifest.namespaces.iter().any(|restored| restored.id == id);
        if id != OPEN_NAMESPACE && !is_restored && contents.namespaces.contains(&id) {
            return Err(format!(
                "the backup has keys of a removed namespace {id}, which the clients of the \
                 cluster's namespace {id} ({:?}) would see",
                namespace.name
            ));
        }
        after.set(Name::Namespace(id), Some(stored(namespace.clone())));
    }
    // Without the cluster's record, ids that earlier releases allowed pass, as during a restore.
    for restored in &manifest.namespaces {
        let (id, namespace) = (restored.id, restored.namespace.clone().unwrap_or_default());
        namespaces::put(&mut Draft::new(&after), id, namespace.clone()).map_err(|why| {
            format!("the backup has namespace {id} ({:?}), but the cluster's {why}", namespace.name)
        })?;
        after.set(Name::Namespace(id), Some(stored(namespace)));
    }
    Ok(())
}

fn stored(namespace: Namespace) -> Stored {
    Stored { revision: 1, record: Record { kind: Some(Kind::Namespace(namespace)) } }
}

fn not_empty(target: &dyn Target, why: String) -> BackupError {
    let (code, what) = (ErrorKind::NotEmpty, "the cluster is not empty");
    let hint = "restore into a new cluster; see docs/backup.md";
    BackupError::Failed { code, what, place: target.place(), why, hint }
}

fn unfit(target: &dyn Target, why: String, hint: &'static str) -> BackupError {
    let (code, what) = (ErrorKind::Unfit, "the backup does not fit the cluster");
    BackupError::Failed { code, what, place: target.place(), why, hint }
}
