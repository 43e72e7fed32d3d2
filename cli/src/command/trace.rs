//! `trace`: one Redis command, from its bytes to the files.
//!
//! ```text
//!   session   rows of the keys, end of the log ─ trace on ──────── entry, steps, rows ─ flush
//!   client                                                 send ─ reply
//! ```
//!
//! The command goes to the Redis port as any other, and the server does not know that it is traced.
//! Its entry is found by its words. What other clients write to its keys meanwhile is among the
//! rows that differ, and the answer says so.

mod page;

use std::time::{Duration, Instant};

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::{self, UserKey};
use neokv_encoding::proto::WriteCommand;
use neokv_encoding::region::Descriptor;
use neokv_inspect::key_diff::{self, Change};
use neokv_inspect::key_dump::{self, KeyDump, StoredRow};
use neokv_inspect::online::{Event, EventKind, Maintenance, Session};
use neokv_inspect::raft::{self, LogQuery};
use neokv_inspect::timeline::Timeline;
use neokv_inspect::{InspectError, Source, storage};
use neokv_redis::command::table;
use serde::Serialize;

use super::changed_rows::{COMPARED, ChangedRow};
use super::raft::entry;
use super::{encode, time};
use crate::args::{self, Args};
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;
use crate::guard::{Plan, WriteToken};
use crate::output::command_line::typed;
use crate::output::header::Header;
use crate::output::json::{Number, UserBytes};
use crate::output::print;
use crate::redis::{self, Connection};
use crate::target::{About, Target};

/// How long the followers that the majority did not need are waited for.
const LAST_ANSWER: Duration = Duration::from_secs(1);

/// Most times that MOVED is followed.
const REDIRECTS: usize = 5;

/// What was seen of a command.
#[derive(Serialize)]
struct Traced {
    request: UserBytes,
    is_write: bool,
    key: UserBytes,
    slot: u16,
    region: Number,
    store: Number,
    #[serde(skip)]
    descriptor: Descriptor,
    /// What the stores have said that were asked before this one.
    redirects: Vec<String>,
    /// Null in a dry run.
    reply: Option<Reply>,
    /// Null unless it has reached the log.
    write: Option<Write>,
}

#[derive(Serialize)]
struct Reply {
    text: String,
    is_error: bool,
    /// Since the command was sent.
    microseconds: u64,
    #[serde(skip)]
    moved: Option<String>,
    #[serde(skip)]
    is_unserved: bool,
}

#[derive(Serialize)]
struct Write {
    index: Number,
    entry: UserBytes,
    /// How many share the entry.
    commands: usize,
    /// Commands of other clients that have named its keys meanwhile.
    concurrent: usize,
    steps: Vec<Step>,
    rows: Vec<ChangedRow>,
    /// Whether a key has more rows than were compared.
    more: bool,
    /// Of the first row that was put in each family.
    places: Vec<Place>,
}

#[derive(Serialize)]
struct Step {
    /// Since the entry was appended, by the leader's clock.
    microseconds: u64,
    kind: String,
    what: String,
}

/// Where a row is.
#[derive(Serialize)]
struct Place {
    family: &'static str,
    /// Whether RocksDB had it just after the reply; else only the row table had.
    is_written_behind: bool,
    /// After `--flush`.
    file: Option<String>,
}

pub(super) fn run(
    args: &Args,
    trace: &args::Trace,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let words = trace.command.read(environment)?;
    let (mut args, mut redirects) = (args.clone(), Vec::new());
    loop {
        let (traced, header) = attempt(&args, trace, &words, environment)?;
        // A store that answers MOVED has done nothing, so the command can be sent again.
        if let Some(Reply { moved: Some(address), text, .. }) = &traced.reply
            && redirects.len() < REDIRECTS
        {
            if let Some(store) = store_at(&args.target, address) {
                redirects.push(format!("store {} answers {text}", traced.store));
                args.target = args.target.on_store(Some(store));
                continue;
            }
            environment.note("only meta servers tell how tools reach that store: use --meta");
        }
        let is_unserved = traced.reply.as_ref().is_some_and(|reply| reply.is_unserved);
        let exit =
            print(&Traced { redirects, ..traced }, Some(&header), &args.output, environment)?;
        return Ok(if is_unserved { Exit::NoAnswer } else { exit });
    }
}

/// The store of a cluster that clients reach at an address.
fn store_at(target: &Target, address: &str) -> Option<u64> {
    if target.given.dir || target.cluster.server.is_some() {
        return None;
    }
    let known = target.known().ok()?;
    let mut stores = known.stores.iter().filter_map(|it| Some((it.id, it.store.as_ref()?)));
    stores.find(|(_, store)| !store.left && store.client_address == address).map(|(id, _)| id)
}

