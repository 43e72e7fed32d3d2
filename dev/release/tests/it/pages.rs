//! Every Markdown page renders as its author meant it to. Markdown has no syntax errors: a mistake
//! comes out as literal punctuation, or as text that is missing.

use std::fs;
use std::ops::Range;

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd, TextMergeWithOffset};

use crate::installation::sources;

/// Markup that is left in the text if it was not understood.
const MARKUP: [&str; 6] = ["|", "`", "**", "](", "<!--", "## "];

/// The path and the text of every file with one of these endings, except for what builds leave.
pub fn files(folder: &str, endings: &[&str]) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(sources().join(folder)).unwrap().map(Result::unwrap) {
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = format!("{folder}{name}");
        if entry.file_type().unwrap().is_dir() {
            if !name.starts_with('.') && !["target", "dist"].contains(&name.as_str()) {
                found.extend(files(&format!("{path}/"), endings));
            }
        } else if endings.iter().any(|ending| name.ends_with(ending)) {
            found.push((path, fs::read_to_string(entry.path()).unwrap()));
        }
    }
    found.sort();
    found
}

/// A page as GitHub and mdBook read it.
pub fn events(page: &str) -> impl Iterator<Item = (Event<'_>, Range<usize>)> {
    let options = Options::ENABLE_TABLES | Options::ENABLE_STRIKETHROUGH;
    TextMergeWithOffset::new(Parser::new_ext(page, options).into_offset_iter())
}

/// The number of cells in the source of a table's row.
fn cells(row: &str) -> usize {
    row.trim().replace("\\|", "").trim_matches('|').split('|').count()
}

/// The mistakes of a page, each with its line.
fn faults(page: &str) -> Vec<String> {
    let (mut faults, mut columns, mut is_code) = (Vec::new(), 0, false);
    for (event, span) in events(page) {
        let source = &page[span.clone()];
        let mut check = |is_right: bool, what: &str| {
            if !is_right {
                faults.push(format!("{}: {what}", page[..span.start].matches('\n').count() + 1));
            }
        };
        match event {
            Event::Start(Tag::CodeBlock(kind)) => {
                is_code = true;
                check(kind != CodeBlockKind::Indented, "indentation makes this a code block");
                let fences = source.lines().filter(|line| line.trim_start().starts_with("```"));
                check(kind.is_indented() || fences.count() == 2, "a code block is not closed");
            }
            Event::End(TagEnd::CodeBlock) => is_code = false,
            Event::Start(Tag::Table(alignments)) => columns = alignments.len(),
            Event::End(TagEnd::Table) => columns = 0,
            // The renderer drops surplus cells, and adds missing ones.
            Event::Start(Tag::TableRow) => check(cells(source) == columns, "wrong number of cells"),
            Event::Text(text) if !is_code => {
                // In a cell, a pipe can only be an escaped one.
                for markup in MARKUP.into_iter().filter(|markup| columns == 0 || *markup != "|") {
                    check(!text.contains(markup), &format!("{markup} is shown as text"));
                }
            }
            Event::InlineHtml(_) | Event::Start(Tag::HtmlBlock) => {
                let known = ["<!--", "<details>", "</details>", "<summary>", "</summary>"];
                let is_known = known.iter().any(|tag| source.trim_start().starts_with(tag));
                check(is_known, "text in angle brackets is hidden as HTML");
            }
            Event::Start(Tag::Emphasis | Tag::Strikethrough) => {
                let is_in_word = page[..span.start].ends_with(char::is_alphanumeric)
                    || page[span.end..].starts_with(char::is_alphanumeric);
                check(!is_in_word, "a * or ~ within a word is taken for markup");
            }
            _ => {}
        }
    }
    faults.dedup();
    faults
}

#[test]
fn every_page_renders_as_written() {
    let pages = files("", &[".md"]);
    assert!(pages.len() > 40, "only {} pages were found", pages.len());
    let of_page = |(path, text): &(String, String)| {
        faults(text).iter().map(|fault| format!("{path}:{fault}\n")).collect::<String>()
    };
    let faults: String = pages.iter().map(of_page).collect();
    assert!(faults.is_empty(), "{faults}");
}

#[test]
fn mistakes_in_markup_are_found() {
    for (page, fault) in [
        ("| a \\| b |\n| --- \\| --- |\n| 1 \\| 2 |\n", "1: | is shown as text"),
        ("| a | b |\n| --- | --- |\n| `x|y` | 2 |\n", "3: wrong number of cells"),
        ("| a | b |\n| --- | --- |\n| 1 \\| 2 |\n", "3: wrong number of cells"),
        ("Pass `--dir.\n", "1: ` is shown as text"),
        ("See [this](a b.md).\n", "1: ]( is shown as text"),
        ("Pass --dir <DIR>.\n", "1: text in angle brackets is hidden as HTML"),
        ("It is 2*3*4.\n", "1: a * or ~ within a word is taken for markup"),
        ("```sh\nls\n\nText.\n\n```sh\nls\n```\n", "1: a code block is not closed"),
        ("Text.\n\n    More text.\n", "3: indentation makes this a code block"),
    ] {
        assert!(faults(page).iter().any(|it| it == fault), "{page}: {:?}", faults(page));
    }
    assert_eq!(faults("| a | b |\n| --- | --- |\n| `x\\|y` | |\n"), [""; 0]);
}

#[test]
fn every_source_file_that_a_page_cites_exists() {
    let sources: Vec<_> = files("", &[".rs"]).iter().map(|(path, _)| format!("/{path}")).collect();
    let mut missing = Vec::new();
    for (page, text) in files("", &[".md"]) {
        for (event, _) in events(&text) {
            // A page may leave out the start of a path.
            if let Event::Code(cited) = event
                && cited.ends_with(".rs")
                && !cited.contains([' ', '*'])
                && !sources.iter().any(|path| path.ends_with(&format!("/{cited}")))
            {
                missing.push(format!("{page}: {cited}"));
            }
        }
    }
    assert_eq!(missing, [""; 0]);
}
