//! Keeps the book in `docs/book` true: runs its transcripts, copies its quotes from the source, and
//! checks its links.
//!
//! The chapters are complete Markdown files, so they read well without mdBook. `docs/develop.md`
//! describes how to write one. A module uses only those above it:
//!
//! | module | contents |
//! | --- | --- |
//! | [`page`] | a Markdown file with its code blocks, headings and links |
//! | [`links`] | where a link leads, and whether that exists |
//! | [`quote`] | code blocks that are copied from the source, and patches against it |
//! | [`pattern`] | expected output with wildcards |
//! | [`shell`] | a bash in its own network and process namespaces |
//! | [`transcript`] | the commands of a chapter and their expected output |
//! | [`check`] | all checks that need no server |
//! | [`site`] | the mdBook preprocessor that adds the manual and the source files |

pub mod check;
pub mod links;
pub mod page;
pub mod pattern;
pub mod quote;
pub mod shell;
pub mod site;
pub mod transcript;

/// The folder of the chapters, relative to the repository's root.
pub const BOOK: &str = "docs/book";

/// The root of the repository in which this crate was built.
#[must_use]
pub fn root() -> &'static std::path::Path {
    std::path::Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
}
