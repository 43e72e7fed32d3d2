//! Large and unusual documents in a real server, with default options and 2 GiB of address space.

use std::ffi::OsString;

use neokv_tests::client::Connection;
use neokv_tests::process::{Server, neokv_binary};

use crate::support::{ask, check, show};

const MEGABYTES_16: usize = 16_000_000;

/// The timeout only keeps a slow machine from failing a search.
fn confined() -> Server {
    let binary = OsString::from(neokv_binary().unwrap());
    let command = vec!["prlimit".into(), "--as=2147483648".into(), binary];
    Server::member(command, &[], &["--port", "0", "--write-timeout=10m"], None).unwrap()
}

/// An array of about this many bytes, whose elements are all the same.
fn array(element: &str, bytes: usize) -> String {
    format!("[{}]", vec![element; bytes / (element.len() + 1)].join(","))
}

fn set(client: &mut Connection, key: &str, member: &str, value: &str) {
    let document = format!(r#"{{"{member}":{value}}}"#);
    assert_eq!(show(&client.call(&["JSON.SET", key, "$", &document]).unwrap()), "OK");
}

#[test]
fn a_large_array_of_nested_objects_stops_neither_the_server_nor_its_restart() {
    let mut server = confined();
    let mut client = server.connect().unwrap();
    check(&mut client, &[("FT.CREATE i ON JSON SCHEMA $.a AS a TAG $.b AS b TAG", "OK")]);
    let nested = array(r#"{"":{"":{"":{"":{"":0}}}}}"#, MEGABYTES_16);
    set(&mut client, "invalid", "a", &nested);
    set(&mut client, "valid", "c", &nested);
    let found = [("FT.SEARCH i * NOCONTENT", r#"[1 "valid"]"#)];
    check(&mut client, &found);
    assert!(ask(&mut client, "FT.INFO i").contains("is no TAG"));
    let counted = "FT.AGGREGATE i * LOAD 3 $.c AS c GROUPBY 0 REDUCE COUNT_DISTINCT 1 @c AS n";
    let reply = ask(&mut client, counted);
    assert!(reply == r#"[1 ["n" "1"]]"# || reply.contains("search needs more"), "{reply:.200}");
    server.kill().unwrap();
    server.restart().unwrap();
    check(&mut server.connect().unwrap(), &found);
}

#[test]
fn millions_of_values_or_matches_are_indexed() {
    let server = confined();
    let mut client = server.connect().unwrap();
    let long = "n".repeat(10_000);
    let vector = "VECTOR FLAT 6 TYPE INT8 DIM 2 DISTANCE_METRIC L2";
    for schema in [
        "array ON JSON SCHEMA $.a AS n NUMERIC".to_owned(),
        format!("matches ON JSON SCHEMA $['a','{long}'][*] AS n NUMERIC"),
        format!("vector ON JSON SCHEMA $.a AS v {vector}"),
    ] {
        let line = format!("FT.CREATE {schema}");
        assert_eq!(show(&client.call(&Vec::from_iter(line.split(' '))).unwrap()), "OK");
    }
    set(&mut client, "k", "a", &array("7", MEGABYTES_16));
    check(
        &mut client,
        &[
            (r#"FT.SEARCH array "@n:[7 7]" NOCONTENT"#, r#"[1 "k"]"#),
            (r#"FT.SEARCH matches "@n:[7 7]" RETURN 1 n"#, r#"[1 "k" ["n" "7"]]"#),
            ("FT.SEARCH vector *", "[0]"),
        ],
    );
}

#[test]
fn chunks_options_and_excerpts_work_through_commands() {
    let server = confined();
    let chunks = "FT.CREATE chunks ON JSON FILTER @n>0 SCORE_FIELD $.rank SCHEMA $.n AS n NUMERIC \
        $..parts[*].v AS v VECTOR HNSW 6 TYPE INT8 DIM 2 DISTANCE_METRIC L2";
    let nearest = r#"FT.SEARCH chunks "*=>[KNN 5 @v $q AS d]" PARAMS 2 q 00 RETURN 1 d DIALECT 2"#;
    let scores = "FT.SEARCH chunks * SCORER DOCSCORE WITHSCORES NOCONTENT";
    check(
        &mut server.connect().unwrap(),
        &[
            (chunks, "OK"),
            (r#"JSON.SET a $ '{"n":1,"rank":0.5,"parts":[{"v":[0,0]},{"v":[48,49]}]}'"#, "OK"),
            (r#"JSON.SET b $ '{"n":1,"parts":[{"v":[48,50]},{},{"v":[48,51]}]}'"#, "OK"),
            (r#"JSON.SET c $ '{"n":0,"parts":[{"v":[48,48]}]}'"#, "OK"),
            (nearest, r#"[2 "a" ["d" "1"] "b" ["d" "4"]]"#),
            (scores, r#"[2 "b" "1" "a" "0.5"]"#),
            ("JSON.DEL b $.parts[0]", "1"),
            (nearest, r#"[2 "a" ["d" "1"] "b" ["d" "9"]]"#),
            ("FT.DROPINDEX chunks DD", "OK"),
            ("KEYS *", r#"["c"]"#),
            ("HSET h t 'Two red hats.'", "1"),
            ("FT.CREATE texts SCHEMA t TEXT", "OK"),
            ("FT.SEARCH texts hat HIGHLIGHT SUMMARIZE", r#"[1 "h" ["t" "red <b>hats</b>.... "]]"#),
        ],
    );
}

#[test]
fn an_index_that_skips_the_initial_scan_has_the_keys_written_since() {
    let mut server = Server::neokv(&[]).unwrap();
    let create = "FT.CREATE late SKIPINITIALSCAN SCHEMA n NUMERIC";
    let late = "FT.SEARCH late * NOCONTENT SORTBY n";
    check(
        &mut server.connect().unwrap(),
        &[
            ("FT.CREATE all SCHEMA n NUMERIC", "OK"),
            ("HSET skipped n 1", "1"),
            ("HSET rewritten n 2", "1"),
            ("MULTI", "OK"),
            (
                create,
                "-ERR Command 'ft.create' not allowed inside a transaction: SKIPINITIALSCAN \
                would also skip the later writes of the transaction",
            ),
            ("DISCARD", "OK"),
            (create, "OK"),
            (late, "[0]"),
            ("HSET rewritten other 1", "1"),
            ("HSET new n 3", "1"),
            (create, "-Index already exists"),
            ("FT.CREATE all SKIPINITIALSCAN SCHEMA n NUMERIC", "-Index already exists"),
            (late, r#"[2 "rewritten" "new"]"#),
            ("FT.SEARCH all * LIMIT 0 0", "[3]"),
        ],
    );
    server.terminate().unwrap();
    let verified = crate::search::neoctl(&format!("--dir {} verify", server.data().display()));
    assert!(verified.contains(" 5  indexed"), "{verified}");
    server.restart().unwrap();
    check(
        &mut server.connect().unwrap(),
        &[
            (late, r#"[2 "rewritten" "new"]"#),
            ("FT.ALTER late SCHEMA ADD other NUMERIC", "OK"),
            ("FT.SEARCH late '@n:[1 1] -@other:[1 1]' NOCONTENT", r#"[1 "skipped"]"#),
        ],
    );
}
