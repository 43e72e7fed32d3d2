//! `keys`: walks over the user keys of a store or a cluster, and the answer of `keys list`.
//!
//! A walk tells a terminal how far it is. Ctrl-C there ends it with what it has found so far and a
//! cursor; a second Ctrl-C ends the program at once.

use std::fmt::{Display, Write as _};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use csv::{QuoteStyle, WriterBuilder};
use neokv_encoding::key::UserKey;
use neokv_encoding::slot::{SLOTS, SlotRange};
use neokv_inspect::key_list::{self, KeyList, KeyQuery, ListedKey, Observer, Part, Step};
use neokv_inspect::key_sizes::measure;
use serde::{Serialize, Serializer};
use signal_hook::consts::SIGINT;
use signal_hook::flag;

use super::{cursor, key_sizes, limit};
use crate::args::{self, Args};
use crate::bytes_input::escape;
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;
use crate::output::json::{Number, Timestamp, UserBytes};
use crate::output::table::Page;
use crate::output::{Answer, Form, print};

/// Keys between two reports of progress.
const REPORTED: u64 = 1 << 16;

pub(super) fn run(
    args: &Args,
    keys: &args::Keys,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let query = &query(keys, environment)?;
    match keys {
        args::Keys::List { .. } => walk(args, query, environment, |parts, observer| {
            Ok(Keys(key_list::list_of(parts, query, observer)?))
        }),
        args::Keys::Count(_) => walk(args, query, environment, |parts, observer| {
            Ok(key_sizes::count(measure(parts, query, observer)))
        }),
        args::Keys::Sizes(_) => walk(args, query, environment, |parts, observer| {
            Ok(key_sizes::sizes(measure(parts, query, observer)))
        }),
        args::Keys::Big { .. } => walk(args, query, environment, |parts, observer| {
            Ok(key_sizes::big(measure(parts, query, observer)))
        }),
    }
}

/// Prints what `read` finds.
fn walk<A: Answer>(
    args: &Args,
    query: &KeyQuery,
    environment: &mut Environment<'_>,
    read: impl FnOnce(&[Part<'_>], Observer<'_>) -> Result<A, CliError>,
) -> Result<Exit, CliError> {
    let start =
        query.from.as_ref().map_or(0, |from| from.slot).clamp(query.slots.start, query.slots.end);
    let keyspace = args.target.keyspace(SlotRange { start, ..query.slots }, environment.now_ms)?;
    // Ctrl-C sets this. Once it is set, Ctrl-C does what it always does.
    let is_over = Arc::new(AtomicBool::new(false));
    if environment.stderr_is_terminal && args.watch.is_none() {
        flag::register_conditional_default(SIGINT, Arc::clone(&is_over))
            .and_then(|_| flag::register(SIGINT, Arc::clone(&is_over)))
            .map_err(|why| CliError::local("catch Ctrl-C", why))?;
    }
    let mut keys = 0;
    let mut observer = |user: &UserKey| {
        keys += 1;
        if keys % REPORTED == 0 {
            environment.progress(&format!("{keys} keys read, at slot {} of {SLOTS}", user.slot));
        }
        if is_over.load(Ordering::Relaxed) { Step::Stop } else { Step::Take }
    };
    let answer = keyspace.read(|parts| read(parts, &mut observer));
    let is_interrupted = is_over.swap(true, Ordering::Relaxed);
    environment.progress("");
    if is_interrupted {
        environment.note("interrupted: this is what was read by then");
    }
    let exit = print(&answer?, Some(&keyspace.header), &args.output, environment)?;
    Ok(if is_interrupted { Exit::Interrupted } else { exit })
}

/// What the arguments ask for.
fn query(keys: &args::Keys, environment: &mut Environment<'_>) -> Result<KeyQuery, CliError> {
    let (args, limit) = match keys {
        args::Keys::List { filter, limit: most } | args::Keys::Big { filter, limit: most } => {
            (filter, limit(*most))
        }
        // These name no key.
        args::Keys::Count(filter) | args::Keys::Sizes(filter) => (filter, 0),
    };
    let prefix = args.prefix.as_ref().map(|prefix| prefix.read("--prefix", environment));
    let slots = match args.slot {
        Some(start) => SlotRange { start, end: start + 1 },
        None => SlotRange::ALL,
    };
    let from = args.from.as_ref().map(|cursor| {
        UserKey::decode_metadata(&cursor.read("--from", environment)?).map_err(|why| {
            CliError::usage("this is no cursor", why, "the one that the last answer has named")
        })
    });
    Ok(KeyQuery {
        slots,
        namespace: args.namespace,
        prefix: prefix.transpose()?.unwrap_or_default(),
        kind: args.kind,
        from: from.transpose()?,
        limit,
        ..KeyQuery::default()
    })
}

/// Some keys of a store.
#[derive(Debug)]
struct Keys(KeyList);

impl Keys {
    fn json_lines(&self) -> io::Result<Vec<u8>> {
        let mut lines = Vec::new();
        for listed in &self.0.keys {
            serde_json::to_writer(&mut lines, &in_json(listed))?;
            lines.push(b'\n');
        }
        Ok(lines)
    }

    fn separated(&self, csv: &WriterBuilder) -> io::Result<Vec<u8>> {
        let mut lines = csv.from_writer(Vec::new());
        for listed in &self.0.keys {
            lines.serialize(KeyView::new(listed, escape(&listed.user.key), |at| at.to_string()))?;
        }
        lines.into_inner().map_err(csv::IntoInnerError::into_error)
    }
}

/// One key for scripts. JSON gives name and time in several ways, a cell in one.
#[derive(Serialize)]
struct KeyView<K, T> {
    key: K,
    namespace: u32,
    slot: u16,
    /// Type as TYPE answers it; null if the record cannot be read.
    #[serde(rename = "type")]
    kind: Option<&'static str>,
    /// live, expired or damaged.
    state: &'static str,
    /// Number of elements, or bytes of a string.
    size: Option<Number>,
    /// When it expires; null for never.
    expire: Option<T>,
}

fn in_json(listed: &ListedKey) -> KeyView<UserBytes, Timestamp> {
    KeyView::new(listed, UserBytes(listed.user.key.clone()), |at| at)
}

impl<K, T> KeyView<K, T> {
    fn new(listed: &ListedKey, key: K, time: fn(Timestamp) -> T) -> KeyView<K, T> {
        KeyView {
            key,
            namespace: listed.user.namespace,
            slot: listed.user.slot,
            kind: listed.kind.map(|kind| kind.name()),
            state: listed.state.name(),
            size: listed.size.map(Number),
            expire: listed.expire_ms.map(Timestamp).map(time),
        }
    }
}

/// `{keys: […], more, cursor}`.
impl Serialize for Keys {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        fn each<S: Serializer>(keys: &[ListedKey], serializer: S) -> Result<S::Ok, S::Error> {
            serializer.collect_seq(keys.iter().map(in_json))
        }
        #[derive(Serialize)]
        struct View<'a> {
            #[serde(serialize_with = "each")]
            keys: &'a [ListedKey],
            more: bool,
            cursor: Option<String>,
        }
        View { keys: &self.0.keys, more: self.0.next.is_some(), cursor: self.cursor() }
            .serialize(serializer)
    }
}

