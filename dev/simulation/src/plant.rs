//! Putting the bugs into a copy of the sources.

use std::path::Path;
use std::{fs, io};

use crate::bugs::{BUGS, Bug, VARIABLE};
use crate::catalog_bugs::CATALOG_BUGS;
use crate::copy_bugs::COPY_BUGS;
use crate::eviction_bugs::EVICTION_BUGS;
use crate::feed_bugs::FEED_BUGS;
use crate::pipeline_bugs::PIPELINE_BUGS;
use crate::row_bugs::ROW_BUGS;
use crate::search_bugs::SEARCH_BUGS;
use crate::spanning_bugs::SPANNING_BUGS;

fn all() -> impl Iterator<Item = &'static Bug> {
    [BUGS, CATALOG_BUGS, COPY_BUGS, ROW_BUGS, SPANNING_BUGS, FEED_BUGS, SEARCH_BUGS, PIPELINE_BUGS]
        .into_iter()
        .flatten()
        .chain(EVICTION_BUGS)
}

/// Puts every bug into the sources below `root`.
pub fn plant(root: &Path) -> io::Result<()> {
    for bug in all() {
        for edit @ [file, ..] in bug.edits {
            let path = root.join(file);
            fs::write(&path, edited(&fs::read_to_string(&path)?, bug.name, edit)?)?;
        }
    }
    Ok(())
}

fn edited(source: &str, name: &str, [file, guard, bug]: &[&str; 3]) -> io::Result<String> {
    if source.matches(guard).count() != 1 {
        return Err(io::Error::other(format!("{file} must contain `{guard}` exactly once")));
    }
    let is_active = format!(
        "{{ static ON: std::sync::OnceLock<bool> = std::sync::OnceLock::new(); \
         *ON.get_or_init(|| std::env::var({VARIABLE:?}).is_ok_and(|it| it == {name:?})) }}"
    );
    // A call binds like parentheses, and the compiler never warns that it is needless.
    let either = format!("std::convert::identity(if {is_active} {{ {bug} }} else {{ {guard} }})");
    Ok(source.replace(guard, &either))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_guard_is_still_in_its_file() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        for edit @ [file, ..] in all().flat_map(|bug| bug.edits) {
            edited(&fs::read_to_string(root.join(file)).unwrap(), "", edit).unwrap();
        }
    }
}
