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

/// Visits each of these paths that matches in a key's document, with its matches or with the limit
/// that they exceed.
pub(crate) fn each_path(
    view: &View<'_>,
    key: &Bytes,
    paths: &[&str],
    mut visit: impl FnMut(&str, Result<Bytes, CommandError>) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let query = Query { view: *view, work: &Work::default() };
    let Some((text, _)) = query.load(key)? else { return Ok(()) };
    let mut limit = view.reply_limit();
    for word in paths {
        let path = Path::parse(word.as_bytes())?;
        query.work.is_linear.set(path.is_static());
        // A path that fails leaves its room to the next ones.
        let mut used = limit;
        // A copy, so that a short value does not keep the whole document in memory. The matches are
        // lines: an allocation for each would take a hundred times the memory of a short one.
        let mut lines = Vec::new();
        let selected = query.each_selected(&text, &path.segments, &mut |node| {
            if !lines.is_empty() {
                lines.push(b'\n');
            }
            used.add_bytes(node.text.len() as u64 + 1)?;
            lines.extend_from_slice(node.text);
            Ok(())
        });
        if let Err(error) = selected {
            visit(word, Err(error))?;
        } else if !lines.is_empty() {
            limit = used;
            visit(word, Ok(lines.into_boxed_slice().into()))?;
        }
    }
    Ok(())
}
