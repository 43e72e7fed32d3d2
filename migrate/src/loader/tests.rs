//! The names of temporary keys, and their claims.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::TcpListener;
use std::time::Duration;

use neokv_encoding::slot::slot_of;

use super::Output;
use super::temporary::temporary_name;
use crate::redis::Credentials;
use crate::sender::{Sender, Stores};

#[test]
fn a_temporary_name_is_in_the_slot_of_its_key() {
    for key in ["", "plain", "{tag}ged", "}{", "a{}b"].map(str::as_bytes) {
        assert_eq!(slot_of(&temporary_name(key)), slot_of(key));
    }
    assert_ne!(temporary_name(b"{a}1"), temporary_name(b"{a}2"));
}

/// The replies are scripted, because a real server cannot be made to hold back one command.
#[test]
fn a_piece_that_was_in_flight_when_its_claim_was_lost_stops_both_imports() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = std::thread::spawn(move || {
        let (mut client, _) = listener.accept().unwrap();
        let (ours, theirs) = (":1\r\n$2\r\n:a\r\n", ":1\r\n$2\r\n:b\r\n");
        write!(client, "+PONG\r\n{ours}+OK\r\n{theirs}:0\r\n:1\r\n").unwrap();
        std::io::read_to_string(client).unwrap()
    });
    let stores = Stores::at(vec![address], Credentials::default(), Duration::from_secs(60));
    let (sender, queue) = (Sender::new(&stores), std::sync::mpsc::sync_channel(0).0);
    let mut output =
        Output { sender, queue, batches: BTreeMap::new(), kept: 0, is_unclaimed: false };
    let claim = [temporary_name(b"big"), b":a".to_vec()].concat();
    let error = output.call_claimed(0, b"big", Some(&claim), &[b"RESTORE"]).unwrap_err();
    assert!(error.why().contains("another import"), "{error:?}");
    drop(output);
    let sent = server.join().unwrap();
    let last = sent.rsplit('*').next().unwrap();
    assert!(sent.contains("RESTORE") && last.contains("DEL") && last.contains(":claim"), "{sent}");
}
