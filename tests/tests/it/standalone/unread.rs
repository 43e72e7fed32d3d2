//! Clients that ask for large replies, and do not read them.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use neokv_tests::process::Server;

use crate::support::{ask, info, until};

const CLIENTS: usize = 100;
const PAIRS: usize = 300;
const VALUE_BYTES: usize = 200_000;

/// Each client sends `INCR` and this read of the key `big` in turn. Over TCP their replies would
/// exhaust the machine's buffers.
fn only_a_few_replies_are_made_ahead(read: &str) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("socket");
    let server = Server::neokv(&["--unixsocket", path.to_str().unwrap()]).unwrap();
    let mut watcher = server.connect().unwrap();
    let value = "v".repeat(VALUE_BYTES);
    assert_eq!(ask(&mut watcher, &format!("SET big {value}")), "OK");
    let mut clients = Vec::new();
    for client in 0..CLIENTS {
        let mut stream = UnixStream::connect(&path).unwrap();
        stream.write_all(format!("INCR n{client}\r\n{read}\r\n").repeat(PAIRS).as_bytes()).unwrap();
        clients.push(stream);
    }
    for client in 0..CLIENTS {
        let mut count = || ask(&mut watcher, &format!("INCRBY n{client} 0")).parse::<usize>();
        until("its first commit", || count().unwrap() > 0);
        let count = count().unwrap();
        assert!(count < 20, "{count} replies were made for client {client}");
    }
    assert_eq!(info(&mut watcher, "clients", "connected_clients"), CLIENTS as u64 + 1);

    // A client that reads after all gets everything, in order.
    for count in 1..=PAIRS {
        let expected = format!(":{count}\r\n${VALUE_BYTES}\r\n{value}\r\n");
        let mut received = vec![0; expected.len()];
        clients[0].read_exact(&mut received).unwrap();
        assert!(received == expected.as_bytes(), "pair {count}");
    }
}

#[test]
fn reads_between_writes_wait_for_their_client() {
    only_a_few_replies_are_made_ahead("GET big");
}

#[test]
fn scripts_wait_for_their_client() {
    only_a_few_replies_are_made_ahead("EVAL \"return redis.call('GET', KEYS[1])\" 1 big");
}

#[test]
fn reads_that_wait_for_their_client_do_not_hold_up_swapdb() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("socket");
    let mut server = Server::neokv(&["--unixsocket", path.to_str().unwrap()]).unwrap();
    let value = "v".repeat(VALUE_BYTES);
    assert_eq!(ask(&mut server.connect().unwrap(), &format!("SET big {value}")), "OK");
    // The first read misses then, so the others wait with it.
    server.terminate().unwrap();
    server.restart().unwrap();
    let mut client = UnixStream::connect(&path).unwrap();
    client.write_all("GET big\r\n".repeat(PAIRS).as_bytes()).unwrap();
    client.read_exact(&mut [0]).unwrap();
    assert_eq!(ask(&mut server.connect().unwrap(), "SWAPDB 0 1"), "OK");

    client.write_all(b"QUIT\r\n").unwrap();
    let mut replies = String::new();
    client.read_to_string(&mut replies).unwrap();
    assert!(replies.ends_with("$-1\r\n+OK\r\n"), "the last read sees the other database");
    assert_eq!(replies.matches('$').count(), PAIRS - 1);
}
