//! The figures are current and show the product's bytes, and the tool finds those that are not.

use std::path::{Path, PathBuf};

use neokv_book::figure::{self, FIGURES};
use neokv_book::page::Page;
use neokv_book::{bytes, check, dot, root};

const ROW: &str = "= a <key> & more\n$ neoctl encode metadata-key foo\n";

fn neoctl() -> PathBuf {
    let neoctl = Path::new(env!("CARGO_BIN_EXE_neokv-book")).with_file_name("neoctl");
    assert!(neoctl.is_file(), "run `cargo build --workspace` first");
    neoctl
}

fn faults(root: &Path, pages: &[Page]) -> Vec<String> {
    let faults = figure::faults(root, pages).unwrap();
    faults.iter().map(|fault| fault.to_string().replace(FIGURES, "")).collect()
}

#[test]
fn every_figure_is_current_and_shown() {
    let paths = check::contents(root()).unwrap();
    let pages: Vec<Page> = paths.iter().map(|path| Page::read(root(), path).unwrap()).collect();
    let faults = faults(root(), &pages);
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    // What an image may not load or run, or what a forge would remove.
    for figure in figure::all(root()).unwrap() {
        let svg = Page::read(root(), &figure.svg_path()).unwrap().text;
        for element in ["<script", "<foreignObject", "<image", "<style", "href="] {
            assert!(!svg.contains(element), "{} has {element}", figure.svg_path());
        }
    }
}

#[test]
fn byte_layouts_are_what_neoctl_reports() {
    let mut figures = figure::all(root()).unwrap();
    figures.retain(|figure| figure.kind == "bytes");
    assert!(!figures.is_empty());
    for figure in figures {
        let today = bytes::record(&figure.source, &neoctl());
        assert_eq!(today, Ok(figure.source), "run `neokv-book record {}`", figure.name);
    }
}

#[test]
fn fields_are_recorded_and_drawn_as_text() {
    let fields =
        "2f 96 | slot | 12182\n00 00 00 00 | namespace | 0\n66 6f 6f | user key | \"foo\"\n";
    let source = bytes::record(&format!("{ROW}2f 97 | slot | 12183\n"), &neoctl()).unwrap();
    assert_eq!(source, format!("{ROW}{fields}"));
    let svg = bytes::draw(&source).unwrap();
    for text in [">a &lt;key&gt; &amp; more<", ">2f 96<", ">slot<", ">12182<"] {
        assert!(svg.contains(text), "{text}: {svg}");
    }
    assert!(bytes::draw("= no command\n00 | a | 0\n").unwrap_err().starts_with("line 2: "));
    for (command, why) in [
        ("neoctl get foo", "expected `neoctl encode`"),
        ("neoctl encode subkey", "failed"),
        ("neoctl explain hex:82 --family metadata --value", "truncated"),
    ] {
        let error = bytes::record(&format!("\n$ {command}\n"), &neoctl()).unwrap_err();
        assert!(error.starts_with("line 2: ") && error.contains(why), "{error}");
    }
}

#[test]
fn stale_unused_and_sourceless_figures_are_found() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    std::fs::create_dir_all(root.join(FIGURES)).unwrap();
    let write = |name: &str, text: &str| std::fs::write(root.join(FIGURES).join(name), text);
    let refresh = || figure::all(root).unwrap()[0].refresh(root).map_err(|fault| fault.message);
    let pages = [Page::parse("docs/book/a.md", "![a](figures/a.svg)")];

    write("a.bytes", &format!("{ROW}00 | a | 0\n")).unwrap();
    assert_eq!([refresh(), refresh()], [Ok(true), Ok(false)]);
    assert!(faults(root, &pages).is_empty());
    let only_linked = [Page::parse("docs/book/a.md", "[a](figures/a.svg)")];
    assert_eq!(faults(root, &only_linked), ["/a.bytes:1: no page of the book shows this figure"]);

    write("a.bytes", &format!("{ROW}01 | a | 1\n")).unwrap();
    write("b.svg", "<svg/>").unwrap();
    let stale = "/a.bytes:1: the figure is stale: run `make book`";
    assert_eq!(faults(root, &pages), [stale, "/b.svg:1: the figure has no source"]);

    write("a.bytes", &format!("{ROW}{}| a | 0\n", "00 ".repeat(50))).unwrap();
    assert!(refresh().unwrap_err().ends_with("pixels wide, over 960"));
    write("a.bmp", "").unwrap();
    assert_eq!(refresh().unwrap_err(), "no kind of figure has the extension `bmp`");
}

#[test]
fn a_graph_is_stale_after_a_change_of_its_source_or_its_drawing() {
    let figure = figure::all(root()).unwrap().into_iter().find(|it| it.kind == "dot").unwrap();
    let svg = Page::read(root(), &figure.svg_path()).unwrap().text;
    assert!(dot::is_current(&figure.source, &svg));
    assert!(!dot::is_current(&figure.source.replace('}', "x }"), &svg));
    assert!(!dot::is_current(&figure.source, &svg.replace("</text>", "x</text>")));
    assert!(!dot::is_current(&figure.source, ""));
}
