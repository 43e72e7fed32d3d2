//! A store that is built inside its future directory, and becomes visible all at once.
//!
//! ```text
//! begin    DIR/neokv-restoring/        while it exists, DIR does not open
//! build    DIR/neokv-restoring/*       an ordinary store
//! commit   DIR/*                       hard links to its files, synced
//!          rename to neokv-restored    the commit point; then it is removed
//! ```
//!
//! Renaming the directory itself would be simpler, but `DIR` may be a mount point.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};

use crate::base::error::{EngineError, Result};
use crate::disk::permissions::{PRIVATE_FILE, create_private_dir};

/// The subdirectory in which the store is built.
const STAGING: &str = "neokv-restoring";

/// Its name between the commit and its removal.
const COMMITTED: &str = "neokv-restored";

/// A directory that is being filled. Dropping it without [`Staging::commit`] leaves it unusable
/// until the next [`Staging::begin`].
#[derive(Debug)]
pub struct Staging {
    dir: PathBuf,
    _lock: File,
}

impl Staging {
    /// Checks that a store can be built in `dir`, and changes nothing.
    ///
    /// # Errors
    /// [`EngineError::ForeignDirectory`] if it holds anything but an unfinished attempt.
    pub fn check(dir: &Path) -> Result<()> {
        let names = match names(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            names => names.map_err(|error| EngineError::from_io(dir, error))?,
        };
        let is_ours = |name: &PathBuf| {
            [STAGING, "lost+found"].iter().any(|own| name == Path::new(own)) || is_linked(dir, name)
        };
        names.into_iter().find(|name| !is_ours(name)).map_or(Ok(()), |found| {
            let found = found.display().to_string();
            Err(EngineError::ForeignDirectory { dir: dir.into(), found })
        })
    }

    /// Claims `dir`, and discards what an unfinished attempt has left in it.
    ///
    /// # Errors
    /// Those of [`Staging::check`]; or another attempt is running, or `dir` is not writable.
    pub fn begin(dir: &Path) -> Result<Staging> {
        let io = |error| EngineError::from_io(dir, error);
        create_private_dir(dir).map_err(io)?;
        let lock = File::open(dir).map_err(io)?;
        flock(&lock, FlockOperation::NonBlockingLockExclusive)
            .map_err(|_| EngineError::Locked { dir: dir.into() })?;
        Staging::check(dir)?;
        let staging = Staging { dir: dir.into(), _lock: lock };
        staging.reset().map_err(io)?;
        Ok(staging)
    }

    /// The empty directory in which to build the store.
    pub fn path(&self) -> PathBuf {
        self.dir.join(STAGING)
    }

    /// Makes the store the content of the directory. It must be flushed and closed.
    ///
    /// # Errors
    /// A link or a sync failed.
    pub fn commit(self) -> Result<()> {
        self.link_and_rename().map_err(|error| EngineError::from_io(&self.dir, error))
    }

    /// Empties the staging directory. It stays, so that the rest is never taken for a store.
    fn reset(&self) -> io::Result<()> {
        let staging = self.path();
        create_private_dir(&staging)?;
        for name in names(&staging)? {
            // The link first: only the staged file proves that it is ours.
            if is_linked(&self.dir, &name) {
                fs::remove_file(self.dir.join(&name))?;
                sync(&self.dir)?;
            }
            let path = staging.join(name);
            if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }?;
        }
        sync(&self.dir)
    }

    fn link_and_rename(&self) -> io::Result<()> {
        let staging = self.path();
        for name in names(&staging)?.into_iter().filter(|name| staging.join(name).is_file()) {
            // The directory itself may have existed, and be open to other users.
            fs::set_permissions(staging.join(&name), Permissions::from_mode(PRIVATE_FILE))?;
            sync(&staging.join(&name))?;
            fs::hard_link(staging.join(&name), self.dir.join(&name))?;
        }
        sync(&self.dir)?;
        fs::rename(staging, self.dir.join(COMMITTED))?;
        sync(&self.dir)?;
        // The directory itself may be new.
        sync(&self.dir.join(".."))?;
        remove_committed(&self.dir);
        Ok(())
    }
}

/// Refuses a directory in which a store is being built.
pub(crate) fn refuse_unfinished(dir: &Path) -> Result<()> {
    if dir.join(STAGING).exists() {
        return Err(EngineError::UnfinishedRestore { dir: dir.into() });
    }
    Ok(())
}

/// Removes the links that a crash right after the commit leaves. They only take up space.
pub(crate) fn remove_committed(dir: &Path) {
    let _absent_or_harmless = fs::remove_dir_all(dir.join(COMMITTED));
}

/// Whether `name` in the directory is the same file as `name` in its staging directory.
fn is_linked(dir: &Path, name: &Path) -> bool {
    let inode = |path: PathBuf| path.symlink_metadata().map(|it| (it.dev(), it.ino())).ok();
    inode(dir.join(name)).is_some_and(|own| Some(own) == inode(dir.join(STAGING).join(name)))
}

fn names(dir: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name().into())).collect()
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attempt_that_died_while_linking_is_refused_and_then_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let (dir, first) = (dir.path(), Staging::begin(dir.path()).unwrap());
        assert!(matches!(Staging::begin(dir), Err(EngineError::Locked { .. })));
        fs::write(first.path().join("old"), "1").unwrap();
        fs::hard_link(first.path().join("old"), dir.join("old")).unwrap();
        flock(&first._lock, FlockOperation::Unlock).unwrap();
        assert!(matches!(refuse_unfinished(dir), Err(EngineError::UnfinishedRestore { .. })));

        let second = Staging::begin(dir).unwrap();
        fs::write(second.path().join("new"), "2").unwrap();
        second.commit().unwrap();
        assert_eq!(names(dir).unwrap(), [Path::new("new")]);
        refuse_unfinished(dir).unwrap();
    }

    #[test]
    fn a_file_that_only_shares_a_name_with_a_staged_one_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join(STAGING)).unwrap();
        for path in [dir.path().join("notes"), dir.path().join(STAGING).join("notes")] {
            fs::write(path, "mine").unwrap();
        }
        let refused = Staging::begin(dir.path());
        assert!(matches!(refused, Err(EngineError::ForeignDirectory { .. })), "{refused:?}");
        assert!(dir.path().join("notes").exists());
    }
}
