//! The files of a git repository, in memory.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::error::{Context, Result};

/// The most bytes of all files together. The project's are a small part of that.
const MAX_BYTES: u64 = 256 << 20;

#[derive(Clone)]
struct File {
    bytes: Vec<u8>,
    permissions: Permissions,
}

/// Files by their path below the root.
#[derive(Clone)]
pub struct Sources(BTreeMap<PathBuf, File>);

impl Sources {
    /// Reads the files below `root` that git does not ignore, committed or not. Follows links.
    pub fn read(root: &Path) -> Result<Sources> {
        let listed = git(root, &["ls-files", "-z", "--cached", "--others", "--exclude-standard"])?;
        let (mut files, mut total) = (BTreeMap::new(), 0u64);
        for name in listed.split(|byte| *byte == 0).map(OsStr::from_bytes) {
            let path = root.join(name);
            // git also lists files that were deleted.
            let Some(found) = path.metadata().ok().filter(fs::Metadata::is_file) else { continue };
            total = total.saturating_add(found.len());
            if total > MAX_BYTES {
                let (path, limit) = (path.display(), MAX_BYTES >> 20);
                return Err(format!("the sources exceed {limit} MiB at {path}; move data away"));
            }
            let bytes = fs::read(&path).failed_to("read", path.display())?;
            files.insert(name.into(), File { bytes, permissions: found.permissions() });
        }
        Ok(Sources(files))
    }

    /// Every file that is text.
    pub fn texts(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter_map(|(path, it)| path.to_str().zip(str::from_utf8(&it.bytes).ok()))
    }

    /// The text of one file.
    pub fn text(&self, path: &str) -> Result<&str> {
        let file = self.0.get(Path::new(path)).ok_or_else(|| format!("{path} does not exist"))?;
        str::from_utf8(&file.bytes).failed_to("read", path)
    }

    /// Replaces or adds a file.
    pub fn set(&mut self, path: &str, text: String) {
        let permissions = Permissions::from_mode(0o644);
        self.0.insert(path.into(), File { bytes: text.into_bytes(), permissions });
    }

    /// Removes a file.
    pub fn remove(&mut self, path: &str) {
        self.0.remove(Path::new(path));
    }

    /// Makes `root` hold exactly these files. Only those that differ get a new time, so that Cargo
    /// compiles no more than it must.
    pub fn mirror(&self, root: &Path) -> Result<()> {
        fs::create_dir_all(root).failed_to("create", root.display())?;
        self.prune(root, Path::new("")).failed_to("clean", root.display())?;
        for (name, file) in &self.0 {
            let path = root.join(name);
            let write = || {
                path.parent().map_or(Ok(()), fs::create_dir_all)?;
                // The old file may be read-only.
                let _ = fs::remove_file(&path);
                fs::write(&path, &file.bytes)?;
                fs::set_permissions(&path, file.permissions.clone())
            };
            if !fs::read(&path).is_ok_and(|old| old == file.bytes) {
                write().failed_to("write", path.display())?;
            }
        }
        Ok(())
    }

    /// Deletes what is in `folder` and is not one of these files or their folders.
    fn prune(&self, root: &Path, folder: &Path) -> std::io::Result<()> {
        for entry in fs::read_dir(root.join(folder))? {
            let entry = entry?;
            let name = folder.join(entry.file_name());
            if !entry.file_type()?.is_dir() {
                if !self.0.contains_key(&name) {
                    fs::remove_file(entry.path())?;
                }
            } else if self.0.keys().any(|it| *it != name && it.starts_with(&name)) {
                self.prune(root, &name)?;
            } else {
                fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(())
    }
}

/// Runs git in `root`, and returns its output.
pub fn git(root: &Path, arguments: &[&str]) -> Result<Vec<u8>> {
    let mut git = Command::new("git");
    // A hook exports these, and they would name another repository.
    git.env_remove("GIT_DIR").env_remove("GIT_INDEX_FILE").env_remove("GIT_WORK_TREE");
    let output = git.arg("-C").arg(root).args(arguments).output().failed_to("run", "git")?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(format!("git failed in {}: {}", root.display(), said.trim()));
    }
    Ok(output.stdout)
}
