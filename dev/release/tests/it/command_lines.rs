//! Every command line of the five programs in the manual, the help and the shipped files parses.
//! Nothing is run, and no file that a line names is read.
//!
//! | where | what must hold |
//! | --- | --- |
//! | a code block, an example in the help, a unit | the line is complete and valid |
//! | inline code, `neoctl meta level` | it is valid as far as it goes |
//! | inline code, `--cluster-mode no` | some command takes these flags |
//! | prose, or the output in a transcript | the subcommands and the first flag exist |

use std::collections::BTreeSet;

use clap::Command;
use clap::error::{ContextKind, ErrorKind};
use neokv_redis::config::OPTIONS;
use pulldown_cmark::{CodeBlockKind, Event, Tag, TagEnd};

use crate::pages::{events, files};

/// What a placeholder or a shell variable may stand for.
const VALUES: [&str; 2] = ["1", "127.0.0.1:1"];

/// A program's name starts a command after one of these words, and after an operator.
const BEFORE_COMMAND: [&str; 8] = ["$", ">", "{", "*", "do", "then", "sudo", "exec"];

/// Inline code that only looks like one of our command lines.
const EXEMPT: &[&str] = &[
    // Flags of other programs.
    "-- ARGUMENTS",
    "--against DIR",
    "--only TEST,...",
    "--programs DIR",
    "--regions",
    "--regions 16",
    "--rounds N",
    "--rtt",
    "--scale X",
    "--seconds",
    "--keep FOLDER",
    "--larger-than-memory",
    "--no-reshape",
    "--target-dir",
    // The text of a marker file.
    "neokv store, format 1",
    // Spellings that docs/changelog.md lists as gone.
    "neoctl slot KEY",
    "neoctl encode region-key N stats",
];

/// How much of a command line a text must give.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Complete,
    Partial,
    Prose,
}

struct Checker {
    programs: [Command; 5],
    /// The file or help text that is being read.
    place: String,
    parsed: BTreeSet<Vec<String>>,
    faults: BTreeSet<String>,
}

impl Checker {
    fn new() -> Checker {
        // The variables of whoever runs the tests must not complete a line.
        fn without_variables(command: Command) -> Command {
            command.mut_args(|arg| arg.env(None::<&str>)).mut_subcommands(without_variables)
        }
        let mut programs = neokv_release::programs().map(without_variables);
        programs.iter_mut().for_each(Command::build);
        Checker { programs, place: String::new(), parsed: BTreeSet::new(), faults: BTreeSet::new() }
    }

    fn program(&self, name: &str) -> Option<&Command> {
        self.programs.iter().find(|program| program.get_name() == name)
    }

