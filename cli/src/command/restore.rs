//! `restore`: a backup into an empty directory or a new cluster, and the changes up to a time.

use neokv_backup::catalog::{self, Backup};
use neokv_backup::location::{Access, Location};
use neokv_backup::preflight::{self, Contents};
use neokv_backup::replay::{self, Goal, Replay};
use neokv_backup::{cluster, standalone, workers};
use neokv_encoding::backup::proto::Manifest;
use neokv_encoding::catalog::Catalog;
use neokv_encoding::journal::{Effect, Id};
use neokv_redis::command::import::KEY_PREFIX;
use serde::Serialize;

use super::backup::BackupView;
use super::backup::bar::Bar;
use super::backup::target::Writable;
use crate::args::{Globals, RestoreArgs};
use crate::cluster::caller;
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;
use crate::guard::Plan;
use crate::moment;
use crate::output::json::{Number, Timestamp};
use crate::output::table::Page;
use crate::output::{Answer, print};

/// A backup that was restored.
#[derive(Debug, Serialize)]
struct Restored {
    backup: BackupView,
    /// The directory, or the addresses of the meta servers.
    target: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    replayed: Option<Replayed>,
    #[serde(skip)]
    notes: Vec<String>,
}

/// The changes that were applied on top of the backup.
#[derive(Debug, Serialize)]
struct Replayed {
    to: Timestamp,
    changes: Number,
    /// The ID of the last one.
    last: Option<String>,
    /// How the result may differ from the source at that time.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

impl Answer for Restored {
    const SCHEMA: &'static str = "restore";

    fn page(&self, page: &mut Page) {
        page.text(&format!("Restored backup {} into {}.", self.backup.id, self.target));
        self.backup.page(&[], page);
        if let Some(Replayed { to, changes, .. }) = &self.replayed {
            page.text(&format!("Replayed the changes from then up to {to} (changes: {changes})."));
        }
    }

    fn notes(&self) -> Vec<String> {
        self.notes.clone()
    }
}

pub(super) fn run(
    args: &Globals,
    asked: &RestoreArgs,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let (target, is_cluster) = (&args.target, args.target.asks_cluster()?);
    if !is_cluster && target.is_remote()? {
        let why = "a backup is restored into an empty directory or a whole cluster";
        return Err(CliError::usage("cannot restore into one server", why, "use --dir or --meta"));
    }
    let goal = goal(asked, environment.now_ms)?;
    let location = Location::open(&asked.from.at.location, Access::Existing)?;
    let newest = catalog::choose(&location, asked.from.backup.as_deref())?;
    let (mut backup, replay) = match goal {
        Some(goal) => replay::plan(&location, newest, goal, &mut Bar::new(environment))?,
        None => (Backup::read(&location, newest)?, None),
    };
    let replay = replay.as_ref();
    if goal.is_some() {
        replay_notes(replay).iter().for_each(|note| environment.note(note));
    }
    // Before the plan, so that a dry run tells too.
    let warnings = backup.warning().into_iter().chain(catalog::origin_warning(&location, &backup));
    for note in warnings.chain(backup.manifest.catalog.iter_mut().flat_map(end_imports)) {
        environment.note(&note);
    }
    let contents = Contents::read((&location, &backup), replay, &mut Bar::new(environment))?;
    let kind = match is_cluster {
        true => preflight::check(target, (&backup, replay), &contents).map(|_| "cluster"),
        false => standalone::check(&target.dir).map(|()| "directory"),
    }?;
    let (id, keys, place) = (&backup.id, backup.keys(), target.place());
    let replayed = replay.map(|it| Replayed {
        to: Timestamp(it.time_ms()),
        changes: Number(it.count),
        last: it.last.as_ref().map(|(id, _)| id.to_string()),
        warnings: it.warnings.clone(),
    });
    let more = replayed.as_ref().map(|it| format!(" and its changes up to {}", it.to));
    let more = more.unwrap_or_default();
    let plan =
        Plan::new(format!("restore backup {id} (keys: {keys}){more} into the {kind} {place}"));
    let Some(token) = plan.allow(args.guard, environment)? else {
        return print(&plan, None, &args.output, environment);
    };
    let mut bar = Bar::new(environment);
    // Everything is read twice, so that a corrupt backup leaves the target untouched.
    workers::for_each(&backup.files().collect::<Vec<_>>(), ("verifying", &mut bar), |(), job| {
        let file = backup.read_file(&location, job)?;
        replay.map_or(Ok(()), |replay| replay.check_file(&file))
    })?;
    let notes = if is_cluster {
        let meta = Writable(target.open_cluster()?, token);
        cluster::restore(target, (&location, &backup, replay), &contents, &mut bar, &meta)?;
        Vec::new()
    } else {
        standalone::restore(&target.dir, (&location, &backup, replay), caller(), &mut bar, &token)?;
        standalone_notes(&backup.manifest, &contents, &place)
    };
    drop(bar);
    let restored = Restored { backup: BackupView::from(&backup), target: place, replayed, notes };
    print(&restored, None, &args.output, environment)
}

fn goal(asked: &RestoreArgs, now_ms: u64) -> Result<Option<Goal>, CliError> {
    let Some(text) = &asked.to else { return Ok(None) };
    let before = match moment::change_id(text) {
        None if text.trim().eq_ignore_ascii_case("latest") => None,
        None => Some(Id::before_ms(moment::parse(text, now_ms)?)),
        id => id,
    };
    Ok(Some(Goal { before, at_cut: asked.at_cut, with_older: asked.from.backup.is_none() }))
}

/// Says on which side of the end the nearest changes are.
fn replay_notes(replay: Option<&Replay>) -> Vec<String> {
    const KEY_BYTES: usize = 60;
    let Some(replay) = replay else { return vec!["no archived change follows the backup".into()] };
    let at = |id: &Id| format!("{} ({id})", Timestamp(id.position.ms()));
    let shown = |(id, effect): &(Id, Effect)| {
        let key = effect.key().chunks(KEY_BYTES).next().unwrap_or_default().escape_ascii();
        let more = if effect.key().len() > KEY_BYTES { "…" } else { "" };
        let subject =
            effect.flushed().map_or(format!("\"{key}{more}\""), |it| format!("of slots {it}"));
        format!("{} {subject} at {}", effect.op().escape_ascii(), at(id))
    };
    let (time, options) = (Timestamp(replay.time_ms()), replay.options());
    let notes = [
        Some(format!("the restore stops at {time}, as with {options}")),
        replay.last.as_ref().map(|it| format!("last change included: {}", shown(it))),
        replay.next.as_ref().map(|it| format!("first change left out: {}", shown(it))),
        replay.recent_flush.map(|id| {
            format!("the flush at {} is included; to leave it out, pass that ID to --to", at(&id))
        }),
    ];
    notes.into_iter().flatten().chain(replay.warnings.iter().cloned()).collect()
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
            0 => Some("the token of namespace 0 is now a password of the user default".into()),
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
