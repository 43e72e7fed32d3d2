//! How the text of a query is read: punctuation, numbers, quotes, precedence and parameters.

use bytes::Bytes;
use neokv_search::Search;

use crate::support::{ALL, Store, words};

/// A query without options, and with each of the two grammars.
const DIALECTS: [&str; 3] = ["", "DIALECT 1", "DIALECT 2"];

fn texts() -> Store {
    let mut store = Store::new("SCHEMA t TEXT u TEXT");
    for (key, text) in [
        ("obrien", "Conan O'Brien"),
        ("shoes", "women's shoes and men's hats"),
        ("covid19", "COVID-19 in 2020-03"),
        ("covid", "covid again"),
        ("butterfly", "a butterfly"),
        ("signs", "left<right up=down C:\\\\ 5$ each star*moon"),
        ("pi", "pi is 3.14"),
        ("escaped", "3\\.14 or \\-19"),
    ] {
        store.set(key, &[("t", text)]);
    }
    store.set("vitamin", &[("t", "vitamin w"), ("u", "pills")]);
    store
}

#[test]
fn a_text_is_found_by_the_punctuation_that_it_was_written_with() {
    let store = texts();
    for (query, expected) in [
        ("O'Brien", "obrien"),
        ("@t:(O'Brien)", "obrien"),
        ("women's shoes", "shoes"),
        ("men's hats, women's shoes", "shoes"),
        ("shoes' hats'", "shoes"),
        ("'shoes", "shoes"),
        ("w's", ""),
        ("covid-19", "covid19"),
        ("@t:covid-19", "covid19"),
        ("2020-03", "covid19"),
        ("left<right up=down", "signs"),
        ("left>right\u{1}5$ @ each\\", "signs"),
        ("(left!) | (conan?)", "obrien signs"),
        ("star*moon", "signs"),
        ("sta*righ*", "signs"),
        ("3.14", "escaped pi"),
        ("!?", ""),
    ] {
        for options in DIALECTS {
            assert_eq!(store.keys(query, options), expected, "{query} {options}");
        }
    }
}

#[test]
fn a_minus_negates_a_word_but_is_the_sign_of_a_number() {
    let store = texts();
    for (query, expected) in [
        ("covid-again", "covid19"),
        ("covid -again", "covid19"),
        ("-19", "escaped"),
        ("covid -19", ""),
        ("covid -(19)", "covid"),
        ("covid -19th", "covid covid19"),
    ] {
        for options in DIALECTS {
            assert_eq!(store.keys(query, options), expected, "{query} {options}");
        }
    }
}

#[test]
fn single_quotes_make_a_phrase_only_from_dialect_2() {
    let store = texts();
    for (query, first, second) in [
        ("@t:'butterflies'", "butterfly", ""),
        ("(@t:'butter*')", "butterfly", ""),
        ("@t:'%buterfly%'", "butterfly", ""),
        ("@t:'hats shoes'=>{$weight: 2}", "shoes", ""),
        ("'conan o'", "obrien", "obrien"),
        ("(@t:'vitamin w') (@u:'pills')", "vitamin", "vitamin"),
        ("w'butt?r*'", "butterfly", "butterfly"),
        ("\"butter\"* *\"erfl\"*", "butterfly", "butterfly"),
    ] {
        assert_eq!(store.keys(query, ""), first, "{query}");
        assert_eq!(store.keys(query, "DIALECT 2"), second, "{query}");
    }
}

/// One document for each combination of four words, a tag and a number.
fn combinations() -> Store {
    let mut store = Store::new("SCHEMA t TEXT u TEXT g TAG n NUMERIC");
    for bits in 0..1024 {
        let has = |bit: usize| bits >> bit & 1 == 1;
        let text = |first: usize| {
            let all = ["foo ", "bar ", "qux ", "7 "].into_iter().enumerate();
            String::from_iter(all.filter(|it| has(first + it.0)).map(|it| it.1))
        };
        let tag = if has(8) { "red" } else { "blue" };
        let number = if has(9) { "1" } else { "9" };
        let fields = [("t", &text(0)[..]), ("u", &text(4)), ("g", tag), ("n", number)];
        store.set(&bits.to_string(), &fields);
    }
    store
}