/// Sends the command to one store.
fn attempt(
    args: &Args,
    trace: &args::Trace,
    words: &[Bytes],
    environment: &mut Environment<'_>,
) -> Result<(Traced, Header), CliError> {
    let command = encode::logged(trace.namespace, words.to_vec());
    let (keys, is_write) =
        (entry::keys(&command), table::find(words).is_ok_and(|(_, it)| it.is_write()));
    let first = keys.first().ok_or_else(|| {
        let why = format!("{} is no command with a key", typed(words));
        CliError::usage("this cannot be traced", why, "neoctl trace -w SET greeting hello")
    })?;
    let plan = is_write.then(|| Plan::new(format!("send {}", typed(words))));
    let token = plan.map(|plan| plan.allow(args.guard, environment)).transpose()?.flatten();
    let (source, header) = args.target.open(About::Slot(first.slot), environment.now_ms)?;
    let descriptor = time::region_of(&source, first.slot)?.clone();
    let mut traced = Traced {
        request: UserBytes(redis::encode(words).into()),
        is_write,
        key: UserBytes(first.key.clone()),
        slot: first.slot,
        region: Number(descriptor.id),
        store: Number(source.identity.map_or(0, |identity| identity.store_id)),
        descriptor,
        redirects: Vec::new(),
        reply: None,
        write: None,
    };
    if !args.guard.dry_run {
        let why = "none answers on this directory; --dry-run needs none".into();
        let session = source
            .session
            .clone()
            .ok_or(InspectError::Server { place: source.place.clone(), why })?;
        let mut client = connect(&session, args, environment)?;
        let tracer = token
            .map(|token| Tracer::begin(&source, session, &traced, command, token))
            .transpose()?;
        let sent = Instant::now();
        let reply = client.call(words).inspect_err(|_| {
            environment.note("the command was sent, and may have been carried out")
        })?;
        let microseconds = u64::try_from(sent.elapsed().as_micros()).unwrap_or(u64::MAX);
        traced.reply = Some(Reply {
            text: redis::in_words(&reply),
            is_error: reply.is_error(),
            microseconds,
            moved: redis::moved(&reply).map(str::to_owned),
            is_unserved: redis::is_unserved(&reply),
        });
        let found = tracer
            .map(|tracer| tracer.finish(&traced, trace.flush, environment.now_ms))
            .transpose();
        // Whoever sees an error must not think that the write was not made.
        let sent = format!("the command was sent, and its reply is {}", redis::in_words(&reply));
        traced.write = found.inspect_err(|_| environment.note(&sent))?.flatten();
    }
    Ok((traced, header))
}

/// A connection to the Redis port of the server that a session is with.
fn connect(
    session: &Session,
    args: &Args,
    environment: &Environment<'_>,
) -> Result<Connection, CliError> {
    let status = session.status(u64::MAX)?.0;
    let address = status.clients.unwrap_or_default().address;
    let password = (environment.variable)(redis::PASSWORD);
    let mut client = Connection::open(&address, password.as_ref(), args.target.cluster.timeout)?;
    // An address such as 127.0.0.1 leads to another server from another machine. One that refuses
    // INFO for want of a password refuses the command too.
    let info = client.call(&["INFO", "server"])?;
    if !info.is_error() && !redis::in_words(&info).contains(&format!("process_id:{}\\", status.pid))
    {
        let why = format!("from here its Redis address {address} leads to another server");
        return Err(InspectError::Server { place: session.place.clone(), why }.into());
    }
    Ok(client)
}

/// What was there before a write.
struct Tracer {
    session: Session,
    command: WriteCommand,
    applied: u64,
    before: Vec<(KeyDump, Option<StoredRow>)>,
}

impl Tracer {
    fn begin(
        source: &Source,
        session: Session,
        traced: &Traced,
        command: WriteCommand,
        _: WriteToken,
    ) -> Result<Tracer, CliError> {
        let before = entry::keys(&command)
            .into_iter()
            .map(|user| rows_of(source, user))
            .collect::<Result<_, _>>()?;
        let applied = source.progress.get(&traced.region.0).and_then(|it| it.applied).unwrap_or(0);
        session.trace(traced.region.0)?;
        Ok(Tracer { session, command, applied, before })
    }

