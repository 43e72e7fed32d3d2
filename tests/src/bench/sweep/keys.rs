//! The keys of the sweep, and the words that stand for the placeholders of a request.

use std::io;

use neokv_resp::client::Value;

use super::rows::Request;
use crate::bench::scaled;
use crate::client::Connection;
use crate::process::Server;

/// The types, as the sections of `rows.txt` name them.
const KINDS: [&str; 11] =
    ["string", "hash", "set", "list", "zset", "lex", "geo", "hll", "stream", "json", "bloom"];

/// Bytes of a string for each of its elements: the large ones have 1 MB.
const STRING_BYTES: u32 = 50;

const VALUE: &str = "0123456789abcdef0123456789abcdef";

/// What DUMP returns for the string `hello` in Redis 7.0.
const PAYLOAD: &[u8] = b"\x00\x05hello\x0a\x00\x63\x72\xdf\x76\x65\x34\x20\x0a";

const SCRIPT: &str = "return redis.call('get',KEYS[1])";
const LIBRARY: &str = "#!lua name=sweep\n\
    redis.register_function{function_name='read',flags={'no-writes'},\
    callback=function(keys) return redis.call('get',keys[1]) end}";

/// How many keys of each type there are, and how many elements each has.
#[derive(Clone, Copy)]
struct Shape {
    name: &'static str,
    keys: u32,
    elements: u32,
}

pub(super) struct Keys {
    small: Shape,
    large: Shape,
}

impl Keys {
    pub(super) fn at_scale(scale: f64) -> Keys {
        Keys {
            small: Shape { name: "small", keys: scaled(200, scale).max(2), elements: 10 },
            large: Shape { name: "large", keys: 2, elements: scaled(20_000, scale).max(200) },
        }
    }

    /// Writes all keys. A type that the server lacks is left out.
    pub(super) fn fill(&self, server: &Server) -> io::Result<()> {
        let mut connection = server.connect()?;
        connection.call(&["SCRIPT", "LOAD", SCRIPT])?;
        connection.call(&["FUNCTION", "LOAD", LIBRARY])?;
        for shape in [self.small, self.large] {
            for (kind, number) in KINDS.iter().flat_map(|it| (0..shape.keys).map(move |n| (it, n)))
            {
                let key = format!("{kind}:{}:{number}", shape.name);
                send(&mut connection, &fill(kind, &key, shape.elements))?;
            }
        }
        Ok(())
    }

    /// The commands of a request, for a random key and element.
    pub(super) fn commands(
        &self,
        request: &Request,
        random: &mut fastrand::Rng,
    ) -> Vec<Vec<Vec<u8>>> {
        let Shape { name, keys, elements } = if request.is_large { self.large } else { self.small };
        let kind = request.kind;
        let number = random.u32(..keys);
        let element = random.u32(1..elements);
        let placeholders = [
            ("$k", format!("{kind}:{name}:{number}")),
            ("$o", format!("{kind}:{name}:{}", (number + 1) % keys)),
            ("$t", format!("{kind}:temporary:{number}")),
            ("$e", member(element)),
            ("$n", element.to_string()),
            ("$m", (elements / 2).to_string()),
            ("$v", VALUE.to_owned()),
        ];
        let word = |word: &str| match word {
            "$payload" => PAYLOAD.to_vec(),
            "$script" => SCRIPT.into(),
            "$digest" => sha1_smol::Sha1::from(SCRIPT).digest().to_string().into(),
            _ => {
                let present = placeholders.iter().filter(|(name, _)| word.contains(name));
                let text = present.fold(word.to_owned(), |text, (name, by)| text.replace(name, by));
                text.replace('~', " ").into()
            }
        };
        request.commands().map(|command| command.split(' ').map(word).collect()).collect()
    }
}

fn member(number: u32) -> String {
    format!("e{number:06}")
}

/// The commands that create a key.
fn fill(kind: &str, key: &str, elements: u32) -> Vec<String> {
    let (command, element): (_, fn(u32) -> String) = match kind {
        "string" => {
            return vec![format!("SET {key} {}", "s".repeat((elements * STRING_BYTES) as usize))];
        }
        "stream" => return stream(key, elements),
        "json" => return vec![format!("JSON.SET {key} $ {}", document(elements))],
        "hash" => ("HSET", |it| format!("{} {VALUE}", member(it))),
        "set" => ("SADD", member),
        "list" => ("RPUSH", member),
        "bloom" => ("BF.MADD", member),
        "zset" => ("ZADD", |it| format!("{it} {}", member(it))),
        "lex" => ("ZADD", |it| format!("0 {}", member(it))),
        // A grid whose points are about 1 km apart.
        "geo" => ("GEOADD", |it| {
            format!("13.{:02} {}.{:02} {}", it % 100, 40 + it / 10_000, it / 100 % 100, member(it))
        }),
        _ => ("PFADD", member),
    };
    let all = Vec::from_iter((0..elements).map(element));
    all.chunks(1000).map(|some| format!("{command} {key} {}", some.join(" "))).collect()
}

/// A stream whose entries are all pending for one consumer.
fn stream(key: &str, entries: u32) -> Vec<String> {
    let mut commands = vec!["MULTI".to_owned()];
    commands.extend((0..entries).map(|it| format!("XADD {key} {it}-1 field {VALUE}")));
    commands.extend(["EXEC".to_owned(), format!("XGROUP CREATE {key} g 0")]);
    commands.push(format!("XREADGROUP GROUP g c COUNT {entries} STREAMS {key} >"));
    commands
}

fn document(elements: u32) -> String {
    let numbers = Vec::from_iter((0..elements).map(|it| it.to_string())).join(",");
    format!(r#"{{"array":[{numbers}],"number":1,"text":"t","flag":true,"object":{{"a":1,"b":2}}}}"#)
}

fn send(connection: &mut Connection, lines: &[String]) -> io::Result<()> {
    for some in lines.chunks(1000) {
        connection.send_lines(&Vec::from_iter(some.iter().map(String::as_str)))?;
        for line in some {
            if let Value::Error(error) = connection.receive()?
                && !error.contains("unknown command")
            {
                return Err(io::Error::other(format!("`{line:.60}` failed: {error}")));
            }
        }
    }
    Ok(())
}
