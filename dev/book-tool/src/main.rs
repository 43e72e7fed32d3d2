//! The book's tool; see [`USAGE`].

use std::error::Error;
use std::path::Path;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::Duration;

use neokv_book::figure::Figure;
use neokv_book::page::Page;
use neokv_book::shell::Outcome;
use neokv_book::transcript::Step;
use neokv_book::{bytes, check, figure, quote, root, site, transcript};
use serde_json::Value;

const USAGE: &str = "\
Usage: neokv-book COMMAND [PAGE...|FIGURE...]

  update      Copy the quoted code from the source again
  draw        Draw the figures that are stale
  record      Record the fields of .bytes figures with the neoctl beside this program, and draw
  check       Check links, images, quotes, patches and the chapter template
  run         Run the transcripts, with the programs beside this one
  show        Run them and print their output
  read        Run them as a slow reader would, with 25 s between commands
  preprocess  Act as an mdBook preprocessor

Pages are relative to the repository's root, and figures are named without an extension. The
default is the whole book.";

/// Longer than the playground takes to restart a killed server.
const READING: Duration = Duration::from_secs(25);

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let result = match arguments.as_slice() {
        ["update", pages @ ..] => for_each(pages, update),
        ["draw", names @ ..] => for_each_figure(names, draw),
        ["record", names @ ..] => for_each_figure(names, record),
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
    report(paths.iter().map(|path| action(&Page::read(root(), path)?)), "pages")
}

/// Applies `action` to all figures, even after one has failed.
fn for_each_figure(names: &[&str], action: impl Fn(Figure) -> Result<()>) -> Result<()> {
    let mut figures = figure::all(root())?;
    if let Some(name) = names.iter().find(|name| !figures.iter().any(|it| it.name == **name)) {
        return Err(format!("{} has no source named {name}", figure::FIGURES).into());
    }
    figures.retain(|figure| names.is_empty() || names.contains(&figure.name.as_str()));
    report(figures.into_iter().map(action), "figures")
}

/// Prints each error, and fails if there was one.
fn report(results: impl ExactSizeIterator<Item = Result<()>>, what: &str) -> Result<()> {
    let all = results.len();
    let failed = results.filter_map(Result::err).inspect(|error| eprintln!("{error}")).count();
    if failed == 0 { Ok(()) } else { Err(format!("{failed} of {all} {what} failed").into()) }
}

fn draw(figure: Figure) -> Result<()> {
    if figure.refresh(root())? {
        println!("{}: drawn", figure.svg_path());
    }
    Ok(())
}

fn record(mut figure: Figure) -> Result<()> {
    if figure.kind != "bytes" {
        return Ok(());
    }
    let neoctl = std::env::current_exe()?.with_file_name("neoctl");
    figure.source = bytes::record(&figure.source, &neoctl).map_err(|why| figure.fault(why))?;
    std::fs::write(root().join(figure.path()), &figure.source)?;
    draw(figure)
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
