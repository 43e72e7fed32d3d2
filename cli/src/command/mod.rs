//! The commands: each file makes one typed answer per command.
//!
//! `answer` asks one store, `surveyed` all replicas, and [`live`] the meta servers. Which store
//! that is, [`crate::target`] tells.

mod archive_lag;
mod backup;
pub mod bench;
pub mod changed_rows;
pub(crate) mod changes;
pub mod codes;
pub(crate) mod culprits;
pub mod decode;
mod diagnose;
pub mod doctor;
pub mod dump_key;
pub mod encode;
pub mod explain;
pub mod get;
mod import_mode;
pub mod key_sizes;
pub mod keys;
mod levels;
pub mod live;
mod locks;
pub mod log_diff;
pub mod maintenance;
pub mod manual;
pub mod messages;
pub mod raft;
pub mod recover;
pub mod region;
pub mod replicas;
mod restore;
pub mod slot;
pub mod slot_map;
pub mod storage;
pub mod store;
pub mod time;
pub mod top;
pub mod trace;
mod transfer;
pub mod verify;

use neokv_encoding::key::UserKey;
use neokv_encoding::slot::SlotRange;
use neokv_inspect::Source;
use neokv_inspect::progress::Progress;
use neokv_inspect::scan::{Report, Scanned};

use crate::args::{Action, EntryAt, Globals, Raft, Region, Slot, Store, StoreAction};
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;
use crate::guard::{Plan, WriteToken};
use crate::output::columns::or_dash;
use crate::output::header::Header;
use crate::output::{Answer, print};
use crate::survey::{Survey, Surveyor};
use crate::target::About;

/// What a store has none of before a server has run on it.
const NO_REGION: &str =
    "The store has no Regions yet. One is created the first time a server starts on it.";

/// Runs a command and prints its answer.
///
/// # Errors
/// There is no answer: wrong bytes, no store, no such Region, a closed stream.
pub(crate) fn execute(
    args: &Globals,
    action: &Action,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let options = &args.output;
    match action {
        Action::Explain(explain) if let Some(codes) = codes::named(explain) => {
            print(&codes, None, options, environment)
        }
        Action::Explain(explain) => {
            print(&explain::explain(explain, environment)?, None, options, environment)
        }
        Action::Decode(decode) => {
            print(&decode::decode(decode, environment)?, None, options, environment)
        }
        Action::Encode(encode) => {
            print(&encode::encode(encode, environment)?, None, options, environment)
        }
        Action::Slot(slot) => run_slot(args, slot, environment),
        Action::DumpKey(dump) => {
            // Standard input is read before the store is opened: it may take its time.
            let user = dump.user.read(environment)?;
            answer(args, About::Slot(user.slot), environment, |source| {
                let has_log = args.target.replay || args.target.needs_log;
                dump_key::answer(dump, user, has_log, source)
            })
        }
        Action::Get(get) => {
            let user = get.user.read(environment)?;
            answer(args, About::Slot(user.slot), environment, |source| {
                expect_user_keys(source)?;
                get::answer(get, user, shows_all(args, get.full), source)
            })
        }
        Action::Keys(keys) => keys::run(args, keys, environment),
        Action::Raft(raft) => run_raft(args, raft, environment),
        Action::Time(time) => {
            let user = time.user.read(environment)?;
            answer(args, About::Slot(user.slot), environment, |source| {
                expect_user_keys(source)?;
                time::follow(time, user, shows_all(args, time.full), source)
            })
        }
        Action::Changes(options) if options.follow => Err(not_nested()),
        Action::Changes(options) => changes::run(args, options, environment),
        Action::Trace(trace) => trace::run(args, trace, environment),
        Action::Region(region) => run_region(args, *region, environment),
        Action::Storage(storage) => storage::execute(args, storage, environment),
        Action::Top(top) => culprits::run(args, *top, environment),
        Action::Bench(bench) => bench::run(args, *bench, environment),
        Action::Backup(backup) => backup::run(args, backup, environment),
        Action::Restore(restore) => restore::run(args, restore, environment),
        Action::Migration(migration) => transfer::run(args, migration, environment),
        Action::Diagnose(command) => diagnose::run(args, command, environment),
        Action::Status => live::health::status::run(args, environment),
        Action::Recover(recover) => recover::run(args, recover, environment),
        Action::Interactive(_) | Action::Web(_) => Err(not_nested()),
        Action::Store(store) => run_store(args, store, environment),
        Action::Meta(meta) => live::run_meta(args, meta, environment),
        Action::Namespace(namespace) => live::run_namespace(args, namespace, environment),
        Action::Doctor => run_doctor(args, environment),
        Action::Verify => run_verify(args, environment),
        Action::Completions { shell } => crate::completion::script(*shell, environment),
        Action::Man { words } => manual::page(words, environment),
    }
}