impl Answer for Keys {
    const SCHEMA: &'static str = "keys-list";
    const ROWS: Option<&'static str> = Some("keys");

    fn page(&self, page: &mut Page) {
        if self.0.keys.is_empty() {
            page.text(if self.0.next.is_some() { "no such keys so far" } else { "no such keys" });
        } else {
            let titles = [">slot", ">namespace", "type", ">size", "state", "expires", "key"];
            page.long_table(titles, &self.0.keys, cells);
        }
        if let Some(next) = &self.0.next {
            page.dim("there are more keys: --limit N, --limit 0 for all, or go on with");
            page.verbatim(&format!("--from {}", cursor(next)));
        }
        for problem in &self.0.problems {
            page.problem(problem);
        }
    }

    fn lines(&self, form: Form) -> Option<io::Result<Vec<u8>>> {
        let mut csv = WriterBuilder::new();
        match form {
            Form::Jsonl => Some(self.json_lines()),
            Form::Csv => Some(self.separated(&csv)),
            // An escaped key has no tab and no line end.
            Form::Raw => {
                Some(self.separated(
                    csv.delimiter(b'\t').quote_style(QuoteStyle::Never).has_headers(false),
                ))
            }
            _ => None,
        }
    }

    fn cursor(&self) -> Option<String> {
        self.0.next.as_ref().map(cursor)
    }

    fn is_negative(&self) -> bool {
        self.0.keys.is_empty()
    }

    fn problems(&self) -> Vec<String> {
        self.0.problems.clone()
    }
}

fn cells(listed: &ListedKey, cells: &mut [String; 7]) {
    let ListedKey { user, kind, state, expire_ms, size } = listed;
    let expire = expire_ms.map(Timestamp);
    let values: [&dyn Display; 7] = [
        &user.slot,
        &user.namespace,
        &kind.map_or("-", |kind| kind.name()),
        size.as_ref().map_or(&"-", |size| size),
        &state.name(),
        expire.as_ref().map_or(&"-", |at| at),
        &UserBytes(user.key.clone()),
    ];
    for (cell, value) in cells.iter_mut().zip(values) {
        let _cannot_fail = write!(cell, "{value}");
    }
}
