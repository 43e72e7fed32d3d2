//! Generates `docs/commands.md` from the command table and the differences from Redis.
//!
//! A test compares the page with the file; `UPDATE_GOLDENFILES=1` rewrites the file. A command that
//! behaves differently from Redis 7.0 gets a row in [`data`] or [`server`].

mod data;
mod general;
mod server;
mod syntax;

use std::path::Path;

use self::general::{GENERAL, MISSING};
use super::{Command, table};

/// The sections of the page.
const GROUPS: &[(&str, &str)] = &[
    ("generic", "Keys"),
    ("string", "Strings"),
    ("hash", "Hashes"),
    ("list", "Lists"),
    ("set", "Sets"),
    ("sorted-set", "Sorted sets"),
    ("stream", "Streams"),
    ("json", "JSON"),
    ("ft", "Search"),
    ("bf", "Bloom filters"),
    ("bitmap", "Bitmaps"),
    ("hyperloglog", "HyperLogLog"),
    ("geo", "Geospatial indexes"),
    ("transactions", "Transactions"),
    ("scripting", "Scripts"),
    ("pubsub", "Pub/sub"),
    ("connection", "Connection"),
    ("server", "Server"),
    ("cluster", "Cluster"),
];

/// Differences from Redis 7.0: the commands, named as in the command table and separated by
/// spaces, and the behavior of NeoKV. A row is shown in the section of each of its commands.
fn differences() -> impl Iterator<Item = &'static (&'static str, &'static str)> {
    data::DIFFERENCES.iter().chain(server::DIFFERENCES)
}

const INTRODUCTION: &str = "\
# Commands

NeoKV supports the commands below in RESP2 and RESP3. Their options, replies and error messages
are those of Redis 7.0, except for the differences listed here, which include what Redis 7.2 has
added. Where later releases answer a valid command differently, NeoKV keeps the reply of 7.0: scores
have 17 digits, for example, and `OBJECT ENCODING` names no `listpack` for lists and sets.

In the syntax, `[...]` is optional and `<... | ...>` is a choice. `COMMAND DOCS name` also gives a
command's complexity. This page is generated from the command table.
";

/// Command names as a user types them: `config|get` is `CONFIG GET`.
fn spelled<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let spell = |name: &str| format!("`{}`", name.replace('|', " ").to_uppercase());
    names.map(spell).collect::<Vec<String>>().join(", ")
}

fn heading(left: &str, right: &str) -> String {
    format!("\n| {left} | {right} |\n| --- | --- |\n")
}

fn row(left: &str, right: &str) -> String {
    format!("| {} | {} |\n", left.replace('|', "\\|"), right.replace('|', "\\|"))
}

/// The commands of a group, sorted by name, and their differences from Redis.
fn section(group: &str, title: &str) -> String {
    let mut commands: Vec<&Command> = table::all().filter(|it| it.group_name() == group).collect();
    commands.sort_by_key(|command| command.name);
    let mut text = format!("\n## {title}\n");
    text.push_str(&heading("command", "summary"));
    for command in &commands {
        text.push_str(&row(&syntax::of(command), command.summary));
    }
    let mut differences = String::new();
    for (names, difference) in self::differences() {
        let here = names.split(' ').filter(|name| commands.iter().any(|it| it.name == *name));
        let here = spelled(here);
        if !here.is_empty() {
            differences.push_str(&row(&here, difference));
        }
    }
    if !differences.is_empty() {
        text.push_str(&heading("command", "difference from Redis 7.0"));
        text.push_str(&differences);
    }
    text
}

fn page() -> String {
    let mut page = String::from(INTRODUCTION);
    page.push_str("\n## General differences\n");
    page.push_str(&heading("topic", "in NeoKV"));
    for (topic, difference) in GENERAL {
        page.push_str(&row(topic, difference));
    }
    for (group, title) in GROUPS {
        page.push_str(&section(group, title));
    }
    page.push_str("\n## Not supported\n");
    page.push_str(&heading("family", "commands include"));
    for (family, names) in MISSING {
        page.push_str(&row(family, &spelled(names.split(' '))));
    }
    page
}

#[test]
fn differences_name_existing_commands() {
    for name in differences().flat_map(|(names, _)| names.split(' ')) {
        assert_eq!(table::lookup(name.as_bytes()).map(|command| command.name), Some(name));
    }
}

#[test]
fn commands_listed_as_missing_do_not_exist() {
    for name in MISSING.iter().flat_map(|(_, names)| names.split(' ')) {
        assert!(table::lookup(name.as_bytes()).is_none(), "{name} is supported");
    }
}

#[test]
fn every_command_has_a_section() {
    for command in table::all() {
        assert!(GROUPS.iter().any(|(group, _)| *group == command.group_name()), "{}", command.name);
    }
}

#[test]
fn the_documentation_lists_every_command() {
    let page = page();
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/commands.md");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(&path, &page).expect("write the page");
    }
    let written = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(page, written, "docs/commands.md is out of date; UPDATE_GOLDENFILES=1 rewrites it");
}
