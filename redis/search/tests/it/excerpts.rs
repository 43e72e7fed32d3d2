//! HIGHLIGHT and SUMMARIZE.

use neokv_search::{Error, Search};

use crate::support::{ALL, Store, words};

/// The value that a search returns of a document with this text.
fn shown(text: &str, query: &str, options: &str) -> String {
    let mut store = Store::new("SCHEMA t TEXT");
    store.set("k", &[("t", text)]);
    let reply = store.search(query, &format!("{options} DIALECT 2"));
    let value = reply.strip_prefix("[1 k [t=").and_then(|rest| rest.strip_suffix("]]"));
    value.unwrap_or(&reply).into()
}

/// Words of five letters, which with their blanks are as long as SUMMARIZE expects.
fn filler(numbers: std::ops::Range<u32>) -> String {
    Vec::from_iter(numbers.map(|number| format!("w{number:04}"))).join(" ")
}

#[test]
fn the_words_that_made_a_document_match_are_marked() {
    let text = "Red Hats,  the\nred e\\-mail—Äpfel";
    for (query, expected) in [
        ("hat", "Red <b>Hats</b>,  the\nred e\\-mail—Äpfel"),
        ("\"red hats\"", "<b>Red</b> <b>Hats</b>,  the\n<b>red</b> e\\-mail—Äpfel"),
        ("äp* e\\-mail the", "Red Hats,  the\nred <b>e\\-mail</b>—<b>Äpfel</b>"),
        ("%hots% -(red blue)", "Red <b>Hats</b>,  the\nred e\\-mail—Äpfel"),
        ("(red blue) | hats", "Red <b>Hats</b>,  the\nred e\\-mail—Äpfel"),
        ("äpfel ~hats ~(red blue)", "Red <b>Hats</b>,  the\nred e\\-mail—<b>Äpfel</b>"),
        ("*", text),
    ] {
        assert_eq!(shown(text, query, "HIGHLIGHT"), expected, "{query}");
    }
    assert_eq!(shown("hat hats", "hat", "VERBATIM HIGHLIGHT TAGS ( )"), "(hat) hats");
}

#[test]
fn a_summary_has_three_fragments_of_twenty_words() {
    let text = Vec::from_iter((0..5).map(|it| filler(it * 100..it * 100 + 30))).join(" match ");
    let fragment =
        |at: u32| format!("{} match {}... ", filler(at + 21..at + 30), filler(at + 100..at + 110));
    assert_eq!(shown(&text, "match", "SUMMARIZE"), [0, 100, 200].map(fragment).concat());
    let options = "SUMMARIZE FRAGS 2 LEN 4 SEPARATOR | HIGHLIGHT";
    let expected = "w0029 <b>match</b> w0100 w0101|w0129 <b>match</b> w0200 w0201|";
    assert_eq!(shown(&text, "match", options), expected);
    assert_eq!(shown(&text, "match", "SUMMARIZE FRAGS 0"), "");
}

#[test]
fn matches_within_eight_words_share_a_fragment() {
    let between = |count| format!("red {} the of hat", filler(0..count));
    assert_eq!(shown(&between(7), "red hat", "SUMMARIZE LEN 0"), between(7) + "... ");
    assert_eq!(shown(&between(8), "red hat", "SUMMARIZE LEN 0"), "red... hat... ");
}

#[test]
fn a_summary_is_cut_as_in_redis() {
    for (text, query, options, expected) in [
        ("hat", "hat", "", "hat... "),
        ("my old \n red hat, it fits me", "hat", "", "old red hat, it fits... "),
        ("a hat box", "hat", "", "hat ... "),
        ("hat。帽子", "hat", "", "hat。... "),
        ("one  two three four", "*", "LEN 1 FRAGS 1", "one two"),
        ("one two.", "*", "", "one two."),
        ("Äpfel", "*", "", "Ä"),
        ("one  two", "*", "HIGHLIGHT", "one  two"),
        ("", "*", "", ""),
    ] {
        assert_eq!(shown(text, query, &format!("SUMMARIZE {options}")), expected, "{text}");
    }
}

#[test]
fn different_and_rare_words_win_however_the_slots_are_shared_out() {
    let mut store = Store::new("SCHEMA t TEXT");
    (0..20).for_each(|number| store.set(&number.to_string(), &[("t", "red")]));
    let gap = filler(0..9);
    store.set("k", &[("t", &format!("red red red {gap} fez {gap} red fez"))]);
    for (count, expected) in [(1, "red fez|"), (2, "fez|red fez|")] {
        let mut arguments = words(&format!("SUMMARIZE LEN 0 SEPARATOR | FRAGS {count}"));
        arguments.insert(0, "red fez".into());
        for shares in [&[ALL][..], &[0..8000, 8000..16384]] {
            assert_eq!(store.reply(&arguments, shares), format!("[1 k [t={expected}]]"));
        }
    }
}

