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

mod applied;
mod blocked;
mod page;
mod transaction;

use std::time::{Duration, Instant};

use bytes::Bytes;
use neokv_encoding::family::Family;
use neokv_encoding::key::{self, UserKey};
use neokv_encoding::proto::WriteCommand;
use neokv_encoding::region::Descriptor;
use neokv_inspect::key_diff::{self, Change};
use neokv_inspect::key_dump::{self, KeyRow, KeyRows};
use neokv_inspect::online::{Event, EventKind, Maintenance, Session};
use neokv_inspect::timeline::Timeline;
use neokv_inspect::{InspectError, Source, storage};
use neokv_redis::command::declare::Flag;
use neokv_redis::command::table;
use serde::Serialize;

use self::transaction::{Logged, Logs};
use super::changed_rows::{COMPARED, ChangedRow};
use super::raft::entry;
use super::{encode, expect_user_keys, time};
use crate::args::{self, Globals};
use crate::code::Exit;
use crate::environment::Environment;
use crate::error::CliError;
use crate::guard::{Plan, WriteToken};
use crate::output::command_line::typed;
use crate::output::header::Header;
use crate::output::json::{Number, UserBytes};
use crate::output::print;
use crate::redis::{self, Connection, Credentials};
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
    /// False also for a script, which may write.
    is_read: bool,
    key: UserBytes,
    slot: u16,
    /// Null if the store has no replica of it.
    region: Option<Number>,
    store: Number,
    #[serde(skip)]
    descriptor: Option<Descriptor>,
    /// What the stores have said that were asked before this one.
    redirects: Vec<String>,
    /// Null in a dry run.
    reply: Option<Reply>,
    /// Null unless it has reached the log as one entry.
    write: Option<Write>,
    /// Null unless it has run across Regions.
    transaction: Option<Transaction>,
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
    /// Says so, if there were any or may have been.
    note: Option<String>,
    steps: Vec<Step>,
    rows: Vec<ChangedRow>,
    /// Whether a key has more rows than were compared.
    more: bool,
    /// Of the first row that was put in each family.
    places: Vec<Place>,
}

#[derive(Serialize)]
struct Transaction {
    id: String,
    /// Those in the Regions of its keys that have a replica on the store.
    entries: Vec<Logged>,
    /// These four are as in [`Write`].
    note: Option<String>,
    rows: Vec<ChangedRow>,
    more: bool,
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
    args: &Globals,
    trace: &args::Trace,
    environment: &mut Environment<'_>,
) -> Result<Exit, CliError> {
    let words = trace.command.read(environment)?;
    let command = encode::logged(trace.namespace, words.clone());
    let first = entry::keys(&command).into_iter().next().ok_or_else(|| {
        let why = format!("{} is not a known command that takes a key", typed(&words));
        CliError::usage("cannot trace this command", why, "neoctl trace -w SET greeting hello")
    })?;
    let declared = table::find(&words).ok().map(|(_, it)| it);
    let is_write = declared.is_some_and(|it| it.is_write());
    // A script is no write command, but it may call some.
    let may_write = !declared.is_some_and(|it| it.has(Flag::ReadOnly));
    let plan = may_write.then(|| Plan::new(format!("send {}", typed(&words))));
    let token = plan.map(|plan| plan.allow(args.guard, environment)).transpose()?.flatten();
    let about = About::Slot(first.slot);
    let (flush, credentials) = (trace.flush, Credentials::new(&args.target.redis, environment)?);
    credentials.warn(environment);
    let request = Request { words, command, first, is_write, flush, credentials, token };

    // The command itself confirms the leader.
    let (mut source, mut header) = args.target.open_once(about, environment.now_ms, false)?;
    let mut redirects = Vec::new();
    let traced = loop {
        let traced = request.send(args, &source, environment)?;
        // A store that answers MOVED has done nothing, so the command can be sent again.
        match &traced.reply {
            Some(Reply { moved: Some(address), text, .. }) if redirects.len() < REDIRECTS => {
                let said = format!("store {} replied {text}", traced.store);
                (source, header) = follow(&args.target, &source, address, about)
                    .inspect_err(|_| environment.note(&said))?;
                redirects.push(said);
            }
            _ => break Traced { redirects, ..traced },
        }
    };
    // A server need not keep its state while somebody reads in a pager.
    drop(source);
    let exit = print(&traced, Some(&header), &args.output, environment)?;
    let is_unserved = traced.reply.is_some_and(|it| it.is_unserved || it.moved.is_some());
    Ok(if is_unserved { Exit::NoAnswer } else { exit })
}

