//! The transcripts of every chapter hold. All tests here need namespaces.

use std::path::Path;

use neokv_book::page::Page;
use neokv_book::shell::Shell;
use neokv_book::{BOOK, root, transcript};

/// One test per page, so that they run in parallel and fail by name.
macro_rules! pages {
    ($($name:ident)*) => {
        pub const RUN: &[&str] = &[$(stringify!($name)),*];
        $(#[test] fn $name() { run(stringify!($name)); })*
    };
}

pages! {
    setup one_set raft openraft regions reads membership split_merge meta tso lsm engine encoding
    format_changes strings hashes_sets lists sorted_sets streams resp expiry transactions operating
    spanning changes search tenants disk latency testing adding_a_command adding_a_type
}

pub fn path(name: &str) -> String {
    format!("{BOOK}/{}.md", name.replace('_', "-"))
}

fn run(name: &str) {
    assert!(Shell::is_supported(), "the kernel refuses namespaces; `make` skips this here");
    let programs = Path::new(env!("CARGO_BIN_EXE_neokv-book")).parent().unwrap();
    assert!(programs.join("neoctl").is_file(), "run `cargo build --workspace` first");
    let page = Page::read(root(), &path(name)).unwrap();
    transcript::run(&page, programs, |_, _| {}).unwrap_or_else(|fault| panic!("{fault}"));
}
