//! What an index takes of a document: long terms, large values, FILTER and SCORE_FIELD.

use bytes::Bytes;
use neokv_search::{Definition, Document, Search};

use crate::support::{ALL, Store, words};

/// A hash whose fields each have a deadline, or 0.
fn expiring(fields: &[(&'static str, &'static str, u64)]) -> Option<Document> {
    let mut document = Document::new(0);
    for (name, value, expire_ms) in fields {
        document.push(*name, *value, *expire_ms);
    }
    Some(document)
}

#[test]
fn a_long_word_or_tag_finds_its_document() {
    let mut store = Store::new("SCHEMA t TEXT g TAG");
    let start = "x".repeat(80_000);
    for (key, end) in [("a", "1"), ("b", "2")] {
        let long = format!("{start}{end}");
        store.set(key, &[("t", &format!("hello {long} world")), ("g", &format!("red,{long}"))]);
    }
    for (query, expected) in [
        ("hello @g:{red}".to_owned(), "a b"),
        (format!("{start}1"), "a"),
        (format!("@g:{{{start}2}}"), "b"),
        (format!("\"hello {start}2 world\""), "b"),
        ("xxx* @g:{xxx*}".to_owned(), "a b"),
        ("x".repeat(64 << 10), ""),
    ] {
        assert_eq!(store.keys(&query, "DIALECT 2"), expected, "{query:.40}");
    }
    let marked = store.search("hello ~*x1", "HIGHLIGHT LIMIT 0 1 DIALECT 2");
    assert_eq!(marked.matches("<b>").count(), 1, "a pattern sees no more of it than in the rows");
    assert_eq!(store.problems(), [""; 0]);
    store.put("a", None);
    assert_eq!(store.keys("xxx*", ""), "b");
}

#[test]
fn each_line_of_a_json_value_is_a_match() {
    let mut store = Store::new("ON JSON SCHEMA $.t[*] AS t TAG");
    store.set("a", &[("$.t[*]", "\"x\\ny\"\n[\"z\",7]\nnull\ntrue")]);
    store.set("nested", &[("$.t[*]", "\"z\"\n[[\"z\"]]")]);
    assert_eq!(store.keys("@t:{z} @t:{7} @t:{true}", ""), "a");
    assert_eq!(store.search("*", "RETURN 1 t"), "[1 a [t=x\ny]]");
    let all = r#"[1 a [t=["x\ny",["z",7],null,true]]]"#;
    assert_eq!(store.search("*", "RETURN 1 t DIALECT 3"), all);
}

#[test]
fn a_filter_decides_which_keys_are_in_the_index() {
    for (filter, expected) in [
        ("@age>16", "user:2 visitor:3"),
        ("@years>16", "user:2 visitor:3"),
        ("startswith(@__key,'user:')", "user:1 user:2 user:4"),
        ("@city=='Oslo'", "user:1"),
        ("@city=='Oslo'||@age==30", "user:1 visitor:3"),
        ("@age==30||@city=='Oslo'", "user:1 visitor:3"),
        ("@city!='Oslo'", "user:2"),
        ("!exists(@city)", "user:4 visitor:3"),
        ("@city+1", ""),
    ] {
        let mut store = Store::new(&format!("FILTER {filter} SCHEMA years AS age NUMERIC"));
        store.set("user:1", &[("years", "9"), ("city", "Oslo")]);
        store.set("user:2", &[("years", "100"), ("city", "oslo")]);
        store.set("visitor:3", &[("years", "30")]);
        store.set("user:4", &[("other", "x")]);
        assert_eq!(store.keys("*", ""), expected, "{filter}");
        assert_eq!(store.index.failures(), 0, "{filter}");
        assert_eq!(store.problems(), [""; 0]);
    }
}

#[test]
fn a_write_moves_a_document_across_the_filter() {
    let mut store = Store::new("ON JSON FILTER @n>=5&&@on SCHEMA $.n AS n NUMERIC $.on AS on TAG");
    for (number, flag, expected) in
        [("5", "true", "a"), ("4", "true", ""), ("10\n1", "true", "a"), ("10", "false", "")]
    {
        store.set("a", &[("$.n", number), ("$.on", flag)]);
        assert_eq!(store.keys("*", ""), expected, "{number} {flag}");
        assert_eq!(store.problems(), [""; 0]);
    }
}