/// Opens the store to which another one has sent its client.
fn follow(
    target: &Target,
    from: &Source,
    client_address: &str,
    about: About,
) -> Result<(Source, Header), CliError> {
    let failed = |why| InspectError::Server { place: from.place.clone(), why };
    let address = session(from)?.store_address(client_address)?;
    let address = address.ok_or_else(|| {
        failed(format!("the server has no record of a store with the address {client_address}"))
    })?;
    let (source, header) = target.at_server(address).open(about, from.read_at_ms)?;
    // An address such as 127.0.0.1 leads to another server from another machine.
    let cluster = |source: &Source| source.identity.map(|identity| identity.cluster_id);
    if cluster(&source) != cluster(from) {
        let why =
            format!("on this machine, the address {} points to a different cluster", source.place);
        return Err(failed(why).into());
    }
    Ok((source, header))
}

fn session(source: &Source) -> Result<&Session, InspectError> {
    source.session.as_ref().ok_or_else(|| InspectError::Server {
        place: source.place.clone(),
        why: "no server is running on this directory; start one, or use --dry-run".into(),
    })
}

/// The command that is traced.
struct Request {
    words: Vec<Bytes>,
    /// As the log would have it.
    command: WriteCommand,
    /// Its first key, which tells the slot.
    first: UserKey,
    is_write: bool,
    flush: bool,
    credentials: Credentials,
    /// `None` for a read, and in a dry run.
    token: Option<WriteToken>,
}

impl Request {
    /// Sends it to one store.
    fn send(
        &self,
        args: &Globals,
        source: &Source,
        environment: &mut Environment<'_>,
    ) -> Result<Traced, CliError> {
        expect_user_keys(source)?;
        // A store without a replica is asked all the same: it knows who has one.
        let descriptor = time::region_of(source, self.first.slot).cloned();
        let descriptor = if args.guard.dry_run { Some(descriptor?) } else { descriptor.ok() };
        let mut traced = Traced {
            is_read: self.token.is_none(),
            request: UserBytes(redis::encode(&self.words).into()),
            is_write: self.is_write,
            key: UserBytes(self.first.key.clone()),
            slot: self.first.slot,
            region: descriptor.as_ref().map(|it| Number(it.id)),
            store: Number(source.identity.map_or(0, |identity| identity.store_id)),
            descriptor,
            redirects: Vec::new(),
            reply: None,
            write: None,
            transaction: None,
        };
        if args.guard.dry_run {
            return Ok(traced);
        }
        let mut client = connect(session(source)?, &self.credentials, args.target.cluster.timeout)?;
        let region = traced.descriptor.as_ref().filter(|_| self.is_write && self.token.is_some());
        let tracer = region.map(|it| Tracer::begin(source, it, &self.command)).transpose()?;
        let sent = Instant::now();
        let reply = client
            .call(&self.words)
            .inspect_err(|_| environment.note("the command was sent and may have been executed"))
            .map_err(|error| blocked::explain(error, &self.words, source))?;
        let reply = Reply {
            microseconds: u64::try_from(sent.elapsed().as_micros()).unwrap_or(u64::MAX),
            text: redis::in_words(&reply),
            is_error: reply.is_error(),
            moved: redis::moved(&reply).map(str::to_owned),
            is_unserved: redis::is_unserved(&reply),
        };
        if let Some(tracer) = tracer.filter(|_| reply.moved.is_none()) {
            // Whoever sees an error must not think that the write was not made.
            let sent = format!("the command was sent; the reply was {}", reply.text);
            let found = tracer.finish(&reply, traced.store, self.flush, environment.now_ms);
            traced.write = found.inspect_err(|_| environment.note(&sent))?;
            if traced.write.is_none() {
                let found = tracer.transaction(&reply, self.flush, environment.now_ms);
                traced.transaction = found.inspect_err(|_| environment.note(&sent))?;
            }
        }
        Ok(Traced { reply: Some(reply), ..traced })
    }
}

/// A connection to the Redis port of the server that a session is with.
fn connect(
    session: &Session,
    credentials: &Credentials,
    timeout: Duration,
) -> Result<Connection, CliError> {
    let status = session.status(u64::MAX)?.0;
    let address = credentials.address(&status.clients.unwrap_or_default())?;
    Connection::to_process(&address, status.pid, credentials, timeout)?.ok_or_else(|| {
        let why =
            format!("on this machine, the Redis address {address} points to a different server");
        InspectError::Server { place: session.place.clone(), why }.into()
    })
}

