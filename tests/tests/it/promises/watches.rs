//! A transaction does not commit after another client has seen its watched key expire.

use crate::support::{ask, check, neokv, until};

#[test]
fn a_watch_breaks_if_its_key_or_a_field_expires_during_the_transaction() {
    let until_go = "repeat for i = 1, 2e5 do end until redis.call('publish', 'go', '') > 0";
    let cases = [("SET k v PX 500", "GET k"), ("HSETEX k PX 500 FIELDS 1 f v", "HGET k f")];
    for (write, read) in cases {
        let server = neokv(&[]);
        let (mut client, mut reader) = (server.connect().unwrap(), server.connect().unwrap());
        check(&mut client, &[("HSET k other v", "1"), ("WATCH unchanged", "OK")]);
        ask(&mut client, write);
        check(&mut client, &[("WATCH k", "OK"), ("MULTI", "OK")]);
        client.call(&["EVAL", until_go, "0"]).unwrap();
        check(&mut client, &[("SET done 1", "QUEUED")]);
        let exec = std::thread::spawn(move || client.words("EXEC").map(|_| client));
        until("the deadline has passed", || ask(&mut reader, read) == "nil");
        check(&mut reader, &[("GET done", "nil")]);
        ask(&mut reader, "SUBSCRIBE go");
        check(&mut exec.join().unwrap().unwrap(), &[("GET done", "nil")]);
    }
}
