//! Keeps the book in `docs/book` true: runs its transcripts, copies its quotes from the source,
//! draws its figures and checks its links.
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
//! | [`svg`] | a canvas in the style of the figures |
//! | [`dot`] | figures that Graphviz lays out |
//! | [`bytes`] | figures of rows as bytes |
//! | `label` | text of several lines in a figure |
//! | [`sequence`] | sequence diagrams |
//! | [`logs`] | figures of Raft logs |
//! | [`figure`] | the figures' files, and whether they are current |
//! | [`check`] | all checks that need no server |
//! | [`site`] | the mdBook preprocessor that adds the manual and the source files |

pub mod bytes;
pub mod check;
pub mod dot;
pub mod figure;
mod label;
pub mod links;
pub mod logs;
pub mod page;
pub mod pattern;
pub mod quote;
pub mod sequence;
pub mod shell;
pub mod site;
pub mod svg;
pub mod transcript;

/// The folder of the chapters, relative to the repository's root.
pub const BOOK: &str = "docs/book";

/// The root of the repository in which this crate was built.
#[must_use]
pub fn root() -> &'static std::path::Path {
    std::path::Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
}
