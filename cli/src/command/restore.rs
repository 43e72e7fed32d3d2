//! `restore`: a backup into an empty directory or a new cluster.

use neokv_backup::catalog::{self, Backup};
use neokv_backup::location::{Access, Location};
use neokv_backup::preflight::{self, Contents};
use neokv_backup::{cluster, standalone, workers};
use neokv_encoding::backup::proto::Manifest;
use neokv_encoding::catalog::Catalog;
use neokv_redis::command::import::KEY_PREFIX;
use serde::Serialize;

use super::backup::BackupView;
use super::backup::bar::Bar;
use super::backup::target::Writable;
use crate::args::{Globals, OneBackup};
use crate::cluster::caller;
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;
use crate::guard::Plan;
use crate::output::table::Page;
use crate::output::{Answer, print};

/// A backup that was restored.
#[derive(Debug, Serialize)]
struct Restored {
    backup: BackupView,
    /// The directory, or the addresses of the meta servers.
    target: String,
    #[serde(skip)]
    notes: Vec<String>,
}

impl Answer for Restored {
    const SCHEMA: &'static str = "restore";

    fn page(&self, page: &mut Page) {
        page.text(&format!("Restored backup {} into {}.", self.backup.id, self.target));
        self.backup.page(&[], page);
    }

    fn notes(&self) -> Vec<String> {
        self.notes.clone()
    }
}

pub(super) fn run(
    args: &Globals,
    asked: &OneBackup,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let (target, is_cluster) = (&args.target, args.target.asks_cluster()?);
    if !is_cluster && target.is_remote()? {
        let why = "a backup is restored into an empty directory or a whole cluster";
        return Err(CliError::usage("cannot restore into one server", why, "use --dir or --meta"));
    }
    let location = Location::open(&asked.at.location, Access::Existing)?;
    let mut backup = Backup::read(&location, catalog::choose(&location, asked.backup.as_deref())?)?;
    // Before the plan, so that a dry run tells too.
    let warning = backup.warning();
    for note in warning.into_iter().chain(backup.manifest.catalog.iter_mut().flat_map(end_imports))
    {
        environment.note(&note);
    }
    let contents = Contents::read((&location, &backup), &mut Bar::new(environment))?;
    let kind = match is_cluster {
        true => preflight::check(target, &backup, &contents).map(|_| "cluster"),
        false => standalone::check(&target.dir).map(|()| "directory"),
    }?;
    let (id, keys, place) = (&backup.id, backup.keys(), target.place());
    let plan = Plan::new(format!("restore backup {id} (keys: {keys}) into the {kind} {place}"));
    let Some(token) = plan.allow(args.guard, environment)? else {
        return print(&plan, None, &args.output, environment);
    };
    let mut bar = Bar::new(environment);
    // Everything is read twice, so that a corrupt backup leaves the target untouched.
    workers::for_each(&backup.files().collect::<Vec<_>>(), ("verifying", &mut bar), |(), job| {
        backup.read_file(&location, job).map(drop)
    })?;
    let notes = if is_cluster {
        let meta = Writable(target.open_cluster()?, token);
        cluster::restore(target, (&location, &backup), &contents, &mut bar, &meta)?;
        Vec::new()
    } else {
        standalone::restore(&target.dir, (&location, &backup), caller(), &mut bar, &token)?;
        standalone_notes(&backup.manifest, &contents, &place)
    };
    drop(bar);
    let restored = Restored { backup: BackupView::from(&backup), target: place, notes };
    print(&restored, None, &args.output, environment)
}

/// Turns import mode off, since no import follows into the copy. Returns a note for each namespace.
fn end_imports(catalog: &mut Catalog) -> Vec<String> {
    let notes = catalog.importing().into_iter().map(|namespace| {
        catalog.set_importing(namespace, false);
        format!(
            "the backup was taken during an import into namespace {namespace}, which may be \
             incomplete; import mode is not restored, and the keys {KEY_PREFIX}* can be deleted"
        )
    });
    notes.collect()
}

/// What a standalone server does not take over from a cluster, and how to start it.
fn standalone_notes(manifest: &Manifest, contents: &Contents, dir: &str) -> Vec<String> {
    let named = manifest.namespaces.iter().filter_map(|it| Some((it.id, it.namespace.as_ref()?)));
    let mut notes: Vec<String> = named
        .filter_map(|(id, namespace)| match id {
            0 if namespace.token_sha256.is_empty() => None,
            0 => Some("a token protected namespace 0; start the server with --requirepass".into()),
            _ => Some(format!(
                "the keys of namespace {id} ({}) were restored, but a standalone server serves \
                 only namespace 0",
                namespace.name
            )),
        })
        .collect();
    notes.extend(contents.other_databases().map(|databases| {
        format!("do not use --cluster-mode, which would hide the keys in {databases}")
    }));
    notes.push(format!("start the server with neokv --dir {dir}"));
    notes
}