#[test]
fn an_operand_reaches_as_far_as_in_redis() {
    let store = combinations();
    for (query, first, second) in [
        ("-foo|bar", "-(foo|bar)", "(-foo)|bar"),
        ("@t:foo|bar", "@t:(foo|bar)", "(@t:foo)|bar"),
        ("-@g:{red} @n:[0 4]", "-(@g:{red} @n:[0 4])", "(-@g:{red}) @n:[0 4]"),
        ("-foo (bar)", "-(foo bar)", "(-foo) bar"),
        ("-foo -bar", "(-foo) (-bar)", "(-foo) (-bar)"),
        ("-foo \"bar\"", "(-foo) bar", "(-foo) bar"),
        ("-foo ~bar qux", "-foo", "(-foo) qux"),
        ("~foo -bar", "*", "-bar"),
        ("foo|-bar qux", "foo|(-(bar qux))", "foo|((-bar) qux)"),
        ("foo bar|qux", "(foo bar)|qux", "(foo bar)|qux"),
        ("foo* bar|qux", "foo (bar|qux)", "(foo bar)|qux"),
        ("@t:foo bar qux", "@t:(foo bar qux)", "(@t:foo) bar qux"),
        ("@t:foo the bar", "(@t:foo) bar", "(@t:foo) bar"),
        ("@t:foo 7 bar", "@t:(foo 7 bar)", "(@t:(foo 7)) bar"),
        ("@t:foo bar 7", "(@t:(foo bar)) 7", "(@t:foo) bar 7"),
        ("@t:foo bar*", "(@t:foo) bar", "@t:(foo bar)"),
        ("-foo %bar%", "-(foo bar)", "-(foo bar)"),
        ("@t:foo|@u:bar", "@t:foo", "(@t:foo)|(@u:bar)"),
        ("foo|bar @n:[0 4]", "(foo|bar) @n:[0 4]", "foo|(bar @n:[0 4])"),
        ("foo|bar|qux @n:[0 4]", "(foo|bar|qux) @n:[0 4]", "(foo|bar|qux) @n:[0 4]"),
        ("@t:foo=>{$weight: 2} bar*", "(@t:foo) bar", "(@t:foo) bar"),
        ("@g:{red}|blue", "*", "@g:{red}"),
        ("@g:{red}|foo bar", "@g:{red}", "@g:{red}|(foo bar)"),
        ("@t:foo|@g:{red}", "(@t:foo)|@g:{red}", "(@t:foo)|@g:{red}"),
    ] {
        let grouped = |query| store.keys(query, "DIALECT 2");
        assert!(grouped(first).starts_with(|it: char| it.is_ascii_digit()), "{first}");
        assert_eq!(store.keys(query, ""), grouped(first), "{query}");
        assert_eq!(store.keys(query, "DIALECT 2"), grouped(second), "{query}");
    }
}

#[test]
fn the_escapes_in_a_parameter_are_resolved() {
    let mut store = Store::new("SCHEMA g TAG t TEXT");
    store.set("colour", &[("g", "blue-green"), ("t", "e\\-mail")]);
    store.set("city", &[("g", "new york")]);
    store.set("path", &[("g", "C:\\dir")]);
    for (query, value, expected) in [
        ("@g:{$p}", "blue\\-green", "colour"),
        ("@g:{$p}", "blue-green", "colour"),
        ("@g:{red | $p}", "New\\ York", "city"),
        ("@g:{$p*}", "blue\\-", "colour"),
        ("@g:{*$p}", "\\-green", "colour"),
        ("@g:{w'$p'}", "blue\\-gr??n", "colour"),
        ("@g:{$p}", "blue*", ""),
        ("@g:{$p}", "C:\\dir", "path"),
        ("@g:{$p}", "C\\:\\\\dir", "path"),
        ("@g:{\"C:\\dir\"}", "", "path"),
        ("@g:{\"blue-\"*}", "", "colour"),
        ("@g:{'new york'}", "", "city"),
        ("$p", "e\\-mail", "colour"),
        ("$p*", "e\\-m", "colour"),
        ("%$p%", "e\\-mall", "colour"),
    ] {
        for dialect in DIALECTS {
            let mut arguments = vec![Bytes::from(query)];
            arguments.extend(words(&format!("{dialect} NOCONTENT PARAMS 2 p")));
            arguments.push(value.into());
            let found = if expected.is_empty() { "[0]".into() } else { format!("[1 {expected}]") };
            assert_eq!(store.reply(&arguments, &[ALL]), found, "{query} {value} {dialect}");
        }
    }
    assert_eq!(store.keys("w'$p'", ""), "ERR No such parameter 'p'");
}

