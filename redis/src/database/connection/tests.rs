//! Every call gets its own reply, whatever else the node sends.

use tempfile::TempDir;

use crate::{Connection, Database, DatabaseError, Value};

fn open() -> (Database, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    (Database::open(dir.path()).unwrap(), dir)
}

fn show(value: &Value) -> String {
    let all = |parts: &[Value]| Vec::from_iter(parts.iter().map(show)).join(" ");
    match value {
        Value::Array(parts) => format!("[{}]", all(parts)),
        Value::Push(parts) => format!(">[{}]", all(parts)),
        Value::Integer(number) => number.to_string(),
        other => other.as_text().unwrap_or("nil").to_owned(),
    }
}

fn check(connection: &mut Connection, lines: &[(&str, &str)]) {
    for (line, expected) in lines {
        let reply = connection.call(&Vec::from_iter(line.split(' ')));
        assert_eq!(reply.map_or_else(|it| it.to_string(), |it| show(&it)), *expected, "{line}");
    }
}

fn next_message(connection: &mut Connection) -> String {
    show(&connection.receive().unwrap())
}

#[test]
fn several_confirmations_make_one_reply() {
    let (database, _dir) = open();
    check(
        &mut database.connect().unwrap(),
        &[
            ("SUBSCRIBE a b", "[subscribe b 2]"),
            ("PING", "[pong ]"),
            ("PSUBSCRIBE p q", "[psubscribe q 4]"),
            ("SSUBSCRIBE {s}1 {s}2", "[ssubscribe {s}2 2]"),
            ("UNSUBSCRIBE", "[unsubscribe b 2]"),
            ("UNSUBSCRIBE", "[unsubscribe nil 2]"),
            ("PUNSUBSCRIBE q p", "[punsubscribe p 0]"),
            ("SUNSUBSCRIBE", "[sunsubscribe {s}2 0]"),
            ("RPUSH list subscribe a", "2"),
            ("LRANGE list 0 -1", "[subscribe a]"),
        ],
    );
}

#[test]
fn messages_wait_for_receive() {
    let (database, _dir) = open();
    let mut publisher = database.connect().unwrap();
    let mut subscriber = database.connect().unwrap();
    check(&mut subscriber, &[("SUBSCRIBE a", "[subscribe a 1]")]);
    check(&mut publisher, &[("PUBLISH a 1", "1"), ("PUBLISH a 2", "1")]);
    check(&mut subscriber, &[("UNSUBSCRIBE", "[unsubscribe a 0]"), ("PING", "PONG")]);
    assert_eq!(next_message(&mut subscriber), "[message a 1]");
    assert_eq!(next_message(&mut subscriber), "[message a 2]");
}

#[test]
fn pushes_of_resp3_are_no_replies() {
    let (database, _dir) = open();
    let mut writer = database.connect().unwrap();
    let mut reader = database.connect().unwrap();
    reader.call(&["HELLO", "3"]).unwrap();
    check(&mut reader, &[("CLIENT TRACKING ON", "OK"), ("GET k", "nil")]);
    check(&mut writer, &[("SET k v", "OK")]);
    check(&mut reader, &[("GET k", "v"), ("SUBSCRIBE a b", ">[subscribe b 2]")]);
    check(&mut reader, &[("PUBLISH a m", "1"), ("GET k", "v")]);
    assert_eq!(next_message(&mut reader), ">[invalidate [k]]");
    assert_eq!(next_message(&mut reader), ">[message a m]");
}

#[test]
fn lines_of_monitor_are_no_replies() {
    let (database, _dir) = open();
    let mut monitor = database.connect().unwrap();
    check(&mut monitor, &[("MONITOR", "OK")]);
    check(&mut database.connect().unwrap(), &[("ECHO seen", "seen")]);
    check(&mut monitor, &[("PING", "PONG")]);
    assert!(next_message(&mut monitor).ends_with(r#""ECHO" "seen""#));
}

#[test]
fn commands_that_would_leave_a_call_without_its_reply_are_refused() {
    const STAYS_ON: &str = "ERR an embedded connection waits for every reply, so replies stay on";
    let (database, _dir) = open();
    check(
        &mut database.connect().unwrap(),
        &[
            ("REPLCONF rdb-only 1", "OK"),
            ("SYNC", "ERR an embedded connection cannot receive an RDB file; use SAVE"),
            ("CLIENT REPLY OFF", STAYS_ON),
            ("CLIENT REPLY SKIP", STAYS_ON),
            ("CLIENT REPLY ON", "OK"),
            ("PING", "PONG"),
        ],
    );
}

#[test]
fn a_call_that_fails_before_its_reply_ends_the_connection() {
    let (database, _dir) = open();
    let mut connection = database.connect().unwrap();
    connection.call(&["HELLO", "3"]).unwrap();
    connection.call(&["SUBSCRIBE", "a"]).unwrap();
    let message = "m".repeat(1 << 20);
    let failure = (0..40).find_map(|_| connection.call(&["PUBLISH", "a", &message]).err());
    assert!(failure.unwrap().to_string().ends_with("wait for Connection::receive"));
    assert!(matches!(connection.call(&["PING"]), Err(DatabaseError::Io(_))));
    assert!(next_message(&mut connection).starts_with(">[message a m"));
}
