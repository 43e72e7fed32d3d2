//! The book's tool; see [`USAGE`].

use std::error::Error;
use std::path::Path;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::Duration;

use neokv_book::page::Page;
use neokv_book::shell::Outcome;
use neokv_book::transcript::Step;
use neokv_book::{check, quote, root, site, transcript};
use serde_json::Value;

const USAGE: &str = "\
Usage: neokv-book COMMAND [PAGE...]

  update      Copy the quoted code from the source again
  check       Check links, quotes, patches and the chapter template
  run         Run the transcripts, with the programs beside this one
  show        Run them and print their output
  read        Run them as a slow reader would, with 25 s between commands
  preprocess  Act as an mdBook preprocessor

Pages are relative to the repository's root. The default is the whole book.";

/// Longer than the playground takes to restart a killed server.
const READING: Duration = Duration::from_secs(25);

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let result = match arguments.as_slice() {
        ["update", pages @ ..] => for_each(pages, update),
        ["check", pages @ ..] => for_each(pages, check),
        ["run", pages @ ..] => for_each(pages, |page| run(page, |_, _| {})),
        ["show", pages @ ..] => for_each(pages, |page| run(page, show)),
        ["read", pages @ ..] => for_each(pages, |page| run(page, |_, _| sleep(READING))),
        ["preprocess", "supports", _renderer] => Ok(()),
        ["preprocess"] => preprocess(),
        _ => Err(USAGE.into()),
    };
    if let Err(error) = result {
        eprintln!("{error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Applies `action` to all pages, even after one has failed.
fn for_each(paths: &[&str], action: impl Fn(&Page) -> Result<()>) -> Result<()> {
    let paths = match paths {
        [] => check::contents(root())?,
        _ => paths.iter().map(|path| (*path).to_owned()).collect(),
    };
    let results = paths.iter().map(|path| action(&Page::read(root(), path)?));
    let failed = results.filter_map(Result::err).inspect(|error| eprintln!("{error}")).count();
    if failed == 0 {
        Ok(())
    } else {
        Err(format!("{failed} of {} pages failed", paths.len()).into())
    }
}

fn update(page: &Page) -> Result<()> {
    let text = quote::refresh(root(), page)?;
    if text != page.text {
        std::fs::write(root().join(&page.path), text)?;
        println!("{}: updated the quoted code", page.path);
    }
    Ok(())
}

fn check(page: &Page) -> Result<()> {
    let faults: Vec<String> = check::faults(root(), page).iter().map(ToString::to_string).collect();
    if faults.is_empty() { Ok(()) } else { Err(faults.join("\n").into()) }
}

fn show(step: &Step, outcome: &Outcome) {
    print!("$ {}\n{}", step.command, outcome.output);
}

fn run(page: &Page, after_step: impl Fn(&Step, &Outcome)) -> Result<()> {
    let own = std::env::current_exe()?;
    transcript::run(page, own.parent().unwrap_or(Path::new(".")), after_step)?;
    println!("{}: ok", page.path);
    Ok(())
}

fn preprocess() -> Result<()> {
    let (_context, mut book): (Value, Value) = serde_json::from_reader(std::io::stdin().lock())?;
    let items = book.get_mut("items").and_then(Value::as_array_mut);
    site::preprocess(root(), items.ok_or("the book has no items: mdBook 0.5 is required")?)?;
    Ok(serde_json::to_writer(std::io::stdout().lock(), &book)?)
}