#[test]
fn fields_and_return_decide_what_is_changed() {
    let mut store = Store::new("SCHEMA a TEXT b AS body TEXT c TEXT NOINDEX g TAG");
    store.set("k", &[("a", "hat"), ("b", "hat"), ("c", "hat"), ("g", "hat"), ("x", "hat")]);
    for (options, expected) in [
        ("HIGHLIGHT TAGS ( )", "a=(hat) b=(hat) c=hat g=hat x=hat"),
        ("HIGHLIGHT FIELDS 2 body g TAGS ( )", "a=hat b=(hat) c=hat g=hat x=hat"),
        ("HIGHLIGHT FIELDS 1 a TAGS ( ) SUMMARIZE", "a=(hat)...  b=hat c=hat g=hat x=hat"),
        ("HIGHLIGHT FIELDS 1 a SUMMARIZE RETURN 2 body g", "body=hat...  g=hat"),
        ("RETURN 4 a b AS z HIGHLIGHT TAGS ( ) HIGHLIGHT FIELDS 1 a", "a=<b>hat</b> z=(hat)"),
    ] {
        assert_eq!(store.search("@a:hat", options), format!("[1 k [{expected}]]"), "{options}");
    }
    assert_eq!(store.search("hat", "HIGHLIGHT NOCONTENT"), "[1 k]");
    for (options, expected) in [
        ("HIGHLIGHT FIELDS 1 x", "ERR No such property 'x' in the schema"),
        ("HIGHLIGHT TAGS (", "ERR TAGS lacks an argument"),
        ("SUMMARIZE LEN -1", "ERR LEN: '-1' is no valid number"),
    ] {
        assert_eq!(store.search("hat", options), expected);
    }
    let refusal = Store::new("ON JSON SCHEMA $.t TEXT").search("hat", "SUMMARIZE");
    assert_eq!(refusal, "ERR HIGHLIGHT/SUMMARIZE is not supported with JSON indexes");
}

#[test]
fn memory_and_time_are_limited() {
    let mut store = Store::new("SCHEMA t TEXT");
    store.set("k", &[("t", &format!("hat {} ", filler(0..9)).repeat(1000))]);
    let parse = |options: &str| {
        Search::parse(store.index.definition(), &words(&format!("hat {options}"))).unwrap()
    };
    let long = "x".repeat(1000);
    let scope = store.scope(ALL).limited(&neokv_search::Memory::of(200_000), &|| false);
    assert!(parse("HIGHLIGHT").run(&scope, None).is_ok());
    for options in
        [format!("HIGHLIGHT TAGS {long} x"), format!("SUMMARIZE FRAGS 999 SEPARATOR {long}")]
    {
        let error = parse(&options).run(&scope, None).unwrap_err();
        assert!(error.to_string().contains("more than 200000 bytes"), "{error}");
    }
    let scope = store.scope(ALL).limited(&neokv_search::Memory::default(), &|| true);
    assert!(parse("").run(&scope, None).is_ok(), "it ends before the first check");
    assert!(matches!(parse("HIGHLIGHT").run(&scope, None), Err(Error::Timeout)));
}

#[test]
fn no_text_makes_an_excerpt_panic_or_cuts_a_character() {
    let pieces = ["hat", "the", "x", " ", "\n", "\\", ",", "ä", "—", "。", "w w w w w w w w w "];
    let mut random = fastrand::Rng::with_seed(9);
    for _ in 0..3000 {
        let length = random.usize(..14);
        let text = String::from_iter((0..length).map(|_| pieces[random.usize(..pieces.len())]));
        let marked = shown(&text, "~hat", "HIGHLIGHT TAGS # #");
        assert_eq!(marked.replace('#', ""), text);
        let numbers = [0, 1, 2, 3, 9, usize::MAX];
        let [fragments, context] = [(); 2].map(|()| numbers[random.usize(..numbers.len())]);
        let summary = shown(&text, "~hat", &format!("SUMMARIZE FRAGS {fragments} LEN {context}"));
        assert!(!summary.contains(['\u{fffd}', '\n']), "{text:?} {summary:?}");
    }
}
