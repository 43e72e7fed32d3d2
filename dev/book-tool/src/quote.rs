//! Code blocks that are copied from the source, and patches against it.
//!
//! A comment before a block says where it comes from:
//!
//! ```text
//! <!-- source: engine/src/space/mod.rs from `pub fn space(` -->
//! <!-- source: engine/src/space/mod.rs from `let free =` to `let total =` -->
//! ```
//!
//! The first form takes a whole item or statement, so the source needs no markers. mdBook's
//! `#include` would need them, and would leave a hole for readers of the Markdown.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::page::{Block, Fault, Page};

/// The text of `page` with every quote as the source has it now.
///
/// # Errors
/// A quote's source is not found, or a Rust block names none.
pub fn refresh(root: &Path, page: &Page) -> Result<String, Fault> {
    let mut text = page.text.clone();
    // Backwards, so that the spans of the remaining blocks stay valid.
    for block in page.blocks.iter().rev() {
        if let Some(code) = source_of(root, page, block)? {
            text.replace_range(block.span.clone(), &format!("```{}\n{code}```", block.language));
        }
    }
    Ok(text)
}

/// The code that `block` should contain, if it is a quote.
///
/// # Errors
/// Its source is not found, or it is Rust and names none.
pub fn source_of(root: &Path, page: &Page, block: &Block) -> Result<Option<String>, Fault> {
    let fault = |message: String| page.fault(block.span.start, message);
    let comment = page.before(block.span.start).trim_end().strip_suffix("-->");
    let Some((_, origin)) = comment.and_then(|text| text.rsplit_once("<!-- source:")) else {
        return match block.language.as_str() {
            "rust" => Err(fault("a Rust block needs a <!-- source: … --> comment".to_owned())),
            _ => Ok(None),
        };
    };
    let parts: Vec<&str> = origin.split('`').collect();
    let words: Vec<&str> = parts.iter().step_by(2).flat_map(|it| it.split_whitespace()).collect();
    let (path, from, to) = match (words.as_slice(), parts.as_slice()) {
        ([path, "from"], [_, from, _]) => (path, from, None),
        ([path, "from", "to"], [_, from, _, to, _]) => (path, from, Some(*to)),
        _ => {
            return Err(fault("expected <!-- source: PATH from `TEXT` [to `TEXT`] -->".to_owned()));
        }
    };
    let source = std::fs::read_to_string(root.join(path))
        .map_err(|error| fault(format!("failed to read {path}: {error}")))?;
    extract(&source, from, to).map(Some).map_err(|why| fault(format!("{path}: {why}")))
}

/// The lines from the only one that contains `from`, without their common indentation.
fn extract(source: &str, from: &str, to: Option<&str>) -> Result<String, String> {
    let found = source.lines().filter(|line| line.contains(from)).count();
    if found != 1 {
        return Err(format!("{found} lines contain `{from}`, expected 1"));
    }
    let mut lines: Vec<&str> = source.lines().skip_while(|line| !line.contains(from)).collect();
    let last = match to {
        Some(to) => lines.iter().skip(1).position(|line| line.contains(to)).map(|at| at + 1),
        None => end_of_item(&lines),
    };
    lines.truncate(last.ok_or("the end of the quote was not found")? + 1);
    let filled = lines.iter().filter(|line| !line.is_empty());
    let common = filled.map(|line| indentation(line)).min().unwrap_or(0);
    Ok(lines.iter().flat_map(|line| [line.get(common..).unwrap_or_default(), "\n"]).collect())
}

/// The last line of the item that starts on the first. Relies on rustfmt's indentation.
fn end_of_item(lines: &[&str]) -> Option<usize> {
    let depth = indentation(lines.first()?);
    lines.iter().enumerate().position(|(at, line)| {
        let is_closed = line.ends_with(['}', ';', ',', ')']) && !line.trim().starts_with("//");
        // A chain of calls ends on a line that is indented more than its first.
        let next = lines.get(at + 1).filter(|next| !next.is_empty());
        let is_chain_end = line.ends_with(';') && next.is_none_or(|it| indentation(it) <= depth);
        let is_chain = lines.get(1).is_some_and(|second| second.trim().starts_with('.'));
        (is_closed && indentation(line) == depth && !(is_chain && at == 0))
            || (is_chain && is_chain_end)
    })
}

fn indentation(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

/// Checks that the `diff` blocks of `page` apply to the source, taken as one patch.
///
/// # Errors
/// They do not, or git cannot be run.
pub fn check_patch(root: &Path, page: &Page) -> Result<(), Fault> {
    let Some(first) = page.blocks_of("diff").next() else { return Ok(()) };
    let patch: String = page.blocks_of("diff").map(|block| block.text.as_str()).collect();
    let apply = || {
        let mut git = Command::new("git");
        git.args(["apply", "--check"]).current_dir(root);
        let mut git = git.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        git.stdin.take().map_or(Ok(()), |mut stdin| stdin.write_all(patch.as_bytes()))?;
        git.wait_with_output()
    };
    let message = match apply() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => {
            format!("the patch does not apply: {}", String::from_utf8_lossy(&output.stderr))
        }
        Err(error) => format!("failed to run git apply: {error}"),
    };
    Err(page.fault(first.span.start, message))
}

#[cfg(test)]
mod tests {
    use super::extract;

    const SOURCE: &str = "\
impl A {
    /// Adds (once).
    fn add(
        a: u8,
    ) -> u8 {
        let b = a
            .min(1);

        b + 1
    }
}
";

    #[test]
    fn a_quote_ends_with_its_item_or_where_it_is_told() {
        let body = "let b = a\n    .min(1);\n";
        assert_eq!(extract(SOURCE, "let b", None).unwrap(), body);
        assert_eq!(extract(SOURCE, "let b", Some("b +")).unwrap(), format!("{body}\nb + 1\n"));
        let function = extract(SOURCE, "/// Adds", None).unwrap();
        assert!(function.starts_with("/// Adds (once).\nfn add(\n"), "{function}");
        assert!(function.ends_with("\n\n    b + 1\n}\n"), "{function}");
    }

    #[test]
    fn a_start_must_be_unique_and_an_end_must_exist() {
        assert_eq!(extract(SOURCE, "u8", None).unwrap_err(), "2 lines contain `u8`, expected 1");
        assert_eq!(extract(SOURCE, "u9", None).unwrap_err(), "0 lines contain `u9`, expected 1");
        assert!(extract(SOURCE, "let b", Some("impl")).is_err());
    }
}
