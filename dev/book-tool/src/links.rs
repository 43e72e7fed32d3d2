//! Where a link leads, and whether that exists.

use std::path::Path;

use crate::page::{Fault, Link, Page};

/// A place in the repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The file, relative to the repository's root.
    pub path: String,
    /// The heading's anchor, without `#`.
    pub anchor: Option<String>,
}

/// Resolves a link of `page` to a file below `root`. A URL has no target.
///
/// # Errors
/// The file or its heading does not exist.
pub fn resolve(root: &Path, page: &Page, link: &Link) -> Result<Option<Target>, Fault> {
    if link.target.contains("://") {
        return Ok(None);
    }
    let broken = |why| page.fault(link.span.start, format!("broken link {}: {why}", link.target));
    let (file, anchor) = match link.target.split_once('#') {
        Some((file, anchor)) => (file, Some(anchor.to_owned())),
        None => (link.target.as_str(), None),
    };
    let path = join(&page.path, file).ok_or_else(|| broken("outside the repository"))?;
    if !root.join(&path).is_file() {
        return Err(broken("no such file"));
    }
    if let Some(anchor) = &anchor
        && !(path.ends_with(".md") && Page::read(root, &path)?.has_anchor(anchor))
    {
        return Err(broken("no such heading"));
    }
    Ok(Some(Target { path, anchor }))
}

/// The path that `relative` names in the file at `from`, unless it leaves the root.
fn join(from: &str, relative: &str) -> Option<String> {
    if relative.is_empty() {
        return Some(from.to_owned());
    }
    let mut parts: Vec<&str> = from.split('/').collect();
    parts.pop();
    for part in relative.split('/') {
        match part {
            "." => {}
            ".." => _ = parts.pop()?,
            _ => parts.push(part),
        }
    }
    Some(parts.join("/"))
}
