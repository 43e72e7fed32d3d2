//! Random documents, paths and commands.

use fastrand::Rng;
use neokv_resp::Reply;
use proptest::prelude::*;
use serde_json::Value;

use super::super::input::Input;
use super::super::text::Node;
use super::{run, words};
use crate::testing::Bench;

const SCALARS: &str = r#"0 -7 1.5 true null "" "\\" "\"],{:" "é""#;
const SEGMENTS: &str = ".a .b ..a ..* .* [0] [-1] [0,1,0] [1:] ..[0] [?(@.a)] [?@>0||@==$.a]";
const TOKENS: &str = r#"$ @ . .. [ ] ( ) ? * , : ' " \ a é 1 - ! == =~ && || 9223372036854775807"#;
const COMMANDS: &str = "SET k P V|MSET k P V k P V|MERGE k P V|DEL k P|CLEAR k P|TOGGLE k P|\
    NUMINCRBY k P V|STRAPPEND k P V|ARRAPPEND k P V V|ARRINSERT k P N V|ARRPOP k P N|\
    ARRTRIM k P N N|ARRINDEX k P V N N|GET k P P INDENT V|RESP k P|OBJKEYS k P";

fn pick<'a>(rng: &mut Rng, list: &'a str, between: char) -> &'a str {
    rng.choice(Vec::from_iter(list.split(between))).unwrap()
}

fn value(rng: &mut Rng, depth: u8) -> String {
    let children = 0..rng.u8(..4);
    match rng.u8(..4) {
        0 | 1 if depth > 0 => {
            format!("[{}]", Vec::from_iter(children.map(|_| value(rng, depth - 1))).join(","))
        }
        2 if depth > 0 => {
            let member = |_| format!("\"{}\":{}", rng.char('a'..='c'), value(rng, depth - 1));
            format!("{{{}}}", Vec::from_iter(children.map(member)).join(","))
        }
        _ => pick(rng, SCALARS, ' ').into(),
    }
}

fn path(rng: &mut Rng) -> String {
    let (parts, most) = if rng.u8(..4) == 0 { (TOKENS, 12) } else { (SEGMENTS, 3) };
    let start = pick(rng, "$ $ $  $[?", ' ');
    start.to_owned() + &String::from_iter((0..rng.u8(..most)).map(|_| pick(rng, parts, ' ')))
}

/// The tree that the scanner sees.
fn tree(node: Node<'_>) -> Option<Value> {
    let member = |it: Node<'_>| Some((Node::root(it.name).string()?.into_owned(), tree(it)?));
    match node.text.first()? {
        b'[' => node.children().map(tree).collect(),
        b'{' => node.children().map(member).collect(),
        _ => serde_json::from_slice(node.text).ok(),
    }
}

proptest! {
    #[test]
    fn the_stored_text_means_what_was_sent(seed: u64) {
        let sent = value(&mut Rng::with_seed(seed), 5);
        let stored = Input::parse(sent.as_bytes()).unwrap();
        prop_assert_eq!(tree(stored.node()), serde_json::from_str(&sent).ok());
    }

    #[test]
    fn children_stay_inside_corrupt_text(text in r#"[\[{][\[\]{}",:\\1]{0,20}"#) {
        for child in Node::root(text.as_bytes()).children() {
            prop_assert_eq!(&text.as_bytes()[child.span()], child.text);
            prop_assert!(child.span_with_name().start > 0);
        }
    }
}

#[test]
fn every_command_leaves_valid_text_and_an_error_changes_nothing() {
    let mut bench = Bench::new();
    let mut changes = 0;
    for seed in 0..u64::from(ProptestConfig::default().cases) * 40 {
        let rng = &mut Rng::with_seed(seed);
        run(&mut bench, &format!("JSON.SET k $ {}", value(rng, 4)));
        let command = pick(rng, COMMANDS, '|').split(' ').map(|word| match word {
            "P" => path(rng),
            "V" => value(rng, 1),
            "N" => rng.choice([i64::MIN, -2, -1, 0, 0, 1, 2, i64::MAX]).unwrap().to_string(),
            word => word.into(),
        });
        let command = format!("JSON.{}", Vec::from_iter(command).join(" "));
        let before = bench.call(words("JSON.GET k"));
        let reply = bench.call(words(&command));
        let after = bench.call(words("JSON.GET k"));
        assert!(!matches!(reply, Reply::Error(_)) || after == before, "{command} on {before:?}");
        if let Reply::Bulk(text) = &after {
            let again = Input::parse(text).ok().map(|it| it.text);
            assert_eq!(again.as_deref(), Some(&text[..]), "{command} on {before:?}");
        }
        changes += usize::from(after != before);
    }
    assert!(changes > 500, "only {changes} commands had an effect");
}
