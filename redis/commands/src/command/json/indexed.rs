//! Reading the values of a document that a search index asks for.

use bytes::Bytes;

use super::path::Path;
use super::query::{Query, Work};
use crate::error::CommandError;
use crate::keyspace::View;

/// Fails unless this is a JSONPath.
pub fn check_path(path: &str) -> Result<(), CommandError> {
    Path::parse(path.as_bytes()).map(drop)
}

/// Visits each of these paths that matches in a key's document, with its matches, one on each line.
/// An allocation for each match would take a hundred times the memory of a short one.
pub(crate) fn each_path(
    view: &View<'_>,
    key: &Bytes,
    paths: &[&str],
    mut visit: impl FnMut(&str, Bytes),
) -> Result<(), CommandError> {
    let query = Query { view: *view, work: &Work::default() };
    let Some((text, _)) = query.load(key)? else { return Ok(()) };
    let mut limit = view.reply_limit();
    for word in paths {
        let path = Path::parse(word.as_bytes())?;
        query.work.is_linear.set(path.is_static());
        // A copy, so that a short value does not keep the whole document in memory.
        let mut lines = Vec::new();
        query.each_selected(&text, &path.segments, &mut |node| {
            if !lines.is_empty() {
                lines.push(b'\n');
            }
            limit.add_bytes(node.text.len() as u64 + 1)?;
            lines.extend_from_slice(node.text);
            Ok(())
        })?;
        if !lines.is_empty() {
            visit(word, lines.into_boxed_slice().into());
        }
    }
    Ok(())
}
