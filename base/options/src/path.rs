//! Paths as users write them.

use std::path::{Path, PathBuf};

/// Replaces a leading `~` with the home directory, as a shell does. No shell does so in a file or
/// after `--dir=`.
///
/// The path is returned unchanged if there is no home directory, or if it exists as written:
/// earlier releases created a directory named `~`, and its data must stay in use. `~user` is not
/// expanded.
#[must_use]
pub fn expand_home(path: &Path) -> PathBuf {
    let Ok(rest) = path.strip_prefix("~") else { return path.to_owned() };
    match std::env::home_dir() {
        Some(home) if !path.exists() => home.join(rest),
        _ => path.to_owned(),
    }
}

/// The warning for a data directory whose leading `~` was kept by [`expand_home`], if it has one.
#[must_use]
pub fn unexpanded_home_warning(dir: &Path) -> Option<String> {
    dir.starts_with("~").then(|| {
        format!(
            "using ./{} as the data directory without expanding '~'; to use the home directory, \
             stop the server and move the data there",
            dir.display()
        )
    })
}
