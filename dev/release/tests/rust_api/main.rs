//! Code that was written against a release of the library crates still compiles.
//!
//! Every released item exists with the same signature, and no exhaustive type has gained a member.
//! A release promises the items that its documentation shows. They stay promised if they are
//! hidden later; an item that is hidden from its first day is never promised.

#![cfg(test)]

mod api;
mod members;
mod mentions;
#[path = "../it/promised.rs"]
mod promised;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use self::api::{Api, without_private_fields};

const CRATES: [&str; 16] = [
    "neoctl",
    "neokv_backup",
    "neokv_check",
    "neokv_commands",
    "neokv_encoding",
    "neokv_engine",
    "neokv_inspect",
    "neokv_meta",
    "neokv_migrate",
    "neokv_options",
    "neokv_raftstore",
    "neokv_rdb",
    "neokv_redis",
    "neokv_resp",
    "neokv_script",
    "neotui",
];

/// The crate that items were released in, and the one that they have moved to.
const OLD_CRATE: &str = "neokv_redis::";
const NEW_CRATE: &str = "neokv_commands::";

#[test]
fn released_rust_items_still_exist() {
    let (all, documented) = (workspace("--document-hidden-items"), workspace(""));
    let moved = as_before_the_move(&all.items);
    let items: BTreeSet<_> = all.items.union(&moved).map(|it| without_private_fields(it)).collect();
    // Lines are recorded from the documented view, which spells a hidden type as the source does.
    let is_kept = |line: &str| {
        documented.items.contains(line)
            || items.contains(&without_private_fields(line))
            || all.spellings(line).iter().any(|spelling| items.contains(spelling))
    };
    promised::check("rust-api.txt", documented.items.clone(), |_, line| is_kept(line));
    // Only for such spellings: that view would not show a new hidden member.
    let is_kept = |line: &str| {
        members::is_kept(&all.members, line)
            || (line.contains("crate::") && members::is_kept(&documented.members, line))
    };
    promised::check("rust-members.txt", documented.members.clone(), |_, line| is_kept(line));
    let holds = |line: &str| all.mentions.holds(line) || documented.mentions.holds(line);
    promised::check("rust-types.txt", documented.mentions.lines(), |_, line| holds(line));

    let new = documented.new_exhaustive_types(&promised::read("rust-members.txt"));
    assert!(
        new.is_empty(),
        "these types could never grow. Make them #[non_exhaustive], #[doc(hidden)] or private:\n{}",
        new.join("\n")
    );
}

#[test]
fn a_moved_item_counts_only_if_it_is_re_exported() {
    let items = [
        "pub use neokv_redis::command::set",
        "pub use neokv_redis::declare::<<neokv_commands::declare::*>>",
        "pub fn neokv_redis::serve(neokv_commands::Args)",
        "pub mod neokv_commands::command::set",
        "pub fn neokv_commands::command::set::add(neokv_commands::Args)",
        "pub mod neokv_commands::command::set_algebra",
        "pub enum neokv_commands::declare::Flag",
    ];
    let moved = as_before_the_move(&items.map(String::from).into());
    assert!(moved.contains("pub fn neokv_redis::serve(neokv_redis::Args)"));
    assert!(moved.contains("pub mod neokv_redis::command::set"));
    assert!(moved.contains("pub fn neokv_redis::command::set::add(neokv_redis::Args)"));
    assert!(moved.contains("pub enum neokv_redis::declare::Flag"));
    assert!(!moved.contains("pub mod neokv_redis::command::set_algebra"));
}

/// The items with the old crate's name in place of the new one's, except those that the old crate
/// does not re-export. rustdoc lists a re-export from another crate as one `pub use` line.
fn as_before_the_move(items: &BTreeSet<String>) -> BTreeSet<String> {
    let (used, glob) = (format!("pub use {OLD_CRATE}"), format!("::<<{NEW_CRATE}"));
    let exported: Vec<&str> = items
        .iter()
        .filter_map(|line| line.strip_prefix(used.as_str()))
        .map(|path| path.split_once(glob.as_str()).map_or(path, |(module, _)| module))
        .collect();
    let is_exported = |path: &str| {
        let mut rests = exported.iter().filter_map(|prefix| path.strip_prefix(*prefix));
        rests.any(|rest| !rest.starts_with(|next: char| next == '_' || next.is_alphanumeric()))
    };
    // An item's own path is the first in its line. An `impl` has none; its type is checked itself.
    let is_reachable = |line: &str| match line.split_once(NEW_CRATE) {
        Some((before, path)) if !before.contains("::") && !before.starts_with("impl") => {
            is_exported(path)
        }
        _ => true,
    };
    let reachable = items.iter().filter(|line| is_reachable(line));
    reachable.map(|line| line.replace(NEW_CRATE, OLD_CRATE)).collect()
}

/// Runs rustdoc on the workspace with these flags.
fn workspace(flags: &str) -> Api {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["doc", "--workspace", "--lib", "--no-deps", "--locked", "--quiet"]);
    // As in `make lint`: without an example, dependencies are checked again with other features.
    cargo.args(["--example", "wire"]);
    cargo
        .env("RUSTDOC", root.join("dev/scripts/rustdoc"))
        .env("RUSTDOCFLAGS", format!("--cap-lints=allow {flags}"));
    // Some build scripts run again when these change, and Cargo has set them for this test.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&name);
        }
    }
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("rustdoc-json");
    // Output of an earlier run must not stand in for that of today's sources.
    let _absent = std::fs::remove_dir_all(&dir);
    assert!(cargo.env("RUSTDOC_JSON_DIR", &dir).current_dir(root).status().unwrap().success());
    let mut api = Api::default();
    CRATES.iter().for_each(|name| api.read(&dir.join(format!("{name}.json"))));
    api
}