#[test]
fn a_filter_of_stop_words_does_not_narrow_knn() {
    let mut store = Store::new("SCHEMA t TEXT v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2");
    for key in ["a", "b", "c", "d"] {
        store.set(key, &[("t", if key == "d" { "the end" } else { "start" }), ("v", key)]);
    }
    for (filter, expected) in [
        ("(~@t:(the))", "a b c"),
        ("(~@t:(the | a))", "a b c"),
        ("(~@t:(end))", "a b c"),
        ("the", "a b c"),
        ("(-the)", "a b c"),
        ("(the end)", "d"),
        // These name a value, which no document has.
        ("(@t:\"the\")", ""),
        ("(@t:$q)", ""),
    ] {
        for dialect in DIALECTS {
            let query = format!("{filter}=>[KNN 3 @v $q]");
            assert_eq!(store.keys(&query, &format!("PARAMS 2 q a {dialect}")), expected, "{query}");
        }
    }
    assert!(store.keys("=>[KNN 3 @v $q]", "PARAMS 2 q a").starts_with("Syntax error"));
}

#[test]
fn a_query_is_bounded_after_its_parameters_are_put_in() {
    let store = Store::new(
        "SCHEMA t TEXT g TAG n NUMERIC v VECTOR FLAT 6 TYPE INT8 DIM 32768 DISTANCE_METRIC L2",
    );
    let long = Bytes::from("0".repeat(1 << 20));
    let marks = Bytes::from("?".repeat(4000));
    let vector = long.slice(..32768);
    let written = format!("w'{}'", "?".repeat(4000));
    for (clause, count, value) in [
        ("w'$p'", 4000, &long),
        ("$p", 4000, &long),
        ("@g:{$p}", 4000, &long),
        ("@g:{w'$p'}", 4000, &long),
        ("@n:[$p]", 4000, &long),
        // These grow far beyond their text: each wildcard is a piece, and each byte a double.
        ("w'$p'", 200, &marks),
        ("@g:{w'$p'}", 200, &marks),
        (&written, 200, &marks),
        ("@v:[VECTOR_RANGE 1 $p]", 100, &vector),
    ] {
        for dialect in DIALECTS {
            let parse = |count: usize| {
                let mut arguments = vec![Bytes::from(format!("{clause} ").repeat(count))];
                arguments.extend(words(&format!("{dialect} PARAMS 2 p")));
                arguments.push(value.clone());
                Search::parse(store.index.definition(), &arguments).map(drop)
            };
            assert_eq!(parse(1), Ok(()), "{clause:.20}");
            let error = parse(count).unwrap_err().to_string();
            assert!(error.contains("8388608 bytes with its parameters"), "{clause:.20}: {error}");
        }
    }
}

#[test]
fn a_parsed_query_and_the_sums_of_its_levels_count_as_memory() {
    let store = combinations();
    let nested = format!("{}foo{}", "(foo ".repeat(50), ")".repeat(50));
    let patterns = "w'$p' ".repeat(50);
    for (query, fits) in
        [("foo w'$p'", true), ("foo foo", true), (&nested, false), (&patterns, false)]
    {
        let mut arguments = vec![Bytes::from(query.to_owned())];
        arguments.extend(words(&format!("PARAMS 2 p {}", "?".repeat(4000))));
        let search = Search::parse(store.index.definition(), &arguments).unwrap();
        let part = search
            .run(&store.scope(ALL).limited(&neokv_search::Memory::of(1 << 20), &|| false), None);
        match part {
            Ok(_) => assert!(fits, "{query}"),
            Err(error) => assert!(!fits && error.to_string().contains("more than 1048576 bytes")),
        }
    }
}
