//! The mdBook preprocessor that adds the manual, the labs and the source files.
//!
//! Chapters link to files outside the book's folder, which mdBook would not publish. Each such file
//! becomes a page, so the same relative links work in the repository and in the built book. The
//! README is the front page, and its index gives the manual's groups and their order.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::{Value, json};

use crate::page::{Fault, Page};
use crate::{BOOK, links};

/// The file endings and media types of images.
const IMAGES: [(&str, &str); 2] = [(".svg", "image/svg+xml"), (".png", "image/png")];

/// The front page.
const README: &str = "README.md";

/// The folder of the labs.
const LABS: &str = "docs/labs/";

/// The title and text of added pages, by the path of their file.
type Pages = BTreeMap<String, (String, String)>;

/// Rewrites the links of mdBook's list of items, and adds the pages that they lead to.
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
        // mdBook would make the book's overview the front page.
        if let Some(path) = chapter.get_mut("path") {
            *path = location(&page.path).into();
        }
    }
    if root.join(README).is_file() {
        pending.insert(README.to_owned());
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
    let (mut labs, mut manual): (Pages, Pages) =
        manual.into_iter().partition(|(path, _)| path.starts_with(LABS));
    if let Some(front) = take(&mut manual, README) {
        let book = std::mem::replace(items, vec![front]);
        items.extend(groups(root, &mut manual)?);
        items.push(json!({ "PartTitle": "The book" }));
        items.extend(book);
    }
    if !labs.is_empty() {
        items.push(json!({ "PartTitle": "The labs" }));
        items.extend(take(&mut labs, &format!("{LABS}{README}")));
        let pages = labs.iter();
        items
            .extend(pages.map(|(path, (name, text))| item(None, name, &location(path), text, &[])));
    }
    items.push(json!({ "PartTitle": "Appendix" }));
    let rest =
        [("Other pages", "manual/index.md", manual), ("Source files", "source/index.md", source)];
    let rest = rest.iter().filter(|(_, _, pages)| !pages.is_empty());
    for (number, (title, path, pages)) in (last + 1..).zip(rest) {
        items.push(section(number, title, path, pages));
    }
    Ok(())
}

/// A part for each row of the README's index, with the pages that the row takes out of `manual`.
fn groups(root: &Path, manual: &mut Pages) -> Result<Vec<Value>, Fault> {
    let readme = Page::read(root, README)?;
    let (_, index) = readme.text.split_once("\n## Documentation\n").unwrap_or_default();
    let mut items = Vec::new();
    for (title, cell) in index.lines().filter_map(|row| row.strip_prefix("| ")?.split_once(" | ")) {
        let links = Page::parse(README, cell).links;
        let pages: Vec<Value> =
            links.iter().filter_map(|link| take(manual, &link.target)).collect();
        if !pages.is_empty() {
            items.push(json!({ "PartTitle": title }));
            items.extend(pages);
        }
    }
    Ok(items)
}

/// Removes a page from `pages`, and returns it as an item without a number.
fn take(pages: &mut Pages, path: &str) -> Option<Value> {
    let (name, text) = pages.remove(path)?;
    Some(item(None, &name, &location(path), &text, &[]))
}

/// A page in mdBook's list of items.
fn item(number: Option<&[u64]>, name: &str, path: &str, text: &str, children: &[Value]) -> Value {
    json!({ "Chapter": {
        "name": name, "content": text, "number": number, "sub_items": children,
        "path": path, "source_path": null, "parent_names": [],
    }})
}

/// The page in the built book that shows a file of the repository.
fn location(path: &str) -> String {
    match path.strip_prefix(BOOK).and_then(|name| name.strip_prefix('/')) {
        Some(README) => "overview.md".to_owned(),
        Some(name) => name.to_owned(),
        None if path == README => "index.md".to_owned(),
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
    let mut list = format!("# {title}\n\n");
    let mut children = Vec::new();
    for (at, (file, (name, content))) in (1..).zip(pages) {
        list += &format!("* [{name}](../{})\n", location(file));
        children.push(item(Some(&[number, at]), name, &location(file), content, &[]));
    }
    item(Some(&[number]), title, path, &list, &children)
}
