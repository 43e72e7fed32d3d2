//! Sequence diagrams and figures of logs: the layout, and the mistakes in a source.

use neokv_book::svg::Font;
use neokv_book::{logs, sequence};

const ACTORS: &str = "actor a: A\nactor b: B\nactor c: C\n";

/// The position of the first text element that holds `text`.
fn place(svg: &str, text: &str) -> (i32, i32) {
    let line = svg.lines().find(|line| line.ends_with(&format!(">{text}</text>")));
    let values: Vec<&str> = line.unwrap_or_else(|| panic!("{text}: {svg}")).split('"').collect();
    (values[1].parse().unwrap(), values[3].parse().unwrap())
}

#[test]
fn lifelines_make_room_for_texts_and_time_runs_down() {
    let (request, left, right) = ("a very long request", "a wide box on b", "a wide box on c");
    let body = format!("a -> b: {request}\nb: {left}\n& c: {right}\n@2 ms@ b --> a: <x> & y|z");
    let svg = sequence::draw(&format!("{ACTORS}{body}")).unwrap();
    let [a, b, c] = ["A", "B", "C"].map(|title| place(&svg, title).0);
    assert!(b - a > Font::Sans.width(request));
    assert!(c - b > Font::Sans.width(left));
    let y = |text| place(&svg, text).1;
    assert_eq!((place(&svg, left), place(&svg, right)), ((b, y(left)), (c, y(left))));
    assert!(["A", request, left, "&lt;x&gt; &amp; y", "2 ms", "z"].map(y).is_sorted());
}

#[test]
fn entries_stand_under_their_index() {
    let svg = logs::draw("first 6\nlog A: 1 x; 2 a long entry; 2 z\nlog B: -; ?1 y").unwrap();
    let x = |text| place(&svg, text).0;
    assert_eq!(["x", "a long entry", "y", "z"].map(x), ["6", "7", "7", "8"].map(x));
    assert!(x("z") - x("x") > Font::Sans.width("a long entry"));
    assert_eq!((x("term 2"), svg.matches("stroke-dasharray").count()), (x("7"), 1));
}

#[test]
fn a_mistake_is_reported_with_its_line() {
    for (body, error) in [
        ("a -> d: x", "line 4: unknown actor `d`"),
        ("# comment\n\ndown d", "line 6: unknown actor `d`"),
        ("a <- b: x", "line 4: `a <- b` is no actor, and no arrow"),
        ("a -> a: x", "line 4: an arrow needs two actors"),
        ("a -> b", "line 4: expected `A -> B: TEXT`"),
        ("actor a: again", "line 4: declare `a` once"),
        ("a: x\nactor d: late", "line 5: declare `d` once, before"),
        ("a -> c: x\n& b: y", "line 5: this overlaps"),
        ("", "a sequence diagram needs actors, and something"),
    ] {
        let found = sequence::draw(&format!("{ACTORS}{body}")).unwrap_err();
        assert!(found.starts_with(error), "{found}");
    }
    for (source, error) in [
        ("first x", "line 1: `x` is no log index"),
        ("note: x", "line 1: a note follows its log"),
        ("log A: 1 x\nmark 2: y", "line 2: no log above has index 2"),
        ("first 18446744073709551615", "line 1: `18446744073709551615` is no log index"),
        ("log A: 1 x\nfirst 3", "line 2: expected a heading"),
        ("== empty ==", "the figure has no `log`"),
    ] {
        let found = logs::draw(source).unwrap_err();
        assert!(found.starts_with(error), "{found}");
    }
}
