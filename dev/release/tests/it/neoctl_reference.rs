//! `docs/neoctl-reference.md` is generated from the declaration of neoctl's command line.

use clap::{Arg, ArgAction, Command};

use crate::configuration::{code, row};
use crate::installation::sources;

const PAGE: &str = "docs/neoctl-reference.md";

/// The maximum width of a line of prose.
const COLUMNS: usize = 100;

const INTRODUCTION: &str = "\
# neoctl reference

This page lists every command and option of `neoctl`. [The guide](neoctl.md) shows which command
answers which question, and explains output formats and exit codes. A test generates this page;
`UPDATE_GOLDENFILES=1 cargo test -p neokv-release neoctl_reference` rewrites it.
";

/// Help as one line of Markdown that ends with a full stop.
fn sentence(help: &str) -> String {
    let (mut text, mut is_code) = (String::new(), false);
    for c in help.split_whitespace().collect::<Vec<_>>().join(" ").chars() {
        is_code ^= c == '`';
        if !is_code && "\\*<~".contains(c) {
            text.push('\\');
        }
        text.push(c);
    }
    format!("{}.", text.trim_end_matches('.'))
}

/// Help as a wrapped paragraph, after a blank line.
fn paragraph(help: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in sentence(help).split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < COLUMNS => line.extend([" ", word]),
            _ => lines.push(word.to_owned()),
        }
    }
    format!("\n{}\n", lines.join("\n"))
}

/// An argument as it is typed, such as `-o` and `--output <FORMAT>`.
fn spelling(arg: &Arg) -> String {
    if arg.is_positional() {
        return code(&arg.to_string());
    }
    let short = arg.get_short().map(|short| format!("`-{short}`, ")).unwrap_or_default();
    format!("{short}`{}`", arg.to_string().replace(['[', ']'], "").trim_end_matches('.'))
}

fn argument_row(arg: &Arg) -> String {
    let help = arg.get_long_help().or(arg.get_help());
    let mut text = help.map(|help| sentence(&help.to_string())).unwrap_or_default();
    if arg.get_action().takes_values() {
        let mut values = arg.get_possible_values();
        values.retain(|value| !value.is_hide_set() && !arg.is_hide_possible_values_set());
        let names: Vec<String> = values.iter().map(|value| code(value.get_name())).collect();
        if !names.is_empty() {
            text.push_str(&format!(" Values: {}.", names.join(", ")));
        }
        let defaults: Vec<_> =
            arg.get_default_values().iter().map(|it| it.to_str().unwrap()).collect();
        let default = defaults.join(",");
        if !default.is_empty() {
            text.push_str(&format!(" Default: `{default}`."));
        }
    }
    let variable = code(arg.get_env().and_then(|name| name.to_str()).unwrap_or_default());
    row(&[spelling(arg).as_str(), text.trim(), variable.as_str()])
}

/// A table after a blank line, or nothing if it has no rows.
fn table(titles: &[&str], rows: &str) -> String {
    if rows.is_empty() {
        return String::new();
    }
    format!("\n{}{}{rows}", row(titles), row(&vec!["---"; titles.len()]))
}

/// A command's arguments, without those that it inherits from its parent.
fn own_arguments<'a>(command: &'a Command, parent: Option<&Command>) -> Vec<&'a Arg> {
    let is_listed = |arg: &&Arg| {
        let mut above = parent.into_iter().flat_map(|parent| parent.get_arguments());
        let is_inherited = arg.is_global_set() && above.any(|it| it.get_id() == arg.get_id());
        let is_built_in = matches!(arg.get_action(), ArgAction::Help | ArgAction::Version);
        !(is_inherited || is_built_in || arg.is_hide_set())
    };
    command.get_arguments().filter(is_listed).collect()
}

/// The table of a command's own arguments.
fn arguments(command: &Command, parent: Option<&Command>) -> String {
    let rows: String = own_arguments(command, parent).into_iter().map(argument_row).collect();
    table(&["Argument", "Description", "Variable"], &rows)
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|below| !below.is_hide_set() && below.get_name() != "help")
}

/// The table of the commands below the one that `path` names, with links to their sections.
fn index(command: &Command, path: &str) -> String {
    let entry = |below: &Command| {
        let name = below.get_name();
        let link = format!("[`{name}`](#{}-{name})", path.replace(' ', "-"));
        row(&[link.as_str(), sentence(&below.get_about().unwrap().to_string()).as_str()])
    };
    table(&["Command", "Description"], &subcommands(command).map(entry).collect::<String>())
}

/// The table of a command whose many forms are too small for a section each.
fn forms(command: &Command) -> String {
    let entry = |form: &Command| {
        let mut arguments = own_arguments(form, Some(command));
        arguments.sort_by_key(|argument| !argument.is_positional());
        let spelled = Vec::from_iter(arguments.into_iter().map(spelling));
        let about = sentence(&form.get_about().unwrap().to_string());
        row(&[code(form.get_name()).as_str(), spelled.join(" ").as_str(), about.as_str()])
    };
    let rows: String = subcommands(command).map(entry).collect();
    let forms = table(&["Form", "Arguments", "Description"], &rows);
    format!("{forms}\nEach form's `--help` describes its arguments, and has an example.\n")
}

/// Appends a section for every command below the one that `path` names.
fn write_sections(page: &mut String, parent: &Command, path: &str) {
    for command in subcommands(parent) {
        let path = format!("{path} {}", command.get_name());
        page.push_str(&format!("\n{} {path}\n", "#".repeat(path.split(' ').count())));
        let about = command.get_long_about().or(command.get_about()).unwrap().to_string();
        page.extend(about.split("\n\n").map(paragraph));
        page.extend(command.get_visible_aliases().map(|alias| format!("\nAlias: `{alias}`.\n")));
        if path == "neoctl encode" {
            page.push_str(&forms(command));
            continue;
        }
        if !command.has_subcommands() {
            let examples = command.get_before_help().map(ToString::to_string).unwrap_or_default();
            let text = format!("{}\n\n{examples}", command.clone().render_usage());
            page.push_str(&format!("\n```text\n{}\n```\n", text.trim_end()));
        }
        page.push_str(&index(command, &path));
        page.push_str(&arguments(command, Some(parent)));
        write_sections(page, command, &path);
    }
}

fn page() -> String {
    let mut program = neoctl::args::declaration();
    program.build();
    let (commands, options) = (index(&program, "neoctl"), arguments(&program, None));
    let mut page = format!("{INTRODUCTION}{commands}\n## Global options\n{options}");
    write_sections(&mut page, &program, "neoctl");
    page
}

#[test]
fn the_neoctl_reference_matches_the_command_line() {
    let path = sources().join(PAGE);
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(&path, page()).unwrap();
    }
    let written = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(page() == written, "{PAGE} is out of date; UPDATE_GOLDENFILES=1 rewrites it");
}