#[test]
fn a_filter_does_not_see_expired_fields() {
    let mut store = Store::new("FILTER exists(@paid)&&!exists(@banned) SCHEMA n NUMERIC");
    store.put("leaves", expiring(&[("paid", "1", 2000)]));
    store.put("enters", expiring(&[("paid", "1", 0), ("banned", "1", 3000)]));
    store.put("passes", expiring(&[("paid", "1", 4000), ("banned", "1", 2000)]));
    store.put("invalid", expiring(&[("paid", "1", 0), ("banned", "1", 2000), ("n", "x", 4000)]));
    store.put("never", expiring(&[("paid", "1", 2000), ("banned", "1", 3000)]));
    for (now_ms, expected) in
        [(1999, "leaves"), (2000, "passes"), (3000, "enters passes"), (4000, "enters invalid")]
    {
        store.now_ms = now_ms;
        assert_eq!(store.keys("*", ""), expected, "{now_ms}");
    }
    assert_eq!(store.problems(), [""; 0]);
}

#[test]
fn a_document_enters_a_filter_again_without_a_write() {
    let mut store = Store::new("FILTER exists(@a)==exists(@b)||exists(@c) SCHEMA n NUMERIC");
    store.put("returns", expiring(&[("n", "1", 0), ("a", "1", 2000), ("b", "1", 3000)]));
    let late = [("n", "x", 2500), ("c", "1", 2000), ("a", "1", 1000), ("b", "1", 4000)];
    store.put("valid-late", expiring(&late));
    for (now_ms, expected) in
        [(1999, "returns"), (2000, ""), (2500, ""), (3000, "returns"), (4000, "returns valid-late")]
    {
        store.now_ms = now_ms;
        assert_eq!(store.keys("*", ""), expected, "{now_ms}");
    }
    assert_eq!(store.problems(), [""; 0]);
}

#[test]
fn an_alteration_cannot_skip_keys() {
    let known = Definition::parse(&words("SCHEMA t TEXT")).unwrap();
    let refusal = known.altered(&words("SKIPINITIALSCAN SCHEMA ADD u TAG")).err().unwrap();
    assert!(refusal.to_string().contains("indexes all keys again"), "{refusal}");
}

#[test]
fn a_score_field_weighs_its_document() {
    let mut store = Store::new("SCORE 0.5 SCORE_FIELD rank SCHEMA t TEXT");
    for (key, rank) in [("a", "0.25"), ("b", "junk"), ("c", "2"), ("d", "-1"), ("e", "inf")] {
        store.set(key, &[("t", "hat"), ("rank", rank)]);
    }
    store.put("f", expiring(&[("t", "hat", 0), ("rank", "1", 2000)]));
    let own = |store: &Store| store.search("hat", "SCORER DOCSCORE WITHSCORES NOCONTENT");
    assert_eq!(own(&store), "[6 c 2 f 1 b 0.5 e 0.5 a 0.25 d -1]");
    for query in ["hat", "*"] {
        for (page, expected) in
            [("0 10", "[6 c f b e a d]"), ("0 3", "[6 c f b]"), ("4 1", "[6 a]")]
        {
            let arguments = words(&format!("{query} NOCONTENT LIMIT {page}"));
            assert_eq!(store.reply(&arguments, &[ALL]), expected, "{query}");
            assert_eq!(store.reply(&arguments, &[0..8000, 8000..16384]), expected, "{query}");
        }
    }
    assert_eq!(store.search("hat", "LIMIT 0 1"), "[6 c [t=hat]]");
    assert_eq!(store.search("hat", "LIMIT 0 1 RETURN 1 rank"), "[6 c [rank=2]]");

    // FT.DROPINDEX DD pages through the keys, and would miss some in another order.
    let listed = Search::keys(None, 3).run(&store.scope(ALL), None).unwrap();
    assert_eq!(Vec::from_iter(listed.keys()), ["a", "b", "c"]);

    store.now_ms = 2000;
    store.set("d", &[("t", "hat"), ("rank", "3")]);
    assert_eq!(own(&store), "[6 d 3 c 2 b 0.5 e 0.5 f 0.5 a 0.25]");
    assert_eq!(store.problems(), [""; 0]);
}

#[test]
fn a_score_in_json_is_a_number() {
    let mut store = Store::new("ON JSON SCORE_FIELD $.rank SCHEMA $.t AS t TEXT");
    store.set("number", &[("$.rank", "0.25")]);
    store.set("text", &[("$.rank", "\"0.5\"")]);
    assert_eq!(store.search("*", "SCORER DOCSCORE WITHSCORES NOCONTENT"), "[2 text 1 number 0.25]");
}

#[test]
fn a_wrong_filter_is_refused() {
    let error = |filter: String| {
        let arguments = [vec!["FILTER".into(), Bytes::from(filter)], words("SCHEMA t TEXT")];
        Definition::parse(&arguments.concat()).unwrap_err().to_string()
    };
    assert!(error("@t ==".into()).starts_with("Syntax error at offset"));
    assert_eq!(error("1+".repeat(2048) + "1"), "ERR FILTER is longer than 4096 bytes");
    let many = Vec::from_iter((0..33).map(|it| format!("@p{it}"))).join("+");
    assert_eq!(error(many), "ERR FILTER may read at most 32 properties");
}
