//! A stream with a consumer group. One consumer abandons some entries, and another claims them.

use std::io;

use neokv_resp::client::Value;

use super::books::Shared;
use super::{elements, reply, submit, text, unexpected};
use crate::cluster::client::{Client, Outcome};

const STREAM: &str = "{group}stream";
const READ: &str = "XREADGROUP GROUP workers reader COUNT 16 BLOCK 300 STREAMS {group}stream >";
const CLAIM: &str = "XAUTOCLAIM {group}stream workers rescuer 0 - COUNT 100";

/// An entry's id and its job.
type Entry = (String, String);

/// Adds an entry every other time, so that the consumer mostly blocks.
pub(super) fn add(client: &mut Client, books: &Shared) -> io::Result<()> {
    if fastrand::bool() {
        submit(client, books, STREAM, &["XADD", STREAM, "*", "job"])?;
    }
    Ok(())
}

/// Waits for new entries or claims old ones, and acknowledges most.
pub(super) fn read(client: &mut Client, books: &Shared) -> io::Result<()> {
    let entries = if fastrand::u8(..8) == 0 { claim(client, books) } else { fetch(client, books) };
    let kept = entries?.into_iter().flatten().filter(|_| fastrand::u8(..4) > 0);
    acknowledge(client, books, kept.collect())
}

/// Entries that nobody has had; `None` without an answer.
fn fetch(client: &mut Client, books: &Shared) -> io::Result<Option<Vec<Entry>>> {
    let Some(streams) = consume(client, books, READ)? else { return Ok(None) };
    if streams == Value::NilArray {
        return Ok(Some(Vec::new()));
    }
    let [stream] = elements(&streams)? else { return Err(unexpected(&streams)) };
    let [_, found] = elements(stream)? else { return Err(unexpected(stream)) };
    let found = entries(found)?;
    found.iter().try_for_each(|(_, job)| books.open().deliver(job))?;
    Ok(Some(found))
}

/// Pending entries; `None` without an answer.
fn claim(client: &mut Client, books: &Shared) -> io::Result<Option<Vec<Entry>>> {
    let Some(claimed) = consume(client, books, CLAIM)? else { return Ok(None) };
    let [_, found, _] = elements(&claimed)? else { return Err(unexpected(&claimed)) };
    let (found, mut books) = (entries(found)?, books.open());
    for (_, job) in &found {
        if books.retired.contains(job) {
            return Err(io::Error::other(format!("{job} is pending after its XACK")));
        }
        books.delivered.insert(job.clone());
    }
    Ok(Some(found))
}

/// Sends a consumer's command. The group is created when it is first missed.
fn consume(client: &mut Client, books: &Shared, line: &str) -> io::Result<Option<Value>> {
    let outcome = client.call(STREAM, &line.split(' ').collect::<Vec<_>>());
    let is_missing =
        matches!(&outcome, Outcome::Answered(Value::Error(text)) if text.starts_with("NOGROUP"));
    if is_missing && books.open().delivered.is_empty() {
        client.call(STREAM, &["XGROUP", "CREATE", STREAM, "workers", "0", "MKSTREAM"]);
        return Ok(None);
    }
    books.open().unknown_deliveries += usize::from(matches!(outcome, Outcome::Unknown(_)));
    reply(outcome)
}

fn acknowledge(client: &mut Client, books: &Shared, entries: Vec<Entry>) -> io::Result<()> {
    if entries.is_empty() {
        return Ok(());
    }
    let ids = entries.iter().map(|(id, _)| id.as_str());
    let words: Vec<&str> = ["XACK", STREAM, "workers"].into_iter().chain(ids).collect();
    if reply(client.call(STREAM, &words))?.is_some() {
        let mut books = books.open();
        books.completed += entries.len();
        books.retired.extend(entries.into_iter().map(|(_, job)| job));
    }
    Ok(())
}

fn entries(list: &Value) -> io::Result<Vec<Entry>> {
    let mut all = Vec::new();
    for entry in elements(list)? {
        let [id, fields] = elements(entry)? else { return Err(unexpected(entry)) };
        let [_, job] = elements(fields)? else { return Err(unexpected(entry)) };
        all.push((text(id)?, text(job)?));
    }
    Ok(all)
}

/// The stream has each job once, and the group delivers all that it has not yet.
pub(super) fn check(client: &mut Client, books: &Shared) -> io::Result<()> {
    let found = entries(&client.insist(&["XRANGE", STREAM, "-", "+"])?)?;
    let jobs: Vec<String> = found.into_iter().map(|(_, job)| job).collect();
    books.open().check(&jobs)?;
    for next in [fetch, claim] {
        // Each answer but the last has an entry, and a few requests may get none.
        for _ in 0..jobs.len() + 10 {
            match next(client, books)? {
                Some(entries) if entries.is_empty() => break,
                Some(entries) => acknowledge(client, books, entries)?,
                None => {}
            }
        }
    }
    let books = books.open();
    match jobs.iter().find(|job| !books.delivered.contains(*job)) {
        Some(job) => Err(io::Error::other(format!("{job} is never delivered"))),
        None => Ok(()),
    }
}