    /// Looks what the write has left; `None` if it is not in the log.
    fn finish(self, traced: &Traced, flush: bool, now_ms: u64) -> Result<Option<Write>, CliError> {
        let (source, region) = (Source::online(&self.session, now_ms)?, traced.region.0);
        let applied = source.progress.get(&region).and_then(|it| it.applied);
        let query = LogQuery {
            region: Some(region),
            from: Some(self.applied.saturating_add(1)),
            to: applied,
            limit: usize::MAX,
        };
        let entries = raft::log(&source, &query)?.entries;
        let Some(own) = entries.iter().rfind(|it| entry::commands(it).contains(&self.command))
        else {
            return Ok(None);
        };
        let steps = self.steps(traced, own.index)?;
        let keys = entry::keys(&self.command);
        let named = entries
            .iter()
            .flat_map(entry::commands)
            .filter(|it| entry::keys(it).iter().any(|key| keys.contains(key)));
        let (mut changes, mut more) = (Vec::new(), false);
        for (before, count) in &self.before {
            let (after, new_count) = rows_of(&source, before.user.clone())?;
            more |= before.groups.iter().chain(&after.groups).any(|group| group.more);
            changes.extend(key_diff::compare(before, &after));
            if before.kind.is_some() != after.kind.is_some() {
                changes.extend(
                    new_count
                        .map(|row| (Change::Put, row))
                        .or(count.clone().map(|row| (Change::Deleted, row))),
                );
            }
        }
        // Keys of one slot share its count.
        changes.sort_by_key(|(_, row)| (row.family, row.key.clone()));
        changes.dedup();
        let rows: Vec<_> = changes.into_iter().map(ChangedRow::from).collect();
        Ok(Some(Write {
            index: Number(own.index),
            entry: UserBytes(
                source.get(Family::RaftLog, &key::raft_log(region, own.index))?.unwrap_or_default(),
            ),
            commands: entry::commands(own).len(),
            concurrent: named.count().saturating_sub(1),
            steps,
            places: self.places(&source, &rows, flush)?,
            rows,
            more,
        }))
    }

    /// For each kind of step, and each follower, the first event that has reached the entry.
    fn steps(&self, traced: &Traced, index: u64) -> Result<Vec<Step>, CliError> {
        let (peers, began) = (&traced.descriptor.peers, Instant::now());
        let mut events: Vec<Event> = Vec::new();
        loop {
            for event in self
                .session
                .trace(traced.region.0)?
                .into_iter()
                .filter(|event| event.position >= index)
            {
                if !events.iter().any(|known| (known.kind, known.peer) == (event.kind, event.peer))
                {
                    events.push(event);
                }
            }
            let on_disks = events
                .iter()
                .filter(|it| matches!(it.kind(), EventKind::Stored | EventKind::Acknowledged));
            if on_disks.count() >= peers.len() || began.elapsed() > LAST_ANSWER {
                break;
            }
            std::thread::sleep(LAST_ANSWER / 50);
        }
        let timeline = Timeline {
            events: Vec::new(),
            peers: peers.iter().map(|peer| (peer.id, peer.store)).collect(),
        };
        let first = events.first().map_or(0, |event| event.at_us);
        let steps = events.iter().map(|event| Step {
            microseconds: event.at_us.saturating_sub(first),
            kind: event.kind().as_str_name().to_lowercase(),
            what: format!("store {} {}", traced.store, timeline.sentence(event)),
        });
        Ok(steps.collect())
    }

    /// Where the first row of each family is now, and after a flush.
    fn places(
        &self,
        source: &Source,
        rows: &[ChangedRow],
        flush: bool,
    ) -> Result<Vec<Place>, CliError> {
        let put = rows
            .iter()
            .filter_map(|row| Some((row.key.family, &row.key.bytes, &row.value.as_ref()?.0)));
        let mut put: Vec<(Family, &Bytes, &Bytes)> = put.collect();
        put.dedup_by_key(|(family, ..)| *family);
        let mut places = Vec::new();
        for &(family, key, value) in &put {
            let is_written_behind = self.session.get_behind(family, key)?.as_ref() == Some(value);
            places.push(Place { family: family.name(), is_written_behind, file: None });
        }
        if flush {
            self.session.maintain(Maintenance::Flush)?;
            for (place, (family, key, value)) in places.iter_mut().zip(put) {
                // A compaction may replace the file between the list and the read.
                let find = || storage::find(source, family, key, value);
                place.file = find()
                    .or_else(|_| find())?
                    .map(|file| format!("{} at level {}", file.name, file.level));
            }
        }
        Ok(places)
    }
}

/// The rows of a key, and that with the number of keys in its slot.
fn rows_of(source: &Source, user: UserKey) -> Result<(KeyDump, Option<StoredRow>), CliError> {
    let (family, key) =
        (Family::SlotStats, Bytes::copy_from_slice(&key::slot_stats(user.slot, user.namespace)));
    let count =
        source.get(family, &key)?.map(|value| StoredRow { family, key, value, part_of: None });
    Ok((key_dump::dump(source, user, COMPARED)?, count))
}
