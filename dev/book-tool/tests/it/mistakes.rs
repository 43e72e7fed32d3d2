//! A page that has gone stale is found, with its line.

use std::path::Path;

use neokv_book::page::Page;
use neokv_book::shell::Shell;
use neokv_book::{check, quote, site, transcript};
use serde_json::json;

fn repository() -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(root.path().join("docs/book/figures")).unwrap();
    for (path, text) in [
        ("docs/manual.md", "# Manual\n\n## The `--dir` flag\n\n[code](../a.rs) ![](a.svg)\n"),
        ("docs/a.svg", "<svg/>"),
        ("docs/book/figures/a.svg", "<svg/>"),
        ("a.rs", "fn a() {\n    1\n}\n"),
    ] {
        std::fs::write(root.path().join(path), text).unwrap();
    }
    root
}

fn faults(name: &str, text: &str) -> Vec<String> {
    let page = Page::parse(&format!("docs/book/{name}"), text);
    let faults = check::faults(repository().path(), &page);
    faults.iter().map(|fault| format!("{}: {}", fault.line, fault.message)).collect()
}

#[test]
fn broken_links_are_found() {
    let text = "[a](../manual.md#the---dir-flag) [b](https://example.org) `[c](code.md)`\n\
                [d](../manual.md#dir)\n[e](../../b.rs)\n[f](../../../a.rs)\n";
    let expected = [
        "2: broken link ../manual.md#dir: no such heading",
        "3: broken link ../../b.rs: no such file",
        "4: broken link ../../../a.rs: outside the repository",
    ];
    assert_eq!(faults("setup.md", text), expected);
}

#[test]
fn a_stale_quote_is_found_and_refreshed() {
    let quote = |body| format!("<!-- source: a.rs from `fn a` -->\n```rust\n{body}```\nafter\n");
    let (stale, current) = (quote("fn a() {}\n"), quote("fn a() {\n    1\n}\n"));
    assert!(faults("setup.md", &stale)[0].starts_with("2: the quoted code has changed"));
    assert_eq!(quote::refresh(repository().path(), &Page::parse("a.md", &stale)).unwrap(), current);
    assert!(faults("setup.md", &current).is_empty());
    assert!(faults("setup.md", "```rust\nfn b() {}\n```\n")[0].contains("needs a <!-- source"));
}

#[test]
fn a_patch_that_no_longer_applies_is_found() {
    let patch = |old| {
        let hunk = format!("@@ -1,3 +1,3 @@\n fn a() {{\n-    {old}\n+    3\n }}\n");
        format!("```diff\n--- a/a.rs\n+++ b/a.rs\n{hunk}```\n")
    };
    assert!(faults("setup.md", &patch(1)).is_empty());
    assert!(faults("setup.md", &patch(2))[0].starts_with("1: the patch does not apply"));
}

#[test]
fn a_chapter_follows_the_template() {
    assert_eq!(faults("a.md", "# A\n\n## Predict\n\n```text\n```\n").len(), 4);
    let (alt, source) = ("One two three four\nfive six `seven` eight", "[B](https://example.org)");
    let chapter = format!(
        "# A\n![{alt}](figures/a.svg)\n## Invariants\n## Predict\n## Try it\n```console\n```\n\
         ## Break it\n## Check yourself\n## Files to read\n## Further reading\n{source}\n"
    );
    assert_eq!(faults("a.md", &chapter), [""; 0]);
    for (right, wrong, needs) in [
        (alt, "A figure", "2: an image needs alt text"),
        ("figures/a.svg", "../a.svg", "1: a chapter needs a figure"),
        (source, "Nothing.", "1: a chapter needs \"Further reading\""),
        (source, &format!("{source}\n## Lab"), "1: a chapter needs \"Further reading\""),
    ] {
        let faults = faults("a.md", &chapter.replace(right, wrong));
        assert!(matches!(faults.as_slice(), [only] if only.starts_with(needs)), "{faults:?}");
    }
}

#[test]
fn a_transcript_fails_at_the_command_that_differs() {
    assert!(Shell::is_supported(), "the kernel refuses namespaces; `make` skips this here");
    let run = |text: &str| {
        let page = Page::parse("a.md", &format!("```console\n{text}\n```\n"));
        transcript::run(&page, Path::new("/nonexistent"), |_, _| {}).err().map(|fault| fault.line)
    };
    assert_eq!(run("$ a=1\n$ cat <<END\n> $a\n> END\n1\n$ false  # exit 1"), None);
    assert_eq!(run("$ echo $((++n))  # repeat\n3"), None);
    assert_eq!(run("$ true\n$ echo $((++n))\n3"), Some(3));
    assert_eq!(run("$ echo unexpected >&2"), Some(2));
    assert_eq!(run("$ false"), Some(2));
    assert_eq!(run("$ true  # repeat"), Some(2));
    assert_eq!(run("$ exit"), Some(2));
    assert_eq!(run("$ sleep 1000 &"), Some(3));
}

#[test]
fn linked_files_become_pages_of_the_site() {
    let chapter = |content| json!({ "Chapter": { "source_path": "a.md", "content": content } });
    let mut items = vec![chapter("[`../manual.md`](../manual.md#manual) ![](figures/a.svg)")];
    site::preprocess(repository().path(), &mut items).unwrap();
    let relinked = "[`../manual.md`](manual/docs/manual.md#manual) ![](figures/a.svg)";
    assert_eq!(items[0], chapter(relinked));
    let (manual, source) = (&items[2]["Chapter"]["sub_items"], &items[3]["Chapter"]["sub_items"]);
    assert_eq!(manual[0]["Chapter"]["path"], "manual/docs/manual.md");
    let links = "[code](../../source/a.rs.md) ![](data:image/svg+xml,%3Csvg%2F%3E)\n";
    assert!(manual[0]["Chapter"]["content"].as_str().unwrap().ends_with(links), "{manual}");
    assert_eq!(source[0]["Chapter"]["path"], "source/a.rs.md");
    assert!(site::preprocess(repository().path(), &mut vec![chapter("[a](b.md)")]).is_err());

    let (root, mut items) = (repository(), vec![chapter("![](../a.png)")]);
    std::fs::write(root.path().join("docs/a.png"), b"\x89PNG").unwrap();
    site::preprocess(root.path(), &mut items).unwrap();
    assert_eq!(items[0], chapter("![](data:image/png,%89PNG)"));
}
