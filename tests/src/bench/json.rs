//! Reading and writing a path of JSON documents, beside Kvrocks. Both sync each write.

use std::io;

use neokv_resp::client::Value;

use super::Size;
use super::clients::Crowd;
use super::figures::verdict;
use super::scaled;
use super::{median, peers};
use crate::process::Server;

/// The bytes of a document, the number of documents, and the requests of one turn.
const SIZES: [(usize, u32, u32); 2] = [(1 << 10, 10_000, 50_000), (1 << 20, 20, 200)];

/// Each command with its target for the smaller documents.
const COMMANDS: [(&str, f64); 2] = [("JSON.GET", 1.0), ("JSON.SET", 1.5)];

pub(super) const KVROCKS: [&str; 4] = ["--workers", "50", "--rocksdb.write_options.sync", "yes"];

/// Measures all rows, NeoKV started with these further arguments, and prints each line.
pub fn measure(neokv: &[&str], size: Size, print: impl Fn(&str)) -> io::Result<()> {
    peers::version(&peers::KVROCKS).map_err(|why| io::Error::other(format!("Kvrocks: {why}")))?;
    print("test        KiB    NeoKV  Kvrocks  ratio  verdict");
    for (bytes, keys, requests) in SIZES {
        let servers = [Server::neokv(neokv)?, Server::kvrocks(&[], &KVROCKS)?];
        let (document, path) = document(bytes);
        for server in &servers {
            run(server, keys, &|key, _| format!("JSON.SET {key} $ {document}"))?;
        }
        for (name, target) in COMMANDS {
            let line = |_, random: &mut fastrand::Rng| {
                // Values differ in length, so the text after them moves.
                let value = format!(" {}", random.u32(..) >> random.u8(..32));
                let value = if name == "JSON.SET" { value.as_str() } else { "" };
                format!("{name} {} {path}{value}", random.u32(..keys))
            };
            let mut rates = [Vec::new(), Vec::new()];
            for _ in 0..size.rounds {
                for (server, rates) in servers.iter().zip(&mut rates) {
                    rates.push(run(server, scaled(requests, size.scale).max(1), &line)?);
                }
            }
            let [ours, theirs] = rates.map(median);
            let (kib, ratio) = (bytes >> 10, ours / theirs);
            let verdict = if kib == 1 { verdict(ratio >= target) } else { "-" };
            print(&format!("{name} {kib:6} {ours:8.0} {theirs:8.0} {ratio:6.2}  {verdict}"));
        }
    }
    Ok(())
}

/// An order of about so many bytes, and the path of a number in its middle.
fn document(bytes: usize) -> (String, String) {
    let item = |id| format!(r#"{{"id":"{id:08}","name":"blue-widget","price":19.99,"count":1}}"#);
    let items = Vec::from_iter((0..bytes / item(0).len()).map(item));
    let path = format!("$.items[{}].count", items.len() / 2);
    (format!(r#"{{"items":[{}]}}"#, items.join(",")), path)
}

/// The rate at which 50 clients get these lines answered.
pub(super) fn run(
    server: &Server,
    requests: u32,
    line: &dyn Fn(u32, &mut fastrand::Rng) -> String,
) -> io::Result<f64> {
    let crowd = Crowd {
        clients: 50,
        pipeline: 1,
        requests,
        seed: fastrand::u64(..),
        command: &|number, random, connection| {
            connection.queue(&Vec::from_iter(line(number, random).split(' ')));
        },
        is_right: |reply| {
            matches!(reply, Value::Integer(_))
                || !reply.is_error() && reply.as_text().is_some_and(|it| it != "[]")
        },
    };
    crowd.run(server)
}
