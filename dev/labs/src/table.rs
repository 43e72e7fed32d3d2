//! The labs, as `dev/labs/labs.toml` declares them.

use std::fmt;

use serde::Deserialize;

use crate::error::{Context, Result};

/// The table's path in the checkout.
pub const PATH: &str = "dev/labs/labs.toml";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Table {
    lab: Vec<Lab>,
}

/// One lab.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Lab {
    /// Its number, a hyphen and a word: the name of its page and of its work tree.
    pub name: String,
    /// The directory of the crate whose tests grade it.
    pub tests_in: String,
    /// The name of the seeded bug that it plants.
    pub bug: Option<String>,
    /// Simulation seeds that a solution must pass.
    #[serde(default)]
    pub seeds: Vec<u64>,
    /// The functions that it empties.
    #[serde(default, rename = "task")]
    pub tasks: Vec<Task>,
    /// Its tests, in the order in which a student is expected to pass them.
    pub checks: Vec<Check>,
    /// Wrong solutions that the checks must reject.
    #[serde(default, rename = "mistake")]
    pub mistakes: Vec<Mistake>,
}

/// A plausible wrong solution.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mistake {
    /// What the student got wrong.
    pub what: String,
    /// An expression that occurs once in the solution.
    pub right: String,
    /// What the student wrote in its place.
    pub wrong: String,
    /// Whether the lab's seeds must reject it too.
    #[serde(default)]
    pub fails_seeds: bool,
}

/// A function for the student to write.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Task {
    /// The file that holds it.
    pub file: String,
    /// Its name. No other function of the file may have it, unless `after` is given.
    pub function: String,
    /// Text that occurs once in the file. The function is the first of its name after it.
    pub after: Option<String>,
    /// The description that replaces its body.
    pub text: String,
}

/// A test, as `lib::PATH` or `it::PATH`, and what its failure means in the lab's terms.
#[derive(Deserialize)]
pub struct Check(pub String, pub String);

impl Check {
    /// The test program, and the test's name in it.
    pub fn test(&self) -> Result<(&str, &str)> {
        self.0.split_once("::").ok_or_else(|| format!("{PATH}: {} names no test program", self.0))
    }
}

/// One step of a grade.
#[derive(Clone, Copy)]
pub enum Step<'a> {
    Seed(u64),
    Test(&'a Check),
}

impl Lab {
    /// Its tests and seeds, in order. A bug must be found from its seed: a test would point to it.
    pub fn steps(&self) -> Vec<Step<'_>> {
        let seeds = self.seeds.iter().copied().map(Step::Seed);
        let tests = self.checks.iter().map(Step::Test);
        if self.bug.is_some() { seeds.chain(tests).collect() } else { tests.chain(seeds).collect() }
    }

    /// The path of its page.
    pub fn page(&self) -> String {
        format!("docs/labs/{}.md", self.name)
    }

    fn is_called(&self, wanted: &str) -> bool {
        let number = self.name.split('-').next().and_then(|it| it.parse::<u8>().ok());
        self.name == wanted || number.is_some_and(|it| wanted.parse() == Ok(it))
    }
}

impl fmt::Display for Lab {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// Reads the table of the checkout in the current directory.
pub fn read() -> Result<Vec<Lab>> {
    let text = std::fs::read_to_string(PATH).failed_to("read", PATH)?;
    Ok(toml::from_str::<Table>(&text).failed_to("parse", PATH)?.lab)
}

/// The lab with this number or name.
pub fn find<'a>(labs: &'a [Lab], wanted: &str) -> Result<&'a Lab> {
    labs.iter().find(|lab| lab.is_called(wanted)).ok_or_else(|| {
        let names: String = labs.iter().map(|lab| format!("\n  {lab}")).collect();
        let cause = match wanted {
            "" => "no lab is named".to_owned(),
            _ => format!("there is no lab {wanted:?}"),
        };
        format!("{cause}; pass the number of one of these, as in N=3:{names}")
    })
}
