//! Documents beyond the limits on what is indexed of one.

use neokv_search::{Document, Search};

use crate::support::{ALL, Store, words};

const REFUSAL: &str = "ERR the result depends on the key 'large', which is too large to index \
                       whole (16 MiB, 500000 different terms); split it, or exclude it by another \
                       field";

#[test]
fn every_vector_of_a_document_finds_it() {
    for (algorithm, count) in
        [("FLAT 6", 4097), ("FLAT 6", 70_000), ("HNSW 8 EF_CONSTRUCTION 8", 4097)]
    {
        let vector = format!("VECTOR {algorithm} TYPE INT8 DIM 2 DISTANCE_METRIC L2");
        let mut store = Store::new(&format!("ON JSON SCHEMA $.v AS v {vector} $.g AS g TAG"));
        // Only the last one is near the query, whose bytes are 48 and 48.
        let far = (1..count).map(|it| format!("[-{},-{}],", 1 + it % 100, 1 + it / 100 % 100));
        let vectors = format!("[{}[48,49]]", String::from_iter(far));
        store.set("large", &[("$.v", &vectors), ("$.g", "\"book\"")]);
        store.set("near", &[("$.v", "[48,50]")]);
        store.set("other", &[("$.v", "[48,53]")]);
        assert_eq!(store.keys("@g:{book}", ""), "large");
        let options = "RETURN 1 d SORTBY d DIALECT 2 PARAMS 2 q 00";
        assert_eq!(store.search("*=>[KNN 1 @v $q AS d]", options), "[1 large [d=1]]");
        let within = "@v:[VECTOR_RANGE 4 $q]=>{$YIELD_DISTANCE_AS: d}";
        assert_eq!(store.search(within, options), "[2 large [d=1] near [d=4]]");
        assert_eq!(store.search("-@g:{book}=>[KNN 1 @v $q AS d]", options), "[1 near [d=4]]");
        assert_eq!((store.index.failures(), store.problems()), (0, vec![]));
    }
}

#[test]
fn a_search_fails_only_if_it_depends_on_a_text_that_is_not_indexed() {
    let mut store = Store::new("SCHEMA body TEXT title TEXT g TAG n NUMERIC");
    let body = " ".repeat(16 << 20) + "needle";
    store.set("large", &[("body", &body), ("title", "war"), ("g", "book"), ("n", "2")]);
    store.set("small", &[("body", "needle"), ("g", "note"), ("n", "1")]);
    for (query, expected) in [
        ("*", "large small"),
        ("@g:{book} @n:[2 2]", "large"),
        ("war", "large"),
        ("-war", "small"),
        ("needle", REFUSAL),
        ("-needle", REFUSAL),
        ("needle | @g:{note}", REFUSAL),
        ("needle | @g:{book}", "large small"),
        ("needle -@g:{book}", "small"),
        ("@title:needle", ""),
    ] {
        assert_eq!(store.keys(query, "DIALECT 2"), expected, "{query}");
    }
    assert_eq!(store.search("*", "NOCONTENT SORTBY body"), "[2 large small]");
    assert_eq!((store.index.failures(), store.problems()), (0, vec![]));
    store.set("large", &[("body", "needle")]);
    assert_eq!(store.keys("needle", ""), "large small");
}

#[test]
fn a_field_with_too_many_terms_leaves_room_for_the_others() {
    let mut store = Store::new("SCHEMA many TAG g TAG");
    let tags = String::from_iter((0..=500_000).map(|it| format!("{it},")));
    store.set("large", &[("many", &tags), ("g", "book")]);
    assert_eq!(store.keys("@g:{book} @many:{7}", ""), "large");
    assert_eq!(store.keys("@g:{other}", ""), "");
    assert_eq!(store.keys("@many:{500000}", ""), REFUSAL);
    let listing = Search::parse_tags(store.index.definition(), &words("many")).unwrap();
    assert_eq!(listing.run(&store.scope(ALL), None).unwrap_err().to_string(), REFUSAL);
}

#[test]
fn a_value_that_was_not_read_matters_until_it_expires() {
    let mut store = Store::new("SCHEMA body TEXT g TAG");
    let mut document = Document::new(0).with("g", "book");
    document.push_unread("body", 2000);
    store.put("large", Some(document));
    assert_eq!(store.keys("@g:{book}", ""), "large");
    assert_eq!(store.keys("needle", ""), REFUSAL);
    store.now_ms = 2000;
    assert_eq!(store.keys("needle", ""), "");
}

#[test]
fn a_filter_on_a_value_that_was_not_read_has_no_verdict() {
    let mut store = Store::new("FILTER strlen(@body)>0 SCHEMA g TAG");
    let mut document = Document::new(0).with("g", "book");
    document.push_unread("body", 0);
    store.put("large", Some(document));
    assert_eq!(store.keys("@g:{book}", ""), REFUSAL);
    assert_eq!(store.keys("@g:{note}", ""), "");
}

#[test]
fn the_last_of_4097_embeddings_finds_its_document() {
    let vector = "VECTOR FLAT 6 TYPE INT8 DIM 768 DISTANCE_METRIC L2";
    let mut store = Store::new(&format!("ON JSON SCHEMA $.v[*] AS v {vector}"));
    let of = |element: &str| format!("[{}]", [element; 768].join(","));
    let far = format!("{}\n", of("1")).repeat(4096);
    store.set("large", &[("$.v[*]", &(far + &of("48")))]);
    store.set("near", &[("$.v[*]", &of("47"))]);
    let options = format!("RETURN 1 d SORTBY d DIALECT 2 PARAMS 2 q {}", "0".repeat(768));
    assert_eq!(store.search("*=>[KNN 2 @v $q AS d]", &options), "[2 large [d=0] near [d=768]]");
}

#[test]
fn a_large_value_that_is_no_vector_fails_no_search() {
    let mut store = Store::new("SCHEMA v VECTOR FLAT 6 TYPE INT8 DIM 2 DISTANCE_METRIC L2");
    store.set("large", &[("v", &"x".repeat(17 << 20))]);
    store.set("near", &[("v", "01")]);
    let found = store.search("*=>[KNN 2 @v $q AS d]", "RETURN 1 d DIALECT 2 PARAMS 2 q 00");
    assert_eq!(found, "[1 near [d=1]]");
    assert_eq!(store.index.failures(), 1);
}
