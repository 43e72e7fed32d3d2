//! FT.INFO, FT.ALTER and FT.TAGVALS.

use std::ops::Range;

use neokv_resp::{Protocol, Reply};
use neokv_search::{Definition, Document, Facts, Search};

use crate::support::{ALL, Store, show, words};

const HALVES: [Range<u16>; 2] = [0..8192, 8192..16384];

fn info(store: &Store, shares: &[Range<u16>], protocol: Protocol) -> Reply {
    let parts = store.parts(&Search::info(), shares).unwrap();
    store.index.definition().info(&Facts::default(), &parts, protocol)
}

fn tags(store: &Store, field: &str, shares: &[Range<u16>]) -> neokv_search::Result<String> {
    let search = Search::parse_tags(store.index.definition(), &words(field))?;
    let Reply::Set(tags) =
        Search::reply_tags(store.parts(&search, shares)?, &neokv_search::Memory::default())?
    else {
        panic!("the tags are no set");
    };
    Ok(show(&Reply::Array(tags)))
}

#[test]
fn info_has_the_fields_of_redis_in_their_order() {
    let expected = "index_name, index_options, index_definition, attributes, num_docs, max_doc_id, \
        num_terms, num_records, inverted_sz_mb, vector_index_sz_mb, total_inverted_index_blocks, \
        offset_vectors_sz_mb, doc_table_size_mb, sortable_values_size_mb, key_table_size_mb, \
        tag_overhead_sz_mb, text_overhead_sz_mb, total_index_memory_sz_mb, geoshapes_sz_mb, \
        records_per_doc_avg, bytes_per_record_avg, offsets_per_term_avg, \
        offset_bits_per_record_avg, hash_indexing_failures, total_indexing_time, indexing, \
        percent_indexed, number_of_uses, cleaning, gc_stats, cursor_stats, stopwords_list, \
        dialect_stats, Index Errors, field statistics, aliases";
    let store = Store::new("STOPWORDS 1 le SCHEMA t TEXT");
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        let Reply::Map(pairs) = info(&store, &[ALL], protocol) else { panic!("it is no map") };
        assert_eq!(Vec::from_iter(pairs.iter().map(|(name, _)| show(name))).join(", "), expected);
    }
}

#[test]
fn info_shows_the_whole_definition() {
    let store = Store::new(
        "PREFIX 2 b: a: LANGUAGE german SCORE 0.5 MAXTEXTFIELDS NOHL SCHEMA \
         p AS t TEXT WEIGHT 2 NOSTEM g TAG SEPARATOR ; CASESENSITIVE SORTABLE \
         v VECTOR HNSW 10 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 EF_RUNTIME 7 EPSILON 0.1",
    );
    let expected = "index_options=[NOHL MAXTEXTFIELDS] index_definition=[key_type=HASH \
        prefixes=[b: a:] default_language=german default_score=0.5 indexes_all=false] attributes=[\
        [identifier p attribute t type TEXT WEIGHT 2 NOSTEM] \
        [identifier g attribute g type TAG SEPARATOR ; CASESENSITIVE SORTABLE UNF] \
        [identifier v attribute v type VECTOR algorithm HNSW data_type FLOAT32 dim 2 \
        distance_metric L2 M 16 ef_construction 200 ef_runtime 7 epsilon 0.1 method scan]]";
    let shown = show(&info(&store, &[ALL], Protocol::Resp2));
    assert!(shown.contains(expected), "{shown}");
    let shown = show(&info(&store, &[ALL], Protocol::Resp3));
    assert!(shown.contains("[identifier=p attribute=t type=TEXT WEIGHT=2 flags=[NOSTEM]]"));
}

#[test]
fn info_counts_a_small_index_and_says_so_of_a_large_one() {
    let mut store = Store::new("SCHEMA t TEXT NOSTEM g TAG n NUMERIC");
    store.set("a", &[("t", "red hat"), ("g", "x"), ("n", "1")]);
    store.set("b", &[("t", "red shoe red")]);
    for shares in [&[ALL][..], &HALVES] {
        let shown = show(&info(&store, shares, Protocol::Resp2));
        assert!(shown.contains("num_docs=2 max_doc_id=2 num_terms=3 num_records=6 "), "{shown}");
        assert!(shown.contains("records_per_doc_avg=3 "), "{shown}");
    }
    let many = Vec::from_iter((0..17_000).map(|it| format!("w{it}"))).join(" ");
    store.set("c", &[("t", &many)]);
    let shown = show(&info(&store, &[ALL], Protocol::Resp2));
    assert!(shown.contains("num_docs=3 max_doc_id=3 num_terms=-1 num_records=-1 "), "{shown}");
}

#[test]
fn a_search_needs_a_new_field_only_if_it_names_one() {
    let former = Definition::parse(&words("SCHEMA meta TEXT n NUMERIC")).unwrap();
    let altered = former.altered(&words("SCHEMA ADD meta.x TAG b AS brand TEXT")).unwrap();
    for (line, is_named) in [
        ("brand|shoe @meta:(brand|x) @n:[1 2] RETURN 2 n brands", false),
        ("* FILTER @n||@brands", false),
        (r"@meta\.x:{a}", true),
        ("@meta|brand:acme", true),
        ("* RETURN 1 brand", true),
        ("* APPLY upper(@brand) AS u", true),
    ] {
        assert_eq!(altered.is_named_since(&former, &words(line)), is_named, "{line}");
    }
}

#[test]
fn the_tags_are_those_of_the_documents_that_exist() {
    let mut store = Store::new("SCHEMA g TAG h TAG CASESENSITIVE t TEXT");
    store.set("a", &[("g", "Red, blue"), ("h", "Big"), ("t", "word")]);
    store.set("b", &[("g", "red,green")]);
    store.set("c", &[("g", "deleted")]);
    store.put("c", None);
    let mut document = Document::new(0);
    document.push("g", "expired", store.now_ms - 1);
    store.put("d", Some(document));
    for shares in [&[ALL][..], &HALVES] {
        assert_eq!(tags(&store, "g", shares).unwrap(), "[blue green red]");
        assert_eq!(tags(&store, "h", shares).unwrap(), "[Big]");
    }
    assert_eq!(tags(&store, "t", &[ALL]).unwrap_err().to_string(), "ERR Not a tag field");
    assert_eq!(tags(&store, "x", &[ALL]).unwrap_err().to_string(), "ERR No such field");

    let search = Search::parse_tags(store.index.definition(), &words("g")).unwrap();
    let on_a_store = search
        .run(&store.scope(ALL).limited(&neokv_search::Memory::of(200), &|| false), None)
        .unwrap_err();
    let merged =
        Search::reply_tags(store.parts(&search, &HALVES).unwrap(), &neokv_search::Memory::of(200))
            .unwrap_err();
    for error in [on_a_store, merged] {
        assert!(error.to_string().contains("more than 200 bytes"), "{error}");
    }
}
