//! The change journal: what it costs a SET, and how fast its readers are.
//!
//! | module | what it measures |
//! | --- | --- |
//! | `rates` | SET with and without the journal, and catching up by XREAD |
//! | `delivery` | the time from a write's acknowledgement to its delivery, in a cluster |
//! | `tools` | the lag of an archive, and memory under a backlog |

mod delivery;
mod rates;
mod tools;

use std::io;

use neokv_encoding::journal::Id;
use neokv_encoding::journal::feed::STREAM;
use neokv_resp::client::Value;

use super::Size;
use super::redis_benchmark::{Commands, Load, generator_over, rate_of};
use super::scaled;
use crate::client::Connection;
use crate::process::Server;

type Print<'a> = &'a mut dyn FnMut(&str);
type Part = fn(&[&str], Size, Print<'_>) -> io::Result<()>;

/// The name of all parts together.
const ALL: &str = "journal";

const PARTS: [(&str, Part); 5] = [
    ("journal-set", rates::set),
    ("journal-delivery", delivery::measure),
    ("journal-catch-up", rates::catch_up),
    ("journal-archive", tools::archive_lag),
    ("journal-memory", tools::memory),
];

const ENABLED: &str = "--journal-retention=1h";

/// The depth of a pipelined SET.
const PIPELINE: u32 = 16;

/// What `--only` takes.
pub fn tests() -> impl Iterator<Item = &'static str> {
    [ALL].into_iter().chain(PARTS.map(|(name, _)| name))
}

/// Runs the parts that a name selects, if any.
pub fn measure(
    name: &str,
    neokv: &[&str],
    size: Size,
    mut print: impl FnMut(&str),
) -> io::Result<()> {
    let mut parts = PARTS.iter().filter(|(part, _)| [ALL, part].contains(&name));
    parts.try_for_each(|(_, part)| part(neokv, size, &mut print))
}

/// A number of SETs that keeps every client busy, whatever the scale.
fn requests(count: u32, size: Size) -> u32 {
    scaled(count, size.scale).max(1000)
}

/// Sends SETs of 64 bytes from 50 clients, and returns their rate.
fn send_sets(server: &Server, pipeline: u32, requests: u32, keys: u32) -> io::Result<f64> {
    let load = Load { commands: Commands::Test("set"), clients: 50, pipeline, requests };
    rate_of(generator_over(server, &load, requests, keys))
}

/// One XREAD of the feed. Returns the ID and the key of each entry.
fn read(connection: &mut Connection, options: &str, id: &str) -> io::Result<Vec<(Id, String)>> {
    fn items(value: &Value) -> &[Value] {
        if let Value::Array(items) = value { items } else { &[] }
    }
    let entry = |entry: &Value| {
        let [id, fields] = items(entry) else { return None };
        let key = items(fields).get(3).and_then(Value::as_text).unwrap_or_default();
        Some((id.as_text()?.parse().ok()?, key.to_owned()))
    };
    let reply = connection.words(&format!("XREAD {options} STREAMS {STREAM} {id}"))?;
    let entries = items(&reply).first().and_then(|stream| items(stream).get(1));
    entries
        .and_then(|entries| items(entries).iter().map(entry).collect())
        .ok_or_else(|| io::Error::other(format!("XREAD returned no entries: {reply:?}")))
}

/// The ID of the first entry after `0`, or of the progress entry at `$`.
fn first_id(connection: &mut Connection, after: &str) -> io::Result<Id> {
    let first = read(connection, "COUNT 1", after)?.pop();
    first.map(|(id, _)| id).ok_or_else(|| io::Error::other("XREAD returned an empty stream"))
}
