//! All checks that need no server: links, images, quotes, patches and the chapter template.

use std::path::Path;

use crate::page::{Fault, Page};
use crate::{BOOK, figure, links, quote, transcript};

/// The sections that every chapter has, in order.
const SECTIONS: [&str; 7] =
    ["Invariants", "Predict", "Try it", "Break it", "Check yourself", "Files to read", READING];

/// The last section of a chapter.
const READING: &str = "Further reading";

/// Fewest words of an image's alternative text. Fewer can name a figure, but not describe it.
const MIN_ALT_WORDS: usize = 8;

/// Pages of the book that are not chapters.
const FRONT_MATTER: [&str; 3] = ["SUMMARY.md", "README.md", "setup.md"];

/// The paths of the pages that the table of contents lists.
///
/// # Errors
/// The table of contents cannot be read.
pub fn contents(root: &Path) -> Result<Vec<String>, Fault> {
    let summary = Page::read(root, &format!("{BOOK}/SUMMARY.md"))?;
    Ok(summary.links.iter().map(|link| format!("{BOOK}/{}", link.target)).collect())
}

/// Everything that is wrong with a page of the book.
#[must_use]
pub fn faults(root: &Path, page: &Page) -> Vec<Fault> {
    let links = page.links.iter().filter_map(|link| links::resolve(root, page, link).err());
    let mut faults: Vec<Fault> = links.collect();
    for link in &page.links {
        if link.alt.as_ref().is_some_and(|alt| alt.split_whitespace().count() < MIN_ALT_WORDS) {
            let message = format!("an image needs alt text of at least {MIN_ALT_WORDS} words");
            faults.push(page.fault(link.span.start, message));
        }
    }
    for block in &page.blocks {
        match quote::source_of(root, page, block) {
            Ok(Some(code)) if code != block.text => {
                let message = "the quoted code has changed: run `make book`, and reread the text";
                faults.push(page.fault(block.span.start, message));
            }
            other => faults.extend(other.err()),
        }
    }
    faults.extend(quote::check_patch(root, page).err());
    faults.extend(transcript::steps(page).err());
    if !FRONT_MATTER.iter().any(|name| page.path == format!("{BOOK}/{name}")) {
        faults
            .extend(template_faults(root, page).into_iter().map(|message| page.fault(0, message)));
    }
    faults
}

fn template_faults(root: &Path, page: &Page) -> Vec<String> {
    let at_level = |wanted| page.headings.iter().filter(move |(level, _)| *level == wanted);
    let sections = at_level(2).map(|(_, title)| title.as_str());
    let reading = page.text.rfind(&format!("\n## {READING}\n")).unwrap_or(usize::MAX);
    let mut sources = page.links.iter().filter(|link| link.span.start > reading);
    let ends_with_sources = sections.clone().next_back() == Some(READING)
        && sources.any(|link| link.target.starts_with("https://"));
    let rules = [
        (at_level(1).count() == 1, "exactly one title".to_owned()),
        (
            sections.filter(|title| SECTIONS.contains(title)).eq(SECTIONS),
            format!("the sections {}", SECTIONS.join(", ")),
        ),
        (ends_with_sources, format!("\"{READING}\" at its end, with a link to a source")),
        (!figure::shown(root, page).is_empty(), format!("a figure from {}", figure::FIGURES)),
        (page.blocks_of("console").next().is_some(), "a `console` block".to_owned()),
    ];
    let broken = rules.into_iter().filter(|(holds, _)| !holds);
    broken.map(|(_, what)| format!("a chapter needs {what}")).collect()
}
