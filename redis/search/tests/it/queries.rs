use neokv_resp::Protocol;
use neokv_search::{Definition, Document, Error, Search};

use crate::support::{ALL, Store, show, words};

fn shop() -> Store {
    let mut store = Store::new(
        "SCHEMA title TEXT WEIGHT 2 body TEXT code TEXT NOSTEM tags TAG INDEXEMPTY INDEXMISSING \
         sku TAG SEPARATOR ; CASESENSITIVE price NUMERIC SORTABLE at GEO \
         name TEXT SORTABLE NOINDEX",
    );
    let rome = ("at", "12.5,41.9");
    store.set(
        "a",
        &[("title", "Running shoes"), ("tags", "Sport, new york"), ("price", "10"), rome],
    );
    store.set("b", &[("title", "Red hat"), ("body", "for the runner who runs"), ("price", "20.5")]);
    store.set("c", &[("body", "a hat, red"), ("tags", ""), ("sku", "X-1;x,2"), ("name", "Zed")]);
    store.set(
        "d",
        &[("code", "running e\\-mail"), ("tags", "sporty"), ("price", "-inf"), ("name", "al")],
    );
    store
}

#[test]
fn every_form_of_a_query_finds_its_documents() {
    let store = shop();
    for (query, expected) in [
        ("*", "a b c d"),
        ("@body:*", "b c"),
        ("@tags:{\" sport \"}", "a"),
        ("run", "a b"),
        ("running", "a b d"),
        ("\"running\"", "a d"),
        ("hat red", "b c"),
        ("\"red hat\"", "b"),
        ("\"for the runner\" AND hat", "b"),
        ("the", ""),
        ("@name:al", ""),
        ("hat -@title:red", "c"),
        ("@title|code:running", "a d"),
        ("~shoes", "a b c d"),
        ("runn*", "a b d"),
        ("*ner|*oe*", "a b"),
        ("w'r?d'", "b c"),
        ("%shoez% | %%hut%%", "a b c"),
        ("e\\-mail", "d"),
        ("(hat red)=>{$slop: 0; $inorder: true}", "c"),
        ("@tags:{SPORT}", "a"),
        ("@tags:{ new york | sporty }", "a d"),
        ("@tags:{new\\ york}", "a"),
        ("@tags:{spo*}", "a d"),
        ("@tags:{*ork}", "a"),
        ("@tags:{\"\"}", "c"),
        ("ismissing(@tags)", "b"),
        ("@sku:{X\\-1} @sku:{\"x,2\"}", "c"),
        ("@sku:{x\\-1}", ""),
        ("@price:[-inf +inf]", "a b d"),
        ("@price:[(10 20.5]", "b"),
        ("@price:[10]", "a"),
        ("@price:[20 10]", ""),
        ("@price<20.5", "a d"),
        ("@price!=10", "b c d"),
        ("@price:[$low inf] $word", "b"),
        ("@at:[12.5 42 12 km]", "a"),
        ("@at:[12.5 42 11 km]", ""),
    ] {
        assert_eq!(store.keys(query, "DIALECT 2 PARAMS 4 low 15 word hat"), expected, "{query}");
    }
    assert_eq!(store.keys("run", "VERBATIM"), "");
    assert_eq!(store.keys("hat", "INFIELDS 1 body"), "c");
    assert_eq!(store.keys("@title|body:hat", "INFIELDS 1 @body"), "c");
    assert_eq!(store.keys("hat", "INFIELDS 0"), "b c");
    assert_eq!(store.keys("red hat", "INORDER"), "b");
}

#[test]
fn slop_and_order_apply_to_every_operand_or_are_refused() {
    let mut store = Store::new("SCHEMA t TEXT u TEXT n NUMERIC");
    store.set("near", &[("t", "red fast car"), ("n", "1")]);
    store.set("far", &[("t", "car one two three red fast"), ("n", "1")]);
    store.set("turned", &[("t", "car blue"), ("u", "red")]);
    for (query, options, expected) in [
        ("(red|blue) car", "SLOP 1 INORDER", "near"),
        ("(red|blue) car", "SLOP 1", "near turned"),
        ("(red|@u:blue) car", "SLOP 1", "near"),
        ("red=>{$weight: 2} car @n:[1]", "SLOP 1", "near"),
        ("(red fast) %cat% ~one -blue", "SLOP 0 INORDER", "near"),
        ("((red|blue) car)=>{$slop: 1; $inorder: 1}", "", "near"),
        ("(car red)=>{$inorder: false}", "SLOP 1 INORDER", "near"),
        ("(red car)=>{$slop: 9}", "INORDER", "near"),
        ("\"red fast\" @n:[1]", "SLOP 0", "far near"),
        ("@n:[1] -(red car)", "SLOP 1", "far"),
    ] {
        for dialect in 1..=2 {
            let found = store.keys(query, &format!("{options} DIALECT {dialect}"));
            assert_eq!(found, expected, "{query}");
        }
    }
    for query in ["\"red fast\" car", "((red fast)|blue) car", "(red|@n:[1]) car"] {
        assert!(store.keys(query, "SLOP 1").starts_with("ERR SLOP and INORDER need"), "{query}");
    }
}

