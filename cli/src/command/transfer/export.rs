//! `export`: the keys, function libraries and search indexes of one namespace as an RDB file.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use neokv_backup::create::read_catalog;
use neokv_backup::cut::{self, Cut};
use neokv_backup::snapshot::Snapshot;
use neokv_encoding::catalog::{Catalog, INDEXES, LIBRARIES};
use neokv_encoding::family::Family;
use neokv_encoding::key::decode_slot_stats;
use neokv_engine::KeyRange;
use neokv_inspect::{InspectError, scan};
use neokv_migrate::export::{Job, Written};
use neokv_redis::access::databases::Databases;
use neokv_redis::namespace::in_database;
use serde::Serialize;

use super::Stderr;
use crate::args::{self, Globals};
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::{CliError, missing};
use crate::output::amount::Size;
use crate::output::json::Number;
use crate::output::table::Page;
use crate::output::{Answer, escape, print};
use crate::redis::Credentials;

/// What was written, or in a dry run would be.
#[derive(Serialize)]
struct Exported {
    file: String,
    namespace: u32,
    dry_run: bool,
    keys: Number,
    expired: Number,
    /// Function libraries.
    libraries: Number,
    /// The names of the search indexes, which other servers leave out when they load the file.
    indexes_left_out: Vec<String>,
    /// How many keys `--skip-unsupported` has left out.
    unsupported: Number,
    bytes: Number,
    /// The ID after which the change feed has exactly what the file lacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    feed_id: Option<String>,
    #[serde(skip)]
    version: u16,
}

pub(super) fn run(
    args: &Globals,
    options: &args::Export,
    file: &Path,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let is_stdout = file.as_os_str() == "-" && !args.guard.dry_run;
    if is_stdout && environment.columns.is_some() {
        let hint = "name a file, or redirect stdout";
        return Err(CliError::usage("stdout is a terminal", "an RDB file is binary", hint));
    }
    if super::is_where_a_server_saves(file) {
        let why = "its server would take the file for a backup that was put back, and not start";
        let hint = "choose another name or directory, or send SAVE";
        return Err(CliError::usage("refusing to write dump.rdb into a data directory", why, hint));
    }
    let snapshot = Snapshot::take(&args.target, cut::MAX_PAUSE)?;
    snapshot.warning().into_iter().for_each(|warning| environment.note(warning));
    let Snapshot { cut, feed_id, .. } = snapshot;
    let namespace = namespace(args, options, &cut, environment)?;
    let (keyspace, databases) = (&cut.keyspace, databases(&cut, namespace)?);
    let catalog = read_catalog(&args.target, &cut)?;
    let place = args.target.place();
    let written = keyspace.read(|parts| {
        let keeps_expired = feed_id.is_some();
        let job = Job {
            file,
            place,
            parts,
            databases,
            catalog: &catalog,
            namespace,
            keeps_expired,
            is_internal: false,
            leaves_out_opaque: options.skip_unsupported,
        };
        let progress = &mut Stderr::new(environment.stderr, environment.stderr_is_terminal);
        if args.guard.dry_run {
            job.write(&mut io::sink(), progress)
        } else if is_stdout {
            job.write(environment.stdout, progress)
        } else {
            job.write_file(progress)
        }
    })?;
    let indexes_left_out = name_indexes(&catalog, namespace, environment);
    name_opaque_keys(&written, options.skip_unsupported, environment);
    let exported = Exported {
        file: file.display().to_string(),
        namespace,
        dry_run: args.guard.dry_run,
        keys: Number(written.keys),
        expired: Number(written.expired),
        libraries: Number(catalog.entries(namespace, LIBRARIES).count() as u64),
        indexes_left_out,
        unsupported: Number(if options.skip_unsupported { written.opaque } else { 0 }),
        bytes: Number(written.bytes),
        feed_id: feed_id.map(|id| id.to_string()),
        version: written.version,
    };
    if is_stdout {
        let (keys, size) = (exported.keys, Size(exported.bytes.0));
        let id = feed_id.map(|id| format!(", up to feed ID {id}")).unwrap_or_default();
        environment.note(&format!("exported {keys} keys, {size}{id}"));
        return Ok(Exit::Ok);
    }
    // The servers need not keep their snapshots while somebody reads in a pager.
    drop(cut);
    print(&exported, None, &args.output, environment)
}

