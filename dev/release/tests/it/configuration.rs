//! `docs/configuration.md` is generated from the option tables of the three servers.

use std::ffi::OsString;
use std::path::Path;

use clap::Arg;
use neokv_redis::config::{ConfigOption, OptionGroup, OptionKind, Program};

/// The part of the page above the tables.
const INTRODUCTION: &str = include_str!("configuration.txt");

/// One row of a Markdown table.
pub fn row(cells: &[&str]) -> String {
    let cells: Vec<String> = cells.iter().map(|cell| cell.replace('|', "\\|")).collect();
    format!("| {} |\n", cells.join(" | "))
}

/// The text as code, or a dash for none.
pub fn code(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { format!("`{text}`") }
}

fn store_row(option: &ConfigOption) -> String {
    let mut text = option.help.to_owned();
    if let OptionKind::Word(choices) = option.kind {
        for (word, meaning) in choices.iter().filter(|(_, meaning)| !meaning.is_empty()) {
            text.push_str(&format!(" `{word}`: {meaning}."));
        }
    }
    for (program, other) in
        [(Program::Neokv, Program::Neostore), (Program::Neostore, Program::Neokv)]
    {
        if !other.has(option) {
            text.push_str(&format!(" `{}` only.", program.name()));
        }
    }
    let mut default = code(Program::Neokv.default_of(option));
    let of_store = code(Program::Neostore.default_of(option));
    if default != of_store {
        default.push_str(&format!(" (`neostore`: {of_store})"));
    }
    let (flag, allowed) = (format!("`--{}`", option.name), option.kind.allowed());
    row(&[flag.as_str(), default.as_str(), allowed.as_str(), text.as_str()])
}

fn meta_row(option: &Arg) -> String {
    let flag = format!("`--{}`", option.get_long().unwrap());
    let variable = code(option.get_env().and_then(|name| name.to_str()).unwrap_or_default());
    let key = code(&neokv_meta::config::file_key(option).unwrap_or_default());
    let default = code(option.get_default_values().first().map_or("", |it| it.to_str().unwrap()));
    let default = if option.is_required_set() { "required" } else { default.as_str() };
    let mut text = format!("{}.", option.get_help().unwrap());
    for alias in option.get_all_aliases().unwrap_or_default() {
        text.push_str(&format!(" Alias: `--{alias}`."));
    }
    for (former, current) in neokv_meta::config::FORMER_VARIABLES {
        if variable == code(current) {
            text.push_str(&format!(" `{former}` is also read."));
        }
    }
    row(&[flag.as_str(), variable.as_str(), key.as_str(), default, text.as_str()])
}

fn page() -> String {
    let mut page = format!("{INTRODUCTION}\n## neokv and neostore\n");
    for group in OptionGroup::ALL {
        page.push_str(&format!("\n### {}\n\n", group.heading()));
        page.push_str(&format!("Section `[{}]` of the file.\n\n", group.section()));
        page.push_str(&row(&["Flag", "Default", "Values", "Description"]));
        page.push_str(&row(&["---"; 4]));
        let options = neokv_redis::config::OPTIONS.iter().filter(|option| option.group == group);
        page.extend(options.map(store_row));
    }
    page.push_str("\n## neometa\n\n");
    page.push_str(&row(&["Flag", "Variable", "File key", "Default", "Description"]));
    page.push_str(&row(&["---"; 5]));
    page.extend(neokv_meta::config::command().get_arguments().map(meta_row));
    page
}

#[test]
fn the_configuration_page_matches_the_option_tables() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/configuration.md");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(&path, page()).unwrap();
    }
    let written = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(page(), written, "UPDATE_GOLDENFILES=1 rewrites docs/configuration.md");
}

#[test]
fn the_examples_of_the_configuration_page_load() {
    let blocks = INTRODUCTION.split("```toml\n").skip(1);
    let examples: Vec<&str> = blocks.map(|block| block.split("```").next().unwrap()).collect();
    let file = tempfile::NamedTempFile::new().unwrap();
    let arguments = || ["server", "--config", file.path().to_str().unwrap()].map(OsString::from);
    assert_eq!(examples.len(), 2);

    std::fs::write(file.path(), examples[0]).unwrap();
    for program in [Program::Neokv, Program::Neostore] {
        neokv_redis::config::load_for(program, arguments(), []).unwrap();
    }
    std::fs::write(file.path(), examples[1]).unwrap();
    neokv_meta::config::load(arguments(), []).unwrap();
}
