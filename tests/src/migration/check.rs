//! Comparing both sides with ordinary read commands, which share no code with the cut-over.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use neokv_encoding::slot::slot_of;
use neokv_resp::client::Value;

use crate::client::Connection;
use crate::cluster::Cluster;
use crate::cluster::client::{Client, Outcome};

/// Checks that the cluster has the keys of the source, `extra` more, and counters that add up to
/// `increments`. Returns the number of keys.
pub(super) fn equal(
    source: &mut Connection,
    cluster: &Cluster,
    extra: i64,
    increments: i64,
) -> io::Result<i64> {
    let (mut target, regions) = (cluster.client(), cluster.regions()?);
    let (mut cursor, mut counters) = ("0".to_owned(), BTreeMap::new());
    loop {
        let mut by_region: BTreeMap<Option<usize>, Vec<String>> = BTreeMap::new();
        for key in scan(source, &mut cursor)? {
            let slot = slot_of(key.as_bytes());
            let region = regions.iter().position(|it| (it.start..it.end).contains(&slot));
            by_region.entry(region).or_default().push(key);
        }
        for keys in by_region.into_values() {
            compare(source, &mut target, &keys, &mut counters)?;
        }
        if cursor == "0" {
            break;
        }
    }
    let counted: i64 = counters.values().sum();
    if counted != increments {
        let why = format!("{increments} increments were acknowledged, but there are {counted}");
        return Err(io::Error::other(why));
    }
    let keys = integer(source.words("DBSIZE")?)?;
    // A store counts the Regions that it leads, so the sum is off while a leader changes.
    cluster.wait_until(&format!("the cluster has {} keys", keys + extra), || {
        let sizes = cluster.running().into_iter().map(|it| {
            Connection::open_at(cluster.address(it)?, Duration::from_secs(10))?.keys_as_master()
        });
        Ok(sizes.sum::<io::Result<i64>>().is_ok_and(|sum| sum == keys + extra))
    })?;
    Ok(keys)
}

fn scan(source: &mut Connection, cursor: &mut String) -> io::Result<Vec<String>> {
    let page = source.call(&["SCAN", cursor.as_str(), "COUNT", "2000"])?;
    if let Value::Array(page) = &page
        && let [next, Value::Array(keys)] = page.as_slice()
    {
        *cursor = next.as_text().unwrap_or_default().to_owned();
        return Ok(keys.iter().filter_map(Value::as_text).map(str::to_owned).collect());
    }
    Err(io::Error::other(format!("SCAN answered {page:?}")))
}

/// Compares keys that are probably in one Region, and notes the values of the counters.
fn compare(
    source: &mut Connection,
    target: &mut Client,
    keys: &[String],
    counters: &mut BTreeMap<String, i64>,
) -> io::Result<()> {
    keys.iter().for_each(|key| source.queue(&["TYPE", key]));
    source.flush()?;
    let mut commands: Vec<Vec<String>> = Vec::new();
    for key in keys {
        let read = match source.receive()?.as_text() {
            Some("hash") => "HGETALL #",
            Some("list") => "LRANGE # 0 -1",
            Some("set") => "SMEMBERS #",
            Some("zset") => "ZRANGE # 0 -1 WITHSCORES",
            _ => "GET #",
        };
        for line in [read, "PEXPIRETIME #"] {
            commands.push(line.split(' ').map(|word| word.replace('#', key)).collect());
        }
    }
    commands.iter().for_each(|words| source.queue(words));
    source.flush()?;
    let outcomes = target.pipeline(keys.first().map_or("", String::as_str), &commands);
    for (words, outcome) in commands.iter().zip(outcomes) {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let [name, key, ..] = words.as_slice() else { continue };
        let ours = match outcome {
            Outcome::Answered(reply) => reply,
            _ => target.insist(&words)?,
        };
        let (ours, theirs) = (in_order(name, ours), in_order(name, source.receive()?));
        if ours != theirs {
            return Err(io::Error::other(format!("{words:?}: {ours:?} instead of {theirs:?}")));
        }
        let count = ours.as_text().and_then(|text| text.parse().ok());
        if let Some(count) = count.filter(|_| key.starts_with("counter:")) {
            counters.insert((*key).to_owned(), count);
        }
    }
    Ok(())
}

/// Sorts the replies whose order is not defined.
fn in_order(command: &str, reply: Value) -> Value {
    let width = match command {
        "HGETALL" => 2,
        "SMEMBERS" => 1,
        _ => return reply,
    };
    let Value::Array(items) = &reply else { return reply };
    let mut elements: Vec<&[Value]> = items.chunks(width).collect();
    elements.sort_by_key(|element| element.first().and_then(Value::as_text));
    Value::Array(elements.concat())
}

fn integer(reply: Value) -> io::Result<i64> {
    match reply {
        Value::Integer(number) => Ok(number),
        other => Err(io::Error::other(format!("expected a number, got {other:?}"))),
    }
}
