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

/// Visits each match of these paths in a key's document, with the text of its path.
pub(crate) fn each_match(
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
        for node in query.select(&text, &path.segments)? {
            limit.add(node.text.len())?;
            // A copy, so that a short value does not keep the whole document in memory.
            visit(word, Bytes::copy_from_slice(node.text));
        }
    }
    Ok(())
}
