//! The mdBook preprocessor that adds the manual and the source files.
//!
//! Chapters link to files outside the book's folder, which mdBook would not publish. Each such file
//! becomes a page, so the same relative links work in the repository and in the built book.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::{Value, json};

use crate::page::{Fault, Page};
use crate::{BOOK, links};

/// The file endings and media types of images.
const IMAGES: [(&str, &str); 2] = [(".svg", "image/svg+xml"), (".png", "image/png")];

/// The title and text of added pages, by the path of their file.
type Pages = BTreeMap<String, (String, String)>;

/// Rewrites the links of mdBook's list of items, and appends the pages that they lead to.
///
/// # Errors
/// A link is broken, in the book or in a page that it leads to.
pub fn preprocess(root: &Path, items: &mut Vec<Value>) -> Result<(), Fault> {
    let mut pending = BTreeSet::new();
    for chapter in items.iter_mut().filter_map(|item| item.get_mut("Chapter")) {
        let field = |name| chapter.get(name).and_then(Value::as_str).unwrap_or_default();
        let page = Page::parse(&format!("{BOOK}/{}", field("source_path")), field("content"));
        let text = relink(root, &page, &mut pending)?;
        if let Some(content) = chapter.get_mut("content") {
            *content = text.into();
        }
    }
    // Pages of the manual link to further files.
    let (mut manual, mut source) = (Pages::new(), Pages::new());
    while let Some(path) = pending.pop_first() {
        if path.starts_with(BOOK) || manual.contains_key(&path) || source.contains_key(&path) {
            continue;
        }
        let page = Page::read(root, &path)?;
        if path.ends_with(".md") {
            let title = page.headings.first().map_or(&path, |(_, title)| title);
            let text = relink(root, &page, &mut pending)?;
            manual.insert(page.path.clone(), (title.clone(), text));
        } else {
            source.insert(path.clone(), (path, listing(&page)));
        }
    }
    // mdBook nests and folds only pages that have a number.
    let numbers = items.iter().filter_map(|item| item.pointer("/Chapter/number/0")?.as_u64());
    let last = numbers.max().unwrap_or(0);
    items.push(json!({ "PartTitle": "Reference" }));
    items.push(section(last + 1, "The manual", "manual/index.md", &manual));
    items.push(section(last + 2, "Source files", "source/index.md", &source));
    Ok(())
}

/// The page in the built book that shows a file of the repository.
fn location(path: &str) -> String {
    match path.strip_prefix(BOOK).and_then(|name| name.strip_prefix('/')) {
        Some("README.md") => "index.md".to_owned(),
        Some(name) => name.to_owned(),
        None if path.ends_with(".md") => format!("manual/{path}"),
        None => format!("source/{path}.md"),
    }
}

/// The text of `page` with links to pages of the built book. Adds their files to `linked`.
fn relink(root: &Path, page: &Page, linked: &mut BTreeSet<String>) -> Result<String, Fault> {
    let up = "../".repeat(location(&page.path).matches('/').count());
    let mut text = page.text.clone();
    // Backwards, so that the spans of the remaining links stay valid.
    for link in page.links.iter().rev() {
        let Some(target) = links::resolve(root, page, link)? else { continue };
        let image = IMAGES.iter().find(|(ending, _)| target.path.ends_with(ending));
        // mdBook copies the figures in its own folder.
        let new = if let Some((_, media)) = image.filter(|_| !target.path.starts_with(BOOK)) {
            let failed = |error| page.fault(link.span.start, format!("failed to read: {error}"));
            data_url(media, &std::fs::read(root.join(&target.path)).map_err(failed)?)
        } else {
            let anchor = target.anchor.map(|anchor| format!("#{anchor}")).unwrap_or_default();
            let new = format!("{up}{}{anchor}", location(&target.path));
            linked.insert(target.path);
            new
        };
        let at = page.text.get(link.span.clone()).and_then(|whole| whole.rfind(&link.target));
        let at = at.ok_or_else(|| page.fault(link.span.start, "use an inline link"))?;
        let start = link.span.start + at;
        text.replace_range(start..start + link.target.len(), &new);
    }
    Ok(text)
}

/// An image as a URL, since a preprocessor cannot add files other than pages.
fn data_url(media: &str, image: &[u8]) -> String {
    let encoded = image.iter().map(|&byte| match byte.is_ascii_alphanumeric() {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    });
    format!("data:{media},{}", encoded.collect::<String>())
}

/// A source file as a page. The fence is longer than those in doc comments.
fn listing(file: &Page) -> String {
    let language = if file.path.ends_with(".rs") { "rust" } else { "text" };
    format!("# {}\n\n``````{language}\n{}\n``````\n", file.path, file.text.trim_end())
}

/// An item that lists `pages` and contains them.
fn section(number: u64, title: &str, path: &str, pages: &Pages) -> Value {
    let item = |number: &[u64], name: &str, path: &str, content: &str, children: Vec<Value>| {
        json!({ "Chapter": {
            "name": name, "content": content, "number": number, "sub_items": children,
            "path": path, "source_path": null, "parent_names": [],
        }})
    };
    let mut list = format!("# {title}\n\n");
    let mut children = Vec::new();
    for (at, (file, (name, content))) in (1..).zip(pages) {
        list += &format!("* [{name}](../{})\n", location(file));
        children.push(item(&[number, at], name, &location(file), content, Vec::new()));
    }
    item(&[number], title, path, &list, children)
}
