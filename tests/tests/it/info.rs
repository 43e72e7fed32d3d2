//! INFO as monitoring tools read it.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use neokv_tests::client::Connection;

use crate::support::{check, info, neokv, send, text};

/// The value of each field, by its section and its name.
type Fields = BTreeMap<(String, String), String>;

fn fields(client: &mut Connection) -> Fields {
    let (reply, mut section) = (send(client, "INFO everything"), "");
    let fields = text(&reply).lines().filter_map(|line| {
        section = line.strip_prefix("# ").unwrap_or(section);
        let (name, value) = line.split_once(':')?;
        Some(((section.to_owned(), name.to_owned()), value.to_owned()))
    });
    fields.collect()
}

/// The numbers in a database's line.
fn database(client: &mut Connection, index: u8) -> BTreeMap<String, i64> {
    let line = &fields(client)[&("Keyspace".into(), format!("db{index}"))];
    let pairs = line.split(',').map(|pair| pair.split_once('=').unwrap());
    pairs.map(|(name, value)| (name.to_owned(), value.parse().unwrap())).collect()
}

/// `keys`, `expires` and `expires_exact`.
fn counts(client: &mut Connection, index: u8) -> (i64, i64, u64) {
    let line = database(client, index);
    (line["keys"], line["expires"], info(client, "neokv", "expires_exact"))
}

/// Sends a command so many times, with a number in place of `#`.
fn repeat(client: &mut Connection, count: u32, line: &str) {
    for first in (0..count).step_by(1000) {
        let numbers = first..count.min(first + 1000);
        for number in numbers.clone() {
            client.queue(&Vec::from_iter(line.replace('#', &number.to_string()).split(' ')));
        }
        client.flush().unwrap();
        numbers.for_each(|_| assert!(!client.receive().unwrap().is_error()));
    }
}

#[test]
fn expiring_keys_are_counted() {
    let server = neokv(&["--initial-regions", "4"]);
    let client = &mut server.connect().unwrap();
    repeat(client, 1500, "SET a# 1 EX 900");
    assert_eq!(counts(client, 0), (1500, 1500, 1));
    repeat(client, 40_000, "SET b# 1");
    repeat(client, 1200, "HSETEX c# EX 900 FIELDS 1 f 1");
    assert_eq!(counts(client, 0), (42_700, 1500, 1));
    assert_eq!(database(client, 0)["subexpiry"], 1200);
    check(client, &[("SELECT 1", "OK")]);
    repeat(client, 3000, &format!("SET a# {} EX 900", "x".repeat(4000)));
    repeat(client, 10, "SET b# 1");
    assert_eq!(counts(client, 1), (3010, 3000, 1));
}

#[test]
fn too_many_expiring_keys_are_estimated_and_do_not_hide_a_small_database() {
    let server = neokv(&[]);
    let client = &mut server.connect().unwrap();
    repeat(client, 50_000, "SET a# 1 EX 900");
    assert_eq!(counts(client, 0), (50_000, 50_000, 0));
    repeat(client, 50_000, "SET b# 1");
    let (keys, expires, _) = counts(client, 0);
    assert_eq!((keys, (expires + 500) / 1000), (100_000, 50));
    check(client, &[("SELECT 1", "OK")]);
    repeat(client, 7, "SET a# 1 EX 900");
    repeat(client, 5, "SET b# 1");
    assert_eq!(counts(client, 1), (12, 7, 0));
}

#[test]
fn flushed_keys_do_not_count_as_expiring() {
    let server = neokv(&[]);
    let client = &mut server.connect().unwrap();
    check(client, &[("SET other 1", "OK"), ("SELECT 1", "OK")]);
    repeat(client, 500, "SET a# 1 EX 900");
    check(client, &[("FLUSHDB", "OK")]);
    repeat(client, 500, "SET a# 1");
    repeat(client, 3, "EXPIRE a# 5000");
    assert_eq!(counts(client, 1), (500, 3, 1));
}

#[test]
fn avg_ttl_is_the_mean_of_the_ttls() {
    let server = neokv(&[]);
    let client = &mut server.connect().unwrap();
    let (a, b) = ("SET a 1 PXAT 4000000000000", "SET b 1 PXAT 4200000000000");
    check(client, &[(a, "OK"), (b, "OK"), ("SET c 1", "OK")]);
    let now_ms = || i64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    let (before, mean, after) = (now_ms(), database(client, 0)["avg_ttl"], now_ms());
    assert!((before..=after).contains(&(4_100_000_000_000 - mean)), "{mean}");
}
