//! Every page of the book is listed, and its links and quotes hold.

use std::collections::BTreeSet;

use neokv_book::page::Page;
use neokv_book::{BOOK, check, links, root, site};

use crate::chapters::{RUN, path};

#[test]
fn every_page_is_listed_and_run() {
    let files = std::fs::read_dir(root().join(BOOK)).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let names = names.filter(|name| name.ends_with(".md") && name != "SUMMARY.md");
    let pages: BTreeSet<String> = names.map(|name| format!("{BOOK}/{name}")).collect();
    assert_eq!(pages, check::contents(root()).unwrap().into_iter().collect());
    assert_eq!(pages, RUN.iter().chain(&["README"]).map(|name| path(name)).collect());
}

#[test]
fn links_quotes_and_patches_are_current() {
    let pages = check::contents(root()).unwrap().into_iter();
    let faults = pages.flat_map(|path| check::faults(root(), &Page::read(root(), &path).unwrap()));
    let faults: Vec<String> = faults.map(|fault| fault.to_string()).collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn a_chapter_points_to_every_lab() {
    let mut linked = BTreeSet::new();
    for name in RUN {
        let page = Page::read(root(), &path(name)).unwrap();
        let targets = page.links.iter().filter_map(|it| links::resolve(root(), &page, it).ok()?);
        linked.extend(targets.map(|target| target.path));
    }
    for file in std::fs::read_dir(root().join("docs/labs")).unwrap() {
        let name = file.unwrap().file_name().into_string().unwrap();
        let is_lab = name.starts_with(|first: char| first.is_ascii_digit());
        assert!(!is_lab || linked.contains(&format!("docs/labs/{name}")), "no link to {name}");
    }
}

#[test]
fn the_manual_has_no_broken_link() {
    let content = "[README](../../README.md)";
    let chapter = serde_json::json!({ "Chapter": { "source_path": "a.md", "content": content } });
    site::preprocess(root(), &mut vec![chapter]).unwrap_or_else(|fault| panic!("{fault}"));
}

#[test]
fn the_site_groups_the_manual_as_the_readme_does() {
    let mut items = Vec::new();
    site::preprocess(root(), &mut items).unwrap_or_else(|fault| panic!("{fault}"));
    assert_eq!(items[0]["Chapter"]["path"], "index.md");
    assert_eq!(items[2]["Chapter"]["path"], "manual/docs/quickstart.md");
    let parts: Vec<&str> = items.iter().filter_map(|item| item["PartTitle"].as_str()).collect();
    let expected = "Start, Use, Operate, Reference, Develop, The book, The labs, Appendix";
    assert_eq!(parts.join(", "), expected);
}
