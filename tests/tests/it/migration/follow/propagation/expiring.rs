//! Hashes whose fields expire during a copy or a cut-over.

use super::*;

#[test]
fn an_expiring_field_late_in_the_snapshot_is_imported_with_valkey() {
    let (source, target) = (Oracle::Valkey.start(SOURCE).unwrap(), neokv(&[]));
    let lines = ["DEBUG POPULATE 5000", "SELECT 1", "HSETEX h PXAT 4102444800000 FIELDS 1 f v"];
    run_all(&mut source.connect().unwrap(), &lines);
    let (_, notes) = succeed(&target, &["import", "--from", &url(&source), "-w"]);
    assert!(!notes.contains("SCAN"), "{notes}");
    let expiry = ("HPEXPIRETIME h FIELDS 1 f", "[4102444800000]");
    check(&mut target.connect().unwrap(), &[("DBSIZE", "5000"), ("SELECT 1", "OK"), expiry]);
}

/// A hash of which a field expires every 10 ms.
fn sessions(key: &str, fields: usize, bytes: usize) -> String {
    format!(
        "EVAL \"for i = 1, {fields} do \
         redis.call('hsetex', KEYS[1], 'px', 10 * i, 'fields', 1, i, ('x'):rep({bytes})) end\" \
         1 {key}"
    )
}

fn fields_expire_during_the_cut_over(source: &Server, fields: usize) {
    let (target, mut client) = (neokv(&[]), source.connect().unwrap());
    // The first is compared in pages, and the second as a payload.
    let hashes = [sessions("large", fields, 6_000_000 / fields), sessions("small", 3000, 1)];
    run_all(&mut client, &[&hashes[0], &hashes[1]]);
    let _tool = following(&target, source, &[]);
    cut_over(&target, source, &[]);
}

#[test]
fn fields_expire_during_the_cut_over_with_valkey() {
    fields_expire_during_the_cut_over(&Oracle::Valkey.start(SOURCE).unwrap(), 30_000);
}

#[test]
fn fields_expire_during_the_cut_over_with_redis_8() {
    fields_expire_during_the_cut_over(&redis_8(&[]), 6000);
}

#[test]
fn expired_fields_hide_no_difference_with_valkey() {
    let (source, target) = (Oracle::Valkey.start(SOURCE).unwrap(), neokv(&[]));
    let mut client = source.connect().unwrap();
    run_all(&mut client, &["DEBUG SET-ACTIVE-EXPIRE 0", &sessions("gone", 5, 1 << 20)]);
    let fill = "EVAL \"for i = 1, 50 do redis.call('hset', 'equal', i, ('x'):rep(1e5)) end\" 0";
    run_all(&mut client, &[fill, "HEXPIRE equal 9999 FIELDS 1 2"]);
    for key in ["extra", "lacking", "time", "value", "equal"] {
        send(&mut client, &format!("COPY equal {key}"));
        run_all(&mut client, &[&format!("HPEXPIRE {key} 1 FIELDS 1 1")]);
    }
    let _tool = following(&target, &source, &[]);
    let damage = ["HSET extra f v", "HDEL lacking 2", "HPERSIST time FIELDS 1 2", "HSET value 3 v"];
    run_all(&mut target.connect().unwrap(), &damage);
    let words = ["import", "--from", &url(&source), "--cut-over", "-w", "--timeout=60s"];
    let printed: Json =
        serde_json::from_slice(&neoctl(&target, &words).output().unwrap().stdout).unwrap();
    let found = printed["answer"]["differences"].as_array().unwrap().iter();
    let keys: Vec<&str> = found.map(|it| it["key"]["decoded"].as_str().unwrap()).collect();
    assert_eq!(keys, ["extra", "lacking", "time", "value"]);
}