/// The error for a command that goes on until the user ends it.
fn not_nested() -> CliError {
    CliError::usage(
        "this command cannot be run from within another command",
        "the command is interactive or long-running",
        "run it directly from a shell",
    )
}

/// Whether large values are shown whole. Only a table is truncated: scripts get exact data.
fn shows_all(args: &Globals, full: bool) -> bool {
    full || args.output.form != crate::output::Form::Table
}

fn run_verify(args: &Globals, environment: &mut Environment<'_>) -> Result<Exit, CliError> {
    let (source, header) = args.target.open(About::Store, environment.now_ms)?;
    let verified = scan(environment, |report| verify::verify(&source, report));
    print(&verified, Some(&header), &args.output, environment)
}

fn run_doctor(args: &Globals, environment: &mut Environment<'_>) -> Result<Exit, CliError> {
    if args.target.asks_cluster()? {
        return live::run_doctor(args, environment);
    }
    match args.target.open(About::Store, environment.now_ms) {
        Ok((source, header)) => {
            print(&doctor::of(&source), Some(&header), &args.output, environment)
        }
        Err(error) => {
            let session = args.target.session(About::Store).ok().flatten();
            print(&doctor::of_unreadable(&error, session), None, &args.output, environment)
        }
    }
}

fn run_store(
    args: &Globals,
    store: &StoreAction,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    match store {
        StoreAction::Manage(Store::Show { id: None }) if !args.target.asks_cluster()? => {
            answer(args, About::Store, environment, |source| Ok(store::store(source)))
        }
        StoreAction::Manage(store) => live::run_store(args, store, environment),
        StoreAction::Wait { max_wait } => live::health::wait::run(args, *max_wait, environment),
    }
}

fn run_slot(
    args: &Globals,
    slot: &Slot,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    if let (Slot::Of { keys }, false) = (slot, args.target.names_source()) {
        return print(&slot::of(keys, environment)?, None, &args.output, environment);
    }
    match (slot, args.target.asks_cluster()?) {
        (Slot::Of { keys }, true) => {
            live::run_slots(args, slot::of(keys, environment)?, environment)
        }
        (Slot::Of { keys }, false) => {
            let slots = slot::of(keys, environment)?;
            answer(args, About::Store, environment, |source| Ok(slots.in_store(source)))
        }
        (Slot::Heat(heat), _) => {
            surveyed(args, environment, |survey| top::slots(*heat, &args.target, survey))
        }
        (Slot::Map, true) => live::run_slot_map(args, environment),
        (Slot::Map, false) => {
            answer(args, About::Store, environment, |source| Ok(slot_map::of(source)))
        }
    }
}

fn run_raft(
    args: &Globals,
    raft: &Raft,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    match *raft {
        Raft::Log(ref log) => {
            answer(args, About::Region(log.region), environment, |source| raft::log(log, source))
        }
        Raft::Entry(EntryAt { index, region }) => {
            answer(args, About::Region(region), environment, |source| {
                raft::entry::one(region, index, source)
            })
        }
        Raft::Replay(EntryAt { index, region }) => {
            answer(args, About::Region(region), environment, |source| {
                expect_user_keys(source)?;
                time::effects::of(region, index, source)
            })
        }
        Raft::Messages { region, term } => {
            surveyed(args, environment, |survey| messages::ask(&args.target, survey, region, term))
        }
        Raft::Timeline { region } => {
            surveyed(args, environment, |survey| replicas::timeline(survey, region))
        }
        Raft::State { region } => {
            answer(args, About::Region(region), environment, |source| raft::state(region, source))
        }
        Raft::Diff { ref other, region } => {
            answer(args, About::Region(region), environment, |source| {
                log_diff::diff(region, source, &args.target, other)
            })
        }
    }
}

