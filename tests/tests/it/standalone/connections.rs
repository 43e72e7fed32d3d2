//! Connections: order, limits, authentication, hostile and slow clients, over real sockets.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use bytes::BytesMut;
use neokv_resp::client::{Value, encode_command};
use neokv_tests::client::Connection;
use neokv_tests::process::Server;

use super::expect;
use crate::support::{ask, socket, text, until};

/// Everything until the server closes the connection.
fn read_to_end(stream: &mut TcpStream) -> String {
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).unwrap();
    String::from_utf8(bytes).unwrap()
}

/// Commands as arrays, one after the other; words are separated by blanks.
fn commands(lines: &[&str]) -> BytesMut {
    let mut out = BytesMut::new();
    for line in lines {
        encode_command(&line.split(' ').collect::<Vec<_>>(), &mut out);
    }
    out
}

/// Writes, reads, refusals and session commands in one pipeline, with their replies.
const MIXED: [(&str, &str); 16] = [
    ("SET a 1", "+OK\r\n"),
    ("INCR a", ":2\r\n"),
    ("GET a", "$1\r\n2\r\n"),
    ("LPUSH a x", "-WRONGTYPE Operation against a key holding the wrong kind of value\r\n"),
    ("INCR a", ":3\r\n"),
    ("GET", "-ERR wrong number of arguments for 'get' command\r\n"),
    ("INCR a", ":4\r\n"),
    ("PING", "+PONG\r\n"),
    ("NOSUCH x", "-ERR unknown command 'NOSUCH', with args beginning with: 'x' \r\n"),
    ("RPUSH l 1 2 3", ":3\r\n"),
    ("LRANGE l 0 -1", "*3\r\n$1\r\n1\r\n$1\r\n2\r\n$1\r\n3\r\n"),
    ("RPOP l", "$1\r\n3\r\n"),
    ("DEL a l", ":2\r\n"),
    ("EXISTS a l", ":0\r\n"),
    ("GET a", "$-1\r\n"),
    ("ECHO end", "$3\r\nend\r\n"),
];

fn mixed() -> (BytesMut, String) {
    let lines: Vec<&str> = MIXED.iter().map(|(line, _)| *line).collect();
    (commands(&lines), MIXED.iter().map(|(_, reply)| *reply).collect())
}

#[test]
fn a_mixed_pipeline_answers_in_order() {
    let server = Server::neokv(&[]).unwrap();
    let (bytes, replies) = mixed();
    let mut stream = socket(server.port());
    stream.write_all(&bytes).unwrap();
    expect(&mut stream, &replies);
    // The same bytes one by one.
    for byte in &bytes[..] {
        stream.write_all(&[*byte]).unwrap();
    }
    expect(&mut stream, &replies);
}

/// Short ranges are read on the connection's thread, long ones on the blocking pool. Their replies
/// keep the order of the commands, and each read sees the writes before it.
#[test]
fn short_and_long_ranges_answer_in_order() {
    let server = Server::neokv(&[]).unwrap();
    let mut stream = socket(server.port());
    let elements: Vec<String> = (0..5000).map(|n| format!("element-{n}")).collect();
    let array = |elements: &[String]| {
        let strings: String = elements.iter().map(|e| format!("${}\r\n{e}\r\n", e.len())).collect();
        format!("*{}\r\n{strings}", elements.len())
    };
    let push = format!("RPUSH long {}", elements.join(" "));
    let mut lines = vec![push.as_str()];
    let mut replies = ":5000\r\n".to_owned();
    for _ in 0..30 {
        lines.extend([
            "LRANGE long 0 2",
            "LRANGE long 0 -1",
            "LRANGE long -600 -1",
            "RPUSH short x",
            "LRANGE short 0 0",
        ]);
        lines.extend(["SADD set m", "SMEMBERS set", "DEL short"]);
        replies += &array(&elements[..3]);
        replies += &array(&elements);
        replies += &array(&elements[4400..]);
        replies += ":1\r\n*1\r\n$1\r\nx\r\n";
        replies += if replies.contains("*1\r\n$1\r\nm") { ":0\r\n" } else { ":1\r\n" };
        replies += "*1\r\n$1\r\nm\r\n:1\r\n";
    }
    let bytes = commands(&lines);
    let mut sender = stream.try_clone().unwrap();
    let sending = std::thread::spawn(move || sender.write_all(&bytes).unwrap());
    expect(&mut stream, &replies);
    sending.join().unwrap();
}

