//! Keeps the book in `docs/book` true: runs its transcripts, copies its quotes from the source,
//! draws its figures and checks its links.
//!
//! The chapters are complete Markdown files, so they read well without mdBook. A module uses
//! only those above it:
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
//!
//! # Writing a chapter
//!
//! CI checks the Markdown without mdBook:
//!
//! | In a chapter | Check |
//! | --- | --- |
//! | `console` blocks | run in order in one bash, in an empty directory and their own network namespace; output and exit status must match, with these wildcards and comments (`docs/book/setup.md`) |
//! | `rust` blocks | equal the source that the comment before them names; `make book` copies it again |
//! | `diff` blocks | apply to the source |
//! | links | the file and the heading exist |
//! | images | at least one is a figure, and each has alt text of at least 8 words |
//! | sections | Invariants, Predict, Try it, Break it, Check yourself, Files to read, and last Further reading, with a link |
//! | labs | some chapter links to each one, in a section Lab before Further reading |
//!
//! ``<!-- source: PATH from `TEXT` -->`` quotes the item that starts on the only line with that
//! text. Add ``to `TEXT` `` to end at another line. `sh` blocks are not run. An example that is a
//! number, such as `‹12›`, matches only numbers. A new chapter goes into `SUMMARY.md` and
//! `dev/book-tool/tests/it/chapters.rs`. While you write one:
//!
//! ```text
//! make test-one T=chapters::raft
//! target/debug/neokv-book show docs/book/raft.md    # prints what each command printed
//! target/debug/neokv-book read docs/book/raft.md    # must also hold with 25 s between commands
//! ```
//!
//! # Figures
//!
//! A figure is an SVG file in `docs/book/figures`, drawn from the source of the same name. Commit
//! both. `make book` draws the stale ones. `make test` fails if a figure is stale, has no source,
//! or is shown by no page.
//!
//! | Source | Draws | Stale if |
//! | --- | --- | --- |
//! | `.dot` | boxes, arrows and tables, with Graphviz | the hash at the end of the SVG does not match, so the tests need no Graphviz |
//! | `.bytes` | rows as bytes, field by field | drawing it again gives another file |
//! | `.seq` | a sequence diagram | the same |
//! | `.logs` | replicas' logs side by side | the same |
//!
//! Every figure is dark ink on its own white card, in any theme, and at most 960 pixels wide. A
//! fill only repeats what a word or a line style says. The fills are `aliceblue` (the default),
//! `honeydew` (live), `cornsilk` (look here), `mistyrose` (failed) and `whitesmoke` (dead). A
//! `.dot` source starts with `digraph {` or `graph {`, and gets the book's fonts and shapes as
//! defaults.
//!
//! In a `.bytes` source, `*` names a field to emphasise, `=` starts a row, and `$` gives the
//! `neoctl encode` or `neoctl explain` command for its bytes. Its words take no quotes.
//!
//! ```text
//! * slot
//! = The key of a record
//! $ neoctl encode metadata-key foo
//! ```
//!
//! The tool writes the fields below each command, and CI compares them with what `neoctl`
//! reports. The numbers in other kinds of figure are not checked.
//!
//! ```text
//! target/debug/neokv-book record encoding-rows    # records the fields, and draws
//! target/debug/neokv-book draw lsm-tree           # draws one figure, if it is stale
//! ```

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
