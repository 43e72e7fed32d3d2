//! A client of NeoKV that knows the leader of each slot, as the clients of a Redis Cluster do.
//!
//! It asks for the slots once (`CLUSTER SLOTS`), has a connection to each store, and sends a
//! command to the store that leads the Region of its key. Where a leader has moved meanwhile, the
//! answer says so, and the client asks for the slots again.

use std::collections::BTreeMap;
use std::io;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use bytes::Bytes;
use neokv_encoding::slot::slot_of;
use neokv_resp::client::Value;

use crate::bench::generator::{Connection, connect};

/// How long a slot may be without a leader.
const PATIENCE: Duration = Duration::from_secs(60);
/// Between two questions for a leader that is not there.
const PAUSE: Duration = Duration::from_millis(10);
/// Errors of a Region that another store leads now, or none for a moment.
const MOVED: [&str; 3] = ["MOVED ", "TRYAGAIN ", "CLUSTERDOWN "];

/// Reads a key, writes it, and returns what it read.
const SWAP: &str =
    "local old = redis.call('GET', KEYS[1]) redis.call('SET', KEYS[1], ARGV[1]) return old";
static SWAP_SHA: LazyLock<String> =
    LazyLock::new(|| sha1_smol::Sha1::from(SWAP).digest().to_string());

/// A client with its connections.
pub struct Client {
    /// The port of the store that leads, by the last slot of each range.
    leaders: BTreeMap<u16, u16>,
    /// A connection to each store, by its port.
    connections: BTreeMap<u16, Connection>,
}

impl Client {
    /// Connects to the stores on these ports of loopback.
    pub async fn connect(ports: &[u16]) -> io::Result<Client> {
        let mut connections = BTreeMap::new();
        for port in ports {
            connections.insert(*port, connect(*port).await?);
        }
        let mut client = Client { leaders: BTreeMap::new(), connections };
        client.learn_leaders().await?;
        Ok(client)
    }

    /// `SET`.
    pub async fn set(&mut self, key: &str, value: &str) -> io::Result<()> {
        match self.call(key, &[&["SET", key, value]]).await? {
            Value::Simple(ok) if ok == "OK" => Ok(()),
            reply => Err(wrong(&reply)),
        }
    }

    /// `SET` of all these keys, in one pipeline for each store. What is refused goes again alone.
    pub async fn set_all(&mut self, keys: &[String], value: &str) -> io::Result<()> {
        for key in keys {
            if let Some(leader) = self.leader(key) {
                leader.queue(&["SET", key, value]);
            }
        }
        for connection in self.connections.values_mut() {
            connection.flush().await?;
        }
        let mut refused = Vec::new();
        for key in keys {
            let is_done = match self.leader(key) {
                Some(leader) => matches!(leader.receive().await?, Value::Simple(_)),
                None => false,
            };
            refused.extend((!is_done).then_some(key));
        }
        for key in refused {
            self.set(key, value).await?;
        }
        Ok(())
    }

    /// `GET`.
    pub async fn get(&mut self, key: &str) -> io::Result<Option<Bytes>> {
        string(self.call(key, &[&["GET", key]]).await?)
    }

    /// `EVALSHA` of a script that replaces a value and returns the old one. As in client libraries,
    /// `EVAL` follows if the store does not know the script.
    pub async fn swap(&mut self, key: &str, value: &str) -> io::Result<Option<Bytes>> {
        string(match self.call(key, &[&["EVALSHA", &SWAP_SHA, "1", key, value]]).await? {
            Value::Error(error) if error.starts_with("NOSCRIPT") => {
                self.call(key, &[&["EVAL", SWAP, "1", key, value]]).await?
            }
            reply => reply,
        })
    }

    /// `WATCH` and `GET` in one pipeline, then `MULTI`, `SET` and `EXEC` in another. Returns
    /// whether it wrote.
    pub async fn try_update(&mut self, key: &str, value: &str) -> io::Result<bool> {
        // A redirection leaves a watch on the connection that it came from.
        string(self.call(key, &[&["UNWATCH"], &["WATCH", key], &["GET", key]]).await?)?;
        match self.call(key, &[&["MULTI"], &["SET", key, value], &["EXEC"]]).await? {
            Value::Array(replies) if matches!(replies[..], [Value::Simple(_)]) => Ok(true),
            Value::NilArray => Ok(false),
            reply => Err(wrong(&reply)),
        }
    }