/// What was there before a write.
struct Tracer<'a> {
    session: &'a Session,
    region: &'a Descriptor,
    command: &'a WriteCommand,
    applied: u64,
    logs: Logs,
    before: Vec<(KeyRows, Option<KeyRow>)>,
}

impl<'a> Tracer<'a> {
    fn begin(
        source: &'a Source,
        region: &'a Descriptor,
        command: &'a WriteCommand,
    ) -> Result<Tracer<'a>, CliError> {
        let session = session(source)?;
        let before = entry::keys(command)
            .into_iter()
            .map(|user| rows_of(source, user))
            .collect::<Result<_, _>>()?;
        let applied = source.progress.get(&region.id).and_then(|it| it.applied).unwrap_or(0);
        session.trace(region.id)?;
        let logs = Logs::of(source, entry::keys(command));
        Ok(Tracer { session, region, command, applied, logs, before })
    }

    /// Looks what the write has left; `None` if it is not in the log.
    fn finish(
        &self,
        reply: &Reply,
        store: Number,
        flush: bool,
        now_ms: u64,
    ) -> Result<Option<Write>, CliError> {
        let source = Source::online(self.session, now_ms)?;
        let region = self.region.id;
        // The rows come first: a wait for the log moves the session on to a later state.
        let (rows, more) = self.changed_rows(&source)?;
        let entries = applied::since(&source, region, self.applied)?.entries;
        let Some(own) = entries.iter().rfind(|it| entry::records(it, self.command)) else {
            return Ok(None);
        };
        let steps = self.steps(store, own.index)?;
        let mut concurrent = self.logs.concurrent(&source, None)?;
        // One of them is the traced command.
        concurrent.commands = concurrent.commands.saturating_sub(1);
        Ok(Some(Write {
            index: Number(own.index),
            entry: UserBytes(
                source.get(Family::RaftLog, &key::raft_log(region, own.index))?.unwrap_or_default(),
            ),
            commands: entry::commands(own).len(),
            concurrent: concurrent.commands,
            note: concurrent.note(reply, &rows),
            steps,
            places: self.places(&source, &rows, flush)?,
            rows,
            more,
        }))
    }

    /// The same for a command that has run across Regions.
    fn transaction(
        &self,
        reply: &Reply,
        flush: bool,
        now_ms: u64,
    ) -> Result<Option<Transaction>, CliError> {
        let Some((id, entries)) = self.logs.transaction(self.session, now_ms)? else {
            return Ok(None);
        };
        let source = Source::online(self.session, now_ms)?;
        let (rows, more) = self.changed_rows(&source)?;
        let places = self.places(&source, &rows, flush)?;
        let note = self.logs.concurrent(&source, Some(id))?.note(reply, &rows);
        Ok(Some(Transaction { id: id.to_string(), entries, note, rows, more, places }))
    }

    /// The rows that differ by now, and whether a key has more than were compared.
    fn changed_rows(&self, source: &Source) -> Result<(Vec<ChangedRow>, bool), CliError> {
        let (mut changes, mut more) = (Vec::new(), false);
        for (before, count) in &self.before {
            let (after, new_count) = rows_of(source, before.user.clone())?;
            more |= before.groups.iter().chain(&after.groups).any(|group| group.more);
            changes.extend(key_diff::changes(before, &after));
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
        Ok((changes.into_iter().map(ChangedRow::from).collect(), more))
    }

    /// For each kind of step, and each follower, the first event that has reached the entry.
    fn steps(&self, store: Number, index: u64) -> Result<Vec<Step>, CliError> {
        let (peers, began) = (&self.region.peers, Instant::now());
        let mut events: Vec<Event> = Vec::new();
        loop {
            for event in self
                .session
                .trace(self.region.id)?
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
            what: format!("store {store} {}", timeline.sentence(event)),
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
fn rows_of(source: &Source, user: UserKey) -> Result<(KeyRows, Option<KeyRow>), CliError> {
    let (family, key) =
        (Family::SlotStats, Bytes::copy_from_slice(&key::slot_stats(user.slot, user.namespace)));
    let count = source.get(family, &key)?.map(|value| KeyRow::new(family, key, value));
    Ok((key_dump::read_stored(source, user, COMPARED)?, count))
}
