//! A student's copy of the sources.

use std::path::{Path, PathBuf};

use crate::error::{Context, Result};
use crate::exercise;
use crate::sources::{Sources, git};
use crate::table::Lab;

/// Creates the work tree of a lab in `folder`, and returns its path. Never touches one that exists.
pub fn create(lab: &Lab, folder: &Path) -> Result<PathBuf> {
    let checkout = std::env::current_dir().failed_to("find", "the checkout")?;
    let mut sources = exercise::sources(&Sources::read(&checkout)?, lab)?;
    sources.set("Makefile", makefile(lab, &checkout));

    std::fs::create_dir_all(folder).failed_to("create", folder.display())?;
    let folder = folder.canonicalize().failed_to("open", folder.display())?;
    let tree = folder.join(&lab.name);
    if tree.symlink_metadata().is_ok() {
        let tree = tree.display();
        return Err(format!("{tree} exists and is left as it is; to start again, move it away"));
    }
    // Under another name until it is complete.
    let draft = tempfile::tempdir_in(&folder).failed_to("write to", folder.display())?;
    let new = draft.path().join(&lab.name);
    sources.mirror(&new)?;
    // A history of its own: `git diff` shows the student's work, and nothing shows the solution.
    git(&new, &["init", "--quiet", "--template="])?;
    git(&new, &["add", "--all", "--force"])?;
    let settings = "-c user.name=NeoKV -c user.email= -c commit.gpgSign=false -c gc.auto=0 \
                    -c maintenance.auto=false -c core.hooksPath=/dev/null";
    let commit = ["commit", "--quiet", "--message", "Start the lab"];
    git(&new, &settings.split(' ').chain(commit).collect::<Vec<_>>())?;
    // This fails if another process has put files there meanwhile.
    std::fs::rename(&new, &tree).failed_to("create", tree.display())?;
    Ok(tree)
}

/// Holds the result of the last grade, where `git status` does not show it.
const RESULT: &str = ".git/grade";

/// Records the result of a grade.
pub fn record(tree: &Path, has_passed: bool) -> Result<()> {
    let file = tree.join(RESULT);
    std::fs::write(&file, if has_passed { "done" } else { "started" })
        .failed_to("write", file.display())
}

/// How far a work tree was at its last grade.
pub fn progress(tree: &Path) -> String {
    let ungraded = if tree.is_dir() { "started" } else { "not started" };
    std::fs::read_to_string(tree.join(RESULT)).unwrap_or_else(|_| ungraded.into())
}

/// The Makefile of a work tree. It calls the checkout's, which has the table and the build cache.
fn makefile(lab: &Lab, checkout: &Path) -> String {
    let checkout = checkout.display().to_string().replace('$', "$$").replace('#', "\\#");
    let page = lab.page();
    format!(
        "# The lab is described in {page}.\n\
         CHECKOUT ?= {checkout}\n\
         IN_CHECKOUT = --silent -C \"$(CHECKOUT)\" N={lab} TREE=\"$(CURDIR)\"\n\n\
         .PHONY: grade simulate\n\n\
         grade:\n\t@$(MAKE) $(IN_CHECKOUT) grade\n\n\
         simulate:\n\t@$(MAKE) $(IN_CHECKOUT) simulate-lab\n"
    )
}
