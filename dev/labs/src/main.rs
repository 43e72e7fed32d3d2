//! Makes the work trees of the labs in `docs/labs`, and grades them; see [`USAGE`].
//!
//! A lab is the project's own code with some functions emptied or a seeded bug planted, and the
//! project's own tests grade it. A module uses only those above it:
//!
//! | module | contents |
//! | --- | --- |
//! | [`error`] | messages for the user |
//! | [`table`] | the declarations in `labs.toml` |
//! | [`sources`] | a repository's files in memory |
//! | [`exercise`] | what a lab changes in them |
//! | [`mistakes`] | wrong solutions |
//! | [`work_tree`] | a student's copy |
//! | [`compile`] | the build directory that all labs share |
//! | [`grade`] | seeds and tests, up to the first failure |
//! | [`verify`] | checks of the labs themselves |

mod compile;
mod error;
mod exercise;
mod grade;
mod mistakes;
mod sources;
mod table;
mod verify;
mod work_tree;

use std::path::Path;
use std::process::{Command, ExitCode};

use crate::compile::Build;
use crate::error::{Context, Result};
use crate::grade::Grade;
use crate::sources::Sources;
use crate::table::Lab;

const USAGE: &str = "\
Usage: neokv-labs COMMAND, in the root of the checkout

  list FOLDER                         Show which labs in FOLDER are done
  new LAB FOLDER                      Create a lab's work tree in FOLDER
  grade LAB FOLDER [TREE]             Grade that work tree, or TREE
  simulate LAB TREE [ARGUMENT...]     Run the simulator on a work tree's code
  applies [LAB...]                    Check the labs against the sources, without compiling
  works [LAB...]                      Check that the labs fail untouched and pass when solved
  rejects [LAB...]                    Check that the labs reject their wrong solutions

LAB is a number or a name, such as 3 or 03-hash.";

fn main() -> ExitCode {
    let arguments = std::env::args_os().skip(1).map(|it| it.to_string_lossy().into_owned());
    let arguments: Vec<String> = arguments.collect();
    match run(&arguments.iter().map(String::as_str).collect::<Vec<_>>()) {
        Ok(passed) => ExitCode::from(u8::from(!passed)),
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

fn run(arguments: &[&str]) -> Result<bool> {
    let labs = table::read()?;
    let lab = |name: &str| table::find(&labs, name);
    let some = |names: &[&str]| -> Result<Vec<&Lab>> {
        match names {
            [] => Ok(labs.iter().collect()),
            _ => names.iter().map(|name| lab(name)).collect(),
        }
    };
    let project = || Sources::read(Path::new("."));
    match arguments {
        ["new", name, folder] => new(lab(name)?, Path::new(folder)).map(|()| true),
        ["grade", name, folder] => grade(lab(name)?, &Path::new(folder).join(&lab(name)?.name)),
        ["grade", name, _, tree] => grade(lab(name)?, Path::new(tree)),
        ["simulate", name, tree, rest @ ..] => simulate(&open(lab(name)?, Path::new(tree))?, rest),
        ["applies", names @ ..] => verify::applies(&project()?, &some(names)?).map(|()| true),
        ["works", names @ ..] => verify::works(&project()?, &some(names)?).map(|()| true),
        ["rejects", names @ ..] => verify::rejects(&project()?, &some(names)?).map(|()| true),
        ["list", folder] => {
            for lab in &labs {
                println!(
                    "{:20} {}",
                    lab.name,
                    work_tree::progress(&Path::new(folder).join(&lab.name))
                );
            }
            Ok(true)
        }
        _ => Err(USAGE.to_owned()),
    }
}

fn new(lab: &Lab, folder: &Path) -> Result<()> {
    let tree = work_tree::create(lab, folder)?;
    println!("Lab {lab} is in {}\nRead {} there.", tree.display(), lab.page());
    for task in &lab.tasks {
        println!("  write {} in {}", task.function, task.file);
    }
    println!("Run `make grade` there after each edit.");
    Ok(())
}

/// Puts a work tree into the build directory.
fn open(lab: &Lab, tree: &Path) -> Result<Build> {
    if !tree.join(lab.page()).is_file() {
        return Err(format!("{} is not a work tree; `make lab N={lab}` makes one", tree.display()));
    }
    Build::of(&Sources::read(tree)?)
}

fn grade(lab: &Lab, tree: &Path) -> Result<bool> {
    let build = open(lab, tree)?;
    println!("Lab {lab}");
    let has_passed = grade::grade(lab, &lab.steps(), &build, None)? == Grade::Passed;
    work_tree::record(tree, has_passed)?;
    Ok(has_passed)
}

fn simulate(build: &Build, arguments: &[&str]) -> Result<bool> {
    let simulator = build.simulator()?.map_err(|errors| errors + "The code does not compile.")?;
    // As the lab is graded: other workloads would show its bug by other symptoms.
    let status = Command::new(&simulator).arg("--plain").args(arguments).status();
    Ok(status.failed_to("run", simulator.display())?.success())
}