    /// Parses words that start with a program's name.
    fn parse(&mut self, words: &[String], form: Form) -> Result<(), String> {
        let program = self.programs.iter_mut().find(|it| it.get_name() == words[0]).unwrap();
        let error = match program.try_get_matches_from_mut(words) {
            // These two check values after clap.
            Ok(matches) if ["neokv", "neostore"].contains(&words[0].as_str()) => {
                return OPTIONS.iter().try_for_each(|option| {
                    match matches.try_get_one::<String>(option.name) {
                        Ok(Some(value)) if option.kind.parse(value).is_none() => {
                            Err(format!("invalid value '{value}' for --{}", option.name))
                        }
                        _ => Ok(()),
                    }
                });
            }
            Ok(_) => return Ok(()),
            Err(error) => error,
        };
        let is_incomplete = match error.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => return Ok(()),
            ErrorKind::MissingRequiredArgument
            | ErrorKind::MissingSubcommand
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => true,
            ErrorKind::InvalidValue => {
                error.get(ContextKind::InvalidValue).is_some_and(|it| it.to_string().is_empty())
            }
            _ => false,
        };
        match is_incomplete && form != Form::Complete {
            true => Ok(()),
            false => Err(error.to_string().lines().next().unwrap().to_owned()),
        }
    }

    /// Parses words with each of [`VALUES`] for their placeholders, until one fits.
    fn parse_any(&mut self, words: &[String], form: Form) -> Result<(), String> {
        let [first, second] = VALUES.map(|value| {
            let fill = |word: &String| if is_placeholder(word) { value } else { word }.to_owned();
            words.iter().map(fill).collect::<Vec<_>>()
        });
        self.parse(&first, form).or_else(|why| self.parse(&second, form).map_err(|_| why))
    }

    fn check(&mut self, words: Vec<String>, form: Form) {
        if let Err(why) = self.parse_any(&words, form) {
            self.faults.insert(format!("{}: {}: {why}\n", self.place, words.join(" ")));
        }
        self.parsed.insert(words);
    }

    /// Checks whatever follows a program's name in a text.
    fn text(&mut self, text: &str, form: Form) {
        let is_separator = |c: char| c.is_whitespace() || "`'\"(".contains(c);
        for word in text.split(is_separator) {
            let name = word.rsplit("/bin/").next().unwrap();
            let start = word.as_ptr().addr() - text.as_ptr().addr();
            let (before, rest) = (text[..start].trim_end(), &text[start + word.len()..]);
            let Some(program) = self.program(name).filter(|_| rest.starts_with(' ')) else {
                continue;
            };
            let last = before.rsplit(' ').next().unwrap();
            let is_command = before.is_empty()
                || before.ends_with(['|', '&', ';', '(', '\''])
                || BEFORE_COMMAND.contains(&last)
                || last.contains('=');
            if form == Form::Prose || !is_command {
                self.check(mention(program, rest), Form::Prose);
                continue;
            }
            let words = [vec![name.to_owned()], arguments(rest)].concat();
            // The rest comes from a function's caller, or from the variables of the unit.
            let is_partial = rest.contains("\"$@\"") || before.contains("neometa.env");
            let words = words.into_iter().filter(|word| word != "$@").collect();
            self.check(words, if is_partial { Form::Partial } else { form });
        }
    }

    /// Checks that some command takes these flags.
    fn flags(&mut self, text: &str) {
        let words = arguments(text);
        let name = words[0].trim_start_matches('-').split('=').next().unwrap();
        let takes = |command: &Command| {
            let mut arguments = command.get_arguments();
            arguments.any(|arg| {
                arg.get_long() == Some(name)
                    || arg.get_all_aliases().is_some_and(|aliases| aliases.contains(&name))
            })
        };
        let commands = self.programs.iter().flat_map(commands);
        let paths: Vec<_> = commands.filter(|(_, it)| takes(it)).map(|(path, _)| path).collect();
        let mut lines = paths.into_iter().map(|path| [path, words.clone()].concat());
        if !lines.any(|line| self.parse_any(&line, Form::Partial).is_ok()) {
            self.faults.insert(format!("{}: no command takes {text}\n", self.place));
        }
    }

    fn page(&mut self, page: &str) {
        let mut language = None;
        for (event, _) in events(page) {
            match event {
                Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(name))) => language = Some(name),
                Event::End(TagEnd::CodeBlock) => language = None,
                Event::Code(code) if EXEMPT.contains(&&*code) => {}
                Event::Code(code) if code.starts_with("--") && code.len() > 2 => self.flags(&code),
                Event::Code(code) => self.text(&code, Form::Partial),
                Event::Text(text) => {
                    for line in text.replace("\\\n> ", " ").replace("\\\n", " ").lines() {
                        let is_typed = match language.as_deref() {
                            Some("console") => line.starts_with("$ ") || line.starts_with("> "),
                            Some("sh") => true,
                            // A crontab.
                            Some("text") => line.contains(" * * "),
                            _ => false,
                        };
                        self.text(line, if is_typed { Form::Complete } else { Form::Prose });
                    }
                }
                _ => {}
            }
        }
    }

    fn help(&mut self, command: &Command) {
        let examples = command.get_before_help().map(ToString::to_string).unwrap_or_default();
        for line in examples.replace(" \\\n      ", " ").lines() {
            // Two spaces separate an example from its remark.
            let (example, remark) = line.trim().split_once("  ").unwrap_or((line, ""));
            self.text(example, Form::Complete);
            self.text(remark, Form::Prose);
        }
        let own =
            command.get_arguments().filter(|arg| !arg.is_global_set() || command.has_subcommands());
        let texts = own.flat_map(|arg| [arg.get_help(), arg.get_long_help()]);
        let about = [command.get_about(), command.get_long_about(), command.get_after_help()];
        for text in texts.chain(about).flatten() {
            self.text(&text.to_string().replace('\n', " "), Form::Prose);
        }
    }

    #[track_caller]
    fn finish(self, at_least: usize) {
        assert!(self.faults.is_empty(), "{}", self.faults.into_iter().collect::<String>());
        assert!(self.parsed.len() >= at_least, "only {} lines were found", self.parsed.len());
    }
}

/// A word such as `FILE`, `HOST:PORT,…` or `127.0.0.1:710$L`.
fn is_placeholder(word: &str) -> bool {
    let is_capitals = word.chars().all(|c| c.is_ascii_uppercase() || ":,_…".contains(c));
    word.contains('$') || (is_capitals && !word.is_empty())
}

