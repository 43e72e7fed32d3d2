//! Collections whose elements are stored in their records.

use neokv_encoding::level;
use serde_json::Value;

use crate::examples::{META, run, run_live};
use crate::live::Live;
use crate::real::{Real, column};
use crate::stores;

#[test]
fn a_dump_lists_the_elements_and_says_where_they_are() {
    let dir = tempfile::tempdir().unwrap();
    drop(stores::packed(dir.path()));
    let words = |line: &str| {
        let (exit, stdout, stderr) = run(&format!("neoctl {line}"), dir.path());
        assert_eq!(exit, 0, "{line}: {stdout}{stderr}");
        stdout.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    for (key, elements) in [
        ("user:{42}", r#"field value "born" "1815" "name" "Ada""#),
        ("todo", r#"middle + 2 """#),
        ("colours", r#"member "blue" "teal""#),
        ("board", r#"member score "ada" -1.5 "bob" 10 "cy" inf"#),
    ] {
        let page = words(&format!("dump-key {key} --annotate none"));
        let limit = "by default they move to subkey rows beyond 64 elements or 1,024 bytes";
        assert!(page.contains("the elements are stored in the record"), "{page}");
        assert!(page.contains(&format!("{elements} {limit}")), "{page}");
    }
    let dump: Value = serde_json::from_str(&words("dump-key board -o json")).unwrap();
    let (dump, packed) = (&dump["answer"], &dump["answer"]["packed"]);
    assert_eq!(dump["size"], 3);
    assert_eq!(column(&packed["elements"], "/subkey/decoded"), ["ada", "bob", "cy"]);
    assert_eq!(column(&packed["elements"], "/score"), ["-1.5", "10", "inf"]);
    assert_eq!(packed["default_max_elements"], 64);
    assert_eq!(packed["default_max_bytes"], 1024);
    let record = dump["groups"][0]["rows"][0]["value"]["hex"].as_str().unwrap();
    assert!(words(&format!("explain hex:{record}")).contains("packed zset"));
}

#[test]
fn the_tools_follow_a_collection_across_the_limit() {
    let real = Real::alone(&["--packed-bytes=32"]);
    for (write, read) in [
        ("HSET hash # v#", "HGETALL hash"),
        ("LPUSH list #", "LRANGE list 0 -1"),
        ("SADD set #", "SMEMBERS set"),
        ("ZADD zset -#.5 #", "ZRANGE zset 0 -1 WITHSCORES"),
    ] {
        let key = read.split(' ').nth(1).unwrap();
        for size in 1..=3 {
            real.redis(&write.replace('#', &size.to_string()));
            assert_eq!(real.run(&format!("get {key} -o raw")).1.trim_end(), real.redis(read));
            let dump = real.json(&format!("dump-key {key}"));
            assert_eq!(dump["size"], size);
            let packed = dump["packed"]["elements"].as_array().map(Vec::len);
            assert_eq!(packed, (size <= 2).then_some(size), "{dump:#}");
            // Scripts of earlier releases read the elements here.
            let group = &dump["groups"][1];
            assert!(group["family"] == "subkey" && group["role"] == "live", "{dump:#}");
            assert_eq!(group["rows"].as_array().map(Vec::len), Some(size));
            assert_eq!(group["packed"].as_bool(), (size <= 2).then_some(true));
        }
    }
    real.redis("SADD small a");
    let write = real.json("trace -w SADD small b")["write"].take();
    assert_eq!(column(&write["rows"], "/family"), ["metadata"]);
    let at = &write["index"];
    assert_eq!(real.run(&format!("time small --at {at} -o raw")).1.trim_end(), "a\nb");
    assert_eq!(real.run("verify").0, 0);
}

#[test]
fn a_cluster_below_the_level_of_a_backup_refuses_it() {
    let (real, folder) = (Real::alone(&[]), tempfile::tempdir().unwrap());
    let location = folder.path().display();
    real.redis("HSET hash field value");
    real.json(&format!("backup create {location}"));
    let live = Live::at_level(level::MAX - 1);
    let (exit, _, stderr) = run_live(&format!("{META}restore {location} --write"), &live);
    assert!(exit != 0 && stderr.contains("the cluster is at format level 9"), "{stderr}");
}