/// Notes each search index of a namespace, and returns their names.
fn name_indexes(
    catalog: &Catalog,
    namespace: u32,
    environment: &mut Environment<'_>,
) -> Vec<String> {
    let names = Vec::from_iter(catalog.entries(namespace, INDEXES).map(|it| it.0.to_owned()));
    for name in &names {
        environment.note(&format!(
            "only neoctl import reads the search index {} from the file; for another server, \
             create it again there, or use export --to",
            escape::quoted(name.as_bytes())
        ));
    }
    names
}

/// Notes the keys that no other server can load.
fn name_opaque_keys(written: &Written, is_left_out: bool, environment: &mut Environment<'_>) {
    if written.opaque == 0 {
        return;
    }
    let named = written.opaque_keys.iter();
    let mut names =
        Vec::from_iter(named.map(|key| format!("{} {}", key.title, escape::quoted(&key.name))));
    let unnamed = written.opaque - names.len() as u64;
    names.extend((unnamed > 0).then(|| format!("and {unnamed} more")));
    let names = names.join(", ");
    environment.note(&if is_left_out {
        format!("left out these keys: {names}")
    } else {
        format!(
            "only NeoKV loads this file; for Redis or Valkey, add --skip-unsupported to leave out \
             these keys: {names}"
        )
    });
}

/// The namespace to export. `import` takes it from the token, so a token here is likely meant to.
pub(super) fn namespace(
    args: &Globals,
    options: &args::Export,
    cut: &Cut,
    environment: &Environment<'_>,
) -> Result<u32, CliError> {
    let has_others = cut.cluster.iter().flat_map(|it| &it.namespaces).any(|it| it.id != 0);
    match options.namespace {
        None if has_others && Credentials::new(&args.target.redis, environment)?.has_password() => {
            let why = "a password or token is set, but export reads the stores without it";
            Err(CliError::usage("the namespace is ambiguous", why, "add --namespace ID"))
        }
        asked => Ok(asked.unwrap_or(0)),
    }
}

/// The index by which clients know each stored database of a namespace.
pub(super) fn databases(cut: &Cut, namespace: u32) -> Result<BTreeMap<u32, u8>, CliError> {
    let databases = Databases::in_order(cut.database_order);
    if let Some(cluster) = &cut.cluster {
        let ids = || cluster.namespaces.iter().map(|it| it.id);
        if namespace != 0 && !ids().any(|id| id == namespace) {
            let known = ids().map(u64::from);
            return Err(missing("namespace", namespace, known, "neoctl namespace list"));
        }
        databases.learn(ids());
    } else if namespace != 0 && !has_keys(cut, namespace)? {
        // A standalone server has others only if it was restored from a cluster's backup.
        return Err(missing("namespace", namespace, [0].into_iter(), "omit --namespace"));
    }
    Ok(databases.indexes(namespace))
}

/// Whether any database of a namespace has keys.
fn has_keys(cut: &Cut, namespace: u32) -> Result<bool, InspectError> {
    let mut is_found = false;
    cut.keyspace.read(|parts| {
        let Some((source, _)) = parts.first() else { return Ok(()) };
        scan::rows(source, Family::SlotStats, KeyRange::all(), &mut |key: &[u8], _: &[u8]| {
            is_found = decode_slot_stats(key).is_ok_and(|(_, it)| in_database(it, 0) == namespace);
            !is_found
        })
    })?;
    Ok(is_found)
}

impl Answer for Exported {
    const SCHEMA: &'static str = "export";

    fn page(&self, page: &mut Page) {
        let version = match self.version {
            80 => "RDB version 80, for field expiry; Redis does not load it",
            14 => "RDB version 14, for a stream entry; it needs Redis 8.8 or later",
            _ => "RDB version 10",
        };
        let mut facts = vec![
            ("file", self.file.clone(), ""),
            ("namespace", self.namespace.to_string(), ""),
            ("size", Size(self.bytes.0).to_string(), version),
            ("keys", self.keys.to_string(), ""),
            ("expired", self.expired.to_string(), "left out"),
            ("libraries", self.libraries.to_string(), "of functions"),
        ];
        if !self.indexes_left_out.is_empty() {
            let count = self.indexes_left_out.len().to_string();
            facts.push(("indexes", count, "for search; other servers ignore them"));
        }
        if self.unsupported.0 > 0 {
            facts.push((
                "unsupported",
                self.unsupported.to_string(),
                "left out, and listed on stderr",
            ));
        }
        facts.extend(self.feed_id.clone().map(|id| ("feed ID", id, "")));
        page.facts(&facts);
        if self.dry_run {
            page.blank();
            page.dim("Dry run: the file was not written.");
        }
    }
}
