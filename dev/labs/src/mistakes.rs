//! Plausible wrong solutions, which a lab's checks must reject.
//!
//! All of them are compiled into one copy of the sources, each behind a test of [`VARIABLE`]. One
//! build for each would take an hour.

use std::collections::BTreeMap;

use crate::error::Result;
use crate::exercise;
use crate::sources::Sources;
use crate::table::{Lab, Mistake};

/// The environment variable that names the mistake to make.
pub const VARIABLE: &str = "NEOKV_LAB_MISTAKE";

/// The minimum number of mistakes of a lab.
const MIN_MISTAKES: usize = 3;

/// The project's sources with the mistakes of these labs.
pub fn plant(project: &Sources, labs: &[&Lab]) -> Result<Sources> {
    // By file and span: the branches that come before the right expression.
    let mut branches = BTreeMap::<(String, usize, usize), String>::new();
    for lab in labs {
        if lab.mistakes.len() < MIN_MISTAKES {
            return Err(format!("it needs at least {MIN_MISTAKES} mistakes"));
        }
        for Mistake { what, right, wrong, .. } in &lab.mistakes {
            let (file, start) = find(project, lab, right)?;
            *branches.entry((file, start, start + right.len())).or_default() += &format!(
                "if std::env::var_os({VARIABLE:?}).is_some_and(|it| it == {what:?}) \
                 {{ {wrong} }} else "
            );
        }
    }
    let mut sources = project.clone();
    // From the end of each file, so that the other spans stay valid.
    for ((file, start, end), branches) in branches.into_iter().rev() {
        let mut text = sources.text(&file)?.to_owned();
        let right = project.text(&file)?.get(start..end).unwrap_or_default();
        if text.get(start..end) != Some(right) {
            return Err(format!("`{right}` overlaps another mistake"));
        }
        text.replace_range(start..end, &format!("({branches}{{ {right} }})"));
        sources.set(&file, text);
    }
    Ok(sources)
}

/// The file and the offset of an expression that occurs once in a lab's solution.
fn find(project: &Sources, lab: &Lab, right: &str) -> Result<(String, usize)> {
    let edits = exercise::edits(project, lab)?;
    let mut found = edits.iter().flat_map(|edit| {
        edit.solution.match_indices(right).map(|(at, _)| (edit.file.clone(), edit.span.start + at))
    });
    match (found.next(), found.next()) {
        (Some(place), None) => Ok(place),
        _ => Err(format!("the solution must contain `{right}` exactly once")),
    }
}
