//! A reliable queue: the consumer moves each job to a second list, where it stays.

use std::io;

use neokv_resp::client::Value;

use super::books::Shared;
use super::{final_snapshot, reply, submit, text, texts};
use crate::cluster::client::{Client, Outcome};

const WAITING: &str = "{queue}waiting";
const TAKEN: &str = "{queue}taken";

/// Adds a job every other time, so that the consumer mostly blocks.
pub(super) fn push(client: &mut Client, books: &Shared) -> io::Result<()> {
    if fastrand::bool() {
        submit(client, books, WAITING, &["LPUSH", WAITING])?;
    }
    Ok(())
}

/// Waits for a job.
pub(super) fn take(client: &mut Client, books: &Shared) -> io::Result<()> {
    let outcome = client.call(WAITING, &["BLMOVE", WAITING, TAKEN, "RIGHT", "LEFT", "0.3"]);
    let mut books = books.open();
    books.unknown_deliveries += usize::from(matches!(outcome, Outcome::Unknown(_)));
    match reply(outcome)? {
        None | Some(Value::Nil | Value::NilArray) => Ok(()),
        Some(job) => {
            books.completed += 1;
            books.deliver(&text(&job)?)
        }
    }
}

/// Each job is in one of the lists, and only an unknown outcome has moved one unseen.
pub(super) fn check(client: &mut Client, books: &Shared) -> io::Result<()> {
    let reads = ["LRANGE {queue}waiting 0 -1", "LRANGE {queue}taken 0 -1"];
    let [waiting, taken] = final_snapshot(client, WAITING, reads)?;
    let (waiting, taken, books) = (texts(&waiting)?, texts(&taken)?, books.open());
    if let Some(job) = waiting.iter().find(|job| books.delivered.contains(*job)) {
        return Err(io::Error::other(format!("{job} was handed out, but still waits")));
    }
    let unseen = taken.iter().filter(|job| !books.delivered.contains(*job)).count();
    if unseen > books.unknown_deliveries {
        let unknown = books.unknown_deliveries;
        return Err(io::Error::other(format!(
            "{unseen} jobs were moved unseen, but only {unknown} outcomes are unknown"
        )));
    }
    books.check(&[waiting, taken].concat())
}
