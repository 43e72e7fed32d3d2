//! The arguments FILTER, GEOFILTER and INKEYS.

use neokv_resp::Protocol;
use neokv_search::{Document, Search};

use crate::support::{ALL, Store, show, words};

fn places() -> Store {
    let mut store = Store::new(
        "SCHEMA t TEXT n NUMERIC at GEO v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2",
    );
    store.set("a", &[("t", "red car"), ("n", "1"), ("at", "12.5,41.9"), ("v", "a")]);
    store.set("b", &[("t", "red old car"), ("n", "2"), ("at", "12.5,42"), ("v", "b")]);
    store.set("c", &[("t", "blue car"), ("n", "3"), ("at", "10.7,59.9"), ("v", "c")]);
    store.set("d", &[("t", "red"), ("v", "d")]);
    store
}

#[test]
fn a_document_must_meet_every_restriction() {
    let store = places();
    for (query, options, expected) in [
        ("*", "FILTER n 1 2", "a b"),
        ("red", "FILTER n (1 +inf", "b"),
        ("*", "FILTER n -inf (3 FILTER n 2 inf", "b"),
        ("-red|old", "FILTER n 0 9", "c"),
        ("red car", "SLOP 0 FILTER n 0 9", "a"),
        ("the", "FILTER n 0 9", ""),
        ("car", "GEOFILTER at 12.5 41.9 12 km", "a b"),
        ("car", "GEOFILTER at 12.5 41.9 6 MI", "a"),
        ("red", "INKEYS 4 d c a a", "a d"),
        ("*", "INKEYS 1 absent", ""),
        ("*", "INKEYS 0", ""),
        ("*", "INKEYS 1 a INKEYS 1 b", "b"),
        ("*", "INKEYS 2 b c FILTER n 0 9 GEOFILTER at 12.5 41.9 12 km", "b"),
        // They narrow the candidates, not the neighbours.
        ("*=>[KNN 1 @v $q]", "PARAMS 2 q a FILTER n 2 3", "b"),
        ("the=>[KNN 1 @v $q]", "PARAMS 2 q a INKEYS 2 c d", "c"),
    ] {
        assert_eq!(store.keys(query, options), expected, "{query} {options}");
    }
}

#[test]
fn a_listed_key_is_found_once_and_only_while_it_exists() {
    let mut store = places();
    store.put("expired", Some(Document::new(500)));
    store.put("b", None);
    let arguments = words("* NOCONTENT INKEYS 5 a b c d expired");
    assert_eq!(store.reply(&arguments, &[0..8000, 8000..16384]), "[3 a c d]");
}

#[test]
fn a_restriction_changes_no_score() {
    let store = places();
    let narrowed = store.search("red", "NOCONTENT WITHSCORES INKEYS 1 b");
    let hit = narrowed.strip_prefix("[1 ").unwrap();
    assert!(store.search("red", "NOCONTENT WITHSCORES").ends_with(hit), "{hit}");
}

#[test]
fn an_aggregation_takes_only_inkeys() {
    let store = places();
    let parse = |line| Search::parse_aggregate(store.index.definition(), &words(line));
    let search = parse("* INKEYS 2 a c LOAD 1 @n FILTER @n>1").unwrap();
    let parts = store.parts(&search, &[ALL]).unwrap();
    let mut table = search.aggregate(parts, &neokv_search::Memory::default(), &|| false).unwrap();
    assert_eq!(show(&table.read(None, Protocol::Resp2)), "[1 [n=3]]");
    assert!(parse("* GEOFILTER at 12.5 41.9 12 km").is_err());
}

#[test]
fn a_wrong_restriction_is_named() {
    let store = places();
    let circle = "GEOFILTER needs a field, a longitude, a latitude, a radius and m, km, mi or ft";
    for (options, expected) in [
        ("FILTER nope 1 2", "FILTER: unknown field 'nope'"),
        ("FILTER t 1 2", "FILTER: 't' is no NUMERIC field"),
        ("FILTER n 1", "FILTER lacks an argument"),
        ("FILTER n nan 2", "FILTER: 'nan' is no valid number"),
        ("GEOFILTER n 1 2 3 km", "GEOFILTER: 'n' is no GEO field"),
        ("GEOFILTER at 1 x 3 km", "GEOFILTER: 'x' is no valid number"),
        ("GEOFILTER at 1 91 3 km", circle),
        ("GEOFILTER at nan 2 3 km", circle),
        ("GEOFILTER at 1 2 -3 km", circle),
        ("GEOFILTER at 1 2 nan km", circle),
        ("GEOFILTER at 1 2 3 yd", circle),
        ("INKEYS 2 a", "INKEYS has fewer than 2 arguments"),
    ] {
        assert_eq!(store.search("*", options), format!("ERR {expected}"));
    }
}
