//! Turns the project's sources into those of a lab.

#[expect(dead_code, reason = "the rest is the simulator's")]
#[path = "../../simulation/src/bugs.rs"]
mod bugs;

use std::ops::Range;

use crate::error::Result;
use crate::sources::Sources;
use crate::table::{self, Lab, Task};

/// What the panic of a function that is not written yet starts with. Its name follows.
pub const UNWRITTEN: &str = "not yet implemented: lab task ";

/// The files that list seeded bugs in the code of labs, each with its fix.
const BUG_LISTS: [&str; 2] = ["dev/simulation/src/bugs.rs", "dev/simulation/src/spanning_bugs.rs"];

/// The comment with which the book quotes a source file.
const QUOTE: &str = "<!-- source: ";

/// A piece of the project's code that a lab replaces.
pub struct Edit {
    /// The file that holds it.
    pub file: String,
    /// The project's code.
    pub solution: String,
    /// Where that is in the file.
    pub span: Range<usize>,
    /// What the student gets instead.
    replacement: String,
}

/// What a lab replaces, from the end of each file to its start.
pub fn edits(project: &Sources, lab: &Lab) -> Result<Vec<Edit>> {
    let edit = |file: &str, span: Range<usize>, replacement: String| {
        let solution = project.text(file)?.get(span.clone()).unwrap_or_default().to_owned();
        Ok::<_, String>(Edit { file: file.to_owned(), solution, span, replacement })
    };
    let mut edits = Vec::new();
    for task in &lab.tasks {
        let (span, indent) = body(project.text(&task.file)?, task)?;
        let comment = |line| format!("{indent}    // {line}").trim_end().to_owned() + "\n";
        let text: String = task.text.lines().map(comment).collect();
        let replacement = format!("{text}{indent}    todo!(\"lab task {}\")\n", task.function);
        edits.push(edit(&task.file, span, replacement)?);
    }
    if let Some(name) = &lab.bug {
        let bug = bugs::BUGS.iter().find(|bug| bug.name == name);
        for [file, guard, fault] in bug.ok_or_else(|| format!("no seeded bug {name:?}"))?.edits {
            let start = only(project.text(file)?, guard, file)?;
            edits.push(edit(file, start..start + guard.len(), (*fault).to_owned())?);
        }
    }
    edits.sort_by_key(|edit| std::cmp::Reverse(edit.span.start));
    Ok(edits)
}

/// The sources of a lab: without its solution, and without the files that give it away.
pub fn sources(project: &Sources, lab: &Lab) -> Result<Sources> {
    let (mut sources, edits) = (project.clone(), edits(project, lab)?);
    for edit in &edits {
        let mut text = sources.text(&edit.file)?.to_owned();
        text.replace_range(edit.span.clone(), &edit.replacement);
        sources.set(&edit.file, text);
    }
    sources.remove(table::PATH);
    for path in BUG_LISTS {
        let Ok(list) = project.text(path) else { continue };
        let parts = list.split_once("[Bug] = &[\n");
        let parts = parts.and_then(|(head, rest)| Some((head, rest.split_once("\n];\n")?.1)));
        let (head, tail) = parts.ok_or_else(|| format!("{path} has no list of bugs"))?;
        sources.set(path, format!("{head}[Bug] = &[];\n{tail}"));
    }
    // Under a seeded bug no quote stays, or the missing one would point to the bug.
    let hides = |file: &str| lab.bug.is_some() || edits.iter().any(|edit| edit.file == file);
    for (path, page) in project.texts().filter(|(path, _)| path.ends_with(".md")) {
        if page.contains(QUOTE) {
            sources.set(path, without_quotes(page, hides));
        }
    }
    Ok(sources)
}

/// The position of `part`, which must occur exactly once.
fn only(text: &str, part: &str, file: &str) -> Result<usize> {
    let mut found = text.match_indices(part);
    match (found.next(), found.next()) {
        (Some((at, _)), None) => Ok(at),
        _ => Err(format!("{file} must contain `{part}` exactly once")),
    }
}

/// The lines between a function's braces, and the function's indentation. rustfmt ends a signature
/// with the opening brace, and puts the closing one under the function's first word.
fn body<'a>(text: &'a str, task: &Task) -> Result<(Range<usize>, &'a str)> {
    let Task { file, function, after, .. } = task;
    let from = after.as_ref().map_or(Ok(0), |after| only(text, after, file))?;
    let name = format!("fn {function}");
    let mut starts = text.match_indices(&name).map(|(at, _)| at).filter(|at| {
        *at >= from && text.get(at + name.len()..).is_some_and(|it| it.starts_with(['(', '<']))
    });
    let start = starts.next().ok_or_else(|| format!("{file} has no function `{function}`"))?;
    if after.is_none() && starts.next().is_some() {
        return Err(format!("{file} has several functions `{function}`; pick one with `after`"));
    }
    let (before, rest) = text.split_at(start);
    let line = before.rsplit('\n').next().unwrap_or_default();
    let indent = line.strip_suffix(line.trim_start()).unwrap_or_default();
    match (rest.find(" {\n"), rest.find(&format!("\n{indent}}}\n"))) {
        (Some(open), Some(close)) if open < close => {
            Ok((start + open + " {\n".len()..start + close + 1, indent))
        }
        _ => Err(format!("`{function}` in {file} has no body as rustfmt writes it")),
    }
}

/// A page without its quotes from the files that `hides` picks.
fn without_quotes(page: &str, hides: impl Fn(&str) -> bool) -> String {
    let (mut lines, mut kept) = (page.split_inclusive('\n'), String::new());
    while let Some(line) = lines.next() {
        if line.strip_prefix(QUOTE).and_then(|it| it.split(' ').next()).is_some_and(&hides) {
            lines.find(|line| line.trim_end() == "```");
            kept += "*A code quote is left out here, because it may solve your lab.*\n";
        } else {
            kept += line;
        }
    }
    kept
}
