//! Checks of the labs themselves.

use std::collections::BTreeMap;

use crate::compile::Build;
use crate::error::Result;
use crate::grade::{Grade, grade};
use crate::sources::Sources;
use crate::table::{self, Lab, Step};
use crate::{exercise, mistakes};

/// The page that lists the labs.
const INDEX: &str = "docs/labs/README.md";

/// The sections of every lab's page.
const SECTIONS: [&str; 4] = ["Goal", "Files", "Hints", "Questions"];

/// Checks what needs no compiler: the labs apply, their tests and pages exist, and no file of a
/// work tree holds a solution.
pub fn applies(project: &Sources, labs: &[&Lab]) -> Result<()> {
    let squeezed = project.texts().map(|(path, text)| (path, (text, squeeze(text)))).collect();
    let faults = labs.iter().filter_map(|lab| {
        let checked = has_tests(project, lab)
            .and_then(|()| has_page(project, lab))
            .and_then(|()| hides_solution(project, lab, &squeezed))
            .and_then(|()| mistakes::plant(project, &[lab]).map(drop));
        checked.err().map(|fault| format!("{}: lab {lab}: {fault}", table::PATH))
    });
    conclude(faults.collect(), format!("{} labs apply", labs.len()))
}

/// Checks that each lab compiles, passes when solved and fails untouched.
pub fn works(project: &Sources, labs: &[&Lab]) -> Result<()> {
    let mut faults = Vec::new();
    // All solved labs have the same code, so this order compiles it once.
    for is_solved in [true, false] {
        for lab in labs {
            let (state, expected) = match is_solved {
                true => ("solved", Grade::Passed),
                false if lab.bug.is_none() => ("untouched", Grade::TestFails),
                false => ("untouched", Grade::SeedFails),
            };
            let mut sources = exercise::sources(project, lab)?;
            for edit in exercise::edits(project, lab)?.iter().filter(|_| is_solved) {
                sources.set(&edit.file, project.text(&edit.file)?.to_owned());
            }
            println!("\nLab {lab}, {state}");
            let found = grade(lab, &lab.steps(), &Build::of(&sources)?, None)?;
            if found != expected {
                faults.push(format!("lab {lab}, {state}: expected {expected:?}, got {found:?}"));
            }
        }
    }
    conclude(faults, format!("\n{} labs fail untouched and pass when solved", labs.len()))
}

/// Checks that a test of each lab rejects each of its mistakes, because a seed may pass by chance.
/// The mistakes that must fail a seed too show that the seeds reach the student's code.
pub fn rejects(project: &Sources, labs: &[&Lab]) -> Result<()> {
    let build = Build::of(&mistakes::plant(project, labs)?)?;
    let mut faults = Vec::new();
    for lab in labs {
        let (seeds, tests): (Vec<_>, Vec<_>) =
            lab.steps().into_iter().partition(|step| matches!(step, Step::Seed(_)));
        // First without any, or a test that always fails would reject them all.
        let mut runs = vec![("no mistake", &tests, Grade::Passed)];
        for mistake in &lab.mistakes {
            runs.push((&mistake.what, &tests, Grade::TestFails));
            if mistake.fails_seeds {
                runs.push((&mistake.what, &seeds, Grade::SeedFails));
            }
        }
        for (what, steps, expected) in runs {
            println!("\nLab {lab}: {what}");
            let found = grade(lab, steps, &build, Some(what))?;
            if found != expected {
                faults.push(format!("lab {lab}, {what}: expected {expected:?}, got {found:?}"));
            }
        }
    }
    let count: usize = labs.iter().map(|lab| lab.mistakes.len()).sum();
    conclude(faults, format!("\n{count} wrong solutions are rejected"))
}

fn conclude(faults: Vec<String>, success: String) -> Result<()> {
    if !faults.is_empty() {
        return Err(faults.join("\n"));
    }
    println!("{success}");
    Ok(())
}

/// Each check names a function of the crate, or one of its golden scripts.
fn has_tests(project: &Sources, lab: &Lab) -> Result<()> {
    for check in &lab.checks {
        let name = check.test()?.1.rsplit("::").next().unwrap_or_default();
        let (function, script) = (format!("fn {name}("), format!("/{name}"));
        let mut files = project.texts().filter(|(path, _)| path.starts_with(&lab.tests_in));
        if !files.any(|(path, text)| path.ends_with(&script) || text.contains(&function)) {
            return Err(format!("{} has no test {name}", lab.tests_in));
        }
    }
    Ok(())
}

fn has_page(project: &Sources, lab: &Lab) -> Result<()> {
    let (path, link) = (lab.page(), format!("]({lab}.md)"));
    let page = project.text(&path)?;
    let sections = SECTIONS.iter().map(|title| format!("## {title}\n"));
    let tasks = lab.tasks.iter().flat_map(|it| [it.file.clone(), format!("{}`", it.function)]);
    if let Some(part) = sections.chain(tasks).find(|part| !page.contains(part)) {
        return Err(format!("{path} lacks {part:?}"));
    }
    project.text(INDEX)?.contains(&link).then_some(()).ok_or(format!("{INDEX} does not list it"))
}

/// `squeezed` has each text of the project, as it is and without white space.
fn hides_solution(
    project: &Sources,
    lab: &Lab,
    squeezed: &BTreeMap<&str, (&str, String)>,
) -> Result<()> {
    let edits = exercise::edits(project, lab)?;
    let solutions: Vec<String> = edits.iter().map(|edit| squeeze(&edit.solution)).collect();
    let holds_one = |text: &str| solutions.iter().find(|solution| text.contains(*solution));
    for (path, text) in exercise::sources(project, lab)?.texts() {
        let found = match squeezed.get(path) {
            Some((original, squeezed)) if *original == text => holds_one(squeezed),
            _ => holds_one(&squeeze(text)),
        };
        if let Some(solution) = found {
            return Err(format!("{path} shows the solution `{solution:.60}`"));
        }
    }
    Ok(())
}

fn squeeze(text: &str) -> String {
    text.split_ascii_whitespace().collect()
}