    /// Sends a pipeline to the leader of its key, and to the next one while there is a change.
    /// Returns the first error or the last reply.
    async fn call(&mut self, key: &str, commands: &[&[&str]]) -> io::Result<Value> {
        let began = Instant::now();
        loop {
            let reply = match self.leader(key) {
                Some(connection) => pipeline(connection, commands).await?,
                None => Value::Error(format!("CLUSTERDOWN nobody leads {key}")),
            };
            match &reply {
                Value::Error(error) if MOVED.iter().any(|code| error.starts_with(code)) => {}
                _ => return Ok(reply),
            }
            if began.elapsed() > PATIENCE {
                return Err(wrong(&reply));
            }
            tokio::time::sleep(PAUSE).await;
            self.learn_leaders().await?;
        }
    }

    /// The connection to the store that leads the Region of a key.
    fn leader(&mut self, key: &str) -> Option<&mut Connection> {
        let (_, port) = self.leaders.range(slot_of(key.as_bytes())..).next()?;
        self.connections.get_mut(port)
    }

    /// Asks one of the stores for the leaders.
    async fn learn_leaders(&mut self) -> io::Result<()> {
        let Some(connection) = self.connections.values_mut().next() else {
            return Err(io::Error::other("there is no store"));
        };
        let reply = pipeline(connection, &[&["CLUSTER", "SLOTS"]]).await?;
        self.leaders = leaders(&reply).ok_or_else(|| wrong(&reply))?;
        Ok(())
    }
}

fn string(reply: Value) -> io::Result<Option<Bytes>> {
    match reply {
        Value::Bulk(value) => Ok(Some(value)),
        Value::Nil => Ok(None),
        reply => Err(wrong(&reply)),
    }
}

fn wrong(reply: &Value) -> io::Error {
    io::Error::other(format!("a wrong reply: {reply:?}"))
}

/// The port of the first node of each range, by the last slot of the range.
fn leaders(slots: &Value) -> Option<BTreeMap<u16, u16>> {
    let Value::Array(ranges) = slots else { return None };
    let leader = |range: &Value| {
        let Value::Array(range) = range else { return None };
        let [_, Value::Integer(last), Value::Array(leader), ..] = range.as_slice() else {
            return None;
        };
        let [_, Value::Integer(port), ..] = leader.as_slice() else { return None };
        Some((u16::try_from(*last).ok()?, u16::try_from(*port).ok()?))
    };
    ranges.iter().map(leader).collect()
}

/// Sends a pipeline, and returns the first error or the last reply.
async fn pipeline(connection: &mut Connection, commands: &[&[&str]]) -> io::Result<Value> {
    commands.iter().for_each(|command| connection.queue(command));
    connection.flush().await?;
    let mut result = Value::Nil;
    for _ in commands {
        let reply = connection.receive().await?;
        if !result.is_error() {
            result = reply;
        }
    }
    Ok(result)
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use neokv_resp::client::decode;

    use super::leaders;

    #[test]
    fn the_first_node_of_a_range_leads_it() {
        let node = |port: u16| format!("*4\r\n$9\r\n127.0.0.1\r\n:{port}\r\n$1\r\na\r\n*0\r\n");
        let (one, two) = (node(7001), node(7002));
        let text = format!("*2\r\n*4\r\n:0\r\n:99\r\n{two}{one}*3\r\n:100\r\n:16383\r\n{one}");
        let slots = decode(&mut BytesMut::from(text.as_str())).unwrap().unwrap();
        let leaders: Vec<(u16, u16)> = leaders(&slots).unwrap().into_iter().collect();
        assert_eq!(leaders, [(99, 7002), (16383, 7001)]);
        assert!(
            super::leaders(&decode(&mut BytesMut::from("*1\r\n:1\r\n")).unwrap().unwrap())
                .is_none()
        );
    }
}