fn run_region(
    args: &Globals,
    region: Region,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    match region {
        Region::List if args.target.asks_cluster()? => live::run_region(args, None, environment),
        Region::List => answer(args, About::Store, environment, |source| Ok(region::list(source))),
        Region::Show { id } if args.target.asks_cluster()? => {
            live::run_region(args, Some(id), environment)
        }
        Region::Show { id } => {
            answer(args, About::Region(Some(id)), environment, |source| region::show(id, source))
        }
        Region::Peers { id } => surveyed(args, environment, |survey| replicas::peers(survey, id)),
        Region::Top(top) => {
            surveyed(args, environment, |survey| top::regions(top, &args.target, survey))
        }
        Region::Sibling { id } => {
            surveyed(args, environment, |survey| slot_map::siblings(survey, id))
        }
        Region::Check => surveyed(args, environment, |survey| Ok(replicas::check(survey))),
        Region::Size => {
            let keyspace = args.target.keyspace(SlotRange::ALL, environment.now_ms)?;
            print(
                &keyspace.read(storage::region_sizes)?,
                Some(&keyspace.header),
                &args.output,
                environment,
            )
        }
        Region::Consistency { id } => live::run_consistency(args, id, environment),
        Region::RewindClock { id } => live::run_rewind_clock(args, id, environment),
        Region::Change(change) => live::run_change_region(args, change, environment),
    }
}

/// Opens the store and prints what `ask` finds in it.
fn answer<A: Answer>(
    args: &Globals,
    about: About,
    environment: &mut Environment<'_>,
    ask: impl FnOnce(&Source) -> Result<A, CliError>,
) -> Result<Exit, CliError> {
    let (source, header) = args.target.open(about, environment.now_ms)?;
    let answer = ask(&source)?;
    // A server need not keep its state while somebody reads in a pager.
    drop(source);
    print(&answer, Some(&header), &args.output, environment)
}

/// Refuses a meta server, which would answer that no key exists and that no entry has written one.
fn expect_user_keys(source: &Source) -> Result<(), CliError> {
    if !source.is_meta_server() {
        return Ok(());
    }
    let why = format!("{} holds cluster metadata only", source.place);
    let hint =
        "query a store or use --meta; to see the metadata, use keys list, dump-key or raft entry";
    Err(CliError::usage("a meta server has no user keys", why, hint))
}

/// Asks every replica, and prints what `ask` finds in their answers.
fn surveyed<A: Answer>(
    args: &Globals,
    environment: &mut Environment<'_>,
    ask: impl FnOnce(&Survey) -> Result<A, CliError>,
) -> Result<Exit, CliError> {
    let survey = Surveyor::new(&args.target)?.survey(environment.now_ms)?;
    survey.problem.iter().for_each(|problem| environment.note(problem));
    print(&ask(&survey)?, Some(&survey.header()), &args.output, environment)
}

/// Reads whole families, and tells a terminal how far that is.
fn scan<T>(environment: &mut Environment<'_>, read: impl FnOnce(Report<'_>) -> T) -> T {
    let answer = read(&mut |Scanned { family, rows, estimate }| {
        environment.progress(&format!(
            "column family {family}: {rows} of about {} rows",
            estimate.max(rows)
        ));
    });
    environment.progress("");
    answer
}

/// Asks whether a plan may be carried out. In a dry run the plan is printed, and that is all.
fn allow(
    args: &Globals,
    plan: &Plan,
    header: &Header,
    environment: &mut Environment<'_>,
) -> Result<Option<WriteToken>, CliError> {
    let token = plan.allow(args.guard, environment)?;
    if token.is_none() {
        print(plan, Some(header), &args.output, environment)?;
    }
    Ok(token)
}

/// `2 entries, 1 of them known to be committed`: what of a log is not in the rows.
fn lag(progress: &Progress) -> String {
    let entries = match progress.lag() {
        0 => return "none".to_string(),
        1 => "1 entry".to_string(),
        more => format!("{more} entries"),
    };
    match progress.committed_lag() {
        0 => entries,
        known => format!("{entries}, {known} of them known to be committed"),
    }
}

/// Values as one text, with a separator between them.
fn joined(values: impl IntoIterator<Item = impl ToString>, separator: &str) -> String {
    values.into_iter().map(|value| value.to_string()).collect::<Vec<_>>().join(separator)
}

/// A limit of the command line, where 0 is none.
fn limit(number: usize) -> usize {
    if number == 0 { usize::MAX } else { number }
}

/// What `--from` takes to begin at a key.
fn cursor(user: &UserKey) -> String {
    format!("hex:{}", hex::encode(user.metadata()))
}