/// The words of a shell command, up to its first operator, redirection or comment. A command
/// substitution becomes `$`.
fn arguments(text: &str) -> Vec<String> {
    let (mut kept, mut quote, mut depth) = (String::new(), None, 0);
    for c in text.chars() {
        match c {
            '(' if depth > 0 || kept.ends_with('$') => depth += 1,
            ')' if depth > 0 => depth -= 1,
            _ if depth > 0 => {}
            '|' | '&' | ';' | ')' | '<' | '>' if quote.is_none() => {
                if c == '>' && kept.ends_with(" 2") {
                    kept.pop();
                }
                break;
            }
            _ => {
                if "'\"".contains(c) && quote.is_none_or(|open| open == c) {
                    quote = quote.xor(Some(c));
                }
                kept.push(c);
            }
        }
    }
    // This quote closes the script of a `bash -c`.
    if quote.is_some() && kept.ends_with('\'') {
        kept.pop();
    }
    shlex::split(&kept).unwrap_or_else(|| panic!("unbalanced quotes in {text}"))
}

/// A program's name with the subcommands and the flag that follow it in a sentence.
fn mention(mut command: &Command, sentence: &str) -> Vec<String> {
    let mut words = vec![command.get_name().to_owned()];
    for word in sentence.split_whitespace() {
        let bare = word.trim_end_matches(|c: char| !c.is_alphanumeric());
        let below = command.find_subcommand(bare);
        if below.is_some() || bare.starts_with("--") {
            words.push(bare.to_owned());
        }
        match below {
            Some(below) if bare == word => command = below,
            _ => break,
        }
    }
    words
}

/// A command and all below it, each with the words that lead to it.
fn commands(command: &Command) -> Vec<(Vec<String>, &Command)> {
    let below = command.get_subcommands().filter(|it| it.get_name() != "help").flat_map(commands);
    let all = [(Vec::new(), command)].into_iter().chain(below);
    all.map(|(path, it)| ([vec![command.get_name().to_owned()], path].concat(), it)).collect()
}

#[test]
fn the_command_lines_of_every_page_parse() {
    let mut checker = Checker::new();
    for (path, page) in files("", &[".md"]) {
        checker.place = path;
        checker.page(&page);
    }
    checker.finish(200);
}

#[test]
fn the_command_lines_of_every_help_parse() {
    let mut checker = Checker::new();
    for (path, command) in neokv_release::programs().iter().flat_map(commands) {
        checker.place = format!("{} --help", path.join(" "));
        checker.help(command);
    }
    checker.finish(150);
}

#[test]
fn the_command_lines_of_the_shipped_files_parse() {
    let mut checker = Checker::new();
    for (path, text) in [files("conf/", &[""]), files("", &["compose.yaml", "Dockerfile"])].concat()
    {
        checker.place = path;
        for line in text.lines() {
            if let Some(command) = line.strip_prefix("ExecStart=") {
                checker.text(command, Form::Complete);
            } else if let Some(words) = line.strip_prefix("CMD ") {
                checker.check(serde_json::from_str(words).unwrap(), Form::Complete);
            } else if let Some((_, exec)) = line.split_once("docker compose exec ") {
                checker.text(exec.split_once(' ').unwrap().1, Form::Complete);
            } else {
                checker.text(line, Form::Prose);
            }
        }
        if checker.place == "compose.yaml" {
            let compose: serde_json::Value = yaml_serde::from_str(&text).unwrap();
            for service in compose["services"].as_object().unwrap().values() {
                checker.text(service["command"].as_str().unwrap(), Form::Complete);
            }
        }
    }
    checker.finish(8);
}

#[test]
fn every_flag_with_a_value_takes_it_with_or_without_an_equals_sign() {
    for (path, command) in neokv_release::programs().iter().flat_map(commands) {
        for arg in command.get_arguments() {
            assert!(!arg.is_require_equals_set(), "{} --{}", path.join(" "), arg.get_id());
        }
    }
}

#[test]
fn mistakes_in_command_lines_are_found() {
    let mut checker = Checker::new();
    for (page, fault) in [
        ("Run `neostore --proxy --cluster-mode maybe`.", "invalid value 'maybe'"),
        ("Run `neokv --proxy`.", "unexpected argument '--proxy'"),
        ("Run `neoctl region lost`.", "unrecognized subcommand"),
        ("Pass `--sync often`.", "no command takes"),
        ("See neometa --label.", "unexpected argument '--label'"),
        ("```sh\nneoctl get | cat\n```", "required arguments"),
        ("```sh\nneokv --port 1 \\\n  --prot 2\n```", "unexpected argument '--prot'"),
        ("```console\n$ R=$(neoctl region list $X 2>&1)\n```", "unexpected argument"),
    ] {
        checker.page(page);
        let faults: String = std::mem::take(&mut checker.faults).into_iter().collect();
        assert!(faults.contains(fault), "{page}: {faults}");
    }
}