#[test]
fn typographic_punctuation_separates_words() {
    let mut store = Store::new("SCHEMA t TEXT g TAG");
    store.set(
        "a",
        &[("t", "“Quoted” alpha—beta user’s…\u{a0}東京、col·lecció x\\’y"), ("g", "“g”")],
    );
    let queries =
        "quoted|beta|user|user’s|“alpha beta”|\"alpha—beta\"|東京|col·lecció|x\\’y|@g:{“g”}";
    for query in queries.split('|') {
        assert_eq!([store.keys(query, ""), store.keys(query, "DIALECT 2")], ["a"; 2], "{query}");
    }
    assert_eq!([store.keys("col", ""), store.keys("y", "")], [""; 2]);
}

#[test]
fn the_dialect_decides_what_binds_first() {
    let store = shop();
    for (query, first, second) in [
        ("@title:red runs", "", "b"),
        ("-red shoes", "a b c d", "a"),
        ("@price:[10] | hat @tags:{\"\"}", "c", "a c"),
    ] {
        assert_eq!(
            [store.keys(query, ""), store.keys(query, "DIALECT 2")],
            [first, second],
            "{query}"
        );
    }
}

#[test]
fn results_are_sorted_paged_and_projected() {
    let store = shop();
    for (options, expected) in [
        ("NOCONTENT SORTBY price DESC", "[4 b a d c]"),
        ("NOCONTENT SORTBY name", "[4 d c a b]"),
        ("RETURN 0 LIMIT 1 2", "[4 b c]"),
        ("LIMIT 0 0", "[4]"),
        ("RETURN 4 price AS cost sku LIMIT 1 2", "[4 b [cost=20.5] c [sku=X-1;x,2]]"),
        ("LIMIT 1 1", "[4 b [title=Red hat body=for the runner who runs price=20.5]]"),
    ] {
        assert_eq!(store.search("*", options), expected, "{options}");
    }
    let search = Search::parse(store.index.definition(), &words("shoes RETURN 1 price")).unwrap();
    assert_eq!(
        show(&search.reply(store.parts(&search, &[ALL]).unwrap(), Protocol::Resp3)),
        "[attributes=[] format=STRING results=[[id=a extra_attributes=[price=10] values=[]]] \
         total_results=1 warning=[]]"
    );
}

