//! `keys list`, and the walk over the keys that all commands of `keys` make.
//!
//! A walk tells a terminal how far it is. Ctrl-C there ends it with what it has found so far and a
//! cursor; a second Ctrl-C ends the program at once.

mod list;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};

use neokv_encoding::key::UserKey;
use neokv_encoding::slot::{SLOTS, SlotRange};
use neokv_inspect::key_list::{self, BATCH, KeyListing, KeySearch, Observer, Part, Step};
use neokv_inspect::key_sizes::totals;
use signal_hook::consts::SIGINT;
use signal_hook::flag;

use self::list::Keys;
use super::{key_sizes, limit};
use crate::args::{Globals, KeysAction};
use crate::code::Exit;
use crate::environment::{Environment, Progress};
use crate::error::CliError;
use crate::output::{Answer, print};
use crate::target::Keyspace;

/// Keys between two reports of progress.
const REPORTED: u64 = 1 << 16;

pub(super) fn run(
    args: &Globals,
    keys: &KeysAction,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let query = &query(keys, environment)?;
    match keys {
        KeysAction::List { .. } if query.limit > BATCH && environment.columns.is_none() => {
            print_while_reading(args, query, environment)
        }
        KeysAction::List { .. } => walk(args, query, environment, |parts, observer| {
            Ok(Keys::whole(key_list::search_parts(parts, query, observer)?))
        }),
        KeysAction::Count(_) => walk(args, query, environment, |parts, observer| {
            Ok(key_sizes::by_type(totals(parts, query, observer)))
        }),
        KeysAction::Sizes(_) => walk(args, query, environment, |parts, observer| {
            Ok(key_sizes::by_size(totals(parts, query, observer)))
        }),
        KeysAction::Big { .. } => walk(args, query, environment, |parts, observer| {
            Ok(key_sizes::largest(totals(parts, query, observer)))
        }),
    }
}

/// Prints what `read` finds.
fn walk<A: Answer>(
    args: &Globals,
    query: &KeySearch,
    environment: &mut Environment<'_>,
    read: impl FnOnce(&[Part<'_>], Observer<'_>) -> Result<A, CliError>,
) -> Result<Exit, CliError> {
    let walk = Walk::open(args, query, environment)?;
    let answer = walk.read(Progress::new(environment.stderr, environment.stderr_is_terminal), read);
    let exit = print(&answer?, Some(&walk.keyspace.header), &args.output, environment)?;
    Ok(walk.end(exit, environment))
}

/// Gives a pipe a long list while another thread reads it: both take about the same time.
///
/// That thread never waits for the pipe, so a slow reader does not make a store keep old rows.
fn print_while_reading(
    args: &Globals,
    query: &KeySearch,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let (walk, mut notes) = (&Walk::open(args, query, environment)?, Vec::new());
    let (send, batches) = mpsc::channel();
    // The reading thread has stderr for its progress, so notes come at the end.
    let progress = Progress::new(environment.stderr, environment.stderr_is_terminal);
    let (stdin, stdout) = (&mut *environment.stdin, &mut *environment.stdout);
    let mut printing = Environment { stdin, stdout, stderr: &mut notes, ..*environment };
    let printed = std::thread::scope(|scope| {
        let reading = scope.spawn(move || {
            let take = |batch| drop(send.send(batch));
            walk.read(progress, |parts, observer| {
                key_list::search_in_batches(parts, query, observer, take)
            })
        });
        let keys = Keys::arriving(batches, move || {
            let read = reading.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            let failed = |problem| {
                let mut list = KeyListing::default();
                list.problems.push(problem);
                list
            };
            read.unwrap_or_else(|error| failed(format!("{error}: {}", error.why())))
        });
        let printed = print(&keys, Some(&walk.keyspace.header), &args.output, &mut printing);
        // If the reader has left, the rest need not be read.
        walk.is_over.store(true, Ordering::Relaxed);
        printed
    });
    let _closed = environment.stderr.write_all(&notes);
    Ok(walk.end(printed?, environment))
}

/// One walk over the keys.
struct Walk {
    keyspace: Keyspace,
    /// Ctrl-C sets this. Once it is set, Ctrl-C does what it always does.
    is_over: Arc<AtomicBool>,
    was_interrupted: AtomicBool,
}

impl Walk {
    fn open(
        args: &Globals,
        query: &KeySearch,
        environment: &Environment<'_>,
    ) -> Result<Walk, CliError> {
        let SlotRange { start, end } = query.slots;
        let start = query.from.as_ref().map_or(0, |from| from.slot).clamp(start, end);
        let keyspace = args.target.keyspace(SlotRange { start, end }, environment.now_ms)?;
        let is_over = Arc::new(AtomicBool::new(false));
        if environment.stderr_is_terminal && args.watch.is_none() {
            flag::register_conditional_default(SIGINT, Arc::clone(&is_over))
                .and_then(|_| flag::register(SIGINT, Arc::clone(&is_over)))
                .map_err(|why| CliError::local("install the Ctrl-C handler", why))?;
        }
        Ok(Walk { keyspace, is_over, was_interrupted: AtomicBool::new(false) })
    }

    fn read<T>(
        &self,
        mut progress: Progress<'_>,
        read: impl FnOnce(&[Part<'_>], Observer<'_>) -> T,
    ) -> T {
        let mut keys = 0;
        let mut observer = |user: &UserKey| {
            keys += 1;
            if keys % REPORTED == 0 {
                progress.show(&format!("{keys} keys read, at slot {} of {SLOTS}", user.slot));
            }
            if self.is_over.load(Ordering::Relaxed) { Step::Stop } else { Step::Take }
        };
        let answer = self.keyspace.read(|parts| read(parts, &mut observer));
        self.was_interrupted.store(self.is_over.swap(true, Ordering::Relaxed), Ordering::Relaxed);
        progress.show("");
        answer
    }

    /// The exit code, after an answer with this one.
    fn end(&self, exit: Exit, environment: &mut Environment<'_>) -> Exit {
        if !self.was_interrupted.load(Ordering::Relaxed) {
            return exit;
        }
        environment.note("interrupted; results are incomplete");
        Exit::Interrupted
    }
}

/// What the arguments ask for.
fn query(keys: &KeysAction, environment: &mut Environment<'_>) -> Result<KeySearch, CliError> {
    let (args, limit) = match keys {
        KeysAction::List { filter, limit: most } | KeysAction::Big { filter, limit: most } => {
            (filter, limit(*most))
        }
        // These name no key.
        KeysAction::Count(filter) | KeysAction::Sizes(filter) => (filter, 0),
    };
    let prefix = args.prefix.as_ref().map(|prefix| prefix.read("--prefix", environment));
    let slots = match args.slot {
        Some(start) => SlotRange { start, end: start + 1 },
        None => SlotRange::ALL,
    };
    let from = args.from.as_ref().map(|cursor| {
        UserKey::decode_metadata(&cursor.read("--from", environment)?).map_err(|why| {
            CliError::usage("invalid cursor", why, "use the cursor printed by the previous run")
        })
    });
    let mut query = KeySearch::first(limit);
    query.slots = slots;
    query.namespace = args.namespace;
    query.prefix = prefix.transpose()?.unwrap_or_default();
    query.kind = args.kind;
    query.from = from.transpose()?;
    Ok(query)
}
