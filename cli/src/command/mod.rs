//! The commands: each file makes one typed answer per command.
//!
//! Who is asked is decided here. `answer` opens the directory of a store, and is refused where the
//! command line names a live cluster; [`live`] is the other way round. A command that both can
//! answer asks what the command line names; else the cluster, if `NEOKV_META` names one.

pub mod codes;
pub mod decode;
pub mod doctor;
pub mod dump_key;
pub mod encode;
pub mod explain;
pub mod get;
pub mod key_sizes;
pub mod keys;
pub mod live;
pub mod log_diff;
pub mod manual;
pub mod raft;
pub mod region;
pub mod slot;
pub mod slot_map;
pub mod store;
pub mod verify;

use neokv_inspect::Source;
use neokv_inspect::progress::Progress;
use neokv_inspect::scan::{Report, Scanned};

use crate::args::{Args, Command, Keys, Raft, Region, Slot, Store};
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;
use crate::output::header::{DirectoryHeader, Header};
use crate::output::{Answer, print};
use crate::replay;

/// What a store has none of before a server has run on it.
const NO_REGION: &str =
    "The store has no Region: the first one is made at the first start of a server.";

/// Runs the command of `args` and prints its answer.
///
/// # Errors
/// There is no answer: wrong bytes, no store, no such Region, a closed stream.
pub fn run(args: &Args, environment: &mut Environment<'_>) -> Result<Exit, CliError> {
    let options = &args.output;
    match &args.command {
        Command::Explain(explain) if let Some(codes) = codes::named(explain) => {
            print(&codes, None, options, environment)
        }
        Command::Explain(explain) => {
            print(&explain::explain(explain, environment)?, None, options, environment)
        }
        Command::Decode(decode) => {
            print(&decode::decode(decode, environment)?, None, options, environment)
        }
        Command::Encode(encode) => {
            print(&encode::encode(encode, environment)?, None, options, environment)
        }
        Command::Slot(Slot::Of { keys }) => {
            let keys = slot::of(keys, environment)?;
            match args.asks_cluster()? {
                true => live::slots(args, keys, environment),
                false => print(&keys, None, options, environment),
            }
        }
        Command::Slot(Slot::Map) if args.asks_cluster()? => live::slot_map(args, environment),
        Command::Slot(Slot::Map) => answer(args, environment, |source| Ok(slot_map::of(source))),
        Command::DumpKey(dump) => {
            // Standard input is read before the store is opened: it may take its time.
            let user = dump.user.read(environment)?;
            answer(args, environment, |source| dump_key::dump_key(dump, user, source))
        }
        Command::Get(get) => {
            let user = get.user.read(environment)?;
            answer(args, environment, |source| get::get(user, limit(get.limit), source))
        }
        Command::Keys(keys) => run_keys(args, keys, environment),
        Command::Raft(raft) => run_raft(args, raft, environment),
        Command::Region(Region::List) if !args.asks_cluster()? => {
            answer(args, environment, |source| Ok(region::list(source)))
        }
        Command::Region(Region::Show { id }) if !args.asks_cluster()? => {
            answer(args, environment, |source| region::show(*id, source))
        }
        Command::Region(region) => live::region(args, region, environment),
        Command::Store(Store::Show { id: None }) if !args.asks_cluster()? => {
            answer(args, environment, |source| Ok(store::store(source)))
        }
        Command::Store(store) => live::store(args, store, environment),
        Command::Meta(meta) => live::meta(args, meta, environment),
        Command::Namespace(namespace) => live::namespace(args, namespace, environment),
        Command::Doctor if args.asks_cluster()? => live::doctor(args, environment),
        Command::Doctor => match open(args, environment) {
            Ok((source, header)) => {
                print(&doctor::of(&source), Some(&header), options, environment)
            }
            Err(error) => print(&doctor::of_failure(&error), None, options, environment),
        },
        Command::Verify => scan(args, environment, verify::verify),
        Command::Completions { shell } => manual::completions(*shell, environment),
        Command::Man { words } => manual::page(words, environment),
    }
}

fn run_keys(args: &Args, keys: &Keys, environment: &mut Environment<'_>) -> Result<Exit, CliError> {
    let query = &keys::query(keys, environment)?;
    match keys {
        Keys::List { .. } => answer(args, environment, |source| keys::list(query, source)),
        Keys::Count(_) => {
            scan(args, environment, |source, report| key_sizes::count(query, source, report))
        }
        Keys::Sizes(_) => {
            scan(args, environment, |source, report| key_sizes::sizes(query, source, report))
        }
        Keys::Big { .. } => {
            scan(args, environment, |source, report| key_sizes::big(query, source, report))
        }
    }
}

fn run_raft(args: &Args, raft: &Raft, environment: &mut Environment<'_>) -> Result<Exit, CliError> {
    match raft {
        Raft::Log(log) => answer(args, environment, |source| raft::log(log, source)),
        Raft::State { region } => answer(args, environment, |source| raft::state(*region, source)),
        Raft::Diff { other, region } => {
            answer(args, environment, |source| log_diff::diff(*region, source, other))
        }
    }
}

/// Opens the store and prints what `ask` finds in it.
fn answer<A: Answer>(
    args: &Args,
    environment: &mut Environment<'_>,
    ask: impl FnOnce(&Source) -> Result<A, CliError>,
) -> Result<Exit, CliError> {
    let (source, header) = open(args, environment)?;
    print(&ask(&source)?, Some(&header), &args.output, environment)
}

/// As [`answer`], for what reads whole families: a terminal is told how far it is.
fn scan<A: Answer>(
    args: &Args,
    environment: &mut Environment<'_>,
    ask: impl FnOnce(&Source, Report<'_>) -> A,
) -> Result<Exit, CliError> {
    let (source, header) = open(args, environment)?;
    let answer = ask(&source, &mut |Scanned { family, rows, estimate }| {
        environment
            .progress(&format!("family {family}: {rows} of about {} rows", estimate.max(rows)));
    });
    environment.progress("");
    print(&answer, Some(&header), &args.output, environment)
}

/// The store that the command line or the environment names.
fn open(args: &Args, environment: &Environment<'_>) -> Result<(Source, Header), CliError> {
    if args.given.meta {
        return Err(CliError::Usage {
            what: "a live cluster does not answer this".into(),
            why: "it is read from the directory of one store".into(),
            hint: "--dir DIR instead of --meta, on the machine of the store".into(),
        });
    }
    let (source, replayed) = if args.replay {
        let (source, entries) = replay::open(&args.dir, environment.now_ms)?;
        (source, Some(entries))
    } else {
        (Source::open(&args.dir, environment.now_ms)?, None)
    };
    let header = Header::Directory(DirectoryHeader::new(&source, replayed));
    Ok((source, header))
}

/// `2 entries, 1 of them known to be committed`: what of a log is not in the rows.
fn lag(progress: &Progress) -> String {
    let entries = match progress.lag() {
        0 => return "nothing".to_string(),
        1 => "1 entry".to_string(),
        more => format!("{more} entries"),
    };
    match progress.committed_lag() {
        0 => entries,
        known => format!("{entries}, {known} of them known to be committed"),
    }
}

/// A dash for what is not there.
fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_string(), |value| value.to_string())
}

/// A limit of the command line, where 0 is none.
fn limit(number: usize) -> usize {
    if number == 0 { usize::MAX } else { number }
}