#[test]
fn a_whole_document_comes_after_the_field_that_it_is_sorted_by() {
    let mut store = Store::new("ON JSON SCHEMA $.n AS n NUMERIC");
    store.set("a", &[("$", r#"{"n":5}"#), ("$.n", "5")]);
    assert_eq!(store.search("*", "SORTBY n"), r#"[1 a [n=5 $={"n":5}]]"#);
    assert_eq!(store.search("*", "SORTBY n RETURN 1 $"), r#"[1 a [$={"n":5}]]"#);
    let expected = "[1 b [price=20.5 title=Red hat body=for the runner who runs]]";
    assert_eq!(shop().search("runner", "SORTBY price"), expected);
}

#[test]
fn an_at_sign_in_return_is_part_of_the_name() {
    let mut store = Store::new("SCHEMA n NUMERIC");
    store.set("a", &[("n", "1"), ("@timestamp", "2")]);
    assert_eq!(store.search("*", "RETURN 2 @n @timestamp"), "[1 a [@timestamp=2]]");
}

#[test]
fn a_score_is_bm25() {
    // Four documents with 11 words. "hat" is in two: once at weight 2 among five words, and once
    // among two.
    let idf = (1.0 + 2.5 / 2.5_f64).ln();
    let score = |frequency: f64, words: f64| {
        idf * frequency * 2.2 / (frequency + 1.2 * (0.25 + 0.75 * words / 2.75))
    };
    let reply = shop().search("hat", "NOCONTENT WITHSCORES");
    let items = Vec::from_iter(reply.trim_matches(['[', ']']).split(' '));
    assert_eq!([items[0], items[1], items[3]], ["2", "c", "b"]);
    for (found, expected) in [(items[2], score(1.0, 2.0)), (items[4], score(2.0, 5.0))] {
        assert!((found.parse::<f64>().unwrap() - expected).abs() < 1e-12, "{found} {expected}");
    }
    assert_eq!(shop().search("shoes | (hat)=>{$weight: 9}", "NOCONTENT"), "[3 c b a]");
}

#[test]
fn json_arrays_have_several_values() {
    let mut store = Store::new("ON JSON SCHEMA $.t AS t TAG $.n AS n NUMERIC $.s AS s TEXT");
    store.set(
        "a",
        &[("$.t", r#"["x,y",true,null]"#), ("$.n", "[1,9]"), ("$.s", r#"["one","two"]"#)],
    );
    store.set("b", &[("$.t", r#""x""#), ("$.n", "5"), ("$.s", r#""one two""#)]);
    store.set("bad", &[("$.t", r#""x""#), ("$.n", r#""5""#)]);
    for (query, expected) in [
        ("@t:{x}", "b"),
        ("@t:{x\\,y} @t:{true}", "a"),
        ("@n:[8 9] @n:[0 1]", "a"),
        ("\"one two\"", "b"),
    ] {
        assert_eq!(store.keys(query, ""), expected, "{query}");
    }
    assert_eq!(store.search("@n:[5]", "RETURN 2 t $.n"), "[1 b [t=x $.n=5]]");
    assert_eq!(store.search("@n:[5]", "RETURN 1 t DIALECT 3"), r#"[1 b [t=["x"]]]"#);
    let parts = store.parts(&Search::info(), &[ALL]).unwrap();
    let info = show(&store.index.definition().info(&Default::default(), &parts, Protocol::Resp2));
    for expected in [
        "num_docs=2 ",
        "hash_indexing_failures=1 total_indexing_time=NaN indexing=0 percent_indexed=1 ",
        "Index Errors=[indexing failures=1 last indexing error='n': '\"5\"' is no NUMERIC last \
         indexing error key=bad background",
    ] {
        assert!(info.contains(expected), "{info}");
    }
}

#[test]
fn what_has_expired_is_neither_found_nor_counted() {
    let mut store = Store::new("SCHEMA t TAG INDEXMISSING n NUMERIC");
    let [mut whole, mut partly] = [Document::new(2000), Document::new(0)];
    whole.push("t", "x", 0);
    partly.push("t", "x", 3000);
    partly.push("n", "1", 0);
    store.put("whole", Some(whole));
    store.put("partly", Some(partly));
    for (now_ms, all, tagged, missing) in [
        (1999, "[2 partly [t=x n=1] whole [t=x]]", "partly whole", ""),
        (2000, "[1 partly [t=x n=1]]", "partly", ""),
        (3000, "[1 partly [n=1]]", "", "partly"),
    ] {
        store.now_ms = now_ms;
        let found =
            [store.search("*", ""), store.keys("@t:{x}", ""), store.keys("ismissing(@t)", "")];
        assert_eq!(found, [all, tagged, missing], "{now_ms}");
    }
    let scope = store.scope(ALL);
    Search::info().run(&scope, None).unwrap();
    assert_eq!(scope.expired_ms(), [3000]);
}

#[test]
fn a_document_is_found_as_soon_as_its_invalid_fields_have_expired() {
    let mut store = Store::new("SCHEMA t TAG u TAG m NUMERIC n NUMERIC");
    let mut document = Document::new(0);
    for (path, expire_ms) in [("t", 0), ("m", 2000), ("n", 3000), ("u", 4000)] {
        document.push(path, "x", expire_ms);
    }
    store.put("a", Some(document));
    for (now_ms, expected) in [(1999, ""), (2999, ""), (3000, "a")] {
        store.now_ms = now_ms;
        assert_eq!(["*", "@t:{x} @u:{x}"].map(|it| store.keys(it, "")), [expected; 2], "{now_ms}");
    }
    assert_eq!((store.index.failures(), store.problems()), (1, vec![]));
    store.now_ms = 1000;
    store.set("a", &[("t", "x")]);
    assert_eq!((store.keys("*", ""), store.problems()), ("a".into(), vec![]));
}

#[test]
fn an_error_names_its_cause() {
    let (store, deep) = (shop(), "(".repeat(100_000));
    for (query, options, expected) in [
        ("@nope:x", "", "Syntax error at offset 5: Unknown field 'nope'"),
        (
            "@tags:x",
            "",
            "Syntax error at offset 6: expected '{' after the TAG field 'tags' near 'x'",
        ),
        ("@price:[1 x]", "", "Syntax error at offset 11: 'x' is no number"),
        ("(hat", "", "Syntax error at offset 4: expected ')' at the end"),
        (&deep, "", "Syntax error at offset 64: it is nested more than 64 levels deep"),
        ("$p", "", "ERR No such parameter 'p'"),
        ("*", "SORTBY nope", "ERR Property 'nope' not loaded nor in schema"),
        ("hat", "INFIELDS 1 nope", "ERR INFIELDS: unknown field 'nope'"),
        ("(red hat)=>{$inorder: yes}", "", "ERR INORDER: 'yes' is neither true nor false"),
        ("*", "LIMIT 1 1000000", "ERR LIMIT exceeds the maximum of 1000000"),
        ("*", "EXPANDER", "ERR 'EXPANDER' is not supported; see docs/search.md"),
        ("*", "RETURN 2 a", "ERR RETURN has fewer than 2 arguments"),
    ] {
        assert_eq!(store.search(query, options), expected);
    }
    let vectors = Store::new("SCHEMA v VECTOR FLAT 6 TYPE INT8 DIM 1 DISTANCE_METRIC L2");
    assert_eq!(vectors.search("*", "SORTBY v"), "ERR SORTBY: 'v' is a vector; name a distance");
    for (definition, expected) in [
        ("TEMPORARY 5 SCHEMA a TAG", "'TEMPORARY' is not supported"),
        ("SCHEMA a TEXT PHONETIC dm:en", "'PHONETIC' is not supported"),
        ("SCHEMA a VECTOR SVS-VAMANA 0", "'SVS-VAMANA' is not supported"),
        ("SCHEMA a VECTOR FLAT 2 DIM 40000", "DIM must be 1 to 32768"),
        ("SCHEMA a TAG a TEXT", "Duplicate field in schema - 'a'"),
        ("SCHEMA a TAGS", "Invalid field type 'TAGS' for 'a'"),
        ("PREFIX 1 a", "No schema found"),
    ] {
        let error = Definition::parse(&words(definition)).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_search_at_a_limit_returns_no_part_of_its_result() {
    let mut store = shop();
    let search = Search::parse(store.index.definition(), &words("*")).unwrap();
    let run = |store: &Store, bytes, is_late| {
        search.run(&store.scope(ALL).limited(&neokv_search::Memory::of(bytes), &|| is_late), None)
    };
    assert!(run(&store, 500, false).unwrap_err().to_string().contains("more than 500 bytes"));
    assert_eq!(run(&store, usize::MAX, true), Err(Error::Timeout));
    store.change(|index, _, batch| {
        index.mark_stale(5..6, batch);
        Ok(())
    });
    assert!(run(&store, usize::MAX, false).unwrap_err().to_string().contains("backfill"));
}

#[test]
fn one_value_cannot_be_multiplied_beyond_the_limits() {
    let fields = String::from_iter((0..1000).map(|it| format!(" $.s AS f{it} TEXT")));
    let mut store = Store::new(&format!("ON JSON SCHEMA{fields}"));
    let [long, short] = [9000, 900].map(|count| format!("\"{}\"", "w ".repeat(count)));
    store.set("long", &[("$.s", &long)]);
    store.set("short", &[("$.s", &short)]);
    assert_eq!((store.index.documents(), store.index.failures()), (2, 0));
    store.put("long", None);
    let columns = String::from_iter((0..1000).map(|it| format!(" f{it}")));
    let search =
        Search::parse(store.index.definition(), &words(&format!("* RETURN 1000{columns}")));
    let error = search
        .unwrap()
        .run(&store.scope(ALL).limited(&neokv_search::Memory::of(50_000), &|| false), None)
        .unwrap_err();
    assert!(error.to_string().contains("more than 50000 bytes"), "{error}");
}

#[test]
fn no_text_makes_a_query_panic() {
    let (store, mut random) = (shop(), fastrand::Rng::with_seed(7));
    let tokens = "@title @tags @price @at : | - ~ ( ) { } [ ] * % \" ' w' \\ $ p => \
        KNN $weight ; 1 -1e999 km hat ä ismissing( >= ,";
    let tokens = Vec::from_iter(tokens.split(' ').chain([" "]));
    let mut parsed = 0;
    for round in 0..30_000 {
        let query = String::from_iter(
            (0..random.usize(1..9)).map(|_| tokens[random.usize(..tokens.len())]),
        );
        let reply =
            store.search(&query, &format!("PARAMS 2 p 2 WITHSCORES DIALECT {}", 1 + round % 2));
        assert!(!reply.contains("corrupt"), "{query}: {reply}");
        parsed += usize::from(reply.starts_with('['));
    }
    assert!(parsed > 1000, "{parsed}");
}
