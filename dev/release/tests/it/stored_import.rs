//! An import that a released `neoctl` has begun goes on from its position keys.
//!
//! The sample has the target's directory, and the file of the Redis that it was following.

use std::process::Command;
use std::time::{Duration, Instant};

use neokv_tests::migration::Tool;
use neokv_tests::process::{Server, built_binary};

use crate::stored_data::{check_keys, unpack};

#[test]
fn an_import_of_format_8_resumes_without_a_full_copy() {
    let (dir, expected) = unpack("format-8-8b3cbfa-import");
    let source = dir.path().join("source");
    let redis = Server::redis(&["--dir", source.to_str().unwrap()]).unwrap();
    let target = Server::neokv_in(&dir.path().join("data"), &[]).unwrap();
    let mut client = target.connect().unwrap();
    check_keys(|words| client.call(words).unwrap(), &expected);
    // A full copy would delete this key.
    client.call(&["SET", "witness", "1"]).unwrap();
    redis.connect().unwrap().call(&["INCR", "counter"]).unwrap();

    let mut neoctl = Command::new(built_binary("neoctl").unwrap());
    let from = format!("redis://127.0.0.1:{}", redis.port());
    neoctl.arg("--dir").arg(target.data()).args(["import", "--from", &from, "--follow", "-w"]);
    let mut tool = Tool::start(&mut neoctl).unwrap();
    let began = Instant::now();
    while client.call(&["GET", "counter"]).unwrap().as_text() != Some("51") {
        let is_running = !tool.has_succeeded().unwrap();
        assert!(is_running && began.elapsed() < Duration::from_secs(120), "{}", tool.output());
        std::thread::sleep(Duration::from_millis(50));
    }
    assert_eq!(client.call(&["GET", "witness"]).unwrap().as_text(), Some("1"));
}
