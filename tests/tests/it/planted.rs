//! Would the load of chaos meet a bug? Here it asks a server that has one.
//!
//! The server keeps its keys in memory and does what the checker expects. But now and then it
//! answers with the past, forgets a write, does one twice, or does half of one.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::BytesMut;
use neokv_check::history::{Answer, Command, Operation};
use neokv_check::model::{Model, State};
use neokv_resp::client::{Value, encode_value};
use neokv_tests::chaos::check;
use neokv_tests::client::Connection;

use crate::chaos::recorded;

/// One operation in so many meets the bug, if it is of the right kind.
const SELDOM: u64 = 20;

/// How many operations clients shall ask.
const ENOUGH: u64 = 1_500;

/// How long that may take, on a machine that is busy with other work.
const LONGEST: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    None,
    StaleRead,
    LostWrite,
    DoubledWrite,
    TornWrite,
}

struct Keys {
    bug: Bug,
    asked: u64,
    /// Each as it is, and as it was before the last write.
    states: BTreeMap<String, (State, State)>,
}

impl Keys {
    fn carry_out(&mut self, key: &str, command: &Command) -> Answer {
        self.asked += 1;
        let bug = if self.asked.is_multiple_of(SELDOM) { self.bug } else { Bug::None };
        let (state, before) = self.states.entry(key.to_owned()).or_default();
        if command.is_read() {
            let seen = if bug == Bug::StaleRead { before } else { state };
            return outcome(seen, command).1;
        }
        let (mut next, answer) = outcome(state, command);
        if bug == Bug::DoubledWrite {
            next = outcome(&next, command).0;
        }
        if bug != Bug::LostWrite {
            *before = std::mem::replace(state, next);
        }
        answer
    }

    /// A command on two keys that always hold the same: the first stands for both.
    fn carry_out_on_pair(&mut self, key: &str, command: &Command) -> Value {
        match (command, self.carry_out(key, command)) {
            (Command::Get, answer) => {
                let is_torn = self.bug == Bug::TornWrite && self.asked.is_multiple_of(SELDOM / 4);
                let second = if is_torn { Value::Nil } else { reply(answer.clone()) };
                Value::Array(vec![reply(answer), second])
            }
            (Command::SetIfAbsent(_), answer) => Value::Integer((answer == Answer::Ok).into()),
            (_, Answer::Number(deleted)) => Value::Integer(2 * deleted),
            (_, answer) => reply(answer),
        }
    }
}

/// What a command does now.
fn outcome(state: &State, command: &Command) -> (State, Answer) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    let now = u64::try_from(now).unwrap();
    let operation = Operation {
        process: 0,
        called: now,
        answered: Some(now),
        key: String::new(),
        command: command.clone(),
        answer: Some(Answer::Ok),
    };
    Model::default().outcomes(state, &operation).remove(0)
}

/// The command in the words of Redis.
fn command(words: &[&str]) -> Command {
    let own = |word: &str| word.to_owned();
    match *words {
        ["GET", _] | ["MGET", _, _] => Command::Get,
        ["SET", _, value] | ["MSET", _, value, _, _] => Command::Set(own(value)),
        ["SET", _, value, "NX"] | ["MSETNX", _, value, _, _] => Command::SetIfAbsent(own(value)),
        ["SET", _, value, "PXAT", until] => Command::SetUntil(own(value), until.parse().unwrap()),
        ["GETSET", _, value] => Command::Swap(own(value)),
        ["APPEND", _, text] => Command::Append(own(text)),
        ["DEL", ..] => Command::Del,
        ["PERSIST", _] => Command::Persist,
        ["INCRBY", _, by] => Command::Incr(by.parse().unwrap()),
        ["RPUSH", _, value] => Command::Push(own(value)),
        ["LRANGE", _, "0", "-1"] => Command::Range,
        ["SADD", _, member] => Command::Add(own(member)),
        ["SMEMBERS", _] => Command::Members,
        ["HSET", _, field, value] => Command::SetField(own(field), own(value)),
        ["HGET", _, field] => Command::GetField(own(field)),
        ["HDEL", _, field] => Command::DelField(own(field)),
        ["HGETALL", _] => Command::Fields,
        _ => panic!("{words:?}"),
    }
}

fn reply(answer: Answer) -> Value {
    let bulk = |text: String| Value::Bulk(text.into());
    match answer {
        Answer::Ok => Value::Simple("OK".into()),
        Answer::Nil => Value::Nil,
        Answer::Number(number) => Value::Integer(number),
        Answer::Value(text) => bulk(text),
        Answer::Values(texts) => Value::Array(texts.into_iter().map(bulk).collect()),
        Answer::WrongType => Value::Error("WRONGTYPE".into()),
    }
}

/// The reply to CLUSTER SLOTS of a server that has them all.
fn all_slots(server: SocketAddr) -> Value {
    let host = Value::Bulk(server.ip().to_string().into());
    let leader = Value::Array(vec![host, Value::Integer(server.port().into())]);
    Value::Array(vec![Value::Array(vec![Value::Integer(0), Value::Integer(16_383), leader])])
}

/// Answers one client until it leaves.
fn converse(mut client: Connection, server: SocketAddr, keys: &Mutex<Keys>) {
    while let Ok(Value::Array(words)) = client.receive() {
        let words: Vec<&str> = words.iter().filter_map(Value::as_text).collect();
        let reply = match words[..] {
            ["CLUSTER", "SLOTS"] => all_slots(server),
            [_, key, ..] if key.starts_with('{') => {
                keys.lock().unwrap().carry_out_on_pair(key, &command(&words))
            }
            _ => reply(keys.lock().unwrap().carry_out(words[1], &command(&words))),
        };
        let mut bytes = BytesMut::new();
        encode_value(&reply, &mut bytes);
        if client.send_raw(&bytes).is_err() {
            return;
        }
    }
}

/// Starts a server, which ends with this program.
fn serve(bug: Bug) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let server = listener.local_addr().unwrap();
    let keys = Arc::new(Mutex::new(Keys { bug, asked: 0, states: BTreeMap::new() }));
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let (client, keys) = (Connection::over(client.unwrap()), Arc::clone(&keys));
            // The replies to a pipeline are sent one by one.
            client.socket().set_nodelay(true).unwrap();
            std::thread::spawn(move || converse(client, server, &keys));
        }
    });
    server
}

#[test]
fn the_load_of_chaos_meets_what_is_wrong_with_a_server() {
    for bug in [Bug::None, Bug::StaleRead, Bug::LostWrite, Bug::DoubledWrite, Bug::TornWrite] {
        let history = recorded(serve(bug), |load| {
            let end = Instant::now() + LONGEST;
            while load.counts().answered < ENOUGH && load.is_running() && Instant::now() < end {
                std::thread::sleep(Duration::from_millis(5));
            }
        });
        let found = history.and_then(|history| check(&history, 0)).err().map(|it| it.to_string());
        let expected: &[&str] = match bug {
            Bug::None => &[],
            Bug::TornWrite => &["get was answered Array"],
            // A pipeline may meet the bug before the checker does.
            _ => &["not linearizable", "a pipeline was reordered"],
        };
        let is_named = |why: &String| expected.iter().any(|words| why.contains(words));
        assert!(found.as_ref().map_or(bug == Bug::None, is_named), "{bug:?}: {found:?}");
    }
}