#[test]
fn commands_before_the_end_of_a_stream_are_answered() {
    let server = Server::neokv(&[]).unwrap();
    let (bytes, replies) = mixed();
    let mut stream = socket(server.port());
    stream.write_all(&bytes).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    assert_eq!(read_to_end(&mut stream), replies);
}

#[test]
fn a_client_that_does_not_wait_for_replies_keeps_its_writes_behind_a_slow_script() {
    let server = Server::neokv(&[]).unwrap();
    let mut slow = server.connect().unwrap();
    slow.send(&["EVAL", "while true do end", "1", "k"]).unwrap();
    std::thread::sleep(Duration::from_millis(100));
    let mut silent = socket(server.port());
    silent.write_all(b"CLIENT REPLY OFF\r\nSET silent 1\r\nSET silent 2\r\n").unwrap();
    let mut hasty = socket(server.port());
    hasty.write_all(b"SET hasty 1\r\nSET hasty 2\r\n").unwrap();
    drop(hasty);
    // Without replies, even a late close is no timeout.
    std::thread::sleep(Duration::from_millis(300));
    drop(silent);
    // By the wall clock. On a busy machine, a script that counts its CPU time would outlast the
    // write timeout, at which any write is refused.
    std::thread::sleep(Duration::from_millis(1100));
    let mut killer = server.connect().unwrap();
    until("the script is killed", || ask(&mut killer, "SCRIPT KILL") == "OK");
    assert!(slow.receive().unwrap().is_error());
    until("both clients' writes", || ask(&mut slow, "MGET silent hasty") == r#"["2" "2"]"#);
}

#[test]
fn quit_and_protocol_errors_close_after_the_replies_so_far() {
    let server = Server::neokv(&[]).unwrap();
    for (sent, expected) in [
        ("SET a 1\r\nQUIT\r\nSET a 2\r\n", "+OK\r\n+OK\r\n"),
        ("SET a 1\r\n*1\r\nx\r\n", "+OK\r\n-ERR Protocol error: expected '$', got 'x'\r\n"),
        ("GET a\r\n*x\r\n", "$1\r\n1\r\n-ERR Protocol error: invalid multibulk length\r\n"),
        ("set a \"b\r\n", "-ERR Protocol error: unbalanced quotes in request\r\n"),
    ] {
        let mut stream = socket(server.port());
        stream.write_all(sent.as_bytes()).unwrap();
        assert_eq!(read_to_end(&mut stream), expected, "{sent:?}");
    }
    let mut client = server.connect().unwrap();
    assert_eq!(
        client.words("GET a").unwrap(),
        Value::Bulk("1".into()),
        "nothing after QUIT is run"
    );
}

#[test]
fn resp3_is_spoken_after_hello() {
    let server = Server::neokv(&[]).unwrap();
    let mut client = server.connect().unwrap();
    let Value::Map(fields) = client.words("HELLO 3 SETNAME worker").unwrap() else {
        panic!("expected a map")
    };
    let field = |name: &str| {
        fields.iter().find(|(field, _)| field.as_text() == Some(name)).map(|(_, value)| value)
    };
    assert_eq!(field("proto"), Some(&Value::Integer(3)));
    assert_eq!(field("server"), Some(&Value::Bulk("redis".into())));
    assert_eq!(client.words("GET nothing").unwrap(), Value::Null);
    assert_eq!(client.words("SADD s 1").unwrap(), Value::Integer(1));
    assert_eq!(client.words("SMEMBERS s").unwrap(), Value::Set(vec![Value::Bulk("1".into())]));
    assert_eq!(client.words("ZADD z 1.5 m").unwrap(), Value::Integer(1));
    assert_eq!(client.words("ZSCORE z m").unwrap(), Value::Double("1.5".into()));
    assert_eq!(client.words("CLIENT GETNAME").unwrap(), Value::Bulk("worker".into()));
    assert_eq!(client.words("RESET").unwrap(), Value::Simple("RESET".into()));
    assert_eq!(client.words("GET nothing").unwrap(), Value::Nil);
    assert_eq!(client.words("CLIENT GETNAME").unwrap(), Value::Nil);
}

/// Replies of `redis-server` 7.0.15 to commands about the connection, byte for byte. `{}` is the
/// client's id.
const CONNECTION: &[(&str, &str)] = &[
    ("PING", "+PONG"),
    ("PING a", "$1 a"),
    ("PING a b", "-ERR wrong number of arguments for 'ping' command"),
    ("ECHO", "-ERR wrong number of arguments for 'echo' command"),
    ("SELECT 0", "+OK"),
    ("SELECT 16", "-ERR DB index is out of range"),
    ("SELECT -1", "-ERR DB index is out of range"),
    ("SELECT x", "-ERR value is not an integer or out of range"),
    (
        "SELECT 99999999999999",
        "-ERR value is out of range, value must between -2147483648 and 2147483647",
    ),
    ("TIME x", "-ERR wrong number of arguments for 'time' command"),
    ("RESET x", "-ERR wrong number of arguments for 'reset' command"),
    ("HELLO 4", "-NOPROTO unsupported protocol version"),
    ("HELLO x", "-ERR Protocol version is not an integer or out of range"),
    ("HELLO 3 AUTH", "-ERR Syntax error in HELLO option 'AUTH'"),
    ("HELLO 3 FOO", "-ERR Syntax error in HELLO option 'FOO'"),
    ("HELLO 3 SETNAME", "-ERR Syntax error in HELLO option 'SETNAME'"),
    (
        "HELLO 3 SETNAME \u{7f}",
        "-ERR Client names cannot contain spaces, newlines or special characters.",
    ),
    ("HELLO 2 AUTH foo x", "-WRONGPASS invalid username-password pair or user is disabled."),
    (
        "HELLO 2 AUTH default x",
        "*14 $6 server $5 redis $7 version $5 7.2.4 $5 proto :2 $2 id :{} $4 mode $10 standalone \
         $4 role $6 master $7 modules *3 \
         *8 $4 name $6 ReJSON $3 ver :80004 $4 path $0  $4 args *0 \
         *8 $4 name $6 search $3 ver :80004 $4 path $0  $4 args *0 \
         *8 $4 name $2 bf $3 ver :80004 $4 path $0  $4 args *0",
    ),
    ("AUTH default x", "+OK"),
    ("AUTH foo x", "-WRONGPASS invalid username-password pair or user is disabled."),
    ("AUTH a b c", "-ERR syntax error"),
    ("AUTH", "-ERR wrong number of arguments for 'auth' command"),
    ("CLIENT", "-ERR wrong number of arguments for 'client' command"),
    ("CLIENT FOO", "-ERR unknown subcommand 'FOO'. Try CLIENT HELP."),
    ("CLIENT ID", ":{}"),
    ("CLIENT ID x", "-ERR wrong number of arguments for 'client|id' command"),
    ("CLIENT GETNAME", "$-1"),
    ("CLIENT SETNAME foo", "+OK"),
    ("CLIENT GETNAME", "$3 foo"),
    (
        "CLIENT SETNAME a\nb",
        "-ERR Client names cannot contain spaces, newlines or special characters.",
    ),
    ("CLIENT SETNAME", "-ERR wrong number of arguments for 'client|setname' command"),
    ("CLIENT SETNAME ", "+OK"),
    ("CLIENT GETNAME", "$-1"),
    ("CLIENT LIST TYPE foo", "-ERR Unknown client type 'foo'"),
    ("CLIENT LIST TYPE pubsub", "$0 "),
    ("CLIENT LIST ID 98765", "$0 "),
    ("CLIENT LIST ID x", "-ERR Invalid client ID"),
    ("CLIENT LIST ID", "-ERR syntax error"),
    ("CLIENT LIST FOO", "-ERR syntax error"),
    ("CLIENT NO-EVICT on", "+OK"),
    ("CLIENT NO-EVICT x", "-ERR syntax error"),
    ("CLIENT TRACKING off", "+OK"),
    ("CLIENT TRACKING x", "-ERR syntax error"),
    ("CLIENT TRACKINGINFO", "*6 $5 flags *1 $3 off $8 redirect :-1 $8 prefixes *0"),
    ("CLIENT GETREDIR", ":-1"),
    ("CLIENT UNBLOCK 5", ":0"),
    ("CLIENT UNBLOCK x", "-ERR value is not an integer or out of range"),
    ("CLIENT UNBLOCK 5 foo", "-ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"),
    ("CLIENT REPLY foo", "-ERR syntax error"),
    ("CLIENT REPLY on", "+OK"),
    ("CLIENT KILL 1.2.3.4:5", "-ERR No such client"),
    ("CLIENT KILL ID 98765", ":0"),
    ("CLIENT KILL ID x", "-ERR syntax error: client-id should be greater than 0"),
    ("CLIENT KILL ID 0", "-ERR client-id should be greater than 0"),
    ("CLIENT KILL FOO x", "-ERR syntax error"),
    ("CLIENT KILL TYPE x", "-ERR Unknown client type 'x'"),
    ("CLIENT KILL TYPE pubsub", ":0"),
    ("CLIENT KILL USER foo", "-ERR No such user 'foo'"),
    ("CLIENT KILL USER default SKIPME foo", "-ERR syntax error"),
    ("CLIENT KILL SKIPME", "-ERR No such client"),
    ("CLIENT KILL", "-ERR wrong number of arguments for 'client|kill' command"),
    ("CLIENT KILL ADDR 1.2.3.4:5 LADDR 1.2.3.4:5", ":0"),
    ("CLIENT SETINFO lib-name x", "+OK"),
    ("RESET", "+RESET"),
    ("QUIT x", "+OK"),
];

#[test]
fn connection_commands_answer_as_redis_does() {
    let server = Server::neokv(&[]).unwrap();
    let mut stream = socket(server.port());
    for (command, reply) in CONNECTION {
        stream.write_all(&commands(&[command])).unwrap();
        // In the table, a blank stands for a line end inside a reply of several lines.
        let one_line = matches!(reply.as_bytes().first(), Some(b'+' | b'-' | b':'));
        let lines = if one_line { (*reply).to_owned() } else { reply.replace(' ', "\r\n") };
        expect(&mut stream, &format!("{}\r\n", lines.replace("{}", "1")));
    }
    assert_eq!(read_to_end(&mut stream), "");
}

#[test]
fn nothing_is_done_without_the_password() {
    let server = Server::neokv(&["--requirepass", "secret"]).unwrap();
    let mut client = server.connect().unwrap();
    let refused = Value::Error("NOAUTH Authentication required.".into());
    assert_eq!(client.words("SET a 1").unwrap(), refused);
    assert_eq!(client.words("PING").unwrap(), refused);
    assert!(text(&client.words("HELLO 3").unwrap()).starts_with("NOAUTH HELLO must be called"));
    let wrong =
        Value::Error("WRONGPASS invalid username-password pair or user is disabled.".into());
    assert_eq!(client.words("AUTH wrong").unwrap(), wrong);
    assert_eq!(client.words("AUTH other secret").unwrap(), wrong);
    // In one pipeline, the commands behind AUTH are allowed.
    client.send_lines(&["GET a", "AUTH secret", "SET a 1", "GET a"]).unwrap();
    let replies: Vec<_> = (0..4).filter_map(|_| client.receive().ok()).collect();
    let ok = Value::Simple("OK".into());
    assert_eq!(replies, [refused.clone(), ok.clone(), ok, Value::Bulk("1".into())]);
    client.words("RESET").unwrap();
    assert_eq!(client.words("GET a").unwrap(), refused, "RESET logs out");
    assert!(matches!(client.words("HELLO 3 AUTH default secret").unwrap(), Value::Map(_)));
    assert_eq!(client.words("GET a").unwrap(), Value::Bulk("1".into()));
}

#[test]
fn an_unauthenticated_client_cannot_make_the_server_buffer_much() {
    let server = Server::neokv(&["--requirepass", "secret"]).unwrap();
    for (sent, error) in [
        ("*11\r\n", "unauthenticated multibulk length"),
        ("*2\r\n$4\r\nECHO\r\n$16385\r\n", "unauthenticated bulk length"),
    ] {
        let mut stream = socket(server.port());
        stream.write_all(sent.as_bytes()).unwrap();
        assert_eq!(read_to_end(&mut stream), format!("-ERR Protocol error: {error}\r\n"));
    }
}

#[test]
fn one_connection_too_many_is_told_so() {
    let server = Server::neokv(&["--maxclients", "2"]).unwrap();
    let mut first = server.connect().unwrap();
    let mut second = server.connect().unwrap();
    assert_eq!(first.words("PING").unwrap(), Value::Simple("PONG".into()));
    assert_eq!(second.words("PING").unwrap(), Value::Simple("PONG".into()));
    assert_eq!(read_to_end(&mut socket(server.port())), "-ERR max number of clients reached\r\n");
    assert_eq!(second.words("QUIT").unwrap(), Value::Simple("OK".into()));
    assert_eq!(second.receive().ok(), None);
    // The place is free when the server has noticed the end; then its list is shorter.
    while text(&first.words("CLIENT LIST").unwrap()).lines().count() > 1 {}
    assert_eq!(server.connect().unwrap().words("PING").unwrap(), Value::Simple("PONG".into()));
}

#[test]
fn idle_connections_are_closed_where_that_is_wanted() {
    let server = Server::neokv(&["--timeout", "1"]).unwrap();
    let mut idle = server.connect().unwrap();
    assert_eq!(idle.words("PING").unwrap(), Value::Simple("PONG".into()));
    assert_eq!(idle.receive().ok(), None);
}

#[test]
fn a_killed_connection_ends_and_others_go_on() {
    let server = Server::neokv(&[]).unwrap();
    let mut one = server.connect().unwrap();
    let mut other = server.connect().unwrap();
    let Value::Integer(id) = one.words("CLIENT ID").unwrap() else { panic!("expected an id") };
    assert_eq!(other.words("CLIENT KILL ID 999").unwrap(), Value::Integer(0));
    assert_eq!(other.words(&format!("CLIENT KILL ID {id}")).unwrap(), Value::Integer(1));
    assert_eq!(one.receive().ok(), None);
    assert_eq!(other.words("PING").unwrap(), Value::Simple("PONG".into()));
    let list = other.words("CLIENT LIST").unwrap();
    assert!(text(&list).contains(" cmd=client|list "), "{list:?}");
    other.send_lines(&["CLIENT KILL TYPE normal SKIPME no", "PING"]).unwrap();
    assert_eq!((other.receive().ok(), other.receive().ok()), (Some(Value::Integer(1)), None));
}

#[test]
fn a_killed_connection_runs_no_further_command() {
    let server = Server::neokv(&[]).unwrap();
    let (mut one, mut other) = (server.connect().unwrap(), server.connect().unwrap());
    let Value::Integer(id) = one.words("CLIENT ID").unwrap() else { panic!("expected an id") };
    let counted = |client: &mut Connection| match client.words("INCRBY n 0").unwrap() {
        Value::Integer(n) => n,
        unexpected => panic!("{unexpected:?}"),
    };
    // A command about the connection makes each write an entry of its own, which a read would not.
    one.send_lines(&["INCR n", "CLIENT ID"].repeat(20_000)).unwrap();
    while counted(&mut other) == 0 {}
    let kill = format!("CLIENT KILL ID {id}");
    assert_eq!(other.words(&kill).unwrap(), Value::Integer(1));
    let at_kill = counted(&mut other);
    assert_eq!(other.words(&kill).unwrap(), Value::Integer(0), "once is enough");
    assert!(!text(&other.words("CLIENT LIST").unwrap()).contains(&format!("id={id} ")));
    while one.receive().is_ok() {}
    let in_the_end = counted(&mut other);
    assert!(
        in_the_end <= at_kill + 1,
        "{in_the_end} after {at_kill}: only what was in the log already"
    );
    assert!(in_the_end < 20_000, "all of it had been run: nothing is shown");
}

#[test]
fn an_unauthenticated_client_that_reads_nothing_is_closed() {
    let server = Server::neokv(&["--requirepass", "secret"]).unwrap();
    let mut stream = socket(server.port());
    let pings = b"PING\r\n".repeat(100_000);
    // 34 bytes of refusal for every 6: the sockets are full before all is sent.
    let ended = (0..200).any(|_| stream.write_all(&pings).is_err());
    assert!(ended, "the server took 120 MB from a stranger");
}

#[test]
fn replies_can_be_switched_off() {
    let server = Server::neokv(&[]).unwrap();
    let mut client = server.connect().unwrap();
    client
        .send_lines(&[
            "CLIENT REPLY OFF",
            "SET a 1",
            "INCR a",
            "GET a",
            "NOSUCH",
            "CLIENT REPLY ON",
        ])
        .unwrap();
    assert_eq!(client.receive().unwrap(), Value::Simple("OK".into()));
    client
        .send_lines(&[
            "CLIENT REPLY SKIP",
            "INCR a",
            "INCR a",
            "CLIENT REPLY SKIP",
            "GET a",
            "PING",
        ])
        .unwrap();
    assert_eq!(client.receive().unwrap(), Value::Integer(4));
    assert_eq!(client.receive().unwrap(), Value::Simple("PONG".into()));
    client.send_lines(&["CLIENT REPLY SKIP", "RESET", "PING"]).unwrap();
    assert_eq!(
        client.receive().ok(),
        Some(Value::Simple("PONG".into())),
        "RESET does not undo the SKIP before it"
    );
    for silence in ["OFF", "SKIP"] {
        let mut stream = socket(server.port());
        stream
            .write_all(format!("PING\r\nCLIENT REPLY {silence}\r\n*1\r\nx\r\n").as_bytes())
            .unwrap();
        assert_eq!(read_to_end(&mut stream), "+PONG\r\n", "{silence}");
    }
}

#[test]
fn cluster_mode_wants_keys_of_one_slot() {
    let server = Server::neokv(&["--cluster-mode"]).unwrap();
    let mut client = server.connect().unwrap();
    let crossslot = Value::Error("CROSSSLOT Keys in request don't hash to the same slot".into());
    client
        .send_lines(&[
            "SET {a}1 x",
            "MSET {a}1 y b z",
            "MGET {a}1 {a}2",
            "MGET {a}1 b",
            "DEL {a}1 {a}2 {a}3",
        ])
        .unwrap();
    assert_eq!(client.receive().unwrap(), Value::Simple("OK".into()));
    assert_eq!(client.receive().unwrap(), crossslot.clone());
    assert_eq!(client.receive().unwrap(), Value::Array(vec![Value::Bulk("x".into()), Value::Nil]));
    assert_eq!(client.receive().unwrap(), crossslot);
    assert_eq!(client.receive().unwrap(), Value::Integer(1));
}

#[test]
fn big_arguments_arrive_whole() {
    let server = Server::neokv(&[]).unwrap();
    let value: String = (0..3_000_000u32)
        .map(|number| char::from(b'a' + u8::try_from(number % 23).unwrap()))
        .collect();
    let mut stream = socket(server.port());
    let mut bytes = BytesMut::new();
    encode_command(&["SET", "big", &value], &mut bytes);
    encode_command(&["GET", "big"], &mut bytes);
    for piece in bytes.chunks(7_919) {
        stream.write_all(piece).unwrap();
    }
    expect(&mut stream, &format!("+OK\r\n$3000000\r\n{value}\r\n"));
}

/// Many client libraries send a whole pipeline before they read the first reply. More replies than
/// the kernel's buffers hold must not stop the server from reading on.
#[test]
fn a_client_may_send_everything_before_it_reads() {
    let server = Server::neokv(&[]).unwrap();
    let value = "v".repeat(64 << 10);
    server.connect().unwrap().words(&format!("SET k {value}")).unwrap();
    let (mut client, padding) = (server.connect().unwrap(), "p".repeat(16 << 10));
    const ROUNDS: usize = 800;
    for _ in 0..ROUNDS {
        client.send_lines(&["GET k", &format!("ECHO {padding}")]).unwrap();
    }
    for (number, expected) in [&value, &padding].repeat(ROUNDS).into_iter().enumerate() {
        assert!(client.receive().unwrap().as_text() == Some(expected), "reply {number}");
    }
}

/// The buffered bytes of every connection but the caller's.
fn buffered(watcher: &mut Connection) -> Vec<usize> {
    let list = watcher.words("CLIENT LIST").unwrap();
    let others = text(&list).lines().filter(|line| !line.contains(" cmd=client|list "));
    let total =
        |line: &str| line.split(' ').find_map(|field| field.strip_prefix("tot-mem=")?.parse().ok());
    others.map(|line| total(line).unwrap()).collect()
}

#[test]
fn a_client_that_never_reads_costs_little() {
    let server = Server::neokv(&[]).unwrap();
    let mut watcher = server.connect().unwrap();
    watcher.words(&format!("SET k {}", "v".repeat(1 << 20))).unwrap();
    let mut stream = socket(server.port());
    // 200 MB of replies: no kernel buffers that much for one socket.
    stream.write_all(&commands(&["GET k"; 200])).unwrap();
    let held = loop {
        match buffered(&mut watcher)[..] {
            [bytes] if bytes > 100_000 => break bytes,
            _ => {}
        }
    };
    assert!(held < 2 << 20, "{held} bytes");
    assert_eq!(watcher.words("PING").unwrap(), Value::Simple("PONG".into()));
}

#[test]
fn a_client_that_sends_without_reading_is_closed_at_the_limit() {
    let server = Server::neokv(&["--client-output-buffer-limit", "1mb"]).unwrap();
    let mut watcher = server.connect().unwrap();
    let mut stream = socket(server.port());
    let request = commands(&[&format!("ECHO {}", "v".repeat(64 << 10))]);
    // Far more than the kernel's buffers hold. The server closes before all is sent; the sender may
    // or may not notice.
    for _ in 0..2000 {
        if stream.write_all(&request).is_err() {
            break;
        }
    }
    while !buffered(&mut watcher).is_empty() {}
    assert!(text(&watcher.words("INFO clients").unwrap()).contains("connected_clients:1\r\n"));
}

/// A slow reader gets all replies, although together they are far larger than the limit.
#[test]
fn a_slow_reader_is_waited_for() {
    let server = Server::neokv(&["--client-output-buffer-limit", "4mb"]).unwrap();
    let value = "v".repeat(1 << 20);
    server.connect().unwrap().words(&format!("SET k {value}")).unwrap();
    let mut stream = socket(server.port());
    const ROUNDS: usize = 40;
    stream.write_all(&commands(&["GET k"; ROUNDS])).unwrap();
    let reply = format!("$1048576\r\n{value}\r\n");
    for _ in 0..ROUNDS {
        expect(&mut stream, &reply);
    }
}

#[test]
fn calls_are_counted() {
    let server = Server::neokv(&[]).unwrap();
    let mut client = server.connect().unwrap();
    client.send_lines(&["SET a x", "GET a", "GET a", "INCR a", "GET", "SET b 1"]).unwrap();
    for _ in 0..6 {
        client.receive().unwrap();
    }
    let stats = client.words("INFO commandstats").unwrap();
    let line = |name: &str| {
        let found = text(&stats)
            .lines()
            .find(|line| line.starts_with(&format!("cmdstat_{name}:")))
            .map(str::to_owned);
        found.unwrap_or_else(|| panic!("no {name} in {stats:?}"))
    };
    assert!(
        line("get").contains("calls=2,") && line("get").contains("rejected_calls=1,"),
        "{}",
        line("get")
    );
    assert!(line("set").contains("calls=2,"), "{}", line("set"));
    assert!(
        line("incr").contains("calls=1,") && line("incr").contains("failed_calls=1"),
        "{}",
        line("incr")
    );
}
